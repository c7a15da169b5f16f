//! The public API of the broker. Its methods delegate to the subsystems.

use crate::common::{MatchPool, PREFETCH_BATCH, PublicationQueue};
use crate::context::Context;
use crate::envelope::reserved::PARENT;
use crate::mqtt::retained::Retained;
use crate::output::Output;
use crate::overlay::interest::{Network, PrivateFilters, RemoteFilters, WatchId};
use crate::overlay::mesh::Member;
use crate::pipeline::{Overtaking, Publisher};
use crate::recipients::Recipients;
use crate::stream_dispatch::Streams;
use crate::streams::Namespace;
use crate::{
    BrokerId, ClientId, Config, Identity, Input, Insertions, Interested, LinkId, LinkState, LogEntry, Members,
    Neighbour, Recovered, Time,
};
use enroute_filter::{Event, Filter};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// The number of outputs at which [`Broker::process_some`] stops.
const OUTPUTS_PER_BATCH: usize = 64;

/// A broker as a deterministic state machine, without sockets, a clock or randomness. See [`Broker::process`].
pub struct Broker {
    pub(crate) net: Network,
    pub(crate) local: Recipients,
    pub(crate) streams: Streams,
    pub(crate) sessions: crate::mqtt::sessions::Sessions,
    pub(crate) retained: Retained,
    /// Best-effort publications that wait for a complete view of the subscriptions of other brokers.
    pub(crate) waiting: PublicationQueue<Publisher>,
    pub(crate) overtaking: Overtaking,
    /// The requests that wait at a leaf for a path to the core. They do not hold up other publications.
    pub(crate) held_requests: PublicationQueue<Publisher>,
    pub(crate) pool: MatchPool,
}

impl Broker {
    /// Creates a broker that starts at `now`.
    pub fn new(identity: Identity, config: Config, now: Time) -> Broker {
        Broker::with_filters(identity, config, now, Box::new(PrivateFilters::default()))
    }

    /// As [`Broker::new`], with a custom store for the filters of other brokers. The store must be empty.
    pub fn with_filters(identity: Identity, config: Config, now: Time, filters: Box<dyn RemoteFilters>) -> Broker {
        Broker {
            net: Network::new(Context::new(identity, config, now), filters),
            local: Recipients::default(),
            streams: Streams::default(),
            sessions: Default::default(),
            retained: Retained::default(),
            waiting: PublicationQueue::default(),
            overtaking: Overtaking::default(),
            held_requests: PublicationQueue::default(),
            pool: MatchPool::default(),
        }
    }

    /// This broker's id.
    pub fn id(&self) -> BrokerId {
        self.net.cx.identity.id
    }

    /// The current incarnation, for handshakes. It can increase while the broker runs.
    pub fn incarnation(&self) -> u64 {
        self.net.cx.identity.incarnation
    }

    /// The link states of all known brokers, including this one, ordered by id. Each comes with whether the broker is
    /// reachable. A driver that selects neighbours automatically selects them from this list.
    pub fn members(&self) -> impl Iterator<Item = (&Arc<LinkState>, bool)> {
        self.net.router.topology().link_states()
    }

    /// The same brokers, as the [rules for links](crate::overlay::mesh) see them.
    pub fn mesh_members(&self) -> BTreeMap<BrokerId, Member> {
        Member::all(&self.net.router, &self.net.cx)
    }

    /// The latest known link state of a broker.
    pub fn link_state(&self, of: BrokerId) -> Option<&Arc<LinkState>> {
        self.net.router.topology().link_state(of)
    }

    /// The time at which the broker needs the next [`Input::Timer`], unless another input comes first.
    pub fn wake_at(&self) -> Option<Time> {
        self.net.cx.timers.next().into_iter().chain(self.streams.next_reminder()).min()
    }

    /// Handles one input that happened at `now`, and appends the resulting outputs to `out` in order. Time never runs
    /// backwards. The same inputs at the same times give the same outputs.
    pub fn process(&mut self, input: Input, now: Time, out: &mut Vec<Output>) {
        self.collect_outputs(now, out, |broker| broker.dispatch(input));
    }

