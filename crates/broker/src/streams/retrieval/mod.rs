//! The **retrieval** of the MQTT messages with QoS 1 or 2 that plain subscriptions have missed while their leaf had no
//! path. It serves only the subscriptions that have asked for it, and uses neither the log nor the feed. Durable events
//! from other protocols count as such messages.
//!
//! A leaf gets a **copy** of each new message. A source's copies are complete and in order only within one path.
//!
//! 1. One [replay] serves all those subscriptions. It starts when the [audit](super::leaf) finds a missed event, or
//!    when a copy arrives that may overtake one. A subscription that the replay does not cover restarts it only
//!    when the replay brings a younger message, which could overtake those that the replay omits. So does
//!    a missed message of a source without a position, whose finding or first copy may be an older one.
//! 2. Such a copy is held back from those clients until the replay has reached it. Its source is then **joined**, and
//!    the further copies pass. Other events and other clients do not wait.
//! 3. A lower leaf can push a message before the core has fetched its earlier ones. Such a **hole** is treated like a
//!    new path for that source. If the source has no position, the replay reaches back to the oldest subscription.
//! 4. If the map has a newer retained message for a retrieved topic, that message follows at the end.
//! 5. If messages cannot be retrieved, the clients get a gap that names this leaf, after all the other messages.

mod inbox;
mod replay;

use super::base::Base;
use super::replay::{Key, Namespace, Replays};
use super::shared::{before, core_of};
use crate::common::invariants::{Checked, ensure};
use crate::context::{Context, Subsystem, Timer};
use crate::envelope::event_id;
use crate::envelope::reserved::attribute::{MQTT_QOS, MQTT_RETAIN};
use crate::journal::{retained_topic, stated_time};
use crate::overlay::interest::Network;
use crate::overlay::subscribers::{Clients, Passage};
use crate::{BrokerId, ClientId, EventId, Position, Time};
use enroute_filter::{Event, Filter, ValueRef};
use inbox::{Inbox, MAX_REMEMBERED};
use replay::Request;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The time that other brokers get to recover from the fault that has changed this leaf's path. An audit does not wait
/// for the sources that a restarted core broker has yet to meet, so their copies are distrusted for this long. It is
/// also the time for which a copy waits for a source that has left again. New copies extend that wait to at most twice this.
const RECOVERY_TIME: Duration = Duration::from_secs(120);
/// The interval at which waiting sources are checked.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// See the [module documentation](self).
#[derive(Debug, Default)]
pub(crate) struct Retrieval {
    inbox: Inbox,
    phase: Phase,
    /// The start of the earliest outage whose messages may be missing.
    start: Time,
    /// The audits' findings that no replay has settled yet.
    findings: BTreeMap<BrokerId, Finding>,
    /// The end of the hole of each source that has one.
    holes: BTreeMap<BrokerId, Position>,
    has_loss: bool,
    path: Path,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Phase {
    Idle,
    /// A replay starts when the parent has the interest. The time before the first path always needs one.
    #[default]
    Due,
    Fetching,
    /// The replay has caught up. Deferred retained messages and the gap follow when no copy is held.
    Concluding,
    /// The replay stays open for the sources that return late.
    Following,
}

/// The first event of a source that this leaf has missed.
#[derive(Clone, Copy, Debug)]
struct Finding {
    first: Position,
    found_at: Time,
    /// Whether the current replay was requested with this finding in mind.
    is_requested: bool,
}

/// The progress on the current path.
#[derive(Debug, Default)]
struct Path {
    found_at: Time,
    /// The version of the interest that the parent must acknowledge before a replay starts.
    interest_version: u64,
    /// The time until which copies are distrusted even after the audit.
    recovers_until: Time,
    /// The first replay that has caught up shows that the sources had the interest for all copies since this time.
    trusted_since: Option<Time>,
    joined: BTreeSet<BrokerId>,
    /// The request of the latest replay.
    request: Option<Request>,
    /// The source whose position the next replay waits for.
    unplaced: Option<BrokerId>,
    next_check: Time,
}

fn key() -> Key {
    (Namespace::of_subsystem(Subsystem::Retrieval), "missed messages".into())
}

/// Whether a durable event is retrieved. A retained message with QoS 0 is durable only for the map.
fn is_retrievable(event: &Event) -> bool {
    event.get(MQTT_QOS).is_some() || matches!(event.get(MQTT_RETAIN), None | Some(ValueRef::Bool(false)))
}

/// The filter for [`is_retrievable`].
fn retrievable() -> Filter {
    Filter::parse(&format!("{MQTT_QOS} IS NOT NULL OR {MQTT_RETAIN} IS NULL OR {MQTT_RETAIN} = FALSE"))
        .expect("the filter is a constant")
}

/// The local time of a publication, from its time in microseconds since 1970.
fn local_time(stated: u64, cx: &Context) -> Time {
    cx.latest_publish_time(Duration::from_micros(cx.unix_micros().saturating_sub(stated)))
}

impl Retrieval {
    pub(crate) fn check_invariants(&self, replays: &Replays) -> Checked {
        ensure!(!self.is_replaying() || replays.has_replay(&key()), "the retrieval has lost its replay");
        if self.phase == Phase::Idle {
            ensure!(!replays.has_replay(&key()), "the replay of the retrieval has outlived it");
            ensure!(!self.is_waiting(), "copies or findings wait for a retrieval that has ended");
        }
        self.inbox.check_invariants()
    }

