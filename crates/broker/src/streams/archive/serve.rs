//! Sends the archive to the hubs that [follow](super::follow) it, one page at a time.
//!
//! A follower answers each page, and each prompt, with its position. Only the first answer to a round counts, and a
//! prompt stays behind the page, so a slow path carries no page twice. A follower that has everything gets no prompts.
//!
//! Only the neighbours in the [tree](super::tree) get new entries at once. Each other follower gets a **comparison**: a
//! prompt that names an entry of ten seconds ago. It gets pages only if it has not reached that entry, so a stalled hub
//! is bypassed. A hub compares the entries of its own leaves, and all entries when a hub has come or gone.

use super::follow::{send_in_order, send_to_follower};
use super::progress::Told;
use super::turns::SILENCE;
use super::{Archive, Item};
use crate::common::Backoff;
use crate::context::{Context, Timer};
use crate::envelope::event_id;
use crate::envelope::{Age, ArchiveEntry, ArchiveMessage, EntryKind, Page, PositionKind, Stream, is_same_run};
use crate::journal::{Journal, READ_BYTES, ReadOwner, ReadResult};
use crate::overlay::interest::Network;
use crate::streams::pacing::{Flow, Pacer};
use crate::streams::shared::unknown_age_mark;
use crate::streams::statements::{state_time, state_to_peer};
use crate::{After, BrokerId, Position, Time};
use bytes::Bytes;
use std::time::Duration;

const CHUNK_BYTES: usize = 16 << 10;
/// The numbers of pages start over after this many.
const ROUNDS: u64 = 1 << 30;
/// The most pages that can overtake one. A round that is lower by more belongs to numbers that have started over.
const MAX_OVERTAKING: u64 = 1 << 12;
pub(crate) const COMPARISON_INTERVAL: Duration = Duration::from_secs(10);
/// A page with an event of this age may be the first that a follower gets after a pause, so this hub's time precedes it.
const BACKLOG_AGE: Duration = Duration::from_secs(2);

/// This hub's record of another one that follows it.
#[derive(Debug, Default)]
pub(super) struct Follower {
    /// The number of the last page, or 0 before the first.
    round: u64,
    /// The follower's position, while it waits for new entries.
    idle_at: Option<Position>,
    /// The last page, and its end.
    last_page: LastPage,
    until: Position,
    /// The position that a comparison names.
    due: Position,
    pub(super) told: Told,
    read: Option<PageRead>,
    /// A position in its current run, and the last entry of this archive that may have come from an earlier run.
    run: Position,
    copies_after: Position,
    retry: Backoff,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum LastPage {
    #[default]
    None,
    /// It has left entries for another.
    Partial,
    /// It has told the follower that it has everything.
    End,
}

/// A pending read from the log, which fills a page.
#[derive(Debug)]
struct PageRead {
    number: u64,
    page: Page,
    /// The last entry of the archive at its start.
    last: Position,
}

impl Follower {
    /// Starts afresh if the follower has restarted, and returns whether it has. `stored` and `appended` are the last
    /// entries of this archive.
    pub(super) fn note_run(&mut self, run: Position, stored: Position, appended: Position) -> bool {
        let earlier = std::mem::replace(&mut self.run, run);
        let is_new = !is_same_run(earlier, run);
        if is_new {
            // A hub that has restarted must not settle without this archive, even if its neighbours are stalled.
            let due = if earlier.is_set() { stored } else { self.due };
            *self = Follower { run, copies_after: appended, round: self.round, due, ..Follower::default() };
        }
        is_new
    }

    pub(super) fn prompt_now(&mut self, id: BrokerId, cx: &mut Context) {
        self.idle_at = None;
        cx.timers.set(Timer::PromptFollower(id), Some(cx.now));
    }