    /// As [`Input::Recovered`], with further entries that need not be in memory together.
    pub fn recover(
        &mut self,
        recovered: Recovered,
        rest: &mut dyn Iterator<Item = LogEntry>,
        now: Time,
        out: &mut Vec<Output>,
    ) {
        self.collect_outputs(now, out, |broker| broker.dispatch_recovery(recovered, rest));
    }

    /// As [`Broker::process`] for each input, but faster. Stops early when `out` has a few dozen outputs. Returns the
    /// number of inputs that it has consumed.
    #[inline]
    pub fn process_some(&mut self, inputs: impl Iterator<Item = Input>, now: Time, out: &mut Vec<Output>) -> usize {
        self.collect_outputs(now, out, |broker| {
            let mut taken = 0;
            let delivered = broker.net.cx.counters.delivered;
            for input in inputs {
                broker.dispatch(input);
                taken += 1;
                let deliveries = broker.net.cx.counters.delivered - delivered;
                if broker.net.cx.out.len() >= OUTPUTS_PER_BATCH || deliveries >= OUTPUTS_PER_BATCH as u64 {
                    break;
                }
            }
            taken
        })
    }

    /// Advances the time, and lends `out` to the subsystems while `run` runs.
    #[inline(always)]
    fn collect_outputs<T>(&mut self, now: Time, out: &mut Vec<Output>, run: impl FnOnce(&mut Broker) -> T) -> T {
        let first = out.len();
        self.net.cx.now = self.net.cx.now.max(now);
        std::mem::swap(&mut self.net.cx.out, out);
        // The wall clock may have been set since the last input.
        self.streams.journal.review_downtime(&mut self.net.cx);
        let result = run(self);
        std::mem::swap(&mut self.net.cx.out, out);
        // A read gets its filter last, because its subscription may have changed since the read was requested.
        for output in out.iter_mut().skip(first) {
            if let Output::Fetch { read, filter, .. } = output {
                *filter = self.streams.read_filter(*read);
            }
        }
        result
    }

    /// The current configuration.
    pub fn config(&self) -> &Config {
        &self.net.cx.config
    }

    /// Replaces the configuration, apart from the role and the run. A simulation uses this in place of a restart.
    pub fn reconfigure(&mut self, config: Config) {
        let cx = &mut self.net.cx;
        cx.reader_memory.configure(config.reader_bytes);
        cx.config = Config { leaf: cx.config.leaf, run: cx.config.run, ..config };
    }

    /// Allows [`Output::DeliverByHandles`] for a client, which is much faster than names if an event matches many
    /// subscriptions. Call this after [`Input::ClientConnected`] and before the client's first subscription.
    pub fn use_handles(&mut self, client: ClientId) {
        self.local.clients.use_handles(client);
    }

    /// Allows [`Output::FanOut`].
    pub fn use_fan_out(&mut self) {
        self.local.clients.uses_fan_out = true;
    }

    /// The name of a client's subscription that matches an event, and has
    /// [asked for missed messages](crate::Command::RetrieveMissed).
    pub fn retrieving_match(&mut self, client: ClientId, event: &Event) -> Option<Arc<str>> {
        self.local.clients.retrieving_match(client, event)
    }

    /// Uses up event ids, as that many events without a subscriber would. Only netsim uses it, and it may change.
    pub fn skip_event_ids(&mut self, count: u32) {
        self.net.cx.ids.last_event += u64::from(count);
    }

    /// Checks the invariants of the streams and of quenching, and describes the first violation. The time grows with their
    /// state. Only netsim and tests use it, and it may change.
    pub fn check_invariants(&self) -> Result<(), String> {
        self.net.interest.leaves.check_invariants()?;
        self.streams.check_invariants(&self.net)
    }

    /// Whether a client has a replay of this name.
    pub fn has_replay(&self, client: ClientId, name: &std::sync::Arc<str>) -> bool {
        self.streams.has_replay(&(Namespace::of_client(client), name.clone()))
    }

    /// Whether the age in a delivery of the last input is complete, so that the client may be given it.
    #[inline]
    pub fn knows_age(&self, id: crate::EventId) -> bool {
        !self.net.cx.unknown_ages.contains(id)
    }

    /// Estimates the memory of the stored state, in constant time.
    pub fn stored_memory(&self) -> crate::StoredMemory {
        self.streams.stored_memory(&self.net)
    }

