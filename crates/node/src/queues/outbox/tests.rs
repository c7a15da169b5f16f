use super::*;
use enroute_client_core::consumer::PublishTime;
use enroute_client_core::in_process::Durable;
use enroute_types::{BrokerId, EventId, Receipt, Time};
use enroute_wire::{FrameReader, Traffic};
use futures::FutureExt;
use tokio::sync::Semaphore;

fn delivery(sequence: u64) -> Delivery {
    let id = EventId { origin: BrokerId(1), incarnation: 1, sequence };
    Delivery { id, event: vec![0; 100].into(), subscriptions: [].into() }
}

#[test]
fn events_that_must_not_be_dropped_count_as_delivered_too() {
    let outbox = Outbox::new(SlowSubscriber::DropOldest, 2, 1 << 20);
    let (at, age) = (EventId { origin: BrokerId(1), incarnation: 1, sequence: 1 }.into(), Duration::ZERO);
    outbox.send(ServerFrame::DurableDelivery { at, delivery: delivery(1), durable: true, age, tries: 0 });
    assert_eq!(outbox.deliver(&delivery(2)).outcome, PushOutcome::Done);
    outbox.add_credit(1);
    outbox.take().now_or_never().unwrap().unwrap().unwrap();
    assert_eq!(outbox.counts().delivered, 2);
}

#[test]
fn a_large_reply_holds_its_permit_until_it_is_taken() {
    let (outbox, one) = (Outbox::new(SlowSubscriber::DropOldest, 2, 1 << 20), Arc::new(Semaphore::new(1)));
    let permit = Arc::clone(&one).try_acquire_owned().unwrap();
    let status = ServerFrame::Status { request: enroute_types::RequestId(1), json: "{}".into() };
    outbox.push_with_permit(status, permit);
    assert_eq!(one.available_permits(), 0);
    assert_eq!(outbox.take().now_or_never().unwrap().unwrap().unwrap().answered, 1);
    assert_eq!(one.available_permits(), 1);
}

/// Queues deliveries 1 to 5 in an outbox that holds two.
fn filled(policy: SlowSubscriber) -> (Outbox, Vec<PushOutcome>) {
    let outbox = Outbox::new(policy, 2, usize::MAX);
    let outcomes = (1..=5).map(|sequence| outbox.deliver(&delivery(sequence)).outcome).collect();
    (outbox, outcomes)
}

fn sent(outbox: &Outbox) -> Vec<ServerFrame> {
    let mut frames = FrameReader::new(Traffic::ToClient);
    while let Some(Ok(Some(batch))) = outbox.take().now_or_never() {
        frames.push(&batch.replies);
        frames.push(&batch.deliveries);
    }
    std::iter::from_fn(|| frames.next_frame().unwrap()).map(|frame| ServerFrame::decode(frame).unwrap()).collect()
}

/// The sequence numbers of the deliveries, and 0 for any other frame except a report of drops.
fn sequences(frames: &[ServerFrame]) -> Vec<u64> {
    let sequence = |frame: &ServerFrame| match frame {
        ServerFrame::Delivery(delivery) => Some(delivery.id.sequence),
        ServerFrame::Lost { .. } => None,
        _ => Some(0),
    };
    frames.iter().filter_map(sequence).collect()
}

#[test]
fn each_policy_drops_different_events() {
    let (outbox, outcomes) = filled(SlowSubscriber::DropOldest);
    outbox.add_credit(9);
    assert_eq!((sequences(&sent(&outbox)), outbox.counts().dropped), (vec![4, 5], 3));
    assert_eq!(outcomes, [PushOutcome::Done; 5]);

    let (outbox, outcomes) = filled(SlowSubscriber::DropNewest);
    outbox.add_credit(9);
    assert_eq!((sequences(&sent(&outbox)), outbox.counts().dropped), (vec![1, 2], 3));
    assert_eq!(outcomes, [PushOutcome::Done; 5]);

    let (outbox, outcomes) = filled(SlowSubscriber::Disconnect);
    outbox.add_credit(9);
    assert_eq!(sent(&outbox), [ServerFrame::Goodbye(Goodbye::TooSlow)]);
    assert_eq!((outcomes[2], outbox.counts().dropped), (PushOutcome::Disconnect, 3));

    let (outbox, outcomes) = filled(SlowSubscriber::PushBack);
    outbox.add_credit(9);
    assert_eq!((sequences(&sent(&outbox)), outbox.counts().dropped), (vec![1, 2, 3, 4], 1));
    assert_eq!(
        outcomes,
        [PushOutcome::Done, PushOutcome::Done, PushOutcome::PushBack, PushOutcome::NearlyFull, PushOutcome::PushBack]
    );
}

