//! Estimates how far a leaf's events are [stored](crate::streams::sources::upload) if its proxy is of a release before
//! 0.1.6, or an earlier leaf lies in between.
//!
//! 1. A probe is the question. Its echo shows that the proxy has received all that was sent before it, though not that
//!    the proxy has stored it. A proxy before release 0.1.2 echoes nothing, and is trusted without one. A
//!    leaf below another leaf knows such a proxy from its messages, or from a silence that no other path survives.
//! 2. Readers fetch a **backlog** without acknowledging it. An echo confirms it only when the leaf has had a path for
//!    [`BACKLOG_TIMEOUT`] after the offer, the last request or its last read.

use crate::envelope::Stream;
use crate::interest::Network;
use crate::streams::pacing::Pacer;
use crate::streams::shared::core_of;
use crate::streams::sources::Sources;
use crate::{Position, Time};
use std::time::Duration;

const BACKLOG_TIMEOUT: Duration = Duration::from_secs(30);
/// The least time that readers get to repeat their requests on a new path, and the interval of checks during a response.
const MIN_BACKLOG_TIME: Duration = Duration::from_secs(5);
/// A distant proxy that has sent nothing for this long after an offer counts as one that echoes nothing. A dead link
/// on the way has ended the path by then.
const MAX_SILENCE: Duration = Duration::from_secs(15 * 60);

/// See the [module documentation](self).
#[derive(Debug, Default)]
pub(crate) struct Backlogs {
    /// At most two, in ascending order. The second stands for all later positions that were needed during the first.
    backlogs: Vec<Backlog>,
    /// The time at which the path was lost. No backlog expires while no reader can fetch.
    paused_at: Option<Time>,
    /// The oldest question without an echo, after the number of its probe.
    probe: Option<(u64, Question)>,
    /// A proxy has received all that was pushed up to here.
    received: Position,
    offered_at: Time,
}

/// A reader needs the events after a position.
#[derive(Clone, Copy, Debug)]
struct Backlog {
    after: Position,
    expires_at: Time,
}

/// The state of the upload at a probe, which its echo confirms.
#[derive(Clone, Copy, Debug)]
struct Question {
    sent_up: Position,
    /// The backlogs that have expired by this time. `None` if a response is still being sent.
    expired_by: Option<Time>,
}

impl Backlogs {
    /// Notes that a reader may still fetch the events after a position.
    pub(crate) fn note(&mut self, after: Position, now: Time) {
        self.backlogs.retain(|it| it.after < after);
        let expires_at = self.paused_at.unwrap_or(now) + BACKLOG_TIMEOUT;
        match self.backlogs.get_mut(1) {
            Some(later) => later.expires_at = expires_at,
            None => self.backlogs.push(Backlog { after, expires_at }),
        }
    }

    /// Handles an offer up to `head`. The pushes on the previous path may have been lost.
    pub(crate) fn on_offer(&mut self, uploaded: Position, head: Position, now: Time) {
        self.offered_at = now;
        let paused_at = self.paused_at.take().unwrap_or(now);
        for backlog in &mut self.backlogs {
            backlog.expires_at = now + backlog.expires_at.since(paused_at).max(MIN_BACKLOG_TIME);
        }
        let received = self.received.max(uploaded);
        if received < head {
            self.note(received, now);
        }
    }

    pub(crate) fn on_path_lost(&mut self, now: Time) {
        self.paused_at.get_or_insert(now);
        self.probe = None;
    }

    /// Moves the time of a retry to the expiry of the first backlog, or soon after now if it has expired.
    pub(crate) fn adjust_retry(&self, retry: Time, now: Time) -> Time {
        self.backlogs.first().map_or(retry, |first| first.expires_at.max(retry.min(now + MIN_BACKLOG_TIME)))
    }

    /// Whether a proxy that the pacer has given up is too old to echo. It may also be slow, or behind a dead link.
    fn echoes_nothing(&self, net: &Network) -> bool {
        let parent = net.interest.uplink.as_ref().and_then(|uplink| uplink.parent());
        parent != Some(core_of(net)) && net.cx.now >= self.offered_at + MAX_SILENCE
    }

    /// Returns the position that an echo confirms, if it answers a question.
    pub(crate) fn on_echo(&mut self, number: u64) -> Option<Position> {
        let (_, question) = self.probe.take_if(|(probe, _)| *probe <= number)?;
        Some(self.confirm(question))
    }

    fn confirm(&mut self, Question { sent_up, expired_by }: Question) -> Position {
        self.received = sent_up;
        self.backlogs.retain(|it| expired_by < Some(it.expires_at));
        self.backlogs.first().map_or(sent_up, |it| it.after.min(sent_up))
    }
}

impl Sources {
    /// Sends a probe as the question. Returns the answer at once if the proxy echoes nothing.
    pub(crate) fn ask_by_probe(&mut self, pacer: &mut Pacer, net: &mut Network) -> Option<Position> {
        let core = core_of(net);
        if pacer.is_assumed(core) || !pacer.is_paced(core) && !self.upload.backlogs.echoes_nothing(net) {
            return None;
        }
        let is_reading = self.reads.values().any(|response| response.to == core);
        let is_sending = pacer.outbox((core, Stream::Durable)).is_some_and(|it| it.is_busy());
        let question = Question {
            sent_up: self.streams[net.cx.own_stream(Stream::Durable)].sent_up,
            expired_by: (!is_reading && !is_sending).then_some(net.cx.now),
        };
        if !pacer.is_paced(core) {
            return Some(self.upload.backlogs.confirm(question));
        }
        let number = pacer.send_probe((core, Stream::Durable), net);
        self.upload.backlogs.probe.get_or_insert((number, question));
        None
    }
}
