//! The side of a session's home: admitting holders, applying their changes, and delivering to them.
//!
//! A change is applied in the order of its arrival. Its response waits until the log has stored it, unless the session
//! would not survive a crash anyway, and until its filters have propagated.

use super::{Layers, RECONNECT_GRACE, SessionTimer, Sessions};
use crate::common::{HeldEvent, ReaderId, Room};
use crate::context::Context;
use crate::durable::check_subscriber_memory;
use crate::envelope::session::{
    Access, Change, CircuitId, DROPS_SECOND_COPIES, Edit, Opening, Request, Response, Then,
};
use crate::journal::{Journal, Session, Step};
use crate::overlay::interest::Requester;
use crate::stream_dispatch::Streams;
use crate::{BrokerId, EventId, Position, Refusal, RejectionKind, SessionCommand};
use enroute_filter::{Event, Filter};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

/// The time that a claim waits for the old holders to release the session, on fast links.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(2);
/// The time that a response waits for filters to propagate, on fast links. Some MQTT clients give up after 10 s.
const PROPAGATION_TIMEOUT: Duration = Duration::from_secs(3);
/// The time that an opening waits for the log, unless it creates a persistent session. A full disk must not lock
/// clients out, or keep them from their queues.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(2);
/// The most events that a holder of a shared session may leave unacknowledged.
const MAX_SHARED_UNACKNOWLEDGED: usize = 32;

#[derive(Debug, Default)]
pub(super) struct Home {
    /// The sessions that have holders or claimants.
    occupied: BTreeMap<Arc<str>, Occupied>,
    names: BTreeMap<CircuitId, Arc<str>>,
    /// The responses that wait for the log, by position and in order.
    commits: BTreeMap<(Position, u64), Pending>,
    /// The responses that wait for filters to propagate.
    propagating: BTreeMap<u64, Pending>,
    last_pending: u64,
    /// The edits that wait for the backlogs of durable subscriptions.
    adoptions: Vec<(CircuitId, u64, Box<Edit>)>,
}

#[derive(Debug, Default)]
struct Occupied {
    holders: VecDeque<Attachment>,
    claimants: VecDeque<(CircuitId, Opening)>,
    /// Whether the holders have been notified of the first claimant.
    is_handing_over: bool,
    /// The last position that a response about this name has waited for.
    awaited: Position,
}

/// A holder, as its home sees it.
#[derive(Debug)]
struct Attachment {
    circuit: CircuitId,
    access: Access,
    /// Whether it has been sent the response to its opening.
    is_open: bool,
    /// Whether a deletion by it means that the session has expired. A gateway does that as a maintainer, or first thing
    /// after it has resumed a session that was due.
    may_expire: bool,
    /// The sizes of the deliveries that its application has not taken, and their sum.
    untaken: VecDeque<usize>,
    untaken_bytes: usize,
    /// The room of a holder at this broker in the memory of all readers, and the events on their way to it.
    room: Room,
    in_transit: VecDeque<HeldEvent>,
    /// The unacknowledged deliveries to a holder of a shared session.
    unacknowledged: BTreeSet<u64>,
}

#[derive(Debug)]
struct Pending {
    circuit: CircuitId,
    response: Response,
    /// A filter that covers the new subscriptions, if there are any.
    filter: Option<Arc<Filter>>,
}

fn is_shared(access: Access) -> bool {
    matches!(access, Access::Create { is_shared: true } | Access::Resume { is_shared: true })
}

/// Whether a holder with this access evicts no other holder and gets no deliveries.
fn is_housekeeping(access: Access) -> bool {
    matches!(access, Access::Maintain | Access::Import)
}

pub(super) fn new_filters(change: &Change) -> Option<Arc<Filter>> {
    let mut filters = change.put.iter().filter_map(|(_, value)| value.filter.as_ref());
    let first = filters.next()?;
    Some(filters.next().map_or_else(|| first.clone(), |_| Arc::new(Filter::always())))
}

