//! The broker itself: its parts, the one entry point, and what follows from changes.

use crate::envelope::is_parcel;
use crate::events::Events;
use crate::groups::Groups;
use crate::interest::leaves::Leaves;
use crate::interest::uplink::Uplink;
use crate::interest::{Interests, OwnFilters, RemoteFilters};
use crate::requests::Requests;
use crate::routing::Mesh;
use crate::streams::Streams;
use crate::streams::durable::Storage;
use crate::subscribers::Clients;
use crate::timers::{Timer, Timers};
use crate::{
    BrokerId, CloseReason, Config, ConfigExt, Counters, CountersExt, EventFrame, Identity, Input, LeafMessage, LinkId,
    LinkState, Message, Neighbour, Output, OutputExt, Purpose, Role, Time,
};
use std::sync::Arc;

/// A broker without sockets, clock or randomness of its own: see [`Broker::handle`].
pub struct Broker {
    pub(crate) identity: Identity,
    pub(crate) config: Config,
    pub(crate) config_ext: ConfigExt,
    pub(crate) now: Time,
    pub(crate) timers: Timers,
    pub(crate) counters: Counters,
    pub(crate) counters_ext: CountersExt,
    /// What is to be done about the present input. Empty between two inputs.
    pub(crate) out: Vec<Output>,
    /// `None` while the driver has not opted in to extensions.
    pub(crate) out_ext: Option<Vec<OutputExt>>,

    pub(crate) mesh: Mesh,

    pub(crate) clients: Clients,
    pub(crate) interests: Interests,

    pub(crate) leaves: Leaves,
    /// None in a core broker.
    pub(crate) uplink: Option<Uplink>,

    pub(crate) events: Events,
    pub(crate) requests: Requests,
    pub(crate) groups: Groups,
    pub(crate) streams: Streams,
    pub(crate) storage: Storage,
}

impl Broker {
    /// A broker that starts at `now`.
    pub fn new(identity: Identity, config: Config, now: Time) -> Broker {
        Broker::with_filters(identity, config, now, Box::new(OwnFilters::default()))
    }

    /// As [`Broker::new`], with a place for the filters of other brokers, in which there are none yet.
    pub fn with_filters(identity: Identity, config: Config, now: Time, filters: Box<dyn RemoteFilters>) -> Broker {
        let mut broker = Broker {
            now,
            timers: Timers::default(),
            counters: Counters::default(),
            counters_ext: CountersExt::default(),
            config_ext: ConfigExt::default(),
            out: Vec::new(),
            out_ext: None,
            mesh: Mesh::new(identity.id, config.brokers),
            clients: Clients::default(),
            interests: Interests::new(config.merging, filters),
            leaves: Leaves::default(),
            uplink: config.leaf.then(Uplink::new),
            events: Events::default(),
            requests: Requests::default(),
            groups: Groups::default(),
            streams: Streams::new(now),
            storage: Storage::default(),
            identity,
            config,
        };
        broker.timers.set(Timer::Path, broker.config.leaf.then_some(now + broker.config.path_wait));
        broker.begin_start();
        broker
    }

    /// The own id.
    pub fn id(&self) -> BrokerId {
        self.identity.id
    }

    /// The present incarnation, for hellos; it may grow while the broker lives.
    pub fn incarnation(&self) -> u64 {
        self.identity.incarnation
    }

    /// The link states of all brokers that are known, this one among them, in order of their ids, each with whether
    /// there is a path to it. A driver that chooses neighbours by itself chooses from these.
    pub fn members(&self) -> impl Iterator<Item = (&Arc<LinkState>, bool)> {
        self.mesh.topology().link_states()
    }

    /// What a broker has last said of itself, if it is known.
    pub fn link_state(&self, of: BrokerId) -> Option<&Arc<LinkState>> {
        self.mesh.topology().link_state(of)
    }

    /// When [`Input::Timer`] is wanted next, if nothing else happens before.
    pub fn wake_at(&self) -> Option<Time> {
        self.timers.next().into_iter().chain(self.streams.next_reminder()).min()
    }

    /// Takes in one thing that happened at `now`, which never runs backwards, and appends to `out` what is to be done,
    /// in order. The same inputs at the same times give the same outputs.
    pub fn handle(&mut self, input: Input, now: Time, out: &mut Vec<Output>) {
        self.now = self.now.max(now);
        std::mem::swap(&mut self.out, out);
        self.take_in(input);
        std::mem::swap(&mut self.out, out);
    }

    /// As [`Broker::handle`], with a function in place of an input.
    pub(crate) fn handle_with(&mut self, now: Time, out: &mut Vec<Output>, handle: impl FnOnce(&mut Broker)) {
        self.now = self.now.max(now);
        std::mem::swap(&mut self.out, out);
        self.on_timers();
        handle(self);
        self.settle_all();
        std::mem::swap(&mut self.out, out);
    }

    /// As [`Broker::handle`] with one input after the other, which takes less time. Stops early when `out` has a few dozen outputs. Says how
    /// many inputs it has taken.
    #[inline]
    pub fn handle_some(&mut self, inputs: impl Iterator<Item = Input>, now: Time, out: &mut Vec<Output>) -> usize {
        const ENOUGH: usize = 64;
        self.now = self.now.max(now);
        std::mem::swap(&mut self.out, out);
        let mut taken = 0;
        for input in inputs {
            self.take_in(input);
            taken += 1;
            if self.out.len() >= ENOUGH {
                break;
            }
        }
        std::mem::swap(&mut self.out, out);
        taken
    }

