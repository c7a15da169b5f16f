//! The feed of a leaf whose filters do not fit into a request.

use crate::support::*;
use enroute_broker::*;
use enroute_types::*;
use std::ops::Range;

const FILTERS: i64 = 3_000;

/// A leaf with a filter set for the multiples of 100.
struct Site {
    world: World,
    hub: BrokerId,
    parent: BrokerId,
    leaf: BrokerId,
}

impl Site {
    fn new(is_nested: bool) -> Site {
        let mut world = World::new();
        let hub = world.start_with_log("hub");
        world.advance(SETTLE_TIME);
        let (leaf, mut parent) = (world.start_leaf_with_log("leaf"), hub);
        if is_nested {
            parent = world.start_leaf_with_log("middle");
            world.attach(parent, hub);
            world.advance(SECOND);
        }
        world.attach(leaf, parent);
        let mut site = Site { world, hub, parent, leaf };
        for batch in Vec::from_iter((0..FILTERS).map(|n| 100 * n)).chunks(1_000) {
            site.put(batch);
        }
        site.publish(0..1);
        site.world.advance(120 * SECOND);
        site
    }

    /// Adds filters, and returns their confirmation.
    fn put(&mut self, values: &[i64]) -> Reply {
        let filters =
            Vec::from_iter(values.iter().map(|x| NamedFilter::new(x.to_string(), parse(&format!("x = {x}")))));
        let mut call = |command: SetCommand| {
            self.world.call(self.leaf, 99, Command::FilterSet { name: "alerts".into(), command: command.into() })
        };
        assert_eq!(call(SetCommand::Put(filters.into())), Reply::RefusedFilters(Vec::new()));
        call(SetCommand::Confirm)
    }

    fn publish(&mut self, values: Range<i64>) {
        values.for_each(|x| self.world.publish_in(Mode::Durable, self.hub, x));
    }

    fn matches(&mut self) -> Vec<i64> {
        let mut attachment = Attachment::default();
        attachment.shared = Some(ConsumerLimits::default());
        let command = DurableCommand::Attach(attachment);
        _ = self.world.call(self.leaf, 1, Command::Durable { name: "alerts".into(), command });
        self.world.advance(SETTLE_TIME);
        self.world.consumed(self.leaf, 1)
    }

    /// The number of frames with the ids of events that the hub has sent.
    fn sent(&self) -> usize {
        self.world.crossings.iter().filter(|(from, _, id)| *from == self.hub && id.sequence < 1 << 62).count()
    }
}

#[test]
fn only_matches_cross_the_uplink_live_and_after_an_outage() {
    for is_nested in [false, true] {
        let mut site = Site::new(is_nested);
        site.world.crossings.clear();
        site.publish(1..250);
        site.world.cut(site.leaf, site.parent);
        site.publish(250..450);
        site.world.attach(site.leaf, site.parent);
        assert_eq!(site.matches(), [0, 100, 200, 300, 400]);
        assert!(site.sent() < 20, "{} frames", site.sent());
        assert_eq!(site.world.broker(site.leaf).status_ext().widened_filters, 0);
    }
}

#[test]
fn a_filter_that_is_confirmed_before_the_hub_has_it_misses_no_event() {
    let mut site = Site::new(false);
    site.world.control_delay = 12 * SECOND;
    assert!(matches!(site.put(&[99]), Reply::Partial { .. }));
    site.publish(99..101);
    site.world.advance(60 * SECOND);
    assert_eq!(site.matches(), [0, 99, 100]);
}
