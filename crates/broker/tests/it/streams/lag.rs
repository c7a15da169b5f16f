//! The problem of a broker whose events arrive later and later.

use super::durable::acknowledge_all;
use crate::support::{HOUR, SECOND, SETTLE_TIME, World, parse};
use enroute_broker::*;
use enroute_filter::Event;
use enroute_types::*;

/// The way in which the events reach the reader.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Path {
    Live(Mode),
    Response(Mode),
    Feed,
}

const PATHS: [Path; 5] = [
    Path::Live(Mode::Reliable),
    Path::Live(Mode::Durable),
    Path::Response(Mode::Reliable),
    Path::Response(Mode::Durable),
    Path::Feed,
];

/// A source and a reader at the ends of a link that carries about seven events a second.
struct Pair {
    world: World,
    source: BrokerId,
    reader: BrokerId,
    path: Path,
    /// The clients that acknowledge their replays every second.
    pages: Vec<u64>,
}

impl Pair {
    fn new(path: Path) -> Pair {
        let mut pair = Pair::without_subscribers(path);
        pair.world.subscribe_durably(pair.reader, 2);
        pair.publish(1, 10);
        pair
    }

    fn without_subscribers(path: Path) -> Pair {
        let mut world = World::new();
        world.config.name = "mill".into();
        let source = world.start_with_log("source");
        world.config.name = "shop".into();
        let reader =
            if path == Path::Feed { world.start_leaf_with_log("reader") } else { world.start_with_log("reader") };
        world.slow_down(source, reader, 64, SECOND / 10);
        let mut pair = Pair { world, source, reader, path, pages: Vec::new() };
        pair.connect();
        pair.world.advance(3 * SETTLE_TIME);
        pair
    }

    /// Starts a replay of all earlier events.
    fn replay(&mut self, client: u64, filter: &str) {
        let command = Command::Replay { name: "past".into(), filter: parse(filter), since: HOUR, after: vec![] };
        self.world.command(self.reader, client, command);
    }

    fn open_page(&mut self, client: u64, filter: &str) {
        self.replay(client, filter);
        self.pages.push(client);
    }

    fn connect(&mut self) {
        match self.path {
            Path::Feed => self.world.attach(self.reader, self.source),
            Path::Live(_) | Path::Response(_) => self.world.link(self.reader, self.source),
        }
    }

    /// Publishes during a cut, unless the reader has to stay live.
    fn build_backlog(&mut self, per_second: u32, seconds: u32) {
        let is_cut = !matches!(self.path, Path::Live(_));
        if is_cut {
            self.world.cut(self.source, self.reader);
        }
        self.publish(per_second, seconds);
        if is_cut {
            self.connect();
        }
    }

    /// Returns the number of seconds in which the reader has had the problem.
    fn publish(&mut self, per_second: u32, seconds: u32) -> u32 {
        let mode = match self.path {
            Path::Live(mode) | Path::Response(mode) => mode,
            Path::Feed => Mode::Durable,
        };
        let event = Event::builder().attribute("x", 1).attribute("text", "t".repeat(1_000)).build().expect("an event");
        let mut degraded = 0;
        for _ in 0..seconds {
            for _ in 0..per_second {
                self.world.publish_as(self.source, 9, Purpose::Event(mode), event.clone());
            }
            self.world.advance(SECOND);
            for page in &self.pages {
                acknowledge_all(&mut self.world, self.reader, *page);
            }
            degraded += u32::from(self.problem().is_some());
        }
        degraded
    }

    fn problem(&mut self) -> Option<Problem> {
        self.world.input(self.reader, Input::Timer);
        self.world.broker(self.reader).status_ext().problems.into_iter().find(|it| it.kind == "lag_growing")
    }
}

#[test]
fn a_lag_is_a_problem_while_it_has_grown_for_minutes() {
    for path in PATHS {
        let mut pair = Pair::new(path);
        let rate = 10;
        pair.build_backlog(rate, 3);
        assert_eq!(pair.publish(rate, 110), 0, "{path:?}");
        pair.publish(rate, 40);
        assert_eq!(pair.publish(rate, 330), 330, "{path:?}");
        let cause = pair.problem().expect("a problem").cause;
        assert!(cause.contains(&pair.source.to_string()) && (path == Path::Feed || cause.contains("mill")), "{cause}");
        // A feed knows only the ages of its events, which grow until it has reached the slower ones.
        pair.publish(2, if path == Path::Feed { 300 } else { 70 });
        assert_eq!(pair.publish(2, 60), 0, "{path:?}");
    }
}

