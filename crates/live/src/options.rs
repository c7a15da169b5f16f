//! The definitions of tables and queries.

use enroute_filter::{Event, Filter, Formula, Limit};
use std::fmt;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

const MAX_SELECTED: usize = 256;
const MAX_KEY_PARTS: usize = 16;
/// Rows are numbered with 32 bits.
const ROW_LIMITS: RangeInclusive<usize> = 1..=1_000_000_000;
const TIMEOUTS: RangeInclusive<Duration> = Duration::from_secs(1)..=Duration::from_secs(3_600);

type Predicate = Arc<dyn Fn(&Event) -> bool + Send + Sync>;

pub(crate) const DEFAULT_MAX_BYTES: usize = 1 << 30;

/// The definition of a table, which holds the latest event of each key.
#[derive(Clone)]
#[non_exhaustive]
pub struct TableOptions {
    /// The events that the table subscribes to.
    pub scope: Filter,
    /// The attribute that identifies a row, or the expressions of [`TableOptions::key_by`].
    pub key: String,
    /// See [`TableOptions::order()`].
    pub order: Option<String>,
    /// See [`TableOptions::since()`].
    pub since: Option<Duration>,
    /// See [`TableOptions::max_rows()`].
    pub max_rows: usize,
    /// See [`TableOptions::max_bytes()`].
    pub max_bytes: usize,
    /// See [`TableOptions::max_readers()`].
    pub max_readers: usize,
    pub(crate) admit: Option<Predicate>,
    /// Empty if the key is an attribute.
    pub(crate) key_expressions: Vec<Formula>,
    pub(crate) delete_when: Option<Filter>,
    pub(crate) expire_after: Option<Duration>,
}

impl TableOptions {
    /// Defines a table. The scope must match every event about its keys, whatever their state: a row keeps its last
    /// value when later events for its key fall outside the scope.
    pub fn new(scope: Filter, key: impl Into<String>) -> TableOptions {
        TableOptions {
            scope,
            key: key.into(),
            order: None,
            since: None,
            max_rows: 1_000_000,
            max_bytes: DEFAULT_MAX_BYTES,
            max_readers: 256,
            admit: None,
            key_expressions: Vec::new(),
            delete_when: None,
            expire_after: None,
        }
    }

    /// Defines a table whose key consists of expressions of the filter language, such as `site, device` or
    /// `COALESCE(after.id, before.id)`. A key of several values is a string that has them as a JSON array.
    ///
    /// # Errors
    /// A message that says what is wrong with the expressions.
    pub fn key_by(scope: Filter, expressions: &str) -> Result<TableOptions, String> {
        let key_expressions = Formula::parse_list(expressions).map_err(|error| format!("invalid key: {error}"))?;
        if key_expressions.len() > MAX_KEY_PARTS {
            return Err(format!("a key can have at most {MAX_KEY_PARTS} parts"));
        }
        if key_expressions.iter().any(|expression| expression.attributes().next().is_none()) {
            return Err("a part of the key is a constant: write an unusual attribute name in [brackets]".into());
        }
        Ok(TableOptions { key_expressions, ..TableOptions::new(scope, expressions) })
    }

    /// Makes the events that match this filter delete their key's row. They must be within the scope. One without the
    /// order attribute ranks by its time of publication.
    #[must_use]
    pub fn delete_when(self, condition: Filter) -> TableOptions {
        TableOptions { delete_when: Some(condition), ..self }
    }

    /// Removes a row when its key has had no event for this long.
    #[must_use]
    pub fn expire_after(self, duration: Duration) -> TableOptions {
        TableOptions { expire_after: Some(duration), ..self }
    }

    /// The messages outside the scope that clear retained topics. This is for the driver in `enroute-client-core`.
    #[doc(hidden)]
    pub fn clearings(&self) -> Option<Filter> {
        crate::retained::marked_clearings(&self.scope)
    }

    pub(crate) fn deletes(&self, event: &Event) -> bool {
        self.delete_when.as_ref().is_some_and(|condition| condition.matches(event))
    }

    /// Keeps the event with the greatest value of this attribute, such as a version or a timestamp. Without it, the
    /// event that was published last wins, which between brokers is an estimate.
    #[must_use]
    pub fn order(self, attribute: impl Into<String>) -> TableOptions {
        TableOptions { order: Some(attribute.into()), ..self }
    }

    /// Fills the table with the durable events of this period before it answers.
    #[must_use]
    pub fn since(self, period: Duration) -> TableOptions {
        TableOptions { since: Some(period), ..self }
    }

    /// Sets the number of rows beyond which the least recently updated one is evicted. Default: 1,000,000.
    #[must_use]
    pub fn max_rows(self, max_rows: usize) -> TableOptions {
        TableOptions { max_rows, ..self }
    }

    /// Sets the memory for rows, beyond which the least recently updated one is evicted. Default: 1 GiB.
    #[must_use]
    pub fn max_bytes(self, max_bytes: usize) -> TableOptions {
        TableOptions { max_bytes, ..self }
    }

    /// Sets the number of active readers beyond which a named table refuses new ones. Default: 256.
    #[must_use]
    pub fn max_readers(self, max_readers: usize) -> TableOptions {
        TableOptions { max_readers, ..self }
    }

