//! Problems that depend on the recent past: losses and link failures.

use super::{Health, conditions, counted, list};
use crate::{ClientStatus, DroppedEvents, NodeStatus};
use enroute_types::diagnostics::name_brokers;
use enroute_types::{Counters, CountersExt, Problem, StatusExt};
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// How long a loss keeps a broker degraded. It is long enough for an alert to fire and for a person to look.
pub(super) const LOSS_WINDOW: Duration = Duration::from_secs(3_600);
/// A link is flapping if it has failed [`FLAP_FAILURES`] times within this time.
pub(super) const FLAP_WINDOW: Duration = Duration::from_secs(600);
const FLAP_FAILURES: usize = 4;
/// The most slow clients, slow links and failed links that are remembered, of each.
const MAX_TRACKED: usize = 256;

/// A counter whose growth is a loss.
struct LossCounter {
    kind: &'static str,
    read: fn(&Counters, &CountersExt) -> u64,
    /// The unit that it counts, and the rest of the sentence "the broker lost 3 events ...".
    unit: &'static str,
    reason: &'static str,
    remedy: &'static str,
}

const LOSS_COUNTERS: [LossCounter; 9] = [
    LossCounter {
        kind: "log_gap",
        read: |_, extension| extension.log_gaps,
        unit: "range",
        reason: "of its own log through damage or a restore",
        remedy: "publish the missing events again if you have them; subscribers are notified of the gap",
    },
    LossCounter {
        kind: "gap",
        // The core reports an outage itself, for as long as a reader lacks its events.
        read: |counters, extension| counters.gaps.saturating_sub(extension.source_outages),
        unit: "range",
        reason: "of reliable or durable events that the source broker can no longer supply",
        remedy: "if the source is unreachable, reconnect it; if it was restored, damaged or retired, publish the \
                 missing events again if you have them; if a log was full or has deleted them, free disk space or \
                 raise its `retention_size` and `history_age`",
    },
    LossCounter {
        kind: "events_lost",
        read: |counters, _| counters.lost_no_path,
        unit: "event",
        reason: "because there was no route to a subscriber's broker",
        remedy: "check the links; publish reliable or durable events if they must survive a partition",
    },
    LossCounter {
        kind: "events_lost",
        read: |counters, _| counters.lost_hop_limit,
        unit: "event",
        reason: "at the hop limit",
        remedy: "look for a flapping link, which can cause temporary routing loops",
    },
    LossCounter {
        kind: "events_lost",
        read: |counters, _| counters.lost_overflow,
        unit: "event",
        reason: "because an internal buffer was full",
        remedy: "publish more slowly, or publish reliable or durable events",
    },
    LossCounter {
        kind: "events_lost",
        read: |counters, _| counters.lost_kept,
        unit: "event",
        reason: "because the offline buffer was full",
        remedy: "restore the uplink, or raise `kept_events` and `kept_bytes`",
    },
    LossCounter {
        kind: "events_lost",
        read: |counters, _| counters.lost_with_leaf,
        unit: "event",
        reason: "when the link to a leaf failed",
        remedy: "check the connection to the leaf; publish reliable or durable events if they must survive an outage",
    },
    LossCounter {
        kind: "events_lost",
        read: |counters, _| counters.lost_shares,
        unit: "event",
        reason: "because no member of a queue group had capacity",
        remedy: "start more members, or use a shared durable subscription",
    },
    LossCounter {
        kind: "events_lost",
        read: |counters, _| counters.lost_with_member,
        unit: "event",
        reason: "in flight when a member of a queue group disconnected",
        remedy: "use a shared durable subscription, which redelivers when a consumer fails",
    },
];

/// The kind of receiver that a queue serves.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QueueKind {
    /// A client.
    Client,
    /// A neighbouring broker.
    Link,
}

/// A series of losses in which no pause is as long as [`LOSS_WINDOW`].
#[derive(Clone, Copy, Debug, Default)]
struct Episode {
    count: u64,
    last: Duration,
}