impl Attachment {
    fn new(circuit: CircuitId, access: Access, may_expire: bool) -> Attachment {
        Attachment {
            circuit,
            access,
            is_open: false,
            may_expire,
            untaken: VecDeque::new(),
            untaken_bytes: 0,
            room: Room::Open,
            in_transit: VecDeque::new(),
            unacknowledged: BTreeSet::new(),
        }
    }

    fn has_room(&self) -> bool {
        let window = if is_shared(self.access) { SessionCommand::SHARED_WINDOW } else { SessionCommand::WINDOW };
        self.is_open
            && self.room == Room::Open
            && !is_housekeeping(self.access)
            && self.unacknowledged.len() < MAX_SHARED_UNACKNOWLEDGED
            && self.untaken.len() < window as usize
            && self.untaken_bytes < SessionCommand::WINDOW_BYTES
    }
}

impl Home {
    pub(super) fn holder_of(&self, name: &str) -> Option<BrokerId> {
        let holder = self.occupied.get(name)?.holders.iter().find(|holder| !is_housekeeping(holder.access))?;
        Some(holder.circuit.opener)
    }

    /// Whether a session has a holder or a claimant.
    pub(super) fn is_occupied(&self, name: &str) -> bool {
        self.occupied.contains_key(name)
    }

    pub(super) fn has_commits(&self, journal: &Journal) -> bool {
        let is_over = |at: Position| at <= journal.last_stored() || journal.log_failure().is_some();
        self.commits.first_key_value().is_some_and(|((at, _), _)| is_over(*at))
    }

    /// The counted copy of the next event for a holder, if this broker is its home and has a limit.
    pub(super) fn take_in_transit(&mut self, circuit: CircuitId, id: EventId) -> Option<HeldEvent> {
        self.attachment(circuit)?.1.in_transit.pop_front().filter(|held| held.id() == Some(id))
    }

    fn attachment(&mut self, circuit: CircuitId) -> Option<(Arc<str>, &mut Attachment)> {
        let name = self.names.get(&circuit)?;
        let holder = self.occupied.get_mut(name)?.holders.iter_mut().find(|holder| holder.circuit == circuit)?;
        Some((name.clone(), holder))
    }
}

/// Admitting and removing holders.
impl Sessions {
    pub(super) fn on_opening(&mut self, circuit: CircuitId, opening: Opening, lower: &mut Layers) {
        let name = opening.name.clone();
        self.home.names.insert(circuit, name.clone());
        self.home.occupied.entry(name.clone()).or_default().claimants.push_back((circuit, opening));
        self.admit_claimants(&name, lower);
    }

    /// Admits the claimants that need not wait for holders, and asks the holders to leave for the next one.
    pub(super) fn admit_claimants(&mut self, name: &Arc<str>, lower: &mut Layers) {
        while let Some(occupied) = self.home.occupied.get_mut(name) {
            let Some(&(circuit, Opening { access, .. })) = occupied.claimants.front() else {
                // Most sessions keep their one holder for a long time.
                occupied.claimants.shrink_to_fit();
                if occupied.holders.len() == 1 {
                    occupied.holders.shrink_to_fit();
                } else if occupied.holders.is_empty() {
                    self.home.occupied.remove(name);
                }
                return;
            };
            let joins = |holder: &Attachment| is_shared(holder.access) && access == Access::Resume { is_shared: true };
            let is_free = occupied.holders.iter().all(joins);
            if !is_free && !is_housekeeping(access) {
                if !std::mem::replace(&mut occupied.is_handing_over, true) {
                    let is_clean = !matches!(access, Access::Resume { .. });
                    for holder in occupied.holders.iter().map(|holder| holder.circuit).collect::<Vec<_>>() {
                        self.symptoms.note_eviction(name, [holder.opener, circuit.opener], lower.net.cx.now);
                        self.respond(holder, Response::TakenOver { is_clean }, lower.net);
                    }
                    let timeout = HANDOVER_TIMEOUT + 2 * lower.net.longest_round_trip();
                    self.timers.set(SessionTimer::Handover(circuit), Some(lower.net.cx.now + timeout));
                }
                return;
            }
            occupied.is_handing_over = false;
            let Some((_, opening)) = occupied.claimants.pop_front() else { return };
            self.timers.set(SessionTimer::Handover(circuit), None);
            let in_use = || RejectionKind::InUse.refusal(format_args!("the session '{name}' has a holder"));
            if let Err(refusal) = if is_free { self.admit(circuit, opening, lower) } else { Err(in_use()) } {
                self.home.names.remove(&circuit);
                self.close(circuit, refusal, lower.net);
            }
        }
    }

