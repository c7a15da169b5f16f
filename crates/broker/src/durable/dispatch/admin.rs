//! The administration of durable subscriptions and producer ids.

use super::Durables;
use super::definitions::{confirm_without_uplink, is_resumed_before_uplink};
use crate::durable::inspect::{Fate, Located};
use crate::durable::lower::Lower;
use crate::durable::migrate::{only_adds_guards, only_guards_unseen};
use crate::durable::producers::producer_info;
use crate::durable::requests::{Caller, check_readable, check_room_for, unsupported, with_options};
use crate::journal::{OnCommit, Seek, Settings};
use crate::overlay::interest::Network;
use crate::recipients::Recipients;
use crate::{
    ClientId, Command, DurableCommand, DurableOptions, FilterChange, Refusal, RejectionKind, Reply, RequestId,
    StartPosition,
};
use enroute_filter::Filter;
use std::sync::Arc;

impl Durables {
    /// `readable` is the filter of the events that the client may read, or `None` for all.
    pub(crate) fn on_command(
        &mut self,
        (client, request): (ClientId, RequestId),
        command: Command,
        readable: Option<&Filter>,
        lower: &mut Lower,
        local: &mut Recipients,
        net: &mut Network,
    ) -> Result<(), Refusal> {
        self.clients.insert(client);
        match command {
            Command::Durable { name, command } => {
                self.on_durable_command(Caller { client, request, name }, command, readable, lower, net)?;
            }
            Command::FilterSet { name, command } => {
                self.on_set_command(Caller { client, request, name }, *command, readable, lower, net)?;
            }
            Command::Nack { name, mut nack } => {
                nack.retry.check()?;
                match nack.names.take() {
                    Some(names) => self.fail_names(&Caller { client, request, name }, &nack, names, lower, net)?,
                    None => self.on_nack((client, request), &name, &nack, lower.journal, net),
                }
            }
            Command::ListDurable { after } => {
                let is_catching_up = lower.is_catching_up(net);
                let mut page = self.durable_page(after.as_deref(), readable, is_catching_up, lower.journal, &net.cx);
                for info in &mut page.subscriptions {
                    info.is_backfilling |= self.backfills.is_behind(&info.name, lower, net);
                }
                page.absent_homes = lower.journal.absent_homes(net);
                lower.journal.reply_with_data_fenced(client, request, Reply::DurablePage(page), &mut net.cx);
            }
            Command::ClaimProducer { name, token } => {
                let granted = self.producers.claim_fenced(client, &name, token, lower.journal, &mut net.cx)?;
                self.when_stored(OnCommit::Reply(client, request, Reply::ProducerClaim(granted)), lower, net);
            }
            // A starting gateway asks for the empty name to detect the log, and must not wait for a full disk.
            Command::DescribeProducer { name }
                if name.is_empty() && producer_info(&name, lower.journal.ledger()).is_none() =>
            {
                lower.journal.check_log()?;
                net.cx.reply(client, request, Reply::Producer(None));
            }
            Command::DescribeProducer { name } => {
                lower.journal.check_log()?;
                let info = producer_info(&name, lower.journal.ledger());
                self.when_stored(OnCommit::Reply(client, request, Reply::Producer(info)), lower, net);
            }
            Command::DeleteProducer { name } => {
                self.producers.delete(client, request, name, lower.journal, &mut net.cx)?
            }
            Command::PublishOnce(keyed) => self.publish_once((client, request), keyed, lower, local, net)?,
            Command::LocateDurable { name } => {
                self.lookups.on_find_durable(client, request, name, false, lower.journal, net)
            }
            Command::State(name, command) => {
                let caller = Caller { client, request, name };
                self.tables.on_state_command(caller, command, self.sessions.bytes(), lower.journal, &mut net.cx)?
            }
            Command::Age => {
                let age = lower.journal.session_clock(&net.cx).as_millis() as u64;
                net.cx.reply(client, request, Reply::Age(age, lower.has_earlier_runs()));
            }
            Command::AllowSequenceGaps => {
                self.producers.allow_sequence_gaps(client);
                net.cx.reply(client, request, Reply::Stored);
            }
            _ => return Err(unsupported()),
        }
        Ok(())
    }