    /// Makes the broker refuse new stored state with an error that names this limit, or with `None` accept it again.
    pub fn set_reached_memory_limit(&mut self, limit: Option<u64>) {
        self.net.cx.reached_memory_limit = limit;
    }

    /// Exempts some kinds of stored state from [`Broker::set_reached_memory_limit`].
    pub fn set_memory_reserve(&mut self, reserve: crate::MemoryReserve) {
        self.net.cx.memory_reserve = reserve;
    }

    /// Changes [`Config::key_bytes`], and evicts the keys beyond it.
    pub fn set_key_bytes(&mut self, bytes: usize) {
        self.net.cx.config.key_bytes = Some(bytes);
        self.streams.journal.limit_keys(Some(bytes));
    }

    /// Whether this broker stores a filter set of this name.
    pub fn has_filter_set(&self, name: &str) -> bool {
        self.streams.journal.is_set(name)
    }

    /// The longest time between two records of the running time while nothing is appended, or `None` if they must be
    /// frequent.
    pub fn idle_record_interval(&mut self, now: Time) -> Option<Duration> {
        self.net.cx.now = self.net.cx.now.max(now);
        self.streams.idle_record_interval(&self.net.cx)
    }

    /// Whether the archive of this hub can store events, or `None` if it has none. Its leaves should prefer a hub that can.
    pub fn can_archive(&self) -> Option<bool> {
        let cx = &self.net.cx;
        (cx.config.archive.is_some() && !cx.config.leaf).then(|| !self.streams.journal.cannot_store(cx))
    }

    /// The time at which [`Broker::can_archive`] changes without an input, because the disk has stalled.
    pub fn archive_stalls_at(&self) -> Option<Time> {
        self.net.cx.config.archive.and_then(|_| self.streams.journal.stall_deadline(&self.net.cx))
    }

    /// Whether so many matches of filter sets wait for the disk that the driver should hold publications back. One
    /// small event can have megabytes of them.
    pub fn is_behind_with_matches(&self) -> bool {
        self.streams.is_behind_with_matches(&self.net)
    }

    /// The bytes of durable events after which the driver should hold their publishers back until the next commit. The
    /// event that exceeds them is still accepted. A full disk has no such limit, because it refuses every event.
    pub fn room_for_publishers(&self) -> usize {
        self.streams.room_for_publishers(&self.net)
    }

    /// Whether durable consumers wait for a slice of their catch-up, which [`Input::Idle`] would begin.
    pub fn has_idle_work(&self) -> bool {
        self.streams.durables.awaits_slice()
    }

    /// The best batch size for [`Broker::prefetch_subscriptions`]. The memory of such a batch stays in the CPU cache.
    pub const PREFETCH_BATCH: usize = PREFETCH_BATCH;

    /// Defers matcher insertions, about a third of the cost of a subscription, until [`Broker::take_insertions`]. This
    /// does not change the outputs. It saves time if dozens of subscriptions arrive together and a CPU core is idle.
    pub fn defer_insertions(&mut self) {
        if !cfg!(enroute_small) {
            self.local.clients.index.matcher.deferred.get_or_insert_default();
        }
    }

    /// Returns the deferred insertions for another thread, and stops deferring. Waits for the previous batch to finish.
    pub fn take_insertions(&mut self) -> Option<Insertions> {
        if cfg!(enroute_small) { None } else { self.local.clients.index.matcher.lend() }
    }

    /// Prefetches the memory for a client's next subscriptions. This does not change the outputs. It saves time if the
    /// broker has many subscriptions.
    pub fn prefetch_subscriptions(&mut self, client: ClientId, coming: &[(&str, &Filter)]) {
        self.local.clients.prefetch_subscriptions(client, coming, &mut self.net);
    }

    /// The nonce of the link to a neighbour, as both ends list it.
    pub fn link_nonce(&self, neighbour: BrokerId) -> Option<u64> {
        self.net.router.link_nonce_of(neighbour)
    }

    /// Sets the highest plausible incarnation of other brokers at `now`: the Unix time in milliseconds plus the
    /// tolerated clock skew. Unsigned records with a higher incarnation are rejected.
    ///
    /// Call this before the first input, and again every minute or when the clock has been set. The limit advances with
    /// time and never falls, so setting the clock back locks no broker out. A driver without a usable clock never calls
    /// it.
    pub fn set_latest_incarnation(&mut self, latest: u64, now: Time) {
        self.net.router.limit_incarnations(latest, now)
    }

