//! Admission control: which brokers and clients may connect.
//!
//! A revocation is checked first, so it also applies to peers that the configuration lists.

use crate::clock::unix_seconds;
use crate::invitation::{Invitation, Invited, Revocation, read_invitation};
use bytes::Bytes;
use enroute_broker::Bound;
use enroute_types::{BrokerId, RevocationInfo, Role};
use enroute_wire::{HelloRefused, RefusalCode};
use libp2p::PeerId;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::Arc;
use tokio::sync::{Notify, watch};

/// The size of the cache of verified invitations, which is cleared when it is full.
const MAX_CACHED_INVITATIONS: usize = 1 << 17;

/// Decides who may connect.
#[derive(Debug, Default)]
pub(crate) struct Admission {
    /// The network, if it admits by invitation.
    network: Option<PeerId>,
    /// Further network keys that are accepted, during a key rotation.
    trusted: Vec<PeerId>,
    /// Brokers that need no invitation. Without any, and without a network, every broker is admitted.
    allowed: BTreeSet<PeerId>,
    /// The configured peers and uplinks, which are implicitly allowed.
    configured: Mutex<BTreeSet<PeerId>>,
    /// The brokers that have been admitted for no other reason.
    admitted_as_configured: Mutex<BTreeSet<PeerId>>,
    /// The latest revocation of each peer by each network.
    revoked: Mutex<BTreeMap<PeerId, BTreeMap<PeerId, Revoked>>>,
    revocation_added: watch::Sender<()>,
    /// The verified invitations, by the peer that presented them.
    known: Mutex<BTreeMap<PeerId, (Bytes, Invitation)>>,
    admitted: Mutex<BTreeMap<PeerId, Admitted>>,
    /// For each broker, the issue time of the invitation that the core enforces, and whether it ever had filters.
    bound: Mutex<BTreeMap<PeerId, (u64, bool)>>,
    /// Neighbours with which revocations are still to be exchanged.
    neighbours: Mutex<BTreeSet<PeerId>>,
    has_neighbours: Notify,
    /// The revocation of this broker that the latest refusal has brought.
    own_revocation: watch::Sender<Option<String>>,
}

#[derive(Debug)]
struct Revoked {
    at: u64,
    /// The signed revocation.
    line: String,
}

/// The invitations with which a peer has been admitted.
#[derive(Debug)]
struct Admitted {
    /// The issue time of the oldest, or 0 if the peer was admitted without one.
    oldest: u64,
    /// The issue time and the expiry of the newest, if the peer is a broker that needs an invitation.
    newest: Option<(u64, u64)>,
}

/// The filters that the core must now enforce on a broker, or `None` for no restriction.
pub(crate) type BoundUpdate = (BrokerId, Option<Arc<Bound>>);

fn revoked(peer: &PeerId) -> String {
    format!("the invitation of peer {peer} is revoked")
}

impl Admission {
    pub(crate) fn new(network: Option<PeerId>, allowed: BTreeSet<PeerId>) -> Admission {
        Admission { network, allowed, ..Admission::default() }
    }

    /// Also accepts the invitations and revocations of these networks.
    pub(crate) fn trusting(self, trusted: Vec<PeerId>) -> Admission {
        Admission { trusted, ..self }
    }

    pub(crate) fn set_configured(&self, peers: impl Iterator<Item = PeerId>) {
        let mut configured = self.configured.lock();
        configured.clear();
        configured.extend(peers);
    }

    /// Whether a broker was admitted only because it was configured, and is not configured any more. The core keeps its
    /// routing records, so it stays reachable until a restart.
    pub(crate) fn has_unlisted_broker(&self) -> bool {
        let admitted = self.admitted_as_configured.lock().clone();
        admitted.iter().any(|peer| !self.is_listed(peer) && self.revoked_at(peer).is_none())
    }

    /// Notes the reason for which a listed broker is admitted.
    fn record_listed(&self, peer: &PeerId, is_invited: bool) {
        let mut admitted = self.admitted_as_configured.lock();
        match is_invited || self.allowed.contains(peer) {
            true => admitted.remove(peer),
            false => admitted.insert(*peer),
        };
    }

