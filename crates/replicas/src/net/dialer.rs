//! Opens connections to other replicas.

use super::excluded::Excluded;
use super::protocol::{IDLE_TIMEOUT, read_frame, send_hello, write_frame};
use super::{Purpose, Stream};
use crate::ReplicaId;
use crate::lineage::Lineage;
use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::AsyncReadExt;
use tokio::time::{Instant, timeout};

/// The time limit for resolving a name, connecting and authenticating.
pub(super) const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

type Connect = dyn Fn(String) -> BoxFuture<'static, io::Result<Stream>> + Send + Sync;

/// Reaches replicas by their `host:port`.
#[derive(Clone)]
pub(crate) struct Dialer {
    connect: Arc<Connect>,
    /// For each address, the connection of the last successful call, and when that call ended.
    idle: Arc<Mutex<BTreeMap<String, (Stream, Instant)>>>,
    /// The address at which each voter is found now. Raft may still know an earlier one.
    voters: Arc<Mutex<BTreeMap<ReplicaId, String>>>,
    /// The lineage of this replica's log.
    pub(super) lineage: Arc<Mutex<Lineage>>,
    pub(crate) excluded: Excluded,
}

impl Dialer {
    pub(super) fn new(
        connect: impl Fn(String) -> BoxFuture<'static, io::Result<Stream>> + Send + Sync + 'static,
    ) -> Dialer {
        Dialer {
            connect: Arc::new(connect),
            idle: Arc::default(),
            voters: Arc::default(),
            lineage: Arc::default(),
            excluded: Excluded::default(),
        }
    }

    pub(crate) fn set_voters(&self, voters: BTreeMap<ReplicaId, String>) {
        *self.voters.lock() = voters;
    }

    /// Opens a connection whose hello has been accepted. A connection for a voter follows it to its current address.
    pub(crate) async fn open(&self, address: &str, purpose: Purpose) -> io::Result<Stream> {
        self.open_in_turn(address, purpose, ()).await
    }

    /// Like [`Dialer::open`], and drops `turn` as soon as the handshake is over.
    pub(crate) async fn open_in_turn<T>(&self, address: &str, purpose: Purpose, turn: T) -> io::Result<Stream> {
        let current = purpose.target().and_then(|target| self.voters.lock().get(&target).cloned());
        let address = current.unwrap_or_else(|| address.to_owned());
        let mut stream = timeout(CONNECT_TIMEOUT, (self.connect)(address)).await??;
        drop(turn);
        let lineage = purpose.target().map(|_| self.lineage.lock().clone()).unwrap_or_default();
        send_hello(&mut stream, purpose, lineage).await?;
        Ok(stream)
    }

    /// Sends a request to the handler of the replica at `address`, and returns its response. A call that fails or is
    /// cancelled closes its connection, so a late response never reaches another call.
    pub(crate) async fn call(&self, address: &str, request: Bytes, limit: Duration) -> io::Result<Bytes> {
        let call = async {
            let mut stream = match self.take_idle(address) {
                Some(stream) => stream,
                None => self.open(address, Purpose::Calls).await?,
            };
            write_frame(&mut stream, &request).await?;
            let response = read_frame(&mut stream, limit).await?;
            self.idle.lock().insert(address.to_owned(), (stream, Instant::now()));
            Ok(response.into())
        };
        timeout(limit, call).await?
    }

    fn take_idle(&self, address: &str) -> Option<Stream> {
        let (mut stream, since) = self.idle.lock().remove(address)?;
        // An idle connection has nothing to read unless it has ended.
        let is_open = stream.read(&mut [0]).now_or_never().is_none();
        (is_open && since.elapsed() < IDLE_TIMEOUT / 2).then_some(stream)
    }
}
