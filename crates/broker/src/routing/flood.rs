//! Flooded records: link states and scopes, from their origin to all.

use super::topology::Accepted;
use crate::broker::Broker;
use crate::timers::Timer;
use crate::{
    BrokerId, CloseReason, LinkId, LinkState, MAX_ADDRESSES, Message, Notice, Output, Scope, ScopeRecord, Version,
};
use std::sync::Arc;

/// Bytes of an address; the wire carries no longer text.
const MAX_ADDRESS: usize = 256;

impl Broker {
    /// Writes the own link state anew into the tables, under the next version.
    pub(super) fn renew_link_state(&mut self) {
        self.mesh.link_state_sequence += 1;
        let version = Version { incarnation: self.identity.incarnation, sequence: self.mesh.link_state_sequence };
        let record = LinkState {
            origin: self.identity.id,
            peer_id: self.identity.peer_id.clone(),
            start_nonce: self.identity.start_nonce,
            version,
            starting: self.mesh.starting,
            addresses: tellable(&self.identity.addresses),
            links: self.mesh.links.listed(),
            invitation: self.identity.invitation.clone(),
            letter_key: self.identity.letter_key,
            seal: None,
        };
        self.mesh.topology.accept_link_state(Arc::new(record));
        self.mesh.unsettled.routes = true;
    }

    /// Tells a change of the own links or addresses: a first one at once, those that follow soon after together.
    pub(super) fn update_link_state(&mut self) {
        let unchanged = self.mesh.topology.link_state(self.identity.id).is_some_and(|told| {
            told.starting == self.mesh.starting
                && told.links == self.mesh.links.listed()
                && told.addresses == tellable(&self.identity.addresses)
        });
        if unchanged {
            return;
        }
        self.renew_link_state();
        match self.mesh.flooded_at {
            Some(at) if self.now < at + self.config.coalesce => {
                self.timers.start(Timer::FloodLinkState, at + self.config.coalesce);
            }
            Some(_) | None => self.flood_link_state(),
        }
    }

    pub(crate) fn flood_link_state(&mut self) {
        self.timers.set(Timer::FloodLinkState, None);
        self.mesh.flooded_at = Some(self.now);
        if let Some(record) = self.mesh.topology.link_state(self.identity.id).cloned() {
            self.flood(&Message::LinkState(record), None);
        }
    }

    pub(crate) fn on_link_state(&mut self, link: LinkId, record: Arc<LinkState>) {
        if let Err(what) = check_link_state(&record, self.config.links) {
            return self.close(link, CloseReason::Violation(what.into()));
        }
        let origin = record.origin;
        if !self.believes(link, origin, record.version.incarnation, record.seal.is_some()) {
            return;
        }
        if origin == self.identity.id {
            return self.on_own_link_state(&record);
        }
        self.put_off_purge(origin);
        match self.mesh.topology.accept_link_state(record.clone()) {
            Accepted::Old => {}
            Accepted::Full => {
                let what = format!(
                    "a link state record, because the limit of {} known brokers is reached",
                    self.config.brokers
                );
                self.out.push(Output::Notice(Notice::Unreadable { broker: origin, what }));
            }
            Accepted::Clash { held_by } => {
                let refused = record.peer_id.clone();
                self.out.push(Output::Notice(Notice::IdClash { id: origin, held_by, refused }));
            }
            Accepted::New { new_life, links_changed } => {
                if new_life {
                    self.forget_life(origin);
                    self.end_reading(origin, record.version.incarnation);
                }
                self.mesh.unsettled.routes |= new_life || links_changed;
                self.meet(origin);
                record.links.iter().for_each(|link| self.meet(link.neighbour));
                self.view_changed_by(origin);
                self.flood(&Message::LinkState(record), Some(link));
                self.answer_scope(origin);
            }
        }
    }

    /// A neighbour speaks of a broker that is out of reach here: it can reach it, and will not say the same once more
    /// when this broker can too. So nothing is forgotten before the links in between are in sync.
    fn put_off_purge(&mut self, broker: BrokerId) {
        if self.mesh.topology.unreachable_since(broker).is_some() {
            self.timers.set(Timer::Purge(broker), Some(self.now + self.config.grace));
        }
    }

