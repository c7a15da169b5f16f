//! Dispatches inputs and timers to the subsystems, and passes the results of each on to the layers above it.
//!
//! All consequences of a change that crosses layers are listed here, in their order.

mod leaves;
mod readers;

use crate::broker::Broker;
use crate::common::CleanupBudget;
use crate::context::Timer;
use crate::durable::{Due, Pressure};
use crate::envelope::reserved::attribute::REVOCATION_PREFIX;
use crate::envelope::{is_control, is_recoverable};
use crate::mqtt::sessions::{Layers, PeerKind};
use crate::overlay::interest::{DeferredAck, Network, Uplink};
use crate::overlay::routing::{ChannelEvent, RecordUpdate, RouteChange, ScopeView};
use crate::{
    BrokerId, CloseReason, EventFrame, Input, LinkId, LinkState, LogEntry, Message, Neighbour, Payload, Placement,
    Position, Purpose, Recovered, Role, ScopeRecord,
};
use enroute_filter::Event;
use std::sync::Arc;

impl Broker {
    #[cfg_attr(not(enroute_small), inline(always))]
    pub(super) fn dispatch(&mut self, input: Input) {
        // These precede the due timers, which must neither send on a dead link nor deliver past a postponed event.
        let is_urgent = matches!(input, Input::LinkDown { .. } | Input::Postponed { .. });
        if !is_urgent {
            self.on_timers();
        }
        match input {
            Input::LinkUp { link, neighbour } => {
                self.on_link_up(link, neighbour);
                self.net.cx.note_link()
            }
            Input::LinkDown { link, unsent } => self.on_link_down(link, unsent),
            Input::RoundTrip { link, took } => {
                self.net.cx.round_trips.measure(link, took);
                self.net.router.on_round_trip(link, took, &mut self.net.cx);
            }
            Input::Addresses(addresses) => {
                self.net.cx.identity.addresses = addresses;
                self.net.router.links_changed();
            }
            Input::Message { link, message } => self.on_message(link, message),
            Input::Event { link, frame } => self.on_event(link, frame),
            Input::ClientConnected { client } => self.local.clients.on_client_connected(client),
            Input::ClientDisconnected { client } => self.on_client_disconnected(client),
            Input::Command { client, request, command } => self.on_command(client, request, command, None),
            Input::RestrictedCommand { client, request, command, readable } => {
                self.on_command(client, request, *command, Some(readable))
            }
            Input::Publish { client, request, event } => self.on_publish(client, request, Purpose::default(), event),
            Input::PublishAs { client, request, purpose, event } => self.on_publish(client, request, purpose, event),
            Input::Recovered(recovered) => self.on_recovered(recovered, &mut std::iter::empty()),
            Input::Stored { upto, is_full } => {
                self.streams.on_stored(upto, is_full, &mut self.local, &mut self.net);
                self.finish_fenced_jump(upto);
            }
            Input::Fetched { read, fetched } => self.streams.on_fetched(read, fetched, &mut self.local, &mut self.net),
            Input::StorageFailed { reason } => self.streams.on_storage_failed(reason, &mut self.local, &mut self.net),
            Input::PeersTried => {
                self.net.router.on_peers_tried();
                self.end_start_if_ready();
            }
            Input::Outsider(broker) => {
                self.net.router.on_outsider(broker);
                self.net.interest.view_changed();
            }
            Input::Bound { broker, bound } => {
                self.sessions.set_restricted(broker, PeerKind::Core, bound.is_some());
                self.net.interest.on_bound(broker, bound, &mut self.net.router);
                self.retained.on_bound(broker, &mut self.net);
                self.streams.on_links_changed(&mut self.net);
                if self.net.interest.is_restricted(broker) {
                    self.streams.update_followed(broker, &mut self.net);
                }
            }
            Input::PlacedLinkState { link, record, placement } => self.on_placed_link_state(link, record, placement),
            Input::FixedCosts(costs) => self.net.router.set_fixed_costs(costs),
            Input::LeafRights { link, readable } => self.on_leaf_rights(link, readable),
            Input::LeafTrust { link, is_restricted } => self.on_leaf_trust(link, is_restricted),
            Input::LeafBound { link, bound } => self.net.interest.on_leaf_bound(link, bound, &mut self.net.cx),
            Input::KeepForbiddenLocal(bound) => self.net.interest.keep_forbidden_local(bound),
            Input::Confined(bound) => self.net.interest.set_own_bound(bound),
            Input::Membership(change) => self.streams.on_membership(*change, &mut self.net),
            Input::RetentionDue { upto, is_over_size, keeping } => {
                let pressure = if is_over_size { Pressure::Size } else { Pressure::Age };
                self.on_retention_due(Due { upto, pressure, keeping })
            }
            Input::RoomNeeded { upto, keeping } => {
                self.on_retention_due(Due { upto, pressure: Pressure::Disk, keeping })
            }
            Input::LogGap { after, until } => self.on_log_gap(after, until),
            Input::LogFormat(format) => self.streams.on_log_format(format, &mut self.net),
            Input::LogCopy(ends) => {
                self.streams.durables.on_log_copy(ends, &mut self.streams.journal, &mut self.net.cx)
            }
            Input::DiskRoom { bytes } => self.streams.on_disk_room(bytes, &mut self.net),
            Input::Dismissed(clients) => {
                self.streams.durables.dismiss(&clients, &mut self.streams.journal, &mut self.net);
                self.local.groups.leave_groups(&clients, &mut self.local.requests, &mut self.net);
            }
            Input::Taken(tokens) => self.on_taken(tokens),
            Input::Postponed { client, events } => self.on_postponed(client, &events),
            Input::Reading(client) => self.streams.with_rewinds(&mut self.local, |it, _| it.on_reading(client)),
            Input::Idle => self.on_idle(),
            Input::Leaving => self.on_leaving(),
            Input::Stopping => self.on_stopping(),
            Input::Timer => {}
        }
        if is_urgent {
            self.on_timers();
        }
        // Most events leave no deferred work.
        if !self.net.router.is_settled()
            || !self.net.interest.is_settled()
            || self.streams.has_loopback()
            || self.net.cx.reader_memory.has_released()
            || self.streams.durables.has_backfills()
            || self.streams.has_syncs()
            || self.streams.has_rewinds_due(&self.net.cx)
            || self.sessions.may_have_work(&self.streams, &self.net.cx)
        {
            self.settle_all();
        }
        self.settle_internal_receivers();
    }

