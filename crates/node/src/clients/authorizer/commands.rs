//! Authorization of commands.
//!
//! Only the core knows the filter of an existing durable subscription. Each request therefore carries the events that
//! the client may read, and the core refuses it if they do not cover that filter.

use super::{Authorized, ClientAuthorizer};
use crate::channels::event_loop::{ClientRequest, SoleCommand};
use crate::clients::authorizer::subscriptions::Kind;
use crate::queues::outbox::Guarantee;
use crate::security::access::Principal;
use enroute_filter::Filter;
use enroute_types::{Attachment, Command, DurableCommand, Purpose, Refusal, Reply, RequestId, Right};
use std::sync::Arc;

/// Revocations in one reply.
const REVOCATIONS_PER_PAGE: usize = 200;

impl ClientAuthorizer {
    /// Authorizes a command, or refuses it. If the rule narrows its filter, the client is notified.
    pub(crate) fn command(&mut self, request: RequestId, mut command: Command) -> Option<Authorized> {
        if matches!(command, Command::ReloadAccess) {
            self.answer(request, self.reload());
            return None;
        }
        if let Command::Session { command, .. } = &mut command
            && !self.may_publish_in_session(request, command)
        {
            return None;
        }
        if matches!(command, Command::State(..)) && self.rights.principal != Principal::Own {
            let message = "only the tables of a broker's configuration can be stored";
            self.refuse(request, enroute_types::RejectionKind::NotOwner.refusal(message));
            return None;
        }
        if let Command::PublishOnce(keyed) = &mut command {
            if keyed.event.as_ref().is_some_and(|event| !self.may_publish(request, Purpose::default(), event)) {
                return None;
            }
            keyed.owner = self.key_owner();
            keyed.former_owner = None;
            // The core divides the part of only one owner among imports. A bridge with a user or a rule has its own.
            if let Some(import) = import_of(&keyed.key).filter(|_| keyed.owner.is_empty()) {
                keyed.owner = format!("import {import}");
                keyed.former_owner = Some(Default::default());
            }
        }
        let result = if self.is_guarded() { self.authorize(&mut command) } else { Ok(None) };
        let readable = result.map_err(|refusal| self.refuse(request, refusal)).ok()?;
        match command {
            Command::FollowRetained => self.entry.outbox.note_guarantee(Guarantee::AtMostOnce),
            Command::RetrieveMissed { .. } => self.entry.outbox.note_guarantee(Guarantee::AtLeastOnce),
            _ => {}
        }
        if let Command::ListRevocations { after } = &command {
            let after = after.as_deref().and_then(|after| after.parse().ok());
            let reply = Reply::Revocations(self.context.admission.list_revocations(after, REVOCATIONS_PER_PAGE));
            self.answer(request, reply);
            return None;
        }
        Some(self.for_core(request, command, readable))
    }

    fn for_core(&self, request: RequestId, command: Command, readable: Option<Filter>) -> Authorized {
        let (command, readable) =
            if self.is_guarded() { self.with_readable(command, readable) } else { (command, readable) };
        if readable.is_none() && shares_batch(&command) {
            return Authorized::Request(ClientRequest::Command { request, command });
        }
        let unless_set = match &command {
            Command::Durable { name, .. } if self.is_barred_from_set(name) => Some(name.clone()),
            _ => None,
        };
        Authorized::Sole(Box::new(SoleCommand { request, command, readable, unless_set }))
    }

    pub(super) fn is_barred_from_set(&self, name: &str) -> bool {
        !self.rights.permit.may_use_set(name)
    }

    /// The owner of this client's idempotency keys. It is not the peer id, which may change when a client restarts.
    fn key_owner(&self) -> String {
        match (&self.rights.principal, self.rights.permit.rule()) {
            (Principal::User(Some(user)), _) => format!("user {user}"),
            (_, Some(rule)) => format!("rule {rule}"),
            (_, None) => String::new(),
        }
    }

