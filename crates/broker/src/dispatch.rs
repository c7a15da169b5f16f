//! Dispatches inputs and timers to the subsystems, and passes the results of each on to the layers above it.
//!
//! All consequences of a change that crosses layers are listed here, in their order.

use crate::common::Room;
use crate::context::Timer;
use crate::envelope::is_parcel;
use crate::interest::{Asker, DeferredAck, LeafUpdate, Uplink};
use crate::routing::{Control, RecordUpdate, RouteChange};
use crate::{
    BrokerId, CloseReason, Detach, EventFrame, Input, InputExt, LeafMessage, LinkId, LinkState, MAX_PATH, Message,
    Neighbour, Output, Payload, Purpose, Role, ScopeRecord,
};
use enroute_filter::Filter;
use std::sync::Arc;

use crate::broker::Broker;

impl Broker {
    #[cfg_attr(not(enroute_small), inline(always))]
    pub(super) fn take_in(&mut self, input: Input) {
        // Nothing more goes over a link that is gone, also not what is due.
        let gone = matches!(input, Input::LinkDown { .. });
        if !gone {
            self.on_timers();
        }
        match input {
            Input::LinkUp { link, neighbour } => self.on_link_up(link, neighbour),
            Input::LinkDown { link, unsent } => self.on_link_down(link, unsent),
            Input::RoundTrip { link, took } => self.router.on_round_trip(link, took, &self.cx),
            Input::Addresses(addresses) => {
                self.cx.identity.addresses = addresses;
                self.router.links_changed();
            }
            Input::Message { link, message } => self.on_message(link, message),
            Input::Event { link, frame } => self.on_event(link, frame),
            Input::ClientConnected { client } => self.on_client_connected(client),
            Input::ClientDisconnected { client } => self.on_client_disconnected(client),
            Input::Command { client, request, command } => self.on_command(client, request, command),
            Input::Publish { client, request, event } => {
                self.on_publish((client, request), Purpose::default(), event);
            }
            Input::PublishAs { client, request, purpose, event } => {
                self.on_publish((client, request), purpose, event);
            }
            Input::Recovered(recovered) => self.on_recovered(recovered),
            Input::Stored { upto, is_full } => self.on_stored(upto, is_full),
            Input::Fetched { read, fetched } => self.on_fetched(read, fetched),
            Input::StorageFailed { reason } => self.on_storage_failed(reason),
            Input::PeersTried => {
                self.router.on_peers_tried();
                self.end_start_if_ready();
            }
            Input::Outsider(broker) => {
                self.router.on_outsider(broker);
                self.view_changed();
            }
            Input::Bound { broker, bound } => self.on_bound(broker, bound),
            Input::Timer => {}
        }
        if gone {
            self.on_timers();
        }
        // Most events leave nothing to do.
        if !self.router.is_settled() || !self.interests.is_settled() || self.has_loopback() || self.has_backfills() {
            self.settle_all();
        }
    }

    fn on_timers(&mut self) {
        while let Some(timer) = self.cx.timers.pop(self.cx.now) {
            self.on_timer(timer);
            self.apply_interest_changes();
        }
        self.remind_readers();
    }

