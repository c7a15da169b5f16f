//! The stored form of a table: a queue of blocks, in which a later entry for a key replaces the earlier ones.
//!
//! Changes are appended. When a third of the queue is outdated, the current entries of the oldest blocks are appended
//! again, and those blocks are dropped. Any prefix of these writes is a valid state, to which the unacknowledged events
//! can be applied again.
//!
//! Integers are big-endian, and times are milliseconds of the broker's age. Released formats never change.
//!
//! | part | content |
//! | --- | --- |
//! | block | format (1), hashes of the key's definition and of the other options, the five fields of `Losses` (8 each), entries |
//! | removal | 0, length (4), key |
//! | row or tombstone | 1 or 2, length (4), key, event id (24), published and heard (8 each), length (4), event |
//! | definition | 0, length (4), 6, the bytes that `definition.rs` describes |
//!
//! A definition has the form of the removal of a key that no row has, so a replica of release 0.1.7 ignores it.

use crate::definition;
use crate::key::DEFINITION;
use crate::latest::Latest;
use crate::message::{put_slice, read_slice};
use crate::retained::retained_topic;
use crate::rows::StoredRow;
use crate::{Counters, Key, TableOptions};
use bytes::{Buf, BufMut, Bytes};
use enroute_filter::{Event, Limits};
use enroute_types::{BrokerId, EventId};
use std::collections::VecDeque;
use xxhash_rust::xxh3::xxh3_64;

const FORMAT: u8 = 1;
const REMOVAL: u8 = 0;
const ROW: u8 = 1;
const TOMBSTONE: u8 = 2;

/// The size of a row's entry without its key and event.
const ENTRY_BYTES: usize = 49;
/// A block ends with the entry that reaches this size.
const BLOCK_BYTES: usize = 256 << 10;
/// Each block counts as this much outdated data, so that small ones are merged.
const BLOCK_OVERHEAD: usize = 1 << 10;
/// The outdated data that any table may have.
const SLACK_BYTES: usize = 16 << 10;
/// Compaction examines this many bytes for each new one, which keeps it ahead of any load.
const COMPACTION_RATIO: usize = 4;

/// A block to store. This is internal to Enroute's crates.
#[derive(Clone, Debug)]
pub struct Block {
    /// Its place in the queue.
    pub number: u64,
    /// Once it is stored, the blocks before this number are obsolete.
    pub keep_from: u64,
    /// Its content.
    pub bytes: Vec<u8>,
}

/// The summary of a stored block that compaction uses.
#[derive(Debug)]
struct Summary {
    number: u64,
    keys: Vec<Key>,
    bytes: usize,
}

/// The broker's age at the zero of a table's two clocks.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Epochs {
    pub(crate) published: i64,
    pub(crate) heard: i64,
}

/// The reasons why a stored table may be incomplete.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
struct Losses {
    /// The evictions of earlier runs, plus one for each change of the options.
    earlier: u64,
    /// Those, the subscription's gaps and this run's evictions, when they were last counted.
    total: u64,
    is_partial: bool,
    /// The time at which these two last changed, in milliseconds since 1970. An operator accepts the losses up to a
    /// time, because a count could also cover a later loss after a restore.
    noticed_at: u64,
    accepted: u64,
}

#[derive(Debug)]
pub(crate) struct Blocks {
    stored: VecDeque<Summary>,
    bytes: usize,
    key_hash: u64,
    /// The hash of the other options. While loading, it is that of the last block.
    options_hash: u64,
    /// The encoded options, and the block that has them.
    definition: Vec<u8>,
    definition_block: Option<u64>,
    losses: Losses,
    /// The sources whose events the table waits for, and how many of those the operator has accepted as lost.
    delays: u64,
    accepted_delays: u64,
    /// Whether the last block has the current header.
    has_header: bool,
}

impl Blocks {
    pub(crate) fn new(options: &TableOptions) -> Blocks {
        let key: String = options.key.split_whitespace().collect();
        let key_hash = xxh3_64(key.as_bytes()) ^ u64::from(options.key_expressions.is_empty());
        Blocks {
            stored: VecDeque::new(),
            bytes: 0,
            key_hash,
            options_hash: definition::hash(options),
            definition: Vec::new(),
            definition_block: None,
            losses: Losses::default(),
            delays: 0,
            accepted_delays: 0,
            has_header: false,
        }
    }

