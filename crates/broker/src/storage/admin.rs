//! Extension commands.

use super::{Then, What};
use crate::broker::Broker;
use crate::{ClientId, CommandExt, Gap, OutputExt, Position, RejectionKind, RequestId, StatusExt};
use enroute_filter::Filter;

impl Broker {
    pub(crate) fn on_command_ext(
        &mut self,
        (client, request): (ClientId, RequestId),
        _: CommandExt,
        _: Option<&Filter>,
    ) {
        self.refuse(client, request, RejectionKind::Unsupported.refusal("this broker does not know the command"));
    }

    pub(crate) fn on_retention_due(&mut self, upto: Position, _: bool) {
        self.emit(OutputExt::Release { upto });
    }

    pub(crate) fn on_log_gap(&mut self, after: Position, until: Position) {
        if self.storage.ledger.history.gaps.get(&after).is_none_or(|known| *known < until) {
            self.counters.gaps += 1;
            self.counters_ext.log_gaps += 1;
            self.append(&What::Lost { after, until }, None, Then::Nothing);
            self.keep_gap(Gap { after: self.own_id(after), until: self.own_id(until) });
        }
    }

    pub(crate) fn add_storage_status(&self, status: &mut StatusExt) {
        status.durable_subscriptions = self.storage.ledger.subscriptions.len() as u64;
    }
}
