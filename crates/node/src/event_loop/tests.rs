use super::matching::Stage;
use super::traffic::{DISK_TIMEOUT, EVENTS_PER_CLOCK_CHECK};
use super::*;
use crate::Settings;
use crate::channels::event_loop::{ClientRequest, SoleCommand};
use crate::config::NodeConfig;
use crate::queues::outbox::Outbox;
use enroute_broker::{Config, Identity, LOG_FORMAT, Recovered};
use enroute_client_core::SlowSubscriber;
use enroute_filter::Event;
use enroute_types::{Command, Mode, NamedFilter, Purpose, RequestId, SessionChange, SessionCommand, SetCommand};
use futures::FutureExt;
use std::pin::pin;
use std::sync::atomic::AtomicBool;
use std::task::{Wake, Waker};

const SUBSCRIBER: ClientId = ClientId(1);
const PUBLISHER: ClientId = ClientId(2);

/// A waker that records whether it was woken.
#[derive(Default)]
struct Woken(AtomicBool);

impl Wake for Woken {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// A broker with one subscriber to everything, which is disconnected when more than `bound` deliveries are queued.
fn event_loop(bound: usize) -> (EventLoop, Arc<ClientEntry>) {
    event_loop_with(bound, SlowSubscriber::Disconnect, "TRUE")
}

fn event_loop_with(bound: usize, policy: SlowSubscriber, filter: &str) -> (EventLoop, Arc<ClientEntry>) {
    event_loop_of(Config::default(), bound, policy, filter)
}

fn event_loop_of(core: Config, bound: usize, policy: SlowSubscriber, filter: &str) -> (EventLoop, Arc<ClientEntry>) {
    let keypair = libp2p::identity::Keypair::generate_ed25519();
    let (peer, limits) = (keypair.public().to_peer_id(), core.limits.clone());
    let local = Arc::new(LocalBroker::new(NodeConfig::default(), Settings::default(), limits, peer, None, 1, 1));
    let signer = Signer::new(keypair, local.placement.clone());
    let mac_keys = MacKeys::new(local.clone(), [1; 32]);
    let context = LoopContext {
        local,
        refusals: Arc::default(),
        health: Arc::new(HealthTracker::new()),
        problems: Arc::default(),
        long_filters: Arc::default(),
        budget: Arc::default(),
        reporters: Arc::default(),
        memory: Arc::default(),
        lost_at_shutdown: Arc::default(),
        stopping: CancellationToken::new(),
        dials_ended: CancellationToken::new(),
        closing: CancellationToken::new(),
    };
    let identity = Identity {
        id: context.local.broker,
        peer_id: context.local.peer.to_string().into(),
        incarnation: 1,
        start_nonce: 1,
        addresses: vec![],
        invitation: None,
        letter_key: None,
    };
    let mut event_loop = EventLoop::new(context, signer, mac_keys, identity, core, RunClock::start());
    event_loop.apply_initial_limits();
    event_loop.handle(Input::PeersTried);
    let outbox = Outbox::new(policy, bound, usize::MAX);
    let subscriber = Arc::new(ClientEntry::new(SUBSCRIBER, outbox, String::new(), String::new()));
    event_loop.on_control(ControlInput::ClientConnected(subscriber.clone()));
    event_loop.handle(Input::ClientConnected { client: PUBLISHER });
    let command = Command::Subscribe { name: "all".into(), filter: filter.parse().unwrap() };
    event_loop.handle(Input::Command { client: SUBSCRIBER, request: RequestId(1), command });
    subscriber.outbox.add_credit(1_000);
    (event_loop, subscriber)
}

fn publish_request(number: u32) -> ClientRequest {
    let event = Event::builder().attribute("n", i64::from(number)).build().unwrap();
    ClientRequest::Publish { request: RequestId(number.into()), purpose: Default::default(), event }
}

fn take_turns(event_loop: &mut EventLoop, count: usize) {
    for _ in 0..count {
        event_loop.resume_next();
    }
}

/// Handles a batch of `count` publications. Before each, it calls `meanwhile`, and polls the subscriber's writer if
/// that has been woken. Returns the numbers of the publications before which the writer ran.
fn publish(event_loop: &mut EventLoop, subscriber: &ClientEntry, count: u64, meanwhile: impl Fn()) -> Vec<u64> {
    let woken = Arc::new(Woken::default());
    let waker = Waker::from(woken.clone());
    let mut writer = pin!(async { while let Ok(Some(_)) = subscriber.outbox.take().await {} });
    let mut turn = || writer.as_mut().poll(&mut std::task::Context::from_waker(&waker)).is_pending();
    assert!(turn(), "it waits for something to write");
    // Output from before the batch may have woken the writer.
    if woken.0.swap(false, Ordering::Relaxed) {
        turn();
    }
    let mut turns = Vec::new();
    let next = |number: u32| {
        meanwhile();
        if woken.0.swap(false, Ordering::Relaxed) {
            turns.push(u64::from(number));
            turn();
        }
        publication(PUBLISHER, number)
    };
    event_loop.handle_until::<EVENTS_PER_CLOCK_CHECK>((1..count as u32 + 1).map(next), None);
    turns
}

#[test]
fn a_large_batch_does_not_disconnect_a_fast_subscriber() {
    let (mut event_loop, subscriber) = event_loop(8);
    publish(&mut event_loop, &subscriber, 256, || {});
    let counts = subscriber.outbox.counts();
    assert_eq!((counts.delivered + counts.waiting as u64, counts.dropped), (256, 0));
}

#[tokio::test(start_paused = true)]
async fn a_slow_batch_keeps_no_writer_waiting() {
    let (mut event_loop, subscriber) = event_loop(1_000);
    // The first poll moves the clock. The rest of the future only yields.
    let slowly = || _ = tokio::time::advance(WAKE_INTERVAL).now_or_never();
    let clocked = u64::from(EVENTS_PER_CLOCK_CHECK);
    let turns = publish(&mut event_loop, &subscriber, 4 * clocked, slowly);
    assert_eq!(turns, [1, 2, 3].map(|looks| looks * clocked + 1));
}

#[tokio::test(start_paused = true)]
async fn expensive_events_of_different_publishers_are_matched_together() {
    for (microseconds, handled) in [(1, 1), (200, 24)] {
        let (mut event_loop, subscriber) = event_loop(1_000);
        event_loop.threads = 3;
        for _ in 0..2 {
            event_loop.match_costs[Stage::Arrival as usize].record(Duration::from_micros(microseconds), Instant::now());
        }
        let permits = Arc::new(tokio::sync::Semaphore::new(30));
        let ((sender, mut traffic), (_, mut control)) = (mpsc::channel(30), mpsc::channel(1));
        for number in 10..40 {
            let (requests, permit) = (vec![publish_request(number)], permits.clone().try_acquire_owned().unwrap());
            assert!(sender.try_send(Traffic::Requests { client: ClientId(number.into()), requests, permit }).is_ok());
        }
        event_loop.on_batches(traffic.try_recv().unwrap(), &mut traffic, &mut control);
        event_loop.flush_fan_out(false);
        assert_eq!((subscriber.outbox.counts().waiting, permits.available_permits()), (handled, handled));
    }
}

#[test]
fn a_long_batch_is_interleaved_and_keeps_its_order() {
    const OTHER: ClientId = ClientId(3);
    let (mut event_loop, subscriber) = event_loop(1_000);
    let permits = Arc::new(tokio::sync::Semaphore::new(3));
    let batch =
        |client, requests| Traffic::Requests { client, requests, permit: permits.clone().try_acquire_owned().unwrap() };
    let command = |command| ClientRequest::Command { request: RequestId(1), command };
    let subscribe =
        |number: u64| command(Command::Subscribe { name: number.to_string().into(), filter: Filter::never() });

    let state = |event_loop: &mut EventLoop| {
        (event_loop.broker.status().subscriptions, subscriber.outbox.counts().waiting, permits.available_permits())
    };

    event_loop.on_traffic(batch(OTHER, (0..40).map(subscribe).collect()));
    event_loop.on_traffic(batch(OTHER, vec![command(Command::Unsubscribe { name: "39".into() })]));
    event_loop.on_traffic(batch(PUBLISHER, (0..EVENTS_PER_CLOCK_CHECK + 3).map(publish_request).collect()));
    assert_eq!(state(&mut event_loop), (2, EVENTS_PER_CLOCK_CHECK as usize, 0));
    take_turns(&mut event_loop, 2);
    assert_eq!(state(&mut event_loop), (3, EVENTS_PER_CLOCK_CHECK as usize + 3, 1));
    while !event_loop.interrupted.is_empty() {
        event_loop.resume_next();
    }
    assert_eq!(state(&mut event_loop), (40, EVENTS_PER_CLOCK_CHECK as usize + 3, 3));
}

#[test]
fn backpressure_from_an_earlier_turn_blocks_the_publisher() {
    let (mut event_loop, _subscriber) = event_loop_with(2, SlowSubscriber::PushBack, "n < 3");
    let permits = Arc::new(tokio::sync::Semaphore::new(1));

    let (requests, permit) = (
        (0..2 * EVENTS_PER_CLOCK_CHECK + 1).map(publish_request).collect(),
        permits.clone().try_acquire_owned().unwrap(),
    );
    event_loop.on_traffic(Traffic::Requests { client: PUBLISHER, requests, permit });
    take_turns(&mut event_loop, 2);
    assert!(event_loop.interrupted.is_empty());
    assert_eq!(permits.available_permits(), 0);
}

#[test]
fn batches_pause_before_a_blocking_queue_drops_events() {
    let (mut event_loop, subscriber) = event_loop_with(100, SlowSubscriber::PushBack, "TRUE");
    let permits = Arc::new(tokio::sync::Semaphore::new(4));

    for client in (2..6).map(ClientId) {
        let permit = permits.clone().try_acquire_owned().unwrap();
        event_loop.on_traffic(Traffic::Requests { client, requests: (0..200).map(publish_request).collect(), permit });
    }
    let woken = Arc::new(Woken::default());
    let waker = Waker::from(woken.clone());
    let mut pauses = 0;
    while !event_loop.interrupted.is_empty() {
        event_loop.resume_next();
        if poll_turn(&mut event_loop.interrupted, None, &mut std::task::Context::from_waker(&waker)).is_pending() {
            subscriber.outbox.take().now_or_never().unwrap().unwrap();
            pauses += usize::from(woken.0.swap(false, Ordering::Relaxed));
        }
    }
    let counts = subscriber.outbox.counts();
    assert_eq!((counts.delivered, counts.dropped, permits.available_permits()), (800, 0, 4));
    assert_eq!(pauses, 4);
}

#[test]
fn a_batch_does_not_pause_before_the_end_of_its_source_or_of_the_node() {
    for is_source_ending in [true, false] {
        let (mut event_loop, _subscriber) = event_loop_with(100, SlowSubscriber::PushBack, "TRUE");

        let permit = Arc::new(tokio::sync::Semaphore::new(1)).try_acquire_owned().unwrap();
        let requests = (0..300).map(publish_request).collect();
        event_loop.on_traffic(Traffic::Requests { client: PUBLISHER, requests, permit });
        take_turns(&mut event_loop, 300);
        assert_eq!(event_loop.broker.status().counters.published, 152);
        if is_source_ending {
            event_loop.on_traffic(Traffic::ClientEnded(PUBLISHER));
            take_turns(&mut event_loop, 300);
        } else {
            event_loop.finish_all();
        }
        assert_eq!(event_loop.broker.status().counters.published, 300);
    }
}

fn publication(client: ClientId, number: u32) -> Input {
    let event = Event::builder().attribute("n", i64::from(number)).build().unwrap();
    Input::Publish { client, request: RequestId(number.into()), event }
}

#[test]
fn a_client_disconnected_by_its_own_events_gets_the_queued_receipts() {
    let (mut event_loop, subscriber) = event_loop_with(5, SlowSubscriber::Disconnect, "n >= 0");
    event_loop.handle_until::<EVENTS_PER_CLOCK_CHECK>(
        (0..EVENTS_PER_CLOCK_CHECK).map(|number| publication(SUBSCRIBER, number)),
        None,
    );
    let batch = subscriber.outbox.take().now_or_never().unwrap().unwrap().unwrap();
    assert_eq!(batch.answered, 1 + 5, "its subscription, and five events");
}

#[tokio::test]
async fn a_single_event_is_written_before_its_receipt() {
    let (mut event_loop, subscriber) = event_loop(1_000);
    let outbox = Outbox::new(SlowSubscriber::Disconnect, 1, usize::MAX);
    let publisher = Arc::new(ClientEntry::new(PUBLISHER, outbox, String::new(), String::new()));
    event_loop.on_control(ControlInput::ClientConnected(publisher.clone()));
    subscriber.outbox.take().await.unwrap();
    let woken = [(); 2].map(|()| Arc::new(Woken::default()));
    let mut writers = [&subscriber, &publisher].map(|entry| Box::pin(entry.outbox.take()));
    for (writer, woken) in writers.iter_mut().zip(&woken) {
        assert!(writer.poll_unpin(&mut std::task::Context::from_waker(&woken.clone().into())).is_pending());
    }
    let are_woken = || woken.each_ref().map(|woken| woken.0.load(Ordering::Relaxed));
    event_loop.handle(publication(PUBLISHER, 1));
    let mut waking = pin!(event_loop.wake_for_receipts(true));
    assert!(waking.as_mut().now_or_never().is_none());
    assert_eq!(are_woken(), [true, false]);
    waking.await;
    assert_eq!(are_woken(), [true, true]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn insertions_go_to_another_thread_unless_events_flow() {
    for has_recent_events in [false, true] {
        let (mut event_loop, _subscriber) = event_loop(1_000);
        event_loop.last_event = has_recent_events.then(Instant::now);
        let subscribe = |number: usize| ClientRequest::Command {
            request: RequestId(1),
            command: Command::Subscribe { name: number.to_string().into(), filter: Filter::always() },
        };
        let permit = Arc::new(tokio::sync::Semaphore::new(1)).try_acquire_owned().unwrap();
        let requests = (0..Broker::PREFETCH_BATCH).map(subscribe).collect();
        event_loop.on_traffic(Traffic::Requests { client: SUBSCRIBER, requests, permit });
        assert_eq!(event_loop.inserter.0.is_some(), !has_recent_events);
    }
}

#[test]
fn prefetched_events_are_handled_or_left_in_the_batch() {
    let (mut event_loop, subscriber) = event_loop(1_000);
    let mut inputs = (0..100).map(|number| publication(PUBLISHER, number));
    event_loop.handle_prefetched(inputs.by_ref(), Instant::now());
    assert_eq!(
        (subscriber.outbox.counts().waiting, inputs.len()),
        (Broker::PREFETCH_BATCH, 100 - Broker::PREFETCH_BATCH)
    );
    event_loop.handle_prefetched(inputs, Instant::now() + Duration::from_secs(3_600));
    assert_eq!(subscriber.outbox.counts().waiting, 100);
}

fn add_subscriber(event_loop: &mut EventLoop, filter: &str) {
    let (client, outbox) = (ClientId(3), Outbox::new(SlowSubscriber::DropOldest, 1_000, usize::MAX));
    let entry = ClientEntry::new(client, outbox, String::new(), String::new());
    event_loop.on_control(ControlInput::ClientConnected(Arc::new(entry)));
    let command = Command::Subscribe { name: "other".into(), filter: filter.parse().unwrap() };
    event_loop.handle(Input::Command { client, request: RequestId(1), command });
}

/// The events that a client's writer can send now, and `None` for each other frame.
fn written(entry: &ClientEntry) -> Vec<Option<bytes::Bytes>> {
    let mut frames = enroute_wire::FrameReader::new(enroute_wire::Traffic::ToClient);
    while let Some(Ok(Some(batch))) = entry.outbox.take().now_or_never() {
        frames.push(&batch.replies);
        frames.push(&batch.deliveries);
    }
    let event = |frame| match enroute_wire::ServerFrame::decode(frame).unwrap() {
        enroute_wire::ServerFrame::Delivery(delivery) => Some(delivery.event),
        _ => None,
    };
    std::iter::from_fn(|| frames.next_frame().unwrap()).map(event).collect()
}

#[test]
fn other_recipients_change_neither_the_order_nor_the_effect_of_a_policy() {
    use SlowSubscriber::{Disconnect, DropNewest, DropOldest, PushBack};
    for policy in [DropOldest, DropNewest, Disconnect, PushBack] {
        let observe = |other_filter| {
            let (mut event_loop, subscriber) = event_loop_with(12, policy, "TRUE");
            add_subscriber(&mut event_loop, other_filter);
            [3, 12, 7, 13, 30, 5].map(|count| {
                let blocks = |number| {
                    event_loop.handle(publication(PUBLISHER, number));
                    (event_loop.backpressure.take().is_some(), event_loop.nearly_full.take().is_some())
                };
                let blocked: Vec<_> = (0..count).map(blocks).collect();
                event_loop.flush_fan_out(false);
                (blocked, subscriber.outbox.counts(), written(&subscriber))
            })
        };
        let alone = observe("n < 0");
        for other_filter in ["TRUE", "n > 3", "n < 4 OR n > 5"] {
            assert_eq!(observe(other_filter), alone, "{policy:?} beside {other_filter}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn collected_deliveries_wait_for_an_idle_loop_their_age_a_reply_or_a_full_write() {
    let (mut event_loop, subscriber) = event_loop(100_000);
    add_subscriber(&mut event_loop, "TRUE");
    let waiting = || subscriber.outbox.counts().waiting;
    let publish = |event_loop: &mut EventLoop, count| {
        for number in 0..count {
            event_loop.handle(publication(PUBLISHER, number));
            event_loop.flush_fan_out(true);
        }
        waiting()
    };
    assert_eq!(publish(&mut event_loop, 5), 1, "the first delivery asks for the room");
    event_loop.flush_fan_out(false);
    assert_eq!(publish(&mut event_loop, 5), 5);
    tokio::time::advance(fan_out::MAX_AGE).await;
    assert_eq!(publish(&mut event_loop, 5), 11);
    let command = Command::Unsubscribe { name: "unknown".into() };
    event_loop.handle(Input::Command { client: SUBSCRIBER, request: RequestId(2), command });
    assert_eq!(waiting(), 15);
    assert!((500..1_500).contains(&publish(&mut event_loop, 1_500)));
    let (control, traffic) = (mpsc::channel(1).1, mpsc::channel(1).1);
    event_loop.close_all(control, traffic).await;
    assert_eq!(waiting(), 1_515);
}

#[tokio::test(start_paused = true)]
async fn a_publisher_waits_while_the_disk_is_behind_with_its_matches() {
    let ((mut event_loop, subscriber), (log, mut disk)) = (event_loop(1_000), mpsc::unbounded_channel());
    event_loop.log = Some(log);
    event_loop.handle(Input::Recovered(Recovered::default()));
    event_loop.handle(Input::LogFormat(LOG_FORMAT));
    let filters: Vec<_> = (0..1_000).map(|n| NamedFilter::new(format!("{n:0250}"), Filter::always())).collect();
    let command = Command::FilterSet { name: "alerts".into(), command: SetCommand::Put(filters.into()).into() };
    event_loop.handle(Input::Command { client: PUBLISHER, request: RequestId(1), command });
    let publish = |event_loop: &mut EventLoop, count| {
        let (purpose, event) = (Purpose::Event(Mode::Durable), Event::builder().build().unwrap());
        let request = |n| ClientRequest::Publish { request: RequestId(n), purpose, event: event.clone() };
        let permit = Arc::new(tokio::sync::Semaphore::new(1)).try_acquire_owned().unwrap();
        event_loop.on_traffic(Traffic::Requests {
            client: PUBLISHER,
            requests: (0..count).map(request).collect(),
            permit,
        });
    };
    publish(&mut event_loop, 800);
    while !event_loop.interrupted.is_empty() {
        take_turns(&mut event_loop, 800);
        let (mut upto, mut bytes) = (Default::default(), 0);
        while let Ok(LogRequest::Append { at, entry }) = disk.try_recv() {
            (upto, bytes) = (at, bytes + entry.len());
        }
        assert!((1..12 << 20).contains(&bytes), "{bytes}");
        event_loop.on_control(ControlInput::Storage(Input::Stored { upto, is_full: false }));
    }
    event_loop.flush_fan_out(false);
    assert_eq!(subscriber.outbox.counts().waiting, 800);

    publish(&mut event_loop, 80);
    for is_waiting in [true, false] {
        take_turns(&mut event_loop, 80);
        assert_eq!(event_loop.interrupted.len(), usize::from(is_waiting));
        tokio::time::advance(DISK_TIMEOUT).await;
    }
}

/// A broker with the room for durable events that the lowest `memory_limit` leaves, and a disk that commits on demand.
struct SlowDisk {
    event_loop: EventLoop,
    subscriber: Arc<ClientEntry>,
    appended: mpsc::UnboundedReceiver<LogRequest>,
}

impl SlowDisk {
    const STREAM_BYTES: usize = 4 << 20;
    const DURABLE: Purpose = Purpose::Event(Mode::Durable);

    fn new() -> SlowDisk {
        let core = Config { stream_bytes: SlowDisk::STREAM_BYTES, ..Config::default() };
        let (mut event_loop, subscriber) = event_loop_of(core, 1_000, SlowSubscriber::Disconnect, "TRUE");
        let (log, appended) = mpsc::unbounded_channel();
        event_loop.log = Some(log);
        event_loop.handle(Input::Recovered(Recovered::default()));
        event_loop.handle(Input::LogFormat(LOG_FORMAT));
        SlowDisk { event_loop, subscriber, appended }
    }

    /// A broker at which the publisher's batch of 8 MB waits.
    fn behind() -> SlowDisk {
        let mut broker = SlowDisk::new();
        broker.publish(PUBLISHER, SlowDisk::DURABLE, 8, 1_000_000);
        assert_eq!(broker.waiting_sources(), 1);
        broker
    }

    fn publish(&mut self, client: ClientId, purpose: Purpose, count: usize, bytes: usize) {
        let event = Event::builder().payload(vec![0; bytes]).build().unwrap();
        let request = |n| ClientRequest::Publish { request: RequestId(n), purpose, event: event.clone() };
        let requests = (1..=count as u64).map(request).collect();
        self.event_loop.on_traffic(Traffic::Requests { client, requests, permit: new_permit() });
    }

    /// The number of sources that cannot finish their batches.
    fn waiting_sources(&mut self) -> usize {
        take_turns(&mut self.event_loop, 1_000);
        self.event_loop.interrupted.len()
    }

    /// Commits all that has been appended, and returns its size.
    fn commit(&mut self) -> usize {
        let mut upto = self.event_loop.stored;
        let mut bytes = 0;
        while let Ok(LogRequest::Append { at, entry }) = self.appended.try_recv() {
            upto = at;
            bytes += entry.len();
        }
        self.event_loop.on_control(ControlInput::Storage(Input::Stored { upto, is_full: false }));
        bytes
    }

    fn delivered(&mut self) -> usize {
        self.event_loop.flush_fan_out(false);
        self.subscriber.outbox.counts().waiting
    }
}

fn new_permit() -> OwnedSemaphorePermit {
    Arc::new(tokio::sync::Semaphore::new(1)).try_acquire_owned().unwrap()
}

#[tokio::test(start_paused = true)]
async fn a_durable_publisher_waits_for_a_slow_disk_and_loses_nothing() {
    for (count, bytes) in [(600, 20_000), (12, 1_000_000)] {
        let mut broker = SlowDisk::new();
        broker.publish(PUBLISHER, SlowDisk::DURABLE, count, bytes);
        while broker.waiting_sources() > 0 {
            // Each commit renews the timeout.
            tokio::time::advance(DISK_TIMEOUT * 9 / 10).await;
            assert_eq!(broker.waiting_sources(), 1);
            assert!((SlowDisk::STREAM_BYTES / 5..SlowDisk::STREAM_BYTES / 2).contains(&broker.commit()));
        }
        broker.commit();
        assert_eq!(broker.delivered(), count);
    }
}

#[tokio::test(start_paused = true)]
async fn a_durable_publisher_waits_for_other_events_only_if_they_fill_the_room() {
    for (others, waiting) in [(2, 0), (4, 1)] {
        let mut broker = SlowDisk::new();
        let command = Command::SubscribeDurably { name: "stored".into(), filter: Filter::always(), shared: None };
        broker.event_loop.handle(Input::Command { client: PUBLISHER, request: RequestId(1), command });
        broker.commit();
        broker.publish(PUBLISHER, Purpose::default(), others, 1_000_000);
        broker.publish(PUBLISHER, SlowDisk::DURABLE, 1, 1_000_000);
        assert_eq!(broker.waiting_sources(), waiting);
        broker.commit();
        assert_eq!(broker.waiting_sources(), 0);
        broker.commit();
        assert_eq!(broker.delivered(), others + 1);
    }
}

#[tokio::test(start_paused = true)]
async fn commits_that_leave_no_room_do_not_prolong_the_wait() {
    let mut broker = SlowDisk::new();
    let command = Command::SubscribeDurably { name: "stored".into(), filter: Filter::always(), shared: None };
    broker.event_loop.handle(Input::Command { client: PUBLISHER, request: RequestId(1), command });
    broker.commit();
    broker.publish(PUBLISHER, Purpose::default(), 1, 100);
    broker.publish(PUBLISHER, Purpose::default(), 4, 1_000_000);
    broker.publish(PUBLISHER, SlowDisk::DURABLE, 1, 100);
    assert_eq!(broker.waiting_sources(), 1);

    tokio::time::advance(DISK_TIMEOUT / 2).await;
    let Ok(LogRequest::Append { at, .. }) = broker.appended.try_recv() else { panic!("nothing was appended") };
    broker.event_loop.on_control(ControlInput::Storage(Input::Stored { upto: at, is_full: false }));
    assert_eq!(broker.waiting_sources(), 1);
    tokio::time::advance(DISK_TIMEOUT / 2).await;
    assert_eq!(broker.waiting_sources(), 0);
    broker.commit();
    assert_eq!(broker.delivered(), 6);
}

#[tokio::test(start_paused = true)]
async fn a_stop_neither_refuses_nor_overtakes_the_events_that_wait_for_the_disk() {
    for has_ended in [false, true] {
        let mut broker = SlowDisk::new();
        broker.subscriber.outbox.take().now_or_never().expect("the subscription is confirmed").unwrap();
        broker.publish(SUBSCRIBER, SlowDisk::DURABLE, 8, 1_000_000);
        broker.publish(SUBSCRIBER, SlowDisk::DURABLE, 1, 100);
        if has_ended {
            broker.event_loop.on_traffic(Traffic::ClientEnded(SUBSCRIBER));
        }
        broker.event_loop.finish_all();
        assert!(broker.event_loop.interrupted.is_empty());
        assert_eq!(broker.event_loop.clients.contains_key(&SUBSCRIBER), !has_ended);
        assert!(broker.subscriber.outbox.take().now_or_never().is_none(), "a request was answered");
        assert_eq!(broker.commit() / 1_000_000, 1);
        assert_eq!(broker.event_loop.broker.status().counters.published, 1);
    }
}

#[tokio::test(start_paused = true)]
async fn small_batches_pass_a_bulk_publisher_until_they_have_filled_the_reserve() {
    let mut broker = SlowDisk::new();
    broker.publish(PUBLISHER, SlowDisk::DURABLE, 100, 20_000);
    assert_eq!(broker.waiting_sources(), 1);
    for waiting in [1, 2] {
        for _ in 0..100 {
            broker.publish(SUBSCRIBER, SlowDisk::DURABLE, 1, 1_000);
        }
        assert_eq!(broker.waiting_sources(), waiting);
    }
}

#[tokio::test(start_paused = true)]
async fn only_the_events_that_need_the_disk_wait_for_it() {
    let mut broker = SlowDisk::behind();
    broker.publish(SUBSCRIBER, Purpose::default(), 20, 10);
    assert_eq!((broker.waiting_sources(), broker.delivered()), (1, 20));

    for (event, waiting) in [(None, 1), (Some(Event::builder().build().unwrap()), 2)] {
        let mut change = SessionChange::default();
        change.publish = event;
        let command = Command::Session { handle: 1, command: SessionCommand::Update(change).into() };
        let request = SoleCommand { request: RequestId(2), command, readable: None, unless_set: None }.into();
        broker.event_loop.on_traffic(Traffic::Command { client: SUBSCRIBER, request, permit: new_permit() });
        assert_eq!(broker.waiting_sources(), waiting);
    }
}

#[tokio::test(start_paused = true)]
async fn no_publisher_waits_for_a_disk_that_has_stalled_has_failed_or_is_full() {
    let mut stalled = SlowDisk::behind();
    tokio::time::advance(DISK_TIMEOUT).await;
    assert_eq!(stalled.waiting_sources(), 0);
    stalled.commit();
    assert_eq!(stalled.delivered(), 4);

    let mut failed = SlowDisk::behind();
    failed.event_loop.on_control(ControlInput::Storage(Input::StorageFailed { reason: "no disk".into() }));
    assert_eq!(failed.waiting_sources(), 0);

    let mut nearly_full = SlowDisk::behind();
    nearly_full.event_loop.on_control(ControlInput::Storage(Input::DiskRoom { bytes: 0 }));
    assert_eq!(nearly_full.waiting_sources(), 0);

    let mut full = SlowDisk::behind();
    full.event_loop.context.problems.is_disk_full.store(true, Ordering::Relaxed);
    assert_eq!(full.waiting_sources(), 0);
}
