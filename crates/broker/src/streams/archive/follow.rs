//! Copies the archives of the other hubs, which [serve](super::serve) them page by page.

use super::serve::is_earlier_round;
use super::turns::Turn;
use super::{Archive, Hub};
use crate::context::Context;
use crate::envelope::{
    Age, ArchiveEntry, ArchiveMessage, EntryKind, Page, PositionKind, Signal, Stream, StreamMessage, content,
    is_same_run,
};
use crate::journal::{Journal, LogRecord, OnCommit};
use crate::overlay::interest::Network;
use crate::streams::pacing::{Flow, Outgoing, Pacer};
use crate::{BrokerId, Position, Time};
use enroute_filter::Event;
use std::collections::VecDeque;
use std::time::Duration;

/// The position in another archive is stored at most this often.
const STORE_INTERVAL: Duration = Duration::from_secs(1);
/// A page that takes longer than this to arrive counts as a backlog.
const SLOW_PAGE: Duration = Duration::from_secs(1);

/// The page that is arriving.
#[derive(Debug, Default)]
struct PartialPage {
    round: Position,
    bytes: Vec<u8>,
    began: Time,
}

/// This hub's state as the follower of another.
#[derive(Debug, Default)]
pub(super) struct Following {
    partial: PartialPage,
    pub(super) has_caught_up: bool,
    /// Whether the other hub has a backlog for this one.
    pub(super) has_more: bool,
    /// The position that its last comparison has named.
    pub(super) due: Position,
    /// Whether its last page has said that it is catching up.
    pub(super) is_catching_up: bool,
    /// Whether the page that ended with its archive has arrived slowly, until that is answered.
    pub(super) had_slow_page: bool,
    pub(super) turn: Turn,
    /// The last missing range that the other hub has reported.
    lost: Option<(Position, Age)>,
    /// The ends that the other archive has had, each after the entry of this one that completes its copy.
    pub(super) ends: VecDeque<[Position; 2]>,
    pub(super) next_store: Time,
}

impl Following {
    /// Adds a chunk to the page that is arriving, and returns whether it belongs there.
    fn add_chunk(&mut self, round: Position, offset: usize, bytes: &[u8], now: Time) -> bool {
        // A page that a later one has overtaken on a new route would bring back an outdated state of its hub.
        if offset == 0 && !is_earlier_round(round, self.partial.round) {
            self.partial = PartialPage { round, bytes: Vec::new(), began: now };
        }
        let is_next = self.partial.round == round && self.partial.bytes.len() == offset && offset <= content::MAX_CLAIM;
        if is_next {
            self.partial.bytes.extend_from_slice(bytes);
        }
        is_next
    }

    fn is_slow(&self, now: Time) -> bool {
        now.since(self.partial.began) > SLOW_PAGE
    }

    /// Moves the position in the other hub's archive.
    pub(super) fn advance(&mut self, hub: BrokerId, at: Position, journal: &mut Journal, cx: &mut Context) {
        if cx.now >= self.next_store {
            self.next_store = cx.now + STORE_INTERVAL;
            journal.append(&LogRecord::Followed { hub, at: Some(at) }, None, OnCommit::Nothing, cx);
        }
        journal.note_followed(hub, at);
    }
}

/// Sends a message of the serving side after the earlier ones.
pub(super) fn send_in_order(to: BrokerId, message: ArchiveMessage, pacer: &mut Pacer, net: &mut Network) {
    send_to_follower(to, signal(message), pacer, net);
}

pub(super) fn send_to_follower(to: BrokerId, message: StreamMessage, pacer: &mut Pacer, net: &mut Network) {
    let origin = net.cx.own_stream(Stream::Durable);
    let id = net.cx.next_control_id();
    pacer.send_in_order(Outgoing { to, origin, flow: Flow::Archive, id, message }, net);
}

pub(super) fn signal(message: ArchiveMessage) -> StreamMessage {
    StreamMessage::Signal(Signal::Archive(Box::new(message)))
}

pub(super) fn position_in(hub: BrokerId, journal: &Journal) -> Position {
    journal.archive().followed.get(&hub).map_or_else(Position::default, |it| it.at)
}

impl Archive {
    /// Whether another hub archives its leaves, and this one follows it.
    pub(crate) fn follows(&self, hub: BrokerId) -> bool {
        self.hubs.contains_key(&hub)
    }

    /// The followed hubs that are unreachable. Their archives may have entries that this one lacks.
    pub(crate) fn absent_hubs(&self) -> impl Iterator<Item = BrokerId> {
        self.hubs.keys().copied().filter(|hub| !self.reachable.contains(hub))
    }

    /// Begins or ends the exchange with another hub.
    pub(crate) fn set_followed(&mut self, id: BrokerId, is_followed: bool, net: &mut Network) {
        if is_followed {
            self.hubs.entry(id).or_default().follower.prompt_now(id, &mut net.cx);
        } else if self.hubs.remove(&id).is_none() {
            return;
        }
        self.update_tree(net);
    }

