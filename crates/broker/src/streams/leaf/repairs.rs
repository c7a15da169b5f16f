//! Keeps the retained messages of a topic in order for the MQTT subscriptions, while the durable feed is behind.
//!
//! The comparison of the maps **repairs** a topic at once, whereas the feed may still bring its earlier messages. The
//! subscriptions therefore get the map's message when the feed has caught up, unless it was the last that they got. The
//! feed lacks the messages that were best-effort, had QoS 0, or were held back at their site.

use crate::Time;
use crate::context::Context;
use crate::journal::{Journal, retained_topic, stated_time};
use crate::overlay::subscribers::Clients;
use enroute_filter::Event;
use std::collections::BTreeSet;
use std::time::Duration;

/// The most topics that are remembered. Further ones are repaired at once.
const MAX_TOPICS: usize = 16_384;

/// The topics whose current messages the subscriptions may lack.
#[derive(Debug, Default)]
pub(crate) struct Repairs(BTreeSet<String>);

/// The local time of a publication, from its time in microseconds since 1970.
fn local_time(stated: u64, cx: &Context) -> Time {
    cx.latest_publish_time(Duration::from_micros(cx.unix_micros().saturating_sub(stated)))
}

impl Repairs {
    /// Returns false if there is no room for the topic.
    fn insert(&mut self, topic: &str) -> bool {
        if self.0.len() < MAX_TOPICS {
            self.0.insert(topic.to_owned());
        }
        self.0.contains(topic)
    }

    /// Notes an event that the plain subscriptions have been given.
    pub(crate) fn note_delivered(&mut self, event: &Event, journal: &Journal) {
        let Some((topic, stated)) = retained_topic(event).zip(stated_time(event)) else { return };
        if journal.retained().get(topic).is_some_and(|current| stated_time(&current.event) > Some(stated)) {
            self.insert(topic);
        } else {
            self.0.remove(topic);
        }
    }

    /// Notes a repaired message. Returns the time of its publication, if the subscriptions of that time have to wait.
    pub(crate) fn postpone(&mut self, event: &Event, cx: &Context) -> Option<Time> {
        let (topic, stated) = retained_topic(event).zip(stated_time(event))?;
        self.insert(topic).then(|| local_time(stated, cx))
    }

    /// Delivers the messages that have waited, because the feed has caught up.
    pub(crate) fn conclude(&mut self, clients: &mut Clients, journal: &Journal, cx: &mut Context) {
        for topic in std::mem::take(&mut self.0) {
            if let Some(current) = journal.retained().get(&topic)
                && let Some(stated) = stated_time(&current.event)
            {
                let latest = local_time(stated, cx);
                let id = cx.next_event_id();
                clients.deliver_copy(id, &current.event, |_, it| it.created_at <= latest, cx);
            }
        }
    }
}
