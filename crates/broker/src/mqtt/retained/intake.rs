//! The intake: the subsystem that receives the retained messages which are published at other brokers.
//!
//! It is a replay, which continues where the previous run stopped. That covers brokers without a map. Its first run
//! also reads the retained messages that this broker's own log had before it kept a map.
//!
//! A leaf replays only its own log, and has a plain subscription for the rest. Its parent's map has the latest of what
//! it has missed, whereas a replay would send every intermediate value over the uplink. A leaf that copies
//! messages [on demand](super::demand) has no such subscription.
//!
//! A log may still have a message whose deletion is forgotten. Only an **elder**, a core broker that has kept its map for
//! longer, can tell whether the network has read it before. The intake therefore leaves old messages to an elder. It also
//! keeps its position in a source that is no longer expected, because a replay reads that log from its start if it returns.

use crate::context::{Context, Received, Receiver, Subsystem, Timer};
use crate::envelope::PositionKind;
use crate::envelope::reserved::INTAKE_CLIENT;
use crate::journal::{RetainedRecord, SourcePositions, is_deletion, retained_filter, retained_topic, stated_time};
use crate::output::Output;
use crate::overlay::interest::Network;
use crate::recipients::Recipients;
use crate::stream_dispatch::Streams;
use crate::streams::{Key, Namespace, ReplayOptions, ReplayRequest, Selection};
use crate::{BrokerId, EventId, Gap, Position, RequestId, Time};
use bytes::Bytes;
use enroute_filter::Event;
use std::collections::BTreeMap;
use std::time::Duration;

const NAME: &str = "retained messages";
/// The replay's positions are stored this long after a delivery, and otherwise at the longer interval.
const STORE_DELAY: Duration = Duration::from_secs(5);
const STORE_INTERVAL: Duration = Duration::from_secs(60);
/// The longest time for which retention waits for the replay of this broker's own log.
const MAX_MIGRATION_TIME: Duration = Duration::from_secs(600);

/// See the [module documentation](self).
#[derive(Debug, Default)]
pub(super) struct Intake {
    /// The time and the last own position when the map became active. It records later local events itself.
    activated: Option<(Time, Position)>,
    is_caught_up: bool,
    /// The positions in the sources that the replay has left out, until it has passed them again.
    read_before: BTreeMap<BrokerId, Position>,
}

fn key() -> Key {
    (Namespace::of_subsystem(Subsystem::Intake), NAME.into())
}

impl Intake {
    pub(super) fn is_caught_up(&self) -> bool {
        self.is_caught_up
    }

    /// Starts to receive events, in place of any earlier subscription or replay.
    pub(super) fn start(&mut self, streams: &mut Streams, local: &mut Recipients, net: &mut Network) {
        self.activated.get_or_insert((net.cx.now, net.cx.own_position(net.cx.ids.last_event)));
        self.is_caught_up = false;
        let SourcePositions { mut after, caught_up_in } = streams.journal.retained().progress.sources.clone();
        let recovered = streams.journal.recovered_upto();
        if caught_up_in == Some(recovered.incarnation) {
            after.insert(net.cx.identity.id, recovered);
        }
        let is_left_out = |source: &BrokerId, _: &mut Position| !streams.is_durable_source(*source, &net.cx);
        self.read_before = after.extract_if(.., is_left_out).collect();
        let after =
            after.into_iter().map(|(origin, at)| EventId { origin, incarnation: at.incarnation, sequence: at.number });
        let selection = Selection::after_events(retained_filter().clone(), Duration::MAX, after.collect());
        let options = ReplayOptions {
            // A map that copies on demand replays only this log, and never ends that replay.
            adds_interest: !net.cx.retains_on_demand(),
            reads_archive: false,
            takes_earlier_reliable: true,
            expects_members: false,
            ..ReplayOptions::for_client(&selection)
        };
        let request =
            ReplayRequest { receiver: Receiver::Internal(Subsystem::Intake), name: NAME.into(), selection, options };
        if net.interest.uplink.is_none() {
            streams.on_replay(request, RequestId(0), net);
        } else {
            local.clients.on_client_connected(INTAKE_CLIENT);
            if !net.cx.retains_on_demand() {
                local.clients.on_subscribe(INTAKE_CLIENT, RequestId(0), NAME.into(), retained_filter().clone(), net);
            }
            streams.replay_without_relay(request, net);
        }
        net.cx.timers.set(Timer::StoreRetainedSources, Some(net.cx.now + STORE_INTERVAL));
    }

