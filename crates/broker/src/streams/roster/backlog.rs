//! A leaf reports to its hub how many events it has yet to send. Without a backlog, it reports nothing.

use super::send_to_hub;
use crate::context::Timer;
use crate::envelope::RosterMessage;
use crate::overlay::interest::Network;
use crate::streams::pacing::Pacer;
use crate::streams::sources::Sources;
use std::time::Duration;

/// The interval at which a backlog is reported while it changes.
const REPORT_INTERVAL: Duration = Duration::from_secs(10);
/// The interval at which queued events are checked for having become a backlog.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The backlog that the hub knows.
#[derive(Debug, Default)]
pub(crate) struct BacklogReport {
    events: u64,
}

impl BacklogReport {
    /// Reports the backlog after a hello, which the hub takes to mean that there is none.
    pub(crate) fn on_hello(&mut self, sources: &Sources, pacer: &mut Pacer, net: &mut Network) {
        self.events = 0;
        self.on_due(sources, pacer, net);
    }

    /// Reports the end of a backlog immediately, and schedules the report of any other change.
    pub(crate) fn review(&mut self, sources: &Sources, pacer: &mut Pacer, net: &mut Network) {
        let interval = if self.events == 0 { CHECK_INTERVAL } else { REPORT_INTERVAL };
        match net.has_confirmed_path().then(|| sources.unsent(pacer, net).events) {
            Some(0) => self.send(0, pacer, net),
            Some(_) => _ = net.cx.timers.start(Timer::ReportBacklog, net.cx.now + interval),
            None => {}
        }
    }

    /// Reports a backlog, unless its events are only briefly queued.
    pub(crate) fn on_due(&mut self, sources: &Sources, pacer: &mut Pacer, net: &mut Network) {
        let unsent = sources.unsent(pacer, net);
        if net.has_confirmed_path() && (unsent.is_late || self.events > 0) {
            self.send(unsent.events, pacer, net);
        }
        self.review(sources, pacer, net);
    }

    /// Reports the events that a clean stop leaves behind.
    pub(crate) fn on_stopping(&mut self, sources: &Sources, pacer: &mut Pacer, net: &mut Network) {
        if net.has_confirmed_path() {
            self.send(sources.unsent(pacer, net).events, pacer, net);
        }
    }

    fn send(&mut self, events: u64, pacer: &mut Pacer, net: &mut Network) {
        if std::mem::replace(&mut self.events, events) != events {
            send_to_hub(RosterMessage::Backlog(events), pacer, net);
        }
    }
}
