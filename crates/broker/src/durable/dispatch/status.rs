//! The status of durable subscriptions, and the problems of the storage.

use super::Durables;
use crate::common::Expense;
use crate::context::Context;
use crate::durable::backlog_problems::{age_problem, dead_letter_problem, size_problem};
use crate::durable::producers::producer_problem;
use crate::durable::requests::{MAX_STATUS_FILTER, check_readable};
use crate::durable::tables::crowding_problem;
use crate::journal::{Journal, Subscription};
use crate::overlay::interest::Network;
use crate::{DurableInfo, DurablePage, DurableStatus, DurableSubscriptionStatus, Problem, StatusExt, StoredMemory};
use enroute_filter::Filter;
use std::cmp::Reverse;
use std::ops::Bound;
use std::sync::Arc;

/// The most subscriptions in a status or a page.
const MAX_LISTED: usize = 1_000;
/// A page ends when its filters have this many bytes.
const MAX_PAGE_BYTES: usize = 1 << 20;
/// The estimated memory of one item with its indexes, besides its encoded bytes.
const SESSION_OVERHEAD: usize = 1_100;
const FILTER_OVERHEAD: usize = 600;
const QUEUED_OVERHEAD: usize = 64;

/// " and 3 more", or nothing.
fn and_more(count: usize) -> String {
    if count > 1 { format!(" (and {} more)", count - 1) } else { String::new() }
}

impl Durables {
    pub(crate) fn durable_status(&self, journal: &Journal, cx: &Context) -> DurableStatus {
        let subscriptions = journal.ledger().subscriptions.iter().take(MAX_LISTED).map(|(name, it)| {
            let counts = self.consumers.counts(name, cx.now);
            DurableSubscriptionStatus {
                name: name.to_string(),
                filter: format!("{:#}", it.filter),
                waiting: it.waiting,
                oldest_seconds: self.oldest_seconds(name, it, cx),
                taken: counts.consumers > 0,
                takers: counts.consumers,
                in_hand: counts.in_flight,
                again: counts.retrying,
                per_minute: counts.per_minute,
                given_up: counts.given_up,
            }
        });
        let mut subscriptions: Vec<_> = subscriptions.collect();
        subscriptions.extend(self.sessions.session_backlogs(MAX_LISTED - subscriptions.len(), journal, cx));
        DurableStatus {
            failed: journal.failure().map(ToString::to_string),
            is_disk_full: journal.is_disk_full(),
            unstored_bytes: journal.unstored_bytes() as u64,
            subscriptions,
        }
    }

    fn oldest_seconds(&self, name: &str, subscription: &Subscription, cx: &Context) -> Option<u64> {
        self.consumers.oldest(name).or(subscription.oldest).map(|oldest| cx.uptime().since(oldest).as_secs())
    }

    pub(super) fn durable_info(
        &self,
        name: &str,
        subscription: &Subscription,
        is_catching_up: bool,
        cx: &Context,
    ) -> DurableInfo {
        let counts = self.consumers.counts(name, cx.now);
        let (details, settings) = (&subscription.details, &subscription.details.settings);
        let mut info = DurableInfo::default();
        info.name = name.to_owned();
        info.broker = cx.identity.id.to_string();
        info.filter = subscription.filter.to_string();
        info.filters = subscription.set.as_ref().map(|table| table.len());
        info.key = settings.key.as_deref().map(str::to_owned);
        info.max_attempts = settings.max_attempts;
        info.backoff_ms = settings.backoff.as_millis() as u64;
        info.max_backoff_ms = settings.max_backoff.as_millis() as u64;
        info.waiting = subscription.waiting;
        info.oldest_seconds = self.oldest_seconds(name, subscription, cx);
        info.consumers = counts.consumers;
        info.in_flight = counts.in_flight;
        info.retrying = counts.retrying;
        info.acked_per_minute = counts.per_minute;
        info.dead_letters = details.dead_letters;
        info.evicted = details.evicted;
        info.gaps = details.gaps;
        info.delayed_sources = self.subscriptions.delayed_sources(name, cx).len() as u64;
        info.stalled_seconds = counts.stalled.map(|stalled| stalled.as_secs());
        info.is_catching_up = is_catching_up;
        info.is_backfilling = details.backfill.is_some() && !self.backfills.is_waiting(name);
        info
    }

