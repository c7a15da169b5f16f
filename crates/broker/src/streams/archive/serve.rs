//! Sends the archive to the hubs that [follow](super::follow) it, one page at a time.
//!
//! A follower answers each page, and each prompt, with its position. Only the first answer to a round counts, and a
//! prompt stays behind the page, so a slow path carries no page twice. A follower that has everything gets no prompts.

use super::follow::{send_in_order, send_to_follower};
use super::{Archive, Item};
use crate::capabilities::Capability;
use crate::common::Backoff;
use crate::context::Timer;
use crate::envelope::{Age, ArchiveEntry, ArchiveMessage, EntryKind, Page, Stream, content, is_same_run};
use crate::interest::Network;
use crate::streams::journal::{Journal, READ_BYTES, ReadOwner, ReadResult};
use crate::streams::pacing::{Flow, Pacer};
use crate::streams::shared::{event_id, unknown_age_mark};
use crate::streams::statements::state_to_peer;
use crate::{After, BrokerId, Position, Time};
use bytes::Bytes;

const CHUNK_BYTES: usize = 16 << 10;

/// This hub's record of another one that follows it.
#[derive(Debug, Default)]
pub(super) struct Follower {
    /// The number of the last page, or 0 before the first.
    round: u64,
    /// The follower's position, while it waits for new entries.
    pub(super) idle_at: Option<Position>,
    /// Whether the last page has told it that it has everything.
    has_end: bool,
    read: Option<PageRead>,
    /// A position in its current run, and the last entry of this archive that may have come from an earlier run.
    run: Position,
    copies_after: Position,
    retry: Backoff,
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
    /// Starts afresh if the follower has restarted, and returns whether it has.
    pub(super) fn note_run(&mut self, run: Position, last: Position) -> bool {
        let is_new = !is_same_run(std::mem::replace(&mut self.run, run), run);
        if is_new {
            *self = Follower { run, copies_after: last, round: self.round, ..Follower::default() };
        }
        is_new
    }

    fn round(&self, net: &Network) -> Position {
        net.cx.own_position(net.cx.ids.base + self.round)
    }

    fn await_answer(&mut self, id: BrokerId, net: &mut Network) {
        let due = net.cx.now + net.retry_delay(id, self.retry.advance());
        net.cx.timers.set(Timer::PromptFollower(id), Some(due));
    }
}

impl Archive {
    pub(crate) fn prompt_follower(&mut self, id: BrokerId, pacer: &mut Pacer, net: &mut Network) {
        let hub = self.hubs.get_mut(&id).filter(|_| net.router.topology().route(id).is_some());
        let Some(follower) = hub.map(|hub| &mut hub.follower).filter(|it| it.idle_at.is_none()) else { return };
        if follower.read.is_none()
            && !pacer.outbox((id, Stream::Durable)).is_some_and(|it| it.has_queued(Flow::Archive))
        {
            // A page may need marks, and hubs without connected leaves have not exchanged their capabilities. The
            // follower's answer precedes its fetch.
            if !net.cx.unknown_ages.is_empty() && !net.supports(id, Capability::UnknownAges) {
                state_to_peer(id, pacer, net);
            }
            send_in_order(id, ArchiveMessage::Prompt { round: follower.round(net) }, pacer, net);
        }
        follower.await_answer(id, net);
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
        let last = self.last();
        let follower = self.hubs.get_mut(&id).map(|hub| &mut hub.follower);
        let Some(follower) = follower.filter(|it| it.round(net) == round && it.read.is_none()) else { return };
        follower.retry = Backoff::INITIAL;

        if after == last && follower.has_end {
            follower.idle_at = Some(after);
        } else {
            self.begin_page(id, after, pacer, journal, net);
        }
    }

    /// Sends the newly stored entries to the followers that wait for them.
    pub(crate) fn wake_followers(&mut self, pacer: &mut Pacer, journal: &mut Journal, net: &mut Network) {
        let idle =
            self.hubs.iter().filter_map(|(id, hub)| Some((*id, hub.follower.idle_at.filter(|at| *at != self.last())?)));
        for (id, after) in idle.collect::<Vec<_>>() {
            self.begin_page(id, after, pacer, journal, net);
        }
    }

    fn begin_page(
        &mut self,
        id: BrokerId,
        after: Position,
        pacer: &mut Pacer,
        journal: &mut Journal,
        net: &mut Network,
    ) {
        let (last, start) = (self.last(), journal.place_of(after, &net.cx).unwrap_or_default());
        let is_lost = journal.positions(&net.cx).next_loss(after).is_some_and(|loss| loss.after < after);
        let page = Page { after, is_rewound: start != after || is_lost, until: start, ..Page::default() };
        let items: Option<Vec<Item>> = self.in_memory(start).map(|items| items.cloned().collect());
        let follower = &mut self.hubs.entry(id).or_default().follower;
        follower.idle_at = None;
        follower.await_answer(id, net);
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
        self.rounds = self.rounds % (1 << 30) + 1;
        let follower = &mut self.hubs.entry(id).or_default().follower;
        (follower.round, follower.has_end) = (self.rounds, page.is_end);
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
        let (round, all) = (follower.round(net), Bytes::from(content::encode(&page)));
        for offset in (0..all.len()).step_by(CHUNK_BYTES) {
            let end = all.len().min(offset + CHUNK_BYTES);
            let chunk =
                ArchiveMessage::Chunk { round, offset, is_last: end == all.len(), bytes: all.slice(offset..end) };
            send_in_order(id, chunk, pacer, net);
        }
    }
}
