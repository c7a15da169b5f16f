//! The side of a client: claiming a session, and then passing its commands and deliveries on.

use super::circuits::home_unreachable;
use super::locks::lock_timeout;
use super::{Layers, PeerKind, SessionTimer, Sessions};
use crate::context::Context;
use crate::envelope::reserved::CLEAN_START_KEY;
use crate::envelope::session::{
    Access, Change, CircuitId, Edit, Findings, Opening, Place, Request, Response, SessionDelivery, SessionMessage,
    SessionValue, Snapshot, Standing, Target, Then,
};
use crate::output::Output;
use crate::overlay::interest::Network;
use crate::session_delivery::REDELIVERY;
use crate::{
    BrokerId, ClientId, Delivery, OpenMode, OpenSession, Position, Refusal, RejectionKind, Reply, RequestId,
    SessionChange, SessionCommand, SessionEntry, SessionNotice, SessionState, Time,
};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// A claim fails after this time on fast links.
const CLAIM_TIMEOUT: Duration = Duration::from_secs(10);
/// The delay before a claim is tried again. It doubles up to the second value.
const FIRST_RETRY_DELAY: Duration = Duration::from_millis(25);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(1);
/// The time that a claim waits for its lock beyond the lock's own timeout. It then decides on what it knows.
const LOCK_MARGIN: Duration = Duration::from_secs(2);
/// The most sessions that the clients of a broker hold or claim.
const MAX_HANDLES: usize = 1_000_000;

/// A client, and the number that it has chosen for a session.
pub(super) type Handle = (ClientId, u64);

#[derive(Debug, Default)]
pub(super) struct Holders {
    by_handle: BTreeMap<Handle, Holder>,
    by_circuit: BTreeMap<CircuitId, Handle>,
}

#[derive(Debug)]
struct Holder {
    name: Arc<str>,
    /// `None` once the session is open.
    claim: Option<Box<Claim>>,
    /// The circuit to the session's home.
    circuit: Option<CircuitId>,
    /// The requests without a reply, each with whether it gives the session up.
    requests: BTreeMap<u64, bool>,
    /// Whether the handle ends when all requests have their replies.
    is_released: bool,
}

#[derive(Debug)]
struct Claim {
    request: RequestId,
    mode: OpenMode,
    fresh_if_unreachable: bool,
    edit: Edit,
    stamp: u64,
    deadline: Time,
    retry_delay: Duration,
    lock: Option<CircuitId>,
    /// The circuits that end older sessions.
    ending: BTreeSet<CircuitId>,
    /// The values of a session that the claim has ended.
    ended_values: Vec<(Arc<str>, Bytes)>,
    /// The home at which the session is being opened.
    opening: Option<BrokerId>,
    /// Whether the claim gives up the queues of earlier sessions.
    is_clean: bool,
    /// The home that the claim waits for.
    missing_home: Option<BrokerId>,
}

pub(super) fn notify(client: ClientId, notice: SessionNotice, cx: &mut Context) {
    cx.reply(client, RequestId(0), Reply::SessionNotice(notice));
}

fn is_housekeeping(mode: OpenMode) -> bool {
    matches!(mode, OpenMode::Maintain | OpenMode::Import)
}

fn edit_of(change: SessionChange, cx: &Context) -> Edit {
    let SessionChange { put, remove, ack, publish, is_persistent, alarm, max_queued, sent, adopt, .. } = change;
    let value = |SessionEntry { value, filter, is_queued, .. }| SessionValue {
        bytes: value,
        filter: filter.map(Arc::new),
        is_queued,
    };
    let put = put.into_iter().map(|(key, entry)| (key, value(entry))).collect();
    let max_subscriptions = change.max_subscriptions;
    Edit {
        change: Change { put, remove, ack, is_persistent, alarm, max_queued },
        publish: publish.map(|event| cx.wall_clock.correct(event, cx.now)),
        sent,
        adopt,
        max_subscriptions,
    }
}