    /// Schedules a comparison, unless the follower is known to have reached a position. The tree has time to bring it
    /// there meanwhile.
    pub(super) fn compare_later(&mut self, id: BrokerId, position: Position, cx: &mut Context) {
        let at = cx.now + COMPARISON_INTERVAL;
        match self.idle_at {
            Some(known) if known < position => {
                self.idle_at = None;
                self.due = position;
                cx.timers.set(Timer::PromptFollower(id), Some(at));
            }
            Some(_) => {}
            // The prompts have ended if it was unreachable.
            None => _ = cx.timers.start(Timer::PromptFollower(id), at),
        }
    }

    fn round(&self, net: &Network) -> Position {
        net.cx.own_position(net.cx.ids.base + self.round)
    }

    fn await_answer(&mut self, id: BrokerId, at_least: Duration, net: &mut Network) {
        let due = net.cx.now + net.retry_delay(id, self.retry.advance().max(at_least));
        net.cx.timers.set(Timer::PromptFollower(id), Some(due));
    }
}

/// The start of the page for a follower's position, without entries.
fn page_after(after: Position, journal: &Journal, cx: &Context) -> Page {
    let start = journal.place_of(after, cx).unwrap_or_default();
    let is_lost = journal.positions(cx).next_loss(after).is_some_and(|loss| loss.after < after);
    Page { after, is_rewound: start != after || is_lost, until: start, ..Page::default() }
}

impl Archive {
    /// Prompts a follower that owes an answer, or sends an idle one the progress that was put off.
    pub(crate) fn on_follower_due(
        &mut self,
        id: BrokerId,
        pacer: &mut Pacer,
        journal: &mut Journal,
        net: &mut Network,
    ) {
        let Some(hub) = self.hubs.get_mut(&id).filter(|_| self.reachable.contains(&id)) else { return };
        let follower = &mut hub.follower;
        if follower.idle_at.is_some() {
            return self.wake_follower(id, pacer, journal, net);
        }
        let due = (!self.neighbours.contains(&id)).then_some(follower.due.max(follower.until));
        if follower.read.is_none()
            && !pacer.outbox((id, Stream::Durable)).is_some_and(|it| it.has_queued(Flow::Archive))
        {
            // A page may need marks, and hubs without connected leaves have not exchanged their statements. The
            // follower's answer precedes its fetch.
            if !net.cx.unknown_ages.is_empty() && !net.is_confirmed(id) {
                state_to_peer(id, pacer, net);
            }
            follower.told = Told::default();
            send_in_order(id, ArchiveMessage::Prompt { round: follower.round(net), due }, pacer, net);
        }
        let is_comparison = due.is_some() && follower.last_page != LastPage::Partial;
        follower.await_answer(id, if is_comparison { COMPARISON_INTERVAL } else { Duration::ZERO }, net);
    }

    /// Prompts a neighbour that owes an answer, because the path to it may have lost a message.
    pub(crate) fn prompt_neighbour(
        &mut self,
        id: BrokerId,
        pacer: &mut Pacer,
        journal: &mut Journal,
        net: &mut Network,
    ) {
        if self.neighbours.contains(&id) {
            self.on_follower_due(id, pacer, journal, net);
        }
    }

    /// Compares at once with the hubs outside the tree, if a call waits and a neighbour that cannot store may be their
    /// only path.
    pub(crate) fn bypass(&mut self, stalled: BrokerId, cx: &mut Context) {
        let last = self.last();
        for id in self.reachable.difference(&self.neighbours).filter(|_| self.neighbours.contains(&stalled)) {
            let follower = self.hubs.get_mut(id).map(|hub| &mut hub.follower);
            if let Some(follower) = follower.filter(|it| it.until < last && it.idle_at < Some(last)) {
                follower.due = last;
                follower.prompt_now(*id, cx);
            }
        }
    }