    fn admit(&mut self, circuit: CircuitId, opening: Opening, lower: &mut Layers) -> Result<(), Refusal> {
        let Opening { name, access, stamp, edit, .. } = opening;
        let (journal, cx) = (&mut lower.streams.journal, &mut lower.net.cx);
        let session = journal.session(&name);
        let snapshot = journal.session_snapshot(&name, cx);
        let standing = session.map(|session| session.standing);
        let is_expected = match access {
            Access::Create { .. } => standing.is_none(),
            Access::Resume { is_shared } => standing.is_some_and(|it| is_shared || it.is_persistent),
            Access::Maintain => standing.is_some(),
            Access::Import | Access::End => true,
        };
        if !is_expected {
            self.announce(&name, lower);
            return Err(Refusal::UnknownName { name });
        }
        let is_kept = Session::is_kept_after(session, &edit.change);
        let is_due = |it: &Session| it.alarm.is_some_and(|alarm| alarm <= journal.idle_time(it, cx));
        let may_expire = access == Access::Maintain || session.is_some_and(is_due);
        if matches!(access, Access::Create { .. }) && edit.change.is_persistent == Some(true) {
            check_subscriber_memory("stored sessions", cx)?;
        }
        if access != Access::End {
            lower.streams.durables.check_edit(&name, &edit, journal, cx)?;
        }
        let needs_log = edit.change.is_persistent.or(standing.map(|it| it.is_persistent)) == Some(true);
        if let Some(failure) = journal.log_failure().filter(|_| needs_log && access != Access::End) {
            return Err(failure);
        }
        let step = match access {
            Access::End if standing.is_none() => None,
            Access::End => Some(Step::Delete),
            Access::Maintain => Some(Step::Update),
            Access::Import => Some(Step::Claim { stamp: standing.map_or(0, |it| it.stamp) }),
            _ => Some(Step::Claim { stamp: stamp.max(standing.map_or(0, |it| it.stamp.saturating_add(1))) }),
        };
        let filter = new_filters(&edit.change);
        self.interrupt_transfer(&name, lower);
        if access == Access::End {
            self.home.names.remove(&circuit);
        } else if let Some(occupied) = self.home.occupied.get_mut(&name) {
            occupied.holders.push_back(Attachment::new(circuit, access, may_expire));
        }
        if let Some(step) = step {
            self.apply(&name, step, edit.change, None, lower);
        }
        if access != Access::End && !is_housekeeping(access) {
            lower.streams.durables.sessions.start_delivering(&name);
        }
        // A deposed leader does not know the sessions of its successor, so even a clean start has to wait for the log.
        let is_fenced = lower.streams.journal.is_fenced(&lower.net.cx);
        let pending = Pending { circuit, response: Response::Opened(snapshot), filter };
        self.respond_later(&name, pending, is_kept || is_fenced, lower);
        if !is_fenced && (!needs_log || matches!(access, Access::End | Access::Resume { is_shared: false })) {
            self.limit_wait_for_log(&name, lower);
        }
        Ok(())
    }

