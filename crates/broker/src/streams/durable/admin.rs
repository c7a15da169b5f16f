//! The extension commands: administration of durable subscriptions and producer ids.

use super::compat::only_guards_unseen;
use super::inspect::{Caller, Located};
use super::producers::producer_info;
use super::subscriptions::{check_readable, check_room_for};
use super::{Durables, Lower};
use crate::interest::Network;
use crate::recipients::Recipients;
use crate::streams::journal::{OnCommit, Seek, Settings};
use crate::{
    ClientId, CommandExt, DurableCommand, DurableOptions, FilterChange, Refusal, RejectionKind, Reply, ReplyExt,
    RequestId, StartPosition,
};
use enroute_filter::Filter;
use std::sync::Arc;
use std::time::Duration;

const MIN_BACKOFF: Duration = Duration::from_millis(1);
const MAX_BACKOFF: Duration = Duration::from_secs(7 * 86_400);
const MAX_KEY_BYTES: usize = 255;

/// The settings that result from changing some options.
pub(super) fn with_options(current: &Settings, options: DurableOptions) -> Result<Settings, Refusal> {
    let key = options.key.map_or_else(|| current.key.clone(), |key| Some(key).filter(|key| !key.is_empty()));
    let backoff = options.backoff.unwrap_or(current.backoff);
    let max_backoff = options.max_backoff.unwrap_or(current.max_backoff.max(backoff));
    let max_attempts = options.max_attempts.unwrap_or(current.max_attempts);
    let message = if max_attempts == 0 {
        "the number of delivery attempts must be at least 1"
    } else if backoff < MIN_BACKOFF || max_backoff > MAX_BACKOFF {
        "a backoff must be between 1 ms and 7 days"
    } else if max_backoff < backoff {
        "the maximum backoff must not be shorter than the first backoff"
    } else if key.as_ref().is_some_and(|key| key.len() > MAX_KEY_BYTES) {
        "the name of an ordering key must not exceed 255 bytes"
    } else {
        return Ok(Settings { key, max_attempts, backoff, max_backoff });
    };
    Err(RejectionKind::InvalidArgument.refusal(message))
}

pub(super) fn unsupported() -> Refusal {
    RejectionKind::Unsupported.refusal("this broker does not support the command")
}

impl Durables {
    /// `readable` is the filter of the events that the client may read, or `None` for all.
    pub(crate) fn on_command_ext(
        &mut self,
        (client, request): (ClientId, RequestId),
        command: CommandExt,
        readable: Option<&Filter>,
        lower: &mut Lower,
        local: &mut Recipients,
        net: &mut Network,
    ) -> Result<(), Refusal> {
        self.clients.entry(client).or_default();
        match command {
            CommandExt::Durable { name, command } => {
                self.on_durable_command(Caller { client, request, name }, command, readable, lower, net)?;
            }
            CommandExt::FilterSet { name, command } => {
                self.on_set_command(Caller { client, request, name }, *command, readable, lower, net)?;
            }
            CommandExt::ListDurable { after } => {
                let mut page = self.durable_page(after.as_deref(), readable, lower.journal, &net.cx);
                let is_catching_up = lower.is_catching_up(net);
                for info in &mut page.subscriptions {
                    info.is_catching_up = is_catching_up;
                    info.is_backfilling |= self.is_backfill_behind(&info.name, lower, net);
                }
                page.absent_homes = lower.journal.absent_homes(net);
                lower.journal.reply_ext_fenced(client, request, ReplyExt::DurablePage(page), &mut net.cx);
            }
            CommandExt::ClaimProducer { name, token } => {
                let granted = self.producers.claim_fenced(client, &name, token, lower.journal, &mut net.cx)?;
                self.when_stored(OnCommit::ReplyExt(client, request, ReplyExt::ProducerClaim(granted)), lower, net);
            }
            CommandExt::DescribeProducer { name } => {
                lower.journal.check_log()?;
                let info = producer_info(&name, lower.journal.ledger());
                self.when_stored(OnCommit::ReplyExt(client, request, ReplyExt::Producer(info)), lower, net);
            }
            CommandExt::DeleteProducer { name } => {
                self.producers.delete(client, request, name, lower.journal, &mut net.cx)?
            }
            CommandExt::PublishOnce(keyed) => self.publish_once((client, request), keyed, lower, local, net)?,
            CommandExt::LocateDurable { name } => {
                self.lookups.on_find_durable(client, request, name, false, lower.journal, net)
            }
            CommandExt::State(name, command) => {
                self.on_state_command(Caller { client, request, name }, command, lower.journal, &mut net.cx)?
            }
            CommandExt::Age => {
                let age = lower.journal.session_clock(&net.cx).as_millis() as u64;
                let has_earlier_runs = lower.journal.recovered_upto() != crate::Position::default();
                net.cx.reply_ext(client, request, ReplyExt::Age(age, has_earlier_runs));
            }
            CommandExt::AllowSequenceGaps => {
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
            self.check_state_owner(client, &name, lower.journal)?;
        }
        if let Some(subscription) = lower.journal.ledger().subscriptions.get(&name) {
            check_readable(&name, &subscription.filter, readable)?;
        }
        match command {
            DurableCommand::Attach(mut attachment) => {
                if readable
                    .is_some_and(|readable| self.only_adds_guards(&name, &attachment, readable, lower.journal, &net.cx))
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
                let mut info =
                    self.durable_info(&name, subscription.ok_or(Refusal::UnknownName { name: name.clone() })?, &net.cx);
                info.is_catching_up = lower.is_catching_up(net);
                info.is_backfilling |= self.is_backfill_behind(&name, lower, net);
                if self.clients.get(&client).is_some_and(|it| it.state.is_some()) {
                    info.source_lag = lower.readers.source_lag(lower.sources, lower.journal, net);
                }
                lower.journal.reply_ext_fenced(client, request, ReplyExt::Durable(Box::new(info)), &mut net.cx);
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
                self.when_stored(OnCommit::ReplyExt(client, request, ReplyExt::Count(waiting)), lower, net);
            }
            DurableCommand::Delete => self.on_delete_durable(client, request, &name, lower, net),
            DurableCommand::RedeliverDeadLetters => self.redeliver_dead_letters(caller, lower, net)?,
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
        } else {
            self.when_stored(OnCommit::Confirm(caller.client, caller.request, filter), lower, net);
            return Ok(());
        };
        let message = format!("the durable subscription '{}' already exists {difference}", caller.name);
        Err(RejectionKind::AlreadyExists.refusal(message))
    }
}
