//! Authorization of commands on stored sessions.
//!
//! The session's home trusts the holder's broker, so everything is checked here: the name, the filters, the published
//! event and the adopted subscriptions. The outbox checks each delivery against the current rule.

use super::ClientAuthorizer;
use enroute_types::{Purpose, Refusal, RejectionKind, RequestId, SessionCommand};

impl ClientAuthorizer {
    /// Checks the event that a command publishes, and refuses the request if the client may not publish it.
    pub(super) fn may_publish_in_session(&mut self, request: RequestId, command: &mut SessionCommand) -> bool {
        let event = command.change_mut().and_then(|change| change.publish.as_ref());
        event.is_none_or(|event| self.may_publish(request, Purpose::default(), event))
    }

    /// Narrows the command's filters to the client's rule, or refuses it.
    pub(super) fn authorize_session(&mut self, command: &mut SessionCommand) -> Result<(), Refusal> {
        if let SessionCommand::Open { name, .. } = command {
            // A client without any right could otherwise end the sessions of others.
            let may_publish = self.rights.permit.require(enroute_types::Right::Publish).is_ok();
            if !may_publish && !self.rights.permit.owns(name) {
                self.require_or_admin(enroute_types::Right::Subscribe)?;
            }
            if !self.rights.permit.owns_group_of(name) {
                self.check_name(name)?;
            }
            self.rights.permit.hold_session(name).map_err(|message| RejectionKind::NotOwner.refusal(message))?;
            self.check_deliveries();
        }
        let Some(change) = command.change_mut() else { return Ok(()) };
        for filter in change.put.iter_mut().filter_map(|(_, entry)| entry.filter.as_mut()) {
            *filter = self.grant(filter)?.1;
        }
        for name in &change.adopt {
            self.check_name(name)?;
            // Adoption deletes the subscription, whose filter may be wider than the client's rule.
            if self.readable_to_manage(name).is_some() {
                let message = "a client that may not read all events cannot adopt a durable subscription";
                return Err(RejectionKind::NotOwner.refusal(message));
            }
        }
        if let Some(limit) = self.rights.permit.limits().subscriptions.map(|limit| limit as u64) {
            change.max_subscriptions = Some(change.max_subscriptions.map_or(limit, |own| own.min(limit)));
        }
        Ok(())
    }
}
