use super::*;
use enroute_broker::{BrokerId, EventId, Receipt};
use enroute_wire::{FrameReader, Traffic};
use futures::FutureExt;
use tokio::sync::Semaphore;

fn delivery(sequence: u64) -> Delivery {
    let id = EventId { origin: BrokerId(1), incarnation: 1, sequence };
    Delivery { id, event: vec![0; 100].into(), subscriptions: [].into() }
}

#[test]
fn events_that_must_not_be_dropped_count_as_delivered_too() {
    let outbox = Outbox::new(2, SlowSubscriber::DropOldest, 2, 1 << 20);
    let (at, age) = (EventId { origin: BrokerId(1), incarnation: 1, sequence: 1 }.into(), Duration::ZERO);
    outbox.send(ServerFrame::DurableDelivery { at, delivery: delivery(1), durable: true, age, tries: 0 });
    assert_eq!(outbox.deliver(&delivery(2)).put, Put::Done);
    outbox.add_credit(1);
    outbox.take().now_or_never().unwrap().unwrap().unwrap();
    assert_eq!(outbox.counts().delivered, 2);
}

#[test]
fn a_long_answer_holds_back_the_next_until_it_leaves() {
    let (outbox, one) = (Outbox::new(1, SlowSubscriber::DropOldest, 2, 1 << 20), Arc::new(Semaphore::new(1)));
    let permit = Arc::clone(&one).try_acquire_owned().unwrap();
    let status = ServerFrame::Status { request: enroute_broker::RequestId(1), json: "{}".into() };
    outbox.answer_holding(status, permit);
    assert_eq!(one.available_permits(), 0);
    assert_eq!(outbox.take().now_or_never().unwrap().unwrap().unwrap().answered, 1);
    assert_eq!(one.available_permits(), 1);
}

/// Fills an outbox of two with deliveries 1 to 5.
fn filled(policy: SlowSubscriber) -> (Outbox, Vec<Put>) {
    let outbox = Outbox::new(1, policy, 2, usize::MAX);
    let puts = (1..=5).map(|sequence| outbox.deliver(&delivery(sequence)).put).collect();
    (outbox, puts)
}

fn sent(outbox: &Outbox) -> Vec<ServerFrame> {
    let mut frames = FrameReader::new(Traffic::ToClient);
    while let Some(Ok(Some(batch))) = outbox.take().now_or_never() {
        frames.push(&batch.answers);
        frames.push(&batch.deliveries);
    }
    std::iter::from_fn(|| frames.next_frame().unwrap()).map(|frame| ServerFrame::decode(frame).unwrap()).collect()
}

fn sequences(frames: &[ServerFrame]) -> Vec<u64> {
    let sequence = |frame: &ServerFrame| match frame {
        ServerFrame::Delivery(delivery) => delivery.id.sequence,
        _ => 0,
    };
    frames.iter().map(sequence).collect()
}

#[test]
fn policies_differ_in_what_is_lost() {
    let (outbox, puts) = filled(SlowSubscriber::DropOldest);
    outbox.add_credit(9);
    assert_eq!((sequences(&sent(&outbox)), outbox.counts().dropped), (vec![4, 5], 3));
    assert_eq!(puts, [Put::Done; 5]);

    let (outbox, puts) = filled(SlowSubscriber::DropNewest);
    outbox.add_credit(9);
    assert_eq!((sequences(&sent(&outbox)), outbox.counts().dropped), (vec![1, 2], 3));
    assert_eq!(puts, [Put::Done; 5]);

    let (outbox, puts) = filled(SlowSubscriber::Disconnect);
    outbox.add_credit(9);
    assert_eq!(sent(&outbox), [ServerFrame::Goodbye(Goodbye::TooSlow)]);
    assert_eq!((puts[2], outbox.counts().dropped), (Put::CutOff, 3));

    let (outbox, puts) = filled(SlowSubscriber::PushBack);
    outbox.add_credit(9);
    assert_eq!((sequences(&sent(&outbox)), outbox.counts().dropped), (vec![1, 2, 3, 4], 1));
    assert_eq!(puts, [Put::Done, Put::Done, Put::PushBack, Put::Brim, Put::PushBack]);
}

#[test]
fn who_pushes_back_for_too_long_loses_the_oldest_until_it_has_caught_up() {
    let (outbox, _) = filled(SlowSubscriber::PushBack);
    outbox.state.lock().pushing_back = Instant::now().checked_sub(PATIENCE);
    assert_eq!([6, 7].map(|sequence| outbox.deliver(&delivery(sequence)).put), [Put::Done; 2]);
    outbox.add_credit(9);
    assert_eq!(sequences(&sent(&outbox)).last_chunk(), Some(&[6, 7]));
    let puts = [8, 9, 10].map(|sequence| outbox.deliver(&delivery(sequence)).put);
    assert_eq!(puts, [Put::Done, Put::Done, Put::PushBack], "it has caught up");
}

#[test]
fn when_too_much_waits_for_all_no_queue_grows() {
    let all = Arc::new(AtomicUsize::new(0));
    let outbox = Outbox::new(1, SlowSubscriber::DropOldest, usize::MAX, 1 << 20).among(&all);
    let deliver = |count: u64| {
        for sequence in 0..count {
            let _ = outbox.deliver(&delivery(sequence));
        }
    };
    deliver(2_000);
    let waiting = outbox.counts().waiting_bytes;
    assert!(all.load(Ordering::Relaxed) > waiting - LITTLE, "{waiting}");
    all.fetch_add(ALL_WAITING, Ordering::Relaxed);
    deliver(2_000);
    let counts = outbox.counts();
    assert!(counts.waiting_bytes <= waiting && counts.waiting_bytes > waiting / 2 && counts.dropped > 1_900);
    outbox.close();
    assert_eq!(all.load(Ordering::Relaxed), ALL_WAITING, "what is gone does not count");
}

