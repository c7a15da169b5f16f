//! Notices a metered leaf that copies many retained messages which none of its clients wants.

use crate::context::{Context, Received};
use crate::overlay::interest::Network;
use crate::recipients::Recipients;
use crate::stream_dispatch::Streams;
use crate::{Problem, Time};
use enroute_filter::Event;
use std::time::Duration;

/// The keep-alive interval of the metered profile.
const METERED_KEEP_ALIVE: Duration = Duration::from_secs(60);
/// So many bytes within this time are a problem. An idle metered link carries a quarter of them.
const MAX_BYTES: usize = 1_000_000;
const PERIOD: Duration = Duration::from_secs(24 * 60 * 60);

/// The unwanted bytes of the current period.
#[derive(Debug, Default)]
pub(super) struct Waste {
    bytes: usize,
    ends_at: Time,
}

impl Waste {
    /// Counts those deliveries to the intake that have no other recipient.
    pub(super) fn count(
        &mut self,
        results: &[Received],
        streams: &mut Streams,
        local: &mut Recipients,
        net: &mut Network,
    ) {
        let Network { cx, interest, .. } = net;
        for received in results.iter().filter(|_| cx.config.leaf && cx.config.keep_alive >= METERED_KEEP_ALIVE) {
            if let Received::Copy { id, event: bytes } = received
                && id.origin != cx.identity.id
                && let Ok(event) = Event::from_bytes(bytes.clone(), &cx.config.limits)
                && local.clients.index.matches(&event).len() + interest.leaves.matcher.links(&event).len() == 1
                && !streams.durables.sessions.has_match(&event)
                && streams.durables.matching_durable_names(&event).is_empty()
            {
                if cx.now >= self.ends_at {
                    *self = Waste { bytes: 0, ends_at: cx.now + PERIOD };
                }
                self.bytes = self.bytes.saturating_add(bytes.len());
            }
        }
    }

    pub(super) fn problem(&self, cx: &Context) -> Option<Problem> {
        (self.bytes >= MAX_BYTES && cx.now < self.ends_at).then(|| {
            let megabytes = self.bytes / 1_000_000;
            let cause =
                format!("this metered leaf has received {megabytes} MB of unwanted retained messages within a day");
            Problem::new("retained_unwanted", cause, "set retained = \"wanted\" at this leaf")
        })
    }
}
