//! Serves the connections that other replicas open.

use super::excluded::Excluded;
use super::messages::{Request, Response, VoteRequest};
use super::protocol::{Hello, IDLE_TIMEOUT, answer_hello, decode, encode, read_frame, write_frame};
use super::{Dialer, Endpoint, Purpose, Stream, snapshot};
use crate::lineage::Lineage;
use crate::machine::Machine;
use crate::store::StateFiles;
use crate::types::{LogEnd, ReplicaId, Types};
use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{StreamExt, TryStreamExt};
use openraft::Raft;
use openraft::async_runtime::WatchReceiver;
use openraft::raft::VoteResponse;
use parking_lot::Mutex;
use std::io;
use std::sync::Arc;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

/// Where the proxy's connections go, once a proxy runs.
pub(crate) type ProxySlot = Arc<Mutex<Option<mpsc::Sender<Stream>>>>;

/// The replication port. Dropping it closes the port and its connections.
pub(crate) struct Server {
    shared: Arc<Shared>,
    dialer: Dialer,
    _task: AbortOnDropHandle<()>,
}

struct Shared {
    handler: Box<dyn Fn(Bytes) -> BoxFuture<'static, Bytes> + Send + Sync>,
    attached: Mutex<Option<Attached>>,
    proxy: ProxySlot,
    lineage: Arc<Mutex<Lineage>>,
    excluded: Excluded,
    required_log: Mutex<Option<LogEnd>>,
}

/// The Raft instance behind the port.
#[derive(Clone)]
struct Attached {
    id: ReplicaId,
    raft: Raft<Types, Machine>,
    files: StateFiles,
    detached: CancellationToken,
}

/// The handler of an admitted connection.
enum Service {
    Raft(Attached),
    Snapshot(Attached),
    Calls,
    Proxy(mpsc::Sender<Stream>),
}

impl Server {
    /// Starts to serve. `handler` answers each [`Dialer::call`].
    pub(crate) fn start(
        Endpoint { dialer, mut incoming }: Endpoint,
        handler: impl Fn(Bytes) -> BoxFuture<'static, Bytes> + Send + Sync + 'static,
    ) -> Server {
        let shared = Arc::new(Shared {
            handler: Box::new(handler),
            attached: Mutex::default(),
            proxy: Arc::default(),
            lineage: dialer.lineage.clone(),
            excluded: dialer.excluded.clone(),
            required_log: Mutex::default(),
        });
        let served = Arc::clone(&shared);
        let task = tokio::spawn(async move {
            let mut connections = JoinSet::new();
            while let Some(stream) = incoming.next().await {
                while connections.try_join_next().is_some() {}
                let shared = Arc::clone(&served);
                connections.spawn(async move {
                    if let Err(error) = shared.serve(stream).await {
                        tracing::debug!(%error, "a connection from a replica ended");
                    }
                });
            }
        });
        Server { shared, dialer, _task: AbortOnDropHandle::new(task) }
    }

    /// Passes the messages for `id` to `raft` from now on.
    pub(crate) fn attach(&self, id: ReplicaId, raft: Raft<Types, Machine>, files: StateFiles) {
        self.detach();
        *self.shared.attached.lock() = Some(Attached { id, raft, files, detached: CancellationToken::new() });
    }

    /// Closes the connections to the attached Raft instance, and refuses new ones.
    pub(crate) fn detach(&self) {
        if let Some(attached) = self.shared.attached.lock().take() {
            attached.detached.cancel();
        }
    }

    /// Sets the lineage that new connections present, in both directions.
    pub(crate) fn set_lineage(&self, lineage: Lineage) {
        *self.shared.lineage.lock() = lineage;
    }

    /// Refuses to vote for candidates whose logs end earlier than this.
    pub(crate) fn require_log(&self, end: Option<LogEnd>) {
        *self.shared.required_log.lock() = end;
    }

    pub(crate) fn dialer(&self) -> Dialer {
        self.dialer.clone()
    }

    pub(crate) fn proxy_slot(&self) -> ProxySlot {
        Arc::clone(&self.shared.proxy)
    }
}