/// Commands of clients.
impl Sessions {
    pub(super) fn on_session_command(
        &mut self,
        handle: Handle,
        request: RequestId,
        command: SessionCommand,
        net: &mut Network,
    ) -> Result<(), Refusal> {
        let (then, change) = match command {
            SessionCommand::Open { name, options, clock_ms } => {
                return self.begin_claim(handle, request, name, options, clock_ms, net);
            }
            SessionCommand::Credit(count) => {
                if let Some(circuit) = self.holders.by_handle.get(&handle).and_then(|holder| holder.circuit) {
                    self.post(SessionMessage::Request(circuit, Request::Credit(count)), net);
                }
                net.cx.reply(handle.0, request, Reply::Stored);
                return Ok(());
            }
            SessionCommand::Update(change) => (Then::Keep, change),
            SessionCommand::Release(change) => (Then::Release, change),
            SessionCommand::Delete(change) => (Then::Delete, change),
            _ => return Err(RejectionKind::Unsupported.refusal("this broker does not support the command")),
        };
        let edit = edit_of(change, &net.cx);
        let is_plain_release = then == Then::Release && edit == Edit::default();
        match self.holders.by_handle.get_mut(&handle) {
            Some(holder) if is_plain_release && holder.requests.values().any(|is_last| *is_last) => {
                holder.is_released = true;
            }
            Some(Holder { claim: None, circuit: Some(circuit), requests, is_released: false, .. }) => {
                requests.insert(request.0, then != Then::Keep);
                let edit = Request::Edit { number: request.0, then, edit: Box::new(edit) };
                let message = SessionMessage::Request(*circuit, edit);
                self.post(message, net);
                return Ok(());
            }
            Some(Holder { claim: Some(_), .. }) if is_plain_release => {
                self.end_handle(handle, RejectionKind::InvalidArgument.refusal("the claim was withdrawn"), net);
            }
            _ if is_plain_release => {}
            holder => return Err(Refusal::TakenOver { name: holder.map(|it| it.name.clone()).unwrap_or_default() }),
        }
        net.cx.reply(handle.0, request, Reply::Stored);
        Ok(())
    }

    fn begin_claim(
        &mut self,
        handle: Handle,
        request: RequestId,
        name: Arc<str>,
        options: OpenSession,
        clock_ms: u64,
        net: &mut Network,
    ) -> Result<(), Refusal> {
        let OpenSession { mode, fresh_if_unreachable, change, .. } = options;
        let edit = edit_of(change, &net.cx);
        if self.holders.by_handle.contains_key(&handle) || edit.publish.is_some() || !edit.adopt.is_empty() {
            let message = "opening a session needs an unused handle, and can neither publish nor adopt";
            return Err(RejectionKind::InvalidArgument.refusal(message));
        }
        if self.holders.by_handle.len() >= MAX_HANDLES {
            return Err(Refusal::Limit { what: "open sessions of this broker".into(), limit: MAX_HANDLES as u64 });
        }
        let deadline = net.cx.now + CLAIM_TIMEOUT + 12 * net.longest_round_trip();
        let claim = Claim {
            request,
            mode,
            fresh_if_unreachable,
            edit,
            // The limit leaves room above any stamp that a wrong clock gives.
            stamp: Standing::stamp_at(clock_ms),
            deadline,
            retry_delay: FIRST_RETRY_DELAY,
            lock: None,
            ending: BTreeSet::new(),
            ended_values: Vec::new(),
            opening: None,
            is_clean: false,
            missing_home: None,
        };
        let claim = Some(Box::new(claim));
        let holder = Holder { name, claim, circuit: None, requests: BTreeMap::new(), is_released: false };
        self.holders.by_handle.insert(handle, holder);
        self.timers.set(SessionTimer::ClaimDeadline(handle), Some(deadline));
        match mode {
            OpenMode::Import => self.open_session(handle, net.cx.identity.id, Access::Import, net),
            _ => self.request_lock(handle, net),
        }
        Ok(())
    }

    pub(super) fn drop_handles_of(&mut self, client: ClientId, net: &Network) {
        let handles = self.holders.by_handle.range((client, 0)..=(client, u64::MAX));
        for handle in handles.map(|(handle, _)| *handle).collect::<Vec<_>>() {
            self.remove_handle(handle, net);
        }
    }

    fn remove_handle(&mut self, handle: Handle, net: &Network) -> Option<Holder> {
        self.hang_up_all(handle, net);
        self.timers.set(SessionTimer::ClaimStep(handle), None);
        self.timers.set(SessionTimer::ClaimDeadline(handle), None);
        self.holders.by_handle.remove(&handle)
    }