impl Episode {
    fn add(&mut self, count: u64, now: Duration) {
        if count > 0 {
            let earlier = if self.is_recent(now) { self.count } else { 0 };
            *self = Episode { count: earlier.saturating_add(count), last: now };
        }
    }

    fn is_recent(&self, now: Duration) -> bool {
        self.count > 0 && now.saturating_sub(self.last) < LOSS_WINDOW
    }
}

/// The drops from one kind of queue.
#[derive(Debug, Default)]
struct Drops {
    total: u64,
    episode: Episode,
    /// The time of the last drop, by receiver.
    receivers: BTreeMap<String, Duration>,
}

#[derive(Debug, Default)]
struct LinkFailures {
    /// The times of the last [`FLAP_FAILURES`] failures, oldest first.
    times: VecDeque<Duration>,
    last_reason: String,
}

/// Remembers recent losses and link failures, and computes a broker's [`Health`].
///
/// It is shared with `enroute-node` and is not a stable interface. It has no clock: `now` is the node's running time.
#[doc(hidden)]
#[derive(Debug, Default)]
pub struct HealthMonitor {
    /// The last value and the current episode of each of [`LOSS_COUNTERS`].
    losses: [(u64, Episode); LOSS_COUNTERS.len()],
    clients: Drops,
    links: Drops,
    link_failures: BTreeMap<String, LinkFailures>,
    identity_conflicts: Episode,
}

impl HealthMonitor {
    /// Returns the text by which problems refer to a client.
    pub fn client_label(client: &ClientStatus) -> String {
        format!("client {} ({})", client.client, client.name())
    }

    /// Records the growth of the loss counters since the last call.
    pub fn observe(&mut self, counters: &Counters, extension: &CountersExt, now: Duration) {
        for (counter, (seen, episode)) in LOSS_COUNTERS.iter().zip(&mut self.losses) {
            // Concurrent callers can bring their readings out of order.
            let value = (counter.read)(counters, extension).max(*seen);
            episode.add(value - *seen, now);
            *seen = value;
        }
    }

    /// Records that `count` more events were dropped for a receiver.
    pub fn record_drops(&mut self, kind: QueueKind, receiver: &str, count: u64, now: Duration) {
        if count == 0 {
            return;
        }
        let drops = match kind {
            QueueKind::Client => &mut self.clients,
            QueueKind::Link => &mut self.links,
        };
        if !drops.episode.is_recent(now) {
            drops.receivers.clear();
        }
        drops.total = drops.total.saturating_add(count);
        drops.episode.add(count, now);
        drops.receivers.insert(receiver.to_owned(), now);
        evict_oldest(&mut drops.receivers, |last| *last);
    }

    /// Records that the link to a neighbour has failed.
    pub fn record_link_failure(&mut self, neighbour: &str, reason: &str, now: Duration) {
        let failures = self.link_failures.entry(neighbour.to_owned()).or_default();
        if failures.times.len() == FLAP_FAILURES {
            failures.times.pop_front();
        }
        failures.times.push_back(now);
        reason.clone_into(&mut failures.last_reason);
        evict_oldest(&mut self.link_failures, |failures| failures.times.back().copied().unwrap_or_default());
    }

    /// Records evidence that another process uses this broker's identity.
    pub fn record_identity_conflict(&mut self, now: Duration) {
        self.identity_conflicts.add(1, now);
    }

    /// Returns the totals of [`HealthMonitor::record_drops`].
    pub fn dropped(&self) -> DroppedEvents {
        DroppedEvents { clients: self.clients.total, links: self.links.total }
    }

