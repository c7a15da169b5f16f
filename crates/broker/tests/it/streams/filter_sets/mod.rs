//! Filter sets.

mod carrying;
mod failed_names;
mod retries;

use super::eviction::{evict, seal};
use crate::support::*;
use enroute_broker::*;
use enroute_types::*;

const EDITOR: u64 = 99;

/// A network with the home of the set "alerts".
struct Home {
    world: World,
    id: BrokerId,
}

impl Home {
    fn new() -> Home {
        let mut world = World::new();
        Home { id: world.start_with_log("home"), world }
    }

    fn restart(&mut self, lost_entries: usize) {
        self.world.kill(self.id);
        self.world.disks.get_mut(&self.id).unwrap().lose_last(lost_entries);
        self.world.start_with_log("home");
        self.world.advance(SECOND);
    }

    fn call(&mut self, command: SetCommand) -> Reply {
        self.world.call(self.id, EDITOR, Command::FilterSet { name: "alerts".into(), command: command.into() })
    }

    fn manage(&mut self, client: u64, command: DurableCommand) -> Reply {
        self.world.call(self.id, client, Command::Durable { name: "alerts".into(), command })
    }

    fn put(&mut self, names: &[impl AsRef<str>], filter: &str) {
        let filters: Vec<_> = names.iter().map(|name| NamedFilter::new(name.as_ref(), parse(filter))).collect();
        assert_eq!(self.call(SetCommand::Put(filters.into())), Reply::RefusedFilters(Vec::new()));
        self.world.advance(SECOND);
    }

    fn publish(&mut self, x: i64) {
        self.world.publish_in(Mode::Durable, self.id, x);
    }

    /// Attaches a worker, and returns its messages.
    fn consume(&mut self, client: u64) -> Vec<String> {
        let mut attachment = Attachment::default();
        attachment.shared = Some(ConsumerLimits::default());
        _ = self.manage(client, DurableCommand::Attach(attachment));
        self.messages(client)
    }

    /// The position of a worker's message.
    fn position(&self, client: u64, index: usize) -> Position {
        self.world.inboxes[&(self.id, ClientId(client))].durable[index].0
    }

    fn ack(&mut self, client: u64, index: usize) {
        let command = Command::Acknowledge { name: "alerts".into(), upto: self.position(client, index) };
        assert_eq!(self.world.await_command(self.id, client, command), Reply::Stored);
    }

    fn fail(&mut self, client: u64, at: Position, names: &[&str]) -> Reply {
        let names = names.iter().copied().map(NameHash::of).collect();
        let command = SetCommand::Fail { at, names, reason: "no address".into() }.into();
        self.world.call(self.id, client, Command::FilterSet { name: "alerts".into(), command })
    }

    /// All messages that a worker has received.
    fn messages(&mut self, client: u64) -> Vec<String> {
        self.world.advance(SETTLE_TIME);
        let describe = |it: &Delivery| format!("{} {}", int(&decode(&it.event), "x"), it.subscriptions[1..].join(" "));
        self.world.inboxes[&(self.id, ClientId(client))].durable.iter().map(|(_, it)| describe(it)).collect()
    }

    fn show(&mut self) -> DurableInfo {
        let Reply::Durable(info) = self.manage(EDITOR, DurableCommand::Show) else { panic!("no set") };
        *info
    }
}

fn rejection(answer: Reply) -> RejectionKind {
    let Reply::Refused(refusal) = answer else { panic!("{answer:?}") };
    refusal.rejection().unwrap().kind
}

#[test]
fn an_edit_applies_from_its_position_also_after_a_checkpoint_and_a_restart() {
    let mut home = Home::new();
    home.put(&["b", "a"], "x > 0");
    home.publish(1);
    home.publish(-1);
    seal(&mut home.world, home.id);
    home.put(&["a", "c"], "x < 0");
    home.publish(2);
    assert_eq!(home.call(SetCommand::Remove { name: "c".into() }), Reply::Count(1));
    home.publish(0);
    home.put(&["late"], "x = 0");
    home.restart(0);
    home.publish(-2);
    home.publish(3);
    assert_eq!((home.show().filters, home.show().waiting), (Some(3), 4));
    assert_eq!(home.consume(1), ["1 a b", "2 b", "-2 a", "3 b"]);
}

#[test]
fn a_long_list_is_split_and_recovery_completes_it_once() {
    let names: Vec<String> = (0..600).map(|number| format!("{number:0250}")).collect();
    for lost in 0..=3 {
        let mut home = Home::new();
        home.put(&names, "x > 0");
        home.publish(1);
        home.restart(lost);
        home.restart(0);
        let messages = home.consume(1);
        assert_eq!(messages.len(), 3, "{lost}");
        assert!(messages.iter().flat_map(|it| it.split(' ').skip(1)).eq(&names), "{lost}");
    }
}