    #[cold]
    fn on_timer(&mut self, timer: Timer) {
        match timer {
            Timer::Started => self.end_start(),
            Timer::FloodLinkState => self.router.flood_link_state(&mut self.cx),
            Timer::Jump => {
                if let Some(incarnation) = self.router.take_delayed_jump(&self.cx) {
                    self.restart_above(incarnation);
                }
            }
            Timer::OfferAgain(link) => self.router.on_offer_again_due(link, &mut self.cx),
            Timer::Resend(broker) => self.router.resend(broker, &mut self.cx),
            Timer::SendBatch(link) => self.router.on_batch_due(link),
            Timer::Resync(broker) => self.on_resync_due(broker),
            Timer::Unreachable(_) => self.check_waits(),
            Timer::Purge(broker) => {
                self.router.purge(broker, &mut self.cx);
                self.forget_incarnation(broker);
                self.scopes_changed();
            }
            Timer::Publish => self.publish_waiting(),
            Timer::Answer => self.on_answers_due(),
            Timer::Park => self.router.on_parked_due(&mut self.cx),
            Timer::Narrow => self.on_narrow(self.keeps_stream()),
            Timer::TellScope => self.tell_scope(),
            Timer::Lease(link) => self.on_lease_over(link),
            Timer::ForgetWants => self.forget_wants(),
            Timer::Renew => self.renew(),
            Timer::LeaseEnd => self.end_lease(),
            Timer::AnnounceUp => self.announce_up(),
            Timer::Keep(origin) => self.on_keep_due(origin),
            Timer::Room => self.publish_waiting_for_room(),
            Timer::Ask(broker, stream) => self.ask((broker, stream)),
            Timer::Taken(broker, stream) => self.say_taken((broker, stream)),
            Timer::Replay(question) => self.on_replay_due(question),
            Timer::Replays => self.on_replays_due(),
            Timer::GiveUp(origin) => self.on_give_up_due(origin),
            Timer::Feed => self.restart_feed(),
            Timer::Reached => self.on_reached_due(),
            Timer::Search => self.on_search_due(),
            Timer::Tries => self.on_tries_due(),
            Timer::Path => {
                if let Some(link) = self.give_up_path() {
                    self.close(link, CloseReason::NoPath);
                }
                self.check_waits();
            }
            Timer::Shares => self.on_shares_due(),
        }
    }

    #[cold]
    fn on_link_down(&mut self, id: LinkId, unsent: Vec<EventFrame>) {
        if self.is_uplink(id) {
            self.on_parent_gone();
            return self.queue_unsent(unsent);
        }
        if self.leaves.has_link(id) {
            // What has to do with streams is asked for again.
            self.cx.counters.lost_with_leaf += unsent.iter().filter(|frame| !is_parcel(&frame.event)).count() as u64;
            return self.on_leaf_gone(id);
        }
        self.router.forget_link(id);
        if self.uplink.is_some() {
            // Of a link that was closed here. What was on its way up, not down, still is.
            let up = unsent.into_iter().filter(|frame| frame.hop_limit > 0).collect();
            return self.queue_unsent(up);
        }
        // The tables first, so that the events find their new way.
        self.settle();
        for frame in unsent {
            self.router.split(frame, None, &mut self.cx);
        }
    }

    pub(super) fn take_in_ext(&mut self, input: InputExt) {
        self.on_timers();
        match input {
            InputExt::Command { client, request, command, readable } => {
                let admitted = self.admit_client(client);
                let done = admitted.and_then(|()| self.on_command_ext((client, request), command, readable.as_ref()));
                if let Err(refusal) = done {
                    self.cx.refuse(client, request, refusal);
                }
            }
            InputExt::LeafRights { link, readable } => self.on_leaf_rights(link, readable),
            InputExt::RetentionDue { upto, is_over_size } => self.on_retention_due(upto, is_over_size),
            InputExt::LogGap { after, until } => self.on_log_gap(after, until),
        }
        self.settle_all();
    }

    fn settle_all(&mut self) {
        self.settle();
        while self.take_loopback() || self.take_backfill_outputs() {
            self.settle();
        }
        self.router.send_batches(&mut self.cx);
    }

    /// Applies the consequences that are deferred to the end of an input, so that many changes cause each only once.
    fn settle(&mut self) {
        self.apply_interest_changes();
        while self.router.has_stale_routes() {
            // A new neighbour may be about to become reachable.
            if self.router.update_own_links(&mut self.cx) {
                self.view_changed();
            }
            if let Some(change) = self.router.update_routes(&mut self.cx) {
                self.on_routes_changed(&change);
            }
            self.end_start_if_ready();
        }
        self.router.reroute_control(&mut self.cx);
        let has_view_changed = self.settle_interest();
        self.apply_interest_changes();
        if has_view_changed {
            self.publish_waiting();
            self.judge_leases(false);
        }
    }