    /// What is said under this broker's own name, and is not an echo of its own words, comes from another life: an
    /// earlier one is outdone already; to a later one this broker must not yield.
    fn on_own_link_state(&mut self, record: &LinkState) {
        let Some(own) = self.mesh.topology.link_state(self.identity.id) else { return };
        if record.version > own.version || (record.version == own.version && !record.says_the_same(own)) {
            self.on_impersonated(record.version.incarnation);
        }
    }

    /// Writes the own scope into the tables, which still has to be told.
    pub(crate) fn take_own_scope(&mut self, record: Arc<ScopeRecord>) {
        self.mesh.topology.accept_scope(record);
    }

    /// As with link states.
    fn on_own_scope(&mut self, record: &ScopeRecord) {
        let own = self.mesh.topology.scope_record(self.identity.id);
        let version = own.map_or(Version { incarnation: self.identity.incarnation, sequence: 0 }, |own| own.version);
        // Who has no room for the filters says "anything".
        let differs = |own: &Arc<ScopeRecord>| record.scope != own.scope && record.scope != Scope::Anything;
        if record.version > version || (record.version == version && own.is_some_and(differs)) {
            self.on_impersonated(record.version.incarnation);
        }
    }

    pub(crate) fn on_scope(&mut self, link: LinkId, record: Arc<ScopeRecord>) {
        let origin = record.origin;
        if !self.believes(link, origin, record.version.incarnation, record.seal.is_some()) {
            return;
        }
        if origin == self.identity.id {
            return self.on_own_scope(&record);
        }
        self.put_off_purge(origin);
        match self.mesh.topology.accept_scope(record.clone()) {
            Accepted::Old | Accepted::Full | Accepted::Clash { .. } => {}
            Accepted::New { new_life, links_changed: _ } => {
                self.mesh.unsettled.routes |= new_life;
                self.scopes_changed();
                // As it is held here: perhaps there was no room for all of it.
                let record = self.mesh.topology.scope_record(origin).cloned().unwrap_or(record);
                self.flood(&Message::Scope(record), Some(link));
                self.answer_scope(origin);
            }
        }
    }
}

/// Of a broker's own addresses those that it can tell: with more, nobody would take its link state.
fn tellable(addresses: &[String]) -> Vec<String> {
    addresses.iter().filter(|address| address.len() <= MAX_ADDRESS).take(MAX_ADDRESSES).cloned().collect()
}

