//! Transfers a snapshot: the leader offers it, the receiver names the segments that it lacks, the leader sends these in
//! chunks, and the receiver installs the whole.

use super::Stream;
use super::excluded::Excluded;
use super::messages::Progress;
use super::protocol::{decode, encode, read_frame, write_frame};
use crate::machine::Machine;
use crate::store::{Offer, SnapshotFiles, StateFiles};
use crate::types::{Types, Vote};
use crate::wire;
use openraft::Raft;
use openraft::raft::SnapshotResponse;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout};

const CHUNK_BYTES: usize = 256 << 10;
/// The time limit for one frame.
const STEP_TIMEOUT: Duration = Duration::from_secs(10);
/// The time limit for sending the offer, which contains the replicated files and can be large.
const OFFER_TIMEOUT: Duration = Duration::from_secs(60);
/// The interval at which a receiver that verifies or installs files shows that it is alive.
const BUSY_INTERVAL: Duration = Duration::from_secs(1);
/// A receiver may be busy for this long, plus the time to read the log at this rate. A transfer keeps the sender's
/// expired events, so a stuck disk must not prolong it for ever.
const MIN_BUSY_TIMEOUT: Duration = Duration::from_secs(60);
const MIN_VERIFIED_BYTES_PER_SECOND: u64 = 10 << 20;

pub(super) async fn send(
    mut stream: Stream,
    vote: Vote,
    files: SnapshotFiles,
    note_sent: impl Fn(usize),
) -> io::Result<SnapshotResponse<Types>> {
    let disk = files.disk().clone();
    let outgoing = Arc::new(disk.run(move || files.send()).await?);
    timeout(OFFER_TIMEOUT, write_frame(&mut stream, &encode(&(wire::Vote::from(vote), outgoing.offer()))?)).await??;
    let busy_limit = MIN_BUSY_TIMEOUT + Duration::from_secs(outgoing.offer().bytes() / MIN_VERIFIED_BYTES_PER_SECOND);
    let mut waiting_since = Instant::now();
    loop {
        let missing = match decode(&read_frame(&mut stream, STEP_TIMEOUT).await?)? {
            Progress::Busy if waiting_since.elapsed() < busy_limit => continue,
            Progress::Busy => return Err(io::Error::other("the receiver's disk is full or does not respond")),
            Progress::Missing(missing) => missing,
            Progress::Installed(vote) => return Ok(SnapshotResponse::new(vote.into())),
            Progress::Failed(reason) => return Err(io::Error::other(reason)),
        };
        for (segment, length) in missing {
            for offset in (0..length).step_by(CHUNK_BYTES) {
                let (outgoing, count) = (Arc::clone(&outgoing), (length - offset).min(CHUNK_BYTES as u64) as usize);
                let chunk = disk.run(move || outgoing.read(segment, offset, count)).await?;
                timeout(STEP_TIMEOUT, write_frame(&mut stream, &chunk)).await??;
                note_sent(count);
            }
        }
        waiting_since = Instant::now();
    }
}

pub(super) async fn receive(
    mut stream: Stream,
    raft: Raft<Types, Machine>,
    files: StateFiles,
    excluded: &Excluded,
) -> io::Result<()> {
    let last =
        install(&mut stream, raft, files, excluded).await.unwrap_or_else(|error| Progress::Failed(error.to_string()));
    report(&mut stream, &last).await
}

async fn install(
    stream: &mut Stream,
    raft: Raft<Types, Machine>,
    files: StateFiles,
    excluded: &Excluded,
) -> io::Result<Progress> {
    let (vote, offer): (wire::Vote, Offer) = decode(&read_frame(stream, STEP_TIMEOUT).await?)?;
    excluded.check(vote.replica)?;
    let disk = files.disk().clone();
    let mut staging = while_busy(stream, disk.run(move || files.receive(offer))).await??;
    let missing = staging.missing();
    report(stream, &Progress::Missing(missing.clone())).await?;
    for (segment, length) in missing {
        for offset in (0..length).step_by(CHUNK_BYTES) {
            let chunk = read_frame(stream, STEP_TIMEOUT).await?;
            staging = disk.run(move || staging.write(segment, offset, &chunk).map(|()| staging)).await?;
        }
    }
    let snapshot = while_busy(stream, disk.run(move || staging.finish())).await??;
    let response = while_busy(stream, raft.install_full_snapshot(vote.into(), snapshot)).await?;
    Ok(Progress::Installed(response.map_err(io::Error::other)?.vote.into()))
}

/// Waits for `work`, and keeps the sender from timing out meanwhile.
async fn while_busy<T>(stream: &mut Stream, work: impl Future<Output = T>) -> io::Result<T> {
    let mut work = std::pin::pin!(work);
    loop {
        match timeout(BUSY_INTERVAL, &mut work).await {
            Ok(result) => return Ok(result),
            Err(_) => report(stream, &Progress::Busy).await?,
        }
    }
}

async fn report(stream: &mut Stream, progress: &Progress) -> io::Result<()> {
    timeout(STEP_TIMEOUT, write_frame(stream, &encode(progress)?)).await?
}
