//! The commands for [filter sets](crate::streams::durable::sets).

use super::Durables;
use crate::interest::Network;
use crate::streams::durable::lower::Lower;
use crate::streams::durable::requests::{Caller, check_readable, unsupported};
use crate::streams::durable::sets::{Edited, check_batch, check_existing};
use crate::streams::journal::OnCommit;
use crate::{DurableOptions, Refusal, RejectionKind, ReplyExt, SetCommand};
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
        lower.journal.check_log()?;
        match lower.journal.ledger().subscriptions.get(&set) {
            Some(existing) if existing.set.is_some() => check_readable(&set, &existing.filter, readable)?,
            Some(_) => {
                let message = format!("'{set}' is a durable subscription, and not a filter set; choose another name");
                return Err(RejectionKind::AlreadyExists.refusal(message));
            }
            None if matches!(command, SetCommand::Create { .. } | SetCommand::Put(_)) => {}
            None => return Err(Refusal::UnknownName { name: set }),
        }
        let is_edit = matches!(command, SetCommand::Put(_) | SetCommand::Remove { .. });
        let reply = match command {
            SetCommand::Create { within, options } => {
                let within = self.create_set(&set, within, options, readable, lower, net)?;
                self.when_stored(OnCommit::Confirm(client, request, within), lower, net);
                return Ok(());
            }
            SetCommand::Confirm => {
                let within = lower.journal.check_durable(&set)?.filter.clone();
                self.when_stored(OnCommit::Confirm(client, request, within), lower, net);
                return Ok(());
            }
            SetCommand::Put(batch) => {
                check_batch(&batch, lower.journal, &mut net.cx)?;
                let within = self.create_set(&set, None, DurableOptions::default(), readable, lower, net)?;
                let Edited { refused, added } =
                    self.sets.put_filters(set, &within, batch, self.sessions.bytes(), lower, net);
                if !added.is_empty() {
                    self.update_feed(&added, lower, net);
                }
                ReplyExt::RefusedFilters(refused)
            }
            SetCommand::Remove { name } => {
                let is_removed = self.sets.remove_filter(set, name, lower.journal, net);
                if is_removed {
                    self.update_feed(&[], lower, net);
                }
                ReplyExt::Count(is_removed.into())
            }
            SetCommand::List { limit: 0, .. } => {
                return Err(RejectionKind::InvalidArgument.refusal("the limit of a page must be at least 1"));
            }
            SetCommand::List { prefix, after, limit } => {
                ReplyExt::FilterPage(self.sets.list(&set, &prefix, after.as_deref(), limit as usize))
            }
            SetCommand::Match { event: Some(event), after } => self.sets.dry_run(&set, &event, after.as_ref()),
            _ => return Err(unsupported()),
        };
        match is_edit {
            true => self.when_stored(OnCommit::ReplyExt(client, request, reply), lower, net),
            false => lower.journal.reply_ext_fenced(client, request, reply, &mut net.cx),
        }
        Ok(())
    }

    /// Creates a set unless it exists, and returns the filter that covers it.
    fn create_set(
        &mut self,
        name: &Arc<str>,
        within: Option<Filter>,
        options: DurableOptions,
        readable: Option<&Filter>,
        lower: &mut Lower,
        net: &mut Network,
    ) -> Result<Arc<Filter>, Refusal> {
        if let Some(existing) = lower.journal.ledger().subscriptions.get(name) {
            check_existing(name, existing, within, options)?;
            return Ok(existing.filter.clone());
        }
        let within = within.or_else(|| readable.cloned()).unwrap_or_else(Filter::always);
        self.sets.create(name, &within, options, lower, net)?;
        self.subscriptions.note_created(name, net.cx.now);
        Ok(Arc::new(within))
    }
}