    /// Discards the events for which `predicate` is false, before the table stores or counts them.
    #[must_use]
    pub fn admit(self, predicate: impl Fn(&Event) -> bool + Send + Sync + 'static) -> TableOptions {
        TableOptions { admit: Some(Arc::new(predicate)), ..self }
    }

    /// Checks the attribute names and the limits.
    ///
    /// # Errors
    /// A message that names the invalid option.
    pub fn check(&self) -> Result<(), String> {
        if self.key_expressions.is_empty() {
            check_name("the key attribute", &self.key)?;
        }
        if self.expire_after.is_some_and(|duration| duration < Duration::from_millis(1)) {
            return Err("the time after which a row expires must be at least 1ms".into());
        }
        let is_in_scope = |part| self.scope.conjunctions().iter().any(|scope| scope.overlaps(part));
        if self.delete_when.as_ref().is_some_and(|condition| !condition.conjunctions().iter().any(is_in_scope)) {
            return Err("no event in the scope can match the deletion condition: widen the scope".into());
        }
        if let Some(order) = &self.order {
            check_name("the order attribute", order)?;
        }
        if !ROW_LIMITS.contains(&self.max_rows) {
            return Err(format!("the row limit must be from 1 to {}", ROW_LIMITS.end()));
        }
        if self.max_bytes == 0 || self.max_readers == 0 {
            return Err("the limits on bytes and readers must not be 0".into());
        }
        Ok(())
    }
}

impl fmt::Debug for TableOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TableOptions").field("scope", &self.scope).field("key", &self.key).finish_non_exhaustive()
    }
}

/// The rows and attributes that a reader wants, and how often. The default is every row, whole and without delay.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Query {
    pub(crate) filter: Filter,
    pub(crate) select: Vec<String>,
    pub(crate) every: Duration,
    pub(crate) silent: Option<Duration>,
    pub(crate) timeout: Duration,
}

impl Default for Query {
    fn default() -> Query {
        Query::new(Filter::always())
    }
}

impl Query {
    /// Returns a query for the rows that match a filter.
    pub fn new(filter: Filter) -> Query {
        Query { filter, select: Vec::new(), every: Duration::ZERO, silent: None, timeout: Duration::from_secs(30) }
    }

    /// Reports only the key and these attributes, and an update only when they change. The name of an object selects
    /// all its members.
    #[must_use]
    pub fn select(self, attributes: impl IntoIterator<Item = impl Into<String>>) -> Query {
        Query { select: attributes.into_iter().map(Into::into).collect(), ..self }
    }

    /// Reports at most one change per key in each interval.
    #[must_use]
    pub fn every(self, interval: Duration) -> Query {
        Query { every: interval, ..self }
    }

    /// Marks a row as [silent](crate::Row::silent) when its key has had no event for this long.
    #[must_use]
    pub fn silent(self, duration: Duration) -> Query {
        Query { silent: Some(duration), ..self }
    }

    /// Sets how long the table may fail to answer before the result is [stale](crate::Change::Stale), from 1 s to 1 h.
    /// An idle query exchanges two messages in two thirds of that time. Default: 30 s.
    #[must_use]
    pub fn timeout(self, timeout: Duration) -> Query {
        Query { timeout, ..self }
    }

    /// Checks the attribute names and the durations.
    ///
    /// # Errors
    /// A message that names the invalid option.
    pub fn check(&self) -> Result<(), String> {
        if self.select.len() > MAX_SELECTED {
            return Err(format!("a query can select at most {MAX_SELECTED} attributes"));
        }
        for name in &self.select {
            check_name("a selected attribute", name)?;
            if name == "*" || name.ends_with(".*") {
                return Err(format!("cannot select {name}: name an object to get all its members, or select nothing"));
            }
        }
        if self.silent.is_some_and(|silent| silent < Duration::from_millis(1)) {
            return Err("the time after which a row is silent must be at least 1ms".into());
        }
        if !TIMEOUTS.contains(&self.timeout) {
            return Err("the time after which a result is stale must be from 1s to 1h".into());
        }
        Ok(())
    }

    /// How long the table holds an ask while nothing changes.
    pub(crate) fn hold_time(&self) -> Duration {
        self.timeout * 2 / 3
    }

    /// How long the reader waits for a page that is due immediately.
    pub(crate) fn retry_delay(&self) -> Duration {
        self.timeout / 6
    }
}

/// Checks the name of a table.
///
/// # Errors
/// A message that says what is wrong with the name.
pub fn check_table_name(name: &str) -> Result<(), String> {
    check_name("a table", name)?;
    if name.contains(char::is_control) {
        Err("the name of a table must not have control characters".into())
    } else {
        Ok(())
    }
}

fn check_name(owner: &str, name: &str) -> Result<(), String> {
    let longest = Limit::AttributeName.default_maximum();
    if (1..=longest).contains(&name.len()) {
        Ok(())
    } else {
        Err(format!("the name of {owner} must have 1 to {longest} bytes"))
    }
}

/// Converts a duration to whole milliseconds, saturating.
pub(crate) fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// Converts a duration to milliseconds that can be added to a table's times without an overflow.
pub(crate) fn span(duration: Duration) -> i64 {
    millis(duration).min(1 << 60) as i64
}
