//! The renewed invitations that a parent hands to its leaf brokers.
//!
//! They come from the operator's orders, and from the file `renewals` in the data directory, which the broker reads again
//! whenever it changes. Each line of that has an invitation, which a name or any other text may follow.
//!
//! A leaf never returns to an earlier invitation, so a renewal that this broker's access rules would refuse is withheld.
//! That is a problem only for a leaf that has come here, because the file also lists core brokers and the leaves of others.

use crate::clock::unix_seconds;
use crate::invitation::{Invitation, SignedInvitation, read_invitation};
use crate::problems::Problems;
use crate::security::access::{Access, AccessRules, LeafGate};
use crate::security::admission::Admission;
use crate::storage::data_dir::read_if_exists;
use enroute_filter::Limits;
use enroute_types::Problem;
use libp2p::PeerId;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use tokio::sync::{Mutex, watch};

pub(super) const FILE: &str = "renewals";
const POLL_INTERVAL: Duration = Duration::from_secs(2);
const PROBLEM: &str = "renewals_unusable";
const REMEDY: &str = "copy the output of `enroute network renew` to that file again, or delete it";
const WITHHELD_REMEDY: &str =
    "apply a later invitation whose team and rights the access rules admit, or change the rules";

/// The content of a file of invitations.
#[derive(Debug, Default)]
pub(super) struct Content {
    pub(super) invitations: Vec<SignedInvitation>,
    /// The first reason why a part of the file is unusable.
    pub(super) fault: Option<String>,
}

/// The properties of a file that a change of its content also changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Version {
    modified: Option<SystemTime>,
    length: u64,
}

/// The file and the rules as of the last refresh.
struct Known {
    file: Option<Version>,
    rules: watch::Receiver<AccessRules>,
}

/// The invitations of both sources.
#[derive(Default)]
struct Listed {
    of_file: Vec<SignedInvitation>,
    ordered: Vec<SignedInvitation>,
}

/// The reasons for the problem.
#[derive(Default)]
struct Faults {
    of_file: Option<String>,
    /// Why the latest renewal of each of these leaves is withheld.
    withheld: BTreeMap<PeerId, String>,
}

impl Faults {
    fn problem(&self) -> Option<Problem> {
        if let Some(fault) = &self.of_file {
            return Some(Problem::new(PROBLEM, fault.clone(), REMEDY));
        }
        let first = self.withheld.values().next()?;
        let cause = match self.withheld.len() {
            1 => format!("a renewal is withheld: with it, {first}"),
            count => format!("{count} renewals are withheld: with the first, {first}"),
        };
        Some(Problem::new(PROBLEM, cause, WITHHELD_REMEDY))
    }
}

/// See the [module documentation](self).
pub(crate) struct Renewals {
    /// `None` without a data directory or a closed network.
    path: Option<PathBuf>,
    admission: Arc<Admission>,
    access: Arc<Access>,
    problems: Arc<Problems>,
    /// It is locked while the file is read.
    known: Mutex<Known>,
    listed: parking_lot::Mutex<Listed>,
    by_peer: watch::Sender<BTreeMap<PeerId, Vec<SignedInvitation>>>,
    /// The invitation that each leaf has presented last, for those that are asleep when the file or the rules change.
    presented: parking_lot::Mutex<BTreeMap<PeerId, Invitation>>,
    faults: parking_lot::Mutex<Faults>,
}

impl Renewals {
    pub(crate) fn new(
        data_dir: Option<&Path>,
        admission: Arc<Admission>,
        access: Arc<Access>,
        problems: Arc<Problems>,
    ) -> Renewals {
        Renewals {
            path: data_dir.filter(|_| admission.network().is_some()).map(|dir| dir.join(FILE)),
            known: Mutex::new(Known { file: None, rules: access.subscribe() }),
            admission,
            access,
            problems,
            by_peer: watch::Sender::default(),
            presented: Default::default(),
            faults: Default::default(),
            listed: Default::default(),
        }
    }

    /// The latest renewal that the access rules admit, of the invitation that a leaf has presented. That may have
    /// expired.
    pub(crate) fn of(&self, presented: &Invitation) -> Option<SignedInvitation> {
        self.presented.lock().insert(presented.peer, presented.clone());
        self.review(presented.peer)
    }

