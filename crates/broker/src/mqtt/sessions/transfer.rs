//! The home of a superseded session **transfers** its subscriptions and its queue to the session that has won.
//!
//! 1. It finds the winner as a claim does, and opens a circuit with the subscriptions. The winner's home
//!    [declines](super::intake) if the client has asked for a clean start since. The queue is then discarded and counted.
//! 2. It sends the events in batches, and removes each batch from its queue when the winner's log has it. After any
//!    failure it starts again, and the winner skips the events that it has.
//! 3. Events that were published before the winner had the subscriptions may still wait at their sources. The session
//!    therefore stays for an [aftermath](super::aftermath), and passes on what arrives. The winner drops second copies.
//! 4. A converted session that no client has claimed ends as soon as this broker has read every known source.
//! 5. A leaf can know a winner below it of which the core has yet to hear. Only that winner's home can say that it has
//!    ended, unless it stays away for seven days.

use super::aftermath::Aftermath;
use super::{Layers, SessionTimer, Sessions};
use crate::context::Waiter;
use crate::envelope::session::{
    Change, CircuitId, Findings, Offer, Request, Response, SessionDelivery, SessionMessage, Target,
};
use crate::journal::{RETIREMENT_TIME, Step};
use crate::overlay::interest::Network;
use crate::{BrokerId, Refusal, RejectionKind, Time};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// The most transfers that read the log or wait for an answer at a time.
const MAX_ACTIVE: usize = 64;
/// A batch ends with this many events or bytes.
const BATCH_EVENTS: usize = 1_024;
const BATCH_BYTES: usize = 256 << 10;
/// The pause after a failure.
const RETRY_DELAY: Duration = Duration::from_secs(2);
/// The interval at which all transfers are checked. It doubles up to the second value while nothing happens.
const MIN_CHECK_INTERVAL: Duration = Duration::from_millis(100);
const MAX_CHECK_INTERVAL: Duration = Duration::from_secs(30);
/// A session is not reported as due during its transfer.
const NEVER: Duration = Duration::from_secs(100 * 365 * 86_400);

#[derive(Debug, Default)]
pub(super) struct Transfers {
    by_name: BTreeMap<Arc<str>, Transfer>,
    names: BTreeMap<CircuitId, Arc<str>>,
    active: BTreeSet<Arc<str>>,
    /// The transfers that may have something to do, and wait to become active.
    waiting: BTreeSet<Arc<str>>,
    check_interval: Duration,
}

#[derive(Debug, Default)]
struct Transfer {
    /// The transfer is cancelled if a claim raises the session's stamp to this.
    floor: u64,
    state: State,
    /// Whether the queue's deliveries go to this transfer.
    is_reading: bool,
    /// The events that have been read and not sent.
    batch: Vec<SessionDelivery>,
    progress: Progress,
    aftermath: Option<Aftermath>,
    /// Whether this broker has known the winner itself, rather than only been told to give way.
    has_known_winner: bool,
    /// The home that got the last offer.
    offered_to: Option<BrokerId>,
    /// The time since which the core has lacked a session that this broker knows.
    unlisted_since: Option<Time>,
}

#[derive(Debug, Default)]
enum State {
    #[default]
    Unconnected,
    Paused(Time),
    Locating(CircuitId),
    Offering(CircuitId),
    Connected(CircuitId),
    /// The events with these sequence numbers await their confirmation.
    Sending(CircuitId, Vec<u64>),
}

/// The events that the winner gets by itself, as far as this broker's cursors show.
#[derive(Debug, Default)]
enum Progress {
    #[default]
    Unoffered,
    /// The winner has the subscriptions, and earlier events that were in flight have arrived by this time.
    Accepted(Time),
    /// The winner gets the events after a sequence number. A source that was behind has a number of its own, or `None`
    /// while it still is.
    Covered { after: u64, by_source: BTreeMap<BrokerId, Option<u64>> },
}

