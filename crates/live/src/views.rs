//! The views of a table. It finds those that a change concerns, and those that are due, without visiting the others.

use crate::latest::RowChange;
use crate::message::Addressed;
use crate::view::{Contents, Tracking, View};
use crate::{Ask, Counters, PageId, ReaderId, Reply};
use enroute_filter::Event;
use enroute_matcher::{Enindex, Owner, Scratch, SubscriptionId};
use std::collections::{BTreeMap, BTreeSet};
use std::panic::AssertUnwindSafe;
use std::time::Duration;

/// A full table forgets a reader that has not asked for this long. That costs the reader a snapshot.
const MIN_IDLE_TIME: Duration = Duration::from_secs(60);

/// A refusal is only a text, so these beginnings identify the limits. Tables of all releases send them.
const TOO_MANY: &str = "the table has reached its limit of";
const TOO_LARGE: &str = "the table's readers have reached their limit of";

/// Returns the table's setting that has caused a refusal, if the message is about a limit.
pub fn limiting_setting(message: &str) -> Option<&'static str> {
    let limits = [(TOO_MANY, "max_readers"), (TOO_LARGE, "max_size")];
    limits.into_iter().find_map(|(text, setting)| message.contains(text).then_some(setting))
}

#[derive(Debug, Default)]
pub(crate) struct Views {
    by_reader: BTreeMap<ReaderId, View>,
    /// The views with [`Tracking::Matcher`]. A table that never has two readers does not need it. `Table` was released
    /// as unwind safe.
    matcher: Option<Box<AssertUnwindSafe<Matcher>>>,
    /// The number of those views for each period of silence, and the clock up to which they know the silent rows.
    silences: BTreeMap<i64, usize>,
    silence_clock: i64,
    /// The views with [`Tracking::Log`].
    unmatched: BTreeSet<ReaderId>,
    /// The views with a pending ask, by [`View::due`].
    schedule: BTreeSet<(Duration, ReaderId)>,
    /// The table's totals when the views were last served.
    counters: Counters,
    bytes: usize,
}

#[derive(Debug, Default)]
struct Matcher {
    index: Enindex,
    scratch: Scratch,
    matches: Vec<SubscriptionId>,
}

/// The properties by which a view is filed. The default stands for no view.
#[derive(Clone, Copy, Default)]
struct Filing {
    tracking: Option<Tracking>,
    silence: Option<i64>,
    due: Option<Duration>,
    bytes: usize,
}

impl Filing {
    fn of(view: &View) -> Filing {
        Filing { tracking: Some(view.tracking()), silence: view.silence(), due: view.due(), bytes: view.bytes() }
    }
}

impl Views {
    pub(crate) fn len(&self) -> usize {
        self.by_reader.len()
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) fn get(&self, reader: ReaderId) -> Option<&View> {
        self.by_reader.get(&reader)
    }

    /// Passes an ask to its reader's view, and returns a refusal or a repeated page.
    pub(crate) fn ask(&mut self, reader: ReaderId, ask: Ask, now: Duration, max_readers: usize) -> Option<Reply> {
        if !self.by_reader.contains_key(&reader) {
            if self.len() >= max_readers && !self.forget_idle(now) {
                return Some(Reply::Refused(format!("{TOO_MANY} {max_readers} readers")));
            }
            let filing = Filing::of(self.by_reader.entry(reader).or_insert(View::new(ask.query.clone())));
            self.refile(reader, Filing::default(), filing);
        }
        self.update(reader, |view| view.ask(ask, now))?.map(Reply::Page)
    }

    pub(crate) fn remove(&mut self, reader: ReaderId) -> Option<View> {
        self.by_reader.remove(&reader).inspect(|view| self.refile(reader, Filing::of(view), Filing::default()))
    }

    /// Passes each change of a row to the views that it concerns.
    pub(crate) fn notify(&mut self, table: &mut Contents) {
        for RowChange { key, previous, end } in std::mem::take(&mut table.latest.changes) {
            let current = table.latest.rows.find(key.as_bytes()).map(|(_, row)| &row.event);
            let mut readers = self.matching(previous.iter().chain(current));
            // The log of updates does not have the rows that have ended.
            if end.is_some() {
                readers.extend(&self.unmatched);
            }
            for reader in readers {
                self.update(reader, |view| match end {
                    Some(why) => view.on_ended(&key, why),
                    None => view.note(&key, table),
                });
            }
        }
    }

    fn notify_of_silence(&mut self, table: &Contents) {
        let since = std::mem::replace(&mut self.silence_clock, table.clock());
        for period in self.silences.keys().copied().collect::<Vec<_>>() {
            for (key, row) in table.fallen_silent(period, since) {
                for reader in self.matching([&row.event]) {
                    self.update(reader, |view| (view.silence() == Some(period)).then(|| view.note(key, table)));
                }
            }
        }
    }