    fn is_listed(&self, peer: &PeerId) -> bool {
        self.allowed.contains(peer) || self.configured.lock().contains(peer)
    }

    pub(crate) fn network(&self) -> Option<PeerId> {
        self.network
    }

    pub(crate) fn trusts(&self, network: PeerId) -> bool {
        self.network == Some(network) || self.trusted.contains(&network)
    }

    /// Checks whether a broker may take a role, given the invitation that it presents.
    ///
    /// # Errors
    /// The reason, with a hint.
    pub(crate) fn admit(&self, peer: &PeerId, presented: Option<&Bytes>, role: Role, now: u64) -> Result<(), String> {
        if self.network.is_none() {
            if self.allowed.is_empty() {
                return Ok(());
            }
            if !self.is_listed(peer) {
                return Err(format!("peer {peer} is not on the allow-list"));
            }
            self.record_listed(peer, false);
            return Ok(());
        }
        let is_revoked = self.revoked_at(peer).is_some();
        let invitation = self.invitation(peer, presented, now);
        if self.is_listed(peer) && !is_revoked {
            let invitation = invitation.ok().flatten();
            self.record_listed(peer, invitation.as_ref().is_some_and(|it| it.role == Invited::Core));
            self.record_admission(peer, invitation.map_or(0, |it| it.since), None);
            return Ok(());
        }
        let invitation = invitation?.ok_or_else(|| match is_revoked {
            true => revoked(peer),
            false => format!(
                "peer {peer} has no invitation to this network: create one with `enroute invite --peer {peer}` and \
                 pass it to `enroute run --invitation`"
            ),
        })?;
        match (invitation.role, role) {
            (Invited::Core, _) | (Invited::Leaf, Role::Leaf | Role::Parent) => {
                self.record_admission(peer, invitation.since, Some(invitation.until));
                Ok(())
            }
            (Invited::Leaf, Role::Core) => {
                Err(format!("peer {peer} is invited as a leaf broker: start it with --leaf instead of --peer"))
            }
            (Invited::Client, _) => Err(format!("peer {peer} is invited as a client, not as a broker")),
        }
    }

    /// As [`Admission::admit`] at the current time, with the refusal for a hello.
    pub(crate) fn admit_now(&self, peer: &PeerId, invitation: Option<&Bytes>, role: Role) -> Result<(), HelloRefused> {
        let admitted = self.admit(peer, invitation, role, unix_seconds());
        admitted.map_err(|reason| HelloRefused::new(RefusalCode::NotAllowed, reason))
    }

    /// Checks whether a client may connect, and returns its invitation. `presented` is the invitation's text form.
    ///
    /// # Errors
    /// The invitation is invalid, or it is missing although it is required or the client's last one was revoked.
    pub(crate) fn admit_client(
        &self,
        peer_id: &str,
        presented: Option<&Bytes>,
        is_required: bool,
        now: u64,
    ) -> Result<Option<Invitation>, String> {
        let (Some(_), Ok(peer)) = (self.network, peer_id.parse()) else { return Ok(None) };
        let Some(presented) = presented else {
            return match (self.revoked_at(&peer), is_required) {
                (Some(_), _) => Err(revoked(&peer)),
                (None, true) => Err("this broker requires an invitation from clients: create one with `enroute \
                                     invite --role client --data-dir DIR --output DIR/identity.invitation`, and use \
                                     DIR as the client's identity"
                    .into()),
                (None, false) => Ok(None),
            };
        };
        let (_, presented) = read_invitation(&String::from_utf8_lossy(presented))?;
        let invitation = self.invitation(&peer, Some(&presented), now)?;
        Ok(invitation.inspect(|invitation| self.record_admission(&peer, invitation.since, None)))
    }

