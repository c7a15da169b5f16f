//! One queue for each value of a group's ordering key. See [`super::keyed`] for the rules that use them.

use crate::context::stretch;
use crate::envelope::{Assignment, Probe, Run, Ticket};
use crate::{EventId, Time};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

/// How long a holder that confirms nothing keeps a key. It is longer than it takes to detect a dead client.
pub(super) const DRAIN_TIMEOUT: Duration = Duration::from_secs(30);

/// How long an assignment is in flight before its holder is probed, and the time between probes. The delay makes it
/// unlikely that a probe overtakes the assignment on a new route.
const PROBE_INTERVAL: Duration = Duration::from_secs(2);

/// The most assignments of one key that are probed at a time.
const MAX_PROBES: usize = 256;

/// A group, and the hash of one value of its ordering key.
pub(super) type KeyId = (Arc<str>, u64);

/// The queues of all keys that have assignments waiting or in flight. `T` is the kind of recipient.
#[derive(Debug)]
pub(super) struct KeyQueues<T> {
    queues: BTreeMap<KeyId, Queue<T>>,
    /// The key of each assignment in flight. Returned assignments and confirmations do not carry it.
    keys: BTreeMap<(EventId, Arc<str>), u64>,
    backlogs: BTreeMap<Arc<str>, Backlog>,
    last_sequence: u64,
}

/// The waiting assignments of one group.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Backlog {
    pub(super) assignments: usize,
    pub(super) bytes: usize,
}

#[derive(Debug)]
struct Queue<T> {
    waiting: VecDeque<(Place, Assignment)>,
    /// The recipient of everything in flight.
    holder: Option<T>,
    in_flight: VecDeque<InFlight>,
    drain_deadline: Time,
    /// The holder has returned an assignment, so it will also return the later ones.
    is_recalled: bool,
    /// Nothing is sent before the next tick, so that an assignment cannot bounce in a tight loop.
    is_paused: bool,
}

/// The position of an assignment in its queue, and the end of its wait.
#[derive(Clone, Copy, Debug)]
pub(super) struct Place {
    pub(super) sequence: u64,
    pub(super) expires: Time,
}

/// An assignment that its holder has neither confirmed nor returned.
#[derive(Debug)]
pub(super) struct InFlight {
    pub(super) key: KeyId,
    pub(super) place: Place,
    pub(super) ticket: Ticket,
    /// Set if the broker that sent the assignment here waits for a confirmation too.
    pub(super) run: Option<Run>,
    sent: Time,
    probed: Option<Time>,
}

impl<T> Default for KeyQueues<T> {
    fn default() -> Self {
        KeyQueues { queues: BTreeMap::new(), keys: BTreeMap::new(), backlogs: BTreeMap::new(), last_sequence: 0 }
    }
}

impl<T: Copy + Eq> KeyQueues<T> {
    pub(super) fn is_empty(&self) -> bool {
        self.queues.is_empty()
    }

    pub(super) fn backlog(&self, group: &str) -> Backlog {
        self.backlogs.get(group).copied().unwrap_or_default()
    }

    /// The groups that have waiting assignments.
    pub(super) fn groups(&self) -> impl Iterator<Item = &Arc<str>> {
        self.backlogs.keys()
    }

    /// The keys of a group that have waiting assignments, the longest wait first.
    pub(super) fn waiting_keys(&self, group: &Arc<str>) -> Vec<KeyId> {
        let queues = self.queues.range((group.clone(), 0)..=(group.clone(), u64::MAX));
        let heads = queues.filter_map(|(key, queue)| Some(((queue.waiting.front()?.0.sequence, key.1), key.clone())));
        heads.collect::<BTreeMap<_, _>>().into_values().collect()
    }

    /// The keys that have waiting assignments and no holder.
    pub(super) fn idle_keys(&self) -> Vec<KeyId> {
        self.queues.iter().filter(|(_, queue)| queue.in_flight.is_empty()).map(|(key, _)| key.clone()).collect()
    }

