//! Authorization of commands on filter sets. A set counts as a durable subscription whose filter covers all of its own.

use super::ClientAuthorizer;
use super::subscriptions::Kind;
use crate::channels::event_loop::ClientRequest;
use crate::queues::outbox::INTERNAL_REQUEST;
use crate::security::access::foreign_set;
use enroute_filter::Filter;
use enroute_types::{Command, FilterBatch, NamedFilter, Refusal, Right, SetCommand};
use std::sync::Arc;

/// A longer denial omits its filters, because one reply lists all denials of a batch.
const MAX_DENIAL_BYTES: usize = 1_000;

impl ClientAuthorizer {
    /// Returns the events that the client may read, which the core compares with those of the set.
    pub(super) fn authorize_set(
        &mut self,
        name: &Arc<str>,
        command: &mut SetCommand,
    ) -> Result<Option<Filter>, Refusal> {
        self.require(Right::Subscribe)?;
        if !self.rights.permit.may_use_set(name) {
            return Err(self.audit_foreign_set(name));
        }
        if let SetCommand::Create { within: Some(within), .. } | SetCommand::Open { readable: within } = command {
            self.permitted(self.rights.permit.subscribe_exact(within), Some(within))?;
        }
        let may_create = matches!(command, SetCommand::Create { .. } | SetCommand::Open { .. } | SetCommand::Put(_));
        if may_create && !self.subscriptions.has(name, Kind::Durable) {
            self.register(Kind::Durable, name, &Filter::never())?;
        }
        if let SetCommand::Put(batch) = command {
            self.authorize_batch(batch);
        }
        Ok(self.rights.permit.readable())
    }

    fn audit_foreign_set(&self, name: &str) -> Refusal {
        self.context.access.audit.denied_name(&self.rights.permit.denial(Right::Operate), self.entry.id.0, name);
        foreign_set(name)
    }

    /// Audits a refused command on a set, which does not count as one of the client's subscriptions.
    pub(crate) fn deny_set(&mut self, name: &Arc<str>) {
        self.audit_foreign_set(name);
        self.subscriptions.remove_kind(name, Kind::Durable);
    }

    /// Ends the client's use of a set that a reload has taken from it. Returns the commands for the core.
    pub(crate) fn detach_from_set(&mut self, name: &Arc<str>) -> Vec<ClientRequest> {
        let end = |_| ClientRequest::Command {
            request: INTERNAL_REQUEST,
            command: Command::Unsubscribe { name: name.clone() },
        };
        let commands = self.subscriptions.of(name).into_iter().map(end).collect();
        self.subscriptions.remove_all(name);
        self.notify_filter_change(name, Err(self.audit_foreign_set(name)), true);
        commands
    }

    /// Grants, narrows or refuses each filter like that of a subscription.
    fn authorize_batch(&self, batch: &mut FilterBatch) {
        batch.max_filters = self.rights.permit.limits().subscriptions;
        for named in std::mem::take(&mut batch.filters) {
            match self.grant(&named.filter) {
                Ok((_, effective)) => batch.filters.push(NamedFilter::new(named.name, effective)),
                Err(refusal) => batch.refused.push(named.refused(self.shortened(refusal))),
            }
        }
    }

    fn shortened(&self, refusal: Refusal) -> Refusal {
        match serde_json::to_vec(&refusal) {
            Ok(json) if json.len() <= MAX_DENIAL_BYTES => refusal,
            _ => Refusal::NotPermitted(self.rights.permit.denial(Right::Subscribe).into()),
        }
    }
}
