//! The commands with which a stored table keeps its rows beside the durable subscription that feeds it.

use super::memory::checkpoint_room;
use super::requests::Caller;
use crate::common::invariants::{Checked, ensure};
use crate::context::Context;
use crate::journal::{Journal, LogRecord, OnCommit, StateRecord};
use crate::{ClientId, Problem, Refusal, RejectionKind, Reply, StateBytes, StateCommand};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// A reply ends with the block that reaches this size.
const PAGE_BYTES: usize = 256 << 10;
/// Tables stop growing at this percentage of their space. The rest is for outdated blocks.
const FULL_PERCENT: u64 = 60;
/// Each segment starts with all states and grows to at least twice their size, and a log needs two segments.
const LOG_BYTES_PER_BYTE: u64 = 4;

/// The connected clients that are stored tables. The ledger has their rows.
#[derive(Debug, Default)]
pub(super) struct Tables {
    tables: BTreeMap<ClientId, Table>,
}

#[derive(Debug)]
struct Table {
    subscription: Arc<str>,
    /// The parts of its next block.
    block: Vec<u8>,
}

/// Reports states that leave too little of the log for events.
pub(super) fn crowding_problem(journal: &Journal, cx: &Context) -> Option<Problem> {
    let bytes = journal.ledger().states.bytes() as u64;
    let needed = LOG_BYTES_PER_BYTE * bytes;
    (needed > cx.config.retention_size?).then(|| {
        let [stored, needed] = [bytes, needed].map(|bytes| bytes.div_ceil(1 << 20));
        Problem::new(
            "tables_shorten_retention",
            format!("each log segment repeats {stored} MiB of stored rows, which leaves little room for events"),
            format!("raise `retention_size` well above {needed} MiB, or store fewer rows"),
        )
    })
}

impl Tables {
    pub(super) fn check_invariants(&self, clients: &BTreeSet<ClientId>) -> Checked {
        for (client, Table { subscription, .. }) in &self.tables {
            ensure!(clients.contains(client), "the table of {subscription} has outlived its connection");
        }
        Ok(())
    }

    pub(super) fn is_table(&self, client: ClientId) -> bool {
        self.tables.contains_key(&client)
    }

    pub(super) fn on_client_disconnected(&mut self, client: ClientId) {
        self.tables.remove(&client);
    }

    /// `session_bytes` is the part of a checkpoint that the sessions take.
    pub(super) fn on_state_command(
        &mut self,
        Caller { client, request, name }: Caller,
        command: StateCommand,
        session_bytes: usize,
        journal: &mut Journal,
        cx: &mut Context,
    ) -> Result<(), Refusal> {
        let new = || Table { subscription: name.clone(), block: Vec::new() };
        let buffer = &mut self.tables.entry(client).or_insert_with(new).block;
        journal.check_durable(&name)?;
        let states = &journal.ledger().states;
        match command {
            StateCommand::Read(from) => {
                let (mut page, mut bytes) = (Vec::new(), 0);
                for (number, block) in states.of(&name).into_iter().flat_map(|blocks| blocks.range(from..)) {
                    page.push((*number, StateBytes(block.clone())));
                    bytes += block.len();
                    if bytes >= PAGE_BYTES {
                        break;
                    }
                }
                journal.reply_with_data_fenced(client, request, Reply::State(page), cx);
            }
            StateCommand::Write(offset, part) if offset <= buffer.len() => {
                buffer.truncate(offset);
                buffer.extend_from_slice(&part.0);
                cx.reply(client, request, Reply::Stored);
            }
            // Like an acknowledgement, a block may use the disk's reserve, because it lets retention make room.
            StateCommand::Commit(number, keep_from) if !buffer.is_empty() => {
                if !journal.has_newest_format() {
                    let message = "the log has the format of an earlier release until all replicas are upgraded";
                    return Err(RejectionKind::Unsupported.refusal(message));
                }
                let deleted = states.of(&name).into_iter().flat_map(|blocks| blocks.range(..keep_from));
                let total =
                    (states.bytes() + buffer.len() - deleted.map(|(_, block)| block.len()).sum::<usize>()) as u64;
                let limit = (states.bytes() + checkpoint_room(session_bytes, journal, cx)) as u64;
                if total > limit {
                    return Err(Refusal::Limit { what: "bytes of stored tables".into(), limit });
                }
                let until_full = (limit * FULL_PERCENT / 100).saturating_sub(total);
                let record = StateRecord { name, number, keep_from, block: std::mem::take(buffer).into() };
                let reply = OnCommit::Reply(client, request, Reply::Count(until_full));
                journal.append(&LogRecord::State(record), None, reply, cx);
            }
            _ => return Err(RejectionKind::InvalidArgument.refusal("an earlier part of the block is missing")),
        }
        Ok(())
    }

    /// Whether the table of a subscription is running.
    pub(super) fn has_state_owner(&self, name: &str, journal: &Journal) -> bool {
        journal.ledger().states.of(name).is_some() && self.is_used_by_table(name)
    }

    /// Whether a client has asked for a subscription's state, which a table does before it creates the subscription.
    fn is_used_by_table(&self, name: &str) -> bool {
        self.tables.values().any(|table| *table.subscription == *name)
    }

    /// Refuses another client's change of a subscription that has a state, which would then miss events.
    pub(super) fn check_state_owner(&self, client: ClientId, name: &str, journal: &Journal) -> Result<(), Refusal> {
        if self.is_table(client) || journal.ledger().states.of(name).is_none() {
            return Ok(());
        }
        Err(RejectionKind::NotOwner.refusal(format_args!(
            "the durable subscription '{name}' belongs to a stored table; it can only be deleted, after the table is \
             removed from the configuration"
        )))
    }
}