    /// Converts the short forms of a restricted client's commands to [`Command::Durable`], for which the core checks the
    /// events that the client may read.
    fn with_readable(&self, command: Command, readable: Option<Filter>) -> (Command, Option<Filter>) {
        match command {
            Command::SubscribeDurably { name, filter, shared }
                if let Some(readable) = self.readable_with_filter(&name) =>
            {
                let mut attachment = Attachment::default();
                attachment.filter = Some(filter);
                attachment.shared = shared;
                (Command::Durable { name, command: DurableCommand::Attach(attachment) }, Some(readable))
            }
            Command::Forget { name } if self.readable_to_manage(&name).is_some() || self.is_barred_from_set(&name) => {
                let readable = self.readable_to_manage(&name);
                (Command::Durable { name, command: DurableCommand::Delete }, readable)
            }
            command => (command, readable),
        }
    }

    /// Returns the events that the client may read, as far as the core must check them.
    fn authorize(&mut self, command: &mut Command) -> Result<Option<Filter>, Refusal> {
        match command {
            Command::Subscribe { name, filter } => *filter = self.register(Kind::Plain, name, filter)?,
            Command::Replay { name, filter, .. } => *filter = self.register(Kind::Replay, name, filter)?,
            Command::Join { name, filter, .. } => *filter = self.register(Kind::Member, name, filter)?,
            Command::SubscribeDurably { name, filter, .. } => *filter = self.register(Kind::Durable, name, filter)?,
            Command::Advertise { filter, .. } => {
                _ = self.permitted(self.rights.permit.advertise(filter), Some(filter))?
            }
            Command::Forget { name } => self.delete(name)?,
            Command::Unsubscribe { name } => self.subscriptions.remove(name),
            Command::Unadvertise { .. } => {}
            Command::Durable { name, command } => return self.authorize_durable(name, command),
            Command::FilterSet { name, command } => return self.authorize_set(name, command),
            Command::Publisher { name } | Command::ClaimProducer { name, .. } => self.claim_producer(name)?,
            Command::DescribeProducer { name } => {
                self.require_or_admin(Right::Publish)?;
                // A gateway asks for the empty id, which no rule can claim, to learn whether the broker has a log.
                if !name.is_empty() {
                    self.check_name(name)?;
                }
            }
            Command::DeleteProducer { name } => {
                self.check_name(name)?;
                if !self.rights.permit.owns(name) && !self.rights.permit.is_unrestricted_admin() {
                    let message =
                        "a client whose invitation has filters may delete only producer ids that its rule owns";
                    return Err(enroute_types::RejectionKind::NotOwner.refusal(message));
                }
            }
            Command::ListFleet { .. } if self.rights.permit.owns_fleet_list() => {}
            Command::RetireBroker { .. }
            | Command::SiteStatus { .. }
            | Command::ApplyOrders(_)
            | Command::AcceptLosses { .. } => {
                self.require(Right::Operate)?;
                if !self.rights.permit.is_unrestricted_admin() {
                    let message = "a client whose invitation has filters may not operate the fleet or its tables";
                    return Err(enroute_types::RejectionKind::NotOwner.refusal(message));
                }
            }
            Command::FindRetained(_) => {
                self.require(Right::Subscribe)?;
                return Ok(Some(self.rights.permit.guarded_or_readable()));
            }
            Command::FollowRetained | Command::RetrieveMissed { .. } => self.require(Right::Subscribe)?,
            Command::Session { command, .. } => self.authorize_session(command)?,
            Command::ListSessions { .. } | Command::WatchSessions => {
                self.require(Right::Operate)?;
                self.require(Right::Subscribe)?;
            }
            Command::WaitUploaded { .. } | Command::Sync { .. } => self.require_or_admin(Right::Publish)?,
            Command::AllowSequenceGaps => self.require(Right::Publish)?,
            // Its event has been checked like any other.
            Command::PublishOnce(_) => {}
            // The core accepts these only from a consumer, which was authorized when it attached.
            Command::Acknowledge { .. } | Command::Refuse { .. } | Command::Nack { .. } => {}
            Command::FindDurable { .. } | Command::LocateDurable { .. } | Command::Age | Command::AwaitSources(_) => {
                self.require_or_admin(Right::Subscribe)?
            }
            // Lists, and any command that is added later, need the admin right.
            _ => self.require(Right::Operate)?,
        }
        Ok(None)
    }