    /// Removes a handle, and tells its client why.
    fn end_handle(&mut self, handle: Handle, reason: Refusal, net: &mut Network) {
        let Some(holder) = self.remove_handle(handle, net) else { return };
        for request in holder.requests.into_keys() {
            net.cx.refuse(handle.0, RequestId(request), reason.clone());
        }
        match holder.claim {
            Some(claim) => net.cx.refuse(handle.0, claim.request, reason),
            None => notify(handle.0, SessionNotice::Ended { handle: handle.1, reason }, &mut net.cx),
        }
    }

    fn hang_up_all(&mut self, handle: Handle, net: &Network) {
        let Some(holder) = self.holders.by_handle.get_mut(&handle) else { return };
        let mut circuits = Vec::from_iter(holder.circuit.take());
        if let Some(claim) = &mut holder.claim {
            circuits.extend(std::mem::take(&mut claim.ending));
            circuits.extend(claim.lock.take());
            claim.opening = None;
        }
        for circuit in circuits {
            self.hang_up(circuit, net);
        }
    }

    fn hang_up(&mut self, circuit: CircuitId, net: &Network) {
        self.holders.by_circuit.remove(&circuit);
        self.post(SessionMessage::HangUp(circuit), net);
    }
}

/// The steps of a claim.
impl Sessions {
    fn claim(&mut self, handle: Handle) -> Option<(Arc<str>, &mut Claim)> {
        let holder = self.holders.by_handle.get_mut(&handle)?;
        Some((holder.name.clone(), holder.claim.as_deref_mut()?))
    }

    fn open_for(&mut self, handle: Handle, target: Target, net: &Network) -> CircuitId {
        let circuit = self.open_circuit(target, net);
        self.holders.by_circuit.insert(circuit, handle);
        circuit
    }

    fn request_lock(&mut self, handle: Handle, net: &Network) {
        let Some((name, _)) = self.claim(handle) else { return };
        let lock = self.open_for(handle, Target::Lock(name), net);
        if let Some((_, claim)) = self.claim(handle) {
            claim.lock = Some(lock);
        }
        self.timers.set(SessionTimer::ClaimStep(handle), Some(net.cx.now + lock_timeout(net) + LOCK_MARGIN));
    }

    /// Gives the lock back, and starts again after a pause.
    fn retry_claim(&mut self, handle: Handle, net: &Network) {
        self.hang_up_all(handle, net);
        let Some((_, claim)) = self.claim(handle) else { return };
        let next = net.cx.now + claim.retry_delay.max(net.longest_round_trip());
        claim.retry_delay = MAX_RETRY_DELAY.min(2 * claim.retry_delay);
        let next = Some(next).filter(|next| *next < claim.deadline);
        self.timers.set(SessionTimer::ClaimStep(handle), next);
    }

    pub(super) fn on_claim_step_due(&mut self, handle: Handle, lower: &mut Layers) {
        let Some((name, claim)) = self.claim(handle) else { return };
        let Some(lock) = claim.lock.take() else { return self.request_lock(handle, lower.net) };
        if !is_housekeeping(claim.mode) {
            self.symptoms.note_delay(&name, &lower.net.cx);
        }
        // The uplink has probably failed silently. A site's own sessions and clean starts must keep working then.
        self.hang_up(lock, lower.net);
        self.decide(handle, Findings { places: self.find_places(&name, &[], lower), is_complete: false }, lower);
    }

    pub(super) fn on_claim_deadline(&mut self, handle: Handle, net: &mut Network) {
        let Some((name, claim)) = self.claim(handle) else { return };
        let home = claim.missing_home.or(claim.opening);
        if home.is_none() && !is_housekeeping(claim.mode) {
            self.symptoms.note_delay(&name, &net.cx);
        }
        let message = match home {
            Some(home) if home == net.cx.identity.id => format!("the session '{name}' could not be stored in time"),
            Some(home) => format!("the session '{name}' is stored at broker {home}, which is unreachable"),
            None => format!("other brokers have not answered the claim on the session '{name}' in time"),
        };
        self.end_handle(handle, RejectionKind::HomeUnreachable.refusal(message), net);
    }