    /// Returns the readers in the matcher that match any of these rows.
    fn matching<'a>(&mut self, rows: impl IntoIterator<Item = &'a Event>) -> Vec<ReaderId> {
        let mut readers = Vec::new();
        if let Some(AssertUnwindSafe(Matcher { index, scratch, matches })) = self.matcher.as_deref_mut() {
            for row in rows {
                index.matches(row, scratch, matches);
                readers.extend(matches.iter().map(|id| ReaderId(id.0.cast_signed())));
            }
        }
        readers.sort_unstable();
        readers.dedup();
        readers
    }

    /// Works on the asks that may have an answer, and returns the pages that are due.
    pub(crate) fn serve(&mut self, table: &mut Contents, next_page: &mut PageId) -> Vec<Addressed> {
        self.notify_of_silence(table);
        let earlier = std::mem::replace(&mut self.counters, table.latest.counters);
        let concerns_all = self.counters.changes_since(earlier).next().is_some();
        let due = self.schedule.iter().take_while(|(due, _)| concerns_all || *due <= table.now);
        let readers: BTreeSet<ReaderId> = due.map(|(_, reader)| reader).chain(&self.unmatched).copied().collect();
        let tracking = if self.len() > 1 { Tracking::Matcher } else { Tracking::Log };
        let mut replies = Vec::new();
        for reader in readers {
            self.update(reader, |view| {
                if let Some(page) = view.serve(table, *next_page, tracking) {
                    next_page.number += 1;
                    replies.push((reader, view.label(), Reply::Page(page)));
                }
            });
        }
        table.latest.is_matched = self.unmatched.len() < self.len();
        replies
    }

    /// Removes views until the rest is within a size, and returns the refusals for those that were active.
    pub(crate) fn shrink_to(&mut self, max_bytes: usize, now: Duration) -> Vec<Addressed> {
        let mut refusals = Vec::new();
        // One view is always smaller than the rows, which have their own limit.
        while self.len() > 1 && self.bytes > max_bytes {
            if !self.forget_idle(now)
                && let Some((&largest, _)) = self.by_reader.iter().max_by_key(|(_, view)| view.bytes())
            {
                let reason = format!("{TOO_LARGE} {} MiB: ask for fewer rows", max_bytes >> 20);
                refusals.push((largest, self.remove(largest).and_then(|view| view.label()), Reply::Refused(reason)));
            }
        }
        refusals
    }

    fn forget_idle(&mut self, now: Duration) -> bool {
        let idle = self.by_reader.iter().filter_map(|(reader, view)| Some((view.idle_since()?, *reader)));
        let longest = idle.min().filter(|(since, _)| *since + MIN_IDLE_TIME <= now);
        longest.is_some_and(|(_, reader)| self.remove(reader).is_some())
    }

    /// The time until [`Views::serve`] has work without a new event.
    pub(crate) fn next_wake(&self, table: &Contents) -> Option<Duration> {
        let matched = self.silences.keys().filter_map(|period| table.until_silence(*period, self.silence_clock));
        let unmatched = self.unmatched.iter().filter_map(|reader| self.get(*reader)?.until_silence(table));
        matched.chain(unmatched).chain(self.schedule.first().map(|(due, _)| due.saturating_sub(table.now))).min()
    }

    /// Changes a view and files it again. A view that gets another query also returns to [`Tracking::Log`].
    fn update<T>(&mut self, reader: ReaderId, change: impl FnOnce(&mut View) -> T) -> Option<T> {
        let view = self.by_reader.get_mut(&reader)?;
        let old = Filing::of(view);
        let result = change(view);
        let new = Filing::of(view);
        self.refile(reader, old, new);
        Some(result)
    }

    fn refile(&mut self, reader: ReaderId, old: Filing, new: Filing) {
        self.bytes = self.bytes - old.bytes + new.bytes;
        if old.due != new.due {
            if let Some(due) = old.due {
                self.schedule.remove(&(due, reader));
            }
            self.schedule.extend(new.due.map(|due| (due, reader)));
        }
        if old.tracking == new.tracking {
            return;
        }
        match old.tracking {
            Some(Tracking::Matcher) => self.leave_matcher(reader, old.silence),
            Some(Tracking::Log) => _ = self.unmatched.remove(&reader),
            None => {}
        }
        match new.tracking {
            Some(Tracking::Matcher) => self.enter_matcher(reader),
            Some(Tracking::Log) => _ = self.unmatched.insert(reader),
            None => {}
        }
    }

    fn enter_matcher(&mut self, reader: ReaderId) {
        let (view, id) = (&self.by_reader[&reader], reader.0.cast_unsigned());
        self.matcher.get_or_insert_default().index.insert(SubscriptionId(id), Owner(id), &view.filter());
        if let Some(period) = view.silence() {
            *self.silences.entry(period).or_default() += 1;
        }
    }

    fn leave_matcher(&mut self, reader: ReaderId, silence: Option<i64>) {
        if let Some(matcher) = &mut self.matcher {
            matcher.index.remove(SubscriptionId(reader.0.cast_unsigned()));
        }
        if let Some(period) = silence
            && let Some(count @ 2..) = self.silences.remove(&period)
        {
            self.silences.insert(period, count - 1);
        }
    }
}
