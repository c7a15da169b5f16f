//! The sweep frees the payloads of expired messages, and the tombstones that nothing can need any more.
//!
//! 1. An expired message becomes a tombstone once this run has also had it for its whole time to live. A step of the wall
//!    clock therefore frees no live message.
//! 2. A tombstone is dropped only by a core broker that has never known another broker, because any other may return
//!    with an older message in its map, its log or its backup. A new broker first waits for [`RETIREMENT_TIME`].
//! 3. It is dropped only when retention has deleted the log up to its arrival. That is the **horizon**. A gateway that
//!    joins later and replays this log then finds no older message.
//!
//! Neither is logged or announced. The next checkpoint stores the result, and a crash only makes the sweep repeat it.

use super::EMPTY_LOG;
use crate::context::Timer;
use crate::interest::Network;
use crate::streams::{ExpiryKey, RETIREMENT_TIME, Streams};
use crate::{Position, Time};
use std::collections::VecDeque;
use std::time::Duration;

/// The least time between the starts of two sweeps.
const INTERVAL: Duration = Duration::from_secs(60);
const PAGE_DELAY: Duration = Duration::from_millis(1);
/// A payload stays this much longer, so that connected peers have compared the message while its fingerprint is the same.
const PAYLOAD_GRACE: Duration = Duration::from_secs(600);
/// With more marks than this, every second one is discarded, which only keeps tombstones longer.
const MAX_MARKS: usize = 4_096;

/// The heads of the log and of the map at one moment.
#[derive(Clone, Copy, Debug)]
struct Mark {
    log: Position,
    map: Position,
}

/// See the [module documentation](self).
#[derive(Debug, Default)]
pub(super) struct Sweep {
    next_start: Time,
    /// The next page of expired messages.
    next_expired: Option<ExpiryKey>,
    /// The marks that retention has not passed yet, oldest first.
    marks: VecDeque<Mark>,
    /// The last change of the map that retention has passed.
    horizon: Position,
}

/// Applies rule 2.
fn is_alone(streams: &Streams, net: &Network) -> bool {
    let is_linked = net.router.topology().reachable().any(|broker| broker != net.cx.identity.id);
    !net.cx.config.leaf && !is_linked && !streams.journal.may_know_other_brokers(&net.cx)
}

impl Sweep {
    pub(super) fn start_if_due(&mut self, streams: &mut Streams, net: &mut Network) {
        if net.cx.now < self.next_start {
            return;
        }
        self.next_start = net.cx.now + INTERVAL;
        self.next_expired.get_or_insert_default();
        let map = streams.journal.retained();
        if is_alone(streams, net) {
            self.move_horizon(Mark { log: streams.journal.last_appended(), map: map.head() }, streams);
        } else if map.has_changed() && !map.progress.has_had_peers() {
            // The other traces may not last. A leaf, for example, has no roster and may become a core broker.
            streams.journal.retained_mut().progress.note_former_peer();
        }
        self.step(streams, net);
    }

    /// Applies rule 3.
    fn move_horizon(&mut self, now: Mark, streams: &Streams) {
        if self.marks.back().map_or(self.horizon, |last| last.map) < now.map && now.log != EMPTY_LOG {
            self.marks.push_back(now);
        }
        if self.marks.len() > MAX_MARKS {
            self.marks = self.marks.iter().step_by(2).copied().collect();
        }
        let evicted = streams.journal.evicted_upto();
        // The marks of earlier runs are lost, but their changes precede all entries of a later run.
        self.horizon = self.horizon.max(Position { number: 0, ..evicted });
        while let Some(mark) = self.marks.pop_front_if(|mark| mark.log <= evicted) {
            self.horizon = self.horizon.max(mark.map);
        }
    }

    /// Sweeps one page of each kind.
    pub(super) fn step(&mut self, streams: &mut Streams, net: &mut Network) {
        let may_drop = net.cx.uptime().since(Time(0)) >= RETIREMENT_TIME && is_alone(streams, net);
        let (map, cx) = (streams.journal.retained_mut(), &mut net.cx);
        let is_due = |arrived: Time, seconds: f64| {
            cx.now.since(arrived.max(cx.started_at)).as_secs_f64() >= seconds.max(0.0) + PAYLOAD_GRACE.as_secs_f64()
        };
        self.next_expired = self.next_expired.and_then(|from| map.drop_payloads(from, cx.unix_micros(), is_due));
        let has_more = may_drop && map.drop_tombstones(self.horizon);
        // Expired messages and a lowered limit cause an excess without a new deletion.
        let has_excess = streams.durables.retained.evict_excess_tombstones(&mut streams.journal, cx);
        if has_more || has_excess || self.next_expired.is_some() {
            cx.timers.start(Timer::SweepRetained, cx.now + PAGE_DELAY);
        }
    }
}
