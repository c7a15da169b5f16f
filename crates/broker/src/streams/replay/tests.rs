use super::*;
use crate::streams::base::{OwnedBase, base};
use crate::streams::fixtures::{PEER, at, event, network};

fn key() -> Key {
    (ClientId(1), "history".into())
}

/// Starts a replay, and lets it wait until no further source can be discovered.
fn replay(filter: &str, after: Vec<EventId>, base: &mut Base, net: &mut Network) -> Replays {
    let (mut replays, filter) = (Replays::default(), Filter::parse(filter).unwrap());
    replays.on_replay(key(), RequestId(1), Selection::after_events(filter, FOREVER, after), base, net);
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
    let mut replays = replay("n > 1", Vec::new(), base!(lower), net);
    for id in [3, 4, 4].map(|number| net.cx.own_id(at(number))) {
        replays.deliver_to_replays(id, Some(Stream::Durable), &event(9), Age::default(), base!(lower), net);
    }
    assert_eq!(take_outputs(net), ["2", "3", "caught up", "4"]);
}

#[test]
fn an_unreachable_source_is_reported_once_before_the_replay_catches_up() {
    let (mut lower, net) = (OwnedBase::default(), &mut network());
    let mut replays = replay("n > 1", vec![event_id(PEER, at(5))], base!(lower), net);
    replays.report_given_up(PEER, at(5), net);
    assert_eq!(take_outputs(net), ["gap after 5", "caught up"]);
}

#[test]
fn the_details_of_a_gap_are_kept_only_for_backfills() {
    let (mut replays, net) = (Replays::default(), network());
    let backfill = replays.new_backfill_client();
    for client in [key().0, backfill] {
        replays.note_backfill_gap(client, event_id(PEER, at(5)), None, Duration::ZERO, &net.cx);
    }
    assert_eq!(replays.take_backfill_gaps().iter().map(|gap| gap.client).collect::<Vec<_>>(), [backfill]);
}
