//! Runs a replica under one id after another, until it is shut down or fails.

use super::participant::{End, Participant};
use super::tenure::Tenure;
use super::view::View;
use super::{plan, rollback};
use crate::lineage::Lineage;
use crate::machine::Machine;
use crate::net::{Endpoint, Server};
use crate::store::{Directory, Disk, Store};
use crate::{Error, ReplicaId};
use futures::FutureExt;
use parking_lot::Mutex;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

/// The interval at which a replica compares its state with its duties.
pub(super) const TICK: Duration = Duration::from_millis(50);
/// How long a stop waits for the disk, after the time for a handover. To leave files open is as safe as a crash.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// Everything that outlives a replica's id.
pub(super) struct Supervisor {
    pub(super) view: Arc<View>,
    pub(super) server: Server,
    pub(super) disk: Disk,
    directory: Arc<Directory>,
    pub(super) tenures: mpsc::UnboundedSender<Result<Tenure, Error>>,
    pub(super) stop: CancellationToken,
    /// The id whose whole directory a scrub has verified since the start.
    pub(super) verified: Mutex<Option<ReplicaId>>,
}

/// An open data directory.
pub(super) type Opened = (Store, Machine);

impl Supervisor {
    /// Locks the data directory, and starts to answer the other replicas.
    pub(super) async fn new(
        view: Arc<View>,
        endpoint: Endpoint,
        disk: Disk,
        data_dir: PathBuf,
        tenures: mpsc::UnboundedSender<Result<Tenure, Error>>,
        stop: CancellationToken,
    ) -> Result<Supervisor, Error> {
        let directory = Arc::new(Directory::lock(disk.clone(), &data_dir)?);
        let answering = view.clone();
        let server = Server::start(endpoint, move |request| std::future::ready(answering.answer(&request)).boxed());
        Ok(Supervisor { view, server, disk, directory, tenures, stop, verified: Mutex::default() })
    }

    pub(super) async fn open(&self) -> Result<Opened, Error> {
        let (directory, set) = (self.directory.clone(), self.view.set.clone());
        let store = self.disk.run(move || directory.open(set.id, set.keypair())).await?;
        let files = store.files.clone();
        match self.disk.run(move || Machine::open(files)).await {
            Ok(machine) => Ok((store, machine)),
            Err(error) => {
                store.close().await;
                Err(error)
            }
        }
    }

    /// Runs the replica. `opened` is the first result of [`Supervisor::open`].
    pub(super) async fn run(&self, opened: Result<Opened, Error>) -> Result<(), Error> {
        let dialer = self.server.dialer();
        let overdue = async {
            self.stop.cancelled().await;
            tokio::time::sleep(self.view.timers().majority() + CLOSE_TIMEOUT).await; // sleep: the time limit of a stop
            tracing::warn!("the disk does not respond; stopping without closing the replica's files");
        };
        tokio::select! {
            biased;
            result = self.participate(opened) => result,
            () = overdue => Ok(()),
            never = self.view.probe(&dialer) => match never {},
        }
    }

    async fn participate(&self, mut opened: Result<Opened, Error>) -> Result<(), Error> {
        loop {
            let machine = opened.as_ref().ok().map(|(_, machine)| machine.clone());
            let end = match opened {
                Ok(opened) => Participant::run(self, opened).await,
                Err(error @ Error::Damaged { .. }) => End::Damaged(error.to_string()),
                Err(error) => End::Failed(error),
            };
            let lineage = machine.map(|machine| machine.lineage());
            match end {
                End::Stopped => return Ok(()),
                End::Failed(error) => return Err(error),
                End::Retimed(timers) => {
                    self.view.set_timers(timers);
                    opened = self.open().await;
                    continue;
                }
                End::Abandoned => tracing::warn!("the founder lost its data before the set had formed; starting again"),
                End::Damaged(damage) => {
                    if self.stop.run_until_cancelled(self.withdraw(damage, None)).await.is_none() {
                        return Ok(());
                    }
                }
                End::Outvoted => {
                    let damage = "its log has entries that the other two have lost, as after the rollback of a disk";
                    tracing::error!("this replica has diverged: {damage}; subscribers are notified of the gap");
                    if self.stop.run_until_cancelled(self.withdraw(damage.into(), lineage)).await.is_none() {
                        return Ok(());
                    }
                }
            }
            let directory = self.directory.clone();
            let path = self.disk.run(move || directory.set_aside()).await?;
            tracing::warn!(path = %path.display(), "moved the replica's data aside; delete it when the set is healthy");
            self.view.close(None);
            opened = self.open().await;
        }
    }

    /// Reports damage, and waits until the set does not need this replica's files.
    async fn withdraw(&self, damage: String, outvoted: Option<Lineage>) {
        self.view.close(Some(damage));
        self.view.update(|own| own.outvoted.clone_from(&outvoted));
        tracing::warn!("this replica does not vote; it rejoins as soon as the other two are ready");
        let is_spare = |reports| {
            plan::can_spare_a_replica(self.view.set.converted, &reports)
                && outvoted.as_ref().is_none_or(|lineage| rollback::is_recorded(lineage, &reports))
        };
        while !is_spare(self.view.reports()) {
            tokio::time::sleep(TICK).await; // sleep: polls the answers to the probes
        }
    }
}