/// Whether a link state from elsewhere keeps within what it may say.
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
    if record.addresses.len() > MAX_ADDRESSES || record.addresses.iter().any(|address| address.len() > MAX_ADDRESS) {
        return Err("a link state has too many addresses, or an address that is too long");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{AnnouncedFilter, Config, Identity, Input, Neighbour, Role, Time};

    #[test]
    fn others_take_the_link_state_of_a_broker_with_very_many_addresses() {
        let addresses = (0..100).map(|port| format!("/ip4/127.0.0.1/tcp/{port}"));
        let identity = Identity {
            id: BrokerId::of_peer("a"),
            peer_id: "a".into(),
            incarnation: 1,
            start_nonce: 1,
            addresses: std::iter::once("x".repeat(MAX_ADDRESS + 1)).chain(addresses).collect(),
            invitation: None,
            letter_key: None,
        };
        let broker = Broker::new(identity.clone(), Config::default(), Time(0));
        let record = broker.mesh.topology.link_state(identity.id).expect("its own");
        assert_eq!(check_link_state(record, 0), Ok(()));
        assert_eq!(record.addresses, identity.addresses[1..=MAX_ADDRESSES]);
    }

    /// A broker that begins its first life as `peer`.
    fn identity(peer: &str) -> Identity {
        Identity {
            id: BrokerId::of_peer(peer),
            peer_id: peer.into(),
            incarnation: 1,
            start_nonce: 1,
            addresses: vec![],
            invitation: None,
            letter_key: None,
        }
    }

    /// A broker with links to others, over which nothing has come yet.
    fn linked(config: Config, links: &[(LinkId, &str)]) -> Broker {
        let own = identity("a");
        let mut broker = Broker::new(own.clone(), config, Time(0));
        let mut out = Vec::new();
        for &(link, peer) in links {
            let other = identity(peer);
            let neighbour = Neighbour {
                broker: other.id,
                role: Role::Core,
                peer_id: other.peer_id,
                incarnation: 1,
                start_nonce: 1,
                dialled_by: own.id,
                dial: 1,
                cost: 1,
                told_incarnation: 1,
            };
            broker.handle(Input::LinkUp { link, neighbour }, Time(0), &mut out);
        }
        broker
    }

    /// Scopes of brokers that nobody knows take places for a while only, whatever life they claim to be of.
    #[test]
    fn invented_scopes_do_not_take_all_places_for_good() {
        for incarnation in [0, 1] {
            let config = Config { brokers: 4, ..Config::default() };
            let forgotten = Time(0) + config.grace;
            let mut broker = linked(config, &[(LinkId(1), "b")]);
            let mut hear = |at, origin: &str, incarnation| {
                let (origin, version) = (BrokerId::of_peer(origin), Version { incarnation, sequence: 1 });
                let record = Arc::new(ScopeRecord { origin, version, scope: Scope::Anything, seal: None });
                broker.handle(Input::Message { link: LinkId(1), message: Message::Scope(record) }, at, &mut Vec::new());
                broker.mesh.topology.scope_record(origin).is_some()
            };
            let taken = ["x", "y", "z", "w"].map(|invented| hear(Time(0), invented, incarnation));
            assert_eq!(taken, [true, true, true, false], "there is room for three besides itself");
            assert!(hear(forgotten, "honest", 1), "those of life {incarnation} are still there");
        }
    }

    /// Whoever lists more than any broker says of itself takes no memory by it, nor do very many together.
    #[test]
    fn scopes_of_others_are_held_to_a_size() {
        let mut broker = linked(Config::default(), &[(LinkId(1), "b"), (LinkId(2), "c")]);
        let mut told = |origin: &str, bytes: usize| {
            let filters = vec![AnnouncedFilter(vec![0; bytes].into())];
            let (origin, version) = (BrokerId::of_peer(origin), Version { incarnation: 1, sequence: 1 });
            let record =
                Arc::new(ScopeRecord { origin, version, scope: Scope::Filters(filters), seal: Some(vec![1].into()) });
            let mut out = Vec::new();
            broker.handle(Input::Message { link: LinkId(1), message: Message::Scope(record) }, Time(0), &mut out);
            let passed_on = out.into_iter().find_map(|output| match output {
                Output::Send { link: LinkId(2), message: Message::Scope(record) } => Some(record),
                _ => None,
            });
            let passed_on = passed_on.expect("it is new");
            assert!(passed_on.seal.is_some(), "it is still its origin's");
            passed_on.scope.bytes()
        };
        assert_eq!(told("x", (128 << 10) + 1), 0);
        let held: usize = (0..1_000).map(|origin| told(&origin.to_string(), 128 << 10)).sum();
        assert_eq!(held, 64 << 20);
    }

    /// What is due when a link goes is not said over it any more.
    #[test]
    fn nothing_goes_over_a_link_that_is_gone() {
        let config = Config::default();
        let due = Time(0) + config.coalesce;
        let links = [(LinkId(1), "b"), (LinkId(2), "c")];
        let mut broker = linked(config, &links);
        let mut changed = |at, input| {
            let mut out = Vec::new();
            broker.handle(input, at, &mut out);
            let told = |&(link, _): &(LinkId, _)| {
                out.iter().any(|output| match output {
                    Output::Send { link: over, message: Message::LinkState(_) } => *over == link,
                    _ => false,
                })
            };
            links.iter().map(told).collect::<Vec<_>>()
        };
        assert_eq!(changed(Time(0), Input::Addresses(vec!["one".into()])), [true, true]);
        assert_eq!(changed(Time(0), Input::Addresses(vec!["two".into()])), [false, false]);
        assert_eq!(changed(due, Input::LinkDown { link: LinkId(1), unsent: vec![] }), [false, true]);
    }
}
