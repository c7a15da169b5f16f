//! The output of a live query.

use enroute_filter::{Event, Filter, Value};
use serde_json::json;
use std::fmt;

/// A change of a live query's result or of its condition.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub enum Change {
    /// A row has started to match.
    Enter(Row),
    /// A matching row has changed, has fallen silent, or is no longer silent.
    Update(Row),
    /// A row that had entered is no longer part of the result.
    Leave {
        /// The row's key.
        key: Value,
        /// The reason.
        why: LeaveReason,
    },
    /// The result is complete. This follows the first rows, a restart of the table, and the end of [`Change::Stale`].
    Ready,
    /// The table does not answer. The rows stay as they are until [`Change::Ready`].
    Stale,
    /// The table has missed events, so rows may be out of date until their next event. The number is that of the
    /// dropped events, plus one for each gap or lost connection.
    Lost(u64),
    /// The result may not be what the application expects.
    Warning(Warning),
}

/// A row of a query's result.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct Row {
    /// The value of the key.
    pub key: Value,
    /// The selected attributes of the key's latest event, without a payload.
    pub attributes: Event,
    /// Whether the key has had no event for the [query's duration](crate::Query::silent), if it has one.
    pub silent: Option<bool>,
}

/// The reason why a row has left a query's result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum LeaveReason {
    /// The key's latest event does not match the query.
    Unmatched,
    /// The table has dropped the row, because it is full or may no longer read it.
    Evicted,
    /// A new snapshot does not have the row, for example after a restart of the table.
    Reset,
    /// An event has deleted the row, or its retained topic was cleared.
    Deleted,
    /// The key has had no event for the table's [expiry time](crate::TableOptions::expire_after).
    Expired,
}

/// A condition that deserves the user's attention. Its `Display` form names the cause and the remedy.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub enum Warning {
    /// Access rules have narrowed the scope of a private table to this filter.
    Narrowed(Filter),
    /// The table is full, and has evicted this many rows so far.
    Evicted(u64),
    /// The table has ignored this many events so far, because they lack the key or the order attribute.
    Ignored(u64),
    /// The table has no order attribute, and has received events for one key from several brokers.
    Unordered,
    /// Two tables answer to the same name.
    DuplicateName,
    /// The table has discarded this many events so far, because an earlier event has a greater order value.
    Outranked(u64),
    /// The named table has not read all of its broker's past, so keys that have been quiet since are missing.
    Partial,
    /// The table was disconnected or stopped. It gets the durable events of that time, but misses any others.
    Interrupted,
    /// The table is full and has forgotten deleted keys, so a late or repeated event can bring their rows back.
    ForgottenDeletions,
}

/// The totals of a table's problems, which every page carries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counters {
    pub(crate) lost: u64,
    pub(crate) evicted: u64,
    pub(crate) ignored: u64,
    pub(crate) is_unordered: bool,
    pub(crate) outranked: u64,
    pub(crate) is_partial: bool,
    pub(crate) was_interrupted: bool,
    pub(crate) has_forgotten: bool,
}

impl Counters {
    /// The evicted rows, plus one if tombstones were evicted.
    pub(crate) fn lost_to_limits(self) -> u64 {
        self.evicted + u64::from(self.has_forgotten)
    }

    /// Returns the changes that report the growth since `earlier`. Evictions and ignored events tend to go on, so they
    /// are reported once for each power of ten.
    pub fn changes_since(self, earlier: Counters) -> impl Iterator<Item = Change> {
        let has_grown = |now: u64, earlier: u64| now.checked_ilog10() > earlier.checked_ilog10();
        let warnings = [
            has_grown(self.evicted, earlier.evicted).then_some(Warning::Evicted(self.evicted)),
            has_grown(self.ignored, earlier.ignored).then_some(Warning::Ignored(self.ignored)),
            (self.is_unordered && !earlier.is_unordered).then_some(Warning::Unordered),
            has_grown(self.outranked, earlier.outranked).then_some(Warning::Outranked(self.outranked)),
            (self.is_partial && !earlier.is_partial).then_some(Warning::Partial),
            (self.was_interrupted && !earlier.was_interrupted).then_some(Warning::Interrupted),
            (self.has_forgotten && !earlier.has_forgotten).then_some(Warning::ForgottenDeletions),
        ];
        let lost = (self.lost > earlier.lost).then(|| Change::Lost(self.lost - earlier.lost));
        lost.into_iter().chain(warnings.into_iter().flatten().map(Change::Warning))
    }
}

