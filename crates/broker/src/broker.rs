//! The broker itself: its parts, the one entry point, and what follows from changes.

use crate::common::{EVENTS_PER_THREAD, PREFETCH_BATCH, PublicationQueue};
use crate::context::Context;
use crate::envelope::reserved::PARENT;
use crate::interest::{Network, PrivateFilters, RemoteFilters, WatchId};
use crate::pipeline::Publisher;
use crate::recipients::Recipients;
use crate::streams::Streams;

use crate::{
    BrokerId, ClientId, Config, ConfigExt, Identity, Input, InputExt, Insertions, Interested, LinkId, LinkState,
    Members, Mode, Neighbour, Output, OutputExt, Purpose, Time,
};
use enroute_filter::{Event, Filter};
use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

/// A broker without sockets, clock or randomness of its own: see [`Broker::handle`].
pub struct Broker {
    pub(crate) net: Network,
    pub(crate) local: Recipients,
    pub(crate) streams: Streams,
    /// Best-effort publications that wait for a complete view of the subscriptions of other brokers.
    pub(crate) waiting: PublicationQueue<Publisher>,
}

impl Broker {
    /// A broker that starts at `now`.
    pub fn new(identity: Identity, config: Config, now: Time) -> Broker {
        Broker::with_filters(identity, config, now, Box::new(PrivateFilters::default()))
    }

    /// As [`Broker::new`], with a place for the filters of other brokers, in which there are none yet.
    pub fn with_filters(identity: Identity, config: Config, now: Time, filters: Box<dyn RemoteFilters>) -> Broker {
        Broker {
            net: Network::new(Context::new(identity, config, now), filters),
            local: Recipients::default(),
            streams: Streams::default(),
            waiting: PublicationQueue::default(),
        }
    }

    /// The own id.
    pub fn id(&self) -> BrokerId {
        self.net.cx.identity.id
    }

    /// The present incarnation, for hellos; it may grow while the broker lives.
    pub fn incarnation(&self) -> u64 {
        self.net.cx.identity.incarnation
    }

    /// The link states of all brokers that are known, this one among them, in order of their ids, each with whether
    /// there is a path to it. A driver that chooses neighbours by itself chooses from these.
    pub fn members(&self) -> impl Iterator<Item = (&Arc<LinkState>, bool)> {
        self.net.router.topology().link_states()
    }

    /// What a broker has last said of itself, if it is known.
    pub fn link_state(&self, of: BrokerId) -> Option<&Arc<LinkState>> {
        self.net.router.topology().link_state(of)
    }

    /// When [`Input::Timer`] is wanted next, if nothing else happens before.
    pub fn wake_at(&self) -> Option<Time> {
        self.net.cx.timers.next().into_iter().chain(self.streams.next_reminder()).min()
    }

    /// Takes in one thing that happened at `now`, which never runs backwards, and appends to `out` what is to be done,
    /// in order. The same inputs at the same times give the same outputs.
    pub fn handle(&mut self, input: Input, now: Time, out: &mut Vec<Output>) {
        self.net.cx.now = self.net.cx.now.max(now);
        std::mem::swap(&mut self.net.cx.out, out);
        self.dispatch(input);
        std::mem::swap(&mut self.net.cx.out, out);
    }

    /// As [`Broker::handle`] with one input after the other, which takes less time. Stops early when `out` has a few dozen outputs. Says how
    /// many inputs it has taken.
    #[inline]
    pub fn handle_some(&mut self, inputs: impl Iterator<Item = Input>, now: Time, out: &mut Vec<Output>) -> usize {
        const MAX_OUTPUTS: usize = 64;
        self.net.cx.now = self.net.cx.now.max(now);
        std::mem::swap(&mut self.net.cx.out, out);
        let mut taken = 0;
        for input in inputs {
            self.dispatch(input);
            taken += 1;
            if self.net.cx.out.len() >= MAX_OUTPUTS {
                break;
            }
        }
        std::mem::swap(&mut self.net.cx.out, out);
        taken
    }

    /// Sets the extension of the configuration, and enables [`OutputExt`]. Call it before the first input.
    pub fn configure(&mut self, config: ConfigExt) {
        self.net.cx.config_ext = config;
        self.net.cx.out_ext.get_or_insert_default();
    }

    /// As [`Broker::handle`], for an extension input.
    pub fn handle_ext(&mut self, input: InputExt, now: Time, out: &mut Vec<Output>) {
        self.net.cx.out_ext.get_or_insert_default();
        self.net.cx.now = self.net.cx.now.max(now);
        std::mem::swap(&mut self.net.cx.out, out);
        self.dispatch_ext(input);
        std::mem::swap(&mut self.net.cx.out, out);
    }

