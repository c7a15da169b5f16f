//! Creating, editing and inspecting filter sets.

use super::index::{FilterSets, Member, clauses_of};
use super::{SetClock, fitting, withdraw};
use crate::context::Context;
use crate::durable::homes::announce_home;
use crate::durable::lower::Lower;
use crate::durable::memory::{check_memory, checkpoint_room};
use crate::durable::requests::{check_room_for, with_options};
use crate::envelope::has_reserved_constraint;
use crate::journal::{Journal, LogRecord, OnCommit, Settings, Subscription, row_size};
use crate::overlay::interest::Network;
use crate::{DurableOptions, FilterBatch, FilterPage, NamedFilter, Refusal, RefusedFilter, RejectionKind, Reply};
use enroute_covering::{filter_covers, filter_overlaps};
use enroute_filter::{Event, Filter};
use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

/// The most sets of a broker. Each may store its own copy of an event.
const MAX_SETS: usize = 256;
/// The most conjunctions in all sets, which is fewer than another broker accepts in announcements.
const MAX_CLAUSES: usize = 3_000_000;
/// The most bytes of the names and filters of all sets.
const MAX_BYTES: usize = 256 << 20;
/// The part of a checkpoint's 1 GiB that sets and retained messages share. Most of the rest is for stored sessions.
const CHECKPOINT_SHARE_BYTES: usize = 608 << 20;
/// The most filters in one request or one page.
const MAX_BATCH: usize = 1_000;
/// A page ends when it has this many bytes of filters or matched names.
const MAX_PAGE_BYTES: usize = 1 << 20;

fn limit(what: &str, limit: usize) -> Refusal {
    Refusal::Limit { what: what.into(), limit: limit as u64 }
}

/// The result of a batch of filters.
pub(crate) struct Edited {
    pub(crate) refused: Vec<RefusedFilter>,
    /// The new filters. There are none if the set is unchanged.
    pub(crate) added: Vec<Arc<Filter>>,
}

/// Refuses the creation of a set that exists with another filter or other options.
pub(crate) fn check_existing(
    name: &str,
    existing: &Subscription,
    within: Option<&Filter>,
    options: DurableOptions,
) -> Result<(), Refusal> {
    let (filter, settings) = (&existing.filter, &existing.details.settings);
    if within.is_some_and(|it| *it != **filter) || with_options(settings, options)? != *settings {
        let message = format!("the filter set '{name}' already exists with other options; update it instead");
        return Err(RejectionKind::AlreadyExists.refusal(message));
    }
    Ok(())
}

impl FilterSets {
    /// Creates a set that accepts the filters which `within` covers.
    pub(crate) fn create(
        &mut self,
        name: &Arc<str>,
        within: &Filter,
        options: DurableOptions,
        is_provisional: bool,
        lower: &mut Lower,
        net: &mut Network,
    ) -> Result<(), Refusal> {
        lower.journal.check_format_for_sets()?;
        check_room_for(name, lower.journal, &net.cx)?;
        if self.set_count() >= MAX_SETS {
            return Err(limit("filter sets of this broker", MAX_SETS));
        }
        let settings = with_options(&Settings::default(), options)?;
        self.add_set(name, net.cx.config.leaf);
        lower.readers.store_cursors(lower.journal, &mut net.cx);
        // The note goes first, so that no crash leaves the set without it.
        lower.journal.set_provisional(name, is_provisional, &mut net.cx);
        let record = LogRecord::SetCreated { name: name.clone(), within: within.clone(), settings };
        lower.journal.append(&record, None, OnCommit::Nothing, &mut net.cx);
        announce_home(name, true, net);
        Ok(())
    }

    /// Stores the acceptable filters of a batch in one entry. `session_bytes` is the part of a checkpoint that
    /// the sessions take.
    pub(crate) fn put_filters(
        &mut self,
        set: Arc<str>,
        within: &Filter,
        batch: FilterBatch,
        session_bytes: usize,
        lower: &mut Lower,
        net: &mut Network,
    ) -> Edited {
        let FilterBatch { filters, mut refused, max_filters, .. } = batch;
        let mut room = Room::new(session_bytes, max_filters, lower.journal, &net.cx);
        let mut edits = Vec::new();
        let mut added = BTreeMap::new();
        let mut removed = Vec::new();
        let clock = SetClock::read(&net.cx);
        for named in filters {
            let old = self.get(&set, &named.name);
            if old.is_some_and(|old| *old.filter == named.filter) {
                continue;
            }
            // An event on its way that matches both the old and the new filter must not be missed.
            let since = old.filter(|old| filter_overlaps(&old.filter, &named.filter)).map_or(clock.now, |it| it.since);
            let bytes = clock.encode(&named.filter, since);
            let checked = check_filter(&named, within);
            if let Err(reason) = checked.and_then(|()| room.take(self, &set, &named, &bytes, old)) {
                refused.push(named.refused(reason));
                continue;
            }
            let (id, filter) = (net.cx.new_subscription_id(), Arc::new(named.filter));
            edits.push((named.name.clone(), Some(bytes.into())));
            added.insert(id, filter.clone());
            let replaced = self.insert(&set, Member { name: named.name, filter, id, since });
            removed.extend(replaced.filter(|it| added.remove(&it.id).is_none()).map(|it| (it.id, it.filter)));
        }
        let new_filters = added.values().cloned().collect();
        if !edits.is_empty() {
            // Otherwise a crash would bring the new filters events that are older than they are.
            lower.readers.store_cursors(lower.journal, &mut net.cx);
            lower.journal.append(&LogRecord::SetEdited { name: set, edits }, None, OnCommit::Nothing, &mut net.cx);
            net.interest.replace_subscriptions(&Vec::from_iter(added), &removed, &mut net.router, &mut net.cx);
        }
        Edited { refused, added: new_filters }
    }

