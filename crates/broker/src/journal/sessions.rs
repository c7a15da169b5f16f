//! The stored state of sessions, as it is in the log and in checkpoints.

use super::Journal;
use super::commit::OnCommit;
use super::directory::Directory;
use super::entry::LogRecord;
use crate::context::Context;
use crate::envelope::reserved::CLEAN_START_KEY;
use crate::envelope::session::{Change, KeyKind, Place, SessionValue, Snapshot, Standing};
use crate::{BrokerId, Position, Role, SessionInfo, SessionPage, Time};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

/// The most events in a queue, unless the session sets another limit.
const DEFAULT_MAX_QUEUED: u32 = 1_000_000;
/// The size that a value counts for besides its key and its bytes.
const VALUE_OVERHEAD: usize = 16;
/// A page of a listing ends with this many sessions or bytes, and omits values above the last size.
const MAX_PAGE_SESSIONS: usize = 1_000;
const MAX_PAGE_BYTES: usize = 512 << 10;
const MAX_LISTED_VALUE_BYTES: usize = 1 << 10;

/// An entry of the log about sessions. Times are on the [session clock](Journal::session_clock).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum SessionRecord {
    /// A session has changed. If the entry has an event, that is a durable event of this broker.
    Changed { name: Arc<str>, step: Step, change: Change },
    /// The events after one position and up to another are gone from the log, for one session or for all.
    Dropped { name: Option<Arc<str>>, after: Position, upto: Position },
    /// The sessions that had a holder have lost it in a crash.
    Orphaned { at: Duration },
    /// Another broker has a session, or no longer has it.
    Located { name: Arc<str>, home: BrokerId, place: Option<Place> },
    /// This broker shares sessions with another of this role or, without a role, no longer does.
    Peer(BrokerId, Option<Role>),
}

/// The part of a change that concerns the session as a whole.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Step {
    /// The session has a holder, and is created if necessary.
    Claim {
        stamp: u64,
    },
    Update,
    /// Durable subscriptions are deleted, and the events at these positions join the queue.
    Adopt {
        subscriptions: Vec<Arc<str>>,
        events: Vec<Position>,
    },
    /// The last holder has left, and may have passed on the events up to `sent`.
    Release {
        at: Duration,
        sent: u64,
    },
    Delete,
}

/// The sessions whose home is this broker, and its knowledge of the others.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SessionTable {
    pub(crate) sessions: BTreeMap<Arc<str>, Box<Session>>,
    pub(crate) directory: Directory,
    pub(crate) peers: BTreeMap<BrokerId, Role>,
}

impl SessionTable {
    /// The values of all sessions, in the order of a checkpoint.
    pub(super) fn values(&self) -> impl Iterator<Item = &Bytes> {
        self.sessions.values().flat_map(|session| &session.values).map(|it| &it.value.bytes)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.sessions.is_empty() && self.directory.is_empty() && self.peers.is_empty()
    }
}

/// One session.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Session {
    pub(crate) standing: Standing,
    pub(crate) alarm: Option<Duration>,
    /// The time when its last holder left, or `None` while it has one.
    pub(crate) released_at: Option<Duration>,
    /// Sorted by key. Most sessions have two or three, for which a tree would take ten times the memory.
    pub(crate) values: Vec<KeyedValue>,
    pub(crate) bytes: usize,
    pub(crate) subscriptions: u64,
    /// The sequence numbers of the unacknowledged events in ascending order, with their positions in the log.
    pub(crate) queue: VecDeque<(u64, Position)>,
    pub(crate) max_queued: u32,
    pub(crate) last_sequence: u64,
    /// The highest sequence number that an earlier holder may have passed on.
    pub(crate) sent: u64,
    pub(crate) lost: u64,
    /// The time at which it is next reported as due.
    #[serde(skip)]
    pub(crate) due_at: Option<Duration>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct KeyedValue {
    pub(crate) key: Arc<str>,
    pub(crate) value: SessionValue,
    /// The time when its filter was added, or 0 if an earlier incarnation did that.
    #[serde(skip)]
    pub(crate) subscribed_at: Time,
}

/// The size of a value with its filter. A key counts twice, because JSON may have to escape it.
pub(crate) fn value_size(key: &str, value: &SessionValue) -> usize {
    let filter = value.filter.as_ref().map_or(0, |filter| filter.to_bytes().len());
    2 * key.len() + value.bytes.len() + filter + VALUE_OVERHEAD
}

impl Session {
    pub(crate) fn new() -> Session {
        Session {
            standing: Standing { stamp: 0, is_persistent: false },
            alarm: None,
            released_at: None,
            values: Vec::new(),
            bytes: 0,
            subscriptions: 0,
            queue: VecDeque::new(),
            max_queued: DEFAULT_MAX_QUEUED,
            last_sequence: 0,
            sent: 0,
            lost: 0,
            due_at: None,
        }
    }

    /// Whether the session outlives its holder.
    pub(crate) fn is_kept(&self) -> bool {
        self.standing.is_persistent || self.alarm.is_some()
    }

    /// Whether the session would outlive its holder after a change.
    pub(crate) fn is_kept_after(session: Option<&Session>, change: &Change) -> bool {
        change.is_persistent.unwrap_or(session.is_some_and(|it| it.standing.is_persistent))
            || change.alarm.unwrap_or(session.and_then(|it| it.alarm)).is_some()
    }

    pub(crate) fn backlog(&self) -> u64 {
        self.queue.len() as u64
    }

    pub(crate) fn last_sequence(&self) -> u64 {
        self.last_sequence
    }

    pub(crate) fn has_value(&self, key: &str) -> bool {
        self.find(key).is_ok()
    }