#[test]
fn when_too_much_waits_for_all_writers_are_woken_for_less() {
    let outbox = Outbox::new(1, SlowSubscriber::DropNewest, usize::MAX, 1 << 20);
    outbox.all.store(ALL_WAITING, Ordering::Relaxed);
    outbox.add_credit(1_000);
    assert!((1..1_000).any(|sequence| outbox.deliver(&delivery(sequence)).wakes == Wakes::AtOnce));
    let counts = outbox.counts();
    assert!(counts.dropped == 0 && counts.waiting_bytes.abs_diff(LITTLE / 2) < 200, "{counts:?}");
}

#[test]
fn a_delivery_takes_as_many_bytes_as_are_reckoned() {
    let delivery = Delivery { subscriptions: ["all".into(), "cheap".into()].into(), ..delivery(1) };
    let outbox = Outbox::new(1, SlowSubscriber::DropOldest, 2, usize::MAX);
    assert_eq!(outbox.deliver(&delivery).put, Put::Done);
    assert_eq!(outbox.counts().waiting_bytes, frame_size(&delivery));
}

#[test]
fn answers_pass_deliveries_without_credit() {
    let (outbox, _) = filled(SlowSubscriber::DropOldest);
    assert!(outbox.reply(RequestId(1), Reply::Withdrawn));
    assert_eq!(sent(&outbox), [ServerFrame::Reply { request: RequestId(1), reply: Reply::Withdrawn }]);
    outbox.add_credit(1);
    assert_eq!(sequences(&sent(&outbox)), [4]);
    assert_eq!(outbox.counts().waiting, 1);
}

#[test]
fn what_waits_already_wakes_nobody_again() {
    let outbox = Outbox::new(1, SlowSubscriber::PushBack, 4, usize::MAX);
    let wakes = |sequence| outbox.deliver(&delivery(sequence)).wakes;
    assert_eq!(wakes(1), Wakes::Nobody, "a client without credit is woken by new credit");
    outbox.add_credit(3);
    assert_eq!(sequences(&sent(&outbox)), [1]);
    assert_eq!([2, 3].map(wakes), [Wakes::WithBatch, Wakes::Nobody]);
    assert_eq!(sequences(&sent(&outbox)), [2, 3]);
    assert_eq!(wakes(4), Wakes::Nobody, "the credit is used up");
}

#[test]
fn receipts_that_continue_each_other_are_one_answer() {
    let outbox = Outbox::new(1, SlowSubscriber::DropOldest, 2, 1 << 20);
    let receipt = |sequence, destinations| Receipt { id: delivery(sequence).id, destinations, complete: true };
    let published = [(1, 1, 11, 0), (2, 2, 12, 0), (4, 1, 14, 7), (5, 1, 15, 7), (6, 1, 17, 7), (8, 1, 18, 7)];
    let wakes = published.map(|(request, count, sequence, destinations)| {
        let mut receipts = Receipts::one(RequestId(request), receipt(sequence, destinations));
        receipts.count = count;
        outbox.give_receipts(receipts)
    });
    assert_eq!(wakes, [true, false, false, false, false, false]);
    let batch = outbox.take().now_or_never().unwrap().unwrap().unwrap();
    assert_eq!(batch.answered, 7);
    let mut frames = FrameReader::new(Traffic::ToClient);
    frames.push(&batch.answers);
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
fn a_client_hears_once_how_much_it_has_lost_if_it_understands_that() {
    for (version, expected) in [(1, vec![]), (2, vec![ServerFrame::Lost { events: 3 }])] {
        let outbox = Outbox::new(version, SlowSubscriber::DropOldest, 2, usize::MAX);
        assert!((1..=5).all(|sequence| outbox.deliver(&delivery(sequence)).put == Put::Done));
        assert_eq!(sent(&outbox), expected, "without credit");
        assert_eq!(sent(&outbox), []);
    }
}

#[test]
fn events_that_would_end_the_session_are_withheld_and_counted() {
    let names = (0..257).map(|number| format!("a{number}"));
    let wide = names.fold(enroute_filter::Event::builder(), |event, name| event.attribute(name, 1));
    let wide = Delivery { event: wide.build().unwrap().as_bytes().clone(), ..delivery(1) };
    for (version, taken) in [(1, 0), (2, 1)] {
        let outbox = Outbox::new(version, SlowSubscriber::DropOldest, 2, usize::MAX);
        assert_eq!(outbox.deliver(&wide).put, Put::Done);
        assert_eq!((outbox.counts().waiting, outbox.counts().dropped), (taken, 1 - taken as u64));
    }
}

#[test]
fn last_words_come_last() {
    let (outbox, _) = filled(SlowSubscriber::DropNewest);
    outbox.add_credit(1);
    outbox.finish(Goodbye::ShuttingDown);
    assert_eq!(outbox.deliver(&delivery(9)), Queued { put: Put::Done, wakes: Wakes::Nobody });
    let frames = sent(&outbox);
    assert_eq!(sequences(&frames), [1, 0]);
    assert_eq!(frames[1], ServerFrame::Goodbye(Goodbye::ShuttingDown));
    assert!(outbox.take().now_or_never().unwrap().unwrap().is_none());
}