    /// Validates the invitation that a peer presents, if it presents one.
    fn invitation(&self, peer: &PeerId, presented: Option<&Bytes>, now: u64) -> Result<Option<Invitation>, String> {
        let (Some(network), Some(presented)) = (self.network, presented) else { return Ok(None) };
        let invitation = self
            .read(peer, presented)
            .ok_or_else(|| format!("the invitation of peer {peer} is not signed by the network that it names"))?;
        let hint = || format!("create a new one with `enroute invite --peer {peer}`");
        if !self.trusts(invitation.network) {
            return Err(format!("peer {peer} is invited to another network, {}, not to {network}", invitation.network));
        }
        if invitation.peer != *peer {
            return Err(format!(
                "peer {peer} presents the invitation of another peer, {}: {}",
                invitation.peer,
                hint()
            ));
        }
        if self.is_revoked(&invitation) {
            return Err(revoked(peer));
        }
        if invitation.until < now {
            return Err(format!("the invitation of peer {peer} has expired: {}", hint()));
        }
        Ok(Some(invitation))
    }

    fn record_admission(&self, peer: &PeerId, since: u64, until: Option<u64>) {
        let mut all = self.admitted.lock();
        let admitted = all.entry(*peer).or_insert(Admitted { oldest: since, newest: None });
        admitted.oldest = admitted.oldest.min(since);
        admitted.newest = admitted.newest.max(until.map(|until| (since, until)));
    }

    /// The admitted brokers whose invitations have expired since the last call.
    pub(crate) fn take_expired(&self, now: u64) -> Vec<PeerId> {
        let mut all = self.admitted.lock();
        all.iter_mut().filter_map(|(peer, it)| it.newest.take_if(|(_, until)| *until < now).map(|_| *peer)).collect()
    }

    /// Whether a revoked peer may still be connected with an invitation that is no longer valid.
    pub(crate) fn must_disconnect(&self, peer: &PeerId) -> bool {
        let at = self.revoked_at(peer);
        self.admitted.lock().get(peer).is_none_or(|admitted| Some(admitted.oldest) <= at)
    }

    /// The update for the core, which need not hear about brokers that were never restricted. A broker that presents no
    /// invitation, or an older one than before, keeps its last filters, because old records can be replayed.
    pub(crate) fn bound_update(&self, peer: &PeerId, presented: Option<&Bytes>) -> Option<BoundUpdate> {
        let invitation = self.verified(peer, presented)?;
        let since = invitation.since;
        let bound = invitation.bound();
        let mut all = self.bound.lock();
        let (latest, was_bound) = all.get(peer).copied().unwrap_or_default();
        if since < latest {
            return None;
        }
        all.insert(*peer, (since, was_bound || bound.is_some()));
        (bound.is_some() || was_bound).then(|| (BrokerId::of_peer(&peer.to_string()), bound))
    }

    /// The invitation that a peer presents, if this network has signed it for that peer. It may be revoked or expired.
    pub(crate) fn verified(&self, peer: &PeerId, presented: Option<&Bytes>) -> Option<Invitation> {
        let invitation = self.read(peer, presented?)?;
        (self.trusts(invitation.network) && invitation.peer == *peer).then_some(invitation)
    }

    /// Verifies an invitation's signature, or finds it in the cache.
    fn read(&self, peer: &PeerId, presented: &Bytes) -> Option<Invitation> {
        if let Some((_, invitation)) = self.known.lock().get(peer).filter(|(bytes, _)| bytes == presented) {
            return Some(invitation.clone());
        }
        let invitation = Invitation::verify(presented)?;
        let mut known = self.known.lock();
        if known.len() >= MAX_CACHED_INVITATIONS {
            known.clear();
        }
        known.insert(*peer, (presented.clone(), invitation.clone()));
        Some(invitation)
    }

    pub(crate) fn revoked_at(&self, peer: &PeerId) -> Option<u64> {
        self.revoked.lock().get(peer)?.values().map(|revoked| revoked.at).max()
    }

    pub(crate) fn is_revoked(&self, invitation: &Invitation) -> bool {
        Some(invitation.since) <= self.revoked_at(&invitation.peer)
    }

    /// Records a revocation and returns its peer. `None` if it is invalid, of another network, or already known.
    pub(crate) fn revoke(&self, line: &str) -> Option<PeerId> {
        let Revocation { network, peer, at } = Revocation::verify(line).filter(|it| self.trusts(it.network))?;
        let mut all = self.revoked.lock();
        let by_network = all.entry(peer).or_default();
        if by_network.get(&network).is_some_and(|known| known.at >= at) {
            return None;
        }
        by_network.insert(network, Revoked { at, line: line.trim().to_owned() });
        self.revocation_added.send_replace(());
        Some(peer)
    }

