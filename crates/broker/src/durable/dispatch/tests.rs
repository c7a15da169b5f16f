use super::*;
use crate::durable::requests::Caller;
use crate::envelope::event_id;
use crate::fixtures::{PEER, at, event, network};
use crate::output::Output;
use crate::{Reply, RequestId};
use enroute_filter::Filter;
use std::time::Duration;

const CLIENT: ClientId = ClientId(1);

/// Runs a test with a consumer of the subscription "large", and two events of which one matches and is not stored yet.
fn with_unstored_event(test: impl FnOnce(&mut Durables, &mut Lower, &mut Network)) {
    let (durables, net) = (&mut Durables::default(), &mut network());
    let journal = &mut Journal::open(&[], Position::default()).expect("a new log");
    let (pacer, sources, readers, replays, leaf_streams) = &mut Default::default();
    let lower = &mut Lower { journal, pacer, sources, readers, replays, leaf_streams };
    let filter = Filter::parse("n > 1").unwrap();
    durables.on_subscribe_durably((CLIENT, RequestId(1)), &"large".into(), filter, None, lower, net);
    commit(durables, lower, net);
    net.cx.out.clear();
    for n in [1, 2] {
        let (id, event) = (event_id(PEER, at(n)), &event(n as i64));
        let arrival = Arrival {
            id,
            stream: None,
            is_reliable: false,
            event,
            latest: net.cx.now,
            least_age: Duration::ZERO,
            age: Duration::ZERO,
        };
        durables.store_for_durable(arrival, lower.journal, &mut net.cx);
    }
    assert!(matches!(std::mem::take(&mut net.cx.out)[..], [Output::Append { .. }]));
    test(durables, lower, net);
}

fn commit(durables: &mut Durables, lower: &mut Lower, net: &mut Network) {
    while let Some((at, action)) = lower.journal.commit_next(at(u64::MAX)) {
        durables.run_on_commit(at, action, lower, net);
    }
}

#[test]
fn an_event_is_delivered_when_it_is_stored_and_waits_until_it_is_acknowledged() {
    with_unstored_event(|durables, lower, net| {
        commit(durables, lower, net);
        let [Output::DeliverDurably { at, .. }] = net.cx.out[..] else { panic!("{:?}", net.cx.out) };
        assert_eq!(lower.journal.ledger().subscriptions["large"].waiting, 1);
        durables.on_consumer_ack(CLIENT, RequestId(2), &"large".into(), at, lower.journal, net);
        assert_eq!(lower.journal.ledger().subscriptions["large"].waiting, 0);
    });
}

#[test]
fn a_failure_of_the_log_reports_unstored_events_and_refuses_waiting_scans() {
    with_unstored_event(|durables, lower, net| {
        durables.peek(Caller { client: CLIENT, request: RequestId(2), name: "large".into() }, 1, lower, net).unwrap();
        durables.on_storage_failed("no disk".into(), lower.journal, &mut net.cx);
        let [Output::Gap { gap, .. }, Output::Reply { request, reply: Reply::Refused(_), .. }] = net.cx.out[..] else {
            panic!("{:?}", net.cx.out)
        };
        assert_eq!((gap.until, request), (event_id(PEER, at(2)), RequestId(2)));
    });
}
