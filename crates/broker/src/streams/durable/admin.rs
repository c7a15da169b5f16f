//! The extension commands: administration of durable subscriptions and producer ids.

use super::entry::{Seek, Settings};
use super::inspect::{Caller, Located};
use super::subscriptions::check_readable;
use super::subscriptions::only_guards_unseen;
use super::{OnCommit, Storage};
use crate::context::Context;
use crate::interest::Network;
use crate::recipients::Recipients;
use crate::streams::Streams;
use crate::{
    Attachment, ClientId, CommandExt, DurableCommand, DurableOptions, FilterChange, Refusal, RejectionKind, Reply,
    ReplyExt, RequestId, StartPosition,
};
use enroute_covering::filter_covers;
use enroute_filter::{Filter, Limits};
use enroute_protocol::rights::guard_read;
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

impl Storage {
    /// Whether an attachment drops nothing from a subscription but the dead letters and arrays that its client may not
    /// read. Filters that release 0.1.1 stored lack those guards, and their consumers must still be able to resume.
    fn only_adds_guards(&self, name: &str, attachment: &Attachment, readable: &Filter, cx: &Context) -> bool {
        let Some((new, old)) = attachment.filter.as_ref().zip(self.ledger.subscriptions.get(name)) else {
            return false;
        };
        let is_plain = attachment.key.is_none() && attachment.change == FilterChange::Safe;
        let is_idle = self.consumers.get(name).is_none_or(|consumer| !consumer.has_members());
        is_plain && is_idle && *new != *old.filter && keeps_readable(new, &old.filter, readable, &cx.config.limits)
    }
}

/// Whether `new` matches every event of `old` that a client with the permission `readable` may receive.
fn keeps_readable(new: &Filter, old: &Filter, readable: &Filter, limits: &Limits) -> bool {
    old.and(&guard_read(readable), limits).is_ok_and(|kept| filter_covers(new, &kept))
}

