//! The jump to a higher incarnation, and its consequences in all layers. A core broker jumps when another party uses its
//! identity, and a leaf when an archive has a later run of it.

use crate::broker::Broker;
use crate::output::Output;
use crate::{BrokerId, CloseReason, Position};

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

    /// Starts a higher incarnation, and announces everything again.
    fn restart_above(&mut self, incarnation: u64) {
        self.sessions.on_network_changed();
        if self.net.cx.config.leaf {
            return self.restart_leaf_above(incarnation);
        }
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

    /// The hello of its next uplink states the incarnation of a leaf, and a new path repeats everything else.
    fn restart_leaf_above(&mut self, incarnation: u64) {
        if let Some(link) = self.net.interest.uplink.as_ref().and_then(|uplink| uplink.link()) {
            self.close(link, CloseReason::NewIncarnation);
        }
        self.net.router.jump_above(incarnation, &mut self.net.cx);
        self.streams.journal.begin_run(&mut self.net.cx);
        self.streams.on_jump(&mut self.net);
    }
}