    fn on_idle(&mut self) {
        self.net.cx.is_offered_idle_time = true;
        self.streams.durables.run_slice(&mut self.streams.journal, &mut self.net)
    }

    fn on_retention_due(&mut self, due: Due) {
        if !self.retained.holds_back_retention(&self.streams, &self.net.cx) {
            self.streams.on_retention_due(due, &mut self.net);
        }
    }

    fn on_log_gap(&mut self, after: Position, until: Position) {
        let Broker { net, local, streams, retained, .. } = self;
        streams.on_log_gap(after, until, net);
        retained.on_log_gap(streams, local, net);
    }

    fn on_recovered(&mut self, recovered: Recovered, rest: &mut dyn Iterator<Item = LogEntry>) {
        self.streams.on_recovered(recovered, rest, &mut self.net);
        self.sessions.on_recovered(&mut self.streams, &mut self.net);
        if self.net.cx.config.retained.is_kept_from_start {
            self.retained.activate(&mut self.streams, &mut self.local, &mut self.net);
        }
    }

    pub(super) fn dispatch_recovery(&mut self, recovered: Recovered, rest: &mut dyn Iterator<Item = LogEntry>) {
        self.on_timers();
        self.on_recovered(recovered, rest);
        self.settle_all();
        self.settle_internal_receivers();
    }

    /// Lets the map of retained messages empty its queue.
    #[inline]
    fn settle_internal_receivers(&mut self) {
        while self.streams.durables.retained.keeps_retained()
            && self.retained.settle(&mut self.streams, &mut self.local, &mut self.net)
        {
            self.settle_all();
        }
    }

    fn on_timers(&mut self) {
        while let Some(timer) = self.net.cx.timers.pop(self.net.cx.now) {
            self.on_timer(timer);
            self.apply_interest_changes();
        }
        self.streams.remind_readers(&mut self.net);
    }

