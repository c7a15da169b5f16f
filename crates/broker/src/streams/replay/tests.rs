use super::*;
use crate::RequestId;
use crate::common::FOREVER;
use crate::context::Subsystem;
use crate::envelope::{FeedGap, event_id};
use crate::fixtures::{PEER, at, event, network};
use crate::streams::base::{OwnedBase, base};
use crate::streams::gaps::Cause;

const CLIENT: Receiver = Receiver::Client(ClientId(1));

/// Starts a replay, and lets it wait until no further source can be discovered.
fn replay(receiver: Receiver, filter: &str, after: Vec<EventId>, base: &mut Base, net: &mut Network) -> Replays {
    let (mut replays, filter) = (Replays::default(), Filter::parse(filter).unwrap());
    let selection = Selection::after_events(filter, FOREVER, after);
    let options = ReplayOptions::for_client(&selection);
    replays.on_replay(ReplayRequest { receiver, name: "history".into(), selection, options }, RequestId(1), base, net);
    net.cx.now = net.cx.now + net.cx.config.subscribe_wait;
    replays.on_replays_due(base, net);
    replays
}

fn take_outputs(net: &mut Network) -> Vec<String> {
    let describe = |output| match output {
        Output::DeliverDurably { delivery, .. } => Some(delivery.id.sequence.to_string()),
        Output::Gap { gap, .. } => Some(format!("gap after {}", gap.after.sequence)),
        Output::CaughtUp { .. } => Some("caught up".into()),
        _ => None,
    };
    net.cx.out.drain(..).filter_map(describe).collect()
}

#[test]
fn a_replay_delivers_the_past_and_then_each_new_event_once() {
    let net = &mut network();
    let mut lower = OwnedBase::with_events(3, &mut Replays::default(), net);
    let mut replays = replay(CLIENT, "n > 1", Vec::new(), base!(lower), net);
    for id in [3, 4, 4].map(|number| net.cx.own_id(at(number))) {
        replays.deliver_to_replays(id, Some(Stream::Durable), &event(9), Age::default(), base!(lower), net);
    }
    assert_eq!(take_outputs(net), ["2", "3", "caught up", "4"]);
}

#[test]
fn an_unreachable_source_is_reported_once_before_the_replay_catches_up() {
    let (mut lower, net) = (OwnedBase::default(), &mut network());
    let mut replays = replay(CLIENT, "n > 1", vec![event_id(PEER, at(5))], base!(lower), net);
    replays.report_given_up(PEER, at(5), Cause::Outage(Stream::Durable), &base!(owned lower), net);
    assert_eq!(take_outputs(net), ["gap after 5", "caught up"]);
}

#[test]
fn a_subsystem_gets_its_results_in_its_queue_and_is_no_audience_of_a_gap() {
    let (mut lower, net) = (OwnedBase::default(), &mut network());
    let receiver = Receiver::Internal(Subsystem::Intake);
    let mut replays = replay(receiver, "n > 1", Vec::new(), base!(lower), net);
    let (key, resume) = ((Namespace::of(receiver), "history".into()), event_id(PEER, at(5)));
    replays.report_gap(
        &key,
        FeedGap { after: at(2), until: resume, age: Duration::ZERO, lost: None },
        &lower.journal,
        net,
    );
    let [.., Received::CaughtUp, Received::Gap(gap, Some(crossing))] = net.cx.queues.intake[..] else {
        panic!("{:?}", net.cx.queues)
    };
    assert_eq!((gap.after.sequence, crossing.resume, crossing.is_damage), (2, resume, false));
    assert_eq!((take_outputs(net).len(), net.cx.counters.gaps), (0, 0));
}

#[test]
fn a_replay_that_reads_a_leaf_from_the_archive_keeps_no_event_at_that_leaf() {
    let mut lower = OwnedBase::default();
    let net = &mut network();
    let mut replays = replay(CLIENT, "n > 1", vec![event_id(PEER, at(5))], base!(lower), net);
    let key = (Namespace::of(CLIENT), "history".into());
    replays.fetching_from_leaves.insert(PEER, &key, &replays.replays, net.cx.now);
    assert_eq!(replays.lowest_catch_up(PEER, net.cx.now), Some(at(5)));

    replays.archive.set_covered(PEER, true);
    replays.replays.get_mut(&key).unwrap().reading = Some(Box::default());
    assert_eq!(replays.lowest_catch_up(PEER, net.cx.now), None);
}
