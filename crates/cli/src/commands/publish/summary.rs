//! The counters and the final summary of `pub`.

use crate::output::tell;
use crate::table::counted;
use enroute_types::{Mode, Receipt};
use std::time::Duration;

/// Further warnings are only counted.
const MAX_WARNINGS: u64 = 10;

#[derive(Default)]
pub(super) struct Summary {
    pub(super) published: u64,
    /// The total number of destination brokers over all events.
    destinations: u64,
    /// Events published before subscriptions were synchronized.
    incomplete: u64,
    /// Invalid records and refused events.
    pub(super) errors: u64,
    /// Events that were resent because their receipt was lost.
    pub(super) resent: u64,
    warnings: u64,
    /// The reason why the input had no records, if it had none.
    pub(super) empty_reason: Option<String>,
}

impl Summary {
    /// Counts a published event.
    pub(super) fn add(&mut self, receipt: &Receipt) {
        self.published += 1;
        self.destinations += u64::from(receipt.destinations);
        self.incomplete += u64::from(!receipt.complete);
    }

    /// Prints a warning, up to [`MAX_WARNINGS`]. A warning without a line applies to the whole input, and is always
    /// printed.
    pub(super) fn warn(&mut self, line: Option<u64>, message: &str) {
        let Some(line) = line else { return tell(format_args!("warning: {message}")) };
        self.warnings += 1;
        if self.warnings <= MAX_WARNINGS {
            tell(format_args!("warning: line {line}: {message}"));
        }
    }

    pub(super) fn print(&self, mode: Mode, elapsed: Duration) {
        let Summary { published, destinations, incomplete, errors, resent, warnings, .. } = *self;
        if let Some(why) = &self.empty_reason {
            return tell(format_args!("nothing to publish: {why}"));
        }
        let mut text = format!("published {} in {:.2} s", counted(published, "event", "events"), elapsed.as_secs_f64());
        // Other events may be fetched later, so their count would mislead.
        if destinations > 0 && mode == Mode::BestEffort {
            text += &format!(", sent to other brokers {}", counted(destinations, "time", "times"));
        }
        let unshown = warnings.saturating_sub(MAX_WARNINGS);
        let rest = [
            (incomplete, counted(incomplete, "event", "events") + " sent before subscriptions were synchronized"),
            (resent, counted(resent, "event", "events") + " resent and possibly duplicated"),
            (errors, counted(errors, "error", "errors")),
            (unshown, counted(unshown, "warning", "warnings") + " not shown"),
        ];
        for (number, what) in rest {
            if number > 0 {
                text += &format!(", {what}");
            }
        }
        tell(text);
    }
}