    /// Chooses the renewal of a leaf that has come here, and reports whether its latest one is withheld.
    fn review(&self, peer: PeerId) -> Option<SignedInvitation> {
        // Held throughout, so that an earlier verdict cannot overwrite a later one.
        let mut faults = self.faults.lock();
        let presented = self.presented.lock().get(&peer)?.clone();
        let valid = self.valid_renewals(&presented);
        let before = faults.withheld.remove(&peer);
        // No rule lists a former hub, which keeps its rights with such a renewal.
        let check = |renewal: &Invitation| match presented.is_for_hub() && renewal.has_same_rights(&presented) {
            true => Ok(()),
            false => self.check_rules(renewal),
        };
        let refusal = valid.first().and_then(|latest| check(&latest.invitation).err());
        if let Some(reason) = refusal {
            if before.as_ref() != Some(&reason) {
                tracing::warn!("withholding a renewal: with it, {reason}");
            }
            faults.withheld.insert(peer, reason);
        }
        self.report(&faults);
        valid.into_iter().find(|it| check(&it.invitation).is_ok())
    }

    /// The latest comes first. A revoked invitation has none, so that a careless renewal does not bring a stolen site
    /// back.
    fn valid_renewals(&self, presented: &Invitation) -> Vec<SignedInvitation> {
        if self.admission.is_revoked(presented) {
            return Vec::new();
        }
        let now = unix_seconds();
        let mut listed = self.by_peer.borrow().get(&presented.peer).cloned().unwrap_or_default();
        listed.retain(|it| it.invitation.renews(presented) && it.invitation.until >= now);
        listed.sort_by_key(|it| Reverse((it.invitation.since, it.invitation.until)));
        listed
    }

    /// Applies the check that the handshake would apply to a leaf with this invitation.
    fn check_rules(&self, invitation: &Invitation) -> Result<(), String> {
        // The limits apply only to events, and none passes this gate.
        LeafGate::new(self.access.clone(), Limits::default(), invitation.peer.to_string(), Some(invitation)).admit()
    }

    fn report(&self, faults: &Faults) {
        match faults.problem() {
            Some(problem) => self.problems.report(problem),
            None => self.problems.clear(PROBLEM),
        }
    }

    /// All renewals that a leaf could be given.
    pub(crate) fn of_brokers(&self) -> Vec<Invitation> {
        let by_peer = self.by_peer.borrow();
        let all = by_peer.values().flatten().map(|it| &it.invitation);
        all.filter(|it| it.role != crate::Invited::Client && self.check_rules(it).is_ok()).cloned().collect()
    }

    /// Returns a receiver that is notified when the file or the access rules have changed.
    pub(crate) fn subscribe(&self) -> watch::Receiver<impl Sized + use<>> {
        self.by_peer.subscribe()
    }

    /// Follows the file until the node stops.
    pub(crate) async fn follow(self: Arc<Self>) {
        loop {
            self.refresh().await;
            self.review_withheld();
            tokio::time::sleep(POLL_INTERVAL).await; // sleep: polls the file
        }
    }

    /// A withheld renewal ceases to be a problem when it expires, or when its leaf is revoked.
    fn review_withheld(&self) {
        let leaves: Vec<PeerId> = self.faults.lock().withheld.keys().copied().collect();
        for leaf in leaves {
            self.review(leaf);
        }
    }

    /// Reads the file if it has changed, and follows the access rules.
    pub(crate) async fn refresh(&self) {
        let Some(path) = self.path.clone() else { return };
        let mut known = self.known.lock().await;
        let before = known.file;
        let read = tokio::task::spawn_blocking(move || {
            let version = version_of(&path);
            (version != before).then(|| (version, read_file(&path)))
        });
        if let Ok(Some((version, content))) = read.await {
            known.file = version;
            self.apply(content);
        } else if known.rules.has_changed().unwrap_or(false) {
            known.rules.mark_unchanged();
            // The links then ask again for the renewals of their leaves.
            self.by_peer.send_modify(|_| {});
        } else {
            return;
        }
        self.review_all();
    }

    /// Replaces the invitations that have come as orders.
    pub(crate) fn set_ordered(&self, invitations: Vec<SignedInvitation>) {
        self.change(|listed| listed.ordered = invitations);
        self.review_all();
    }

    fn review_all(&self) {
        let leaves: Vec<PeerId> = self.presented.lock().keys().copied().collect();
        for leaf in leaves {
            self.review(leaf);
        }
    }

    fn change(&self, change: impl FnOnce(&mut Listed)) {
        let mut listed = self.listed.lock();
        change(&mut listed);
        let mut by_peer: BTreeMap<PeerId, Vec<SignedInvitation>> = BTreeMap::new();
        for signed in listed.of_file.iter().chain(&listed.ordered) {
            by_peer.entry(signed.invitation.peer).or_default().push(signed.clone());
        }
        self.by_peer.send_replace(by_peer);
    }