    pub(crate) fn load(&mut self, number: u64, block: &[u8], epoch: i64, latest: &mut Latest) -> Result<(), String> {
        let unreadable = || format!("block {number} of its stored rows is unknown to this release");
        let mut rest = block.strip_prefix(&[FORMAT]).ok_or_else(unreadable)?;
        let mut field = || rest.try_get_u64().map_err(|_| unreadable());
        if field()? != self.key_hash {
            return Err("its stored rows have another key; restore that key, or give the table a new name".into());
        }
        self.options_hash = field()?;
        let (earlier, total) = (field()?, field()?);
        self.losses = Losses { earlier, total, is_partial: field()? != 0, noticed_at: field()?, accepted: field()? };
        let mut summary = Summary { number, keys: Vec::new(), bytes: block.len() + BLOCK_OVERHEAD };
        while !rest.is_empty() {
            let kind = rest.try_get_u8().map_err(|_| unreadable())?;
            match (kind, read_slice(&mut rest).ok_or_else(unreadable)?) {
                (REMOVAL, [DEFINITION, definition @ ..]) => {
                    summary.bytes -= definition.len();
                    self.definition = definition.to_vec();
                    self.definition_block = Some(number);
                }
                (kind, key) => load_entry(kind, key, &mut rest, epoch, &mut summary, latest).ok_or_else(unreadable)?,
            }
        }
        summary.keys.shrink_to_fit();
        self.bytes += summary.bytes;
        self.stored.push_back(summary);
        Ok(())
    }

    /// Whether the loaded rows were stored under other options than these, apart from the limits.
    pub(crate) fn has_other_options(&self, options: &TableOptions) -> bool {
        self.options_hash != definition::hash(options)
    }

    /// The options under which the loaded rows were stored, unless release 0.1.7 has chosen them.
    pub(crate) fn stored_options(&self, others: &TableOptions) -> Option<TableOptions> {
        definition::decode(&self.definition, others).filter(|options| !self.has_other_options(options))
    }

    /// Sets the options that apply after loading. A change counts as a loss.
    pub(crate) fn define(&mut self, options: &TableOptions) {
        self.losses.earlier += u64::from(self.has_other_options(options));
        let definition = definition::encode(options);
        self.has_header = self.definition == definition && !self.has_other_options(options);
        self.definition_block = self.definition_block.filter(|_| self.has_header);
        self.options_hash = definition::hash(options);
        self.definition = definition;
    }

    /// Accepts the loaded losses unless the last was noticed after a time. Returns whether the table is still partial.
    pub(crate) fn accept_losses(&mut self, until: Option<u64>) -> bool {
        if until.is_some_and(|until| self.losses.noticed_at <= until) {
            self.losses.accepted = self.losses.total;
            self.losses.is_partial = false;
            self.has_header = false;
            // The first report shows how many delays the last run has left.
            self.accepted_delays = if self.stored.is_empty() { 0 } else { u64::MAX };
        }
        self.losses.is_partial
    }

    pub(crate) fn set_delays(&mut self, sources: u64, now: u64) {
        self.accepted_delays = self.accepted_delays.min(sources);
        if sources > std::mem::replace(&mut self.delays, sources).max(self.accepted_delays) {
            (self.losses.noticed_at, self.has_header) = (now, false);
        }
    }

    /// Notes new losses, and returns the number to report. Readers learn of this run's evictions separately.
    pub(crate) fn count_losses(&mut self, gaps: u64, counters: Counters, now: u64) -> u64 {
        let lost = self.losses.earlier + gaps;
        let total = lost + counters.lost_to_limits();
        // The broker withdraws a gap if its source returns. Its acceptance must not cover the next one.
        let accepted = self.losses.accepted.saturating_sub(self.losses.total.saturating_sub(total));
        let losses = Losses { total, accepted, is_partial: counters.is_partial, ..self.losses };
        if losses != self.losses {
            (self.losses, self.has_header) = (Losses { noticed_at: now, ..losses }, false);
        }
        lost.saturating_sub(losses.accepted)
            + u64::from(losses.is_partial)
            + self.delays.saturating_sub(self.accepted_delays)
    }

    pub(crate) fn has_work(&self, latest: &Latest) -> bool {
        !self.has_header || latest.unsaved.as_ref().is_some_and(|keys| !keys.is_empty()) || self.is_wasteful(latest)
    }

    fn is_wasteful(&self, latest: &Latest) -> bool {
        let current = [&latest.rows, &latest.tombstones].map(|rows| rows.content_bytes() + rows.len() * ENTRY_BYTES);
        self.bytes > current.iter().sum::<usize>() / 2 * 3 + SLACK_BYTES
    }

