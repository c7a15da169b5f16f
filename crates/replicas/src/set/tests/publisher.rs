//! A model of the broker with one named publisher, which numbers its events and resumes after the last stored one.

use crate::Error;
use crate::set::Tenure;
use bytes::Bytes;
use enroute_broker::Input;
use enroute_node::replication::LogRequest;
use enroute_types::Position;
use parking_lot::Mutex;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc::UnboundedReceiver;

const WINDOW: usize = 16;
const EVENTS_PER_CHECKPOINT: u64 = 40;
/// Large enough that a few seconds of events make the test disk purge its Raft log.
const EVENT_BYTES: usize = 2000;

/// The publisher's observations, under all leaders.
#[derive(Default)]
pub(super) struct History {
    /// The position that each receipt named, by the event's number.
    pub(super) receipts: BTreeMap<u64, Position>,
    pub(super) tenures: Vec<TenureRecord>,
    pub(super) violations: Vec<String>,
}

#[derive(Clone, Debug)]
pub(super) struct TenureRecord {
    pub(super) machine: usize,
    pub(super) incarnation: u64,
    /// The number of the last event that it found in the log.
    pub(super) recovered: u64,
    pub(super) receipts: u64,
    pub(super) has_ended: bool,
}

pub(super) fn number_of(entry: &[u8]) -> u64 {
    entry.first_chunk().map_or(0, |bytes| u64::from_le_bytes(*bytes))
}

pub(super) async fn run(
    machine: usize,
    mut tenures: UnboundedReceiver<Result<Tenure, Error>>,
    history: Arc<Mutex<History>>,
) {
    while let Some(Ok(mut tenure)) = tenures.recv().await {
        let mut storage = tenure.storage.take().unwrap();
        let (incarnation, recovered) = (storage.incarnation, &storage.recovered);
        let mut last = number_of(recovered.entries.last().map_or(&recovered.checkpoint, |entry| &entry.bytes));
        let index = {
            let mut history = history.lock();
            history.tenures.push(TenureRecord { machine, incarnation, recovered: last, receipts: 0, has_ended: false });
            history.tenures.len() - 1
        };
        let (mut open, mut number) = (VecDeque::new(), 0);
        let mut ticks = tokio::time::interval(Duration::from_millis(40));
        loop {
            tokio::select! {
                biased;
                input = storage.next_input() => match input {
                    Some(Input::Stored { upto, .. }) => {
                        let mut history = history.lock();
                        while let Some(&(event, at)) = open.front().filter(|(_, at)| *at <= upto) {
                            open.pop_front();
                            history.tenures[index].receipts += 1;
                            if let Some(earlier) = history.receipts.insert(event, at) {
                                history.violations.push(format!("event {event} was stored at {earlier:?} and {at:?}"));
                            }
                        }
                    }
                    Some(_) => {}
                    None => break,
                },
                _ = ticks.tick(), if open.len() < WINDOW => {
                    (last, number) = (last + 1, number + 1);
                    let (at, mut entry) = (Position { incarnation, number }, last.to_le_bytes().to_vec());
                    entry.resize(EVENT_BYTES, 7);
                    storage.send(LogRequest::Append { at, entry: entry.into() });
                    open.push_back((last, at));
                    if last.is_multiple_of(EVENTS_PER_CHECKPOINT) {
                        storage.send(LogRequest::Checkpoint(Bytes::copy_from_slice(&last.to_le_bytes()).into()));
                    }
                }
            }
        }
        history.lock().tenures[index].has_ended = true;
    }
}
