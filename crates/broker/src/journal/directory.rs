//! The sessions of other brokers. Persistent ones are in the log, so that a broker which restarts while a home is down
//! still knows that the name is taken.

use super::Journal;
use super::sessions::SessionRecord;
use crate::context::Context;
use crate::envelope::session::Place;
use crate::{BrokerId, Role};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The most names that are remembered. A session beyond that is not found from this broker.
const MAX_NAMES: usize = 4_000_000;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Directory {
    by_name: BTreeMap<Arc<str>, Vec<Place>>,
    #[serde(skip)]
    by_home: BTreeMap<BrokerId, BTreeSet<Arc<str>>>,
}

impl Directory {
    pub(crate) fn is_empty(&self) -> bool {
        self.by_name.is_empty()
    }

    /// The sessions with a name. There are several only during a takeover or after a partition.
    pub(crate) fn places(&self, name: &str) -> &[Place] {
        self.by_name.get(name).map_or(&[], Vec::as_slice)
    }

    pub(crate) fn place(&self, name: &str, home: BrokerId) -> Option<Place> {
        self.places(name).iter().find(|place| place.home == home).copied()
    }

    pub(crate) fn names_at(&self, home: BrokerId) -> impl Iterator<Item = &Arc<str>> {
        self.by_home.get(&home).into_iter().flatten()
    }

    /// The brokers that have sessions.
    pub(crate) fn homes(&self) -> impl Iterator<Item = BrokerId> {
        self.by_home.keys().copied()
    }

    /// Builds the index that a checkpoint lacks.
    pub(crate) fn index_homes(&mut self) {
        for (name, places) in &self.by_name {
            for place in places {
                self.by_home.entry(place.home).or_default().insert(name.clone());
            }
        }
    }

    pub(crate) fn set(&mut self, name: &Arc<str>, home: BrokerId, place: Option<Place>) {
        let places = self.by_name.entry(name.clone()).or_insert_with(|| Vec::with_capacity(1));
        places.retain(|it| it.home != home);
        places.extend(place);
        if places.is_empty() {
            self.by_name.remove(name);
        }
        let names = self.by_home.entry(home).or_default();
        match place {
            Some(_) => _ = names.insert(name.clone()),
            None => _ = names.remove(name),
        }
        if names.is_empty() {
            self.by_home.remove(&home);
        }
    }
}

impl Journal {
    pub(crate) fn directory(&self) -> &Directory {
        &self.ledger.sessions.directory
    }

    /// Records that another broker has a session, or no longer has it.
    pub(crate) fn set_place(&mut self, name: &Arc<str>, home: BrokerId, place: Option<Place>, cx: &mut Context) {
        let directory = &mut self.ledger.sessions.directory;
        let old = directory.place(name, home);
        if old == place || (old.is_none() && directory.by_name.len() >= MAX_NAMES) {
            return;
        }
        directory.set(name, home, place);
        // A new stamp alone is not worth an entry: the home repeats it when it returns.
        let lasting = |place: Option<Place>| place.filter(|it| it.standing.is_persistent).map(|it| it.floor);
        if lasting(old) != lasting(place) {
            self.append_session(SessionRecord::Located { name: name.clone(), home, place }, cx);
        }
    }

    /// Forgets the sessions of another broker, and returns their number.
    pub(crate) fn forget_places_at(&mut self, home: BrokerId, cx: &mut Context) -> usize {
        let names: Vec<_> = self.directory().names_at(home).cloned().collect();
        for name in &names {
            self.set_place(name, home, None, cx);
        }
        names.len()
    }

    /// The brokers with which this one has shared sessions.
    pub(crate) fn session_peers(&self) -> &BTreeMap<BrokerId, Role> {
        &self.ledger.sessions.peers
    }

    /// Remembers a peer or, without a role, forgets it.
    pub(crate) fn set_session_peer(&mut self, peer: BrokerId, role: Option<Role>, cx: &mut Context) {
        let peers = &mut self.ledger.sessions.peers;
        let old = match role {
            Some(role) => peers.insert(peer, role),
            None => peers.remove(&peer),
        };
        if old != role {
            self.append_session(SessionRecord::Peer(peer, role), cx);
        }
    }
}