    /// Chooses between resuming, waiting and starting afresh.
    fn decide(&mut self, handle: Handle, findings: Findings, lower: &mut Layers) {
        let Findings { places, is_complete } = findings;
        self.timers.set(SessionTimer::ClaimStep(handle), None);
        let own = lower.net.cx.identity.id;
        let Some((name, claim)) = self.claim(handle) else { return };
        let highest = places.iter().map(|(place, _)| place.standing.stamp.max(place.floor)).max().unwrap_or(0);
        claim.stamp = claim.stamp.max(highest.saturating_add(1));
        claim.missing_home = None;
        let mode = claim.mode;
        let stamp = claim.stamp;
        let is_shared = mode == OpenMode::Shared;
        let current = places.iter().filter(|(place, _)| !place.is_superseded()).max_by_key(|(place, _)| place.rank());
        let resumable = current.filter(|(place, _)| mode != OpenMode::Clean && place.standing.is_persistent);
        match (current, resumable) {
            // The client may have moved to a broker that has not been heard. The session is reported as due again.
            _ if mode == OpenMode::Maintain && !is_complete => self.end_handle(handle, home_unreachable(), lower.net),
            (Some((place, _)), _) if mode == OpenMode::Maintain && place.home == own => {
                self.open_session(handle, own, Access::Maintain, lower.net);
            }
            _ if mode == OpenMode::Maintain => {
                if places.iter().any(|(place, _)| place.home == own) {
                    self.end_superseded(&name, highest, lower);
                }
                self.end_handle(handle, Refusal::UnknownName { name }, lower.net);
            }
            (Some((place, true)), _) if is_shared || resumable.is_some() => {
                self.open_session(handle, place.home, Access::Resume { is_shared }, lower.net);
            }
            (_, Some((place, false))) if !claim.fresh_if_unreachable => {
                claim.missing_home = Some(place.home);
                self.retry_claim(handle, lower.net);
            }
            // A new session would supersede the one that a silent peer may have, and discard its queue.
            _ if !is_complete && mode != OpenMode::Clean && !claim.fresh_if_unreachable => {
                self.retry_claim(handle, lower.net);
            }
            _ => {
                claim.is_clean = mode == OpenMode::Clean || resumable.is_some();
                let mut ending = BTreeSet::new();
                for (Place { home, .. }, _) in places.iter().filter(|(_, is_reachable)| *is_reachable) {
                    let opening =
                        Opening { home: *home, name: name.clone(), access: Access::End, stamp, edit: Edit::default() };
                    ending.insert(self.open_for(handle, Target::Session(Box::new(opening)), lower.net));
                }
                if let Some((_, claim)) = self.claim(handle) {
                    claim.ending = ending;
                }
                self.create_if_ended(handle, lower.net);
            }
        }
    }

    fn create_if_ended(&mut self, handle: Handle, net: &Network) {
        if let Some((_, claim)) = self.claim(handle).filter(|(_, claim)| claim.ending.is_empty()) {
            let is_shared = claim.mode == OpenMode::Shared;
            self.open_session(handle, net.cx.identity.id, Access::Create { is_shared }, net);
        }
    }

    fn open_session(&mut self, handle: Handle, home: BrokerId, access: Access, net: &Network) {
        let Some((name, claim)) = self.claim(handle) else { return };
        claim.opening = Some(home);
        let mut edit = claim.edit.clone();
        if claim.is_clean && matches!(access, Access::Create { .. }) && edit.change.is_persistent != Some(false) {
            let value =
                SessionValue { bytes: claim.stamp.to_be_bytes().to_vec().into(), filter: None, is_queued: false };
            edit.change.put.push((CLEAN_START_KEY.into(), value));
        }
        let opening = Opening { home, name, access, stamp: claim.stamp, edit };
        let circuit = self.open_for(handle, Target::Session(Box::new(opening)), net);
        if let Some(holder) = self.holders.by_handle.get_mut(&handle) {
            holder.circuit = Some(circuit);
        }
    }