impl Shared {
    async fn serve(&self, mut stream: Stream) -> io::Result<()> {
        match answer_hello(&mut stream, |hello| self.admit(hello)).await? {
            Service::Raft(Attached { raft, files, detached, .. }) => {
                let window = files.disk().limits.append_window;
                detached.run_until_cancelled(serve_raft(stream, &raft, window, self)).await.unwrap_or(Ok(()))
            }
            Service::Snapshot(Attached { raft, files, detached, .. }) => detached
                .run_until_cancelled(snapshot::receive(stream, raft, files, &self.excluded))
                .await
                .unwrap_or(Ok(())),
            Service::Calls => loop {
                let request = read_frame(&mut stream, IDLE_TIMEOUT).await?;
                write_frame(&mut stream, &(self.handler)(request.into()).await).await?;
            },
            Service::Proxy(proxy) => proxy.send(stream).await.map_err(|_| io::Error::other("the proxy has stopped")),
        }
    }

    fn admit(&self, Hello { purpose, lineage, .. }: Hello) -> Result<Service, String> {
        if lineage.diverges_from(&self.lineage.lock()) {
            return Err("the two logs have diverged".to_owned());
        }
        let attached = |target: ReplicaId| {
            let attached = self.attached.lock().clone().filter(|attached| attached.id == target);
            attached.ok_or_else(|| format!("replica {target} does not run at this address"))
        };
        match purpose {
            Purpose::Raft { target } => attached(target).map(Service::Raft),
            Purpose::Snapshot { target } => attached(target).map(Service::Snapshot),
            Purpose::Calls => Ok(Service::Calls),
            Purpose::Proxy => self.proxy.lock().clone().map(Service::Proxy).ok_or_else(|| "no proxy runs".to_owned()),
        }
    }
}

/// Passes requests on without waiting for earlier responses, so that several appends can share one sync.
async fn serve_raft(stream: Stream, raft: &Raft<Types, Machine>, window: usize, shared: &Shared) -> io::Result<()> {
    let (reader, mut writer) = tokio::io::split(stream);
    let requests = futures::stream::try_unfold(reader, |mut reader| async {
        let request: Request = decode(&read_frame(&mut reader, IDLE_TIMEOUT).await?)?;
        shared.excluded.check(request.sender())?;
        Ok::<_, io::Error>(Some((request, reader)))
    });
    // A forced yield could let an append overtake its predecessor, which Raft would answer with a needless conflict.
    let responses =
        requests.map_ok(|request| tokio::task::unconstrained(respond(raft, request, *shared.required_log.lock())));
    let mut responses = responses.try_buffered(window).boxed();
    while let Some(response) = responses.try_next().await? {
        write_frame(&mut writer, &encode(&response)?).await?;
    }
    Ok(())
}

async fn respond(raft: &Raft<Types, Machine>, request: Request, required_log: Option<LogEnd>) -> io::Result<Response> {
    let vote = async |request: VoteRequest, is_pre_vote: bool| {
        let own = raft.metrics().borrow_watched().vote;
        let is_transfer = request.is_transfer;
        let request = request.for_voter(own);
        match is_pre_vote {
            _ if request.last_log_id.map(LogEnd::from) < required_log && !is_transfer => {
                Ok(VoteResponse::new(own, None, false))
            }
            true => raft.pre_vote(request).await,
            false => raft.vote(request).await,
        }
    };
    let response = match request {
        Request::Append(request) => raft.append_entries(request.into()).await.map(|it| Response::Append(it.into())),
        Request::Vote(request) => vote(request, false).await.map(|it| Response::Vote(it.into())),
        Request::PreVote(request) => vote(request, true).await.map(|it| Response::Vote(it.into())),
        Request::TransferLeader(request) => {
            let response = raft.handle_transfer_leader(request.into()).await.map_err(io::Error::other)?;
            Ok(Response::TransferLeader(response.map_err(Into::into)))
        }
    };
    response.map_err(io::Error::other)
}