    /// Sets the wall clock at `now`, as the time since 1970. It orders and expires retained messages. A forward step
    /// may also show that `now` has missed a pause of the machine, so older subscriptions then accept events that seem
    /// to precede them by that much. Call this before the first input, and again when the clock may have been set.
    pub fn set_wall_clock(&mut self, unix_time: Duration, now: Time) {
        self.net.cx.set_wall_clock(unix_time, now);
    }

    /// Reports that the broker could not run for some time up to `now`, as in a suspend. Its links may have died at the
    /// start of that time.
    pub fn note_suspend(&mut self, length: Duration, now: Time) {
        self.net.cx.now = self.net.cx.now.max(now);
        self.net.cx.note_suspend(length);
    }

    /// Gives a new core broker all its links, already synchronised, and ends its start phase. Returns its link state.
    /// Call [`Broker::know_settled`] when all brokers have theirs. Simulations use this to skip convergence.
    pub fn link_settled(&mut self, links: impl IntoIterator<Item = (LinkId, Neighbour)>) -> Option<&Arc<LinkState>> {
        self.net.router.add_synced_links(links, &mut self.net.cx)
    }

    /// Changes [`Config::gather`](crate::Config::gather). A simulation turns batching off while it builds a converged
    /// network.
    pub fn gather_for(&mut self, time: Duration) {
        self.net.cx.config.gather = time;
    }

    /// Loads the link states of all brokers, including this one, and computes the routes. Brokers that load the same
    /// `members` share most of that memory until it changes.
    pub fn know_settled(&mut self, members: &Members) {
        self.net.router.load_members(members, &self.net.cx);
        self.net.interest.reset_view(&self.net.router, &self.net.cx);
    }

    /// Starts watching a filter. The next [`Broker::take_watched`] returns the first result.
    pub fn watch(&mut self, watch: WatchId, filter: Filter) {
        self.net.interest.add_watch(watch, filter, &mut self.net.cx)
    }

    /// Stops watching a filter.
    pub fn unwatch(&mut self, watch: WatchId) {
        self.net.interest.remove_watch(watch)
    }

    /// Returns the watched filters whose result has changed since the last call. The result says whether any subscriber
    /// may want an event that matches the filter. It is [`Interested::No`] only for a filter within this broker's
    /// scope, because other brokers announce no interest outside it. Call this after one or more inputs. It is free if
    /// nothing has changed.
    pub fn take_watched(&mut self) -> Vec<(WatchId, Interested)> {
        self.net.interest.take_watch_updates(&self.net.router, &self.net.cx)
    }

