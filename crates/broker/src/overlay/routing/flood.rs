//! Floods link states and scopes from their origin to all brokers.

use super::Router;
use super::topology::Accepted;
use crate::context::{Context, Timer};
use crate::output::Output;
use crate::{BrokerId, CloseReason, LinkId, LinkState, MAX_ADDRESSES, Message, Notice, Scope, ScopeRecord, Version};
use std::sync::Arc;

/// The maximum length of an address that the wire format can carry.
const MAX_ADDRESS_BYTES: usize = 256;

/// The result of a flooded record, as far as it concerns other subsystems.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum RecordUpdate {
    Ignored,
    /// Another broker uses this broker's identity, with this incarnation.
    Impersonated(u64),
    /// The record is new. `has_restarted` is set if it is the first link state of its origin's incarnation.
    Accepted {
        has_restarted: bool,
    },
}

impl Router {
    /// Stores the next version of this broker's link state.
    pub(super) fn renew_link_state(&mut self, cx: &Context) {
        self.link_state_sequence += 1;
        let version = Version { incarnation: cx.identity.incarnation, sequence: self.link_state_sequence };
        let record = LinkState {
            origin: cx.identity.id,
            peer_id: cx.identity.peer_id.clone(),
            start_nonce: cx.identity.start_nonce,
            version,
            starting: self.starting,
            addresses: announceable(&cx.identity.addresses),
            links: self.listed_links(),
            invitation: cx.identity.invitation.clone(),
            letter_key: cx.identity.letter_key,
            seal: None,
        };
        self.topology.accept_link_state(Arc::new(record));
        self.unsettled.routes = true;
        // This broker's links compete with each other too.
        self.surcharges.mark_stale();
    }

    /// Floods a change of this broker's links or addresses. The first change goes out immediately, and those soon after
    /// it together.
    pub(crate) fn update_link_state(&mut self, cx: &mut Context) {
        cx.timers.set(Timer::ListLinks, None);
        cx.timers.set(Timer::ListCosts, None);
        let unchanged = self.topology.link_state(cx.identity.id).is_some_and(|told| {
            told.starting == self.starting
                && told.links == self.listed_links()
                && told.addresses == announceable(&cx.identity.addresses)
        });
        if unchanged {
            return;
        }
        self.renew_link_state(cx);
        match self.flood_due(cx) {
            due if due > cx.now => {
                cx.timers.start(Timer::FloodLinkState, due);
            }
            _ => self.flood_link_state(cx),
        }
    }

    pub(crate) fn flood_link_state(&mut self, cx: &mut Context) {
        cx.timers.set(Timer::FloodLinkState, None);
        self.flooded_at = Some(cx.now);
        if let Some(record) = self.topology.link_state(cx.identity.id).cloned() {
            self.flood(&Message::LinkState(record), None, cx);
        }
    }

    /// Floods another broker's link state to the neighbours that need it from this broker.
    pub(crate) fn forward_link_state(&mut self, record: &Arc<LinkState>, from: LinkId, cx: &mut Context) {
        let onward =
            self.links.iter().filter(|(id, link)| *id != from && !self.can_omit(record, link.neighbour.broker));
        for link in onward.map(|(id, _)| id).collect::<Vec<_>>() {
            self.send(link, Message::LinkState(record.clone()), cx);
        }
    }

    /// Stores a link state. If it is new, the caller floods it once all subsystems have seen it.
    pub(crate) fn accept_link_state(
        &mut self,
        link: LinkId,
        record: &Arc<LinkState>,
        cx: &mut Context,
    ) -> Result<RecordUpdate, CloseReason> {
        check_link_state(record, cx.config.links).map_err(|what| CloseReason::Violation(what.into()))?;
        let origin = record.origin;
        if !self.check_incarnation(link, origin, record.version.incarnation, record.seal.is_some(), cx) {
            return Ok(RecordUpdate::Ignored);
        }
        if origin == cx.identity.id {
            return Ok(self.on_own_link_state(record, cx));
        }
        self.postpone_purge(origin, cx);
        match self.topology.accept_link_state(record.clone()) {
            Accepted::Old => self.answer_outranked_run(link, record, cx),
            Accepted::Full => {
                let what =
                    format!("a link state record, because the limit of {} known brokers is reached", cx.config.brokers);
                cx.out.push(Output::Notice(Notice::Unreadable { broker: origin, what }));
            }
            Accepted::Clash { held_by } => {
                let refused = record.peer_id.clone();
                cx.out.push(Output::Notice(Notice::IdClash { id: origin, held_by, refused }));
            }
            Accepted::New { is_new_incarnation, links_changed } => {
                self.unsettled.routes |= is_new_incarnation || links_changed;
                return Ok(RecordUpdate::Accepted { has_restarted: is_new_incarnation });
            }
        }
        Ok(RecordUpdate::Ignored)
    }