    fn on_opened(&mut self, handle: Handle, circuit: CircuitId, snapshot: Snapshot, lower: &mut Layers) {
        let Some(holder) = self.holders.by_handle.get_mut(&handle) else { return };
        let Some(mut claim) = holder.claim.take() else { return };
        let Some(home) = claim.opening.filter(|_| holder.circuit == Some(circuit)) else {
            claim.ending.remove(&circuit);
            claim.ended_values.extend(snapshot.values);
            holder.claim = Some(claim);
            self.hang_up(circuit, lower.net);
            return self.create_if_ended(handle, lower.net);
        };
        let name = holder.name.clone();
        if let Some(lock) = claim.lock {
            self.hang_up(lock, lower.net);
        }
        self.timers.set(SessionTimer::ClaimDeadline(handle), None);
        let cx = &mut lower.net.cx;
        // A leaf gets no announcements, and would create a second session if it lost its uplink.
        if home != cx.identity.id && self.route_to(home).is_none() {
            let standing =
                Standing { stamp: claim.stamp, is_persistent: claim.edit.change.is_persistent != Some(false) };
            lower.streams.journal.set_place(&name, home, Some(Place { home, standing, floor: 0 }), cx);
        }
        let mut state = SessionState::default();
        state.is_present = snapshot.is_present;
        state.home = home;
        state.idle = snapshot.idle;
        state.backlog = snapshot.backlog;
        state.lost = snapshot.lost;
        state.entries = if snapshot.is_present { snapshot.values } else { claim.ended_values };
        cx.reply(handle.0, claim.request, Reply::Session(Box::new(state)));
    }

    fn on_granted(&mut self, handle: Handle, findings: Findings, lower: &mut Layers) {
        let Findings { mut places, is_complete } = findings;
        let Some((name, _)) = self.claim(handle) else { return };
        // The core has not heard of a session here if the uplink has changed since the request.
        for place in Sessions::known_places(&name, lower) {
            if places.iter().any(|(listed, _)| listed.home == place.home) {
            } else if place.home == lower.net.cx.identity.id || self.route_to(place.home).is_some() {
                places.push((place, true));
            } else if lower.net.interest.has_path_to_core() && self.peers.responsive(PeerKind::Parent).count() > 0 {
                lower.streams.journal.set_place(&name, place.home, None, &mut lower.net.cx);
            } else {
                places.push((place, false));
            }
        }
        self.decide(handle, Findings { places, is_complete }, lower);
    }
}

/// Messages from the far ends of circuits.
impl Sessions {
    pub(super) fn on_target_response(&mut self, circuit: CircuitId, response: Response, lower: &mut Layers) {
        let Some(&handle) = self.holders.by_circuit.get(&circuit) else { return };
        let client = handle.0;
        let cx = &mut lower.net.cx;
        match response {
            Response::Granted(findings) => self.on_granted(handle, findings, lower),
            Response::Opened(snapshot) => self.on_opened(handle, circuit, snapshot, lower),
            Response::Edited { number, refusal } => {
                let Some(holder) = self.holders.by_handle.get_mut(&handle) else { return };
                let Some(is_last) = holder.requests.remove(&number) else { return };
                holder.is_released |= is_last && refusal.is_none();
                cx.reply(client, RequestId(number), refusal.map_or(Reply::Stored, |it| Reply::Refused(*it)));
                if holder.is_released && holder.requests.is_empty() {
                    self.remove_handle(handle, lower.net);
                }
            }
            Response::Deliver(SessionDelivery { sequence, id, event, age, is_durable, is_redelivery }) => {
                cx.counters.delivered += 1;
                let at = Position { incarnation: handle.1, number: sequence };
                let (event, token) = match self.home.take_in_transit(circuit, id) {
                    Some(held) => held.pass_to_driver(),
                    None => (event.as_bytes().clone(), None),
                };
                cx.out.extend(token.map(Output::Token));
                let delivery = Delivery { id, event, subscriptions: Arc::default() };
                let tries = if is_redelivery { REDELIVERY } else { 0 };
                cx.out.push(Output::DeliverDurably { client, at, delivery, durable: is_durable, age, tries });
            }
            Response::TakenOver { is_clean } => {
                notify(client, SessionNotice::TakenOver { handle: handle.1, is_clean }, cx);
            }
        }
    }

    pub(super) fn on_circuit_closed(&mut self, circuit: CircuitId, reason: Refusal, net: &mut Network) {
        let Some(handle) = self.holders.by_circuit.remove(&circuit) else { return };
        // The session has moved or ended since it was announced, or a path has broken.
        let is_outdated =
            matches!(reason, Refusal::UnknownName { .. } | Refusal::TakenOver { .. }) || reason == home_unreachable();
        match self.claim(handle) {
            Some((_, claim)) if is_outdated && (claim.opening.is_none() || !is_housekeeping(claim.mode)) => {
                self.retry_claim(handle, net);
            }
            _ => self.end_handle(handle, reason, net),
        }
    }
}
