//! Live queries.

use crate::client::duration;
use crate::failure::Failure;
use crate::filter::Filter;
use crate::operation::Operation;
use crate::runtime::ProcessBound;
use crate::waker::Waiters;
use enroute_client::live::{self, Change, Query, Source, TableOptions};
use futures::StreamExt;
use parking_lot::Mutex;
use pyo3::prelude::*;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

/// `Table` in `_live.py`: a name, or a scope with its key, whether that has expressions, its order attribute, the
/// seconds to replay, the deletion condition and the seconds until a row expires.
#[derive(FromPyObject)]
pub(crate) enum TableFields<'py> {
    Named(String),
    Private(Bound<'py, Filter>, String, bool, Option<String>, Option<f64>, Option<Bound<'py, Filter>>, Option<f64>),
}

/// `Query` in `_live.py`: the condition, the selection, and the seconds of `every`, `silent` and `stale_after`.
#[derive(FromPyObject)]
pub(crate) struct QueryFields<'py>(Bound<'py, Filter>, Vec<String>, Option<f64>, Option<f64>, Option<f64>);

impl TableFields<'_> {
    pub(crate) fn into_source(self) -> Result<Source, Failure> {
        let (scope, key, has_expressions, order, since, deletion, expiry) = match self {
            TableFields::Named(name) => return Ok(Source::named(name)),
            TableFields::Private(scope, key, has_expressions, order, since, deletion, expiry) => {
                (scope.get().parsed(), key, has_expressions, order, since, deletion, expiry)
            }
        };
        let mut table = match has_expressions {
            true => TableOptions::key_by(scope, &key).map_err(Failure::invalid)?,
            false => TableOptions::new(scope, key),
        };
        if let Some(condition) = deletion {
            table = table.delete_when(condition.get().parsed());
        }
        if let Some(seconds) = expiry {
            table = table.expire_after(duration(seconds)?);
        }
        if let Some(attribute) = order {
            table = table.order(attribute);
        }
        if let Some(seconds) = since {
            table = table.since(duration(seconds)?);
        }
        Ok(table.into())
    }
}

impl QueryFields<'_> {
    pub(crate) fn into_query(self) -> Result<Query, Failure> {
        let QueryFields(condition, select, every, silent, timeout) = self;
        let mut query = Query::new(condition.get().parsed()).select(select);
        if let Some(seconds) = every {
            query = query.every(duration(seconds)?);
        }
        if let Some(seconds) = silent {
            query = query.silent(duration(seconds)?);
        }
        if let Some(seconds) = timeout {
            query = query.timeout(duration(seconds)?);
        }
        Ok(query)
    }
}

/// A change as its name, its JSON, and the paths of the timestamps in that, each with its nanoseconds since the epoch.
type ChangeFields = (&'static str, String, Vec<(String, i64)>);

fn change_fields(change: &Change) -> ChangeFields {
    let (key, row) = match change {
        Change::Enter(row) | Change::Update(row) => (Some(&row.key), Some(&row.attributes)),
        Change::Leave { key, .. } => (Some(key), None),
        _ => (None, None),
    };
    let mut times = Vec::from_iter(key.and_then(|key| Some(("key".to_owned(), key.as_ref().as_time()?.0))));
    for (name, value) in row.into_iter().flat_map(|row| row.attributes()) {
        times.extend(value.as_time().map(|time| (format!("attributes.{name}"), time.0)));
    }
    (change.name(), change.to_json(), times)
}

/// The state that a query shares with its client.
pub(crate) struct QueryState {
    /// `None` once the query is closed.
    query: Mutex<Option<live::LiveQuery>>,
    waiters: Waiters,
}

impl QueryState {
    pub(crate) fn new(query: live::LiveQuery) -> Arc<QueryState> {
        Arc::new(QueryState { query: Mutex::new(Some(query)), waiters: Waiters::default() })
    }

    fn poll_next(&self, context: &mut Context<'_>) -> Poll<Result<Option<ChangeFields>, Failure>> {
        let Some(query) = &mut *self.query.lock() else { return Poll::Ready(Ok(None)) };
        Poll::Ready(match ready!(query.poll_next_unpin(context)) {
            Some(change) => Ok(Some(change_fields(&change))),
            None => query.ended().map_or(Ok(None), |error| Err(error.into())),
        })
    }

    pub(crate) fn close(&self) {
        *self.query.lock() = None;
        self.waiters.waker().wake();
    }
}

#[pyclass(frozen, module = "enroute_pubsub._native")]
pub(crate) struct LiveQuery(pub(crate) ProcessBound<Arc<QueryState>>);

#[pymethods]
impl LiveQuery {
    /// Waits for a change. The result is `None` after a close.
    fn next(&self) -> Result<Operation, Failure> {
        let state = self.0.get()?.clone();
        Ok(Operation::new(poll_fn(move |context| state.waiters.poll(context, |context| state.poll_next(context)))))
    }

    fn close(&self) -> Result<(), Failure> {
        self.0.get()?.close();
        Ok(())
    }
}