    /// Handles the results of the replay and the subscription. `has_map` tells whether a broker is known to keep a map.
    /// `left_to_elder` is the highest version that a reachable elder has forgotten.
    pub(super) fn receive(
        &mut self,
        results: Vec<Received>,
        has_map: impl Fn(BrokerId) -> bool,
        left_to_elder: Option<u64>,
        streams: &mut Streams,
        net: &mut Network,
    ) {
        let mut upto = None;
        for received in results {
            match received {
                Received::Copy { id, event } => self.retain(id, event, Duration::ZERO, streams, &mut net.cx),
                Received::Event { at, id, event, age, is_durable } => {
                    upto = Some(at);
                    let was_read =
                        is_durable && self.read_before.get(&id.origin).is_some_and(|at| Position::from(id) <= *at);
                    let forgotten = was_read.then(|| streams.journal.retained().horizon.forgotten.version);
                    if !forgotten
                        .max(left_to_elder)
                        .is_some_and(|upto| may_be_deleted(&event, age, upto, streams, &net.cx))
                    {
                        self.retain(id, event, age, streams, &mut net.cx);
                    }
                }
                Received::Gap(gap, _) if net.interest.uplink.is_none() && !has_map(gap.until.origin) => {
                    warn_of_gap(gap, &mut net.cx)
                }
                Received::CaughtUp => self.is_caught_up = true,
                Received::Gap(..) | Received::Reply => {}
            }
        }
        let is_recorded = streams.journal.retained().progress.sources.caught_up_in == Some(net.cx.identity.incarnation);
        if !is_recorded && streams.has_replayed_own_log(&key(), &net.cx) == Some(true) {
            self.store_positions(streams, &mut net.cx);
        }
        if let Some(upto) = upto {
            streams.acknowledge_replay(&key(), upto, net);
            net.cx.timers.start(Timer::StoreRetainedSourcesSoon, net.cx.now + STORE_DELAY);
        }
    }

    fn retain(&self, id: EventId, event: Bytes, age: Duration, streams: &mut Streams, cx: &mut Context) {
        let is_recorded = id.origin == cx.identity.id && self.activated.is_some_and(|(_, at)| Position::from(id) > at);
        if !is_recorded
            && !id.is_request()
            && let Ok(event) = Event::from_bytes(event, &cx.config.limits)
        {
            streams.durables.retained.retain_event(id.origin, &event, age, &mut streams.journal, cx);
        }
    }

    /// Stores the replay's positions if they have changed. Its own position does not count, because every entry of the
    /// log changes it.
    pub(super) fn store_positions(&mut self, streams: &mut Streams, cx: &mut Context) {
        cx.timers.set(Timer::StoreRetainedSources, Some(cx.now + STORE_INTERVAL));
        let stored = &streams.journal.retained().progress.sources;
        let own = cx.identity.id;
        let is_caught_up = streams.has_replayed_own_log(&key(), cx) == Some(true);
        let caught_up_in = if is_caught_up { Some(cx.identity.incarnation) } else { stored.caught_up_in };
        let mut after = streams.replay_positions(&key(), cx);
        self.read_before.extend(stored.after.iter().filter(|(source, _)| !after.contains_key(source)));
        self.read_before.retain(|source, at| {
            *source != own && streams.journal.roster_record(*source).is_some() && after.get(source) < Some(at)
        });
        after.extend(&self.read_before);
        let has_log = streams.journal.last_stored().is_set();
        let has_moved = after.iter().any(|(source, at)| *source != own && stored.after.get(source) != Some(at));
        if (has_moved || caught_up_in != stored.caught_up_in) && has_log {
            streams.durables.retained.record_retained(
                RetainedRecord::Read(SourcePositions { after, caught_up_in }),
                None,
                &mut streams.journal,
                cx,
            );
        }
    }

    /// Whether this broker's log may have retained messages that the map lacks.
    pub(super) fn is_migrating(&self, streams: &Streams, cx: &Context) -> bool {
        self.activated.is_some_and(|(at, _)| cx.now.since(at) < MAX_MIGRATION_TIME)
            && streams.journal.retained().progress.sources.caught_up_in != Some(cx.identity.incarnation)
            && streams.has_replayed_own_log(&key(), cx) == Some(false)
    }
}

/// Whether an event is a message for a topic that the map lacks, and was published up to a version.
fn may_be_deleted(event: &Bytes, age: Duration, upto: u64, streams: &Streams, cx: &Context) -> bool {
    let Ok(event) = Event::from_bytes(event.clone(), &cx.config.limits) else { return false };
    let published = u128::from(cx.unix_micros()).saturating_sub(age.as_micros());
    stated_time(&event).map_or(published, u128::from) <= u128::from(upto)
        && !is_deletion(&event)
        && retained_topic(&event).is_some_and(|topic| streams.journal.retained().get(topic).is_none())
}

/// An unreachable source still has its events, and history from before the first contact was never promised.
fn warn_of_gap(gap: Gap, cx: &mut Context) {
    if !gap.is_unreachable() && !gap.is_dismissed() && gap.after.incarnation != 0 && gap.until.origin != cx.identity.id
    {
        cx.out.push(Output::Warning(format!(
            "broker {} deleted events before this broker could read them; retained messages among them are lost unless \
             another MQTT gateway has them",
            gap.until.origin
        )));
    }
}