#[test]
fn a_dead_letter_returns_with_its_names() {
    let (mut home, mut options) = (Home::new(), DurableOptions::default());
    options.max_attempts = Some(1);
    _ = home.call(SetCommand::Create { within: None, options });
    home.put(&["a"], "x > 0");
    home.publish(1);
    home.consume(1);
    home.world.disconnect(home.id, 1);
    assert_eq!(home.consume(2), [""; 0]);
    home.put(&["a"], "x < 0");
    home.restart(0);
    assert_eq!((home.show().dead_letters, home.show().waiting), (1, 0));
    assert_eq!(home.manage(EDITOR, DurableCommand::RedeliverDeadLetters), Reply::Count(1));
    home.restart(0);
    assert_eq!((home.consume(3), home.show().dead_letters), (vec!["1 a".to_owned()], 0));
}

#[test]
fn retention_reports_lost_messages_and_keeps_the_filters() {
    let mut home = Home::new();
    home.put(&["a"], "x > 0");
    home.publish(1);
    home.publish(-1);
    let upto = seal(&mut home.world, home.id);
    evict(&mut home.world, home.id, upto);
    home.restart(0);
    home.publish(2);
    assert_eq!(home.consume(1), ["2 a"]);
    assert_eq!((home.show().evicted, home.world.gaps(home.id, 1).len()), (1, 1));
}

#[test]
fn a_source_sends_only_what_the_current_filters_want() {
    for is_leaf in [false, true] {
        let mut world = World::new();
        let source = world.start_with_log("source");
        let join = |world: &mut World| {
            let id = if is_leaf { world.start_leaf_with_log("home") } else { world.start_with_log("home") };
            if is_leaf {
                world.attach(id, source)
            } else {
                world.link(id, source)
            }
            world.advance(SETTLE_TIME);
            id
        };
        let mut home = Home { id: join(&mut world), world };
        home.put(&["a"], "x = 1");
        for x in [1, 2] {
            home.world.publish_in(Mode::Durable, source, x);
        }
        home.world.advance(SETTLE_TIME);
        assert_eq!([1, 2].map(|x| home.world.interested(source, x)), [Interested::Yes, Interested::No]);
        home.put(&["b"], "x >= 2");
        home.world.kill(home.id);
        home.world.publish_in(Mode::Durable, source, 3);
        join(&mut home.world);
        assert_eq!(home.consume(1), ["1 a", "3 b"], "{is_leaf}");
    }
}

#[test]
fn a_deleted_set_is_freed_in_steps_and_leaves_nothing_to_its_successor() {
    let mut home = Home::new();
    home.put(&(0..1_000).map(|number| number.to_string()).collect::<Vec<_>>(), "x > 0");
    home.publish(1);
    home.world.command(home.id, EDITOR, Command::Forget { name: "alerts".into() });
    _ = home.call(SetCommand::Create { within: None, options: DurableOptions::default() });
    assert_eq!(home.world.status(home.id).forest_nodes, 1);
    home.publish(2);
    assert_eq!((home.consume(1), home.world.status(home.id).forest_nodes), (vec![], 0));
}

#[test]
fn a_list_is_paged_within_its_prefix() {
    let mut home = Home::new();
    home.put(&["a", "b/1", "b/2", "b/3", "c"], "x > 0");
    for (after, names, next) in [("", &["b/1", "b/2"][..], Some("b/2")), ("b/2", &["b/3"], None)] {
        let list = SetCommand::List { prefix: "b/".into(), after: Some(after.into()), limit: 2 };
        let Reply::FilterPage(page) = home.call(list) else { panic!("no page") };
        assert_eq!(page.filters.iter().map(|it| &*it.name).collect::<Vec<_>>(), names);
        assert_eq!(page.next.as_deref(), next);
    }
}

#[test]
fn a_set_and_an_ordinary_subscription_never_become_each_other() {
    let (mut home, mut forced) = (Home::new(), Attachment::default());
    home.put(&["a"], "x > 0");
    (forced.filter, forced.change) = (Some(parse("TRUE")), FilterChange::Force);
    let narrow =
        DurableCommand::Update { filter: Some(parse("x = 1")), options: Default::default(), change: forced.change };
    let seek = DurableCommand::Seek { to: StartPosition::Start, force: true };
    for command in [DurableCommand::Attach(forced), narrow, seek] {
        assert_eq!(rejection(home.manage(1, command)), RejectionKind::InvalidArgument);
    }
    _ = home.manage(1, DurableCommand::Delete);
    home.world.await_command(home.id, 1, durable_subscription("alerts", "x > 0"));
    assert_eq!(rejection(home.call(SetCommand::Put(FilterBatch::default()))), RejectionKind::AlreadyExists);
}

#[test]
fn a_log_of_format_1_gets_no_set() {
    let mut world = World::new();
    world.keeps_log_format_1 = true;
    let mut home = Home { id: world.start_with_log("home"), world };
    assert_eq!(rejection(home.call(SetCommand::Put(FilterBatch::default()))), RejectionKind::Unsupported);
}

