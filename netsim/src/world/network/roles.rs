//! A hub that becomes a leaf of its peers, and perhaps a hub again.

use super::leaf::Uplinks;
use crate::{Dial, World};
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The neighbours of a broker notice its end within this many polls.
const MAX_POLLS: usize = 10_000;

impl World {
    /// Starts a hub that is down as a leaf or as a hub. As a leaf it has no listener, so its sites cannot reach it.
    pub(crate) fn change_role(&mut self, host: usize, is_leaf: bool) {
        let links =
            Vec::from_iter((0..self.settings.links.len()).filter(|it| self.settings.links[*it].contains(&host)));
        // A connection belongs to a link in one role, so the old ones must end first.
        for _ in 0..MAX_POLLS {
            if self.hosts[host].core.is_some() || self.net.ends_of(host).is_empty() {
                break;
            }
            self.run_for(POLL_INTERVAL);
        }
        if links.is_empty() || self.hosts[host].core.is_some() || !self.net.ends_of(host).is_empty() {
            let name = &self.hosts[host].name;
            return self.complain(format!("{name} cannot change its role, because it is not a hub that is down"));
        }
        let mut peers = Vec::new();
        for &link in &links {
            let ends = self.settings.links[link];
            let peer = ends[usize::from(ends[0] == host)];
            let edge = &mut self.net.edges[link];
            edge.uplink = is_leaf;
            edge.hosts = if is_leaf { [host, peer] } else { ends };
            edge.dials = [true, !is_leaf && self.settings.link.dial == Dial::Both];
            peers.push(peer);
        }
        self.hosts[host].uplinks = Uplinks::default();
        if is_leaf {
            self.hosts[host].uplinks.edges = links;
            self.settings.uplinks.insert(host, peers);
            self.net.leaves.insert(host);
        } else {
            self.settings.uplinks.remove(&host);
            self.net.leaves.remove(&host);
        }
        self.hosts[host].has_archive = !is_leaf;
        self.oracle.uploads.note_archive(host, !is_leaf, self.oracle.history.moment());
        let below = self.net.edges.iter().enumerate().filter(|(_, edge)| edge.uplink && edge.hosts[1] == host);
        for link in Vec::from_iter(below.map(|(link, _)| link)) {
            if is_leaf { self.cut(link) } else { self.repair(link) }
        }
        self.start(host);
        if !is_leaf {
            for link in 0..self.settings.links.len() {
                if self.settings.links[link][1] == host {
                    self.dial_again(link, 0);
                }
            }
        }
    }
}