    fn apply_interest_changes(&mut self) {
        while let Some(changes) = self.interests.take_changes() {
            if changes.is_remote_cleared {
                self.groups.forget_remote_members();
            }
            for change in &changes.remote {
                self.note_members(change);
            }
            for broker in changes.unconfirmed {
                self.doubt_streams(broker);
            }
        }
    }

    /// Forgets a piece of what those wanted who have gone, and does so again until nothing is left.
    pub(super) fn forget_wants(&mut self) {
        if !self.interests.local().is_settled() {
            self.settle_forests();
            return self.cx.go_on_soon();
        }
        let mut room = Room::default();
        self.forget_clients(&mut room);
        while let Some(update) = self.forget_some_of_leaf(&mut room) {
            self.apply_leaf_update(&update);
        }
        self.forget_brokers(&mut room);
        self.apply_interest_changes();
        if room.is_full() {
            self.cx.go_on_soon();
        }
    }

    fn end_start_if_ready(&mut self) {
        if self.router.is_ready_to_start() && !self.uplink.as_ref().is_some_and(Uplink::is_attaching) {
            self.end_start();
        }
    }

    fn end_start(&mut self) {
        if self.router.leave_start_phase(&mut self.cx) {
            self.view_changed();
            self.begin_searches();
            self.watch_stored_sources();
        }
    }

    #[cold]
    fn on_link_up(&mut self, link: LinkId, neighbour: Neighbour) {
        let broker = neighbour.broker;
        match neighbour.role {
            Role::Core => {
                if self.router.on_core_up(link, neighbour, &mut self.cx) {
                    self.meet(broker);
                }
            }
            Role::Leaf => self.on_leaf_up(link, neighbour),
            Role::Parent => self.on_parent_up(link, neighbour),
        }
    }

    /// Closes a link, and forgets the broker at its other end.
    pub(super) fn close(&mut self, link: LinkId, reason: CloseReason) {
        self.cx.out.push(Output::CloseLink { link, reason });
        if self.is_uplink(link) {
            self.on_parent_gone();
        } else if !self.router.forget_link(link) {
            self.on_leaf_gone(link);
        }
    }