impl Progress {
    fn covers(&self, event: &SessionDelivery) -> bool {
        let Progress::Covered { after, by_source } = self else { return false };
        by_source.get(&event.id.origin).copied().unwrap_or(Some(*after)).is_some_and(|after| event.sequence > after)
    }

    fn is_complete(&self) -> bool {
        matches!(self, Progress::Covered { by_source, .. } if by_source.values().all(Option::is_some))
    }

    /// Records that all sources but the `unread` ones have been read, and that the queue ends with `last`.
    fn advance(&mut self, unread: &BTreeSet<BrokerId>, last: u64, now: Time) {
        match self {
            Progress::Accepted(at) if *at <= now => {
                *self = Progress::Covered { after: last, by_source: unread.iter().map(|it| (*it, None)).collect() };
            }
            Progress::Covered { by_source, .. } => {
                for (_, after) in by_source.iter_mut().filter(|(source, _)| !unread.contains(*source)) {
                    after.get_or_insert(last);
                }
            }
            Progress::Unoffered | Progress::Accepted(_) => {}
        }
    }
}

impl Transfers {
    pub(super) fn contains(&self, name: &str) -> bool {
        self.by_name.contains_key(name)
    }

    pub(super) fn has_circuit(&self, circuit: CircuitId) -> bool {
        self.names.contains_key(&circuit)
    }

    fn set_state(&mut self, name: &Arc<str>, state: State) {
        if let State::Locating(circuit) | State::Offering(circuit) = state {
            self.names.insert(circuit, name.clone());
        }
        if let Some(transfer) = self.by_name.get_mut(name) {
            transfer.state = state;
        }
    }
}

impl Sessions {
    /// Starts the transfer of a superseded session, or ends the pause of one that has started.
    pub(super) fn begin_transfer(&mut self, name: &Arc<str>, floor: u64, lower: &mut Layers) {
        lower.streams.durables.sessions.forget_merges(name);
        let transfer = self.transfers.by_name.entry(name.clone()).or_default();
        transfer.floor = transfer.floor.max(floor);
        let others = lower.streams.journal.directory().places(name);
        transfer.has_known_winner |= others.iter().any(|place| place.standing.stamp >= floor);
        self.resume_transfer(name, lower);
    }

    /// Ends the pause of a session's transfer, if it has one.
    pub(super) fn resume_transfer(&mut self, name: &Arc<str>, lower: &mut Layers) {
        let Some(transfer) = self.transfers.by_name.get_mut(name) else { return };
        if lower.streams.journal.session(name).is_some_and(|session| session.standing.stamp < transfer.floor) {
            lower.streams.durables.sessions.postpone_alarm(name, NEVER, &mut lower.streams.journal, &lower.net.cx);
        }
        if matches!(transfer.state, State::Paused(_)) {
            transfer.state = State::Unconnected;
        }
        self.wake_transfer(name);
        self.check_transfers_soon(lower.net);
    }

    /// Lets a session's transfer continue, if it has one.
    pub(super) fn wake_transfer(&mut self, name: &Arc<str>) {
        if self.transfers.contains(name) {
            self.transfers.waiting.insert(name.clone());
            self.is_touched = true;
        }
    }

    fn check_transfers_soon(&mut self, net: &Network) {
        if std::mem::replace(&mut self.transfers.check_interval, MIN_CHECK_INTERVAL) != MIN_CHECK_INTERVAL {
            self.timers.set(SessionTimer::Transfers, Some(net.cx.now + MIN_CHECK_INTERVAL));
        }
    }