    /// The positions in the other archives that a reader at the end of this one has passed.
    pub(crate) fn foreign_positions(&self) -> impl Iterator<Item = (BrokerId, Position)> {
        let stored = |hub: &Hub| hub.following.ends.iter().rfind(|[own, _]| *own <= self.last()).map(|[_, end]| *end);
        self.hubs.iter().filter_map(move |(id, hub)| Some((*id, stored(hub)?)))
    }

    /// Handles a message from another hub.
    pub(crate) fn on_message(
        &mut self,
        from: BrokerId,
        message: ArchiveMessage,
        pacer: &mut Pacer,
        journal: &mut Journal,
        net: &mut Network,
    ) {
        let last = self.last();
        let Some(hub) = self.hubs.get_mut(&from) else { return };
        let (ArchiveMessage::Fetch { run, .. }
        | ArchiveMessage::Prompt { round: run, .. }
        | ArchiveMessage::Chunk { round: run, .. }) = message;
        if hub.follower.note_run(run, last, journal.archive().entries.last) {
            hub.follower.prompt_now(from, &mut net.cx);
            // It may have another region now.
            self.update_tree(net);
        }
        match message {
            ArchiveMessage::Fetch { round, after, .. } => {
                return self.on_fetch(from, round, after, pacer, journal, net);
            }
            ArchiveMessage::Prompt { round, due } => self.on_prompt(from, round, due, journal),
            ArchiveMessage::Chunk { round, offset, is_last, bytes } => {
                let following = &mut self.hubs.entry(from).or_default().following;
                if !following.add_chunk(round, offset, &bytes, net.cx.now) {
                    return;
                } else if is_last {
                    self.on_page(from, round, journal, net);
                } else if following.has_more || following.is_slow(net.cx.now) {
                    following.has_more = true;
                    following.turn = Turn::of(from, net);
                }
            }
        }
        self.answer_servers(pacer, journal, net);
        self.wake_followers(pacer, journal, net);
    }

    fn on_prompt(&mut self, hub: BrokerId, round: Position, due: Option<Position>, journal: &Journal) {
        let following = &mut self.hubs.entry(hub).or_default().following;
        following.turn = Turn::Unanswered { round, is_comparison: due.is_some() };
        let Some(due) = due else { return };
        // A hub outside the tree sends no page that would correct this.
        following.is_catching_up = false;
        following.due = due;
        let known = position_in(hub, journal);
        following.has_more = known < due;
        // A higher position in another run may be one that a restore has abandoned.
        if due.is_set() && due <= known && is_same_run(due, known) {
            self.note_end(hub, due, journal);
        }
    }

    /// Copies the page whose last chunk has arrived, if it continues this hub's position.
    fn on_page(&mut self, hub: BrokerId, round: Position, journal: &mut Journal, net: &mut Network) {
        let following = &mut self.hubs.entry(hub).or_default().following;
        let Some(mut page) = Page::read(&std::mem::take(&mut following.partial.bytes)) else { return };
        let known = position_in(hub, journal);
        // The page of a third hub may have moved the position meanwhile.
        let continues = page.after == known || page.after < known && !page.is_rewound;
        if !continues || !is_same_run(page.run, net.cx.own_position(net.cx.ids.base)) {
            return;
        }
        if page.is_rewound {
            *following = Following { partial: std::mem::take(&mut following.partial), ..Following::default() };
            journal.append(&LogRecord::Followed { hub, at: None }, None, OnCommit::Nothing, &mut net.cx);
        }
        let progress = std::mem::take(&mut page.progress);
        following.turn = Turn::Unanswered { round, is_comparison: false };
        following.had_slow_page = page.is_end && following.is_slow(net.cx.now) && self.unsettled_since.is_none();
        following.has_more = !page.is_end;
        following.is_catching_up = progress.is_catching_up;
        if let Some(since) = self.unsettled_since.as_mut().filter(|_| following.has_more || following.is_catching_up) {
            *since = net.cx.now;
        }

        let end = page.is_end.then_some(page.until);
        self.copy_entries(hub, page, journal, &mut net.cx);
        if let Some(end) = end {
            self.note_end(hub, end, journal);
            self.adopt_positions(hub, progress.positions, journal, net);
        }
    }

    fn copy_entries(&mut self, hub: BrokerId, page: Page, journal: &mut Journal, cx: &mut Context) {
        let following = &mut self.hubs.entry(hub).or_default().following;
        following.lost = page.lost.or(following.lost);
        let lost = following.lost;
        for (entry, event) in page.entries {
            let heads = &journal.archive().heads;
            if entry.source == cx.identity.id || heads.len() >= cx.config.brokers && !heads.contains_key(&entry.source)
            {
                continue;
            }
            // The archive drops this entry unless the other hub has lost entries that this one lacks.
            let (via, age) = lost.map_or((entry.via, entry.age), |(at, age)| (Some((hub, at)), age));
            self.append(
                ArchiveEntry { at: entry.previous, kind: EntryKind::Missing, age, via, ..entry },
                None,
                journal,
                cx,
            );
            self.append(entry, Event::from_bytes(event, &cx.config.limits).ok(), journal, cx);
        }
        if position_in(hub, journal) < page.until {
            self.hubs.entry(hub).or_default().following.advance(hub, page.until, journal, cx);
        }
    }
}
