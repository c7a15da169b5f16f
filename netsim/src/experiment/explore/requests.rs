//! Requests in schedules.

use super::schedule::Draft;
use crate::Step;
use rand::RngExt;

impl Draft {
    /// Occasionally adds a request, in schedules that use them.
    pub(super) fn ask(&mut self) {
        if self.has_questions && !self.publishers.is_empty() && self.questions.random_ratio(1, 6) {
            let client = self.publishers[self.questions.random_range(0..self.publishers.len())].clone();
            self.ask_as(client);
        }
    }

    /// Adds a request from every publisher.
    pub(super) fn all_ask(&mut self) {
        if self.has_questions {
            for client in self.publishers.clone() {
                self.ask_as(client);
            }
        }
    }

    fn ask_as(&mut self, client: String) {
        let event = Some(self.asked_about.event().to_json());
        self.steps.push(Step::Request { client, event });
    }
}