    pub(crate) fn watch_revocations(&self) -> watch::Receiver<()> {
        self.revocation_added.subscribe()
    }

    /// All signed revocations, in an order that is the same at every broker.
    pub(crate) fn revocations(&self) -> Vec<String> {
        self.revoked.lock().values().flat_map(BTreeMap::values).map(|revoked| revoked.line.clone()).collect()
    }

    /// The latest revocation of each peer that follows `after`, up to a limit.
    pub(crate) fn list_revocations(&self, after: Option<PeerId>, limit: usize) -> Vec<RevocationInfo> {
        let all = self.revoked.lock();
        let latest = all.range((after.map_or(Unbounded, Excluded), Unbounded)).filter_map(|(peer, by_network)| {
            let (network, revoked) = by_network.iter().max_by_key(|(_, revoked)| revoked.at)?;
            let mut info = RevocationInfo::default();
            info.peer = peer.to_string();
            info.network = network.to_string();
            info.revoked_at = revoked.at;
            Some(info)
        });
        latest.take(limit).collect()
    }

    /// Schedules an exchange of revocations with the neighbour on a new link.
    pub(crate) fn queue_revocation_exchange(&self, peer: PeerId) {
        if self.network.is_some() {
            self.neighbours.lock().insert(peer);
            self.has_neighbours.notify_one();
        }
    }

    /// Schedules an exchange with each broker that has been admitted by its invitation.
    pub(crate) fn queue_all_revocation_exchanges(&self) {
        for (peer, _) in self.admitted.lock().iter().filter(|(_, admitted)| admitted.newest.is_some()) {
            self.queue_revocation_exchange(*peer);
        }
    }

    /// The signed revocation for which a peer is refused, unless it presents a later invitation.
    pub(crate) fn revocation_of(&self, peer: &PeerId, presented: Option<&Bytes>) -> Option<Bytes> {
        if self.verified(peer, presented).is_some_and(|invitation| !self.is_revoked(&invitation)) {
            return None;
        }
        let all = self.revoked.lock();
        let latest = all.get(peer)?.values().max_by_key(|revoked| revoked.at)?;
        Some(latest.line.clone().into())
    }

    /// Takes the revocation in a refusal of this broker. It relies only on the network's signature.
    pub(crate) fn note_own_revocation(&self, own: PeerId, line: &[u8]) {
        let line = String::from_utf8_lossy(line);
        let revocation = Revocation::verify(&line).filter(|it| it.peer == own && self.trusts(it.network));
        if revocation.map(|it| it.at) > self.revoked_at(&own) {
            self.own_revocation.send_replace(Some(line.into_owned()));
        }
    }

    pub(crate) fn watch_own_revocation(&self) -> watch::Receiver<Option<String>> {
        self.own_revocation.subscribe()
    }

    /// Waits for new neighbours. Cancelling the wait loses none.
    pub(crate) async fn new_neighbours(&self) -> BTreeSet<PeerId> {
        self.has_neighbours.notified().await;
        std::mem::take(&mut *self.neighbours.lock())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Keypair, revoke};
    use enroute_filter::Filter;

    const NOW: u64 = 1_800_000_000;

    /// A network's key, a peer, and the admission control of a broker in that network.
    fn closed_network() -> (Keypair, PeerId, Admission) {
        let key = Keypair::generate_ed25519();
        let admission = Admission::new(Some(key.public().to_peer_id()), BTreeSet::new());
        (key, PeerId::random(), admission)
    }

    fn invite(key: &Keypair, peer: PeerId, role: Invited, days: u32) -> Bytes {
        let line = Invitation::new(key, peer, role, NOW, days).sign(key).unwrap();
        assert!(line.starts_with("ey"), "no option of a command line: {line}");
        read_invitation(&format!(" {line}\n")).unwrap().1
    }

