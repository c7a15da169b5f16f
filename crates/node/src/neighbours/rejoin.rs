//! Keeps a copied or moved data directory from joining its former network unasked.
//!
//! 1. A start from a backup discards the [address book](super::address_book). The broker has a problem from then until
//!    it reaches another broker, also across restarts.
//! 2. A start that names peers discards it too, unless one of them is a stored peer. An address of the address book
//!    is no evidence, because its broker may have moved first. Nor is the broker's own, in a list that all brokers share.
//!    A directory that has not stored its peers yet keeps its address book.

use super::address_book::{self, AddressBook};
use super::peers::peer_id_in;
use crate::channels::event_loop::{ControlInput, CoreHandle};
use crate::problems::Problems;
use crate::storage::data_dir::{DISCARDED_FILE, PEERS_FILE};
use crate::storage::file_writer::{FileWriter, read_small_file};
use crate::storage::replication::ReplicatedFiles;
use enroute_types::Problem;
use libp2p::Multiaddr;
use libp2p::multiaddr::Protocol;
use std::path::Path;
use std::sync::Arc;
use tokio::sync::watch;

const NOT_REJOINED: &str = "not_rejoined";

/// The stored state that decides whom a starting broker dials.
pub(crate) struct Rejoin {
    members: AddressBook,
    /// `None` if the directory has never stored its peers.
    peers: Option<Vec<Multiaddr>>,
    discarded: AddressBook,
}

impl Rejoin {
    pub(crate) fn read(dir: &Path, replicated: Option<&ReplicatedFiles>) -> Rejoin {
        let text = |name: &str| {
            let warn = |error: &_| tracing::warn!(%error, "cannot read a file of known brokers");
            let bytes = read_small_file(dir, replicated, name).inspect_err(warn).ok()??;
            Some(String::from_utf8_lossy(&bytes).into_owned())
        };
        let book = |name: &str| AddressBook::read(name, &text(name).unwrap_or_default());
        let peers = text(PEERS_FILE).map(|text| text.lines().filter_map(|line| line.trim().parse().ok()).collect());
        Rejoin { members: book(address_book::FILE), peers, discarded: book(DISCARDED_FILE) }
    }

    /// Applies the rules to a start with these peers. Returns the files to write, in an order that survives a crash.
    /// `own` has the addresses of this broker.
    pub(crate) fn start(
        &mut self,
        peers: &[Multiaddr],
        own: &[Multiaddr],
        is_restored: bool,
    ) -> Vec<(&'static str, String)> {
        let is_own = |peer: &&Multiaddr| own.iter().any(|own| is_same_broker(own, peer));
        let peers: Vec<Multiaddr> = peers.iter().filter(|peer| !is_own(peer)).cloned().collect();
        let mut files = Vec::new();
        if !self.members.is_empty() && is_restored {
            tracing::warn!("the data directory is a backup, so the broker does not dial the brokers that it remembers");
            self.discarded = std::mem::take(&mut self.members);
            files.push((DISCARDED_FILE, self.discarded.to_text()));
            files.push((address_book::FILE, String::new()));
        } else if !self.members.is_empty() && self.are_all_new(&peers) {
            tracing::warn!(
                "all configured peers are new, so the broker forgets the brokers that it remembers. They can still dial \
                 it, so in another network it also needs a new address, or a new key from `enroute key --rotate`"
            );
            self.members = AddressBook::default();
            files.push((address_book::FILE, String::new()));
        }
        // A start without peers stays in the network of the stored ones.
        if self.peers.as_ref().is_none_or(|stored| !peers.is_empty() && *stored != peers) {
            files.push((PEERS_FILE, to_text(&peers)));
        }
        files
    }

    fn are_all_new(&self, peers: &[Multiaddr]) -> bool {
        let Some(stored) = &self.peers else { return false };
        !peers.is_empty() && !stored.iter().any(|known| peers.iter().any(|peer| is_same_broker(peer, known)))
    }