    pub(super) fn on_fetch(
        &mut self,
        id: BrokerId,
        round: Position,
        after: Position,
        pacer: &mut Pacer,
        journal: &mut Journal,
        net: &mut Network,
    ) {
        let follower = self.hubs.get_mut(&id).map(|hub| &mut hub.follower);
        let Some(follower) = follower.filter(|it| it.round(net) == round && it.read.is_none()) else { return };
        follower.retry = Backoff::INITIAL;

        let is_served = match follower.last_page {
            LastPage::Partial => false,
            _ if self.neighbours.contains(&id) => follower.last_page == LastPage::End && follower.until <= after,
            LastPage::None | LastPage::End => follower.due.max(follower.until) <= after,
        };
        if is_served && (after == follower.until || !page_after(after, journal, &net.cx).is_rewound) {
            follower.idle_at = Some(after);
            self.wake_follower(id, pacer, journal, net);
        } else {
            self.begin_page(id, after, pacer, journal, net);
        }
    }

    /// Sends the newly stored entries to the neighbours that wait for them, and schedules the comparisons.
    pub(crate) fn wake_followers(&mut self, pacer: &mut Pacer, journal: &mut Journal, net: &mut Network) {
        let idle = self.hubs.iter().filter(|(_, hub)| hub.follower.idle_at.is_some());
        for id in Vec::from_iter(idle.map(|(id, _)| *id)) {
            self.wake_follower(id, pacer, journal, net);
        }
    }

    fn wake_follower(&mut self, id: BrokerId, pacer: &mut Pacer, journal: &mut Journal, net: &mut Network) {
        if !self.neighbours.contains(&id) {
            let hub = self.hubs.get_mut(&id).filter(|_| self.reachable.contains(&id));
            return hub.into_iter().for_each(|hub| hub.follower.compare_later(id, self.to_compare, &mut net.cx));
        }
        let Follower { idle_at: Some(after), ref told, .. } = self.hubs[&id].follower else { return };
        let has_grown = after != self.last();
        if has_grown && !self.has_only_copies_from(id, after) {
            self.begin_page(id, after, pacer, journal, net);
        } else if net.cx.now < told.next {
            net.cx.timers.hasten(Timer::PromptFollower(id), told.next);
        } else if has_grown || self.has_progress_for(id, journal, net) {
            self.begin_page(id, after, pacer, journal, net);
        } else if told.is_catching_up == Some(true) {
            // No input shows that the backlog has stopped arriving.
            net.cx.timers.hasten(Timer::PromptFollower(id), net.cx.now + SILENCE);
        }
    }

    /// Whether all entries after a position have come from a follower's current run.
    fn has_only_copies_from(&self, id: BrokerId, after: Position) -> bool {
        self.tail.copied_from == Some(id) && self.tail.copied_after.max(self.hubs[&id].follower.copies_after) <= after
    }

    fn begin_page(
        &mut self,
        id: BrokerId,
        after: Position,
        pacer: &mut Pacer,
        journal: &mut Journal,
        net: &mut Network,
    ) {
        let last = self.last();
        let page = page_after(after, journal, &net.cx);
        let start = page.until;
        let items: Option<Vec<Item>> = match self.has_only_copies_from(id, start) {
            true => Some(Vec::new()),
            false => self.in_memory(start).map(|items| items.cloned().collect()),
        };
        let follower = &mut self.hubs.entry(id).or_default().follower;
        follower.idle_at = None;
        follower.await_answer(id, Duration::ZERO, net);
        match items {
            Some(items) => self.send_page(id, Page { until: last, ..page }, items, pacer, journal, net),
            None => {
                let number =
                    journal.start_read(ReadOwner::Follower(id), After::Position(start), READ_BYTES, &mut net.cx);
                follower.read = Some(PageRead { number, page, last })
            }
        }
    }

