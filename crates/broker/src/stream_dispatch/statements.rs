//! The consequences of [statements](crate::streams::statements).

use super::Streams;
use crate::context::{Context, Sighting};
use crate::envelope::{Clocks, Signal, Statement, StreamEnvelope, StreamMessage};
use crate::overlay::interest::Network;
use crate::recipients::Recipients;
use crate::streams::roster::say_hello;
use crate::streams::shared::core_of;
use crate::streams::statements::state_to_peer;
use crate::{BrokerId, CloseReason, EventId, LinkId, Time};

impl Streams {
    /// Refuses a message on the link to a leaf if it shows an unsupported broker.
    pub(crate) fn check_release_below(
        &mut self,
        link: LinkId,
        from: BrokerId,
        message: &StreamMessage,
        net: &mut Network,
    ) -> Result<(), CloseReason> {
        let StreamMessage::Signal(Signal::Statement { hop, stated, .. }) = *message else { return Ok(()) };
        self.statements.check_leaf(from, link, hop, stated, net)
    }

    /// Refuses a message on the uplink if it shows an unsupported broker.
    pub(crate) fn check_release_above(
        &mut self,
        from: BrokerId,
        envelope: &StreamEnvelope,
        net: &mut Network,
    ) -> Result<(), CloseReason> {
        let StreamMessage::Signal(Signal::Statement { stated, .. }) = envelope.message else { return Ok(()) };
        // The answer to a lower leaf also has the parts of the leaves below this one.
        if envelope.named != Some(net.cx.identity.id) {
            return Ok(());
        }
        self.statements.check_answer(from, stated, net)
    }

    /// Handles the timeout for a leaf's statement. Returns the link to close, if the leaf will never send one.
    pub(crate) fn on_statement_overdue(&mut self, leaf: BrokerId, net: &mut Network) -> Option<(LinkId, CloseReason)> {
        self.statements.on_statement_overdue(leaf, net)
    }

    /// Handles the core broker's answer to this leaf's statement.
    pub(super) fn on_path_confirmed(
        &mut self,
        id: EventId,
        path: Statement,
        clocks: Option<Clocks>,
        local: &Recipients,
        net: &mut Network,
    ) {
        let core = id.origin;
        if core != core_of(net) {
            return;
        }
        let is_clock_wrong = clocks.is_some_and(|clocks| self.compare_with_hub(id, clocks, net));
        let was_repeated = self.statements.on_answer(core, path, net);
        self.leaf_streams.on_path_confirmed(path.has_plain_feeds());
        if was_repeated {
            self.forget_own_requests(net);
            self.send_own_requests(local, net);
        } else if is_clock_wrong {
            // The answer precedes all messages of a feed whose request has relied on that clock.
            self.leaf_streams.forget_feeds(&net.cx);
        }
        self.request_due_feeds(local, net);
        say_hello(&self.sources, &mut self.pacer, &self.journal, net);
        self.sources.on_path_statement(&mut self.pacer, &mut self.journal, net);
        self.roster.backlog.on_hello(&self.sources, &mut self.pacer, net);
    }

    /// Returns whether the clocks of this leaf's core broker have shown a pause, or have refuted the time of the start.
    fn compare_with_hub(&mut self, id: EventId, clocks: Clocks, net: &mut Network) -> bool {
        let cx = &mut net.cx;
        let was_refuted = cx.wall_clock.is_start_refuted();
        cx.wall_clock.compare_with_core(clocks.wall, cx.now);
        self.journal.review_downtime(cx);
        self.compare_clocks(id, clocks, net) || net.cx.wall_clock.is_start_refuted() != was_refuted
    }

    /// Returns whether the clocks in a statement have shown a pause of this broker.
    pub(super) fn compare_clocks(&mut self, id: EventId, clocks: Clocks, net: &mut Network) -> bool {
        let is_from_leaf = net.interest.leaves.link_to_source(id.origin).is_some();
        let peer = Sighting { id, clocks, transit: net.round_trip(id.origin), is_from_leaf };
        let doubts_start = !net.cx.pauses.has_met_peer() && self.has_stored_readers_without_positions(&net.cx);
        let was_paused = net.cx.pauses.compare(peer, doubts_start, net.cx.now);
        if !net.cx.config.leaf {
            self.statements.restate_after_pause(net);
        }
        was_paused
    }

    /// Whether only the clock decides where a durable subscription, a set or a stored session begins. It is the case
    /// once in the life of each, so it is worth the early events that a wrong clock then causes.
    fn has_stored_readers_without_positions(&self, cx: &Context) -> bool {
        let wanted = self.durables.wanted(&self.journal, cx).0;
        let has_old_ones = self.journal.has_subscriptions_from_earlier_runs(cx);
        let has_new_ones = wanted.iter().any(|(start, _)| !has_old_ones || *start > Time(0));
        has_new_ones && cx.pauses.is_counting() || has_old_ones && cx.config.leaf && !self.readers.has_caught_up(cx)
    }

    /// Handles the signal with another core broker's statement, and answers its first.
    pub(super) fn on_statement_from_peer(
        &mut self,
        id: EventId,
        stated: Statement,
        clocks: Option<Clocks>,
        net: &mut Network,
    ) {
        let from = id.origin;
        if let Some(clocks) = clocks {
            self.compare_clocks(id, clocks, net);
        }
        if net.router.topology().route(from).is_some() {
            self.statements.note_peer(from, stated, net);
            if net.interest.note_statement(from) {
                state_to_peer(from, &mut self.pacer, net);
            }
        }
        self.roster.exchange.on_statement(from, &mut self.pacer, net);
    }

    /// States this core broker's protocols to one that widens its filters until it knows them. The statement may be
    /// lost, so it is repeated after each step and each new route.
    pub(crate) fn state_if_needed(&mut self, to: BrokerId, net: &mut Network) {
        if net.interest.remote().is_widened_by(to) {
            state_to_peer(to, &mut self.pacer, net);
        }
    }
}