    /// Whether any client, leaf or remote broker would receive this event if it were published here now. `now` is as
    /// for [`Broker::process`].
    ///
    /// This costs as much as matching the event.
    pub fn interested(&mut self, event: &Event, now: Time) -> Interested {
        let Broker { net, local, .. } = self;
        net.cx.now = net.cx.now.max(now);
        net.interest.note_poll(&mut net.cx);
        let wanted = local.clients.has_recipient(event, net)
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

    /// The next hop towards a broker and the total cost of the path, or `None` if the broker is unreachable.
    pub fn route_to(&self, broker: BrokerId) -> Option<(BrokerId, u64)> {
        self.net.router.topology().route(broker).map(|route| (route.next_hop, route.distance.cost))
    }

    /// The number of filters that other brokers have announced to this one, and the number that it has announced to
    /// them. A filter counts once per broker.
    pub fn interest_held_and_told(&self) -> [u64; 2] {
        [self.net.interest.remote().total(), self.net.interest.announcements().total_announced()]
    }

    /// Whether a wide filter may still have to replace those that it covers. This method is internal to Enroute.
    pub fn postpones_withdrawals(&self) -> bool {
        self.net.interest.local().postpones_withdrawals()
    }

    /// Whether this leaf has a path to the core, and its statement has no answer yet. This method is internal to Enroute.
    pub fn has_unconfirmed_path(&self) -> bool {
        self.net.cx.config.leaf && self.net.interest.has_path_to_core() && !self.net.has_confirmed_path()
    }

    /// The number of local and remote filters that an event is matched against.
    pub fn filter_count(&self) -> u64 {
        let remote = self.net.interest.remote();
        let local = self.local.clients.index.len() + self.net.interest.leaves.matcher.len();
        local as u64 + remote.total() + remote.count(PARENT)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Command, RequestId};

    fn broker() -> Broker {
        let Context { identity, config, .. } = Context::for_test("a", Config::default());
        let mut broker = Broker::new(identity, config, Time(0));
        handle(&mut broker, &[Input::PeersTried]);
        broker
    }

    /// Handles inputs one by one, and returns the outputs as text.
    fn handle(broker: &mut Broker, inputs: &[Input]) -> String {
        let mut out = Vec::new();
        for input in inputs {
            broker.process(input.clone(), Time(0), &mut out);
        }
        format!("{out:?}")
    }

    fn command(command: Command) -> Input {
        Input::Command { client: ClientId(1), request: RequestId(1), command }
    }

    fn subscribe(name: &str, filter: &str) -> Input {
        command(Command::Subscribe { name: name.into(), filter: filter.parse().expect("a filter") })
    }

    fn publish(n: i64) -> Input {
        let event = Event::builder().attribute("n", n).build().expect("an event");
        Input::Publish { client: ClientId(2), request: RequestId(n as u64), event }
    }

    #[test]
    fn process_some_gives_the_same_outputs_a_few_dozen_at_a_time() {
        let inputs: Vec<Input> = [subscribe("most", "n >= 3")].into_iter().chain((0..100).map(publish)).collect();
        let (mut batched, mut left, mut all) = (broker(), inputs.iter().cloned(), Vec::new());
        while left.len() > 0 {
            let (before, mut out) = (left.len(), Vec::new());
            assert_eq!(batched.process_some(left.by_ref(), Time(0), &mut out), before - left.len());
            assert!(out.len() < 70, "{}", out.len());
            all.extend(out);
        }
        assert_eq!(format!("{all:?}"), handle(&mut broker(), &inputs));
    }

    /// Every forwarded event is written to the list of outputs, and read from it.
    #[test]
    fn an_output_takes_at_most_two_cache_lines() {
        assert!(size_of::<Output>() <= 128, "{}", size_of::<Output>());
    }

    #[test]
    fn only_the_first_delivery_of_a_batch_defines_a_handle() {
        let mut broker = broker();
        handle(&mut broker, &[Input::ClientConnected { client: ClientId(1) }]);
        broker.use_handles(ClientId(1));
        handle(&mut broker, &[subscribe("a", "n >= 0"), subscribe("b", "n >= 10"), publish(0)]);
        let inputs: Vec<Input> = (0..40).map(publish).collect();
        broker.match_batch(&inputs, 2);
        assert_eq!(broker.local.clients.index.cached_results(), 40);
        let mut out = Vec::new();
        for input in inputs {
            broker.process(input, Time(0), &mut out);
        }
        let handles = out.into_iter().filter_map(|output| match output {
            Output::DeliverByHandles { handles, .. } => Some(handles),
            _ => None,
        });
        let counts: Vec<_> = handles.map(|it| (it.matching.iter().sum::<u32>(), it.definitions.len())).collect();
        assert_eq!((counts[0], &counts[1..]), ((1, 2), &[(1, 0); 29][..]));
    }

    #[test]
    fn match_batch_gives_the_same_outputs_while_subscriptions_change() {
        let mut inputs: Vec<Input> = (0..40).map(publish).collect();
        inputs.insert(30, command(Command::Unsubscribe { name: "most".into() }));
        inputs.insert(20, subscribe("few", "n < 25"));
        // The first event measures the cost of matching.
        let setup = [subscribe("most", "n >= 3"), subscribe("some", "n > 35"), subscribe("one", "n = 7"), publish(7)];
        let (mut plain, mut batched) = (broker(), broker());
        assert_eq!(handle(&mut plain, &setup), handle(&mut batched, &setup));
        assert!(batched.should_match_batch(inputs.len()));
        batched.match_batch(&inputs, 3);
        assert_eq!(batched.local.clients.index.cached_results(), 40);
        assert_eq!(handle(&mut batched, &inputs), handle(&mut plain, &inputs));
    }
}