    fn on_durable_command(
        &mut self,
        caller: Caller,
        command: DurableCommand,
        readable: Option<&Filter>,
        lower: &mut Lower,
        net: &mut Network,
    ) -> Result<(), Refusal> {
        let Caller { client, request, name } = caller.clone();
        if matches!(command, DurableCommand::Update { .. } | DurableCommand::Seek { .. } | DurableCommand::Purge) {
            self.tables.check_state_owner(client, &name, lower.journal)?;
        }
        if let Some(subscription) = lower.journal.ledger().subscriptions.get(&name) {
            check_readable(&name, &subscription.filter, readable)?;
        }
        match command {
            DurableCommand::Attach(mut attachment) => {
                if !self.consumers.has_any(&name)
                    && readable
                        .is_some_and(|readable| only_adds_guards(&name, &attachment, readable, lower.journal, &net.cx))
                {
                    attachment.change = FilterChange::Force;
                }
                self.attach(client, request, &name, attachment, lower, net)?;
            }
            DurableCommand::Create { filter, start, options } => {
                self.create(caller, Arc::new(filter), start, options, lower, net)?
            }
            DurableCommand::Show => {
                let subscription = lower.journal.ledger().subscriptions.get(&name);
                let subscription = subscription.ok_or(Refusal::UnknownName { name: name.clone() })?;
                let mut info = self.durable_info(&name, subscription, lower.is_catching_up(net), &net.cx);
                info.is_backfilling |= self.backfills.is_behind(&name, lower, net);
                if self.tables.is_table(client) {
                    info.source_lag = lower.readers.source_lag(lower.sources, lower.journal, net);
                }
                lower.journal.reply_with_data_fenced(client, request, Reply::Durable(Box::new(info)), &mut net.cx);
            }
            DurableCommand::Update { filter, options, change } => {
                let subscription = lower.journal.check_durable(&name)?;
                let filter = filter.map_or_else(|| subscription.filter.clone(), Arc::new);
                let settings = with_options(&subscription.details.settings, options)?;
                self.check_change(client, &name, &filter, &settings, change, lower.journal)?;
                check_room_for(&name, lower.journal, &net.cx)?;
                self.define(&name, &filter, settings, None, lower, net);
                self.when_counted(&name, OnCommit::Confirm(client, request, filter), lower, net);
            }
            DurableCommand::Seek { to, force } => {
                lower.journal.check_durable(&name)?;
                self.locate(caller, to, Located::Seek { force }, lower, net)?;
            }
            DurableCommand::Peek { limit } => self.peek(caller, limit, lower, net)?,
            DurableCommand::Purge => {
                let subscription = lower.journal.check_durable(&name)?;
                let (filter, settings) = (subscription.filter.clone(), subscription.details.settings.clone());
                let waiting = subscription.waiting;
                net.cx.counters_ext.discarded += waiting;
                self.define(&name, &filter, settings, Some(Seek::End), lower, net);
                self.when_stored(OnCommit::Reply(client, request, Reply::Count(waiting)), lower, net);
            }
            DurableCommand::Delete => self.on_delete_durable(client, request, &name, lower, net),
            DurableCommand::RedeliverDeadLetters => self.take_dead_letters(caller, Fate::Redeliver, lower, net)?,
            DurableCommand::PurgeDeadLetters => self.take_dead_letters(caller, Fate::Discard, lower, net)?,
            _ => return Err(unsupported()),
        }
        Ok(())
    }

    fn create(
        &mut self,
        caller: Caller,
        filter: Arc<Filter>,
        start: StartPosition,
        options: DurableOptions,
        lower: &mut Lower,
        net: &mut Network,
    ) -> Result<(), Refusal> {
        check_room_for(&caller.name, lower.journal, &net.cx)?;
        let settings = with_options(&Settings::default(), options)?;
        let Some(existing) = lower.journal.ledger().subscriptions.get(&caller.name) else {
            return self.locate(caller, start, Located::Create(filter, settings), lower, net);
        };
        let difference = if existing.set.is_some() {
            "as a filter set".to_owned()
        } else if existing.filter != filter && !only_guards_unseen(&filter, &existing.filter) {
            format!("with the filter {:.200}; update it instead", existing.filter)
        } else if existing.details.settings != settings {
            "with other options; update it instead".to_owned()
        } else if start != StartPosition::End {
            "and has a position; seek to move it".to_owned()
        } else if existing.filter != filter {
            self.define(&caller.name, &filter, settings, None, lower, net);
            self.when_counted(&caller.name, OnCommit::Confirm(caller.client, caller.request, filter), lower, net);
            return Ok(());
        } else if is_resumed_before_uplink(&caller.name, lower.journal, net) {
            confirm_without_uplink(caller.client, caller.request, net);
            return Ok(());
        } else {
            self.when_stored(OnCommit::Confirm(caller.client, caller.request, filter), lower, net);
            return Ok(());
        };
        let message = format!("the durable subscription '{}' already exists {difference}", caller.name);
        // The caller goes on to use the subscription, which a crash must not undo.
        let reply = Reply::Refused(RejectionKind::AlreadyExists.refusal(message));
        self.when_stored(OnCommit::Reply(caller.client, caller.request, reply), lower, net);
        Ok(())
    }
}