    /// Takes the extension outputs since the last call, in order.
    #[inline]
    pub fn take_outputs_ext(&mut self) -> Vec<OutputExt> {
        self.net.cx.out_ext.as_mut().map(std::mem::take).unwrap_or_default()
    }

    /// So many subscriptions are best [expected](Broker::prefetch_subscriptions) at a time: what they need stays in the processor's cache.
    pub const PREFETCH_BATCH: usize = PREFETCH_BATCH;

    /// Whether it pays to [look ahead](Broker::match_batch) at so many inputs.
    pub fn should_match_batch(&self, inputs: usize) -> bool {
        inputs >= 2 * EVENTS_PER_THREAD
            && (self.local.clients.index.should_match_batch() || self.net.interest.remote.filters.looking_ahead_pays())
    }

    /// Matches the events of inputs that will be handled next, by several threads. The outputs are the same without; they come sooner where
    /// events are compared with very many filters, and processors have nothing else to do.
    pub fn match_batch(&mut self, inputs: &[Input], threads: usize) {
        let published: Vec<Event> = inputs.iter().filter_map(published_event).cloned().collect();
        self.net.interest.remote.filters.look_ahead(&published, threads);
        let event = |input| published_event(input).cloned().or_else(|| self.arriving_event(input));
        let events: Vec<Event> = inputs.iter().filter_map(event).collect();
        self.local.clients.index.match_batch(&events, threads);
    }

    /// Whether it pays to [expect events](Broker::prefetch_events).
    pub fn should_prefetch_events(&self) -> bool {
        self.local.clients.index.should_prefetch_events() || self.net.interest.remote.filters.expects_events()
    }

    /// Asks the processor for what matching the events of a few dozen inputs will need. The outputs are the same without.
    pub fn prefetch_events(&mut self, inputs: &[Input]) {
        if self.net.interest.remote.filters.expects_events() {
            self.net
                .interest
                .remote
                .filters
                .expect_events(&inputs.iter().filter_map(published_event).collect::<Vec<_>>());
        }
        if self.local.clients.index.should_prefetch_events() {
            let event = |input| {
                published_event(input).map(Cow::Borrowed).or_else(|| self.arriving_event(input).map(Cow::Owned))
            };
            let events: Vec<Cow<'_, Event>> = inputs.iter().filter_map(event).collect();
            self.local.clients.index.prefetch_events(&events.iter().map(|event| &**event).collect::<Vec<_>>());
        }
    }

    /// The event that comes here by a link.
    fn arriving_event(&self, input: &Input) -> Option<Event> {
        let Input::Event { frame, .. } = input else { return None };
        let is_here = frame.destinations.contains(&self.net.cx.identity.id);
        is_here.then(|| Event::from_bytes(frame.event.clone(), &self.net.cx.config.limits).ok()).flatten()
    }

    /// Puts off a third of what placing subscriptions takes, until [`Broker::take_insertions`]. The outputs are the same without. They come
    /// sooner where dozens of subscriptions come together, and a processor has nothing else to do.
    pub fn defer_insertions(&mut self) {
        if !cfg!(enroute_small) {
            self.local.clients.index.matcher.deferred.get_or_insert_default();
        }
    }

    /// What was put off, for another thread. Nothing more is put off then. It waits until what was taken last is done.
    pub fn take_insertions(&mut self) -> Option<Insertions> {
        if cfg!(enroute_small) { None } else { self.local.clients.index.matcher.lend() }
    }

    /// Asks the processor for what some subscriptions will need that a client places next. The outputs are the same without; they
    /// come sooner among very many subscriptions.
    pub fn prefetch_subscriptions(&mut self, client: ClientId, coming: &[(&str, &Filter)]) {
        self.local.clients.prefetch_subscriptions(client, coming, &mut self.net);
    }

    /// The nonce of the link to a neighbour, as both ends list it.
    pub fn link_nonce(&self, neighbour: BrokerId) -> Option<u64> {
        self.net.router.link_nonce_of(neighbour)
    }

    /// Tells the latest incarnation that another broker can have at `now`: the Unix time in milliseconds, and as much
    /// more as clocks may differ by. Later ones are refused in unsigned records.
    ///
    /// To be called before the first input, and again every minute or when the clock has been set. The limit moves on
    /// with the time by itself and never falls, so that a clock that is set back shuts out nobody. A driver without a
    /// usable clock never calls this.
    pub fn set_latest_incarnation(&mut self, latest: u64, now: Time) {
        self.net.router.limit_incarnations(latest, now)
    }

