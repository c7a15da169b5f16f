//! Requests in schedules.

use super::schedule::ScheduleBuilder;
use crate::scenario::Step;
use rand::RngExt;

impl ScheduleBuilder {
    /// Occasionally adds a request, in schedules that use them.
    pub(super) fn ask(&mut self) {
        if self.has_requests && !self.publishers.is_empty() && self.requests.random_ratio(1, 6) {
            let client = self.publishers[self.requests.random_range(0..self.publishers.len())].clone();
            self.ask_as(client);
        }
    }

    /// Adds a request from every publisher.
    pub(super) fn all_ask(&mut self) {
        if self.has_requests {
            for client in self.publishers.clone() {
                self.ask_as(client);
            }
        }
    }

    fn ask_as(&mut self, client: String) {
        let event = Some(self.request_traffic.event().to_json());
        self.steps.push(Step::Request { client, event });
    }
}