#[test]
fn a_client_that_blocks_too_long_loses_its_oldest_events() {
    let (outbox, _) = filled(SlowSubscriber::PushBack);
    outbox.state.lock().backpressure = Instant::now().checked_sub(MAX_BLOCK_TIME);
    assert_eq!([6, 7].map(|sequence| outbox.deliver(&delivery(sequence)).outcome), [PushOutcome::Done; 2]);
    outbox.add_credit(9);
    assert_eq!(sequences(&sent(&outbox)).last_chunk(), Some(&[6, 7]));
    let outcomes = [8, 9, 10].map(|sequence| outbox.deliver(&delivery(sequence)).outcome);
    assert_eq!(outcomes, [PushOutcome::Done, PushOutcome::Done, PushOutcome::PushBack], "it has caught up");
}

const MIB: usize = 1 << 20;

/// Outboxes of 1 MiB each, with 3 MiB for all.
fn with_budget<const N: usize>(policy: SlowSubscriber) -> (Arc<Budget>, [Outbox; N]) {
    let budget = Arc::new(Budget::new(3 * MIB));
    let outboxes = [(); N].map(|()| Outbox::new(policy, usize::MAX, MIB).with_budget(&budget));
    (budget, outboxes)
}

fn fill(outbox: &Outbox, bytes: usize) {
    for sequence in 0..bytes / frame_size(&delivery(0)) {
        let _ = outbox.deliver(&delivery(sequence as u64));
    }
}

fn waiting_bytes(outboxes: &[Outbox]) -> usize {
    outboxes.iter().map(|it| it.counts().waiting_bytes).sum()
}

#[test]
fn the_longest_queues_make_room_for_one_within_its_share() {
    for policy in [SlowSubscriber::DropOldest, SlowSubscriber::DropNewest, SlowSubscriber::Disconnect] {
        let (budget, outboxes) = with_budget::<6>(policy);
        for (outbox, bytes) in outboxes.iter().zip([MIB, MIB, MIB, MIB, MIB, MIB / 2]) {
            fill(outbox, bytes);
            budget.review(outboxes.iter());
            assert!(waiting_bytes(&outboxes) <= 3 * MIB, "{policy:?}");
        }
        assert_eq!(outboxes[5].counts().dropped, 0, "{policy:?}");
        assert!(waiting_bytes(&outboxes) > 2 * MIB, "{policy:?} drops more than it must");
        outboxes.iter().for_each(Outbox::close);
        budget.review(outboxes.iter());
        assert!(!budget.needs_review());
    }
}

#[test]
fn a_shared_event_counts_once() {
    let (budget, outboxes) = with_budget::<20>(SlowSubscriber::DropOldest);
    let event = Event::builder().payload(vec![0; 10_000]).build().unwrap();
    for sequence in 0..100 {
        let event = share(delivery(sequence).id, &event);
        for outbox in &outboxes {
            let _ = outbox.deliver_shared(shared_delivery(event.clone(), MatchedSubscriptions::Names([].into())));
        }
        budget.review(outboxes.iter());
    }
    assert_eq!(outboxes.map(|it| it.counts().waiting), [100; 20]);
}

#[test]
fn a_blocking_client_above_the_ceiling_keeps_its_events_while_it_may_block() {
    let (budget, outboxes) = with_budget::<5>(SlowSubscriber::PushBack);
    for outbox in &outboxes {
        fill(outbox, MIB * 9 / 10);
    }
    budget.review(outboxes.iter());
    assert_eq!(outboxes[0].deliver(&delivery(0)).outcome, PushOutcome::PushBack);
    outboxes[1].state.lock().backpressure = Instant::now().checked_sub(MAX_BLOCK_TIME);
    budget.review(outboxes.iter());
    assert_eq!(outboxes.map(|it| it.counts().dropped > 0), [false, true, false, false, false]);
}

#[test]
fn writers_are_woken_earlier_under_a_ceiling() {
    let (budget, [outbox, stalled @ ..]) = with_budget::<7>(SlowSubscriber::DropNewest);
    for other in &stalled {
        fill(other, MIB);
    }
    assert!(budget.needs_review());
    budget.review(stalled.iter());
    outbox.add_credit(1_000);
    assert!((1..10_000).any(|sequence| outbox.deliver(&delivery(sequence)).wake_up == WakeUp::Immediately));
    let counts = outbox.counts();
    assert!(counts.dropped == 0 && counts.waiting_bytes.abs_diff(MIB / 4) < 200, "{counts:?}");
}