    /// The keys whose oldest assignment has waited too long.
    pub(super) fn expired_keys(&self, now: Time) -> Vec<KeyId> {
        let has_expired = |queue: &Queue<T>| queue.waiting.front().is_some_and(|(place, _)| place.expires <= now);
        self.queues.iter().filter(|(_, queue)| has_expired(queue)).map(|(key, _)| key.clone()).collect()
    }

    /// Appends a new assignment.
    pub(super) fn push(&mut self, key: &KeyId, assignment: Assignment, expires: Time) {
        self.last_sequence += 1;
        self.insert(key, Place { sequence: self.last_sequence, expires }, assignment);
    }

    /// Puts an assignment at its place, which for a returned assignment is ahead of the later ones.
    pub(super) fn insert(&mut self, key: &KeyId, place: Place, assignment: Assignment) {
        let backlog = self.backlogs.entry(key.0.clone()).or_default();
        backlog.assignments += 1;
        backlog.bytes += assignment.event.as_bytes().len();
        let queue = self.queues.entry(key.clone()).or_insert_with(|| Queue {
            waiting: VecDeque::new(),
            holder: None,
            in_flight: VecDeque::new(),
            drain_deadline: Time::default(),
            is_recalled: false,
            is_paused: false,
        });
        let index = queue.waiting.partition_point(|(other, _)| other.sequence <= place.sequence);
        queue.waiting.insert(index, (place, assignment));
    }

    /// Stops sending until everything in flight is settled and the next tick has come.
    pub(super) fn recall(&mut self, key: &KeyId) {
        if let Some(queue) = self.queues.get_mut(key) {
            queue.is_recalled = true;
            queue.is_paused = true;
        }
    }

    /// The next assignment to send, unless the queue is paused.
    pub(super) fn head(&self, key: &KeyId) -> Option<&(Place, Assignment)> {
        self.queues.get(key).filter(|queue| !queue.is_paused)?.waiting.front()
    }

    pub(super) fn newest(&self, key: &KeyId) -> Option<&Assignment> {
        self.queues.get(key)?.waiting.back().map(|(_, assignment)| assignment)
    }

    /// Whether an assignment that is sent to this recipient now cannot overtake an earlier one.
    pub(super) fn may_send(&self, key: &KeyId, recipient: T) -> bool {
        let is_free =
            |queue: &Queue<T>| queue.in_flight.is_empty() || queue.holder == Some(recipient) && !queue.is_recalled;
        self.queues.get(key).is_none_or(is_free)
    }

    /// Removes the oldest waiting assignment without tracking it.
    pub(super) fn pop(&mut self, key: &KeyId) -> Option<Assignment> {
        let (_, assignment) = self.take_head(key)?;
        self.remove_if_empty(key);
        Some(assignment)
    }

    pub(super) fn pop_expired(&mut self, key: &KeyId, now: Time) -> Option<Assignment> {
        let (place, _) = self.queues.get(key)?.waiting.front()?;
        if place.expires <= now { self.pop(key) } else { None }
    }

    /// Removes the oldest waiting assignment and records that it is in flight.
    pub(super) fn send(&mut self, key: &KeyId, recipient: T, now: Time) -> Option<(Assignment, Run)> {
        let (place, assignment) = self.take_head(key)?;
        let queue = self.queues.get_mut(key)?;
        let run = if queue.in_flight.is_empty() { Run::Start } else { Run::Continue };
        if run == Run::Start {
            queue.holder = Some(recipient);
            queue.is_recalled = false;
            queue.drain_deadline = now + DRAIN_TIMEOUT;
        }
        queue.in_flight.push_back(InFlight {
            key: key.clone(),
            place,
            ticket: assignment.ticket(),
            run: assignment.run,
            sent: now,
            probed: None,
        });
        self.keys.insert((assignment.id, key.0.clone()), key.1);
        Some((assignment, run))
    }

