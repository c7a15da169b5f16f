//! Flooding of link states.

use crate::support::identity;
use crate::support::peers::neighbour;
use enroute_broker::*;

#[test]
fn a_due_flood_skips_a_link_that_has_just_gone_down() {
    let config = Config::default();
    let due = Time(0) + config.coalesce;
    let mut broker = Broker::new(identity("a", 1), config, Time(0));
    for (link, name) in [(LinkId(1), "b"), (LinkId(2), "c")] {
        broker.handle(Input::LinkUp { link, neighbour: neighbour(name, Role::Core) }, Time(0), &mut Vec::new());
    }
    let mut flooded_links = |now, input| -> Vec<u64> {
        let mut out = Vec::new();
        broker.handle(input, now, &mut out);
        let link_of = |output| match output {
            Output::Send { link, message: Message::LinkState(_) } => Some(link.0),
            _ => None,
        };
        out.into_iter().filter_map(link_of).collect()
    };
    assert_eq!(flooded_links(Time(0), Input::Addresses(vec!["one".into()])), [1, 2]);
    assert_eq!(flooded_links(Time(0), Input::Addresses(vec!["two".into()])), [0; 0]);
    assert_eq!(flooded_links(due, Input::LinkDown { link: LinkId(1), unsent: vec![] }), [2]);
}
