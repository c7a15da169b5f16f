use super::*;
use crate::fixtures::{at, network};
use crate::output::Output;
use crate::streams::base::{OwnedBase, base};
use crate::{LinkId, Neighbour, Role, start_nonce};
use enroute_filter::Filter;

fn connect_leaf(net: &mut Network) -> BrokerId {
    let (broker, link) = (BrokerId::of_peer("leaf"), LinkId(1));
    let neighbour = Neighbour {
        broker,
        role: Role::Leaf,
        peer_id: "leaf".into(),
        incarnation: 1,
        start_nonce: start_nonce(1),
        dialled_by: broker,
        dial: 1,
        cost: 1,
        told_incarnation: 1,
    };
    net.interest.leaves.on_leaf_up(link, neighbour, &mut net.cx);
    net.interest.leaves.sources.insert(broker, link);
    broker
}

/// The signals for a leaf that has received the first two of five events.
fn audit(filter: &str) -> Vec<Signal> {
    let (mut auditor, net) = (Auditor::default(), &mut network());
    let mut lower = OwnedBase::with_events(5, &mut auditor, net);
    let leaf = connect_leaf(net);
    lower.pacer.pace(leaf);
    let (after, filter) = (vec![(net.cx.identity.id, at(2))], Filter::parse(filter).unwrap());
    let request = FeedRequest { feed: at(1), since: Duration::ZERO, after, filter, starts: Vec::new() };
    auditor.audit_for_leaf(leaf, Stream::Durable, &request, None, base!(lower), net);
    let signal_of = |output| match output {
        Output::Forward { frame, .. }
            if let StreamMessage::Signal(signal) = StreamMessage::read(&frame.event)?.message =>
        {
            Some(signal)
        }
        _ => None,
    };
    net.cx.out.drain(..).filter_map(signal_of).collect()
}

#[test]
fn an_audit_ends_at_the_first_missed_event() {
    let [Signal::Missed(missed, _), Signal::Audited(..)] = audit("n >= 4")[..] else { panic!("no single report") };
    assert_eq!((missed.after, missed.first, missed.until), (at(3), Some(at(4)), at(5)));
}

#[test]
fn an_audit_ignores_the_events_that_the_leaf_has_received() {
    assert!(matches!(audit("n <= 2")[..], [Signal::Audited(..)]));
}