    /// The values that have a filter.
    pub(crate) fn subscriptions(&self) -> Vec<(Arc<str>, SessionValue)> {
        self.values.iter().filter(|it| it.value.filter.is_some()).map(|it| (it.key.clone(), it.value.clone())).collect()
    }

    /// The stamp of the claim that created the session, if that claim has asked to discard any earlier one.
    pub(crate) fn clean_start(&self) -> Option<u64> {
        self.get(CLEAN_START_KEY)?.value.bytes.first_chunk().copied().map(u64::from_be_bytes)
    }

    /// The values that holders have stored.
    fn visible_values(&self) -> impl Iterator<Item = &KeyedValue> {
        self.values.iter().filter(|it| KeyKind::of(&it.key) == KeyKind::Visible)
    }

    fn find(&self, key: &str) -> Result<usize, usize> {
        self.values.binary_search_by(|it| (*it.key).cmp(key))
    }

    pub(crate) fn get(&self, key: &str) -> Option<&KeyedValue> {
        self.find(key).ok().map(|index| &self.values[index])
    }

    /// Sets or removes a value, and returns the previous one.
    pub(crate) fn set(&mut self, key: &Arc<str>, value: Option<&SessionValue>, now: Time) -> Option<SessionValue> {
        let found = self.find(key);
        let old = found.ok().map(|index| self.values.remove(index));
        if let Some(old) = &old {
            self.bytes -= value_size(key, &old.value);
            self.subscriptions -= u64::from(old.value.filter.is_some());
        }
        if let Some(value) = value {
            self.bytes += value_size(key, value);
            self.subscriptions += u64::from(value.filter.is_some());
            // A subscription that is renewed must still get the events that were on their way.
            let subscribed_at = old.as_ref().filter(|it| it.value.filter.is_some()).map_or(now, |it| it.subscribed_at);
            if self.values.len() < 4 {
                self.values.reserve_exact(1);
            }
            let index = found.unwrap_or_else(|index| index);
            self.values.insert(index, KeyedValue { key: key.clone(), value: value.clone(), subscribed_at });
        }
        old.map(|old| old.value)
    }

    /// The first event of the queue whose sequence number is at least this one.
    pub(crate) fn first_from(&self, sequence: u64) -> Option<(u64, Position)> {
        self.queue.get(self.queue.partition_point(|(number, _)| *number < sequence)).copied()
    }

    /// Removes an event from the queue, and returns its position.
    pub(crate) fn acknowledge(&mut self, sequence: u64) -> Option<Position> {
        let index = self.queue.binary_search_by_key(&sequence, |(number, _)| *number).ok()?;
        let removed = self.queue.remove(index).map(|(_, at)| at);
        if self.queue.is_empty() {
            self.queue = VecDeque::new();
        }
        removed
    }
}

impl Journal {
    /// The broker's running time plus its downtime, which measures how long a session has had no holder.
    pub(crate) fn session_clock(&self, cx: &Context) -> Duration {
        cx.uptime().since(Time(0)) + self.ledger.downtime
    }

    pub(crate) fn session(&self, name: &str) -> Option<&Session> {
        self.ledger.sessions.sessions.get(name).map(|session| &**session)
    }

    /// Whether the log has anything about sessions.
    pub(crate) fn has_session_state(&self) -> bool {
        !self.ledger.sessions.is_empty()
    }

    pub(crate) fn session_standings(&self) -> Vec<(Arc<str>, Standing)> {
        self.ledger.sessions.sessions.iter().map(|(name, session)| (name.clone(), session.standing)).collect()
    }

    pub(crate) fn idle_time(&self, session: &Session, cx: &Context) -> Duration {
        session.released_at.map_or(Duration::ZERO, |at| self.session_clock(cx).saturating_sub(at))
    }

    pub(crate) fn session_snapshot(&self, name: &str, cx: &Context) -> Snapshot {
        let Some(session) = self.session(name) else { return Snapshot::default() };
        Snapshot {
            is_present: true,
            values: session.visible_values().map(|it| (it.key.clone(), it.value.bytes.clone())).collect(),
            idle: self.idle_time(session, cx),
            backlog: session.backlog(),
            lost: session.lost,
        }
    }

    /// The sessions after a name, without their holders.
    pub(crate) fn session_page(&self, after: Option<&str>, cx: &Context) -> SessionPage {
        let start = after.map_or(Bound::Unbounded, Bound::Excluded);
        let (mut page, mut bytes) = (SessionPage::default(), 0);
        for (name, session) in self.ledger.sessions.sessions.range::<str, _>((start, Bound::Unbounded)) {
            let is_full = page.sessions.len() == MAX_PAGE_SESSIONS || bytes + session.bytes > MAX_PAGE_BYTES;
            if let Some(last) = page.sessions.last().filter(|_| is_full) {
                page.next = Some(last.name.clone());
                break;
            }
            bytes += session.bytes;
            let shown = |bytes: &Bytes| if bytes.len() > MAX_LISTED_VALUE_BYTES { Bytes::new() } else { bytes.clone() };
            let mut info = SessionInfo::default();
            info.name = name.clone();
            info.is_persistent = session.standing.is_persistent;
            info.idle = self.idle_time(session, cx);
            info.backlog = session.backlog();
            info.lost = session.lost;
            info.entries = session.visible_values().map(|it| (it.key.clone(), shown(&it.value.bytes))).collect();
            page.sessions.push(info);
        }
        page
    }

    /// Appends an entry that has been applied.
    pub(crate) fn append_session(&mut self, record: SessionRecord, cx: &mut Context) {
        if self.is_logging() {
            self.append(&LogRecord::Session(record), None, OnCommit::Nothing, cx);
        }
    }
}