    pub(super) fn claim_producer(&mut self, name: &Arc<str>) -> Result<(), Refusal> {
        self.require(Right::Publish)?;
        self.check_name(name)?;
        self.producer = Some(name.clone());
        self.lost_producer = None;
        Ok(())
    }

    fn authorize_durable(&mut self, name: &Arc<str>, command: &mut DurableCommand) -> Result<Option<Filter>, Refusal> {
        match command {
            DurableCommand::Create { filter, .. } | DurableCommand::Attach(Attachment { filter: Some(filter), .. }) => {
                *filter = self.register(Kind::Durable, name, filter)?;
                Ok(self.readable_with_filter(name))
            }
            DurableCommand::Attach(_) => {
                self.require(Right::Subscribe)?;
                // The stored filter is unknown here. After a reload, the outbox ends a consumer that it exceeds.
                if !self.subscriptions.has(name, Kind::Durable) {
                    self.register(Kind::Durable, name, &Filter::never())?;
                }
                Ok(self.rights.permit.readable())
            }
            DurableCommand::Show if self.rights.permit.is_unrestricted_admin() => Ok(None),
            DurableCommand::Show | DurableCommand::Peek { .. } => {
                self.require(Right::Subscribe)?;
                self.check_name(name)?;
                self.check_deliveries();
                Ok(self.rights.permit.readable())
            }
            DurableCommand::Delete => {
                self.delete(name)?;
                Ok(self.readable_to_manage(name))
            }
            DurableCommand::Update { filter: Some(filter), .. } if !self.rights.permit.is_unrestricted_admin() => {
                self.check_name(name)?;
                let result =
                    self.rights.permit.subscribe_exact(filter).and_then(|granted| self.rights.permit.guard(&granted));
                *filter = self.permitted(result, Some(filter))?;
                Ok(self.readable_to_manage(name))
            }
            _ => {
                self.check_name(name)?;
                Ok(self.readable_to_manage(name))
            }
        }
    }

    /// Authorizes the deletion of a durable subscription.
    pub(super) fn delete(&mut self, name: &Arc<str>) -> Result<(), Refusal> {
        self.check_name(name)?;
        self.subscriptions.remove_kind(name, Kind::Durable);
        Ok(())
    }

    /// An MQTT session holds only its user's events, so that user may narrow it after its rule has changed.
    fn readable_with_filter(&self, name: &str) -> Option<Filter> {
        self.rights.permit.readable().filter(|_| !self.rights.permit.is_own_session(name))
    }

    pub(super) fn readable_to_manage(&self, name: &str) -> Option<Filter> {
        self.readable_with_filter(name).filter(|_| !self.rights.permit.is_unrestricted_admin())
    }
}

/// Whether a command comes in bulk, and needs none of the checks and waits of a [`SoleCommand`].
fn shares_batch(command: &Command) -> bool {
    matches!(
        command,
        Command::Subscribe { .. }
            | Command::Unsubscribe { .. }
            | Command::Advertise { .. }
            | Command::Unadvertise { .. }
            | Command::SubscribeDurably { .. }
            | Command::Acknowledge { .. }
            | Command::Forget { .. }
            | Command::Publisher { .. }
            | Command::Join { .. }
            | Command::Replay { .. }
            | Command::Refuse { .. }
            | Command::FindDurable { .. }
    )
}

/// The name in a bridge's key, `bridge-NAME/POSITION`. An import takes a key for every record, so it must not share
/// a queue with all other clients of a broker that has no access rules.
fn import_of(key: &str) -> Option<&str> {
    Some(key.strip_prefix("bridge-")?.split_once('/')?.0)
}