    #[cold]
    fn on_timer(&mut self, timer: Timer) {
        let Broker { net, local, streams, .. } = self;
        match timer {
            Timer::StartPhaseEnd => self.end_start(),
            Timer::ListLinks | Timer::ListCosts => net.router.update_link_state(&mut net.cx),
            Timer::CheckDeparture => self.check_departure(),
            Timer::FloodLinkState => net.router.flood_link_state(&mut net.cx),
            Timer::JumpIncarnation => {
                if let Some(incarnation) = net.router.take_delayed_jump(&net.cx) {
                    self.begin_jump(incarnation);
                }
            }
            Timer::ResendOffer(link) => net.router.on_offer_again_due(link, &mut net.cx),
            Timer::Resend(broker) => net.router.on_resend_due(broker, &mut net.cx),
            Timer::SendBatch(link) => net.router.on_batch_due(link),
            Timer::Resync(broker) => net.interest.on_resync_due(broker, &mut net.router, &mut net.cx),
            Timer::Unreachable(_) => net.interest.check_waits(&net.router, &mut net.cx),
            Timer::Purge(broker) => {
                self.net.router.purge(broker, &mut self.net.cx);
                self.streams.note_purge(broker, &mut self.net);
                self.drop_peer_state(broker);
                self.net.interest.scopes_changed();
            }
            Timer::PublishDeadline => self.publish_waiting(),
            Timer::ConfirmDeadline => net.interest.on_confirmations_due(&net.router, &mut net.cx),
            Timer::ParkDeadline => net.router.on_parked_due(&mut net.cx),
            Timer::NarrowScope => {
                net.interest.narrow_scope(streams.retains_events(&net.cx), &mut net.router, &mut net.cx)
            }
            Timer::AnnounceScope => net.interest.announce_scope(&mut net.router, &mut net.cx),
            Timer::LeafLeaseEnd(link) => net.interest.on_lease_over(link, &mut net.router, &mut net.cx),
            Timer::CheckStalledLeaves => net.interest.cancel_stalled_leases(&mut net.router, &mut net.cx),
            Timer::Cleanup => self.collect_garbage(),
            Timer::WithdrawCovered => net.interest.tick_withdrawals(&mut net.router, &mut net.cx),
            Timer::RenewLease => net.interest.request_lease(&mut net.cx),
            Timer::LeaseEnd => net.interest.end_lease(&mut net.cx),
            Timer::AnnounceUp => net.interest.announce_up(&mut net.cx),
            Timer::AwaitStatement(leaf) => {
                if let Some((link, reason)) = streams.on_statement_overdue(leaf, net) {
                    self.close(link, reason);
                }
            }
            Timer::EvictEvents(..)
            | Timer::RepeatStatement
            | Timer::StreamBufferDeadline
            | Timer::RetryFetch(..)
            | Timer::Probe(..)
            | Timer::Resume(..)
            | Timer::Prompt(..)
            | Timer::SendAck(..)
            | Timer::RetryReplay(..)
            | Timer::CheckReplays
            | Timer::ReviewRewinds
            | Timer::SourceUnreachable(..)
            | Timer::RequestFeed(_)
            | Timer::DropReadAhead(..)
            | Timer::RecordContacts
            | Timer::SendRoster(..)
            | Timer::ReviewForest
            | Timer::ReportBacklog
            | Timer::AskStored
            | Timer::UploadDeadline
            | Timer::PromptFollower(_)
            | Timer::SettleArchive
            | Timer::ReviewUnheardRuns
            | Timer::StandIn
            | Timer::ReportRetired(_)
            | Timer::CheckDelays
            | Timer::CheckIdleDelays
            | Timer::EndReliableStream(..)
            | Timer::PassSources(_)
            | Timer::StoreOffsets
            | Timer::PostponeKeys
            | Timer::LookupDeadline
            | Timer::Redelivery => streams.on_timer(timer, local, net),
            Timer::AnnounceRetainedSoon
            | Timer::AnnounceRetainedToCore
            | Timer::AnnounceRetainedToAll
            | Timer::AnnounceRetainedWithheld
            | Timer::RetainedLookup
            | Timer::SendWithheld
            | Timer::SweepRetained
            | Timer::RetryRetainedAnnouncement(_)
            | Timer::RetryRetainedPull(_)
            | Timer::RetryRetainedCheck
            | Timer::RetryRetainedConfirmation
            | Timer::StoreRetainedSources
            | Timer::StoreRetainedSourcesSoon => self.retained.on_timer(timer, streams, net),
            Timer::Sessions => self.sessions.on_timer_due(),
            Timer::PathDeadline => {
                self.sessions.on_network_changed();
                if let Some(link) = self.net.interest.give_up_path() {
                    self.close(link, CloseReason::NoPath);
                }
                // Subscriptions no longer wait for a path, so a leaf that has never had one is in an outage too.
                self.streams.on_path_lost(&mut self.net);
                self.net.interest.check_waits(&self.net.router, &mut self.net.cx);
            }
            Timer::AssignmentDeadline => local.groups.on_assignments_due(&mut local.requests, net),
        }
    }

