//! A slow client gets its postponed durable events from the log: once, in order, or as a gap.

use super::eviction::{evict, seal};
use crate::support::*;
use enroute_broker::*;
use enroute_filter::Limits;
use enroute_types::*;
use std::time::Duration;

const SLOW: u64 = 1;

/// A source with a log, and the broker of a slow subscriber of `x > 0`.
struct Setup {
    world: World,
    source: BrokerId,
    home: BrokerId,
}

#[derive(Clone, Copy, Debug)]
enum Place {
    Source,
    Core,
    Leaf,
}

const PLACES: [Place; 3] = [Place::Source, Place::Core, Place::Leaf];

impl Setup {
    fn at(place: Place) -> Setup {
        let mut world = World::new();
        let source = world.start_with_log("source");
        let home = match place {
            Place::Source => source,
            Place::Core => world.start("home"),
            Place::Leaf => world.start_leaf("home"),
        };
        world.broker(home).use_fan_out();
        let mut setup = Setup { world, source, home };
        setup.connect(place);
        setup.world.await_subscribe(home, SLOW, "a", "x > 0");
        setup
    }

    fn connect(&mut self, place: Place) {
        match place {
            Place::Source => {}
            Place::Core => self.world.link(self.home, self.source),
            Place::Leaf => self.world.attach(self.home, self.source),
        }
        self.world.advance(3 * SECOND);
    }

    fn inbox(&mut self) -> &mut Inbox {
        self.world.inboxes.entry((self.home, ClientId(SLOW))).or_default()
    }

    fn publish(&mut self, values: impl IntoIterator<Item = i64>) {
        for x in values {
            self.world.publish_in(Mode::Durable, self.source, x);
        }
        self.world.advance(SECOND);
    }

    /// Gives back the durable events that arrive during an operation.
    fn overflow(&mut self, during: impl FnOnce(&mut Setup)) {
        self.inbox().is_full = true;
        during(self);
        self.inbox().is_full = false;
        let events = std::mem::take(&mut self.inbox().postponed);
        self.world.input(self.home, Input::Postponed { client: ClientId(SLOW), events });
    }

    /// Asks for one batch, and returns the values of all events so far.
    fn read_once(&mut self) -> Vec<i64> {
        self.world.input(self.home, Input::Reading(ClientId(SLOW)));
        self.world.advance(SECOND);
        self.world.values(self.home, SLOW)
    }

    fn gaps(&self) -> &[Gap] {
        self.world.gaps(self.home, SLOW)
    }
}

#[test]
fn postponed_events_arrive_once_and_in_order_and_later_ones_are_live_again() {
    for place in PLACES {
        let mut setup = Setup::at(place);
        setup.publish([1]);
        setup.overflow(|it| it.publish([2, -1, 3]));
        setup.publish([4]);
        setup.world.publish_in(Mode::Reliable, setup.source, 100);
        setup.world.advance(SECOND);
        assert_eq!(setup.world.values(setup.home, SLOW), [1, 100], "{place:?}");
        assert_eq!(setup.read_once(), [1, 100, 2, 3, 4], "{place:?}");
        setup.overflow(|it| it.publish([5]));
        assert_eq!(setup.read_once(), [1, 100, 2, 3, 4, 5], "{place:?}");
        setup.publish([6]);
        assert_eq!((setup.world.values(setup.home, SLOW).pop(), setup.gaps()), (Some(6), &[][..]), "{place:?}");
    }
}

#[test]
fn each_request_brings_one_batch_whatever_else_is_published() {
    let mut setup = Setup::at(Place::Core);
    setup.overflow(|it| {
        for x in 1..=10 {
            let large = event("x", x).with_payload(&[0; 20 << 10], &Limits::default()).unwrap();
            it.world.publish_as(it.source, 9, Purpose::Event(Mode::Durable), large);
        }
        it.world.advance(SECOND);
    });
    assert_eq!(setup.read_once().len(), 4);
    // The ids of these events lie beyond the range, but must not end it.
    for mode in [Mode::BestEffort, Mode::Reliable] {
        setup.world.publish_in(mode, setup.source, 100);
    }
    setup.world.advance(SECOND);
    assert_eq!(setup.read_once().len(), 10);
    assert_eq!(setup.read_once(), [1, 2, 3, 4, 100, 100, 5, 6, 7, 8, 9, 10]);
}

#[test]
fn stalled_clients_give_their_turns_to_others() {
    let Setup { mut world, home, .. } = Setup::at(Place::Source);
    let clients = 100..400;
    for client in clients.clone() {
        world.subscribe(home, client, "a", "x < 0");
        world.inboxes.entry((home, ClientId(client))).or_default().is_full = true;
    }
    for _ in 0..3 {
        let large = event("x", -1).with_payload(&[0; 40 << 10], &Limits::default()).unwrap();
        world.publish_as(home, 9, Purpose::Event(Mode::Durable), large);
    }
    world.advance(SECOND);
    for client in clients.clone().map(ClientId) {
        let events = std::mem::take(&mut world.inboxes.entry((home, client)).or_default().postponed);
        world.input(home, Input::Postponed { client, events });
        world.input(home, Input::Reading(client));
    }
    let served = |world: &mut World, count| {
        clients.clone().filter(|client| world.deliveries(home, *client).len() == count).count()
    };
    world.advance(SECOND);
    assert_eq!(served(&mut world, 2), 256);
    world.advance(30 * SECOND);
    assert_eq!(served(&mut world, 2), 300);
    for client in clients.clone().map(ClientId) {
        world.input(home, Input::Reading(client));
    }
    world.advance(SECOND);
    assert_eq!(served(&mut world, 3), 300);
}