    /// Computes the health. `full_peers` are the addresses of peers that have declined a link because they have enough
    /// links and are reachable through other brokers.
    pub fn assess(
        &mut self,
        status: &NodeStatus,
        extension: &StatusExt,
        full_peers: &[String],
        now: Duration,
    ) -> Health {
        self.observe(&status.broker.counters, &extension.counters, now);
        let mut problems = extension.problems.clone();
        problems.extend(conditions::find(status, full_peers));
        problems.extend(self.flapping_links(now));
        if self.identity_conflicts.is_recent(now) {
            problems.push(Problem::new(
                "identity_in_use",
                format!("another broker is using this broker's identity{}", Self::age(self.identity_conflicts, now)),
                "if the data directory was copied, restart one of the two brokers with an empty one",
            ));
        }
        for (counter, (_, episode)) in LOSS_COUNTERS.iter().zip(self.losses) {
            if episode.is_recent(now) {
                let (lost, age) = (counted(episode.count, counter.unit), Self::age(episode, now));
                let sources = match &extension.sources_of_losses[..] {
                    sources @ [_, ..] if counter.kind == "gap" => format!("; the source is broker {}", list(sources)),
                    _ => String::new(),
                };
                let cause = format!("the broker lost {lost} {}{sources}{age}", counter.reason);
                problems.push(Problem::new(counter.kind, cause, counter.remedy));
            }
        }
        let remedy = "give the link more bandwidth, publish less, or narrow the filters beyond it; larger \
                      `link_queue_events` and `link_queue_bytes` help only with bursts, and lengthen the delay";
        problems.extend(self.drops(&self.links, now).map(|cause| Problem::new("slow_link", cause, remedy)));
        let remedy = "speed up the subscriber, narrow its filter, or use a durable subscription";
        problems.extend(self.drops(&self.clients, now).map(|cause| Problem::new("slow_client", cause, remedy)));
        for problem in &mut problems {
            problem.cause =
                name_brokers(&problem.cause, |id| conditions::broker_name(status, extension, &id.to_string()));
        }
        Health::new(problems)
    }

    fn drops(&self, drops: &Drops, now: Duration) -> Option<String> {
        if !drops.episode.is_recent(now) {
            return None;
        }
        let recent = drops.receivers.iter().filter(|(_, last)| now.saturating_sub(**last) < LOSS_WINDOW);
        let receivers = list(&recent.map(|(name, _)| name.clone()).collect::<Vec<_>>());
        let (events, age) = (counted(drops.episode.count, "event"), Self::age(drops.episode, now));
        Some(format!("the broker dropped {events} for {receivers}, which did not keep up{age}"))
    }

    fn flapping_links(&self, now: Duration) -> Option<Problem> {
        let is_flapping = |LinkFailures { times, .. }: &LinkFailures| {
            times.len() == FLAP_FAILURES && now.saturating_sub(times[0]) < FLAP_WINDOW
        };
        let flapping: Vec<_> = self.link_failures.iter().filter(|(_, failures)| is_flapping(failures)).collect();
        let (_, latest) = flapping.iter().max_by_key(|(_, failures)| failures.times.back())?;
        let names: Vec<String> = flapping.iter().map(|(name, _)| (*name).clone()).collect();
        let cause = format!(
            "the link to {} went down at least {FLAP_FAILURES} times in {} minutes; the last reason was: {}",
            list(&names),
            FLAP_WINDOW.as_secs() / 60,
            latest.last_reason
        );
        let remedy = "check the connection and whether the neighbour keeps restarting; if the link only pauses, raise \
                      `keep_alive` at the leaf, or at both core brokers";
        Some(Problem::new("link_flapping", cause, remedy))
    }

    /// Returns the end of a sentence that says when an episode last grew.
    fn age(episode: Episode, now: Duration) -> String {
        match now.saturating_sub(episode.last).as_secs() / 60 {
            0 => " (last seen less than a minute ago)".to_owned(),
            minutes => format!(" (last seen {} ago)", counted(minutes, "minute")),
        }
    }
}

/// Keeps a map within [`MAX_TRACKED`] entries.
fn evict_oldest<T>(map: &mut BTreeMap<String, T>, time: impl Fn(&T) -> Duration) {
    if map.len() > MAX_TRACKED
        && let Some(oldest) = map.iter().min_by_key(|(_, value)| time(value)).map(|(name, _)| name.clone())
    {
        map.remove(&oldest);
    }
}
