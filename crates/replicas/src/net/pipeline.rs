//! A connection for Raft requests, which are sent without waiting and answered in order.
//!
//! A task owns the connection. A heartbeat is cancelled after one interval, and a cancelled request must neither
//! leave half a frame behind nor abort a slower TLS handshake.

use super::excluded::Excluded;
use super::messages::{Request, Response};
use super::protocol::{decode, encode, frame_header, read_frame};
use super::{Dialer, Purpose, Stream};
use crate::types::ReplicaId;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::convert::Infallible;
use std::io;
use std::time::Duration;
use tokio::io::{AsyncWriteExt, ReadHalf, WriteHalf};
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

/// The connection fails if a request is outstanding and nothing advances for this long. openraft suggests a heartbeat
/// interval, which one sync of a busy disk can exceed.
const STALL_TIMEOUT: Duration = Duration::from_secs(3);
/// Writing this much counts as progress, so that a large entry passes a slow link. Small writes prove nothing, because
/// the kernel accepts them for a dead peer too.
const PROGRESS_BYTES: usize = 64 << 10;

type Reply = oneshot::Sender<io::Result<Response>>;
type Requests = mpsc::UnboundedReceiver<(Request, Reply)>;

/// A connection to one replica, which is opened on demand. Dropping it closes the connection.
pub(super) struct Pipeline {
    /// Each caller limits its own outstanding requests.
    requests: mpsc::UnboundedSender<(Request, Reply)>,
    target: ReplicaId,
    excluded: Excluded,
    _task: AbortOnDropHandle<()>,
}

impl Pipeline {
    pub(super) fn new(dialer: Dialer, target: ReplicaId, address: String) -> Pipeline {
        let (requests, queue) = mpsc::unbounded_channel();
        let excluded = dialer.excluded.clone();
        let task = tokio::spawn(run(dialer, target, address, queue));
        Pipeline { requests, target, excluded, _task: AbortOnDropHandle::new(task) }
    }

    /// Queues a request immediately, and returns the future of its response.
    pub(super) fn send(&self, request: Request) -> impl Future<Output = io::Result<Response>> + use<> {
        let (reply, response) = oneshot::channel();
        match self.excluded.check(self.target) {
            // If the task has ended, `reply` is dropped.
            Ok(()) => drop(self.requests.send((request, reply))),
            Err(error) => drop(reply.send(Err(error))),
        }
        async move { response.await.unwrap_or_else(|_| Err(io::ErrorKind::ConnectionAborted.into())) }
    }
}

async fn run(dialer: Dialer, target: ReplicaId, address: String, mut requests: Requests) {
    while let Some(first) = requests.recv().await {
        let outstanding = Mutex::new(Outstanding { replies: VecDeque::new(), progressed: Instant::now() });
        let error = match dialer.open(&address, Purpose::Raft { target }).await {
            Ok(stream) => {
                let (reader, writer) = tokio::io::split(stream);
                let Err(error) = tokio::select! {
                    biased;
                    ended = read_responses(reader, &outstanding) => ended,
                    ended = write_requests(writer, first, &mut requests, &outstanding) => ended,
                    ended = detect_stall(&outstanding) => ended,
                };
                error
            }
            Err(error) => {
                outstanding.lock().replies.push_back(first.1);
                error
            }
        };
        tracing::debug!(%error, address, "a connection to a replica failed");
        let queued = std::iter::from_fn(|| requests.try_recv().ok()).map(|(_, reply)| reply);
        for reply in outstanding.into_inner().replies.into_iter().chain(queued) {
            let _ = reply.send(Err(io::Error::new(error.kind(), error.to_string())));
        }
    }
}

/// The requests that await their responses, oldest first.
struct Outstanding {
    replies: VecDeque<Reply>,
    progressed: Instant,
}

async fn write_requests(
    mut writer: WriteHalf<Stream>,
    first: (Request, Reply),
    requests: &mut Requests,
    outstanding: &Mutex<Outstanding>,
) -> io::Result<Infallible> {
    let (mut request, mut reply) = first;
    loop {
        if !reply.is_closed() {
            let body = encode(&request)?;
            {
                let mut outstanding = outstanding.lock();
                if outstanding.replies.is_empty() {
                    outstanding.progressed = Instant::now();
                }
                outstanding.replies.push_back(reply);
            }
            writer.write_all(&frame_header(&body)?).await?;
            for chunk in body.chunks(PROGRESS_BYTES) {
                writer.write_all(chunk).await?;
                if chunk.len() == PROGRESS_BYTES {
                    outstanding.lock().progressed = Instant::now();
                }
            }
        }
        if requests.is_empty() {
            writer.flush().await?;
        }
        (request, reply) = requests.recv().await.ok_or(io::ErrorKind::ConnectionAborted)?;
    }
}

async fn read_responses(mut reader: ReadHalf<Stream>, outstanding: &Mutex<Outstanding>) -> io::Result<Infallible> {
    loop {
        // This side closes an idle connection first, so that no request meets one that the server has just closed.
        let response = decode(&read_frame(&mut reader, super::protocol::IDLE_TIMEOUT / 2).await?)?;
        let mut outstanding = outstanding.lock();
        outstanding.progressed = Instant::now();
        let reply = outstanding.replies.pop_front().ok_or_else(|| io::Error::other("a response without a request"))?;
        // The request may have been cancelled.
        let _ = reply.send(Ok(response));
    }
}

async fn detect_stall(outstanding: &Mutex<Outstanding>) -> io::Result<Infallible> {
    loop {
        let since = Some(outstanding.lock()).filter(|it| !it.replies.is_empty()).map(|it| it.progressed);
        let waited = since.map_or(Duration::ZERO, |since| since.elapsed());
        if waited >= STALL_TIMEOUT {
            return Err(io::Error::new(io::ErrorKind::TimedOut, format!("no response for {STALL_TIMEOUT:?}")));
        }
        tokio::time::sleep(STALL_TIMEOUT - waited).await; // sleep: until the earliest possible deadline
    }
}