    /// Ends pauses, and notes the sources that have been read.
    pub(super) fn check_transfers(&mut self, lower: &mut Layers) {
        let Transfers { by_name, waiting, check_interval, .. } = &mut self.transfers;
        let unread = lower.streams.unread_sources(lower.net);
        let now = lower.net.cx.now;
        let is_supplied = !lower.net.cx.delays.open.contains_key(&Waiter::Transfers);
        for (name, transfer) in by_name.iter_mut() {
            if let Some((unread, session)) = unread.as_ref().zip(lower.streams.journal.session(name)) {
                transfer.progress.advance(unread, session.last_sequence(), now);
            }
            if let Some(aftermath) = transfer.aftermath.as_mut().filter(|_| unread.is_some()) {
                aftermath.advance(is_supplied, lower.net);
            }
            let is_due = matches!(transfer.state, State::Paused(until) if until <= now);
            if is_due {
                transfer.state = State::Unconnected;
            }
            if is_due || transfer.progress.is_complete() {
                waiting.insert(name.clone());
            }
        }
        if by_name.is_empty() {
            lower.net.cx.delays.open.remove(&Waiter::Transfers);
        }
        *check_interval = MAX_CHECK_INTERVAL.min(2 * *check_interval);
        self.timers.set(SessionTimer::Transfers, (!by_name.is_empty()).then(|| now + *check_interval));
    }

    /// Continues the transfers that have been woken, as far as they may be active.
    pub(super) fn run_transfers(&mut self, lower: &mut Layers) {
        loop {
            let Transfers { active, waiting, .. } = &mut self.transfers;
            let continued = active.iter().find(|name| waiting.contains(*name));
            let Some(name) = continued.or(waiting.first().filter(|_| active.len() < MAX_ACTIVE)).cloned() else {
                return;
            };
            waiting.remove(&name);
            active.insert(name.clone());
            if !self.continue_transfer(&name, lower) {
                self.transfers.active.remove(&name);
            }
        }
    }

    /// Takes the next step of a transfer. Returns whether it then waits for the log or for an answer.
    fn continue_transfer(&mut self, name: &Arc<str>, lower: &mut Layers) -> bool {
        let Some(transfer) = self.transfers.by_name.get(name) else { return false };
        let circuit = match transfer.state {
            State::Paused(_) => return false,
            State::Locating(_) | State::Offering(_) | State::Sending(..) => return true,
            State::Unconnected => None,
            State::Connected(circuit) => Some(circuit),
        };
        if lower.streams.journal.session(name).is_none_or(|session| session.standing.stamp >= transfer.floor) {
            self.end_transfer(name, lower);
            return false;
        }
        if self.home.is_occupied(name) {
            self.interrupt_transfer(name, lower);
            return false;
        }
        let must_offer = matches!(transfer.progress, Progress::Unoffered);
        let is_drained = !must_offer && self.read_batch(name, lower);
        let Some(Transfer { batch, progress, aftermath, .. }) = self.transfers.by_name.get_mut(name) else {
            return false;
        };
        match circuit {
            _ if !must_offer && !is_drained && !is_full(batch) => {}
            _ if !must_offer && batch.is_empty() => {
                if progress.is_complete() && aftermath.as_ref().is_none_or(Aftermath::is_over) {
                    self.end_transfer(name, lower);
                    self.delete_superseded(name, lower);
                }
                return false;
            }
            None => {
                let lock = self.open_circuit(Target::Lock(name.clone()), lower.net);
                self.transfers.set_state(name, State::Locating(lock));
            }
            Some(circuit) => {
                let events = std::mem::take(batch);
                self.transfers.set_state(name, State::Sending(circuit, events.iter().map(|it| it.sequence).collect()));
                self.post(SessionMessage::Request(circuit, Request::Merge { events, is_last: is_drained }), lower.net);
                self.check_transfers_soon(lower.net);
            }
        }
        true
    }

    /// Fills the batch, and removes the events that the winner gets by itself. Returns whether the queue has no more.
    fn read_batch(&mut self, name: &Arc<str>, lower: &mut Layers) -> bool {
        let journal = &mut lower.streams.journal;
        let mut covered = Vec::new();
        let Some(transfer) = self.transfers.by_name.get_mut(name) else { return false };
        if !std::mem::replace(&mut transfer.is_reading, true) {
            lower.streams.durables.sessions.start_delivering(name);
        }
        while !is_full(&transfer.batch)
            && let Some(event) = lower.streams.durables.sessions.next_delivery(name, journal, &mut lower.net.cx)
        {
            let is_owed = transfer.aftermath.as_ref().is_some_and(|it| it.owes(&event, lower.net));
            match event.queued_as() {
                None => {}
                Some(sequence) if transfer.progress.covers(&event) && !is_owed => covered.push(sequence),
                Some(_) => transfer.batch.push(event),
            }
        }
        let is_drained = lower.streams.durables.sessions.has_delivered_all(name, journal);
        self.apply(name, Step::Update, Change { ack: covered, ..Change::default() }, None, lower);
        is_drained
    }