    /// Whether a replay is due or running.
    #[inline]
    pub(crate) fn is_active(&self, cx: &Context) -> bool {
        cx.config.leaf && self.phase != Phase::Idle
    }

    fn is_replaying(&self) -> bool {
        !matches!(self.phase, Phase::Idle | Phase::Due)
    }

    fn is_waiting(&self) -> bool {
        self.inbox.stalled().next().is_some() || !self.findings.is_empty()
    }

    /// Whether messages of a source may still be on their way.
    pub(crate) fn may_bring(&self, source: BrokerId) -> bool {
        matches!(self.phase, Phase::Due | Phase::Fetching)
            || self.findings.contains_key(&source)
            || self.inbox.is_holding(source)
    }

    /// Joins the brokers on the path after a complete audit, which has waited for their unsent events. Their copies
    /// then pass while the core is unreachable.
    pub(crate) fn join_path(&mut self, net: &Network) {
        if self.is_complete() {
            self.path.joined.extend(net.interest.uplink.iter().flat_map(|uplink| uplink.last_path()));
        }
    }

    fn is_complete(&self) -> bool {
        matches!(self.phase, Phase::Idle | Phase::Following) && !self.is_waiting()
    }

    /// Ends the replay. The next path repeats it if it was incomplete.
    pub(crate) fn on_path_lost(&mut self, replays: &mut Replays, base: &mut Base, net: &mut Network) {
        replays.end_replay(&key(), base, net);
        net.cx.timers.set(Timer::CheckRetrieval, None);
        self.phase = if self.is_complete() { Phase::Idle } else { Phase::Due };
        if self.phase == Phase::Idle {
            net.cx.queues.retrieval.clear();
        }
    }

    /// Handles a new path. `unaudited` is the start of the outage, if it awaits an audit.
    pub(crate) fn on_new_path(
        &mut self,
        unaudited: Option<Time>,
        replays: &mut Replays,
        base: &mut Base,
        net: &mut Network,
    ) {
        self.on_path_lost(replays, base, net);
        let (found_at, interest_version) = (net.cx.now, net.interest.version());
        self.path = Path { found_at, interest_version, recovers_until: found_at + RECOVERY_TIME, ..Path::default() };
        // An earlier fault may have delayed messages until the outage.
        let start = before(unaudited.unwrap_or(found_at), RECOVERY_TIME);
        if self.phase == Phase::Idle {
            self.start = start;
            self.inbox.topics.clear();
        }
        self.start = self.start.min(start);
    }