    #[cfg_attr(not(enroute_small), inline(always))]
    fn take_in(&mut self, input: Input) {
        // Nothing more goes over a link that is gone, also not what is due.
        let gone = matches!(input, Input::LinkDown { .. });
        if !gone {
            self.on_timers();
        }
        match input {
            Input::LinkUp { link, neighbour } => self.on_link_up(link, neighbour),
            Input::LinkDown { link, unsent } => self.on_link_down(link, unsent),
            Input::RoundTrip { link, took } => self.on_round_trip(link, took),
            Input::Addresses(addresses) => {
                self.identity.addresses = addresses;
                self.links_changed();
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
            Input::PeersTried => self.on_peers_tried(),
            Input::Outsider(broker) => self.on_outsider(broker),
            Input::Bound { broker, bound } => self.on_bound(broker, bound),
            Input::Timer => {}
        }
        if gone {
            self.on_timers();
        }
        // Most events leave nothing to do.
        if !self.mesh.is_settled() || !self.interests.is_settled() || self.has_loopback() || self.has_backfills() {
            self.settle_all();
        }
    }

    fn settle_all(&mut self) {
        self.settle();
        while self.take_loopback() || self.take_backfill_outputs() {
            self.settle();
        }
        self.send_batches();
    }

    fn on_timers(&mut self) {
        while let Some(timer) = self.timers.pop(self.now) {
            self.on_timer(timer);
        }
        self.remind_readers();
    }

    #[cold]
    fn on_link_up(&mut self, id: LinkId, neighbour: Neighbour) {
        match neighbour.role {
            Role::Core => self.on_core_up(id, neighbour),
            Role::Leaf => self.on_leaf_up(id, neighbour),
            Role::Parent => self.on_parent_up(id, neighbour),
        }
    }

    #[cold]
    fn on_link_down(&mut self, id: LinkId, unsent: Vec<EventFrame>) {
        if self.is_uplink(id) {
            self.forget_parent();
            return self.queue_unsent(unsent);
        }
        if self.leaves.has_link(id) {
            // What has to do with streams is asked for again.
            self.counters.lost_with_leaf += unsent.iter().filter(|frame| !is_parcel(&frame.event)).count() as u64;
            return self.forget_leaf(id);
        }
        self.forget_link(id);
        if self.uplink.is_some() {
            // Of a link that was closed here. What was on its way up, not down, still is.
            let up = unsent.into_iter().filter(|frame| frame.hop_limit > 0).collect();
            return self.queue_unsent(up);
        }
        // The tables first, so that the events find their new way.
        self.settle();
        for frame in unsent {
            self.split(frame, None);
        }
    }

    /// Closes a link, and forgets who was at its other end.
    pub(crate) fn close(&mut self, link: LinkId, reason: CloseReason) {
        self.out.push(Output::CloseLink { link, reason });
        if self.is_uplink(link) {
            self.forget_parent();
        } else if !self.forget_link(link) {
            self.forget_leaf(link);
        }
    }

    #[inline(never)]
    fn on_message(&mut self, link: LinkId, message: Message) {
        if !self.mesh.count_control_received(link) && !matches!(message, Message::Leaf(_)) {
            return self.on_misplaced(link);
        }
        match message {
            Message::Offer { held, last } => self.on_offer(link, held, last),
            Message::Synced => self.on_synced(link),
            Message::SyncedAck => self.on_synced_ack(link),
            Message::LinkState(record) => self.on_link_state(link, record),
            Message::Scope(record) => self.on_scope(link, record),
            Message::Routed(batch) => self.on_batch(batch),
            Message::Leaf(message) => self.on_leaf_message(link, message),
        }
    }

    fn on_leaf_message(&mut self, link: LinkId, message: LeafMessage) {
        if self.is_uplink(link) {
            self.on_message_from_parent(link, message);
        } else if self.leaves.has_link(link) {
            self.on_message_from_leaf(link, message);
        } else if self.mesh.has_link(link) {
            self.close(link, CloseReason::Violation("a leaf message on a link between core brokers".into()));
        }
    }

    /// What core brokers say to each other has come over another link, or was under way on one that is closed: then the
    /// sync of the next link brings what it said.
    fn on_misplaced(&mut self, link: LinkId) {
        if self.is_uplink(link) || self.leaves.has_link(link) {
            self.close(link, CloseReason::Violation("a core message on a link between leaf and parent".into()));
        }
    }

    #[cold]
    fn on_timer(&mut self, timer: Timer) {
        match timer {
            Timer::Started => self.end_start(),
            Timer::FloodLinkState => self.flood_link_state(),
            Timer::Jump => self.on_jump_due(),
            Timer::OfferAgain(link) => self.on_offer_again_due(link),
            Timer::Resend(broker) => self.resend(broker),
            Timer::SendBatch(link) => self.on_batch_due(link),
            Timer::Resync(broker) => self.on_resync_due(broker),
            Timer::Unreachable(_) => self.check_waits(),
            Timer::Purge(broker) => self.purge(broker),
            Timer::Publish => self.publish_waiting(),
            Timer::Answer => self.on_answers_due(),
            Timer::Park => self.on_parked_due(),
            Timer::Narrow => self.on_narrow(),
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
            Timer::Path => self.on_path_overdue(),
            Timer::Shares => self.on_shares_due(),
        }
    }

    /// Draws the consequences of all changes, each once.
    fn settle(&mut self) {
        self.settle_mesh();
        self.settle_interest();
    }
}
