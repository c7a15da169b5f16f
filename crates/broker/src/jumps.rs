//! The jump to a higher incarnation when another party uses this broker's identity, and its consequences in all layers.

use crate::broker::Broker;
use crate::output::Output;
use crate::{BrokerId, Position};

impl Broker {
    pub(super) fn on_impersonated(&mut self, incarnation: u64) {
        if let Some(incarnation) = self.net.router.note_impersonation(incarnation, &mut self.net.cx) {
            self.begin_jump(incarnation);
        }
    }

    /// Jumps above an incarnation. A replicated broker stores the new one first.
    pub(super) fn begin_jump(&mut self, incarnation: u64) {
        let Broker { net, streams, .. } = self;
        if streams.journal.is_fenced(&net.cx) {
            net.cx.out.push(Output::StoreIncarnation(incarnation + 1));
        }
        match streams.journal.fence(&mut net.cx) {
            Some(fence) => net.router.fence_jump(incarnation, fence),
            None => self.restart_above(incarnation),
        }
    }

    /// Makes the jump that has waited for the log to be stored up to a position, if there is one.
    pub(super) fn finish_fenced_jump(&mut self, stored: Position) {
        if let Some(incarnation) = self.net.router.take_fenced_jump(stored) {
            self.restart_above(incarnation);
            if let Some(heard_meanwhile) = self.net.router.take_delayed_jump(&self.net.cx) {
                self.on_impersonated(heard_meanwhile);
            }
        }
    }

    /// Starts an incarnation above that of an impersonator, and announces everything again.
    fn restart_above(&mut self, incarnation: u64) {
        self.sessions.on_network_changed();
        let Broker { net, streams, .. } = self;
        for broker in net.router.jump_above(incarnation, &mut net.cx) {
            net.interest.on_channel_dropped(broker);
        }
        streams.journal.begin_run(&mut net.cx);
        net.interest.clear_remote_interest(&net.router, &mut net.cx);
        streams.on_jump(net);
        net.interest.announce_new_scope_version(&mut net.router, &mut net.cx);
        let publishers: Vec<BrokerId> = net.router.topology().publishers().map(|(broker, _)| broker).collect();
        for broker in publishers {
            net.interest.sync_if_scope_changed(broker, &mut net.router, &mut net.cx);
        }
    }
}