    /// Lets the latest response about a name go after [`COMMIT_TIMEOUT`], even if the log has not caught up.
    fn limit_wait_for_log(&mut self, name: &str, lower: &Layers) {
        let awaited = self.home.occupied.get(name).map(|occupied| occupied.awaited);
        if let Some(at) = awaited.filter(|at| *at > lower.streams.journal.last_stored()) {
            self.timers.set(SessionTimer::Commit(at, self.home.last_pending), Some(lower.net.cx.now + COMMIT_TIMEOUT));
        }
    }

    pub(super) fn on_commit_due(&mut self, at: Position, number: u64) {
        if let Some(pending) = self.home.commits.remove(&(at, number)) {
            self.home.commits.insert((Position::default(), number), pending);
        }
    }

    /// Changes a session, and announces that if other brokers have to know.
    pub(super) fn apply(
        &mut self,
        name: &Arc<str>,
        step: Step,
        change: Change,
        event: Option<Event>,
        lower: &mut Layers,
    ) {
        if step == Step::Update && change == Change::default() && event.is_none() {
            return;
        }
        let before = lower.streams.journal.session(name).map(|session| session.standing);
        lower.streams.change_session(name, step, change, event, lower.local, lower.net);
        if before != lower.streams.journal.session(name).map(|session| session.standing) {
            self.announce(name, lower);
        }
    }

    /// Removes a holder, and returns the step that records it. The holder has passed on the events up to `sent`.
    fn detach(&mut self, name: &Arc<str>, circuit: CircuitId, sent: Option<u64>, lower: &mut Layers) -> Step {
        self.home.names.remove(&circuit);
        let Some(Occupied { holders, .. }) = self.home.occupied.get_mut(name) else { return Step::Update };
        let index = holders.iter().position(|holder| holder.circuit == circuit);
        let holder = index.and_then(|index| holders.remove(index)).filter(|it| it.access != Access::Maintain);
        let Some(holder) = holder else { return Step::Update };
        if !holders.is_empty() {
            lower.streams.durables.sessions.return_deliveries(name, holder.unacknowledged);
            return Step::Update;
        }
        let delivered = lower.streams.durables.sessions.stop_delivering(name);
        let sent = sent.filter(|_| !is_shared(holder.access)).map_or(delivered, |sent| sent.min(delivered));
        Step::Release { at: lower.streams.journal.session_clock(&lower.net.cx), sent }
    }

    /// Removes a holder that has not released the session.
    fn lose_holder(&mut self, name: &Arc<str>, circuit: CircuitId, lower: &mut Layers) {
        let step = self.detach(name, circuit, None, lower);
        if step != Step::Update {
            self.apply(name, step, Change::default(), None, lower);
            lower.streams.durables.sessions.postpone_alarm(
                name,
                RECONNECT_GRACE,
                &mut lower.streams.journal,
                &lower.net.cx,
            );
        }
    }

    /// Takes a session from all its holders.
    pub(super) fn evict_holders(&mut self, name: &Arc<str>, reason: &Refusal, lower: &mut Layers) {
        while let Some(holder) = self.home.occupied.get(name).and_then(|occupied| occupied.holders.front()) {
            let circuit = holder.circuit;
            self.lose_holder(name, circuit, lower);
            self.close(circuit, reason.clone(), lower.net);
        }
    }

    pub(super) fn on_handover_due(&mut self, claimant: CircuitId, lower: &mut Layers) {
        if let Some(name) = self.home.names.get(&claimant).cloned() {
            self.evict_holders(&name, &Refusal::TakenOver { name: name.clone() }, lower);
            self.admit_claimants(&name, lower);
        }
    }

    /// Handles the end of the circuit of a holder or claimant.
    pub(super) fn on_holder_gone(&mut self, circuit: CircuitId, lower: &mut Layers) {
        self.end_intake(circuit, lower);
        let Some(name) = self.home.names.get(&circuit).cloned() else { return };
        if let Some(occupied) = self.home.occupied.get_mut(&name) {
            occupied.is_handing_over &= occupied.claimants.front().is_some_and(|(first, _)| *first != circuit);
            occupied.claimants.retain(|(claimant, _)| *claimant != circuit);
        }
        self.timers.set(SessionTimer::Handover(circuit), None);
        self.lose_holder(&name, circuit, lower);
        self.admit_claimants(&name, lower);
    }