#[test]
fn the_estimated_frame_size_is_exact() {
    let delivery = Delivery { subscriptions: ["all".into(), "cheap".into()].into(), ..delivery(1) };
    let outbox = Outbox::new(SlowSubscriber::DropOldest, 2, usize::MAX);
    assert_eq!(outbox.deliver(&delivery).outcome, PushOutcome::Done);
    assert_eq!(outbox.counts().waiting_bytes, frame_size(&delivery));
}

#[test]
fn replies_overtake_deliveries_without_credit() {
    let (outbox, _) = filled(SlowSubscriber::DropOldest);
    assert!(outbox.reply(RequestId(1), Reply::Withdrawn));
    let reply = ServerFrame::Reply { request: RequestId(1), reply: Reply::Withdrawn };
    assert_eq!(sent(&outbox), [reply, ServerFrame::Lost { events: 3 }]);
    outbox.add_credit(1);
    assert_eq!(sequences(&sent(&outbox)), [4]);
    assert_eq!(outbox.counts().waiting, 1);
}

#[test]
fn a_writer_is_not_woken_needlessly() {
    let outbox = Outbox::new(SlowSubscriber::PushBack, 4, usize::MAX);
    let wake_up = |sequence| outbox.deliver(&delivery(sequence)).wake_up;
    assert_eq!(wake_up(1), WakeUp::NotNeeded, "a client without credit is woken by new credit");
    outbox.add_credit(3);
    assert_eq!(sequences(&sent(&outbox)), [1]);
    assert_eq!([2, 3].map(wake_up), [WakeUp::AfterBatch, WakeUp::NotNeeded]);
    assert_eq!(sequences(&sent(&outbox)), [2, 3]);
    assert_eq!(wake_up(4), WakeUp::NotNeeded, "the credit is used up");
}

#[test]
fn consecutive_receipts_are_merged() {
    let outbox = Outbox::new(SlowSubscriber::DropOldest, 2, 1 << 20);
    let receipt = |sequence, destinations| Receipt { id: delivery(sequence).id, destinations, complete: true };
    let published = [(1, 1, 11, 0), (2, 2, 12, 0), (4, 1, 14, 7), (5, 1, 15, 7), (6, 1, 17, 7), (8, 1, 18, 7)];
    let wake_up = published.map(|(request, count, sequence, destinations)| {
        let mut receipts = Receipts::one(RequestId(request), receipt(sequence, destinations));
        receipts.count = count;
        outbox.push_receipts(receipts)
    });
    assert_eq!(wake_up, [true, false, false, false, false, false]);
    let batch = outbox.take().now_or_never().unwrap().unwrap().unwrap();
    assert_eq!(batch.answered, 7);
    let mut frames = FrameReader::new(Traffic::ToClient);
    frames.push(&batch.replies);
    let frames = std::iter::from_fn(|| frames.next_frame().unwrap());
    let frames: Vec<ServerFrame> = frames.map(|frame| ServerFrame::decode(frame).unwrap()).collect();
    let runs = [(1, 3, 11, 0), (4, 2, 14, 7), (6, 1, 17, 7), (8, 1, 18, 7)];
    assert_eq!(
        frames,
        runs.map(|(first, count, sequence, destinations)| ServerFrame::Receipts {
            first: RequestId(first),
            count,
            receipt: receipt(sequence, destinations)
        })
    );
}

#[test]
fn drops_are_reported_once() {
    let (outbox, _) = filled(SlowSubscriber::DropOldest);
    assert_eq!(sent(&outbox), [ServerFrame::Lost { events: 3 }], "without credit");
    assert_eq!(sent(&outbox), []);
}

#[test]
fn the_goodbye_comes_last() {
    let (outbox, _) = filled(SlowSubscriber::DropNewest);
    outbox.add_credit(1);
    outbox.finish(Goodbye::ShuttingDown);
    assert_eq!(outbox.deliver(&delivery(9)), Queued { outcome: PushOutcome::Done, wake_up: WakeUp::NotNeeded });
    let frames = sent(&outbox);
    assert_eq!(sequences(&frames), [1, 0]);
    assert_eq!(frames[1], ServerFrame::Goodbye(Goodbye::ShuttingDown));
    assert!(outbox.take().now_or_never().unwrap().unwrap().is_none());
}

#[test]
fn a_memory_limit_does_not_grow_with_the_queues() {
    let budget = Arc::new(Budget::fixed(MIB));
    let outboxes = [(); 2].map(|()| Outbox::new(SlowSubscriber::DropOldest, usize::MAX, MIB).with_budget(&budget));
    fill(&outboxes[0], MIB);
    fill(&outboxes[1], MIB / 4);
    budget.review(outboxes.iter());
    assert!(waiting_bytes(&outboxes) <= MIB);
    assert_eq!(outboxes.map(|it| it.counts().dropped > 0), [true, false]);
}