    /// Returns the stored link state to a neighbour that has sent a lower one of another run. A restored broker can start
    /// below an earlier run that only distant brokers remember. It supersedes that run when the record reaches it.
    fn answer_outranked_run(&mut self, link: LinkId, record: &LinkState, cx: &mut Context) {
        let outranks = |held: &Arc<LinkState>| {
            held.start_nonce != record.start_nonce
                && (held.version, held.start_nonce) > (record.version, record.start_nonce)
        };
        if self.topology.link_state(record.origin).is_some_and(outranks) {
            self.send_link_state(link, record.origin, cx);
        }
    }

    /// Postpones the purge of an unreachable broker whose record a neighbour has just sent. That neighbour can reach it
    /// and will not send the record again, so it must survive until the links in between are in sync.
    fn postpone_purge(&self, broker: BrokerId, cx: &mut Context) {
        if self.topology.unreachable_since(broker).is_some() {
            cx.timers.set(Timer::Purge(broker), Some(cx.now + cx.config.grace));
        }
    }

    /// Handles a link state in this broker's own name. An echo or an older version of this run is harmless. Any other record is an
    /// impersonation, which this broker must supersede.
    fn on_own_link_state(&self, record: &LinkState, cx: &Context) -> RecordUpdate {
        let Some(own) = self.topology.link_state(cx.identity.id) else { return RecordUpdate::Ignored };
        let is_other_run =
            record.version.incarnation == own.version.incarnation && record.start_nonce != own.start_nonce;
        let is_foreign = is_other_run
            || record.version > own.version
            || (record.version == own.version && !record.has_same_content(own));
        if is_foreign { RecordUpdate::Impersonated(record.version.incarnation) } else { RecordUpdate::Ignored }
    }

    /// Stores this broker's scope. The caller floods it.
    pub(crate) fn set_own_scope(&mut self, record: Arc<ScopeRecord>) {
        self.topology.accept_scope(record);
    }

    /// As [`Router::on_own_link_state`], for a scope.
    fn on_own_scope(&self, record: &ScopeRecord, cx: &Context) -> RecordUpdate {
        let own = self.topology.scope_record(cx.identity.id);
        let version = own.map_or(Version { incarnation: cx.identity.incarnation, sequence: 0 }, |own| own.version);
        // A broker without room for the filters forwards the scope as "anything".
        let differs = |own: &Arc<ScopeRecord>| record.scope != own.scope && record.scope != Scope::Anything;
        let is_foreign = record.version > version || (record.version == version && own.is_some_and(differs));
        if is_foreign { RecordUpdate::Impersonated(record.version.incarnation) } else { RecordUpdate::Ignored }
    }

    /// Stores a scope, and floods it if it is new.
    pub(crate) fn accept_scope(&mut self, link: LinkId, record: Arc<ScopeRecord>, cx: &mut Context) -> RecordUpdate {
        let origin = record.origin;
        if !self.check_incarnation(link, origin, record.version.incarnation, record.seal.is_some(), cx) {
            return RecordUpdate::Ignored;
        }
        if origin == cx.identity.id {
            return self.on_own_scope(&record, cx);
        }
        self.postpone_purge(origin, cx);
        match self.topology.accept_scope(record.clone()) {
            Accepted::Old | Accepted::Full | Accepted::Clash { .. } => RecordUpdate::Ignored,
            Accepted::New { is_new_incarnation, links_changed: _ } => {
                self.unsettled.routes |= is_new_incarnation;

                // The stored record is flooded, which is "anything" if there was no room for the filters.
                let record = self.topology.scope_record(origin).cloned().unwrap_or(record);
                self.flood(&Message::Scope(record), Some(link), cx);
                RecordUpdate::Accepted { has_restarted: false }
            }
        }
    }
}

/// The addresses that fit into a link state. Other brokers would reject one with more or longer addresses.
pub(super) fn announceable(addresses: &[String]) -> Vec<String> {
    addresses.iter().filter(|address| address.len() <= MAX_ADDRESS_BYTES).take(MAX_ADDRESSES).cloned().collect()
}