    /// Ends a session whose stamp is below `floor`, after a transfer if it is persistent. Its holder gets no time to
    /// publish a will, because the client has connected elsewhere since.
    pub(super) fn end_superseded(&mut self, name: &Arc<str>, floor: u64, lower: &mut Layers) {
        let Some(standing) = lower.streams.journal.session(name).map(|it| it.standing).filter(|it| it.stamp < floor)
        else {
            return;
        };
        if !standing.is_persistent {
            return self.delete_superseded(name, lower);
        }
        // An import is completed first, so that all its backlogs are transferred.
        let holder = self.home.occupied.get(name).and_then(|occupied| occupied.holders.front());
        if holder.is_none_or(|holder| holder.access != Access::Import) {
            self.vacate(name, lower);
        }
        self.begin_transfer(name, floor, lower);
    }

    /// Deletes a superseded session, and counts the events that are still in its queue as lost.
    pub(super) fn delete_superseded(&mut self, name: &Arc<str>, lower: &mut Layers) {
        let journal = &mut lower.streams.journal;
        let Some(backlog) = journal.session(name).map(Session::backlog) else { return };
        let cause = "its client has started another session while this one was unreachable";
        lower.streams.durables.sessions.losses.note_drop(name, backlog, cause, &mut lower.net.cx);
        self.apply(name, Step::Delete, Change::default(), None, lower);
        self.vacate(name, lower);
    }

    /// Removes the holders and the claimants of a superseded session.
    fn vacate(&mut self, name: &Arc<str>, lower: &mut Layers) {
        self.evict_holders(name, &Refusal::TakenOver { name: name.clone() }, lower);
        // Claimants that waited for the holders find the session gone, and start again.
        for (circuit, _) in self.home.occupied.remove(name).unwrap_or_default().claimants {
            self.home.names.remove(&circuit);
            self.close(circuit, Refusal::UnknownName { name: name.clone() }, lower.net);
        }
    }
}

/// Changes and deliveries.
impl Sessions {
    pub(super) fn on_holder_request(&mut self, circuit: CircuitId, request: Request, lower: &mut Layers) {
        match request {
            Request::Credit(count) => {
                let Some((name, holder)) = self.home.attachment(circuit) else { return };
                let taken = holder.untaken.drain(..holder.untaken.len().min(count as usize));
                holder.untaken_bytes -= taken.sum::<usize>();
                lower.streams.durables.sessions.wake_session(&name);
            }
            Request::Merge { events, is_last } => self.on_batch(circuit, events, is_last, lower),
            Request::Edit { number, then, edit } => {
                let adopted = edit.adopt.clone();
                if let Err(refusal) = self.edit(circuit, number, then, edit, lower) {
                    lower.streams.durables.abandon_adoption(&adopted);
                    self.respond(circuit, Response::Edited { number, refusal: Some(Box::new(refusal)) }, lower.net);
                }
            }
        }
    }