    /// Handles an audit's finding. `first` is the first missed event, if the audit could name one.
    /// A source that `is_absent` is asked for all messages of the outage when it returns.
    pub(crate) fn on_missed(&mut self, source: BrokerId, first: Option<Position>, is_absent: bool, cx: &mut Context) {
        if self.path.joined.contains(&source)
            && first.is_none_or(|first| self.inbox.has_passed(event_id(source, first)))
        {
            return;
        }
        if let Some(first) = first.or(is_absent.then(Position::default))
            && self.findings.get(&source).is_none_or(|it| first < it.first)
        {
            self.findings.insert(source, Finding { first, found_at: cx.now, is_requested: false });
        }
        self.wake(cx);
    }

    /// Handles a copy before which others of its source may still be missing. Those can reach a later subscription too.
    pub(crate) fn on_hole(&mut self, id: EventId, cx: &Context) {
        if self.holes.len() < cx.config.brokers {
            self.holes.insert(id.origin, id.into());
            self.path.joined.remove(&id.origin);
        }
    }

    /// Makes a replay due unless one runs, and checks the waiting sources soon.
    fn wake(&mut self, cx: &mut Context) {
        if self.phase == Phase::Idle {
            self.phase = Phase::Due;
        } else if self.path.next_check > cx.now + CHECK_INTERVAL {
            self.check_at(cx.now + CHECK_INTERVAL, cx);
        }
    }

    fn check_at(&mut self, time: Time, cx: &mut Context) {
        self.path.next_check = time;
        cx.timers.set(Timer::CheckRetrieval, Some(time));
    }

    /// Handles the copy of a durable event, and returns the clients that must not get it now.
    pub(crate) fn on_live_event(
        &mut self,
        id: EventId,
        event: &Event,
        passage: Passage,
        awaits_audit: bool,
        clients: &mut Clients,
        net: &mut Network,
    ) -> BTreeSet<ClientId> {
        let waiting = if is_retrievable(event) { clients.retrieving_for(event, net.cx.now) } else { BTreeSet::new() };
        if waiting.is_empty() || self.inbox.remembers(id) {
            return waiting;
        }
        let (source, at) = (id.origin, Position::from(id));
        let (last, is_late) = (self.inbox.last(source), self.inbox.is_overtaken(id));
        let is_of_lower_run = self.is_replaying() && Some(at) < last && !is_late && !self.inbox.has_passed(id);
        if is_of_lower_run {
            // Only the replay can tell a late copy of an earlier run from the new events of a restored source.
            self.path.joined.remove(&source);
        }
        let may_overtake = is_of_lower_run || self.may_overtake(source, passage, awaits_audit, net);
        // The replay has not brought the messages that only a newer subscription matches.
        let is_requested = self.path.request.as_ref().is_none_or(|it| it.filter.matches(event));
        let is_behind_replay = may_overtake && self.is_replaying() && Some(at) < last && !is_late;
        if is_requested && (self.inbox.has_passed(id) || is_behind_replay) {
            if Some(at) == last && !self.inbox.is_holding(source) {
                self.try_join(id, net.cx.now, clients, &mut net.cx);
            }
            return waiting;
        }
        if !is_requested && self.is_replaying() && self.holes.contains_key(&source) {
            // The hole may have messages for that subscription too.
            self.phase = Phase::Due;
        }
        if may_overtake && !is_late && (is_requested || !self.is_replaying() || self.inbox.is_holding(source)) {
            self.hold(id, event, awaits_audit, &mut net.cx);
            return waiting;
        }
        if may_overtake {
            self.inbox.remember_id(id);
            if let Some(request) = self.path.request.as_ref().filter(|_| !is_requested) {
                self.inbox.note_bypass(id, request.sent_at, &request.filter, &net.cx);
            }
        } else {
            // Subscriptions that are younger than the path have had no outage, and a lower leaf shows its holes.
            let may_have_missed =
                || passage.from.is_none() && clients.retrieving().any(|(_, since, _)| since <= self.path.found_at);
            if self.path.joined.len() < net.cx.config.brokers && self.path.joined.insert(source) && may_have_missed() {
                self.inbox.skip_to(id, self.path.found_at);
            }
            self.inbox.advance(id, &net.cx);
        }
        if self.phase != Phase::Idle {
            self.inbox.remember_topic(event);
        }
        BTreeSet::new()
    }