#[test]
fn a_new_subscription_gets_only_the_events_that_follow_it() {
    for place in PLACES {
        let mut setup = Setup::at(place);
        setup.overflow(|it| {
            it.publish([1, -1]);
            it.world.await_subscribe(it.home, SLOW, "b", "x < 5");
            it.publish([2, -2]);
        });
        setup.world.await_subscribe(setup.home, SLOW, "c", "TRUE");
        setup.publish([9]);
        assert_eq!(setup.read_once(), [1, 2, -2, 9], "{place:?}");
        let names = setup.inbox().deliveries.iter().map(|(.., names)| names.join(""));
        assert_eq!(Vec::from_iter(names), ["a", "ab", "b", "ac"], "{place:?}");
    }
}

#[test]
fn a_range_ends_although_its_last_event_has_lost_its_subscription() {
    for place in PLACES {
        let mut setup = Setup::at(place);
        setup.world.await_subscribe(setup.home, SLOW, "b", "x < 0");
        setup.overflow(|it| it.publish([1, -1]));
        setup.world.unsubscribe(setup.home, SLOW, "b");
        assert_eq!(setup.read_once(), [1], "{place:?}");
        setup.inbox().is_full = true;
        setup.publish([2]);
        assert_eq!((setup.inbox().postponed.len(), setup.gaps().len()), (1, 0), "{place:?}: the event is live");
    }
}

#[test]
fn events_that_retention_has_deleted_are_a_gap() {
    for place in PLACES {
        let mut setup = Setup::at(place);
        setup.overflow(|it| it.publish([1, 2]));
        setup.world.advance(Duration::from_secs(600));
        let upto = seal(&mut setup.world, setup.source);
        evict(&mut setup.world, setup.source, upto);
        setup.publish([3]);
        assert_eq!(setup.read_once(), [3], "{place:?}");
        assert!(matches!(setup.gaps(), [gap] if !gap.is_unreachable()), "{place:?}: {:?}", setup.gaps());
        assert!(setup.inbox().failed.is_empty());
    }
}

#[test]
fn an_mqtt_subscription_ends_if_retention_has_deleted_its_postponed_events() {
    let mut setup = Setup::at(Place::Source);
    setup.world.demand(setup.home, SLOW, Command::FollowRetained);
    setup.world.demand(setup.home, SLOW, Command::RetrieveMissed { name: "a".into() });
    setup.overflow(|it| it.publish([1, 2]));
    setup.world.advance(Duration::from_secs(600));
    let upto = seal(&mut setup.world, setup.source);
    evict(&mut setup.world, setup.source, upto);
    assert!(setup.read_once().is_empty());
    assert_eq!(setup.inbox().failed, ["a".into()]);
}

#[test]
fn an_absent_source_is_a_delay_until_it_has_sent_the_events() {
    for place in [Place::Core, Place::Leaf] {
        let mut setup = Setup::at(place);
        setup.overflow(|it| it.publish([1, 2]));
        setup.world.cut(setup.home, setup.source);
        assert!(setup.read_once().is_empty(), "{place:?}");
        setup.world.advance(60 * SECOND);
        assert!(!setup.gaps().is_empty() && setup.gaps().iter().all(Gap::is_unreachable), "{:?}", setup.gaps());
        setup.connect(place);
        setup.world.advance(10 * SECOND);
        let source = setup.source;
        assert_eq!(setup.world.values(setup.home, SLOW), [1, 2], "{place:?}");
        assert_eq!(setup.inbox().completions.last().map(|it| it.0), Some(source), "{place:?}");
    }
}

#[test]
fn the_events_of_a_retired_source_are_a_gap() {
    let mut setup = Setup::at(Place::Core);
    setup.overflow(|it| it.publish([1, 2]));
    setup.world.stop(setup.source);
    setup.world.advance(60 * SECOND);
    setup.world.demand(setup.home, 2, Command::RetireBroker { broker: setup.source.to_string().into(), force: true });
    setup.read_once();
    setup.world.advance(60 * SECOND);
    let is_loss = |gap: &&Gap| !gap.is_unreachable() && gap.until.sequence - gap.after.sequence >= 2;
    assert_eq!(setup.gaps().iter().filter(is_loss).count(), 1, "{:?}", setup.gaps());
}

#[test]
fn a_restore_is_a_gap_even_if_the_rewind_learns_of_it_first() {
    let mut setup = Setup::at(Place::Core);
    setup.world.await_subscribe(setup.home, SLOW, "b", "x < 0");
    setup.publish([1]);
    let entries = setup.world.disks[&setup.source].end().number;
    let mut postponed = Vec::new();
    setup.overflow(|it| {
        it.publish([-1]);
        postponed.clone_from(&it.inbox().postponed);
    });
    // The replay does not find the event, as if the restore had taken it already.
    setup.world.unsubscribe(setup.home, SLOW, "b");
    assert_eq!((setup.read_once(), setup.gaps().len()), (vec![1], 0));
    setup.world.kill(setup.source);
    let disk = setup.world.disks.get_mut(&setup.source).unwrap();
    disk.lose_last((disk.end().number - entries) as usize);
    setup.world.start("source");
    setup.connect(Place::Core);
    let [(id, _)] = postponed[..] else { panic!("{postponed:?}") };
    assert!(setup.gaps().iter().any(|gap| gap.after < id && gap.until == id), "{:?}", setup.gaps());
}