    fn edit(
        &mut self,
        circuit: CircuitId,
        number: u64,
        then: Then,
        edit: Box<Edit>,
        lower: &mut Layers,
    ) -> Result<(), Refusal> {
        let (name, holder) = self.home.attachment(circuit).ok_or(Refusal::TakenOver { name: Arc::default() })?;
        let journal = &mut lower.streams.journal;
        let may_expire = holder.may_expire;
        holder.may_expire &= holder.access == Access::Maintain;
        lower.streams.durables.check_edit(&name, &edit, journal, &mut lower.net.cx)?;
        if !is_housekeeping(holder.access) {
            lower.streams.durables.check_edit_memory(&name, &edit, then, journal, &lower.net.cx)?;
        }
        let session = journal.session(&name);
        let is_kept = session.is_some_and(Session::is_kept) || Session::is_kept_after(session, &edit.change);
        // A failed log has no unstored entries, so the response would not wait and would confirm what a restart loses.
        let is_persistent = session.is_some_and(|it| it.standing.is_persistent);
        let subscribes = is_persistent && edit.change.put.iter().any(|(_, value)| value.filter.is_some());
        if let Some(failure) = journal.log_failure().filter(|_| subscribes || !edit.adopt.is_empty()) {
            return Err(failure);
        }
        let step = match then {
            Then::Keep if edit.adopt.is_empty() => Step::Update,
            Then::Keep if lower.streams.collect_backlogs(&edit.adopt, lower.net) => {
                lower.streams.adopt(&edit.adopt, lower.net)?
            }
            Then::Keep => {
                self.home.adoptions.push((circuit, number, edit));
                return Ok(());
            }
            _ if !edit.adopt.is_empty() => {
                return Err(RejectionKind::InvalidArgument.refusal("only an update can adopt"));
            }
            Then::Release => self.detach(&name, circuit, edit.sent, lower),
            Then::Delete => {
                if may_expire {
                    let streams = &mut *lower.streams;
                    let is_cut_short = edit.change.alarm.is_some();
                    streams.durables.sessions.note_session_expiry(
                        &name,
                        is_cut_short,
                        &streams.journal,
                        &mut lower.net.cx,
                    );
                }
                self.detach(&name, circuit, None, lower);
                Step::Delete
            }
        };
        let Edit { change, publish, .. } = *edit;
        for holder in self.home.occupied.get_mut(&name).into_iter().flat_map(|occupied| &mut occupied.holders) {
            for sequence in &change.ack {
                if holder.unacknowledged.remove(sequence) {
                    lower.streams.durables.sessions.wake_session(&name);
                }
            }
        }
        let filter = new_filters(&change);
        let needs_log = is_kept || publish.is_some();
        self.apply(&name, step, change, publish, lower);
        let response = Response::Edited { number, refusal: None };
        self.respond_later(&name, Pending { circuit, response, filter }, needs_log, lower);
        if then == Then::Delete {
            self.evict_holders(&name, &Refusal::TakenOver { name: name.clone() }, lower);
        }
        if then != Then::Keep {
            self.admit_claimants(&name, lower);
            self.resume_transfer(&name, lower);
        }
        Ok(())
    }

    /// Sends a response after the earlier ones about the name, and if `needs_log` after all entries so far are stored.
    fn respond_later(&mut self, name: &str, pending: Pending, needs_log: bool, lower: &mut Layers) {
        let Some(occupied) = self.home.occupied.get_mut(name) else { return };
        if needs_log {
            let journal = &mut lower.streams.journal;
            occupied.awaited = journal.fence(&mut lower.net.cx).unwrap_or(journal.last_appended());
        }
        self.home.last_pending += 1;
        self.home.commits.insert((occupied.awaited, self.home.last_pending), pending);
    }

    /// Confirms a step of a transfer when all entries so far are stored, and the filter has propagated.
    pub(super) fn confirm_when_stored(&mut self, circuit: CircuitId, filter: Option<Arc<Filter>>, lower: &mut Layers) {
        let journal = &mut lower.streams.journal;
        let at = journal.fence(&mut lower.net.cx).unwrap_or(journal.last_appended());
        self.home.last_pending += 1;
        let response = Response::Edited { number: DROPS_SECOND_COPIES, refusal: None };
        self.home.commits.insert((at, self.home.last_pending), Pending { circuit, response, filter });
    }