    /// Whether the next copy of a source may be ahead of a missed message.
    fn may_overtake(&self, source: BrokerId, passage: Passage, awaits_audit: bool, net: &Network) -> bool {
        if self.inbox.is_holding(source) || self.holes.contains_key(&source) {
            return true;
        } else if self.path.joined.contains(&source) {
            return false;
        } else if passage.from.is_some() {
            // The events of a lower leaf name their predecessors, so they show every hole.
            return self.findings.contains_key(&source);
        }
        self.phase != Phase::Idle
            || awaits_audit && net.interest.has_path_to_core()
            || net.cx.now < self.path.recovers_until && source != core_of(net)
    }

    fn hold(&mut self, id: EventId, event: &Event, awaits_audit: bool, cx: &mut Context) {
        if let Some(pushed) = self.inbox.last_held(id.origin).filter(|last| *last > id.into()) {
            self.holes.entry(id.origin).or_insert(pushed);
        }
        if self.phase == Phase::Idle && !awaits_audit && cx.now >= self.path.recovers_until {
            // Only a hole is left, and the outage of this path may be long ago.
            self.start = before(cx.now, RECOVERY_TIME);
            // The replay reads the other sources by time, and must not overtake the backlog of one that returns.
            self.path.recovers_until = cx.now + RECOVERY_TIME;
            self.inbox.topics.clear();
        }
        self.inbox.hold(id, event, cx.now);
        if self.holes.contains_key(&id.origin) && self.may_start_late(id.origin) {
            self.phase = Phase::Due;
        }
        self.wake(cx);
    }

    /// Whether a copy waits for a hole that no delivered message precedes. The backlog in that hole can have any age.
    fn has_unbounded_hole(&self, source: BrokerId) -> bool {
        self.holes.contains_key(&source) && self.inbox.is_holding(source) && self.inbox.last(source).is_none()
    }

    /// Joins a source whose copy the replay has brought too, if the later copies are known to be complete.
    fn try_join(&mut self, id: EventId, arrived: Time, clients: &mut Clients, cx: &mut Context) {
        if self.path.trusted_since.is_some_and(|since| since <= arrived)
            && self.holes.get(&id.origin).is_none_or(|until| *until <= id.into())
            && !self.inbox.has_overflow(id.origin)
        {
            self.join(id.origin, clients, cx);
        }
    }

    fn join(&mut self, source: BrokerId, clients: &mut Clients, cx: &mut Context) {
        self.inbox.release_all(source, clients, cx);
        self.holes.remove(&source);
        self.path.joined.insert(source);
    }

    /// Handles a repaired retained message, and returns the clients that get it from a replay instead, or have got it.
    pub(crate) fn on_repair(
        &mut self,
        event: &Event,
        awaits_audit: bool,
        clients: &mut Clients,
        cx: &Context,
    ) -> BTreeSet<ClientId> {
        let (Some(topic), Some(stated)) = (retained_topic(event), stated_time(event)) else {
            return BTreeSet::new();
        };
        let waiting = clients.retrieving_for(event, local_time(stated, cx));
        let has_concluded = matches!(self.phase, Phase::Idle | Phase::Following);
        if waiting.is_empty() || self.inbox.topics.get(topic) == Some(&stated) {
            return waiting;
        } else if has_concluded && !awaits_audit && !self.is_waiting() || self.inbox.topics.len() >= MAX_REMEMBERED {
            return BTreeSet::new();
        }
        self.inbox.topics.entry(topic.to_owned()).or_default();
        if has_concluded {
            self.phase = Phase::Due;
        }
        waiting
    }
}