    /// In a core broker that has said and heard nothing yet: has all its links at once and in sync, and is not starting
    /// any more. Returns the link state that says so; when all brokers have theirs, [`Broker::know_settled`] must
    /// follow.
    pub fn link_settled(&mut self, links: impl IntoIterator<Item = (LinkId, Neighbour)>) -> Option<&Arc<LinkState>> {
        self.net.router.add_synced_links(links, &mut self.net.cx)
    }

    /// Changes [`Config::gather`](crate::Config::gather). A simulation turns batching off while it builds a converged network.
    pub fn gather_for(&mut self, time: Duration) {
        self.net.cx.config.gather = time;
    }

    /// Knows all members of the network at once, itself among them, and the ways to them. Most of what it holds of
    /// them, it shares with the others that begin with these, until that changes.
    pub fn know_settled(&mut self, members: &Members) {
        self.net.router.load_members(members, &self.net.cx);
        self.net.interest.reset_view(&self.net.router, &self.net.cx);
    }

    /// Begins to watch a filter; the first answer comes with the next [`Broker::take_watched`].
    pub fn watch(&mut self, watch: WatchId, filter: Filter) {
        self.net.interest.add_watch(watch, filter)
    }

    /// Forgets a watched filter.
    pub fn unwatch(&mut self, watch: WatchId) {
        self.net.interest.remove_watch(watch)
    }

    /// The answers that have changed since they were last taken: whether anybody may want some event that matches the
    /// filter. It is no only for a filter within the scope, since beyond that others do not say what they want. To be
    /// asked after one input or several; costs nothing if nothing has changed.
    pub fn take_watched(&mut self) -> Vec<(WatchId, Interested)> {
        self.net.interest.take_watch_updates(&self.net.router, &self.net.cx)
    }

    /// Whether anybody wants an event, should it be published here now: a client or leaf here, or somebody beyond.
    /// `now` is as for [`Broker::handle`].
    ///
    /// Costs what matching the event costs.
    pub fn interested(&mut self, event: &Event, now: Time) -> Interested {
        let Broker { net, local, .. } = self;
        net.cx.now = net.cx.now.max(now);
        let wanted = local.clients.index.has_match(event)
            || local.groups.matches_any(event)
            || (net.interest.can_trust_remote_interest(&net.cx) && !net.interest.interested(event).is_empty());
        if wanted {
            Interested::Yes
        } else if net.router.has_event_in_scope(event, &net.cx) && net.interest.view_is_complete(&net.router, &net.cx) {
            Interested::No
        } else {
            Interested::Unknown
        }
    }

    /// Where what goes to another broker goes next, and the sum of the link costs of the whole path; none without a
    /// path.
    pub fn route_to(&self, broker: BrokerId) -> Option<(BrokerId, u64)> {
        self.net.router.topology().route(broker).map(|route| (route.next_hop, route.distance.cost))
    }

    /// How many filters of other brokers are held here, and how many have been told others, each as often as there are
    /// brokers.
    pub fn interest_held_and_told(&self) -> [u64; 2] {
        [self.net.interest.remote().total(), self.net.interest.announcements().total_announced()]
    }

    /// How many filters of clients and of other brokers an event is matched against.
    pub fn filter_count(&self) -> u64 {
        let remote = self.net.interest.remote();
        self.local.clients.index.len() as u64 + remote.total() + remote.count(PARENT)
    }
}

/// Old names.
impl Broker {
    /// Old name of [`Broker::PREFETCH_BATCH`].
    pub const EXPECTED: usize = PREFETCH_BATCH;

    /// Old name of [`Broker::should_match_batch`].
    pub fn may_look_ahead(&self, inputs: usize) -> bool {
        self.should_match_batch(inputs)
    }

    /// Old name of [`Broker::match_batch`].
    pub fn look_ahead(&mut self, inputs: &[Input], threads: usize) {
        self.match_batch(inputs, threads);
    }

    /// Old name of [`Broker::should_prefetch_events`].
    pub fn expects_events(&self) -> bool {
        self.should_prefetch_events()
    }

    /// Old name of [`Broker::prefetch_events`].
    pub fn expect_events(&mut self, inputs: &[Input]) {
        self.prefetch_events(inputs);
    }

    /// Old name of [`Broker::prefetch_subscriptions`].
    pub fn expect_subscriptions(&mut self, client: ClientId, coming: &[(&str, &Filter)]) {
        self.prefetch_subscriptions(client, coming);
    }

    /// Old name of [`Broker::defer_insertions`].
    pub fn put_off_insertions(&mut self) {
        self.defer_insertions();
    }
}

/// The event that is published, if it is matched at once.
fn published_event(input: &Input) -> Option<&Event> {
    match input {
        Input::Publish { event, .. }
        | Input::PublishAs { purpose: Purpose::Event(Mode::BestEffort | Mode::Reliable), event, .. } => Some(event),
        _ => None,
    }
}