    pub(crate) fn on_read_for_follower(
        &mut self,
        id: BrokerId,
        read: u64,
        found: ReadResult,
        pacer: &mut Pacer,
        journal: &Journal,
        net: &mut Network,
    ) {
        let pending = self.hubs.get_mut(&id).and_then(|hub| hub.follower.read.take_if(|it| it.number == read));
        let Some(PageRead { mut page, last, .. }) = pending else { return };
        // After a failed read, the next prompt starts another.
        let Some(end) = found.end(last) else { return };
        let (start, index) = (std::mem::replace(&mut page.until, end.min(self.last())), journal.archive());
        let damaged = (start < index.damaged_upto && index.damaged_upto <= end)
            .then_some((index.damaged_upto, Time(0) + net.cx.earlier_uptime));
        let lost = found.lost.max(damaged);
        let mut items: Vec<Item> = found.entries.into_iter().filter_map(Item::of).collect();
        if let Some((until, stored)) = lost {
            page.lost = Some((until, Age::uptime(net.cx.uptime().since(stored))));
            // No later entry would show the follower what it lacks of these sources.
            for (&source, head) in index.heads.iter().filter(|(_, head)| head.last <= until) {
                let kind = if head.has_diverged { EntryKind::Diverged } else { EntryKind::Step };
                let entry =
                    ArchiveEntry { previous: head.at, ..ArchiveEntry::new(source, head.at, kind, Age::default()) };
                items.push(Item { at: until, stored, entry, event: None });
            }
        }
        self.send_page(id, page, items, pacer, journal, net);
    }

    fn send_page(
        &mut self,
        id: BrokerId,
        mut page: Page,
        items: Vec<Item>,
        pacer: &mut Pacer,
        journal: &Journal,
        net: &mut Network,
    ) {
        page.is_end = page.until == self.last();
        page.progress = self.tell_progress(id, page.is_end, journal, net);
        self.rounds = self.rounds % ROUNDS + 1;
        let follower = &mut self.hubs.entry(id).or_default().follower;
        follower.round = self.rounds;
        follower.last_page = if page.is_end { LastPage::End } else { LastPage::Partial };
        follower.until = page.until;
        page.run = follower.run;
        let is_its_own =
            |item: &Item| item.entry.via.is_some_and(|(hub, _)| hub == id) && follower.copies_after < item.at;
        let mut announced = None;
        for item in items.into_iter().filter(|item| !is_its_own(item)) {
            if item.event.is_some()
                && let Some(mark) =
                    unknown_age_mark(id, event_id(item.entry.source, item.entry.at), &mut announced, net)
            {
                send_to_follower(id, mark, pacer, net);
            }
            let (age, via) = (item.age(journal, &net.cx), Some((net.cx.identity.id, item.at)));
            let kind = if item.entry.kind == EntryKind::Unreachable { EntryKind::Step } else { item.entry.kind };
            let event = item.event.map_or_else(Bytes::new, |event| event.as_bytes().clone());
            page.entries.push((ArchiveEntry { kind, age, via, ..item.entry }, event));
        }
        if page.entries.iter().any(|(entry, event)| !event.is_empty() && entry.age.running >= BACKLOG_AGE) {
            state_time(id, Stream::Durable, pacer, net);
        }
        let (round, all) = (follower.round(net), Bytes::from(page.to_bytes()));
        for offset in (0..all.len()).step_by(CHUNK_BYTES) {
            let end = all.len().min(offset + CHUNK_BYTES);
            let chunk =
                ArchiveMessage::Chunk { round, offset, is_last: end == all.len(), bytes: all.slice(offset..end) };
            send_in_order(id, chunk, pacer, net);
        }
    }
}

/// Whether a hub has sent the page of one round before that of another.
pub(super) fn is_earlier_round(round: Position, other: Position) -> bool {
    is_same_run(round, other) && (1..=MAX_OVERTAKING).contains(&other.number.saturating_sub(round.number))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_recent_round_of_the_same_run_is_earlier() {
        let round = |incarnation, number| Position { incarnation, number: (1 << 40) + number };
        assert!(is_earlier_round(round(2, 5), round(2, 7)));
        assert!(!is_earlier_round(round(2, 7), round(2, 7)));
        assert!(!is_earlier_round(round(1, 5), round(2, 7)));
        assert!(!is_earlier_round(round(2, ROUNDS / 2), round(2, ROUNDS - 1)));
    }
}
