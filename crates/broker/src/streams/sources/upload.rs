//! The part of a leaf's log that the core may still need, although the leaf has offered or pushed it.
//!
//! 1. Readers fetch a **backlog** without acknowledging it. It is needed until the leaf has had a path for
//!    [`BACKLOG_TIMEOUT`] after the offer, the last request or its last read. The proxy must then echo a probe, because
//!    the path may have been dead.
//! 2. A pushed event is **unconfirmed** until the proxy has echoed a later probe. On a new path, it becomes a backlog.
//! 3. The log records the position before both, so that a leaf which restarts offline can still make room.

use super::Sources;
use crate::capabilities::Capability;
use crate::context::{Context, Timer};
use crate::envelope::{Origin, Stream};
use crate::interest::Network;
use crate::streams::journal::Journal;
use crate::streams::pacing::Pacer;
use crate::streams::shared::core_of;
use crate::{Position, Time};
use std::collections::VecDeque;
use std::time::Duration;

const BACKLOG_TIMEOUT: Duration = Duration::from_secs(30);
/// The least time that readers get to repeat their requests on a new path, and the interval of checks during a response.
const MIN_BACKLOG_TIME: Duration = Duration::from_secs(5);
/// The position is confirmed and recorded whenever the log has grown by a quarter of its smallest segment.
const REVIEW_BYTES: u64 = 256 << 10;
/// It is also recorded when it has advanced by this many entries, as it does after a catch-up.
const RECORD_ENTRIES: u64 = 1_024;

/// A reader needs the events after a position.
#[derive(Clone, Copy, Debug)]
struct Backlog {
    after: Position,
    expires_at: Time,
}

/// See the [module documentation](self).
#[derive(Debug, Default)]
pub(super) struct Upload {
    /// At most two, in ascending order. The second stands for all later positions that were needed during the first.
    backlogs: Vec<Backlog>,
    /// The number and the time of the probe whose echo ends the backlogs that had expired.
    final_probe: Option<(u64, Time)>,
    /// The time at which the path was lost. No backlog expires while no reader can fetch.
    paused_at: Option<Time>,
    /// The position before the unconfirmed events, and that of the last one.
    unconfirmed: Option<(Position, Position)>,
    /// The number of each open probe, and the last event before it.
    probes: VecDeque<(u64, Position)>,
    /// The bytes that had been appended to the log at the last review.
    reviewed_bytes: u64,
}

impl Upload {
    pub(super) fn note_backlog(&mut self, after: Position, cx: &mut Context) {
        self.backlogs.retain(|it| it.after < after);
        let expires_at = self.paused_at.unwrap_or(cx.now) + BACKLOG_TIMEOUT;
        match self.backlogs.get_mut(1) {
            Some(later) => later.expires_at = expires_at,
            None => self.backlogs.push(Backlog { after, expires_at }),
        }
        self.schedule(cx);
    }

    fn schedule(&self, cx: &mut Context) {
        if self.paused_at.is_none() && self.final_probe.is_none() {
            cx.timers.set(Timer::ConfirmBacklog, self.backlogs.first().map(|it| it.expires_at.max(cx.now)));
        }
    }

    fn expire(&mut self, until: Time, cx: &mut Context) {
        self.backlogs.retain(|it| until < it.expires_at);
        self.schedule(cx);
    }

    /// An echo on another path says nothing about this one.
    pub(super) fn on_path_lost(&mut self, now: Time) {
        self.paused_at.get_or_insert(now);
        (self.probes, self.final_probe) = Default::default();
    }

    pub(super) fn on_offer(&mut self, cx: &mut Context) {
        let paused_at = self.paused_at.take().unwrap_or(cx.now);
        for backlog in &mut self.backlogs {
            backlog.expires_at = cx.now + backlog.expires_at.since(paused_at).max(MIN_BACKLOG_TIME);
        }
        match self.unconfirmed.take() {
            Some((after, _)) => self.note_backlog(after, cx),
            None => self.schedule(cx),
        }
    }

    /// Notes a push to a proxy that echoes probes.
    pub(super) fn on_push(&mut self, previous: Position, at: Position) {
        self.unconfirmed.get_or_insert((previous, at)).1 = at;
    }

    pub(super) fn on_probe(&mut self, number: u64) {
        self.probes.extend(self.unconfirmed.map(|(_, last)| (number, last)));
    }

    fn on_echo(&mut self, number: u64, cx: &mut Context) {
        if let Some((_, sent_at)) = self.final_probe.take_if(|(probe, _)| *probe <= number) {
            self.expire(sent_at, cx);
        }
        while let Some((_, confirmed)) = self.probes.pop_front_if(|(probe, _)| *probe <= number) {
            self.unconfirmed = self.unconfirmed.map(|(_, last)| (confirmed, last)).filter(|(after, last)| after < last);
        }
    }
}