    #[test]
    fn invited_peers_are_admitted_and_others_get_a_reason() {
        let (key, other_key) = (Keypair::generate_ed25519(), Keypair::generate_ed25519());
        let [peer, other, listed] = [(); 3].map(|()| Keypair::generate_ed25519().public().to_peer_id());
        let admission = Admission::new(Some(key.public().to_peer_id()), [listed].into());
        let admit = |peer: &PeerId, presented: Option<&Bytes>, role| admission.admit(peer, presented, role, NOW + 10);
        let core = invite(&key, peer, Invited::Core, 1);
        assert_eq!((admit(&peer, Some(&core), Role::Core), admit(&listed, None, Role::Core)), (Ok(()), Ok(())));
        let leaf = invite(&key, peer, Invited::Leaf, 1);
        assert_eq!(admit(&peer, Some(&leaf), Role::Leaf), Ok(()));
        let mut forged = core.to_vec();
        forged[20] ^= 1;
        for (peer, presented, words) in [
            (peer, None, "enroute invite --peer"),
            (other, Some(core.clone()), "of another peer"),
            (peer, Some(invite(&other_key, peer, Invited::Core, 1)), "another network"),
            (peer, Some(invite(&key, peer, Invited::Client, 1)), "as a client"),
            (peer, Some(leaf), "--leaf"),
            (peer, Some(invite(&key, peer, Invited::Core, 0)), "has expired"),
            (peer, Some(forged.into()), "not signed"),
            (peer, Some(Bytes::new()), "not signed"),
        ] {
            let refused = admit(&peer, presented.as_ref(), Role::Core).unwrap_err();
            assert!(refused.contains(words), "{words}: {refused}");
        }
        assert!(read_invitation("12D3KooW").is_err_and(|error| error.contains("enroute invite")));
    }

    #[test]
    fn a_revocation_ends_older_invitations() {
        let (key, peer, admission) = closed_network();
        let core = invite(&key, peer, Invited::Core, 30);
        let revocation = |key: &Keypair| revoke(key, peer, NOW).unwrap();
        assert_eq!(admission.revoke(&revocation(&Keypair::generate_ed25519())), None, "of another network");
        assert_eq!((admission.revoke(&revocation(&key)), admission.revoke(&revocation(&key))), (Some(peer), None));
        assert_eq!(admission.revocations(), [revocation(&key)]);
        assert!(admission.admit(&peer, Some(&core), Role::Core, NOW).unwrap_err().contains("revoked"));
        let mut later = Invitation::new(&key, peer, Invited::Core, NOW + 1, 30);
        later.team = Some("sensors".into());
        let later = read_invitation(&later.sign(&key).unwrap()).unwrap().1;
        assert_eq!(admission.admit(&peer, Some(&later), Role::Core, NOW), Ok(()));
        // A signed invitation cannot pass for a revocation.
        let line = Invitation::new(&key, peer, Invited::Core, NOW, 1).sign(&key).unwrap();
        assert_eq!(admission.revoke(&line), None);
    }

    #[test]
    fn a_refusal_counts_only_with_this_networks_revocation_of_this_broker() {
        let (key, own, admission) = closed_network();
        let noted = admission.watch_own_revocation();
        let of_other_network = revoke(&Keypair::generate_ed25519(), own, NOW).unwrap();
        for line in [of_other_network, revoke(&key, PeerId::random(), NOW).unwrap(), "revoked".to_owned()] {
            admission.note_own_revocation(own, line.as_bytes());
            assert_eq!(*noted.borrow(), None);
        }
        admission.note_own_revocation(own, revoke(&key, own, NOW).unwrap().as_bytes());
        assert!(noted.borrow().is_some());
    }

    #[test]
    fn a_revocation_applies_to_listed_peers() {
        let (key, peer) = (Keypair::generate_ed25519(), PeerId::random());
        let admission = Admission::new(Some(key.public().to_peer_id()), [peer].into());
        assert_eq!(admission.admit(&peer, None, Role::Core, NOW), Ok(()));
        admission.revoke(&revoke(&key, peer, NOW).unwrap());
        assert!(admission.must_disconnect(&peer));
        for presented in [None, Some(invite(&key, peer, Invited::Core, 1))] {
            assert!(admission.admit(&peer, presented.as_ref(), Role::Core, NOW).unwrap_err().contains("revoked"));
        }
    }

