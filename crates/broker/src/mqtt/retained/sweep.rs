//! The sweep frees the payloads of expired messages, and the tombstones that nothing can need any more.
//!
//! 1. An expired message becomes a tombstone once this run has also had it for its whole time to live. A step of the wall
//!    clock therefore frees no live message.
//! 2. A tombstone is dropped only when retention has deleted the log up to its arrival. A gateway that joins later and
//!    replays this log then finds no older message.
//! 3. A core broker that has never known another broker also waits until it has run for [`RETIREMENT_TIME`].
//! 4. Any other broker waits until the deletion is that old, and until its parent and its [dependents](Dependent) have
//!    passed it. It does not wait for the leaves that can [check](super::check) their messages instead.
//!
//! Rules 2 to 4 are the **horizon**. Nothing here is logged or announced. The next checkpoint stores the result, and a crash only makes the sweep repeat it.

use super::sync::{Path, Peer};
use crate::context::Timer;
use crate::envelope::PositionKind;
use crate::journal::{Dependent, ExpiryKey, Note, RETIREMENT_TIME, RetainedMap};
use crate::overlay::interest::Network;
use crate::stream_dispatch::Streams;
use crate::{BrokerId, Position, Time};
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// The least time between the starts of two sweeps.
const INTERVAL: Duration = Duration::from_secs(60);
/// The least time between two requests for the cursors of the peers that a tombstone waits for.
const POLL_INTERVAL: Duration = Duration::from_secs(3_600);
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
    next_poll: Time,
    /// The next page of expired messages.
    next_expired: Option<ExpiryKey>,
    /// The marks that retention has not passed yet, oldest first.
    marks: VecDeque<Mark>,
    /// The last change of the map that retention has passed.
    horizon: Position,
}

/// The condition of rule 3.
fn is_alone(streams: &Streams, net: &Network) -> bool {
    let is_linked = net.router.topology().reachable().any(|broker| broker != net.cx.identity.id);
    !net.cx.config.leaf && !is_linked && !streams.journal.may_know_other_brokers(&net.cx)
}

/// The peers of rule 4.
fn awaited<'a>(map: &'a RetainedMap, net: &Network) -> impl Iterator<Item = BrokerId> + use<'a> {
    map.horizon.dependents.keys().copied().chain(net.interest.uplink.as_ref().and_then(|uplink| uplink.parent()))
}

/// The last change that all of them have passed.
pub(super) fn passed_by_all(peers: &BTreeMap<BrokerId, Peer>, map: &RetainedMap, net: &Network) -> Position {
    if net.interest.uplink.as_ref().is_some_and(|uplink| uplink.parent().is_none()) {
        return RetainedMap::START;
    }
    let passed = |id| peers.get(&id).map(|peer| peer.passed(map));
    awaited(map, net).try_fold(map.head(), |all, id| Some(all.min(passed(id)?))).unwrap_or(RetainedMap::START)
}

/// Stops waiting for the absent brokers that an operator has retired.
fn release_retired(peers: &BTreeMap<BrokerId, Peer>, streams: &mut Streams, net: &mut Network) {
    let dependents: &BTreeMap<BrokerId, Dependent> = &streams.journal.retained().horizon.dependents;
    let retired = dependents.keys().filter(|id| streams.journal.is_retired(**id) && !peers.contains_key(id));
    for id in retired.copied().collect::<Vec<_>>() {
        streams.durables.retained.note(&Note::Peer(id, None), &mut streams.journal, &mut net.cx);
    }
}

impl Sweep {
    pub(super) fn start_if_due(
        &mut self,
        peers: &mut BTreeMap<BrokerId, Peer>,
        streams: &mut Streams,
        net: &mut Network,
    ) {
        if net.cx.now < self.next_start {
            return;
        }
        self.next_start = net.cx.now + INTERVAL;
        self.next_expired.get_or_insert_default();
        release_retired(peers, streams, net);
        let map = streams.journal.retained();
        self.move_horizon(Mark { log: streams.journal.last_appended(), map: map.head() }, streams);
        if !is_alone(streams, net) && map.has_changed() && !map.progress.has_had_peers() {
            // The other traces may not last. A leaf, for example, has no roster and may become a core broker.
            streams.journal.retained_mut().progress.note_former_peer();
        }
        self.step(peers, streams, net);
    }

    /// Applies rule 2.
    fn move_horizon(&mut self, now: Mark, streams: &Streams) {
        if self.marks.back().map_or(self.horizon, |last| last.map) < now.map && now.log.is_set() {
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
    pub(super) fn step(&mut self, peers: &mut BTreeMap<BrokerId, Peer>, streams: &mut Streams, net: &mut Network) {
        let has_more = match is_alone(streams, net) {
            true => self.drop_alone(streams, net),
            false => self.drop_in_network(peers, streams, net),
        };
        let map = streams.journal.retained_mut();
        let cx = &mut net.cx;
        let is_due = |arrived: Time, seconds: f64| {
            cx.now.since(arrived.max(cx.started_at)).as_secs_f64() >= seconds.max(0.0) + PAYLOAD_GRACE.as_secs_f64()
        };
        self.next_expired = self.next_expired.and_then(|from| map.drop_payloads(from, cx.unix_micros(), is_due));
        // Expired messages and a lowered limit cause an excess without a new deletion.
        let has_excess = streams.durables.retained.evict_excess_tombstones(&mut streams.journal, cx);
        if has_more || has_excess || self.next_expired.is_some() {
            cx.timers.start(Timer::SweepRetained, cx.now + PAGE_DELAY);
        }
    }

    /// Applies rule 3 to one page. Returns whether there may be more.
    fn drop_alone(&self, streams: &mut Streams, net: &Network) -> bool {
        net.cx.uptime().since(Time(0)) >= RETIREMENT_TIME
            && streams.journal.retained_mut().drop_tombstones(net.cx.unix_micros(), |it| it.changed <= self.horizon)
    }

    /// The same for rule 4.
    fn drop_in_network(
        &mut self,
        peers: &mut BTreeMap<BrokerId, Peer>,
        streams: &mut Streams,
        net: &mut Network,
    ) -> bool {
        let now = net.cx.unix_micros();
        let has_log = streams.journal.last_appended().is_set();
        // A version that is far in the future must not hold up the tombstones behind it.
        let is_old = |version: u64, changed| {
            Duration::from_micros(now.abs_diff(version)) >= RETIREMENT_TIME && (changed <= self.horizon || !has_log)
        };
        let passed = passed_by_all(peers, streams.journal.retained(), net);
        let map = streams.journal.retained_mut();
        let has_more = map.drop_tombstones(now, |it| it.changed <= passed && is_old(it.version, it.changed));
        let waiting = map.first_tombstone().filter(|it| is_old(it.version, it.changed) && net.cx.now >= self.next_poll);
        if let Some(tombstone) = waiting {
            // A peer does not report that its cursor has moved.
            self.next_poll = net.cx.now + POLL_INTERVAL;
            let map = streams.journal.retained();
            let is_behind = |peer: &&mut Peer| {
                !matches!(peer.path, Path::Leaf(_)) && peer.horizon.is_some() && peer.passed(map) < tombstone.changed
            };
            for id in awaited(map, net) {
                peers.get_mut(&id).filter(is_behind).into_iter().for_each(|peer| peer.announce_now(streams, net));
            }
        }
        has_more
    }
}