/// Whether the proxy is known to echo probes, but has left the first ones of this path unanswered. The pacer then
/// takes it for one of an earlier release.
pub(super) fn is_silent(pacer: &Pacer, net: &Network) -> bool {
    let is_parent = || net.interest.uplink.as_ref().is_some_and(|uplink| uplink.parent() == Some(core_of(net)));
    !pacer.is_paced(core_of(net)) && is_parent() && net.parent_supports(Capability::Signals)
}

impl Sources {
    /// The position before the durable events that this leaf has not sent, or that a reader is still fetching.
    pub(super) fn unsent_after(&self, cx: &Context) -> Position {
        let sent_up = self.streams[cx.own_stream(Stream::Durable)].sent_up;
        self.upload.backlogs.first().map_or(sent_up, |it| it.after.min(sent_up))
    }

    /// Notes that a response of this leaf continues after a position.
    pub(super) fn note_reader(&mut self, origin: Origin, after: Position, cx: &mut Context) {
        if cx.config.leaf && origin == cx.own_stream(Stream::Durable) && after < self.streams[origin].sent_up {
            self.upload.note_backlog(after, cx);
        }
    }

    /// Keeps the log for the readers whose catch-up the loss of the path has interrupted.
    pub(crate) fn on_path_lost(&mut self, cx: &Context) {
        self.upload.on_path_lost(cx.now);
    }

    /// Sends the probe that ends a backlog, after all that its readers have asked for.
    pub(crate) fn confirm_backlog(&mut self, pacer: &mut Pacer, net: &mut Network) {
        if self.upload.paused_at.is_some() {
            return;
        }
        let (core, now) = (core_of(net), net.cx.now);
        let is_reading = self.reads.values().any(|response| response.to == core);
        let is_sending = pacer.outbox((core, Stream::Durable)).is_some_and(|it| it.is_busy());
        if is_reading || is_sending || pacer.is_assumed(core) || is_silent(pacer, net) {
            net.cx.timers.set(Timer::ConfirmBacklog, Some(now + MIN_BACKLOG_TIME));
        } else if pacer.is_paced(core) {
            let number = pacer.send_probe((core, Stream::Durable), net);
            self.upload.on_probe(number);
            self.upload.final_probe.get_or_insert((number, now));
            net.cx.timers.set(Timer::ConfirmBacklog, Some(now + BACKLOG_TIMEOUT));
        } else {
            self.upload.expire(now, &mut net.cx);
        }
    }

    /// Whether an event up to a position may have gone into a dead link.
    pub(crate) fn has_unconfirmed_push(&self, upto: Position) -> bool {
        self.upload.unconfirmed.is_some_and(|(after, _)| after < upto)
    }

    /// Asks for the confirmation of such an event. No probe follows the last events of a quiet leaf by itself.
    pub(crate) fn confirm_pushes(&mut self, upto: Position, pacer: &mut Pacer, net: &mut Network) {
        if !self.has_unconfirmed_push(upto) || self.upload.paused_at.is_some() || is_silent(pacer, net) {
            return;
        }
        if !pacer.is_paced(core_of(net)) {
            // The proxy has turned out to be of a release that echoes nothing.
            self.upload.unconfirmed = None;
        } else if self.upload.probes.is_empty() {
            self.upload.on_probe(pacer.send_probe((core_of(net), Stream::Durable), net));
        }
    }

    pub(crate) fn on_durable_echo(&mut self, number: u64, pacer: &mut Pacer, journal: &mut Journal, net: &mut Network) {
        self.upload.on_echo(number, &mut net.cx);
        self.review_upload(false, pacer, journal, net);
    }

    /// Continues after the position that the log has recorded.
    pub(crate) fn restore_upload(&mut self, journal: &Journal, net: &Network) {
        self.streams[net.cx.own_stream(Stream::Durable)].sent_up = journal.ledger().uploaded;
    }

    /// Confirms and records the position as the log grows. A checkpoint needs no entry for it.
    pub(crate) fn review_upload(
        &mut self,
        is_checkpoint_due: bool,
        pacer: &mut Pacer,
        journal: &mut Journal,
        net: &mut Network,
    ) {
        self.upload.unconfirmed.take_if(|(_, last)| *last <= journal.evicted_upto());
        let has_grown = journal.appended_bytes() >= self.upload.reviewed_bytes + REVIEW_BYTES;
        if has_grown {
            self.upload.reviewed_bytes = journal.appended_bytes();
            self.confirm_pushes(journal.last_stored(), pacer, net);
        }
        let unsent_after = self.unsent_after(&net.cx);
        let uploaded = self.upload.unconfirmed.map_or(unsent_after, |(after, _)| after.min(unsent_after));
        let recorded = journal.ledger().uploaded;
        let is_far = has_grown || uploaded.number.abs_diff(recorded.number) >= RECORD_ENTRIES;
        if is_checkpoint_due {
            journal.set_uploaded(uploaded);
        } else if uploaded < recorded || uploaded > recorded && is_far {
            journal.record_uploaded(uploaded, &mut net.cx);
        }
    }
}
