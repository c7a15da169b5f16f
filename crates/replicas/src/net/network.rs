//! openraft's network traits.

use super::messages::{Request, Response};
use super::pipeline::Pipeline;
use super::{Dialer, Feeds, Purpose, snapshot};
use crate::store::entry_bytes;
use crate::types::{Member, ReplicaId, Snapshot, SnapshotData, Types, Vote};
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{FutureExt, Stream, StreamExt};
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{Backoff, RPCOption, RaftNetworkFactory};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse, VoteRequest,
    VoteResponse,
};
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

/// Delay between attempts to replicate to a replica that cannot be reached.
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// Creates the clients of one Raft instance.
pub(crate) struct Network {
    dialer: Dialer,
    feeds: Arc<Feeds>,
    /// The most appends to one replica that await their responses.
    append_window: usize,
    /// The connection for heartbeats and votes to the latest replica at each address. It outlives the clients, because
    /// openraft creates one for each vote.
    control: BTreeMap<String, (ReplicaId, Arc<Pipeline>)>,
}

impl Network {
    pub(crate) fn new(dialer: Dialer, feeds: Arc<Feeds>, append_window: usize) -> Network {
        Network { dialer, feeds, append_window, control: BTreeMap::new() }
    }
}

impl RaftNetworkFactory<Types> for Network {
    type Network = Client;

    async fn new_client(&mut self, target: ReplicaId, Member { address }: &Member) -> Client {
        let pipeline = || Arc::new(Pipeline::new(self.dialer.clone(), target, address.clone()));
        let control = match self.control.get(address) {
            Some((id, control)) if *id == target => Arc::clone(control),
            _ => pipeline(),
        };
        let appends = pipeline();
        self.control.insert(address.clone(), (target, Arc::clone(&control)));
        Client {
            dialer: self.dialer.clone(),
            feeds: Arc::clone(&self.feeds),
            append_window: self.append_window,
            target,
            address: address.clone(),
            control,
            appends,
            sends_heartbeats: false,
        }
    }

    async fn new_heartbeat_client(&mut self, target: ReplicaId, member: &Member) -> Client {
        let client = self.new_client(target, member).await;
        Client { appends: Arc::clone(&client.control), sends_heartbeats: true, ..client }
    }
}

/// Sends Raft's messages to one replica.
pub(crate) struct Client {
    dialer: Dialer,
    feeds: Arc<Feeds>,
    append_window: usize,
    target: ReplicaId,
    address: String,
    control: Arc<Pipeline>,
    appends: Arc<Pipeline>,
    sends_heartbeats: bool,
}

impl Client {
    async fn ask(&self, request: Request, option: &RPCOption) -> Result<Response, RPCError<Types>> {
        let response = timeout(option.hard_ttl(), self.control.send(request)).await;
        response.unwrap_or_else(|elapsed| Err(elapsed.into())).map_err(unreachable)
    }

    async fn ask_for_vote(&self, request: Request, option: &RPCOption) -> Result<VoteResponse<Types>, RPCError<Types>> {
        match self.ask(request, option).await? {
            Response::Vote(response) => Ok(response.into()),
            _ => Err(wrong_response()),
        }
    }

    /// Entries have no time limit except for that of the pipeline. A heartbeat has one, because Raft sends the next only
    /// after it. A follower whose responses are delayed would otherwise hear nothing, and start an election.
    fn append(
        &self,
        request: AppendEntriesRequest<Types>,
        option: &RPCOption,
    ) -> impl Future<Output = Result<AppendResult<Types>, RPCError<Types>>> + use<> {
        let previous = request.prev_log_id;
        let last = request.entries.last().map(|entry| entry.log_id).or(previous);
        // A request without entries holds nothing back, so it is never cut off.
        let first_needed = request.entries.first().map_or(u64::MAX, |first| first.log_id.index);
        let bytes = request.entries.iter().map(entry_bytes).sum();
        let limit = self.sends_heartbeats.then(|| option.hard_ttl());
        let response = self.appends.send(Request::Append(request.into()));
        let feeds = Arc::clone(&self.feeds);
        let target = self.target;
        async move {
            let response = match limit {
                Some(limit) => timeout(limit, response).await.unwrap_or_else(|elapsed| Err(elapsed.into())),
                None => feeds.until_cut_off(first_needed, response).await,
            };
            let Response::Append(response) = response.map_err(unreachable)? else { return Err(wrong_response()) };
            feeds.note_delivered(target, bytes);
            response.into_result(previous, last).ok_or_else(wrong_response)
        }
    }
}

impl openraft::network::v2::RaftNetworkV2<Types> for Client {
    type SnapshotData = SnapshotData;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        option: RPCOption,
    ) -> Result<AppendResult<Types>, RPCError<Types>> {
        self.append(request, &option).await
    }

    fn stream_append<'s, S>(
        &'s mut self,
        requests: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, Result<AppendResult<Types>, RPCError<Types>>>, RPCError<Types>>>
    where
        S: Stream<Item = AppendEntriesRequest<Types>> + Send + Unpin + 'static,
    {
        let client = &*self;
        let responses = requests.map(move |request| client.append(request, &option));
        // The stream ends with its first error, without waiting for another request.
        let results =
            futures::stream::unfold(Some(responses.buffered(client.append_window).boxed()), |responses| async {
                let mut responses = responses?;
                let result: Result<AppendResult<Types>, RPCError<Types>> = responses.next().await?;
                let rest = matches!(result, Ok(Ok(_))).then_some(responses);
                Some((result, rest))
            });
        std::future::ready(Ok(results.boxed())).boxed()
    }

    async fn vote(
        &mut self,
        request: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        self.ask_for_vote(Request::Vote(request.into()), &option).await
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        self.ask_for_vote(Request::PreVote(request.into()), &option).await
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<Types>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<Types>, RPCError<Types>> {
        match self.ask(Request::TransferLeader(request.into()), &option).await? {
            Response::TransferLeader(response) => Ok(response.map_err(Into::into)),
            _ => Err(wrong_response()),
        }
    }

    /// Each step has a deadline, but the whole has none, because a log can have any size.
    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        let transfer = async {
            self.dialer.excluded.check(self.target)?;
            let stream = self.dialer.open(&self.address, Purpose::Snapshot { target: self.target }).await?;
            let first_needed = snapshot.snapshot.index() + 1;
            let note_sent = |bytes| self.feeds.note_delivered(self.target, bytes);
            let sent = snapshot::send(stream, vote, snapshot.snapshot, note_sent);
            self.feeds.send_snapshot(self.target, first_needed, sent).await.inspect_err(|error| {
                tracing::warn!(%error, address = self.address, "cannot send a snapshot; trying again");
            })
        };
        tokio::select! {
            closed = cancel => Err(closed.into()),
            result = transfer => result.map_err(|error| Unreachable::new(&error).into()),
        }
    }

    fn backoff(&self) -> Option<Backoff> {
        Some(Backoff::new(std::iter::repeat(RETRY_DELAY)))
    }
}

fn unreachable(error: io::Error) -> RPCError<Types> {
    RPCError::Unreachable(Unreachable::new(&error))
}

fn wrong_response() -> RPCError<Types> {
    unreachable(io::Error::other("the response does not fit the request"))
}