    /// Ends the flight of an assignment that its holder has confirmed or returned.
    pub(super) fn settle(&mut self, id: EventId, group: &Arc<str>, holder: T, now: Time) -> Option<InFlight> {
        let key = (group.clone(), *self.keys.get(&(id, group.clone()))?);
        let queue = self.queues.get_mut(&key).filter(|queue| queue.holder == Some(holder))?;
        let index = queue.in_flight.iter().position(|in_flight| in_flight.ticket.id == id)?;
        // Only the oldest assignment counts as progress. Otherwise an assignment that was lost on the way would never
        // time out.
        if index == 0 {
            queue.drain_deadline = now + DRAIN_TIMEOUT;
        }
        let settled = queue.in_flight.remove(index);
        self.keys.remove(&(id, group.clone()));
        self.remove_if_empty(&key);
        settled
    }

    /// The probes that are due, each with its recipient. Only assignments that hold up later ones are probed.
    pub(super) fn due_probes(&mut self, now: Time, round_trip: Duration) -> Vec<(T, Probe)> {
        let mut probes = Vec::new();
        for (key, queue) in &mut self.queues {
            let Some(holder) = queue.holder.filter(|_| !queue.waiting.is_empty()) else { continue };
            for in_flight in queue.in_flight.iter_mut().take(MAX_PROBES) {
                if in_flight.probed.unwrap_or(in_flight.sent) + stretch(PROBE_INTERVAL, round_trip) <= now {
                    in_flight.probed = Some(now);
                    probes.push((holder, Probe { ticket: in_flight.ticket.clone(), key: key.1, is_answer: false }));
                }
            }
        }
        probes
    }

    /// Whether an assignment is in flight and has been probed since it was last sent.
    pub(super) fn is_probed(&self, key: &KeyId, id: EventId) -> bool {
        let is_match = |in_flight: &InFlight| in_flight.ticket.id == id && in_flight.probed.is_some();
        self.queues.get(key).is_some_and(|queue| queue.in_flight.iter().any(is_match))
    }

    /// Whether an assignment is waiting or in flight.
    pub(super) fn contains(&self, key: &KeyId, id: EventId) -> bool {
        self.keys.contains_key(&(id, key.0.clone()))
            || self.queues.get(key).is_some_and(|queue| queue.waiting.iter().any(|(_, assignment)| assignment.id == id))
    }

    /// Ends all pauses, and stops waiting for holders that are gone or stalled. Returns the assignments that are no
    /// longer awaited, and the keys that may now be able to send.
    pub(super) fn tick(&mut self, now: Time, is_reachable: impl Fn(T) -> bool) -> (Vec<InFlight>, Vec<KeyId>) {
        let mut abandoned = Vec::new();
        let mut resumed = Vec::new();
        for (key, queue) in &mut self.queues {
            let before = abandoned.len();
            let is_gone = !queue.holder.is_some_and(&is_reachable);
            if is_gone || queue.drain_deadline <= now {
                let is_overdue = |in_flight: &mut InFlight| is_gone || in_flight.sent + DRAIN_TIMEOUT <= now;
                abandoned.extend(std::iter::from_fn(|| queue.in_flight.pop_front_if(is_overdue)));
            }
            if std::mem::take(&mut queue.is_paused) || abandoned.len() > before {
                resumed.push(key.clone());
            }
        }
        for InFlight { key, ticket, .. } in &abandoned {
            self.keys.remove(&(ticket.id, key.0.clone()));
            self.remove_if_empty(key);
        }
        (abandoned, resumed)
    }

    fn take_head(&mut self, key: &KeyId) -> Option<(Place, Assignment)> {
        let (place, assignment) = self.queues.get_mut(key)?.waiting.pop_front()?;
        let backlog = self.backlogs.get_mut(&key.0)?;
        backlog.assignments -= 1;
        backlog.bytes -= assignment.event.as_bytes().len();
        if backlog.assignments == 0 {
            self.backlogs.remove(&key.0);
        }
        Some((place, assignment))
    }

    fn remove_if_empty(&mut self, key: &KeyId) {
        if self.queues.get(key).is_some_and(|queue| queue.waiting.is_empty() && queue.in_flight.is_empty()) {
            self.queues.remove(key);
        }
    }
}