    /// Sends the responses whose entries are stored, continues adoptions, and delivers events.
    pub(super) fn serve_holders(&mut self, lower: &mut Layers) {
        while self.home.has_commits(&lower.streams.journal)
            && let Some(((at, number), mut pending)) = self.home.commits.pop_first()
        {
            self.timers.set(SessionTimer::Commit(at, number), None);
            let (journal, net) = (&lower.streams.journal, &mut *lower.net);
            if let Some(failure) = journal.log_failure().filter(|_| at > journal.last_stored()) {
                self.close(pending.circuit, failure, net);
                self.on_holder_gone(pending.circuit, lower);
            } else if let Some(filter) = pending.filter.take() {
                let timeout = PROPAGATION_TIMEOUT + 2 * net.longest_round_trip();
                self.timers.set(SessionTimer::Propagation(number), Some(net.cx.now + timeout));
                self.home.propagating.insert(number, pending);
                net.interest.await_propagation(Requester::Session(number), filter, &net.router, &mut net.cx);
            } else {
                self.send_pending(pending, lower);
            }
        }
        if lower.streams.durables.take_adoption_news() {
            for (circuit, number, edit) in std::mem::take(&mut self.home.adoptions) {
                self.on_holder_request(circuit, Request::Edit { number, then: Then::Keep, edit }, lower);
            }
        }
        while let Some(name) = lower.streams.durables.sessions.take_ready_session() {
            self.take_in(&name, lower);
            self.deliver(&name, lower);
            self.wake_transfer(&name);
        }
    }

    /// Sends the responses whose filters have propagated.
    pub(super) fn take_confirmations(&mut self, lower: &mut Layers) {
        for number in std::mem::take(&mut lower.net.cx.queues.sessions) {
            self.end_propagation(number, lower);
        }
    }

    pub(super) fn end_propagation(&mut self, number: u64, lower: &mut Layers) {
        self.timers.set(SessionTimer::Propagation(number), None);
        if let Some(pending) = self.home.propagating.remove(&number) {
            self.send_pending(pending, lower);
        }
    }

    fn send_pending(&mut self, Pending { circuit, response, .. }: Pending, lower: &mut Layers) {
        if matches!(response, Response::Opened(_))
            && let Some((name, holder)) = self.home.attachment(circuit)
        {
            holder.is_open = true;
            lower.streams.durables.sessions.wake_session(&name);
        }
        self.respond(circuit, response, lower.net);
    }

    /// Delivers a session's events while a holder has room. The holders of a shared session take turns.
    fn deliver(&mut self, name: &Arc<str>, lower: &mut Layers) {
        while let Some(Occupied { holders, is_handing_over: false, .. }) = self.home.occupied.get_mut(name)
            && let Some(index) = holders.iter().position(Attachment::has_room)
            && let Some(delivery) =
                lower.streams.durables.sessions.next_delivery(name, &mut lower.streams.journal, &mut lower.net.cx)
        {
            let holder = &mut holders[index];
            let bytes = delivery.event.as_bytes().len();
            holder.untaken.push_back(bytes);
            holder.untaken_bytes += bytes;
            if is_shared(holder.access) && delivery.queued_as().is_some() {
                holder.unacknowledged.insert(delivery.sequence);
            }
            let circuit = holder.circuit;
            let cx = &mut lower.net.cx;
            if circuit.opener == cx.identity.id
                && let Some((held, room)) =
                    cx.reader_memory.hold(ReaderId::Session(circuit.number), delivery.id, delivery.event.as_bytes())
            {
                holder.room = room;
                holder.in_transit.push_back(held);
            }
            holders.rotate_left(index + 1);
            self.respond(circuit, Response::Deliver(delivery), lower.net);
        }
    }

    /// Continues the deliveries to a holder at this broker that has waited for memory.
    pub(crate) fn reopen_holder(&mut self, number: Position, streams: &mut Streams, cx: &Context) {
        if let Some((name, holder)) = self.home.attachment(CircuitId { opener: cx.identity.id, number }) {
            holder.room = Room::Open;
            streams.durables.sessions.wake_session(&name);
        }
    }
}