    /// The subscriptions after a name that a client may read.
    pub(super) fn durable_page(
        &self,
        after: Option<&str>,
        readable: Option<&Filter>,
        is_catching_up: bool,
        journal: &Journal,
        cx: &Context,
    ) -> DurablePage {
        let start = after.map_or(Bound::Unbounded, Bound::Excluded);
        let mut rest = journal.ledger().subscriptions.range::<str, _>((start, Bound::Unbounded)).peekable();
        let mut page = DurablePage::default();
        let mut bytes = 0;
        let mut visited = 0;
        while let Some((name, subscription)) = rest.next() {
            if check_readable(name, &subscription.filter, readable).is_ok() {
                let info = self.durable_info(name, subscription, is_catching_up, cx);
                bytes += info.filter.len();
                page.subscriptions.push(info);
                visited += 1;
            }
            if (visited == MAX_LISTED || bytes >= MAX_PAGE_BYTES) && rest.peek().is_some() {
                page.next = Some(name.clone());
                break;
            }
        }
        page
    }

    /// The most expensive filter of the subscriptions, of the sets and of the sessions.
    pub(crate) fn expenses(&self) -> impl Iterator<Item = Expense<'_>> {
        let subscription = self.subscriptions.most_expensive();
        [subscription, self.sets.most_expensive(), self.sessions.most_expensive()].into_iter().flatten()
    }

    pub(crate) fn add_storage_status(
        &self,
        status: &mut StatusExt,
        is_catching_up: bool,
        journal: &Journal,
        net: &Network,
    ) {
        let subscriptions = &journal.ledger().subscriptions;
        status.counters.idempotency_keys_evicted = journal.evicted_keys();
        status.durable_subscriptions = subscriptions.len() as u64;
        status.durable_waiting = self.count_waiting(journal);
        status.durable_dead_letters = subscriptions.values().map(|it| it.details.dead_letters).sum();
        let mut listed: Vec<(&Arc<str>, &Subscription)> = subscriptions.iter().collect();
        if listed.len() > MAX_LISTED {
            listed.select_nth_unstable_by_key(MAX_LISTED, |(name, it)| {
                (it.details.dead_letters == 0, Reverse(it.waiting), *name)
            });
            listed.truncate(MAX_LISTED);
            listed.sort_unstable_by_key(|(name, _)| *name);
        }
        for (name, subscription) in listed {
            let mut info = self.durable_info(name, subscription, is_catching_up, &net.cx);
            info.filter.truncate(info.filter.floor_char_boundary(MAX_STATUS_FILTER));
            status.durable.push(info);
        }
        status.problems.extend(self.retention.problems(&net.cx));
        let size = self.retention.budget(&net.cx).and_then(|it| size_problem(it, &self.sessions, journal, &net.cx));
        status.problems.extend(size.or_else(|| age_problem(&self.consumers, journal, &net.cx)));
        status.problems.extend(dead_letter_problem(journal));
        status.problems.extend(crowding_problem(journal, &net.cx));
        status.problems.extend(producer_problem(journal.ledger()));
        status.problems.extend(self.stall_problem(&net.cx));
        status.problems.extend(self.home_problem(journal, net));
        self.sessions.add_session_status(status, journal, &net.cx);
    }

    fn stall_problem(&self, cx: &Context) -> Option<Problem> {
        let stalled: Vec<_> = self.consumers.stalled(cx.now).collect();
        let (time, name) = stalled.iter().max()?;
        let (seconds, more) = (time.as_secs(), and_more(stalled.len()));
        Some(Problem::new(
            "consumer_stalled",
            format!(
                "a consumer of the durable subscription '{name}'{more} holds events and has acknowledged none for {seconds} s"
            ),
            "restart the consumer, or give it a longer --ack-wait if its work takes that long",
        ))
    }

    fn home_problem(&self, journal: &Journal, net: &Network) -> Option<Problem> {
        let rivals = self.lookups.homes.second_homes(journal, net);
        let (name, other) = rivals.first()?;
        Some(Problem::new(
            "two_homes",
            format!(
                "the durable subscription '{name}'{} also exists at broker {other}, so its events are processed twice",
                and_more(rivals.len())
            ),
            "drain one of the two, then delete it at its broker with `enroute durable delete NAME --here`",
        ))
    }

    pub(crate) fn stored_memory(&self, journal: &Journal, durable_cache: usize) -> StoredMemory {
        let (ledger, retained) = (journal.ledger(), journal.retained());
        let sessions = self.sessions.bytes()
            + ledger.sessions.sessions.len() * SESSION_OVERHEAD
            + self.sessions.filter_count() * FILTER_OVERHEAD
            + self.sessions.queued() * QUEUED_OVERHEAD;
        StoredMemory {
            retained: retained.memory(),
            small_retained: retained.small_memory(),
            sessions: sessions + self.sessions.only_copies(journal),
            filter_sets: ledger.set_bytes + self.sets.clauses() * FILTER_OVERHEAD,
            tables: ledger.states.bytes(),
            passing: self.sessions.passing_memory(),
            durable_cache,
            readers: self.sessions.cached_copies(journal),
            keys: journal.key_memory(),
        }
    }
}
