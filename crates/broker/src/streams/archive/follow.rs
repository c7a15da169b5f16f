//! Copies the archives of the other hubs, which [serve](super::serve) them page by page.

use super::{Archive, Hub};
use crate::context::{Context, Timer};
use crate::envelope::{
    Age, ArchiveEntry, ArchiveMessage, EntryKind, Page, Signal, Stream, StreamMessage, content, is_same_run,
};
use crate::interest::Network;
use crate::streams::journal::{Journal, LogRecord, OnCommit};
use crate::streams::pacing::{Flow, Outgoing, Pacer};
use crate::{BrokerId, Position, Time};
use enroute_filter::Event;
use std::collections::VecDeque;
use std::time::Duration;

/// The position in another archive is stored at most this often.
const STORE_INTERVAL: Duration = Duration::from_secs(1);

/// The page that is arriving.
#[derive(Debug, Default)]
struct PartialPage {
    round: Position,
    bytes: Vec<u8>,
}

/// This hub's state as the follower of another.
#[derive(Debug, Default)]
pub(super) struct Following {
    partial: PartialPage,
    pub(super) has_caught_up: bool,
    /// Whether the last page has left entries for another.
    pub(super) has_more: bool,
    /// The last missing range that the other hub has reported.
    lost: Option<(Position, Age)>,
    /// The ends that the other archive has had, each after the entry of this one that completes its copy.
    ends: VecDeque<[Position; 2]>,
    next_store: Time,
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

fn signal(message: ArchiveMessage) -> StreamMessage {
    StreamMessage::Signal(Signal::Archive(Box::new(message)))
}

fn position_in(hub: BrokerId, journal: &Journal) -> Position {
    journal.archive().followed.get(&hub).map_or_else(Position::default, |it| it.at)
}

impl Archive {
    /// Whether another hub archives its leaves, and this one follows it.
    pub(crate) fn follows(&self, hub: BrokerId) -> bool {
        self.hubs.contains_key(&hub)
    }

    /// Begins or ends the exchange with another hub.
    pub(crate) fn set_followed(&mut self, id: BrokerId, is_followed: bool, cx: &mut Context) {
        if !is_followed {
            self.hubs.remove(&id);
        } else {
            self.hubs.entry(id).or_default().follower.idle_at = None;
            cx.timers.set(Timer::PromptFollower(id), Some(cx.now));
        }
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
        let Some(hub) = self.hubs.get_mut(&from) else { return };
        let (ArchiveMessage::Fetch { run, .. }
        | ArchiveMessage::Prompt { round: run }
        | ArchiveMessage::Chunk { round: run, .. }) = message;
        if hub.follower.note_run(run, journal.archive().entries.last) {
            net.cx.timers.set(Timer::PromptFollower(from), Some(net.cx.now));
        }
        let run = net.cx.own_position(net.cx.ids.base);
        let round = match message {
            ArchiveMessage::Fetch { round, after, .. } => {
                return self.on_fetch(from, round, after, pacer, journal, net);
            }
            ArchiveMessage::Prompt { round } => round,
            ArchiveMessage::Chunk { round, offset, is_last, bytes } => {
                let partial = &mut hub.following.partial;
                if offset == 0 {
                    *partial = PartialPage { round, bytes: Vec::new() };
                }
                if (partial.round, partial.bytes.len()) != (round, offset) || offset > content::MAX_CLAIM {
                    return;
                }
                partial.bytes.extend_from_slice(&bytes);
                let page = is_last.then(|| content::decode::<Page>(&std::mem::take(&mut partial.bytes))).flatten();
                let Some(page) = page.filter(|it| it.after == position_in(from, journal) && is_same_run(it.run, run))
                else {
                    return;
                };
                self.copy_page(from, page, journal, &mut net.cx);
                round
            }
        };
        // Without room, the next prompt is the time to try again.
        if !journal.is_disk_behind(&net.cx) {
            let fetch = ArchiveMessage::Fetch { round, after: position_in(from, journal), run };
            pacer.send_message(from, net.cx.own_stream(Stream::Durable), &signal(fetch), net);
        }
    }

    fn copy_page(&mut self, hub: BrokerId, page: Page, journal: &mut Journal, cx: &mut Context) {
        let mut following = std::mem::take(&mut self.hubs.entry(hub).or_default().following);
        if page.is_rewound {
            following = Following::default();
            journal.append(&LogRecord::Followed { hub, at: None }, None, OnCommit::Nothing, cx);
        }
        following.lost = page.lost.or(following.lost);
        for (entry, event) in page.entries {
            let heads = &journal.archive().heads;
            if entry.source == cx.identity.id || heads.len() >= cx.config.brokers && !heads.contains_key(&entry.source)
            {
                continue;
            }
            // The archive drops this entry unless the other hub has lost entries that this one lacks.
            let (via, age) = following.lost.map_or((entry.via, entry.age), |(at, age)| (Some((hub, at)), age));
            self.append(
                ArchiveEntry { at: entry.previous, kind: EntryKind::Missing, age, via, ..entry },
                None,
                journal,
                cx,
            );
            self.append(entry, Event::from_bytes(event, &cx.config.limits).ok(), journal, cx);
        }
        if page.until != page.after && cx.now >= following.next_store {
            following.next_store = cx.now + STORE_INTERVAL;
            journal.append(&LogRecord::Followed { hub, at: Some(page.until) }, None, OnCommit::Nothing, cx);
        }
        journal.note_followed(hub, page.until);
        following.has_more = !page.is_end;
        if page.is_end {
            following.has_caught_up = true;
            following.ends.push_back([journal.archive().entries.last, page.until]);
            while following.ends.get(1).is_some_and(|[own, _]| *own <= self.last()) {
                following.ends.pop_front();
            }
        } else if let Some(since) = &mut self.unsettled_since {
            *since = cx.now;
        }
        self.hubs.entry(hub).or_default().following = following;
    }
}
