//! The rule that a retirement discards nothing unasked.
//!
//! No archive has the events of a core broker, and no other broker has its subscriptions. A hub that has been handed
//! over is a leaf, and may go once the archive has its stream. A site keeps only its own events, so it is always retired.

use super::Listing;
use crate::envelope::{PositionKind, RosterEntry, Stream};
use crate::{BrokerId, Refusal, RejectionKind};

impl Listing<'_> {
    /// Refuses the retirement of an absent broker that may have something which no other broker has.
    pub(crate) fn check_dispensable(&self, id: BrokerId) -> Result<(), Refusal> {
        let reason = match self.journal.roster_record(id).map(|it| &it.entry) {
            _ if self.journal.is_retired(id) => None,
            Some(entry) if entry.is_transient => None,
            Some(entry) if entry.is_former_hub() => self.unfinished_hand_over(entry),
            Some(entry) if entry.is_leaf() => None,
            Some(entry) => self.holdings(entry),
            None => self.has_stored_anything(id).then(|| "has stored events or subscriptions".to_owned()),
        };
        let Some(reason) = reason else { return Ok(()) };
        Err(RejectionKind::WouldDiscard.refusal(format_args!(
            "broker {} {reason}; run `enroute fleet hand-over` on its directory first, or force the retirement, which \
             discards what only that broker has",
            self.label(id)
        )))
    }

    /// Describes the events, subscriptions and sessions that a core broker may hold.
    fn holdings(&self, entry: &RosterEntry) -> Option<String> {
        let Some(goodbye) = entry.final_goodbye() else {
            return Some("has vanished, and may hold durable events and durable subscriptions".to_owned());
        };
        let has_events = goodbye.heads[Stream::Durable as usize].is_entry();
        let has_sessions = self.journal.directory().homes().any(|home| home == entry.id);
        let held = [
            has_events.then(|| "durable events that absent sites and replays may still need".to_owned()),
            match goodbye.durable_subscriptions {
                0 => None,
                1 => Some("1 durable subscription".to_owned()),
                count => Some(format!("{count} durable subscriptions")),
            },
            has_sessions.then(|| "stored MQTT sessions".to_owned()),
        ];
        let held = Vec::from_iter(held.into_iter().flatten());
        (!held.is_empty()).then(|| format!("holds {}", held.join(", and ")))
    }

    fn unfinished_hand_over(&self, entry: &RosterEntry) -> Option<String> {
        let Some(goodbye) = entry.final_goodbye() else {
            return Some("has vanished during or after its hand-over".to_owned());
        };
        let head = goodbye.heads[Stream::Durable as usize];
        let is_archived = !head.is_entry() || head <= self.archive.stored_head(entry.id, self.journal);
        (!is_archived).then(|| "has durable events that this hub has not archived".to_owned())
    }

    /// Whether a broker without an entry is known as a source or a home.
    fn has_stored_anything(&self, id: BrokerId) -> bool {
        self.readers.is_durable_source(id, self.sources, self.journal, &self.net.cx)
            || self.journal.is_home(id, &self.net.cx)
            || self.journal.directory().homes().any(|home| home == id)
    }
}