    fn apply(&self, Content { mut invitations, mut fault }: Content) {
        for foreign in invitations.extract_if(.., |it| !self.admission.trusts(it.invitation.network)) {
            let network = foreign.invitation.network;
            fault.get_or_insert(format!("the file `{FILE}` has invitations to another network, {network}"));
        }
        tracing::info!(invitations = invitations.len(), "read the renewed invitations");
        self.change(|listed| listed.of_file = invitations);
        if let Some(fault) = &fault {
            tracing::warn!("{fault}: {REMEDY}");
        }
        let mut faults = self.faults.lock();
        faults.of_file = fault;
        self.report(&faults);
    }
}

/// `None` if the file does not exist. One that cannot be opened has a version of its own, so that it is read again when
/// its permissions have been corrected.
fn version_of(path: &Path) -> Option<Version> {
    match std::fs::File::open(path).and_then(|file| file.metadata()) {
        Ok(metadata) => Some(Version { modified: metadata.modified().ok(), length: metadata.len() }),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => None,
        Err(_) => Some(Version { modified: None, length: 0 }),
    }
}

/// Reads the invitations of a file. A file that does not exist has none.
pub(super) fn read_file(path: &Path) -> Content {
    let bytes = match read_if_exists(path) {
        Ok(bytes) => bytes.unwrap_or_default(),
        Err(error) => return Content { invitations: Vec::new(), fault: Some(error.to_string()) },
    };
    let text = String::from_utf8_lossy(&bytes);
    let mut content = Content::default();
    for (index, line) in text.trim_start_matches('\u{feff}').lines().enumerate() {
        let Some(word) = line.split_whitespace().next().filter(|word| !word.starts_with('#')) else { continue };
        match read_invitation(word) {
            Ok(read) => content.invitations.push(read.into()),
            Err(_) => {
                let fault = || format!("line {} of {} is not a valid invitation", index + 1, path.display());
                content.fault.get_or_insert_with(fault);
            }
        }
    }
    content
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::invitation::DAY;
    use crate::security::access::RuleSource;
    use crate::{Invited, Keypair, NodeConfig, Settings, revoke};
    use enroute_testkit::TempDir;

    struct Hub {
        key: Keypair,
        dir: TempDir,
        rules: Arc<parking_lot::Mutex<AccessRules>>,
        renewals: Renewals,
    }

    impl Hub {
        fn new() -> Hub {
            let (key, dir) = (Keypair::generate_ed25519(), TempDir::new("renewals"));
            let admission = Arc::new(Admission::new(Some(key.public().to_peer_id()), Default::default()));
            let rules = Arc::new(parking_lot::Mutex::new(AccessRules::default()));
            let written = rules.clone();
            let source = RuleSource(Some(Arc::new(move || Ok(written.lock().clone()))));
            let settings = Settings { leaf_teams_and_rates: true, ..Settings::default() };
            let access = Arc::new(Access::load(source, &NodeConfig::default(), &settings).unwrap());
            Hub { renewals: Renewals::new(Some(&dir), admission, access, Arc::default()), key, dir, rules }
        }

        async fn admit_only(&self, who: &str) {
            let rule = format!("[[access.rule]]\nname = 'r'\nwho = ['{who}']\npublish = 'TRUE'");
            *self.rules.lock() = AccessRules::from_toml(&rule).unwrap();
            self.renewals.access.reload().unwrap();
            self.renewals.refresh().await;
        }

        fn problem(&self) -> Option<String> {
            self.renewals.problems.all().pop().map(|problem| problem.cause)
        }

        /// An invitation for 30 days that was issued this many days ago.
        fn issued(&self, peer: PeerId, days_ago: u64) -> Invitation {
            Invitation::new(&self.key, peer, Invited::Leaf, unix_seconds() - days_ago * DAY, 30)
        }

        async fn hand_over(&self, text: &str) {
            std::fs::write(self.dir.join(FILE), text).unwrap();
            self.renewals.refresh().await;
        }

        fn renewal_of(&self, presented: &Invitation) -> Option<Invitation> {
            self.renewals.of(presented).map(|it| it.invitation)
        }
    }

    #[tokio::test]
    async fn only_a_later_and_valid_invitation_of_an_unrevoked_leaf_is_a_renewal() {
        let (hub, peer) = (Hub::new(), PeerId::random());
        let [old, expired, valid, latest] = [90, 60, 2, 1].map(|days_ago| hub.issued(peer, days_ago));
        let lines = |all: &[&Invitation]| all.iter().map(|it| it.sign(&hub.key).unwrap() + "\n").collect::<String>();
        hub.hand_over(&lines(&[&expired, &Invitation { role: Invited::Client, ..latest.clone() }])).await;
        assert_eq!(hub.renewal_of(&old), None);
        hub.hand_over(&lines(&[&latest, &valid, &expired])).await;
        assert_eq!([&old, &latest].map(|it| hub.renewal_of(it)), [Some(latest.clone()), None]);
        assert_eq!(hub.renewal_of(&hub.issued(PeerId::random(), 90)), None);
        hub.renewals.admission.revoke(&revoke(&hub.key, peer, old.since).unwrap());
        assert_eq!([&old, &valid].map(|it| hub.renewal_of(it)), [None, Some(latest)]);
    }

    #[tokio::test]
    async fn a_renewal_that_the_rules_would_refuse_is_withheld_and_reported() {
        let (hub, peer) = (Hub::new(), PeerId::random());
        let of_site = |days_ago| Invitation { team: Some("sites".into()), ..hub.issued(peer, days_ago) };
        let without_team = Invitation { role: Invited::Core, ..hub.issued(peer, 2) };
        let lines = |all: &[&Invitation]| all.iter().map(|it| it.sign(&hub.key).unwrap() + "\n").collect::<String>();
        hub.admit_only("team:sites").await;
        hub.hand_over(&lines(&[&hub.issued(PeerId::random(), 1)])).await;
        assert_eq!(hub.renewal_of(&of_site(9)), None);
        assert_eq!(hub.problem(), None, "the other peer may never come here");

        let earlier = of_site(3);
        hub.hand_over(&lines(&[&earlier, &without_team])).await;
        assert!(hub.problem().unwrap().contains(&peer.to_string()), "also while the leaf is away");
        assert_eq!(hub.renewal_of(&of_site(9)), Some(earlier.clone()));
        assert_eq!(hub.renewal_of(&earlier), None);
        assert_eq!(hub.renewals.of_brokers(), std::slice::from_ref(&earlier), "the roster must not count on it");

        let links = hub.renewals.subscribe();
        hub.admit_only("*").await;
        assert!(links.has_changed().unwrap() && hub.problem().is_none());
        assert_eq!(hub.renewal_of(&earlier), Some(without_team.clone()));
        hub.admit_only("team:sites").await;
        assert!(hub.problem().is_some());

        let corrected = of_site(1);
        hub.hand_over(&lines(&[&earlier, &without_team, &corrected])).await;
        assert_eq!(hub.problem(), None);
        assert_eq!(hub.renewal_of(&earlier), Some(corrected));
    }

    #[tokio::test]
    async fn the_withheld_renewal_of_a_revoked_leaf_is_no_problem() {
        let (hub, peer) = (Hub::new(), PeerId::random());
        hub.admit_only("team:sites").await;
        hub.hand_over(&hub.issued(peer, 2).sign(&hub.key).unwrap()).await;
        assert_eq!(hub.renewal_of(&hub.issued(peer, 9)), None);
        hub.renewals.review_withheld();
        assert!(hub.problem().is_some());
        hub.renewals.admission.revoke(&revoke(&hub.key, peer, unix_seconds()).unwrap());
        hub.renewals.review_withheld();
        assert_eq!(hub.problem(), None);
    }

    #[tokio::test]
    async fn a_faulty_line_is_reported_and_spares_the_others() {
        let (hub, peer, other_key) = (Hub::new(), PeerId::random(), Keypair::generate_ed25519());
        let line = hub.issued(peer, 0).sign(&hub.key).unwrap();
        let foreign = Invitation::new(&other_key, peer, Invited::Leaf, 0, 1).sign(&other_key).unwrap();
        for (rest, fault) in [(&line[..99], Some("line 4 of")), (&foreign, Some("another network")), ("", None)] {
            hub.hand_over(&format!("\u{feff}# Renewed\r\n\r\n {line} van 7 \r\n{rest}")).await;
            assert!(hub.renewal_of(&hub.issued(peer, 9)).is_some());
            let cause = hub.problem();
            assert_eq!(cause.as_ref().map(|it| fault.is_some_and(|words| it.contains(words))), fault.map(|_| true));
        }
        std::fs::remove_file(hub.dir.join(FILE)).unwrap();
        hub.renewals.refresh().await;
        assert_eq!(hub.renewal_of(&hub.issued(peer, 9)), None);
    }
}
