//! Describes the entries of a log, so that a simulator can count what waits without asking the broker.

use super::bundles::{Deletion, unpack_copies};
use super::sessions::{SessionRecord, Step};
use super::sets::{SetMessage, Stage};
use super::{Eviction, LogRecord, Seek, read_entry};
use crate::{Gap, Position};
use bytes::Bytes;
use enroute_filter::{Event, Filter};
use std::collections::BTreeMap;
use std::sync::Arc;

/// A part of what an entry of the log means for backlogs. A `name` is that of a durable subscription or a session.
#[derive(Clone, Debug)]
#[expect(missing_docs, reason = "each variant describes its fields")]
pub enum Effect {
    /// An event for all that match it. It was published here, or has come from another broker.
    Event { event: Event, is_own: bool },
    /// An event for one subscription.
    Queued { name: Arc<str>, event: Event },
    /// A dead letter.
    DeadLetter { name: Arc<str>, event: Event },
    /// The dead letters up to a position were redelivered or discarded.
    Redelivered { name: Arc<str>, upto: Position },
    /// A subscription was created or changed. A set has no `filter`, and a seek gives the new `cursor`.
    Defined { name: Arc<str>, filter: Option<Filter>, cursor: Option<Position> },
    /// A subscription was deleted.
    Deleted { name: Arc<str> },
    /// A subscription has acknowledged a range.
    Acknowledged { name: Arc<str>, after: Position, upto: Position },
    /// A session has put or removed `filters`, has acknowledged sequence numbers, and has `merged` events into its queue.
    Session { name: Arc<str>, filters: Vec<(Arc<str>, Option<Arc<Filter>>)>, acked: Vec<u64>, merged: Vec<Position> },
    /// A session was deleted.
    SessionEnded { name: Arc<str> },
    /// One session, or each, has lost a range.
    SessionLoss { name: Option<Arc<str>>, after: Position, upto: Position },
    /// Copies of the entries at these positions.
    Bundle(Vec<Position>),
    /// Retention has taken events or dead letters from a subscription.
    Loss { name: Arc<str>, events: u64, dead_letters: u64, gap: Option<Gap> },
    /// Retention deletes the log up to a position. All cursors move there, except for those that are listed.
    Deletion { upto: Position, cursors: BTreeMap<Arc<str>, Position> },
}

impl Effect {
    /// The effects of the entry at a position, in order.
    pub fn of_entry(at: Position, entry: &Bytes) -> Vec<Effect> {
        let Some((record, event)) = read_entry(entry) else { return Vec::new() };
        let mut effects = Effect::of_record(at, &record);
        effects.extend(event.and_then(|event| Effect::of_event(record, event)));
        effects
    }

    fn of_record(at: Position, record: &LogRecord) -> Vec<Effect> {
        vec![match record.clone() {
            LogRecord::Redelivered { name, from, .. }
            | LogRecord::SetMessage(SetMessage { set: name, stage: Stage::Redelivered { from }, .. }) => {
                Effect::Redelivered { name, upto: from }
            }
            LogRecord::Defined { name, filter, seek, .. } => {
                let cursor = seek.map(|seek| match seek {
                    Seek::End => at,
                    Seek::Local(after) | Seek::Network { after, .. } => after,
                });
                Effect::Defined { name, filter: Some(filter), cursor }
            }
            LogRecord::SetCreated { name, .. } => Effect::Defined { name, filter: None, cursor: None },
            LogRecord::Deleted { name } => Effect::Deleted { name },
            LogRecord::Acknowledged { name, upto, .. } => {
                Effect::Acknowledged { name, after: Position::default(), upto }
            }
            LogRecord::AckedRange { name, range: (after, upto), .. } => Effect::Acknowledged { name, after, upto },
            LogRecord::Session(SessionRecord::Changed { name, step: Step::Delete, .. }) => {
                Effect::SessionEnded { name }
            }
            LogRecord::Session(SessionRecord::Changed { name, step, change }) => {
                let removed = change.remove.into_iter().map(|key| (key, None));
                let filters = removed.chain(change.put.into_iter().map(|(key, value)| (key, value.filter))).collect();
                let merged = if let Step::Adopt { events, .. } = step { events } else { Vec::new() };
                Effect::Session { name, filters, acked: change.ack, merged }
            }
            LogRecord::Session(SessionRecord::Dropped { name, after, upto }) => {
                Effect::SessionLoss { name, after, upto }
            }
            LogRecord::Bundle(copies) => {
                Effect::Bundle(unpack_copies(&copies).into_iter().flatten().map(|copy| copy.at).collect())
            }
            LogRecord::Evicted { upto, losses } => {
                return Effect::of_deletion(Deletion { upto, losses, ..Deletion::default() });
            }
            LogRecord::Carried(deletion) => return Effect::of_deletion(*deletion),
            _ => return Vec::new(),
        }]
    }

    fn of_deletion(Deletion { upto, losses, cursors, .. }: Deletion) -> Vec<Effect> {
        let loss = |Eviction { name, events, dead_letters, gap, .. }| Effect::Loss { name, events, dead_letters, gap };
        losses.into_iter().map(loss).chain([Effect::Deletion { upto, cursors }]).collect()
    }

    fn of_event(record: LogRecord, event: Event) -> Option<Effect> {
        if let Some((name, ..)) = record.as_dead_letter() {
            return Some(Effect::DeadLetter { name: name.clone(), event });
        }
        match record {
            LogRecord::Published { .. } | LogRecord::PublishedOnce(_) | LogRecord::Session(_) => {
                Some(Effect::Event { event, is_own: true })
            }
            LogRecord::Received { .. } | LogRecord::ReceivedLate { .. } => Some(Effect::Event { event, is_own: false }),
            LogRecord::Backfilled { name, .. }
            | LogRecord::Redelivered { name, .. }
            | LogRecord::SetMessage(SetMessage { set: name, .. }) => Some(Effect::Queued { name, event }),
            _ => None,
        }
    }
}
