//! Moves a site to the hubs that its operator has signed for it, by the rules of [`HubChoice`].

use crate::channels::swarm::SwarmCommand;
use crate::invitation::HubList;
use crate::local::LocalBroker;
use crate::neighbours::hub_choice::{HubChoice, Progress};
use crate::problems::Problems;
use crate::storage::data_dir::{read_if_exists, replace};
use enroute_types::Problem;
use libp2p::{Multiaddr, PeerId};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Mutex, mpsc, oneshot, watch};
use tokio::time::timeout;

/// The file in the data directory.
const FILE: &str = "hubs";
const ATTEMPT_TIME: Duration = Duration::from_secs(30);
const PROBLEM: &str = "new_hubs_unreachable";

/// A message from the link to a hub.
enum Input {
    /// The link has a path. The sender is dropped when the progress is current.
    Path(PeerId, oneshot::Sender<()>),
    /// The present hub offers a list, at its own time.
    Offer(PeerId, HubList, u64),
}

/// See the [module documentation](self).
pub(crate) struct Steering {
    local: Arc<LocalBroker>,
    swarm: mpsc::Sender<SwarmCommand>,
    problems: Arc<Problems>,
    at_start: HubChoice,
    progress: watch::Sender<Progress>,
    inputs: mpsc::Sender<Input>,
    inbox: Mutex<mpsc::Receiver<Input>>,
}

/// A damaged file must not keep an unattended site from starting, and its hub offers the list again.
fn read(dir: &Path) -> Option<HubChoice> {
    let bytes = read_if_exists(&dir.join(FILE)).map_err(|error| error.to_string()).transpose()?;
    let choice = bytes.and_then(|bytes| serde_json::from_slice(&bytes).map_err(|error| error.to_string()));
    choice.inspect_err(|error| tracing::warn!(error, "ignoring the stored list of hubs")).ok()
}

impl Steering {
    /// Reads the stored choice of a leaf.
    pub(crate) fn open(
        local: Arc<LocalBroker>,
        swarm: mpsc::Sender<SwarmCommand>,
        problems: Arc<Problems>,
    ) -> Steering {
        let stored = local.config.data_dir.as_deref().filter(|_| local.is_leaf()).and_then(read);
        let at_start = stored.unwrap_or_default().with_setting(&local.config.leaf);
        let (inputs, inbox) = mpsc::channel(1);
        Steering { local, swarm, problems, at_start, progress: watch::Sender::default(), inputs, inbox: inbox.into() }
    }

    /// The addresses to dial at the start.
    pub(super) fn uplinks(&self) -> Vec<Multiaddr> {
        self.at_start.uplinks()
    }

    pub(super) fn subscribe(&self) -> watch::Receiver<Progress> {
        self.progress.subscribe()
    }

    /// Handles a path through a hub that can steer this site. No other hub proves a list, so a site stays within reach.
    pub(super) async fn on_path(&self, hub: PeerId) {
        let (done, is_done) = oneshot::channel();
        let _ = self.inputs.send(Input::Path(hub, done)).await;
        let _ = is_done.await;
    }

    /// Handles a list from a hub, if the network has signed it for this site.
    pub(super) async fn on_list(&self, hub: PeerId, list: &[u8], now: u64) {
        let own = self.local.invitation.get().map(|it| (it.network, it.peer));
        if let Some(list) = HubList::verify(list).filter(|it| Some((it.network, it.peer)) == own) {
            let _ = self.inputs.send(Input::Offer(hub, list, now)).await;
        }
    }

    /// Runs until the node stops. An attempt outlasts the link that has brought its list.
    pub(crate) async fn run(self: Arc<Self>) {
        let mut inbox = self.inbox.lock().await;
        let mut choice = self.at_start.clone();
        self.show(&choice);
        while let Some(input) = inbox.recv().await {
            match input {
                Input::Path(hub, _done) => {
                    let failed = choice.progress().failed;
                    choice.on_path(&self.addresses_of(hub).await);
                    if choice.progress().failed != failed {
                        self.store(&choice).await;
                    }
                    self.show(&choice);
                }
                Input::Offer(hub, list, now) => {
                    let mut attempt = choice.clone();
                    // Without the record, a wrong list could take up every short wake.
                    if attempt.begin(&list, now) && self.store(&attempt).await {
                        choice = attempt;
                        self.try_list(&mut choice, hub, &list, &mut inbox).await;
                    }
                }
            }
        }
    }

    async fn try_list(&self, choice: &mut HubChoice, hub: PeerId, list: &HubList, inbox: &mut mpsc::Receiver<Input>) {
        let earlier = self.addresses_of(hub).await;
        let mut _done = None;
        if !(earlier.contains(&list.hubs[0]) && choice.prove(list, &earlier)) {
            tracing::info!(first = %list.hubs[0], "trying a new list of hubs");
            self.dial(list.hubs.clone(), Some("the site moves to its new list of hubs")).await;
            _done = timeout(ATTEMPT_TIME, self.await_proof(choice, list, inbox)).await.ok();
        }
        if choice.progress().failed.is_none() {
            tracing::info!("the site follows its new list of hubs");
            self.dial(choice.uplinks(), None).await;
            self.store(choice).await;
        } else {
            tracing::warn!("no hub of the new list has accepted this site, so it returns to its earlier hubs");
            self.dial([earlier, choice.uplinks()].concat(), Some("the site returns to its earlier hubs")).await;
        }
        self.show(choice);
    }

    /// Waits for a path through the list. Its link sends no report until the result is dropped.
    async fn await_proof(
        &self,
        choice: &mut HubChoice,
        list: &HubList,
        inbox: &mut mpsc::Receiver<Input>,
    ) -> oneshot::Sender<()> {
        loop {
            if let Some(Input::Path(hub, done)) = inbox.recv().await
                && choice.prove(list, &self.addresses_of(hub).await)
            {
                return done;
            }
        }
    }

    async fn dial(&self, addresses: Vec<Multiaddr>, reason: Option<&'static str>) {
        // The swarm task outlives this one.
        let _ = self.swarm.send(SwarmCommand::SetUplinks { addresses, reason }).await;
    }

    /// The addresses that are known to lead to a hub.
    async fn addresses_of(&self, hub: PeerId) -> Vec<Multiaddr> {
        let (sender, status) = oneshot::channel();
        let _ = self.swarm.send(SwarmCommand::Status(sender)).await;
        let peers = status.await.map(|it| it.peers).unwrap_or_default();
        let hub = Some(hub.to_string());
        peers.into_iter().filter(|it| it.peer_id == hub).filter_map(|it| it.address.parse().ok()).collect()
    }

    /// Returns false if the disk has failed.
    async fn store(&self, choice: &HubChoice) -> bool {
        let Some(dir) = self.local.config.data_dir.clone() else { return true };
        let content = serde_json::to_vec(choice).unwrap_or_default();
        let stored = tokio::task::spawn_blocking(move || replace(&dir, FILE, &content)).await;
        stored.is_ok_and(|it| it.inspect_err(|error| tracing::warn!(%error, "cannot store the list of hubs")).is_ok())
    }

    fn show(&self, choice: &HubChoice) {
        match choice.progress().failed {
            Some(_) => self.problems.report(Problem::new(
                PROBLEM,
                "no hub of this site's latest list has accepted it, so it uses earlier ones and tries again later",
                "check that the site can reach those hubs and that they have `site_reports`, and then sign and apply a \
                 list again with `enroute fleet update`",
            )),
            None => self.problems.clear(PROBLEM),
        }
        self.progress.send_replace(choice.progress());
    }
}
