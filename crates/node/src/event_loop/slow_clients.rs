//! Passes the reports of full client queues to the core.

use super::EventLoop;
use crate::queues::outbox::{Outbox, Report};
use enroute_broker::Input;

impl EventLoop {
    pub(super) fn on_reports(&mut self) {
        for client in self.context.reporters.take() {
            // The deliveries that were collected for the client belong to the report too.
            let Some(Report { postponed, is_reading, dropped }) = self.outbox(client).map(Outbox::take_report) else {
                continue;
            };
            if !postponed.is_empty() {
                tracing::debug!(client = client.0, events = postponed.len(), "postponed the events of a slow client");
                self.enqueue(client, |_| true);
                self.handle(Input::Postponed { client, events: postponed });
            }
            if is_reading {
                self.handle(Input::Reading(client));
            }
            if let Some(name) = dropped.iter().find_map(|event| self.broker.retrieving_match(client, &event.1))
                && let Some(outbox) = self.outbox(client)
            {
                outbox.end_after_queue(name);
            }
        }
        self.wake_writers();
    }
}
