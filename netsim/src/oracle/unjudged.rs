//! The deliveries that no [`Verdict`](crate::Verdict) counts, because they are not due yet or their subscriber has gone.
//! They are no violations, but the first lines of a report must not call such a run complete.

use super::Oracle;
use crate::World;
use crate::world::restrictions::is_permitted;
use enroute_filter::Event;
use std::collections::BTreeSet;

/// A delivery that is promised but has not happened.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Awaited {
    /// The brokers of the publisher and of the subscriber.
    pub(crate) ends: [usize; 2],
    pub(crate) has_consumer: bool,
}

/// The deliveries that no [`Verdict`](crate::Verdict) counts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Unjudged {
    /// The deliveries that have no path.
    pub(crate) cut_off: u64,
    /// Those that have a path, but no connected consumer.
    pub(crate) without_consumer: u64,
    /// Those that have both.
    pub(crate) overdue: u64,
    /// The events that a plain subscriber lacks because it was disconnected.
    pub(crate) while_disconnected: u64,
    /// The publications that were not made, because their client was disconnected.
    pub(crate) skipped: u64,
    /// The deliveries to replays and MQTT devices that the latency does not count.
    pub(crate) untimed: u64,
    /// Whether some subscriber may lack an event that no figure counts.
    pub(crate) may_lack_more: bool,
}

impl Unjudged {
    /// The publications and deliveries that disconnected clients of real brokers have left out.
    pub fn of_disconnects(skipped: u64, while_disconnected: u64) -> Unjudged {
        Unjudged { skipped, while_disconnected, may_lack_more: true, ..Unjudged::default() }
    }

    /// Adds the events that durable subscriptions of real brokers are still owed.
    pub fn with_waiting(self, [cut_off, without_consumer]: [u64; 2]) -> Unjudged {
        Unjudged { cut_off, without_consumer, ..self }
    }

    pub(crate) fn missing(&self) -> u64 {
        self.cut_off + self.without_consumer + self.overdue + self.while_disconnected
    }
}

impl Oracle {
    /// Records the events that a client lacks when its connection ends, and its plain subscriptions with it.
    pub(crate) fn note_disconnect(&mut self, home: super::Home) {
        let is_lacking = |it: &&super::Publication| {
            it.outcome != super::Outcome::Refused
                && it.copies.most(home.client) == 0
                && home.is_owed(it.host, &it.event, it.asked, &self.bounds, &self.history)
        };
        let best_effort = self.publications.values().filter(is_lacking).map(|it| it.number);
        let reliable = self.reliable.awaited_by(home, &self.bounds, &self.history).map(|(number, _)| number);
        for number in best_effort.chain(reliable) {
            self.disconnected.entry(number).or_default().insert(home.client);
        }
    }
}

impl World {
    /// Records the disconnected clients whose subscriptions match a publication at a broker.
    pub(crate) fn note_disconnected_subscribers(&mut self, number: usize, host: usize, event: &Event) {
        let lacks = |client: &usize| {
            let client = &self.clients[*client];
            client.session.is_none()
                && client.subscriptions.values().any(|filter| filter.matches(event))
                && is_permitted(&self.oracle.bounds, [host, client.host], event)
        };
        let clients: BTreeSet<usize> = (0..self.clients.len()).filter(lacks).collect();
        if !clients.is_empty() {
            self.oracle.disconnected.insert(number, clients);
        }
    }

    /// Counts them at the end of a run.
    pub(crate) fn unjudged(&self) -> Unjudged {
        let Oracle { reliable, durable, replays, groups, bounds, history, .. } = &self.oracle;
        let has_uncounted_subscribers = self.mqtt.is_used()
            || self.readers.is_used()
            || self.workers.is_used()
            || self.filter_sets.is_used()
            || groups.is_used();
        // A durable subscription also takes the other events, but its oracle does not count their losses.
        let durable_events = reliable.publications.values().filter(|it| it.is_durable).count();
        let has_uncounted_events =
            durable.subscriptions().next().is_some() && durable_events < self.oracle.publications();
        let mut unjudged = Unjudged {
            while_disconnected: self.oracle.disconnected.values().map(|clients| clients.len() as u64).sum(),
            skipped: self.oracle.skipped,
            untimed: replays.deliveries + self.mqtt.deliveries.saturating_sub(self.mqtt.timed_deliveries),
            may_lack_more: has_uncounted_subscribers || has_uncounted_events,
            ..Unjudged::default()
        };
        let plain = (0..self.clients.len()).filter_map(|client| self.home_of(client)).flat_map(|home| {
            let awaited = reliable.awaited_by(home, bounds, history).filter(|(_, event)| event.id.is_some());
            awaited.map(move |(_, event)| Awaited { ends: [event.host, home.host], has_consumer: true })
        });
        let stored = durable.awaited(reliable, bounds).chain(replays.awaited(reliable));
        let parts = self.net.graph_with_leaves().parts();
        for awaited in plain.chain(stored).chain(self.awaited_by_readers()).chain(self.awaited_by_devices()) {
            let [source, home] = awaited.ends;
            if parts[source] != parts[home] {
                unjudged.cut_off += 1;
            } else if awaited.has_consumer {
                unjudged.overdue += 1;
            } else {
                unjudged.without_consumer += 1;
            }
        }
        unjudged
    }
}
