//! The propagation of subscriptions and scopes between core brokers.

mod cleanup;
mod deadlines;
mod expressions;
mod full_sync;
mod internal;
mod merging;
mod restrictions;
mod scopes;
mod summaries;