    #[inline(never)]
    fn on_message(&mut self, link: LinkId, message: Message) {
        let result = match (self.router.count_control_received(link), message) {
            (true, message) => self.on_core_message(link, message),
            (false, Message::Leaf(message)) if self.is_uplink(link) => self.on_message_from_parent(link, message),
            (false, Message::Leaf(message)) if self.leaves.has_link(link) => self.on_message_from_leaf(link, message),
            _ if self.is_uplink(link) || self.leaves.has_link(link) => {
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
    fn on_core_message(&mut self, link: LinkId, message: Message) -> Result<(), CloseReason> {
        match message {
            Message::Offer { held, last } => self.router.on_offer(link, held, last, &mut self.cx)?,
            Message::Synced => self.router.on_synced(link, &mut self.cx),
            Message::SyncedAck => self.router.on_synced_ack(link),
            Message::LinkState(record) => self.on_link_state(link, record)?,
            Message::Scope(record) => self.on_scope(link, record),
            Message::Routed(batch) => {
                for message in batch.0 {
                    let from = message.source.broker;
                    if let Some(control) = self.router.on_routed(message, &mut self.cx) {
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

    fn on_link_state(&mut self, link: LinkId, record: Arc<LinkState>) -> Result<(), CloseReason> {
        let origin = record.origin;
        match self.router.accept_link_state(link, &record, &mut self.cx)? {
            RecordUpdate::Ignored => {}
            RecordUpdate::Impersonated(incarnation) => self.on_impersonated(incarnation),
            RecordUpdate::Accepted { has_restarted } => {
                if has_restarted {
                    self.forget_incarnation(origin);
                    self.end_reading(origin, record.version.incarnation);
                }
                self.meet(origin);
                for link in &record.links {
                    self.meet(link.neighbour);
                }
                self.on_peer_changed(origin);
                self.router.flood(&Message::LinkState(record), Some(link), &mut self.cx);
                self.answer_scope(origin);
            }
        }
        Ok(())
    }

    fn on_scope(&mut self, link: LinkId, record: Arc<ScopeRecord>) {
        let origin = record.origin;
        match self.router.accept_scope(link, record, &mut self.cx) {
            RecordUpdate::Ignored => {}
            RecordUpdate::Impersonated(incarnation) => self.on_impersonated(incarnation),
            RecordUpdate::Accepted { .. } => {
                self.scopes_changed();
                self.answer_scope(origin);
            }
        }
    }

    fn on_channel(&mut self, from: BrokerId, control: Control) {
        match control {
            Control::Data { epoch, received, is_new_epoch, payloads } => {
                if is_new_epoch {
                    self.interests.discard_partial_step(from);
                }
                for payload in payloads {
                    self.on_payload(from, payload);
                }
                self.ack_when_leaves_hold(DeferredAck::Channel { to: from, epoch, received });
            }
            Control::Acknowledged => {
                if self.on_acknowledged(from) {
                    self.apply_interest_changes();
                    self.ask_for_streams(from);
                }
            }
            Control::Restarted => self.on_channel_restarted(from),
            Control::Impersonated => self.on_impersonated(self.cx.identity.incarnation),
        }
    }

    fn on_payload(&mut self, from: BrokerId, payload: Payload) {
        match payload {
            Payload::Interest(interest) => {
                let is_complete = self.on_interest(from, interest);
                self.apply_interest_changes();
                if is_complete {
                    self.on_peer_changed(from);
                }
            }
            Payload::Resync { .. } => {
                self.cx.counters.resyncs += 1;
                self.announce_whole(from);
            }
            Payload::Detach(detach) => self.on_detach(detach, false),
        }
    }

    fn on_routes_changed(&mut self, change: &RouteChange) {
        for &broker in change.vanished.iter().chain(&change.appeared) {
            self.on_peer_changed(broker);
        }
        for &broker in &change.vanished {
            self.on_gone(broker);
            self.doubt_streams(broker);
        }
        for &broker in &change.appeared {
            self.router.send_withheld_records(broker, &mut self.cx);
            self.answer_scope(broker);
            self.announce_homes_to(broker);
        }
        for &broker in change.appeared.iter().chain(&change.moved) {
            self.router.on_path_changed(broker, &mut self.cx);
            self.expect_answer(broker);
            self.ask_for_streams(broker);
        }
        self.scopes_changed();
        self.view_changed();
        self.router.unpark(&mut self.cx);
    }

    /// A broker's interest, reachability or start phase may have changed.
    fn on_peer_changed(&mut self, broker: BrokerId) {
        self.view_changed_by(broker);
        self.invite(broker);
    }

    /// Forgets all state that was shared with a broker which has restarted or was purged.
    fn forget_incarnation(&mut self, broker: BrokerId) {
        self.router.drop_channel(broker, &mut self.cx);
        self.on_channel_dropped(broker);
        self.forget_interest(broker);
        self.forget_wants();
        self.forget_reader(broker);
        self.cx.timers.set(Timer::Resync(broker), None);
        self.on_peer_changed(broker);
    }

    fn on_impersonated(&mut self, incarnation: u64) {
        if let Some(incarnation) = self.router.note_impersonation(incarnation, &mut self.cx) {
            self.restart_above(incarnation);
        }
    }

    /// Starts an incarnation above that of an impersonator, and announces everything again.
    fn restart_above(&mut self, incarnation: u64) {
        for broker in self.router.jump_above(incarnation, &mut self.cx) {
            self.on_channel_dropped(broker);
        }
        self.forget_all_interest();
        self.forget_readers();
        self.tell_scope_anew();
        let publishers: Vec<BrokerId> = self.router.topology().publishers().map(|(broker, _)| broker).collect();
        for broker in publishers {
            self.answer_scope(broker);
        }
    }
}

/// The consequences of messages between a leaf broker and its parent.
impl Broker {
    fn on_message_from_leaf(&mut self, link: LinkId, message: LeafMessage) -> Result<(), CloseReason> {
        self.check_leaf_message(link, &message)?;
        match message {
            LeafMessage::Attach(attach) => {
                if let Some(earlier) = self.check_attach(link, &attach)? {
                    self.close_moved(earlier);
                }
                if let Some(detach) = self.attach_leaf(link, attach) {
                    self.on_detach(detach, true);
                }
            }
            LeafMessage::Interest(interest) => {
                let Some(update) = self.on_leaf_interest(link, interest) else { return Ok(()) };
                self.apply_leaf_update(&update);
                if let Some(step) = update.outcome? {
                    self.await_force(Asker::Leaf { link, step }, Arc::new(Filter::always()));
                }
            }
            LeafMessage::Held { step, .. } => self.on_leaf_holds(link, step),
            LeafMessage::Scope { version, scope } => self.on_leaf_scope(link, version, &scope)?,
            LeafMessage::Renew { number } => self.on_renew(link, number),
            LeafMessage::Detach(detach) if detach.path.len() <= MAX_PATH => self.on_detach(detach, true),
            LeafMessage::Detach(_) | LeafMessage::Path(_) | LeafMessage::Lease { .. } | LeafMessage::Revoke => {
                let what = "the leaf sent a message that only a parent may send, or a path that is too long";
                return Err(CloseReason::Violation(what.into()));
            }
        }
        Ok(())
    }

    fn apply_leaf_update(&mut self, LeafUpdate { link, changes, added, removed, .. }: &LeafUpdate) {
        for (conjunction, id) in added {
            self.clients.subscribers.insert_of_leaf(*link, *id, conjunction);
        }
        for (_, id) in removed {
            self.clients.subscribers.remove_of_leaf(*id);
        }
        self.note_members_of_leaf(*link, &changes.added, true);
        self.note_members_of_leaf(*link, &changes.removed, false);
    }

    fn on_message_from_parent(&mut self, link: LinkId, message: LeafMessage) -> Result<(), CloseReason> {
        self.check_parent_message(&message)?;
        match message {
            LeafMessage::Path(path) => {
                let change = self.on_path(path)?;
                if change.has_attached {
                    self.end_start();
                    self.time_publications();
                }
                if change.has_path {
                    self.begin_streams_up();
                }
            }
            LeafMessage::Interest(interest) => self.on_interest_from_parent(link, interest)?,
            LeafMessage::Held { step, brokers, missing } => self.on_held(step, brokers, missing),
            LeafMessage::Lease { number, lasts_us } => {
                if self.on_lease(number, lasts_us) {
                    self.send_streams_up();
                }
            }
            LeafMessage::Revoke => self.end_lease(),
            LeafMessage::Detach(detach) if detach.path.len() <= MAX_PATH => self.on_detach(detach, false),
            LeafMessage::Detach(_) | LeafMessage::Attach(_) | LeafMessage::Scope { .. } | LeafMessage::Renew { .. } => {
                let what = "the parent sent a message that only a leaf may send, or a path that is too long";
                return Err(CloseReason::Violation(what.into()));
            }
        }
        Ok(())
    }

    /// A leaf has attached to another parent.
    fn on_detach(&mut self, detach: Detach, from_below: bool) {
        if !self.router.can_have_begun(detach.incarnation, &self.cx) {
            return;
        }
        if let Some(link) = self.superseded_link(&detach) {
            self.close_moved(link);
        }
        self.forward_detach(detach, from_below);
    }

    fn close_moved(&mut self, link: LinkId) {
        self.close(link, CloseReason::Moved);
        self.leaves.note_moved(link);
    }

    fn on_leaf_gone(&mut self, link: LinkId) {
        let Some(leaf) = self.remove_leaf(link) else { return };
        self.end_streams_below(link);
        self.doubt_streams(leaf.id);
        self.forget_wants();
        self.release_scope(&leaf);
    }

    fn on_parent_gone(&mut self) {
        if let Some(parent) = self.forget_parent() {
            self.doubt_streams(parent);
        }
    }
}