impl Streams {
    /// `readable` is the filter of the events that the client may read, or `None` for all.
    pub(crate) fn on_command_ext(
        &mut self,
        client: ClientId,
        request: RequestId,
        command: CommandExt,
        readable: Option<&Filter>,
        local: &mut Recipients,
        net: &mut Network,
    ) -> Result<(), Refusal> {
        self.storage.clients.entry(client).or_default();
        match command {
            CommandExt::Durable { name, command } => {
                self.on_durable_command(Caller { client, request, name }, command, readable, local, net)?;
            }
            CommandExt::ListDurable { after } => {
                let mut page = self.storage.durable_page(after.as_deref(), readable, &net.cx);
                let is_catching_up = self.is_catching_up(net);
                for info in &mut page.subscriptions {
                    info.is_catching_up = is_catching_up;
                }
                page.absent_homes = self.storage.absent_homes(net);
                self.storage.reply_ext_fenced(client, request, ReplyExt::DurablePage(page), &mut net.cx);
            }
            CommandExt::DescribeProducer { name } => self.describe_producer(client, request, &name, local, net)?,
            CommandExt::DeleteProducer { name } => self.storage.delete_producer(client, request, name, &mut net.cx)?,
            CommandExt::PublishOnce(keyed) => self.publish_once((client, request), keyed, local, net)?,
            CommandExt::LocateDurable { name } => self.storage.on_find_durable(client, request, name, false, net),
            CommandExt::AllowSequenceGaps => {
                self.storage.clients.entry(client).or_default().allows_sequence_gaps = true;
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
        local: &mut Recipients,
        net: &mut Network,
    ) -> Result<(), Refusal> {
        let Caller { client, request, name } = caller.clone();
        if let Some(subscription) = self.storage.ledger.subscriptions.get(&name) {
            check_readable(&name, &subscription.filter, readable)?;
        }
        match command {
            DurableCommand::Attach(mut attachment) => {
                if readable.is_some_and(|readable| self.storage.only_adds_guards(&name, &attachment, readable, &net.cx))
                {
                    attachment.change = FilterChange::Force;
                }
                self.attach(client, request, &name, attachment, local, net)?;
            }
            DurableCommand::Create { filter, start, options } => {
                self.create(caller, Arc::new(filter), start, options, local, net)?
            }
            DurableCommand::Show => {
                let subscription = self.storage.ledger.subscriptions.get(&name);
                let mut info = self.storage.durable_info(
                    &name,
                    subscription.ok_or(Refusal::UnknownName { name: name.clone() })?,
                    &net.cx,
                );
                info.is_catching_up = self.is_catching_up(net);
                self.storage.reply_ext_fenced(client, request, ReplyExt::Durable(Box::new(info)), &mut net.cx);
            }
            DurableCommand::Update { filter, options, change } => {
                let subscription = self.storage.check_durable(&name)?;
                let filter = filter.map_or_else(|| subscription.filter.clone(), Arc::new);
                let settings = with_options(&subscription.details.settings, options)?;
                self.storage.check_change(client, &name, &filter, &settings, change)?;
                self.storage.check_room_for(&name, &net.cx)?;
                self.define(&name, &filter, settings, None, local, net);
                self.when_counted(&name, OnCommit::Confirm(client, request, filter), local, net);
            }
            DurableCommand::Seek { to, force } => {
                self.storage.check_durable(&name)?;
                self.locate(caller, to, Located::Seek { force }, local, net)?;
            }
            DurableCommand::Peek { limit } => self.peek(caller, limit, local, net)?,
            DurableCommand::Purge => {
                let subscription = self.storage.check_durable(&name)?;
                let (filter, settings) = (subscription.filter.clone(), subscription.details.settings.clone());
                let waiting = subscription.waiting;
                net.cx.counters_ext.discarded += waiting;
                self.define(&name, &filter, settings, Some(Seek::End), local, net);
                self.when_stored(OnCommit::ReplyExt(client, request, ReplyExt::Count(waiting)), local, net);
            }
            DurableCommand::Delete => self.on_delete_durable(client, request, &name, local, net),
            DurableCommand::RedeliverDeadLetters => self.redeliver_dead_letters(caller, local, net)?,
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
        local: &mut Recipients,
        net: &mut Network,
    ) -> Result<(), Refusal> {
        self.storage.check_room_for(&caller.name, &net.cx)?;
        let settings = with_options(&Settings::default(), options)?;
        let Some(existing) = self.storage.ledger.subscriptions.get(&caller.name) else {
            return self.locate(caller, start, Located::Create(filter, settings), local, net);
        };
        let difference = if existing.filter != filter && !only_guards_unseen(&filter, &existing.filter) {
            format!("with the filter {:.200}; update it instead", existing.filter)
        } else if existing.details.settings != settings {
            "with other options; update it instead".to_owned()
        } else if start != StartPosition::End {
            "and has a position; seek to move it".to_owned()
        } else if existing.filter != filter {
            self.define(&caller.name, &filter, settings, None, local, net);
            self.when_counted(&caller.name, OnCommit::Confirm(caller.client, caller.request, filter), local, net);
            return Ok(());
        } else {
            self.when_stored(OnCommit::Confirm(caller.client, caller.request, filter), local, net);
            return Ok(());
        };
        let message = format!("the durable subscription '{}' already exists {difference}", caller.name);
        Err(RejectionKind::AlreadyExists.refusal(message))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn adding_the_guards_of_a_rule_keeps_every_readable_event() {
        let rule = Filter::parse("secret IS NULL").unwrap();
        let limits = Limits::default();
        let guarded = guard_read(&rule);
        assert!(keeps_readable(&guarded, &rule, &rule, &limits));
        let narrower = guarded.and(&Filter::parse("n > 0").unwrap(), &limits).unwrap();
        assert!(!keeps_readable(&narrower, &rule, &rule, &limits));
    }
}