/// Validates a received link state.
fn check_link_state(record: &LinkState, max_links: usize) -> Result<(), &'static str> {
    if BrokerId::of_peer(&record.peer_id) != record.origin {
        return Err("the broker id in a link state is not the hash of its peer id");
    }
    if record.links.len() > max_links {
        return Err("a link state has too many links");
    }
    if !record.links.is_sorted_by(|a, b| a.neighbour < b.neighbour) {
        return Err("the links of a link state are not sorted");
    }
    if record.links.iter().any(|link| link.cost == 0 || link.neighbour == record.origin) {
        return Err("a link state has a link with cost 0 or a link to its own broker");
    }
    if record.addresses.len() > MAX_ADDRESSES
        || record.addresses.iter().any(|address| address.len() > MAX_ADDRESS_BYTES)
    {
        return Err("a link state has too many addresses, or an address that is too long");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{AnnouncedFilter, Config, Neighbour, Role};

    fn router(config: Config) -> (Router, Context) {
        let mut cx = Context::for_test("a", config);
        let mut router = Router::new(cx.identity.id, cx.config.brokers);
        router.begin_start(&mut cx);
        (router, cx)
    }

    fn scope_record(origin: &str, incarnation: u64, scope: Scope) -> ScopeRecord {
        let (origin, version) = (BrokerId::of_peer(origin), Version { incarnation, sequence: 1 });
        ScopeRecord { origin, version, scope, seal: None }
    }

    #[test]
    fn the_link_state_of_a_broker_with_too_many_addresses_is_valid() {
        let (mut router, mut cx) = router(Config::default());
        let addresses = (0..100).map(|port| format!("/ip4/127.0.0.1/tcp/{port}"));
        cx.identity.addresses = std::iter::once("x".repeat(MAX_ADDRESS_BYTES + 1)).chain(addresses).collect();
        router.update_link_state(&mut cx);
        let record = router.topology.link_state(cx.identity.id).expect("its own");
        assert_eq!(check_link_state(record, 0), Ok(()));
        assert_eq!(record.addresses, cx.identity.addresses[1..=MAX_ADDRESSES]);
    }

    #[test]
    fn invented_scopes_are_purged_whatever_their_incarnation() {
        for incarnation in [0, 1] {
            let (mut router, mut cx) = router(Config { brokers: 4, ..Config::default() });
            let is_accepted = |router: &mut Router, cx: &mut Context, origin, incarnation| {
                let record = Arc::new(scope_record(origin, incarnation, Scope::Anything));
                router.accept_scope(LinkId(1), record, cx) != RecordUpdate::Ignored
            };
            let accepted = ["x", "y", "z", "w"].map(|origin| is_accepted(&mut router, &mut cx, origin, incarnation));
            assert_eq!(accepted, [true, true, true, false], "there is room for three other brokers");
            router.update_routes(&mut cx);
            while let Some(timer) = cx.timers.pop(cx.now + cx.config.grace) {
                if let Timer::Purge(broker) = timer {
                    router.purge(broker, &mut cx);
                }
            }
            assert!(is_accepted(&mut router, &mut cx, "honest", 1), "incarnation {incarnation}");
        }
    }

    #[test]
    fn scopes_are_limited_individually_and_in_total() {
        let (mut router, mut cx) = router(Config::default());
        let broker = BrokerId::of_peer("b");
        let neighbour = Neighbour {
            broker,
            role: Role::Core,
            peer_id: "b".into(),
            incarnation: 1,
            start_nonce: 1,
            dialled_by: broker,
            dial: 1,
            cost: 1,
            told_incarnation: 1,
        };
        router.on_core_up(LinkId(2), neighbour, &mut cx);
        let mut flooded_bytes = |origin: &str, bytes: usize| {
            let scope = Scope::Filters(vec![AnnouncedFilter(vec![0; bytes].into())]);
            let record = ScopeRecord { seal: Some(vec![1].into()), ..scope_record(origin, 1, scope) };
            router.accept_scope(LinkId(1), Arc::new(record), &mut cx);
            let Some(Output::Send { message: Message::Scope(flooded), .. }) = cx.out.pop() else {
                panic!("not flooded")
            };
            assert!(flooded.seal.is_some(), "the signature is kept");
            flooded.scope.bytes()
        };
        assert_eq!(flooded_bytes("x", (128 << 10) + 1), 0);
        let total: usize = (0..1_000).map(|origin| flooded_bytes(&origin.to_string(), 128 << 10)).sum();
        assert_eq!(total, 64 << 20);
    }
}