    pub(super) fn on_transfer_response(&mut self, circuit: CircuitId, response: Response, lower: &mut Layers) {
        let Some(name) = self.transfers.names.get(&circuit).cloned() else { return };
        let Some(transfer) = self.transfers.by_name.get_mut(&name) else { return };
        match (&mut transfer.state, response) {
            (State::Locating(_), Response::Granted(findings)) => {
                return self.on_located(&name, circuit, findings, lower);
            }
            (State::Offering(_), Response::Edited { refusal: None, .. }) => {
                if matches!(transfer.progress, Progress::Unoffered) {
                    let accepted = lower.net.cx.now + 2 * lower.net.longest_round_trip();
                    transfer.progress = Progress::Accepted(accepted);
                    let session = lower.streams.journal.session(&name);
                    let waits = session.is_some_and(|it| it.subscriptions > 0 && !it.standing.is_unclaimed());
                    transfer.aftermath = waits.then(|| Aftermath::begin(accepted, lower.net));
                    self.check_transfers_soon(lower.net);
                }
            }
            (State::Sending(_, sent), Response::Edited { refusal: None, .. }) => {
                let change = Change { ack: std::mem::take(sent), ..Change::default() };
                self.apply(&name, Step::Update, change, None, lower);
            }
            _ => return self.pause_transfer(&name, lower),
        }
        self.transfers.set_state(&name, State::Connected(circuit));
        self.wake_transfer(&name);
    }

    /// Adds the sessions that only this broker knows to the findings, as rule 5 says.
    fn add_unlisted_places(&mut self, name: &Arc<str>, findings: &mut Findings, lower: &Layers) {
        let Some(transfer) = self.transfers.by_name.get_mut(name) else { return };
        let mut unlisted = lower.streams.journal.directory().places(name).to_vec();
        unlisted.retain(|place| !place.is_superseded() && findings.places.iter().all(|(it, _)| it.home != place.home));
        let now = lower.net.cx.now;
        let since = transfer.unlisted_since.unwrap_or(now);
        transfer.unlisted_since = (!unlisted.is_empty()).then_some(since);
        if now.since(since) < RETIREMENT_TIME {
            // The offer will show whether its home is reachable.
            findings.places.extend(unlisted.into_iter().map(|place| (place, true)));
        }
    }

    fn on_located(&mut self, name: &Arc<str>, lock: CircuitId, mut findings: Findings, lower: &mut Layers) {
        self.add_unlisted_places(name, &mut findings, lower);
        let own = lower.net.cx.identity.id;
        let journal = &lower.streams.journal;
        let Some(session) = journal.session(name) else { return self.end_transfer(name, lower) };
        let stamp = session.standing.stamp;
        // Only a broker that has known the winner can tell that it has ended. Any other may have yet to hear of it.
        let has_witness = findings.places.iter().any(|(it, _)| it.home == own && it.is_superseded())
            || self.transfers.by_name.get(name).is_some_and(|it| it.has_known_winner);
        let rivals =
            findings.places.iter().filter(|(it, _)| it.home != own && !it.is_superseded() && it.rank() > (stamp, own));
        match rivals.max_by_key(|(place, _)| place.rank()) {
            Some((winner, true)) if winner.standing.is_persistent => {
                let is_new =
                    self.transfers.by_name.get(name).is_some_and(|it| matches!(it.progress, Progress::Unoffered));
                let subscriptions = if is_new { session.subscriptions() } else { Vec::new() };
                let offer = Offer { home: winner.home, name: name.clone(), stamp, subscriptions };
                self.transfers.by_name.entry(name.clone()).and_modify(|it| it.offered_to = Some(winner.home));
                self.transfers.names.remove(&lock);
                self.post(SessionMessage::HangUp(lock), lower.net);
                let circuit = self.open_circuit(Target::Merge(Box::new(offer)), lower.net);
                self.transfers.set_state(name, State::Offering(circuit));
            }
            Some((winner, _)) if !winner.standing.is_persistent => self.abandon_transfer(name, lower),
            // A leaf without a path to the core knows too little to conclude that the winner has ended.
            None if has_witness && findings.is_complete && lower.streams.unread_sources(lower.net).is_some() => {
                self.abandon_transfer(name, lower);
            }
            Some(_) | None => self.pause_transfer(name, lower),
        }
    }

