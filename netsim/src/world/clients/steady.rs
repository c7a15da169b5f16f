//! Publishers that continue while the following steps run.

use crate::World;
use enroute_filter::Event;
use enroute_types::Mode;
use std::time::Duration;

impl World {
    /// Publishes an event `count` times. The turns in which the client is disconnected are skipped.
    pub(crate) fn keep_publishing(&mut self, client: usize, event: Event, mode: Mode, count: u32, interval: Duration) {
        if let Some(left) = count.checked_sub(1) {
            self.oracle.disturb();
            self.metrics.change_usage(|usage| usage.include(self.now..self.now + interval));
            self.publish_as(client, &event, mode);
            self.later(interval, Box::new(move |world| world.keep_publishing(client, event, mode, left, interval)));
        }
    }
}
