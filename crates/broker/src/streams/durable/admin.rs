//! The extension commands: administration of durable subscriptions and producer ids.

use super::Then;
use super::entry::{Seek, Settings};
use super::inspect::{Caller, Located};
use super::subscriptions::check_readable;
use crate::broker::Broker;
use crate::{
    Attachment, ClientId, CommandExt, DurableCommand, DurableOptions, FilterChange, Refusal, RejectionKind, Reply,
    ReplyExt, RequestId, StartPosition, guard_dead_letters,
};
use enroute_covering::filter_covers;
use enroute_filter::Filter;
use std::sync::Arc;
use std::time::Duration;

const MIN_BACKOFF: Duration = Duration::from_millis(1);
const MAX_BACKOFF: Duration = Duration::from_secs(7 * 86_400);
const MAX_KEY_BYTES: usize = 255;

/// The settings that result from changing some options.
fn with_options(current: &Settings, options: DurableOptions) -> Result<Settings, Refusal> {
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

fn unsupported() -> Refusal {
    RejectionKind::Unsupported.refusal("this broker does not support the command")
}

impl Broker {
    /// `readable` is the filter of the events that the client may read, or `None` for all.
    pub(crate) fn on_command_ext(
        &mut self,
        (client, request): (ClientId, RequestId),
        command: CommandExt,
        readable: Option<&Filter>,
    ) -> Result<(), Refusal> {
        self.storage.users.entry(client).or_default();
        match command {
            CommandExt::Durable { name, command } => {
                self.on_durable_command(Caller { client, request, name }, command, readable)?;
            }
            CommandExt::ListDurable { after } => {
                self.net.cx.reply_ext(
                    client,
                    request,
                    ReplyExt::DurablePage(self.durable_page(after.as_deref(), readable)),
                );
            }
            CommandExt::DescribeProducer { name } => self.describe_producer(client, request, &name)?,
            CommandExt::DeleteProducer { name } => self.delete_producer(client, request, name)?,
            CommandExt::AllowSequenceGaps => {
                self.storage.users.entry(client).or_default().allows_sequence_gaps = true;
                self.net.cx.reply(client, request, Reply::Stored);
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
    ) -> Result<(), Refusal> {
        let Caller { client, request, name } = caller.clone();
        if let Some(subscription) = self.storage.ledger.subscriptions.get(&name) {
            check_readable(&name, &subscription.filter, readable)?;
        }
        match command {
            DurableCommand::Attach(mut attachment) => {
                if readable.is_some_and(|readable| self.only_guards_dead_letters(&name, &attachment, readable)) {
                    attachment.change = FilterChange::Force;
                }
                self.attach((client, request), &name, attachment)?;
            }
            DurableCommand::Create { filter, start, options } => {
                self.create(caller, Arc::new(filter), start, options)?
            }
            DurableCommand::Show => {
                let subscription = self.storage.ledger.subscriptions.get(&name);
                let info = self.durable_info(&name, subscription.ok_or(Refusal::UnknownName { name: name.clone() })?);
                self.net.cx.reply_ext(client, request, ReplyExt::Durable(Box::new(info)));
            }
            DurableCommand::Update { filter, options, change } => {
                let subscription = self.check_durable(&name)?;
                let filter = filter.map_or_else(|| subscription.filter.clone(), Arc::new);
                let settings = with_options(&subscription.details.settings, options)?;
                self.check_change(client, &name, &filter, &settings, change)?;
                self.check_room_for(&name)?;
                self.define(&name, &filter, settings, None);
                self.when_counted(&name, Then::Force(client, request, filter));
            }
            DurableCommand::Seek { to, force } => {
                self.check_durable(&name)?;
                self.locate(caller, to, Located::Seek { force })?;
            }
            DurableCommand::Peek { limit } => self.peek(caller, limit)?,
            DurableCommand::Purge => {
                let subscription = self.check_durable(&name)?;
                let (filter, settings) = (subscription.filter.clone(), subscription.details.settings.clone());
                let waiting = subscription.waiting;
                self.net.cx.counters_ext.discarded += waiting;
                self.define(&name, &filter, settings, Some(Seek::End));
                self.when_stored(Then::ReplyExt(client, request, ReplyExt::Count(waiting)));
            }
            DurableCommand::Delete => self.on_forget(client, request, &name),
            DurableCommand::RedeliverDeadLetters => self.redeliver_dead_letters(caller)?,
            _ => return Err(unsupported()),
        }
        Ok(())
    }

    /// Whether an attachment drops nothing from a subscription but the dead letters that its client may not read. Filters
    /// that release 0.1.1 stored lack that guard, and their consumers must still be able to resume.
    fn only_guards_dead_letters(&self, name: &str, attachment: &Attachment, readable: &Filter) -> bool {
        let Some((new, old)) = attachment.filter.as_ref().zip(self.storage.ledger.subscriptions.get(name)) else {
            return false;
        };
        let is_plain = attachment.key.is_none() && attachment.change == FilterChange::Safe;
        let is_idle = self.storage.consumers.get(name).is_none_or(|consumer| !consumer.has_members());
        let kept = || old.filter.and(&guard_dead_letters(readable), &self.net.cx.config.limits);
        is_plain && is_idle && *new != *old.filter && kept().is_ok_and(|kept| filter_covers(new, &kept))
    }

    fn create(
        &mut self,
        caller: Caller,
        filter: Arc<Filter>,
        start: StartPosition,
        options: DurableOptions,
    ) -> Result<(), Refusal> {
        self.check_room_for(&caller.name)?;
        let settings = with_options(&Settings::default(), options)?;
        let Some(existing) = self.storage.ledger.subscriptions.get(&caller.name) else {
            return self.locate(caller, start, Located::Create(filter, settings));
        };
        let difference = if existing.filter != filter {
            format!("with the filter {:.200}; update it instead", existing.filter)
        } else if existing.details.settings != settings {
            "with other options; update it instead".to_owned()
        } else if start != StartPosition::End {
            "and has a position; seek to move it".to_owned()
        } else {
            self.when_stored(Then::Force(caller.client, caller.request, filter));
            return Ok(());
        };
        let message = format!("the durable subscription '{}' already exists {difference}", caller.name);
        Err(RejectionKind::AlreadyExists.refusal(message))
    }
}