#[test]
fn narrowing_a_set_discards_only_the_messages_outside_it() {
    let mut home = Home::new();
    home.put(&["a"], "x > 0");
    home.publish(1);
    home.publish(7);
    home.put(&["a"], "x > 6");
    let narrow = |change| DurableCommand::Update { filter: Some(parse("x > 5")), options: Default::default(), change };
    assert_eq!(rejection(home.manage(EDITOR, narrow(FilterChange::Safe))), RejectionKind::FilterChange);
    _ = home.manage(EDITOR, narrow(FilterChange::Force));
    home.restart(0);
    home.publish(6);
    assert_eq!((home.show().waiting, home.consume(1)), (1, vec!["7 a".to_owned()]));
}

#[test]
fn the_size_of_the_log_limits_the_sets() {
    let mut home = Home::new();
    home.world.config.retention_size = Some(1_000);
    home.restart(0);
    let filters = ["a".repeat(150), "b".repeat(150), "c".into()].map(|name| NamedFilter::new(name, parse("x = 1")));
    let answer = home.call(SetCommand::Put(filters.to_vec().into()));
    assert!(matches!(&answer, Reply::RefusedFilters(it) if it[0].name == filters[1].name), "{answer:?}");
    assert_eq!(home.show().filters, Some(2));
}

/// A home that was cut off while event 1 was published, the filter "new" was put, and any further events followed.
fn with_delayed_events(events: i64) -> (Home, BrokerId) {
    let mut world = World::new();
    world.config.boot_clock = Some((1, 1_000 * SECOND));
    let source = world.start_with_log("source");
    let mut home = Home { id: world.start_with_log("home"), world };
    home.world.link(home.id, source);
    home.put(&["old"], "x > 0");
    home.world.publish_in(Mode::Durable, source, 9);
    home.world.advance(SETTLE_TIME);
    home.world.cut(home.id, source);
    for x in 1..=events {
        home.world.publish_in(Mode::Durable, source, x);
        home.world.advance(5 * SECOND);
        home.put(&["new"], "x > 0");
    }
    (home, source)
}

#[test]
fn a_delayed_event_skips_newer_filters_with_and_without_a_restart() {
    for (has_checkpoint, has_restart) in [(false, false), (false, true), (true, true)] {
        let (mut home, source) = with_delayed_events(2);
        if has_checkpoint {
            seal(&mut home.world, home.id);
        }
        if has_restart {
            home.world.disks.get_mut(&home.id).unwrap().measured_downtime = Some(Default::default());
            home.restart(0);
        }
        home.world.link(home.id, source);
        assert_eq!(home.consume(1), ["9 old", "1 old", "2 new old"], "{has_checkpoint} {has_restart}");
    }
}

#[test]
fn recovery_gives_a_delayed_event_no_newer_filter() {
    for lost in 1..=3 {
        let (mut home, source) = with_delayed_events(1);
        home.world.link(home.id, source);
        home.world.advance(SETTLE_TIME);
        home.restart(lost);
        home.world.link(home.id, source);
        assert_eq!(home.consume(1), ["9 old", "1 old"], "{lost}");
    }
}

#[test]
fn a_reboot_loses_no_match() {
    let (mut home, source) = with_delayed_events(2);
    home.world.config.boot_clock = Some((2, 997 * SECOND));
    home.restart(0);
    home.world.link(home.id, source);
    assert_eq!(home.consume(1).last().unwrap(), "2 new old");
}

#[test]
fn a_dead_letter_reveals_no_matched_name() {
    let (mut home, mut options) = (Home::new(), DurableOptions::default());
    options.max_attempts = Some(1);
    _ = home.call(SetCommand::Create { within: None, options });
    let names = ["ann/private".to_owned()];
    home.put(&names, "x > 0");
    home.world.await_command(home.id, 5, durable_subscription("all", "failed.x = 1"));

    home.publish(1);
    home.consume(1);
    home.world.disconnect(home.id, 1);
    home.consume(2);
    let [(_, letter)] = &home.world.inboxes[&(home.id, ClientId(5))].durable[..] else { panic!("not one letter") };
    assert!(!format!("{:?}", decode(&letter.event)).contains(&names[0]));
    assert_eq!(home.show().dead_letters, 1);
}

#[test]
fn only_a_set_without_options_and_filters_is_adopted() {
    let mut options = DurableOptions::default();
    (options.key, options.max_attempts) = (Some("x".into()), Some(3));
    let create = |within| SetCommand::Create { within: Some(parse(within)), options: options.clone() };
    let plain = SetCommand::Create { within: None, options: DurableOptions::default() };
    for first in [plain, SetCommand::Open { readable: parse("x < 9") }] {
        let mut home = Home::new();
        _ = home.call(first);
        seal(&mut home.world, home.id);
        home.restart(0);
        home.consume(1);
        assert!(matches!(home.call(create("x > 0")), Reply::InForce { .. }));
        assert_eq!(rejection(home.call(create("x > 1"))), RejectionKind::AlreadyExists);
        home.put(&["a"], "x = 1");
        home.publish(1);
        assert_eq!(home.messages(1), ["1 a"], "the worker has stayed");
        assert_eq!((&*home.show().filter, home.show().max_attempts), ("x > 0", 3));
    }
    let mut home = Home::new();
    home.put(&["a"], "x = 1");
    assert_eq!(rejection(home.call(create("x > 0"))), RejectionKind::AlreadyExists);
}
