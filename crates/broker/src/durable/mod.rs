//! Durable subscriptions, producers, stored sessions and retained messages: the users of the [journal](super::journal).
//!
//! Their stored state is in the journal's ledger. This layer has the state that ends with the incarnation, such as
//! consumers, indexes and scans, and decides which entries are appended.
//!
//! # Owners
//!
//! That state is divided among these owners, lowest first. Each borrows only lower ones, and returns what higher ones
//! must know. [`Durables`] passes the inputs to them.
//!
//! | owner | state |
//! | --- | --- |
//! | [`Schedule`](schedule::Schedule) | the tasks that wait for the timer |
//! | [`Producers`](producers::Producers) | the claims on producer ids |
//! | [`Tables`](tables::Tables) | the clients that are stored tables, and their unfinished blocks |
//! | [`RetainedStore`](retained::RetainedStore) | the changes of the map of retained messages |
//! | [`SessionStore`](sessions::SessionStore) | the filters, queues and alarms of stored sessions |
//! | [`Lookups`](lookup::Lookups) | the searches for a subscription's home, and the known [homes] |
//! | [`FilterSets`](sets::FilterSets) | the filters of all sets |
//! | [`SubscriptionStore`](subscriptions::SubscriptionStore) | the filters of the other subscriptions, and the starts of all |
//! | [`Scans`](scan::Scans) | the reads of ranges of the log, for tasks other than delivery |
//! | [`Adoptions`](migrate::Adoptions) | the backlogs of old durable subscriptions that move into sessions |
//! | [`Consumers`](consumers::Consumers) | the attached clients, their open events and their reads |
//! | [`Backfills`](backfills::Backfills) | the replays for subscriptions that start in the past |
//! | [`Counting`](counting::Counting) | the backlogs whose size is unknown |
//! | [`Retention`](retention::Retention) | the sweep of the oldest segment, the subscriptions that keep it, and the [carrying] of backlogs |
//!
//! Consumers append dead letters, and backfills append older events. Such an event can reach five of the lower owners, so
//! those are lent together, as [`Stores`](stores::Stores).
//!
//! # What stays in `Durables`
//!
//! Three procedures have no owner, because the order of their steps is the guarantee, and is clearest in one function:
//!
//! - A change of a subscription stores the cursors, appends the definition, restarts the feed and the backfill, and
//!   counts the backlog.
//! - An event that arrives is matched by sessions, subscriptions and sets, and one entry lists all that must skip it.
//!   Its only state is the range of events that were dropped for lack of room.
//! - A leaf's feed turns its messages into such arrivals and into gaps. Its state is in the layers below.

mod backfills;
mod backlog_problems;
mod budget;
mod carrying;
mod consumers;
mod counting;
mod dispatch;
mod homes;
mod inspect;
mod lookup;
mod lower;
mod memory;
mod migrate;
mod producers;
mod requests;
mod retained;
mod retention;
mod scan;
mod schedule;
mod sessions;
mod sets;
mod stores;
mod subscriptions;
mod sweep;
mod tables;

pub(crate) use budget::{Due, Pressure};
pub(crate) use consumers::StoredEvent;
pub(crate) use dispatch::{Arrival, Durables};
pub(crate) use homes::announce_home;
pub(crate) use lower::{Lower, is_catching_up};
pub(crate) use memory::check_subscriber_memory;
pub(crate) use retained::Urgency;