#[test]
fn a_catch_up_that_makes_headway_is_no_problem() {
    for path in PATHS {
        // A long outage, and a burst whose events arrive later and later.
        for (per_second, seconds) in [(4, 300), (500, 3)] {
            let mut pair = Pair::new(path);
            pair.build_backlog(per_second, seconds);
            assert_eq!(pair.publish(2, 300), 0, "{path:?} after {seconds} s");
            assert!(pair.world.consumed(pair.reader, 2).len() > 1_500, "{path:?} after {seconds} s");
        }
    }
}

#[test]
fn unwanted_events_do_not_turn_a_burst_into_a_problem() {
    let mut pair = Pair::new(Path::Live(Mode::Durable));
    pair.build_backlog(500, 3);
    let unwanted = Event::builder().attribute("other", 1).build().expect("an event");
    for _ in 0..200 {
        for _ in 0..10 {
            pair.world.publish_as(pair.source, 9, Purpose::Event(Mode::Durable), unwanted.clone());
        }
        assert_eq!(pair.publish(0, 1), 0);
    }
}

/// At a core broker, and at a leaf.
const REPLAY_PATHS: [Path; 2] = [Path::Live(Mode::Durable), Path::Feed];

#[test]
fn a_replay_that_falls_behind_is_a_problem_beside_a_prompt_one() {
    let alert = Event::builder().attribute("alert", 1).build().expect("an event");
    for path in REPLAY_PATHS {
        let mut pair = Pair::without_subscribers(path);
        pair.open_page(3, "alert = 1");
        pair.publish(5, 30);
        // The link has room for the new events, but not for a second copy.
        pair.open_page(4, "x > 0");
        let mut degraded = Vec::new();
        for _ in 0..300 {
            pair.world.publish_as(pair.source, 9, Purpose::Event(Mode::Durable), alert.clone());
            // The page's own broker is a prompt source.
            pair.world.publish_in(Mode::Durable, pair.reader, 1);
            degraded.push(pair.publish(5, 1));
        }
        assert!(degraded[..110] == [0; 110] && degraded[150..] == [1; 150], "{path:?}: {degraded:?}");
        let cause = pair.problem().expect("a problem").cause;
        assert!(cause.contains("copies for replays") && cause.contains(&pair.source.to_string()), "{cause}");
        pair.publish(1, 70);
        assert_eq!(pair.publish(1, 60), 0, "{path:?}");
    }
}

#[test]
fn a_long_replay_that_makes_headway_is_no_problem() {
    for path in REPLAY_PATHS {
        let mut pair = Pair::without_subscribers(path);
        // This part of the history was published faster than the link can carry it, so its ages grow.
        pair.publish(15, 120);
        pair.open_page(3, "x > 0");
        assert_eq!(pair.publish(1, 420), 0, "{path:?}");
        assert!(pair.world.consumed(pair.reader, 3).len() > 2_200, "{path:?}");
    }
}

#[test]
fn a_slow_client_is_no_problem() {
    for path in REPLAY_PATHS {
        let mut pair = Pair::without_subscribers(path);
        pair.world.slow_down(pair.source, pair.reader, 100_000, SECOND / 10);
        pair.replay(3, "x > 0");
        for second in 0..400 {
            assert_eq!(pair.publish(50, 1), 0, "{path:?} after {second} s");
            let delivered = &pair.world.inboxes[&(pair.reader, ClientId(3))].durable;
            let upto = delivered[(20 * second).min(delivered.len() - 1)].0;
            pair.world.command(pair.reader, 3, Command::Acknowledge { name: "past".into(), upto });
        }
        assert!(pair.world.consumed(pair.reader, 3).len() < 17_000, "{path:?}");
    }
}

#[test]
fn a_page_at_a_leaf_is_late_but_no_cause_if_its_hub_falls_behind() {
    let mut pair = Pair::without_subscribers(Path::Response(Mode::Durable));
    let hub = pair.reader;
    let leaf = pair.world.start_leaf_with_log("leaf");
    pair.world.attach(leaf, hub);
    pair.reader = leaf;
    pair.open_page(3, "x > 0");
    pair.publish(1, 20);
    pair.world.cut(pair.source, hub);
    pair.publish(10, 3);
    pair.world.link(hub, pair.source);
    pair.publish(10, 150);
    assert_eq!(pair.publish(10, 100), 100);
    let cause = pair.problem().expect("a problem").cause;
    assert!(cause.contains("late at replays") && !cause.contains("are the cause"), "{cause}");
}