impl Change {
    /// Returns `enter`, `update`, `leave`, `ready`, `stale`, `lost` or `warning`.
    pub fn name(&self) -> &'static str {
        match self {
            Change::Enter(_) => "enter",
            Change::Update(_) => "update",
            Change::Leave { .. } => "leave",
            Change::Ready => "ready",
            Change::Stale => "stale",
            Change::Lost(_) => "lost",
            Change::Warning(_) => "warning",
        }
    }

    /// Returns the line of JSON that `enroute live` prints. A row's attributes keep their arrays and nesting.
    pub fn to_json(&self) -> String {
        let name = self.name();
        match self {
            Change::Enter(row) | Change::Update(row) => {
                let (key, attributes) = (json!(row.key.as_ref()), row.attributes.to_document());
                let silent = row.silent.map(|silent| format!(r#","silent":{silent}"#)).unwrap_or_default();
                format!(r#"{{"change":"{name}","key":{key},"attributes":{attributes}{silent}}}"#)
            }
            Change::Leave { key, why } => {
                format!(r#"{{"change":"{name}","key":{},"why":"{}"}}"#, json!(key.as_ref()), why.as_str())
            }
            Change::Ready | Change::Stale => format!(r#"{{"{name}":true}}"#),
            Change::Lost(events) => format!(r#"{{"{name}":{events}}}"#),
            Change::Warning(warning) => json!({ name: warning.to_string() }).to_string(),
        }
    }
}

impl LeaveReason {
    /// Returns `unmatched`, `evicted`, `reset`, `deleted` or `expired`.
    pub fn as_str(self) -> &'static str {
        match self {
            LeaveReason::Unmatched => "unmatched",
            LeaveReason::Evicted => "evicted",
            LeaveReason::Reset => "reset",
            LeaveReason::Deleted => "deleted",
            LeaveReason::Expired => "expired",
        }
    }
}

impl fmt::Display for Warning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Warning::Narrowed(filter) => write!(
                f,
                "access rules narrow the table's scope, so a row stays unchanged when its key's events stop matching: \
                 {filter}"
            ),
            Warning::Evicted(rows) => write!(
                f,
                "the table is full and evicts its least recently updated rows ({rows} so far): narrow its scope or \
                 raise its limits"
            ),
            Warning::Ignored(events) => {
                write!(
                    f,
                    "the table ignores events whose key or order attribute is missing, an array or an object \
                     ({events} so far)"
                )
            }
            Warning::Unordered => f.write_str(
                "several brokers publish events for the same key, so the latest is an estimate: give the table an \
                 order attribute",
            ),
            Warning::Outranked(events) => write!(
                f,
                "the table discards events that an earlier one outranks ({events} so far): if the order attribute can \
                 start again, order by a time instead"
            ),
            Warning::Partial => f.write_str(
                "the table lacks the keys whose last event is older than its start or its `since`: publish them again; \
                 a configured table with `store = true` then keeps them through restarts",
            ),
            Warning::Interrupted => f.write_str(
                "the table was offline for a time: it gets the durable events of that time, but misses any others",
            ),
            Warning::ForgottenDeletions => f.write_str(
                "the table is full and forgets deleted keys, so a late or repeated event can bring their rows back: \
                 raise its limits",
            ),
            Warning::DuplicateName => {
                f.write_str("two tables answer to this name, and each query follows one of them: stop or rename one")
            }
        }
    }
}