    /// Returns whether the set had the filter.
    pub(crate) fn remove_filter(
        &mut self,
        set: Arc<str>,
        name: Arc<str>,
        journal: &mut Journal,
        net: &mut Network,
    ) -> bool {
        let Some(member) = self.remove(&set, &name) else { return false };
        let record = LogRecord::SetEdited { name: set, edits: vec![(name, None)] };
        journal.append(&record, None, OnCommit::Nothing, &mut net.cx);
        withdraw([member], net);
        true
    }

    pub(crate) fn list(&self, set: &str, prefix: &str, after: Option<&str>, limit: usize) -> FilterPage {
        let start = after.filter(|after| *after >= prefix).map_or(Bound::Included(prefix), Bound::Excluded);
        let (mut page, mut bytes) = (FilterPage::default(), 0);
        for member in self.range(set, start).take_while(|it| it.name.starts_with(prefix)) {
            if page.filters.len() == limit.min(MAX_BATCH) || bytes >= MAX_PAGE_BYTES {
                page.next = page.filters.last().map(|it| it.name.clone());
                break;
            }
            bytes += member.filter.to_bytes().len();
            page.filters.push(NamedFilter::new(member.name.clone(), Filter::clone(&member.filter)));
        }
        page
    }

    /// Sorts only the names of one page, so that all pages together sort each name about once.
    pub(crate) fn dry_run(&mut self, set: &str, event: &Event, after: Option<&Arc<str>>) -> Reply {
        let mut rest: Vec<_> = self.matching_names(set, event).filter(|name| Some(*name) > after).collect();
        let pages = rest.iter().map(|name| name.len()).sum::<usize>().div_ceil(MAX_PAGE_BYTES);
        let count = rest.len().div_ceil(pages.max(1));
        if count < rest.len() {
            rest.select_nth_unstable(count);
        }
        let mut names: Vec<_> = rest[..count].iter().copied().cloned().collect();
        names.sort_unstable();
        names.truncate(fitting(&names, MAX_PAGE_BYTES));
        Reply::Matched { has_more: names.len() < rest.len(), names }
    }
}

pub(crate) fn check_batch(batch: &FilterBatch, journal: &mut Journal, cx: &mut Context) -> Result<(), Refusal> {
    if batch.filters.len() + batch.refused.len() > MAX_BATCH {
        return Err(limit("filters in one request", MAX_BATCH));
    }
    journal.check_space(0, cx)
}

fn check_filter(named: &NamedFilter, within: &Filter) -> Result<(), Refusal> {
    named.check_name()?;
    if named.filter.conjunctions().iter().any(has_reserved_constraint) {
        return Err(Refusal::Reserved);
    }
    match filter_covers(within, &named.filter) {
        true => Ok(()),
        false => {
            Err(RejectionKind::InvalidArgument
                .refusal(format_args!("the set accepts only filters within {within:.200}")))
        }
    }
}

/// The limits on the growth of the sets during one batch.
struct Room {
    clock: SetClock,
    bytes: usize,
    max_bytes: usize,
    max_filters: usize,
    /// The refusal of further filters during a shortage of memory.
    memory: Result<(), Refusal>,
}

impl Room {
    fn new(session_bytes: usize, max_filters: Option<usize>, journal: &Journal, cx: &Context) -> Room {
        let bytes = journal.ledger().set_bytes;
        let share = CHECKPOINT_SHARE_BYTES.saturating_sub(cx.config.retained.max_bytes);
        // A sealed segment and the next checkpoint take three times the size of the sets, and must not be due at once.
        let log_share = cx.config.retention_size.map_or(MAX_BYTES, |bytes| (bytes / 4).min(MAX_BYTES as u64) as usize);
        Room {
            clock: SetClock::read(cx),
            bytes,
            max_bytes: share.min(log_share).min(bytes + checkpoint_room(session_bytes, journal, cx)),
            max_filters: max_filters.unwrap_or(usize::MAX),
            memory: check_memory("filters", cx),
        }
    }

    /// Takes the room for a filter that replaces `old`.
    fn take(
        &mut self,
        index: &FilterSets,
        set: &str,
        new: &NamedFilter,
        encoded: &[u8],
        old: Option<&Member>,
    ) -> Result<(), Refusal> {
        let size = |filter: &[u8]| row_size((new.name.as_bytes(), filter));
        let bytes = self.bytes + size(encoded) - old.map_or(0, |old| size(&self.clock.encode(&old.filter, old.since)));
        if old.is_none() && index.len_of(set) >= self.max_filters {
            Err(limit("filters of a set under this client's access rule", self.max_filters))
        } else if index.clauses() + clauses_of(&new.filter) > MAX_CLAUSES + old.map_or(0, |it| clauses_of(&it.filter)) {
            Err(limit("clauses in the filter sets of this broker", MAX_CLAUSES))
        } else if bytes > self.max_bytes.max(self.bytes) {
            Err(limit("bytes of the filter sets of this broker", self.max_bytes))
        } else if old.is_none() && self.memory.is_err() {
            self.memory.clone()
        } else {
            self.bytes = bytes;
            Ok(())
        }
    }
}