    #[cold]
    fn on_link_down(&mut self, id: LinkId, unsent: Vec<EventFrame>) {
        self.net.cx.round_trips.remove_link(id);
        if self.net.interest.is_uplink(id) {
            self.on_parent_gone();
            return self.net.interest.queue_unsent(unsent, &mut self.net.cx);
        }
        if self.net.interest.leaves.has_link(id) {
            // Stream messages are not lost, because their readers fetch them again. Nor are revocations, which brokers
            // compare on each new link, and which end the link of a revoked leaf.
            let is_revocation = |frame: &EventFrame| {
                let event = Event::from_bytes(frame.event.clone(), &self.net.cx.config.limits);
                event.is_ok_and(|event| event.attributes().any(|(name, _)| name.starts_with(REVOCATION_PREFIX)))
            };
            let events = unsent.iter().filter(|frame| !is_control(&frame.event));
            let lost = events.filter(|frame| !is_recoverable(frame) && !is_revocation(frame)).count();
            self.net.cx.counters.lost_with_leaf += lost as u64;
            return self.on_leaf_gone(id);
        }
        self.net.router.remove_link(id);
        if self.net.interest.uplink.is_some() {
            // This leaf closed the link itself. Frames that were going up still have to, and only they have hops left.
            let up = unsent.into_iter().filter(|frame| frame.hop_limit > 0).collect();
            return self.net.interest.queue_unsent(up, &mut self.net.cx);
        }
        // The routes are updated first, so that the events take their new paths.
        self.settle();
        self.count_stranded(&unsent);
        for frame in unsent {
            self.net.router.split(frame, None, &mut self.net.cx);
        }
    }

    fn settle_all(&mut self) {
        self.settle();
        while self.streams.take_loopback(&mut self.local, &mut self.net)
            || self.streams.run_backfills(&mut self.net)
            || self.streams.run_rewinds(&mut self.local, &mut self.net)
            || self.sessions.run(&mut Layers { streams: &mut self.streams, local: &mut self.local, net: &mut self.net })
            || self.free_released_events()
        {
            self.settle();
        }
        self.streams.review_syncs(&mut self.net);
        self.net.router.send_batches(&mut self.net.cx);
    }

    /// Applies the consequences that are deferred to the end of an input, so that many changes cause each only once.
    fn settle(&mut self) {
        self.apply_interest_changes();
        while self.net.router.has_stale_routes() {
            // A new neighbour may be about to become reachable.
            if self.net.router.update_own_links(&mut self.net.cx) {
                self.net.interest.view_changed();
            }
            if let Some(change) = self.net.router.update_routes(&mut self.net.cx) {
                self.on_routes_changed(&change);
            }
            self.streams.on_links_changed(&mut self.net);
            self.end_start_if_ready();
        }
        self.net.router.reroute_control(&mut self.net.cx);
        let has_view_changed = self.net.interest.settle_interest(&mut self.net.router, &mut self.net.cx);
        self.apply_interest_changes();
        if has_view_changed {
            self.publish_waiting();
            self.net.interest.update_leases(false, &self.net.router, &mut self.net.cx);
        }
    }