    pub(super) fn on_transfer_closed(&mut self, circuit: CircuitId, reason: &Refusal, lower: &mut Layers) {
        let Some(name) = self.transfers.names.get(&circuit).cloned() else { return };
        if let Some(home) = self.transfers.by_name.get(&name).and_then(|it| it.offered_to)
            && matches!(reason, Refusal::UnknownName { .. })
        {
            lower.streams.journal.set_place(&name, home, None, &mut lower.net.cx);
        }
        match reason.rejection().map(|rejection| rejection.kind) {
            Some(RejectionKind::NotOwner) => self.abandon_transfer(&name, lower),
            _ => self.pause_transfer(&name, lower),
        }
    }

    /// Makes way for a holder, which may change the session's subscriptions.
    pub(super) fn interrupt_transfer(&mut self, name: &Arc<str>, lower: &mut Layers) {
        if let Some(transfer) = self.transfers.by_name.get_mut(name) {
            transfer.progress = Progress::Unoffered;
            self.pause_transfer(name, lower);
            self.check_transfers_soon(lower.net);
        }
    }

    /// Ends a transfer's circuit and its reading, and continues after a delay.
    fn pause_transfer(&mut self, name: &Arc<str>, lower: &mut Layers) {
        let Some(transfer) = self.transfers.by_name.get_mut(name) else { return };
        transfer.batch = Vec::new();
        if std::mem::take(&mut transfer.is_reading) {
            lower.streams.durables.sessions.stop_delivering(name);
        }
        match std::mem::replace(&mut transfer.state, State::Paused(lower.net.cx.now + RETRY_DELAY)) {
            State::Locating(circuit)
            | State::Offering(circuit)
            | State::Connected(circuit)
            | State::Sending(circuit, _) => {
                self.transfers.names.remove(&circuit);
                self.post(SessionMessage::HangUp(circuit), lower.net);
            }
            State::Unconnected | State::Paused(_) => {}
        }
        self.transfers.active.remove(name);
        self.is_touched = true;
    }

    fn end_transfer(&mut self, name: &Arc<str>, lower: &mut Layers) {
        self.pause_transfer(name, lower);
        self.transfers.by_name.remove(name);
    }

    fn abandon_transfer(&mut self, name: &Arc<str>, lower: &mut Layers) {
        // The events of the aftermath belong to the winner. They end with it, which is no loss.
        if let Some(Transfer { progress: Progress::Covered { after, by_source }, .. }) =
            self.transfers.by_name.get(name)
            && let Some(after) = by_source.values().try_fold(*after, |last, it| Some(last.max((*it)?)))
            && let Some(session) = lower.streams.journal.session(name)
        {
            let ack =
                session.queue.iter().map(|(sequence, _)| *sequence).filter(|sequence| *sequence > after).collect();
            self.apply(name, Step::Update, Change { ack, ..Change::default() }, None, lower);
        }
        self.end_transfer(name, lower);
        self.delete_superseded(name, lower);
    }
}

fn is_full(batch: &[SessionDelivery]) -> bool {
    batch.len() >= BATCH_EVENTS || batch.iter().map(|it| it.event.as_bytes().len()).sum::<usize>() >= BATCH_BYTES
}
