//! Passes the log to a program in another language. Only the C library and the Python package use it, and it may change.

use std::fmt::{Debug, Write};
use tracing::field::Field;
use tracing::level_filters::LevelFilter;
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Level, Metadata, Subscriber};

/// A receiver of the log.
pub trait LogSink: Send + Sync + 'static {
    /// The most detailed level that is wanted. After a change, call [`tracing::callsite::rebuild_interest_cache`].
    fn max_level(&self) -> Level;

    /// Receives a line without control characters. Any thread may call this, and it must return quickly.
    fn write(&self, level: Level, line: &str);
}

/// Sends the log to a sink for the rest of the process. Returns false if the log already has a receiver.
pub fn install(sink: impl LogSink) -> bool {
    tracing::subscriber::set_global_default(Forwarder(sink)).is_ok()
}

struct Forwarder<S>(S);

impl<S: LogSink> Subscriber for Forwarder<S> {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        // The libraries below log each failed dial.
        let max_level = if metadata.target().starts_with("enroute") { self.0.max_level() } else { Level::ERROR };
        metadata.is_event() && *metadata.level() <= max_level
    }

    fn max_level_hint(&self) -> Option<LevelFilter> {
        Some(self.0.max_level().into())
    }

    fn event(&self, event: &Event<'_>) {
        let mut line = String::new();
        event.record(&mut |field: &Field, value: &dyn Debug| {
            let _ =
                if field.name() == "message" { write!(line, " {value:?}") } else { write!(line, " {field}={value:?}") };
        });
        self.0.write(*event.metadata().level(), &line.trim_start().replace(char::is_control, " "));
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}
    fn record_follows_from(&self, _: &Id, _: &Id) {}
    fn enter(&self, _: &Id) {}
    fn exit(&self, _: &Id) {}
}
