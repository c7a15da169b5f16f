//! The commands for [filter sets](crate::durable::sets).

use super::Durables;
use super::definitions::{confirm_without_uplink, is_resumed_before_uplink};
use crate::durable::lower::Lower;
use crate::durable::requests::{Caller, check_readable, unsupported, with_options};
use crate::durable::sets::{Edited, check_batch, check_existing};
use crate::durable::stores::stores;
use crate::journal::{Journal, OnCommit};
use crate::overlay::interest::Network;
use crate::{DurableOptions, Nack, NameHash, Refusal, RejectionKind, Reply, Retry, SetCommand};
use enroute_covering::filter_covers;
use enroute_filter::Filter;
use std::sync::Arc;

impl Durables {
    /// `readable` is the filter of the events that the client may read, or `None` for all.
    pub(super) fn on_set_command(
        &mut self,
        Caller { client, request, name: set }: Caller,
        command: SetCommand,
        readable: Option<&Filter>,
        lower: &mut Lower,
        net: &mut Network,
    ) -> Result<(), Refusal> {
        check_set(&set, &command, readable, lower.journal)?;
        let is_edit = matches!(command, SetCommand::Put(_) | SetCommand::Remove { .. });
        let reply = match command {
            SetCommand::Create { .. } | SetCommand::Open { .. } | SetCommand::Confirm => {
                let within = match &command {
                    SetCommand::Create { within, options } if defines_set(&command) => {
                        self.create_set(&set, within.as_ref(), options.clone(), readable, lower, net)?
                    }
                    SetCommand::Open { readable } => self.open_set(&set, Some(readable), lower, net)?,
                    _ => self.open_set(&set, readable, lower, net)?,
                };
                if matches!(command, SetCommand::Open { .. }) && is_resumed_before_uplink(&set, lower.journal, net) {
                    confirm_without_uplink(client, request, net);
                } else {
                    self.when_stored(OnCommit::Confirm(client, request, within), lower, net);
                }
                return Ok(());
            }
            SetCommand::Fail { at, names, reason } => {
                let nack = Nack::new(at, &reason, Retry::Backoff);
                return self.fail_names(&Caller { client, request, name: set }, &nack, names, lower, net);
            }
            SetCommand::Put(batch) => {
                check_batch(&batch, lower.journal, &mut net.cx)?;
                let within = self.open_set(&set, readable, lower, net)?;
                let Edited { refused, added } =
                    self.sets.put_filters(set, &within, batch, self.sessions.bytes(), lower, net);
                if !added.is_empty() {
                    self.update_feed(&added, lower, net);
                }
                Reply::RefusedFilters(refused)
            }
            SetCommand::Remove { name } => {
                let is_removed = self.sets.remove_filter(set, name, lower.journal, net);
                if is_removed {
                    self.update_feed(&[], lower, net);
                }
                Reply::Count(is_removed.into())
            }
            SetCommand::List { limit: 0, .. } => {
                return Err(RejectionKind::InvalidArgument.refusal("the limit of a page must be at least 1"));
            }
            SetCommand::List { prefix, after, limit } => {
                Reply::FilterPage(self.sets.list(&set, &prefix, after.as_deref(), limit as usize))
            }
            SetCommand::Match { event: Some(event), after } => self.sets.dry_run(&set, &event, after.as_ref()),
            _ => return Err(unsupported()),
        };
        match is_edit {
            true => self.when_stored(OnCommit::Reply(client, request, reply), lower, net),
            false => lower.journal.reply_with_data_fenced(client, request, reply, &mut net.cx),
        }
        Ok(())
    }

    /// Creates a provisional set unless the set exists, and returns the filter that covers it.
    fn open_set(
        &mut self,
        name: &Arc<str>,
        readable: Option<&Filter>,
        lower: &mut Lower,
        net: &mut Network,
    ) -> Result<Arc<Filter>, Refusal> {
        if !lower.journal.is_set(name) {
            let within = readable.cloned().unwrap_or_else(Filter::always);
            self.sets.create(name, &within, DurableOptions::default(), true, lower, net)?;
            self.subscriptions.note_created(name, net.cx.now);
        }
        Ok(lower.journal.check_durable(name)?.filter.clone())
    }

    /// Creates a set with options, or gives them to a provisional one. Returns the filter that covers it.
    fn create_set(
        &mut self,
        name: &Arc<str>,
        within: Option<&Filter>,
        options: DurableOptions,
        readable: Option<&Filter>,
        lower: &mut Lower,
        net: &mut Network,
    ) -> Result<Arc<Filter>, Refusal> {
        match lower.journal.ledger().subscriptions.get(name) {
            None => {
                self.sets.create(name, within.or(readable).unwrap_or(&Filter::always()), options, false, lower, net)?;
                self.subscriptions.note_created(name, net.cx.now);
            }
            Some(existing) if lower.journal.is_provisional(name) => {
                let settings = with_options(&existing.details.settings, options)?;
                // The worker's filter stays if it can, because the worker may not be allowed a wider one.
                let within = within.or(readable.filter(|readable| !filter_covers(readable, &existing.filter)));
                let within = within.map_or_else(|| existing.filter.clone(), |it| Arc::new(it.clone()));
                self.define(name, &within, settings, None, lower, net);
                lower.journal.set_provisional(name, false, &mut net.cx);
            }
            Some(existing) => check_existing(name, existing, within, options)?,
        }
        Ok(lower.journal.check_durable(name)?.filter.clone())
    }

    /// Rejects a message for some of its names, and replies when the success of the others is stored.
    pub(super) fn fail_names(
        &mut self,
        caller: &Caller,
        nack: &Nack,
        names: Vec<NameHash>,
        lower: &mut Lower,
        net: &mut Network,
    ) -> Result<(), Refusal> {
        self.consumers.check_may_nack(caller)?;
        if !lower.journal.is_set(&caller.name) {
            return Err(RejectionKind::InvalidArgument.refusal("only the messages of a filter set have names"));
        }
        lower.journal.keep_only_names(&caller.name, nack.at, names, &mut net.cx)?;
        self.when_stored(OnCommit::Reply(caller.client, caller.request, Reply::Stored), lower, net);
        self.consumers.on_nack(caller, nack, stores!(self), lower.journal, net);
        Ok(())
    }
}

/// Whether a command creates a set with a filter or options of its own.
fn defines_set(command: &SetCommand) -> bool {
    matches!(command, SetCommand::Create { within, options } if within.is_some() || *options != DurableOptions::default())
}

/// Refuses a command unless its client may use the set, or the command can create it.
fn check_set(
    set: &Arc<str>,
    command: &SetCommand,
    readable: Option<&Filter>,
    journal: &Journal,
) -> Result<(), Refusal> {
    journal.check_log()?;
    match journal.ledger().subscriptions.get(set) {
        // It has nothing to reveal, and is about to get a filter that the client may read.
        Some(_) if defines_set(command) && journal.is_provisional(set) => Ok(()),
        Some(existing) if existing.set.is_some() => check_readable(set, &existing.filter, readable),
        Some(_) => {
            let message = format!("'{set}' is a durable subscription, and not a filter set; choose another name");
            Err(RejectionKind::AlreadyExists.refusal(message))
        }
        None if matches!(command, SetCommand::Create { .. } | SetCommand::Open { .. } | SetCommand::Put(_)) => Ok(()),
        None => Err(Refusal::UnknownName { name: set.clone() }),
    }
}
