//! A control batch encodes the data that its messages share only once.

use crate::fixtures::{decode_batch, encode_batch, part};
use enroute_types::{
    BrokerId, BrokerIncarnation, Interest, InterestPart, MAX_BATCH_MESSAGES, Payload, Routed, RoutedBody,
};
use std::sync::Arc;

/// A realistic broker: its id is a hash, and its incarnation is a start time in milliseconds.
fn incarnation(number: u64) -> BrokerIncarnation {
    let broker = BrokerId(number.wrapping_add(1).wrapping_mul(0x9e37_79b9_7f4a_7c15));
    BrokerIncarnation { broker, incarnation: 1_790_000_000_000 + number * 997 % 100_000 }
}

fn ack(source: BrokerIncarnation, destination: BrokerIncarnation) -> Routed {
    Routed { source, destination, passed: 3, body: RoutedBody::Ack { epoch: 4, received: 5 }, mac: None }
}

fn interest(destination: BrokerIncarnation, scope_version: u64, part: Arc<InterestPart>) -> Routed {
    let payload = Payload::Interest(Interest { scope_version, part });
    let body = RoutedBody::Data { epoch: 4, sequence: 5, payload };
    Routed { source: incarnation(0), destination, passed: 0, body, mac: None }
}

#[test]
fn batched_acknowledgements_take_little_more_than_their_broker_ids() {
    let messages: Vec<Routed> = (1..=1_000).map(|number| ack(incarnation(number), incarnation(0))).collect();
    let one = encode_batch(&messages[..1]).unwrap().len();
    let all = encode_batch(&messages).unwrap();
    assert!(all.len() < 1_000 * 22 && one > 38, "{} bytes, {one} for one of them alone", all.len());
    assert_eq!(decode_batch(all), Ok(messages));
}

#[test]
fn a_shared_interest_part_is_encoded_and_decoded_once() {
    let shared = part(1, 5_000, 1);
    let messages: Vec<Routed> = (1..=100).map(|number| interest(incarnation(number), number, shared.clone())).collect();
    let bytes = encode_batch(&messages).unwrap();
    assert!(bytes.len() < 5_000 + 100 * 25 + 100, "{}", bytes.len());
    let read = decode_batch(bytes).expect("as it was written");
    assert_eq!(read, messages);
    let parts: Vec<_> = read.iter().map(|routed| routed.body.part().unwrap()).collect();
    assert!(parts.windows(2).all(|two| Arc::ptr_eq(two[0], two[1])));
    // Equal parts from several brokers are separate objects, and must still be encoded once.
    let equal: Vec<Routed> = (1..=100).map(|number| interest(incarnation(number), 1, part(1, 5_000, 1))).collect();
    assert!(encode_batch(&equal).unwrap().len() < 8_000);
    assert_eq!(decode_batch(encode_batch(&equal).unwrap()), Ok(equal));
}

#[test]
fn indexes_out_of_range_are_refused() {
    let brokers = [5, 7].map(|broker| BrokerIncarnation { broker: BrokerId(broker), incarnation: 1 });
    let good = encode_batch(&[ack(brokers[0], brokers[1])]).unwrap();
    assert_eq!(good, [5, 2, 5, 2, 7, 0, 0, 1, 0, 1, 3, 1, 4, 5]);
    for place in [8, 9] {
        let mut corrupted = good.clone();
        corrupted[place] = 2;
        let error = decode_batch(corrupted).expect_err("a third broker is not named");
        assert!(error.to_string().contains("a letter names a broker or an interest that is missing"), "{error}");
    }
    let mut corrupted = encode_batch(&[interest(brokers[0], 1, part(1, 0, 1))]).unwrap();
    assert_eq!(corrupted.pop(), Some(0));
    corrupted.push(1);
    assert!(decode_batch(corrupted).is_err());
}

#[test]
fn oversized_batches_are_neither_encoded_nor_decoded() {
    let messages = |count: usize| vec![ack(incarnation(1), incarnation(2)); count];
    let mut most = encode_batch(&messages(MAX_BATCH_MESSAGES)).unwrap();
    assert_eq!(decode_batch(most.clone()).map(|messages| messages.len()), Ok(MAX_BATCH_MESSAGES));
    let error = encode_batch(&messages(MAX_BATCH_MESSAGES + 1)).expect_err("too many");
    assert!(error.to_string().contains("1025 letters at once, at most 1024 may be"), "{error}");
    // The three-byte count precedes the messages, which take six bytes each.
    let count = most.len() - 6 * MAX_BATCH_MESSAGES - 3;
    assert_eq!(most[count..count + 3], [251, 0, 4]);
    most[count + 1] += 1;
    most.extend_from_slice(&[0, 1, 3, 1, 4, 5]);
    assert!(decode_batch(most).expect_err("too many").to_string().contains("1025 letters at once"));
}
