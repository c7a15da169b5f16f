//! The renewed invitations that a parent hands to its leaf brokers.
//!
//! The operator puts them into the file `renewals` in the data directory, and the broker reads it again whenever it
//! changes. Each line has an invitation, which a name or any other text may follow.

use crate::clock::unix_seconds;
use crate::invitation::{Invitation, SignedInvitation, read_invitation};
use crate::problems::Problems;
use crate::security::admission::Admission;
use crate::storage::data_dir::read_if_exists;
use enroute_broker::Problem;
use libp2p::PeerId;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use tokio::sync::{Mutex, watch};

pub(super) const FILE: &str = "renewals";
const POLL_INTERVAL: Duration = Duration::from_secs(2);
const PROBLEM: &str = "renewals_unusable";
const REMEDY: &str = "copy the output of `enroute network renew` to that file again, or delete it";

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

/// See the [module documentation](self).
pub(crate) struct Renewals {
    /// `None` without a data directory or a closed network.
    path: Option<PathBuf>,
    admission: Arc<Admission>,
    problems: Arc<Problems>,
    /// The version that has been read. It is locked while the file is read.
    version: Mutex<Option<Version>>,
    by_peer: watch::Sender<BTreeMap<PeerId, Vec<SignedInvitation>>>,
}

impl Renewals {
    pub(crate) fn new(data_dir: Option<&Path>, admission: Arc<Admission>, problems: Arc<Problems>) -> Renewals {
        let path = data_dir.filter(|_| admission.network().is_some()).map(|dir| dir.join(FILE));
        Renewals { path, admission, problems, version: Mutex::default(), by_peer: watch::Sender::default() }
    }

    /// The valid renewal of the invitation that a leaf has presented, which may have expired. A revoked invitation has
    /// none, so that a careless renewal does not bring a stolen site back.
    pub(crate) fn of(&self, presented: &Invitation) -> Option<SignedInvitation> {
        let by_peer = self.by_peer.borrow();
        let now = unix_seconds();
        let listed = by_peer.get(&presented.peer).filter(|_| !self.admission.is_revoked(presented))?;
        let valid = listed.iter().filter(|it| it.invitation.renews(presented) && it.invitation.until >= now);
        valid.max_by_key(|it| (it.invitation.since, it.invitation.until)).cloned()
    }

    /// All renewals that a leaf could be given.
    pub(crate) fn of_brokers(&self) -> Vec<Invitation> {
        let by_peer = self.by_peer.borrow();
        let all = by_peer.values().flatten().map(|it| &it.invitation);
        all.filter(|it| it.role != crate::Invited::Client).cloned().collect()
    }

    /// Returns a receiver that is notified when the file has changed.
    pub(crate) fn subscribe(&self) -> watch::Receiver<impl Sized + use<>> {
        self.by_peer.subscribe()
    }

    /// Follows the file until the node stops.
    pub(crate) async fn follow(self: Arc<Self>) {
        loop {
            self.refresh().await;
            tokio::time::sleep(POLL_INTERVAL).await; // sleep: polls the file
        }
    }

    /// Reads the file if it has changed.
    pub(crate) async fn refresh(&self) {
        let Some(path) = self.path.clone() else { return };
        let mut known = self.version.lock().await;
        let before = *known;
        let read = tokio::task::spawn_blocking(move || {
            let version = version_of(&path);
            (version != before).then(|| (version, read_file(&path)))
        });
        if let Ok(Some((version, content))) = read.await {
            *known = version;
            self.apply(content);
        }
    }

    fn apply(&self, Content { invitations, mut fault }: Content) {
        let mut by_peer: BTreeMap<PeerId, Vec<SignedInvitation>> = BTreeMap::new();
        for signed in invitations {
            let Invitation { network, peer, .. } = signed.invitation;
            if self.admission.trusts(network) {
                by_peer.entry(peer).or_default().push(signed);
            } else {
                fault.get_or_insert(format!("the file `{FILE}` has invitations to another network, {network}"));
            }
        }
        tracing::info!(peers = by_peer.len(), "read the renewed invitations");
        self.by_peer.send_replace(by_peer);
        let Some(fault) = fault else {
            self.problems.clear(PROBLEM);
            return;
        };
        tracing::warn!("{fault}: {REMEDY}");
        self.problems.report(Problem::new(PROBLEM, fault, REMEDY));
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
    use crate::{Invited, Keypair, revoke};
    use enroute_testkit::TempDir;

    struct Hub {
        key: Keypair,
        dir: TempDir,
        renewals: Renewals,
    }

    impl Hub {
        fn new() -> Hub {
            let (key, dir) = (Keypair::generate_ed25519(), TempDir::new("renewals"));
            let admission = Arc::new(Admission::new(Some(key.public().to_peer_id()), Default::default()));
            Hub { renewals: Renewals::new(Some(&dir), admission, Arc::default()), key, dir }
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
    async fn a_faulty_line_is_reported_and_spares_the_others() {
        let (hub, peer, other_key) = (Hub::new(), PeerId::random(), Keypair::generate_ed25519());
        let line = hub.issued(peer, 0).sign(&hub.key).unwrap();
        let foreign = Invitation::new(&other_key, peer, Invited::Leaf, 0, 1).sign(&other_key).unwrap();
        for (rest, fault) in [(&line[..99], Some("line 4 of")), (&foreign, Some("another network")), ("", None)] {
            hub.hand_over(&format!("\u{feff}# Renewed\r\n\r\n {line} van 7 \r\n{rest}")).await;
            assert!(hub.renewal_of(&hub.issued(peer, 9)).is_some());
            let cause = hub.renewals.problems.all().pop().map(|problem| problem.cause);
            assert_eq!(cause.as_ref().map(|it| fault.is_some_and(|words| it.contains(words))), fault.map(|_| true));
        }
        std::fs::remove_file(hub.dir.join(FILE)).unwrap();
        hub.renewals.refresh().await;
        assert_eq!(hub.renewal_of(&hub.issued(peer, 9)), None);
    }
}
