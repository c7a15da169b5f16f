//! Probes for subscriptions. As soon as a subscription is confirmed, a random client publishes a matching event, which
//! must be delivered. Only such an immediate publication exposes a premature confirmation.

use crate::{Random, Traffic, World, seeded};
use enroute_filter::Filter;
use rand::RngExt;

/// The most random events to try before assuming that a filter matches none.
const MAX_DRAWS: usize = 100;

/// The state for publishing probes.
#[derive(Debug)]
pub(crate) struct Probes {
    random: Random,
    traffic: Traffic,
    /// The filters of the subscriptions that have just been confirmed.
    answered: Vec<Filter>,
}

impl World {
    /// From now on, a random client publishes a matching event whenever a subscription is confirmed.
    pub fn publish_on_answers(&mut self) {
        let seed = self.settings.seed;
        let traffic = Traffic::over(self.settings.domain, seeded(seed, "events of echoes"));
        let random = seeded(seed, "echoes");
        self.probes = Some(Probes { random, traffic, answered: Vec::new() });
    }

    /// Queues a probe for a subscription that has become active.
    pub(crate) fn queue_probe(&mut self, number: u64) {
        if let Some(probes) = &mut self.probes {
            probes.answered.extend(self.oracle.history.filter(number).cloned());
        }
    }

    /// Publishes the queued probes, after a broker's outputs have been handled.
    pub(crate) fn publish_probes(&mut self) {
        while let Some(probes) = &mut self.probes
            && let Some(filter) = probes.answered.pop()
        {
            let client = probes.random.random_range(0..self.clients.len());
            let event = (0..MAX_DRAWS).map(|_| probes.traffic.event()).find(|event| filter.matches(event));
            if let Some(event) = event {
                self.publish(client, &event);
            }
        }
    }
}
