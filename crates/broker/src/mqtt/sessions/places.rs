//! Announcements of sessions, the routes to their homes, and conflicts between sessions of one name.
//!
//! A broker that knows two sessions of a name marks the one with the lower stamp as superseded, and tells its home. The
//! mark stays until that home has deleted the session, so an old session ends even if its successor has ended first.
//! A home that stays unreachable is forgotten in the end, which frees the names of its sessions.

use super::site::stays_at_site;
use super::{Layers, PeerKind, Sessions};
use crate::context::Context;
use crate::envelope::session::{Place, SessionMessage, Standing};
use crate::journal::Journal;
use crate::output::Output;
use crate::{BrokerId, Time};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// A home is forgotten when it has been unreachable for this many days of one incarnation of this broker.
const MAX_ABSENCE_DAYS: u64 = 30;
/// The shortest time between two checks of the absences, while only leaves come and go.
const ABSENCE_CHECK_INTERVAL: Duration = Duration::from_secs(3_600);

/// The homes that are unreachable.
#[derive(Debug, Default)]
pub(super) struct Absences {
    since: BTreeMap<BrokerId, Time>,
    /// The homes that have just lost their last route.
    unrouted: Vec<BrokerId>,
    next_check: Time,
}

impl Absences {
    pub(super) fn on_routes_changed(&mut self) {
        self.next_check = Time::default();
    }
}

/// The way to a home through one peer.
#[derive(Debug)]
pub(super) struct Route {
    /// The known sessions that the peer's listing lacked. They stay while the home has another route, because a former
    /// parent of a leaf lists its old sessions until it notices that the leaf has moved.
    unlisted: BTreeSet<Arc<str>>,
}

/// The listing of a home for the parent or the other core brokers.
fn listing(home: BrokerId, mut sessions: Vec<(Arc<str>, Standing)>, cx: &Context) -> SessionMessage {
    sessions.retain(|(name, _)| !stays_at_site(name, cx));
    SessionMessage::Listing { home, sessions }
}

/// The directory's entries for these sessions of a home.
fn standings<'a>(
    home: BrokerId,
    names: impl Iterator<Item = &'a Arc<str>>,
    journal: &Journal,
) -> impl Iterator<Item = (Arc<str>, Standing)> {
    names.filter_map(move |name| Some((name.clone(), journal.directory().place(name, home)?.standing)))
}

impl Sessions {
    /// The peer through which a home at or below a peer is reachable.
    pub(super) fn route_to(&self, home: BrokerId) -> Option<BrokerId> {
        self.routes.get(&home)?.last().copied()
    }

    /// The peer to which a message for a home goes. A leaf leaves unknown homes to its parent.
    pub(super) fn next_hop(&self, home: BrokerId) -> Option<BrokerId> {
        self.route_to(home).or_else(|| self.peers.responsive(PeerKind::Parent).next())
    }

    /// Announces the sessions of this broker and of the leaves below it to a new peer.
    pub(super) fn send_listings(&mut self, peer: BrokerId, lower: &Layers) {
        let journal = &lower.streams.journal;
        let own = lower.net.cx.identity.id;
        self.peers.send(peer, &listing(own, journal.session_standings(), &lower.net.cx));
        for (&home, peers) in &self.routes {
            if peers.iter().any(|peer| self.peers.is_leaf(*peer)) {
                let sessions = standings(home, journal.directory().names_at(home), journal).collect();
                self.peers.send(peer, &listing(home, sessions, &lower.net.cx));
            }
        }
    }

    pub(super) fn on_listing(
        &mut self,
        from: BrokerId,
        home: BrokerId,
        sessions: Vec<(Arc<str>, Standing)>,
        lower: &mut Layers,
    ) {
        if home == lower.net.cx.identity.id {
            return;
        }
        // A former leaf may have found another parent.
        if home != from && self.former_peers.is_running(home) {
            self.former_peers.set(home, None);
            lower.streams.journal.set_session_peer(home, None, &mut lower.net.cx);
        }
        self.absences.since.remove(&home);
        let peers = self.routes.entry(home).or_default();
        peers.retain(|peer| *peer != from);
        peers.push(from);
        let may_be_outdated = home != from && peers.len() > 1;
        let journal = &mut lower.streams.journal;
        let listed = sessions.iter().map(|it| &it.0).collect::<BTreeSet<_>>();
        let mut unlisted: BTreeSet<_> =
            journal.directory().names_at(home).filter(|name| !listed.contains(name)).cloned().collect();
        if !may_be_outdated {
            for name in std::mem::take(&mut unlisted) {
                journal.set_place(&name, home, None, &mut lower.net.cx);
            }
        }
        if self.peers.is_leaf(from) {
            let all = standings(home, unlisted.iter(), journal).chain(sessions.iter().cloned());
            self.peers.send_upwards(&listing(home, all.collect(), &lower.net.cx));
        }
        self.routes_by_peer.insert((from, home), Route { unlisted });
        for (name, standing) in &sessions {
            self.learn(home, name, *standing, lower);
        }
    }

    pub(super) fn on_announce(
        &mut self,
        from: BrokerId,
        home: BrokerId,
        name: &Arc<str>,
        standing: Option<Standing>,
        lower: &mut Layers,
    ) {
        let Some(route) = self.routes_by_peer.get_mut(&(from, home)) else { return };
        route.unlisted.remove(name);
        if self.peers.is_leaf(from) && !stays_at_site(name, &lower.net.cx) {
            self.peers.send_upwards(&SessionMessage::Announce { home, name: name.clone(), standing });
        }
        match standing {
            Some(standing) => self.learn(home, name, standing, lower),
            None => lower.streams.journal.set_place(name, home, None, &mut lower.net.cx),
        }
    }