    fn apply_interest_changes(&mut self) {
        let Broker { net, local, streams, .. } = self;
        while let Some(changes) = net.interest.take_changes() {
            if changes.is_remote_cleared {
                local.groups.clear_remote_members();
                streams.prompt_unmet_readers(net);
            }
            for change in &changes.remote {
                local.groups.update_remote_members(change, &mut local.requests, net);
            }
            if changes.remote.iter().any(|change| !change.added.is_empty()) {
                self.retained.send_wanted(streams, net);
            }
            for broker in changes.unconfirmed {
                net.interest.on_unconfirmed(broker, &mut net.router, &mut net.cx);
                streams.resync_streams(broker, net);
            }
            for leaf in changes.cancelled_leases {
                streams.on_lease_cancelled(leaf, net);
            }
        }
    }

    /// Runs one step of removing the filters of departed subscribers, and schedules the next if any remain.
    pub(super) fn collect_garbage(&mut self) {
        if !self.net.interest.local().is_settled() {
            self.net.interest.settle_forests(&mut self.net.router, &mut self.net.cx);
            return self.net.cx.schedule_cleanup();
        }
        let mut budget = CleanupBudget::default();
        self.local.clients.collect_client_filters(&mut budget, &mut self.net);
        while let Some(update) =
            self.net.interest.collect_leaf_filters(&mut budget, &mut self.net.router, &mut self.net.cx)
        {
            self.apply_leaf_update(&update);
        }
        self.net.interest.collect_remote_filters(&mut budget, &mut self.net.router, &mut self.net.cx);
        self.apply_interest_changes();
        if budget.is_spent() {
            self.net.cx.schedule_cleanup();
        }
    }

    fn end_start_if_ready(&mut self) {
        if self.net.router.is_ready_to_start() && !self.net.interest.uplink.as_ref().is_some_and(Uplink::is_attaching) {
            self.end_start();
        }
    }

    fn end_start(&mut self) {
        self.sessions.on_network_changed();
        let Broker { net, streams, .. } = self;
        if net.router.leave_start_phase(&mut net.cx) {
            net.interest.view_changed();
            streams.durables.lookups.send_pending_lookups(&mut streams.journal, net);
            streams.on_started(net);
        }
    }

    #[cold]
    fn on_link_up(&mut self, link: LinkId, neighbour: Neighbour) {
        self.sessions.on_link_up(&neighbour, &self.net);
        let Network { cx, interest, router } = &mut self.net;
        let broker = neighbour.broker;
        cx.round_trips.add_link(link, neighbour.role);
        match neighbour.role {
            Role::Core => {
                if router.on_core_up(link, neighbour, cx) {
                    interest.note_newcomer(broker, router, cx);
                    self.streams.on_core_link_up(broker, &mut self.net);
                }
            }
            Role::Leaf => interest.leaves.on_leaf_up(link, neighbour, cx),
            Role::Parent => interest.on_parent_up(link, neighbour, cx),
        }
    }

    /// Closes a link, and forgets the broker at its other end.
    pub(super) fn close(&mut self, link: LinkId, reason: CloseReason) {
        self.net.cx.close_link(link, reason);
        if self.net.interest.is_uplink(link) {
            self.on_parent_gone();
        } else if !self.net.router.remove_link(link) {
            self.on_leaf_gone(link);
        }
    }

    #[inline(never)]
    fn on_message(&mut self, link: LinkId, message: Message) {
        let result = match (self.net.router.count_control_received(link), message) {
            (true, message) => self.on_core_message(link, message),
            (false, Message::Leaf(message)) if self.net.interest.is_uplink(link) => {
                self.on_message_from_parent(link, message)
            }
            (false, Message::Leaf(message)) if self.net.interest.leaves.has_link(link) => {
                self.on_message_from_leaf(link, message)
            }
            _ if self.net.interest.is_uplink(link) || self.net.interest.leaves.has_link(link) => {
                Err(CloseReason::Violation("a core message on a link between leaf and parent".into()))
            }
            // The link was closed while the message was in transit. The sync of the next link repeats its content.
            _ => Ok(()),
        };
        if let Err(reason) = result {
            self.close(link, reason);
        }
    }
}

