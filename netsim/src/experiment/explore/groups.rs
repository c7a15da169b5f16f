//! Queue groups in schedules.

use super::schedule::ScheduleBuilder;
use crate::scenario::Step;
use rand::RngExt;

/// The group names, which all clients share.
const GROUPS: [&str; 2] = ["s", "t"];

impl ScheduleBuilder {
    /// Occasionally makes a client join or leave a group. The members of a group usually have the same filter.
    pub(super) fn use_groups(&mut self) {
        if !self.has_groups || self.clients.is_empty() || !self.groups.random_ratio(1, 8) {
            return;
        }
        let client = self.clients[self.groups.random_range(0..self.clients.len())].clone();
        let place = self.groups.random_range(0..GROUPS.len());
        let group = GROUPS[place].to_owned();
        if self.groups.random_ratio(1, 4) {
            return self.steps.push(Step::Leave { client, group });
        }
        if self.group_filters.len() <= place || self.groups.random_ratio(1, 6) {
            let filter = self.traffic.filter().to_string();
            self.group_filters.resize(GROUPS.len(), filter.clone());
            self.group_filters[place] = filter;
        }
        let filter = Some(self.group_filters[place].clone());
        // The second group has an ordering key.
        let by = (place == 1).then(|| "a".to_owned());
        self.steps.push(Step::Join { client, group, filter, by });
    }
}