    pub(super) fn on_home_gone(&mut self, from: BrokerId, home: BrokerId, lower: &mut Layers) {
        let Some(peers) = self.routes.get_mut(&home).filter(|peers| peers.contains(&from)) else { return };
        peers.retain(|peer| *peer != from);
        self.routes_by_peer.remove(&(from, home));
        if self.peers.is_leaf(from) && !peers.iter().any(|peer| self.peers.is_leaf(*peer)) {
            self.peers.send_upwards(&SessionMessage::HomeGone { home });
        }
        if peers.is_empty() {
            self.routes.remove(&home);
            self.absences.unrouted.push(home);
        } else if let [only] = peers[..]
            && let Some(route) = self.routes_by_peer.get_mut(&(only, home))
        {
            for name in std::mem::take(&mut route.unlisted) {
                self.on_announce(only, home, &name, None, lower);
            }
        }
    }

    /// Notes which homes are unreachable, and forgets those that have been for too long. This needs no timer, because
    /// it precedes all other work.
    pub(super) fn check_absences(&mut self, lower: &mut Layers) {
        let (journal, cx) = (&mut lower.streams.journal, &mut lower.net.cx);
        while let Some(home) = self.absences.unrouted.pop() {
            if self.next_hop(home).is_none() && journal.directory().names_at(home).next().is_some() {
                self.absences.since.entry(home).or_insert(cx.now);
            }
        }
        if cx.now < self.absences.next_check {
            return;
        }
        let absent: Vec<_> = journal.directory().homes().filter(|home| self.next_hop(*home).is_none()).collect();
        let earlier = std::mem::take(&mut self.absences.since);
        self.absences.next_check = cx.now + ABSENCE_CHECK_INTERVAL;
        for home in absent {
            let since = earlier.get(&home).copied().unwrap_or(cx.now);
            if cx.now.since(since) < Duration::from_secs(MAX_ABSENCE_DAYS * 86_400) {
                self.absences.since.insert(home, since);
                continue;
            }
            let sessions = journal.forget_places_at(home, cx);
            cx.out.push(Output::Warning(format!(
                "broker {home} has been unreachable for {MAX_ABSENCE_DAYS} days; the clients of its {} sessions now \
                 get new ones",
                sessions
            )));
        }
    }

    pub(super) fn drop_routes_through(&mut self, peer: BrokerId, lower: &mut Layers) {
        let homes = self.routes_by_peer.range((peer, BrokerId(0))..=(peer, BrokerId(u64::MAX)));
        for home in homes.map(|((_, home), _)| *home).collect::<Vec<_>>() {
            self.on_home_gone(peer, home, lower);
        }
    }

    /// Announces the current state of one of this broker's sessions.
    pub(super) fn announce(&mut self, name: &Arc<str>, lower: &mut Layers) {
        let standing = lower.streams.journal.session(name).map(|session| session.standing);
        let home = lower.net.cx.identity.id;
        if !stays_at_site(name, &lower.net.cx) {
            self.peers.send_upwards(&SessionMessage::Announce { home, name: name.clone(), standing });
        }
        self.resolve_conflict(name, lower);
    }

    /// Records that another broker has a session.
    fn learn(&mut self, home: BrokerId, name: &Arc<str>, standing: Standing, lower: &mut Layers) {
        let journal = &mut lower.streams.journal;
        let floor = journal.directory().place(name, home).map(|old| old.floor).filter(|floor| standing.stamp < *floor);
        journal.set_place(name, home, Some(Place { home, standing, floor: floor.unwrap_or(0) }), &mut lower.net.cx);
        match floor {
            Some(floor) => self.supersede(home, name, floor, lower),
            None => self.resolve_conflict(name, lower),
        }
    }

    /// The sessions of a name that this broker knows, including its own.
    pub(super) fn known_places(name: &str, lower: &Layers) -> Vec<Place> {
        let journal = &lower.streams.journal;
        let home = lower.net.cx.identity.id;
        let own = journal.session(name).map(|session| Place { home, standing: session.standing, floor: 0 });
        journal.directory().places(name).iter().copied().chain(own).collect()
    }

    /// Supersedes all sessions of a name but the one that was claimed last. An import has no stamp until it has adopted
    /// its events, and is left alone until then.
    fn resolve_conflict(&mut self, name: &Arc<str>, lower: &mut Layers) {
        let mut places = Sessions::known_places(name, lower);
        places.retain(|place| !place.is_superseded() && place.standing.stamp > 0);
        places.sort_unstable_by_key(Place::rank);
        let Some(winner) = places.pop() else { return };
        for loser in places {
            let floor = winner.standing.stamp.max(loser.standing.stamp.saturating_add(1));
            if loser.home != lower.net.cx.identity.id {
                lower.streams.journal.set_place(name, loser.home, Some(Place { floor, ..loser }), &mut lower.net.cx);
            }
            self.supersede(loser.home, name, floor, lower);
        }
    }

    /// Ends a session unless its stamp has reached `floor`, or passes that request on towards its home.
    pub(super) fn supersede(&mut self, home: BrokerId, name: &Arc<str>, floor: u64, lower: &mut Layers) {
        if home == lower.net.cx.identity.id {
            self.end_superseded(name, floor, lower);
        } else if let Some(peer) = self.route_to(home) {
            self.peers.send(peer, &SessionMessage::Supersede { home, name: name.clone(), floor });
        }
    }
}