    #[test]
    fn a_late_revocation_spares_a_peer_with_a_newer_invitation() {
        let (key, peer, admission) = closed_network();
        admission.admit(&peer, Some(&invite(&key, peer, Invited::Core, 1)), Role::Core, NOW).unwrap();
        for (at, must_disconnect) in [(NOW - 1, false), (NOW, true)] {
            admission.revoke(&revoke(&key, peer, at).unwrap());
            assert_eq!(admission.must_disconnect(&peer), must_disconnect);
        }
    }

    #[test]
    fn a_broker_expires_once_with_its_newest_invitation() {
        let (key, peer, admission) = closed_network();
        for days in [1, 3, 1] {
            admission.admit(&peer, Some(&invite(&key, peer, Invited::Core, days)), Role::Core, NOW).unwrap();
        }
        let end = NOW + 3 * crate::invitation::DAY;
        assert_eq!([end, end + 1, end + 2].map(|now| admission.take_expired(now)), [vec![], vec![peer], vec![]]);
    }

    #[test]
    fn during_a_key_rotation_both_keys_invite_and_revoke() {
        let ([old, new], peer) = ([(); 2].map(|()| Keypair::generate_ed25519()), PeerId::random());
        let admission = Admission::new(Some(new.public().to_peer_id()), BTreeSet::new());
        let admission = admission.trusting(vec![old.public().to_peer_id()]);
        let admit = |key| admission.admit(&peer, Some(&invite(key, peer, Invited::Core, 1)), Role::Core, NOW);
        assert_eq!([admit(&old), admit(&new)], [Ok(()), Ok(())]);
        admission.revoke(&revoke(&new, peer, NOW).unwrap());
        assert!(admit(&old).is_err() && admit(&new).is_err());
    }

    #[test]
    fn an_invitation_refuses_filters_that_older_brokers_cannot_read() {
        let (key, peer, _) = closed_network();
        let whole = Invitation::new(&key, peer, Invited::Core, NOW, 1);
        for (text, is_accepted) in [("a > b + 1", true), ("'a' IN tags", false), ("tags[] IS NULL", false)] {
            let filter = Some(Filter::parse(text).unwrap());
            assert_eq!(Invitation { publish: filter.clone(), ..whole.clone() }.sign(&key).is_ok(), is_accepted);
            assert_eq!(Invitation { subscribe: filter, ..whole.clone() }.sign(&key).is_ok(), is_accepted);
        }
    }

    #[test]
    fn an_invitation_can_restrict_a_brokers_events() {
        let (key, peer, admission) = closed_network();
        let whole = Invitation::new(&key, peer, Invited::Core, NOW, 1);
        let filter = |text: &str| Filter::parse(text).unwrap();
        let bound = Invitation { subscribe: Some(filter("site = 'north'")), ..whole.clone() };
        // An invitation without filters keeps the encoding in which such invitations were signed.
        let words = String::from_utf8(serde_json::to_vec(&whole).unwrap()).unwrap();
        assert!(words.ends_with(&format!("\"until\":{}}}", whole.until)), "{words}");
        let [whole, bound] = [whole, bound].map(|it| read_invitation(&it.sign(&key).unwrap()).unwrap().1);
        assert_eq!((admission.bound_update(&peer, Some(&whole)), admission.bound_update(&peer, None)), (None, None));
        let expected = Arc::new(Bound { publish: Filter::always(), subscribe: filter("site = 'north'") });
        let id = BrokerId::of_peer(&peer.to_string());
        for _ in 0..2 {
            assert_eq!(admission.bound_update(&peer, Some(&bound)), Some((id, Some(expected.clone()))));
        }
        assert_eq!(admission.bound_update(&PeerId::random(), Some(&bound)), None, "it is another one's");
        assert_eq!(admission.bound_update(&peer, Some(&whole)), Some((id, None)), "a later one says nothing of it");
    }

    #[test]
    fn an_open_broker_admits_any_peer() {
        let [peer, listed] = [(); 2].map(|()| PeerId::random());
        assert_eq!(Admission::default().admit(&peer, None, Role::Core, NOW), Ok(()));
        let closed = Admission::new(None, [listed].into());
        assert!(closed.admit(&peer, None, Role::Core, NOW).unwrap_err().contains("allow-list"));
        assert_eq!(closed.admit(&listed, None, Role::Core, NOW), Ok(()));
    }
}