    /// Returns the brokers to dial, and the task that keeps the files up to date. `reloads` has each new list of peers.
    /// Only a broker that `chooses_neighbours` would have dialled those of its backup.
    pub(crate) fn follow(
        self,
        chooses_neighbours: bool,
        core: CoreHandle,
        problems: Arc<Problems>,
        mut reloads: watch::Receiver<Vec<Multiaddr>>,
        file_writer: FileWriter,
    ) -> (AddressBook, impl Future<Output = ()> + use<>) {
        let former = self.discarded.addresses().next();
        if let Some(former) = former.as_ref().filter(|_| chooses_neighbours) {
            let cause = "the broker was restored from a backup, and has had no link to its network since";
            let remedy = format!(
                "if it replaces the original, start it with `--peer` and the address of another broker, such as {former}; \
                 if it is a trial or is to stay alone, start it with `--no-mesh`"
            );
            problems.report(Problem::new(NOT_REJOINED, cause, remedy));
        }
        let task = async move {
            let rejoined = async {
                if former.is_some() && core.query(|joined| ControlInput::Joined { others: 1, joined }).await.is_some() {
                    problems.clear(NOT_REJOINED);
                    file_writer.write((DISCARDED_FILE, String::new()));
                }
            };
            let store_peers = async {
                while reloads.changed().await.is_ok() {
                    file_writer.write((PEERS_FILE, to_text(&reloads.borrow_and_update())));
                }
            };
            tokio::join!(rejoined, store_peers);
        };
        (self.members, task)
    }
}

/// Peer ids decide if both addresses have one.
fn is_same_broker(one: &Multiaddr, other: &Multiaddr) -> bool {
    let is_place = |part: &Protocol<'_>| !matches!(part, Protocol::P2p(_));
    match (peer_id_in(one), peer_id_in(other)) {
        (Some(one), Some(other)) => one == other,
        _ => one.iter().filter(is_place).eq(other.iter().filter(is_place)),
    }
}

fn to_text(peers: &[Multiaddr]) -> String {
    peers.iter().map(|peer| format!("{peer}\n")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use enroute_testkit::TempDir;
    use libp2p::PeerId;

    /// Starts with each list of peers in turn, and returns whether the address book is left.
    fn keeps_members(starts: &[&[&str]]) -> bool {
        let dir = TempDir::new("rejoin");
        let seed = PeerId::random();
        dir.write(address_book::FILE, &format!("/ip4/192.0.2.1/tcp/1/p2p/{seed}\n"));
        let own = [crate::parse_address("own:1").unwrap()];
        for peers in starts {
            let parse = |text: &&str| {
                let text = text.replace("SEED", &seed.to_string()).replace("OTHER", &PeerId::random().to_string());
                crate::parse_address(&text).unwrap()
            };
            for (name, content) in Rejoin::read(&dir, None).start(&Vec::from_iter(peers.iter().map(parse)), &own, false)
            {
                dir.write(name, &content);
            }
        }
        !Rejoin::read(&dir, None).members.is_empty()
    }

    #[test]
    fn only_a_start_whose_peers_are_all_new_forgets_the_members() {
        let cases: &[(&[&[&str]], bool)] = &[
            (&[&["a:1"]], true),
            (&[&["a:1"], &["a:1"]], true),
            (&[&["a:1"], &[]], true),
            (&[&["a:1"], &[], &["a:1/p2p/OTHER"]], true),
            (&[&["a:1"], &["b:1", "a:1"], &["b:1"]], true),
            (&[&["a:1/p2p/SEED"], &["b:1/p2p/SEED"]], true),
            (&[&["a:1"], &["own:1"], &["a:1"]], true),
            (&[&["a:1"], &["b:1"]], false),
            (&[&["a:1"], &[], &["b:1"]], false),
            (&[&[], &["b:1"]], false),
            (&[&["a:1"], &["192.0.2.1:1"]], false),
            (&[&["a:1/p2p/SEED"], &["a:1/p2p/OTHER"]], false),
            (&[&["a:1", "own:1"], &["b:1", "own:1"]], false),
        ];
        for (starts, expected) in cases {
            assert_eq!(keeps_members(starts), *expected, "{starts:?}");
        }
    }
}