#[test]
fn a_consumer_is_disconnected_only_if_it_takes_nothing() {
    let outboxes = [(); 2].map(|()| Outbox::new(SlowSubscriber::DropOldest, 2, MIB));
    let (start, [stalled, slow]) = (Instant::now(), &outboxes);
    for (outbox, sequence) in outboxes.iter().flat_map(|outbox| (0..4_000).map(move |sequence| (outbox, sequence))) {
        let (delivery, age) = (delivery(sequence), Duration::ZERO);
        outbox.send(ServerFrame::DurableDelivery { at: delivery.id.into(), delivery, durable: true, age, tries: 0 });
    }
    for seconds in [0, 9, 10] {
        assert!(stalled.memory() > 400_000);
        slow.take().now_or_never().unwrap().unwrap();
        for outbox in &outboxes {
            outbox.reclaim_if_stalled(start + Duration::from_secs(seconds));
        }
    }
    assert_eq!(sent(stalled), [ServerFrame::Goodbye(Goodbye::TooSlow)]);
    assert!(slow.memory() > 0);
}

#[test]
fn a_shortage_keeps_a_stalled_queue_short_until_its_client_reads() {
    let policies = [SlowSubscriber::DropOldest, SlowSubscriber::DropOldest, SlowSubscriber::PushBack];
    let outboxes = policies.map(|policy| Outbox::new(policy, usize::MAX, 4 * MIB));
    let (start, [stalled, slow, blocking]) = (Instant::now(), &outboxes);
    let offer = |outbox: &Outbox| (0..4_000).for_each(|sequence| _ = outbox.deliver(&delivery(sequence)));
    let read_one = |outbox: &Outbox| {
        outbox.add_credit(1);
        outbox.take().now_or_never().unwrap().unwrap();
    };
    outboxes.iter().for_each(offer);
    for seconds in [0, 9, 10] {
        assert_eq!(stalled.counts().dropped, 0);
        read_one(slow);
        for outbox in &outboxes {
            outbox.reclaim_if_stalled(start + Duration::from_secs(seconds));
        }
    }
    assert_eq!(outboxes.each_ref().map(|it| it.counts().dropped > 0), [true, false, false]);
    assert!(blocking.ceiling(&blocking.state.lock()) > GUARANTEED_BYTES);
    offer(stalled);
    assert!(stalled.memory() <= GUARANTEED_BYTES);
    read_one(stalled);
    offer(stalled);
    assert!(stalled.memory() > 400_000);
}

#[test]
fn an_event_that_waits_for_many_replays_counts_once() {
    let budget = Arc::new(Budget::fixed(6 * MIB));
    let new = |()| Outbox::new(SlowSubscriber::DropOldest, usize::MAX, 64 * MIB).with_budget(&budget);
    let outboxes = [(); 4].map(new);
    // The first eight fill the replay's window.
    for sequence in 1..=12 {
        let (event, subscriptions) = (vec![sequence as u8; MIB].into(), ["1".into()].into());
        let (delivery, age) = (Delivery { event, subscriptions, ..delivery(sequence) }, Duration::ZERO);
        let frame = ServerFrame::DurableDelivery { at: delivery.id.into(), delivery, durable: false, age, tries: 0 };
        assert!(outboxes.iter().all(|outbox| outbox.deliver_replayed(frame.clone()).outcome == PushOutcome::Done));
    }
    assert!(budget.needs_review());
    budget.review(outboxes.iter());
    assert_eq!(outboxes.map(|it| (it.counts().waiting, it.counts().dropped)), [(4, 0); 4]);
}

#[tokio::test]
async fn the_age_of_a_plain_delivery_precedes_it() {
    let (event, age) = (Event::builder().build().unwrap(), Duration::from_hours(72));
    let event =
        Arc::new((delivery(1).id, event, Some(Durable { published: Some(PublishTime::ago(age)), dated: Time(0) })));
    let outbox = Outbox::new(SlowSubscriber::DropOldest, 10, 1 << 20);
    outbox.add_credit(1);
    let _ = outbox.deliver_shared(shared_delivery(event.clone(), MatchedSubscriptions::Names([].into())));
    let bytes = outbox.take().await.unwrap().unwrap().deliveries;
    let mut frames = FrameReader::with_bytes(Traffic::ToClient, bytes);
    let mut next = || frames.next_frame().unwrap().unwrap();
    assert!(enroute_wire::decode_age(&next()).unwrap().unwrap().1 >= age);
    assert!(matches!(ServerFrame::decode(next()), Ok(ServerFrame::Delivery(_))));
}