/// The consequences of routing.
impl Broker {
    fn on_placed_link_state(&mut self, link: LinkId, record: Arc<LinkState>, placement: Placement) {
        if self.net.router.count_control_received(link)
            && let Err(reason) = self.on_link_state(link, record, placement)
        {
            self.close(link, reason);
        }
    }

    fn on_core_message(&mut self, link: LinkId, message: Message) -> Result<(), CloseReason> {
        match message {
            Message::Offer { held, last } => self.net.router.on_offer(link, held, last, &mut self.net.cx)?,
            Message::Synced => self.net.router.on_synced(link, &mut self.net.cx),
            Message::SyncedAck => self.net.router.on_synced_ack(link),
            Message::LinkState(record) => self.on_link_state(link, record, Placement::default())?,
            Message::Scope(record) => self.on_scope(link, record),
            Message::Routed(batch) => {
                for message in batch.0 {
                    let from = message.source.broker;
                    if let Some(control) = self.net.router.on_routed(message, &mut self.net.cx) {
                        self.on_channel(from, control);
                    }
                }
            }
            Message::Leaf(_) => {
                return Err(CloseReason::Violation("a leaf message on a link between core brokers".into()));
            }
        }
        Ok(())
    }

    fn on_link_state(&mut self, link: LinkId, record: Arc<LinkState>, placement: Placement) -> Result<(), CloseReason> {
        let origin = record.origin;
        match self.net.router.accept_link_state(link, &record, &mut self.net.cx)? {
            RecordUpdate::Ignored => {}
            RecordUpdate::Impersonated(incarnation) => self.on_impersonated(incarnation),
            RecordUpdate::Accepted { has_restarted } => {
                self.net.router.place(origin, placement, &self.net.cx);
                if has_restarted {
                    self.drop_peer_state(origin);
                    self.streams.expect_prompt(origin, &mut self.net);
                    self.streams.on_source_restarted(origin, record.version.incarnation, &self.local, &mut self.net);
                }
                self.net.interest.note_newcomer(origin, &self.net.router, &self.net.cx);
                for link in &record.links {
                    self.net.interest.note_newcomer(link.neighbour, &self.net.router, &self.net.cx);
                }
                self.on_peer_changed(origin);
                let outdated = self.net.router.link_to_predecessor(&record);
                self.net.router.forward_link_state(&record, link, &mut self.net.cx);
                if let Some(outdated) = outdated {
                    self.close(outdated, CloseReason::OldIncarnation);
                }
                self.net.interest.sync_if_scope_changed(origin, &mut self.net.router, &mut self.net.cx);
            }
        }
        Ok(())
    }

    fn on_scope(&mut self, link: LinkId, record: Arc<ScopeRecord>) {
        let origin = record.origin;
        let earlier = self.net.router.topology().scope_record(origin).cloned();
        match self.net.router.accept_scope(link, record, &mut self.net.cx) {
            RecordUpdate::Ignored => {}
            RecordUpdate::Impersonated(incarnation) => self.on_impersonated(incarnation),
            RecordUpdate::Accepted { .. } => {
                self.net.interest.scopes_changed();
                self.net.interest.answer_scope(origin, earlier.as_deref(), &mut self.net.router, &mut self.net.cx);
                // An empty scope gets no filters, whose acknowledgement would release the fetches.
                if *self.net.router.topology().scope(origin) == ScopeView::Nobody {
                    self.streams.fetch_pending_streams(origin, &mut self.net);
                }
            }
        }
    }

    fn on_channel(&mut self, from: BrokerId, control: ChannelEvent) {
        match control {
            ChannelEvent::Data { epoch, received, is_new_epoch, payloads } => {
                if is_new_epoch {
                    self.net.interest.remote.discard_partial_step(from);
                }
                for payload in payloads {
                    self.on_payload(from, payload);
                }
                let ack = DeferredAck::Channel { to: from, epoch, received };
                self.net.interest.ack_after_leaves(ack, &mut self.net.router, &mut self.net.cx);
            }
            ChannelEvent::Acknowledged => {
                if self.net.interest.on_acknowledged(from, &mut self.net.router, &mut self.net.cx) {
                    self.apply_interest_changes();
                    self.streams.fetch_pending_streams(from, &mut self.net);
                }
            }
            ChannelEvent::Restarted => {
                self.net.interest.on_channel_restarted(from, &mut self.net.router, &mut self.net.cx)
            }
            ChannelEvent::Impersonated => self.on_impersonated(self.net.cx.identity.incarnation),
        }
    }

