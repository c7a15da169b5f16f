use super::*;
use crate::BrokerId;

const SHARE: usize = 1 << 20;
const EVENT_BYTES: usize = 1_000;

fn limited() -> ReaderMemory {
    let mut memory = ReaderMemory::default();
    memory.configure(Some(SHARE));
    memory
}

fn reader(number: u64) -> ReaderId {
    ReaderId::Consumer(ClientId(number), "jobs".into())
}

fn delivery(sequence: u64, content: u8) -> Delivery {
    let id = EventId { origin: BrokerId(1), incarnation: 1, sequence };
    Delivery { id, event: vec![content; EVENT_BYTES].into(), subscriptions: [].into() }
}

/// Gives a reader events of its own until it has to stop reading.
fn fill(memory: &mut ReaderMemory, number: u64) -> Vec<DeliveryToken> {
    let mut tokens = Vec::new();
    loop {
        let mut delivery = delivery(number << 32 | tokens.len() as u64, 0);
        let (token, room) = memory.count(reader(number), &mut delivery).unwrap();
        tokens.push(token);
        if room != Room::Open {
            return tokens;
        }
    }
}

#[test]
fn stalled_readers_stay_within_the_share_and_leave_each_further_one_its_minimum() {
    let mut memory = limited();
    let held: Vec<_> = (0..100).map(|number| fill(&mut memory, number)).collect();
    let delivery_bytes = EVENT_BYTES + DELIVERY_BYTES;
    assert_eq!(held[0].len(), (SHARE / 9).div_ceil(delivery_bytes));
    assert_eq!(held[99].len(), MIN_PORTION.div_ceil(delivery_bytes));
    assert!(memory.used() < SHARE + 100 * MIN_PORTION, "{}", memory.used());

    assert_eq!(memory.free(held.concat()), Vec::from_iter((0..100).map(reader)));
    assert_eq!((memory.used(), memory.readers.len(), memory.copies.len()), (0, 0, 0));
}

#[test]
fn a_reader_continues_before_its_driver_can_hold_the_rest_back() {
    let mut memory = limited();
    let _others = memory.charge(SHARE);
    let mut tokens = fill(&mut memory, 0);
    let unreported = tokens.split_off(tokens.len() - DeliveryToken::MAX_UNREPORTED_BYTES / tokens[0].bytes());
    assert_eq!(memory.free(tokens), [reader(0)]);
    assert_eq!(memory.free(unreported), []);
}

#[test]
fn a_shared_event_counts_once_and_another_with_its_id_keeps_its_content() {
    let mut memory = limited();
    let mut deliveries = [delivery(1, 7), delivery(1, 7), delivery(1, 8)];
    for (number, delivery) in (0..).zip(&mut deliveries) {
        memory.count(reader(number), delivery);
    }
    assert_eq!(memory.used(), EVENT_BYTES + 3 * DELIVERY_BYTES);
    assert_eq!(deliveries[0].event.as_ptr(), deliveries[1].event.as_ptr());
    assert_eq!(deliveries[2].event[0], 8);
}

#[test]
fn an_event_in_a_queue_of_the_core_counts_until_it_is_dropped() {
    let mut memory = limited();
    let Delivery { id, event, .. } = delivery(1, 7);
    let (held, _) = memory.hold(ReaderId::Responses, id, &event).unwrap();
    let queued = Bytes::from_owner(held);
    assert!(queued == event && !memory.has_released());
    drop(queued);
    let tokens = memory.take_released();
    memory.free(tokens);
    assert_eq!((memory.used(), memory.has_released()), (0, false));
}