    /// Encodes the changes and a step of compaction.
    pub(crate) fn take(&mut self, latest: &mut Latest, epochs: Epochs) -> Vec<Block> {
        let mut out = Vec::new();
        if !self.has_work(latest) {
            return out;
        }
        let (earlier_bytes, losses) = (self.bytes, self.losses);
        // No unacknowledged event repeats the retained messages of the first save, so a part of it is incomplete.
        self.losses.is_partial |= self.stored.is_empty() && latest.rows.len() > 0;
        self.begin_block(latest, &mut out);
        if self.definition_block.is_none() {
            self.write_definition(&mut out);
        }
        for key in latest.unsaved.as_mut().map(std::mem::take).unwrap_or_default() {
            self.write(key, 0, latest, epochs, &mut out);
        }
        if std::mem::replace(&mut self.losses, losses) != losses {
            self.begin_block(latest, &mut out);
        }
        let mut budget = BLOCK_BYTES.max(COMPACTION_RATIO * (self.bytes - earlier_bytes));
        let (is_wasteful, first) = (self.is_wasteful(latest), out[0].number);
        while let Some(oldest) = self.stored.pop_front_if(|it| is_wasteful && budget > 0 && it.number < first) {
            (self.bytes, budget) = (self.bytes - oldest.bytes, budget.saturating_sub(oldest.bytes));
            for key in oldest.keys {
                self.write(key, oldest.number, latest, epochs, &mut out);
            }
            if self.definition_block == Some(oldest.number) {
                self.write_definition(&mut out);
            }
            if let Some(last) = out.last_mut() {
                last.keep_from = oldest.number + 1;
            }
        }
        out
    }

    fn begin_block(&mut self, latest: &Latest, out: &mut Vec<Block>) {
        let number = self.stored.back_mut().map_or(1, |last| {
            last.keys.shrink_to_fit();
            last.number + 1
        });
        let mut bytes = vec![FORMAT];
        let Losses { earlier, total, is_partial, noticed_at, accepted } = self.losses;
        let earlier = earlier + latest.counters.lost_to_limits();
        for field in [self.key_hash, self.options_hash, earlier, total, is_partial.into(), noticed_at, accepted] {
            bytes.put_u64(field);
        }
        self.stored.push_back(Summary { number, keys: Vec::new(), bytes: BLOCK_OVERHEAD });
        (self.bytes, self.has_header) = (self.bytes + BLOCK_OVERHEAD, true);
        out.push(Block { number, keep_from: 0, bytes });
    }

    /// The definition does not count as outdated data, because a large one would keep the compaction running.
    fn write_definition(&mut self, out: &mut [Block]) {
        let Some(block) = out.last_mut() else { return };
        block.bytes.put_u8(REMOVAL);
        put_slice(&mut block.bytes, &[&[DEFINITION], &self.definition[..]].concat());
        self.definition_block = Some(block.number);
    }

    /// Appends the state of a key if it is in the block `from`. A state that is not stored yet is in block 0.
    fn write(&mut self, key: Key, from: u64, latest: &mut Latest, epochs: Epochs, out: &mut Vec<Block>) {
        if out.last().is_some_and(|block| block.bytes.len() >= BLOCK_BYTES) {
            self.begin_block(latest, out);
        }
        let Some((Block { bytes, .. }, summary)) = out.last_mut().zip(self.stored.back_mut()) else { return };
        let found = latest.rows.get_mut(&key).map(|row| (ROW, row));
        let found = found.or_else(|| Some((TOMBSTONE, latest.tombstones.get_mut(&key)?)));
        if found.as_ref().map_or(0, |(_, row)| row.block) != from {
            return;
        }
        let start = bytes.len();
        bytes.put_u8(found.as_ref().map_or(REMOVAL, |(kind, _)| *kind));
        put_slice(bytes, key.as_bytes());
        if let Some((_, row)) = found {
            for field in [row.id.origin.0, row.id.incarnation, row.id.sequence] {
                bytes.put_u64(field);
            }
            bytes.put_i64(row.published + epochs.published);
            bytes.put_i64(row.heard + epochs.heard);
            put_slice(bytes, row.event.as_bytes());
            row.block = summary.number;
            summary.keys.push(key);
        }
        summary.bytes += bytes.len() - start;
        self.bytes += bytes.len() - start;
    }
}

fn load_entry(
    kind: u8,
    key: &[u8],
    bytes: &mut &[u8],
    epoch: i64,
    summary: &mut Summary,
    latest: &mut Latest,
) -> Option<()> {
    let (rows, others) = match kind {
        ROW | REMOVAL => (&mut latest.rows, &mut latest.tombstones),
        TOMBSTONE => (&mut latest.tombstones, &mut latest.rows),
        _ => return None,
    };
    others.remove(key);
    if kind == REMOVAL {
        rows.remove(key);
        return Some(());
    }
    let mut field = || bytes.try_get_u64().ok();
    let id = EventId { origin: BrokerId(field()?), incarnation: field()?, sequence: field()? };
    let [published, heard] = [field()?, field()?].map(|time| (time as i64).saturating_sub(epoch).min(0));
    let event = Event::from_bytes(Bytes::copy_from_slice(read_slice(bytes)?), &Limits::default()).ok()?;
    if let Some(topic) = retained_topic(&event) {
        latest.watched.add(topic);
    }
    let row = StoredRow { event, id, published, heard, stamp: 0, block: summary.number };
    summary.keys.push(rows.put(key, rows.find(key).map(|(slot, _)| slot), row)?.clone());
    Some(())
}