    fn on_payload(&mut self, from: BrokerId, payload: Payload) {
        match payload {
            Payload::Interest(interest) => {
                let is_complete = self.net.interest.on_interest(from, interest, &mut self.net.router, &mut self.net.cx);
                self.apply_interest_changes();
                if is_complete {
                    self.on_peer_changed(from);
                }
            }
            // The requester has only timed out, and the full sync that it waits for is still on its way.
            Payload::Resync { version: 0 } if self.net.interest.announcements().is_syncing(from) => {}
            Payload::Resync { .. } => {
                self.net.cx.counters.resyncs += 1;
                self.net.interest.start_full_sync(from, &mut self.net.router, &mut self.net.cx);
            }
            Payload::Detach(detach) => self.on_detach(detach, false),
        }
    }

    fn on_routes_changed(&mut self, change: &RouteChange) {
        self.sessions.on_network_changed();
        if !change.vanished.is_empty() || !change.moved.is_empty() {
            self.sessions.on_rerouted(self.net.cx.now);
        }
        for &broker in change.vanished.iter().chain(&change.appeared) {
            self.on_peer_changed(broker);
        }
        for &broker in change.vanished.iter().chain(&change.moved) {
            self.streams.on_route_changed(broker, &mut self.net);
            self.streams.state_if_needed(broker, &mut self.net);
        }
        if !change.vanished.is_empty() || !change.appeared.is_empty() {
            self.streams.on_reachability_changed(&mut self.net);
        }
        self.streams.journal.note_vanished_hubs(&change.vanished, &self.net.cx);
        for &broker in &change.vanished {
            self.net.interest.pause_deadlines(broker, &self.net.cx);
            self.streams.note_absence(broker, &mut self.net);
            self.streams.on_route_lost(broker, &mut self.net);
        }
        for &broker in &change.appeared {
            self.streams.on_route_returned(broker, &self.net);
            self.net.router.send_withheld_records(broker, &mut self.net.cx);
            self.net.interest.sync_if_scope_changed(broker, &mut self.net.router, &mut self.net.cx);
            self.streams.durables.announce_homes_to(broker, &mut self.net.cx);
        }
        for &broker in change.appeared.iter().chain(&change.moved) {
            self.net.router.on_path_changed(broker, &mut self.net.cx);
            self.net.interest.schedule_resync(broker, &mut self.net.cx);
            self.streams.fetch_pending_streams(broker, &mut self.net);
        }
        self.net.interest.scopes_changed();
        self.net.interest.view_changed();
        self.net.router.unpark(&mut self.net.cx);
    }

    /// A broker's interest, reachability or start phase may have changed.
    fn on_peer_changed(&mut self, broker: BrokerId) {
        self.net.interest.view_changed_by(broker, &self.net.router, &self.net.cx);
        self.streams.prompt(broker, &mut self.net);
        self.streams.state_if_needed(broker, &mut self.net);
        self.streams.durables.lookups.repeat_lookups(broker, &mut self.net);
        self.retained.on_core_peer_changed(broker, &self.streams, &mut self.net);
    }

    /// Forgets all state that was shared with a broker which has restarted or was purged.
    fn drop_peer_state(&mut self, broker: BrokerId) {
        self.sessions.on_network_changed();
        self.net.router.drop_channel(broker, &mut self.net.cx);
        self.net.interest.on_channel_dropped(broker);
        self.net.interest.drop_remote_interest(broker);
        self.collect_garbage();
        self.streams.remove_reader(broker, &self.net);
        self.net.cx.timers.set(Timer::Resync(broker), None);
        self.on_peer_changed(broker);
    }
}
