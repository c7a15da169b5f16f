//! The behaviour that the random schedules do not cover: values, limits, timers and malformed messages.

use enroute_filter::{Event, Filter, Limits};
use enroute_live::{Block, Change, Query, Reader, ReaderId, Reply, Request, Table, TableOptions, Warning};
use enroute_testkit::Random;
use enroute_types::{BrokerId, EventId};
use std::collections::BTreeMap;
use std::time::Duration;

const READER: ReaderId = ReaderId(1);
const READY: &str = r#"{"ready":true}"#;

fn options() -> TableOptions {
    TableOptions::new(Filter::always(), "k")
}

/// A table and one reader, with a perfect link.
struct Pair {
    table: Table,
    reader: Reader,
    now: Duration,
    sequence: u64,
    /// The size of all messages so far.
    bytes: usize,
}

impl Pair {
    fn new(options: TableOptions, query: Query) -> Pair {
        Pair { table: Table::new(options, 1), reader: Reader::new(query), now: Duration::ZERO, sequence: 0, bytes: 0 }
    }

    fn put(&mut self, json: &str) {
        self.put_from(1, 0, json);
    }

    fn put_from(&mut self, broker: u64, age: u64, json: &str) {
        self.sequence += 1;
        let id = EventId { origin: BrokerId(broker), incarnation: 1, sequence: self.sequence };
        self.table.put(id, &Event::from_document(json).unwrap(), Duration::from_secs(age));
    }

    /// Lets time pass, and exchanges messages until both sides wait.
    fn changes_after(&mut self, seconds: u64) -> Vec<Change> {
        self.now += Duration::from_secs(seconds);
        self.table.advance(self.now, true);
        let mut changes = Vec::new();
        loop {
            for (_, reply) in self.table.serve() {
                let event = reply.to_event("table", READER).unwrap();
                self.bytes += event.as_bytes().len();
                let Some(Reply::Page(page)) = Reply::from_event(&event) else { panic!("{reply:?}") };
                assert!(self.reader.on_page(&page, self.now, &mut changes));
            }
            if let Some(ask) = self.reader.poll(self.now, &mut changes) {
                assert_eq!(self.table.request(READER, Request::Ask(ask)), None);
            } else if self.table.next_wake() != Some(Duration::ZERO) {
                return changes;
            }
        }
    }

    fn lines(&mut self) -> Vec<String> {
        self.changes_after(0).iter().map(Change::to_json).collect()
    }
}

fn first_ask() -> Request {
    Request::Ask(Reader::new(Query::default()).poll(Duration::ZERO, &mut Vec::new()).unwrap())
}

#[test]
fn rows_keep_their_arrays_and_nesting() {
    let order = r#"{"k":"a\"","tags":["x",1],"customer":{"tier":"gold","phone":null},"customers":2}"#;
    for (select, attributes) in [
        (&[][..], order),
        (&["tags", "customer"], r#"{"customer":{"tier":"gold"},"k":"a\"","tags":["x",1]}"#),
        (&["tags[0]"], r#"{"k":"a\"","tags":["x",1]}"#),
        (&["customer.tier", "missing", "enroute"], r#"{"customer":{"tier":"gold"},"k":"a\""}"#),
    ] {
        let mut pair = Pair::new(options(), Query::new("'x' IN tags".parse().unwrap()).select(select.to_vec()));
        pair.put(order);
        assert_eq!(pair.lines(), [&format!(r#"{{"change":"enter","key":"a\"","attributes":{attributes}}}"#), READY]);
    }
}

#[test]
fn keys_and_orders_compare_as_in_filters() {
    let mut pair = Pair::new(options().order("v"), Query::default().select(["n"]));
    for json in [r#"{"k":7,"v":10,"n":1}"#, r#"{"k":7.0,"v":10.5,"n":2}"#, r#"{"k":7,"v":9,"n":3}"#] {
        pair.put(json);
    }
    pair.put(r#"{"k":"7","v":"a","n":4}"#);
    pair.put(r#"{"k":"7","v":"a","n":5}"#);
    pair.put(r#"{"k":8,"n":6}"#);
    pair.put(r#"{"v":1,"n":7}"#);
    let number = r#"{"change":"enter","key":7,"attributes":{"k":7.0,"n":2}}"#;
    let string = r#"{"change":"enter","key":"7","attributes":{"k":"7","n":5}}"#;
    let [ignored, outranked] = [Warning::Ignored(2), Warning::Outranked(1)].map(|it| Change::Warning(it).to_json());
    assert_eq!(pair.lines(), [number, string, &ignored, &outranked, READY]);
}

#[test]
fn versions_that_round_to_one_float_rank_by_their_digits() {
    for (older, newer) in [
        ("18446744073709551557", "18446744073709551558"),
        ("-18446744073709551558", "-18446744073709551557"),
        ("1700000000.12345678", "1700000000.123456781"),
        ("1700000000.5", "1700000000.500000001"),
    ] {
        for arrivals in [[(older, 1), (newer, 2)], [(newer, 2), (older, 1)]] {
            let mut pair = Pair::new(options().order("v"), Query::default().select(["n"]));
            for (version, n) in arrivals {
                pair.put(&format!(r#"{{"k":1,"v":{version},"n":{n}}}"#));
            }
            assert_eq!(pair.lines()[0], r#"{"change":"enter","key":1,"attributes":{"k":1,"n":2}}"#, "{arrivals:?}");
        }
    }
}

#[test]
fn without_an_order_the_younger_event_wins_and_the_table_warns() {
    let mut pair = Pair::new(options(), Query::default());
    pair.put_from(1, 60, r#"{"k":1,"n":1}"#);
    pair.put_from(2, 10, r#"{"k":1,"n":2}"#);
    pair.put_from(3, 30, r#"{"k":1,"n":3}"#);
    let row = r#"{"change":"enter","key":1,"attributes":{"k":1,"n":2}}"#;
    assert_eq!(pair.lines(), [row, &Change::Warning(Warning::Unordered).to_json(), READY]);
}

#[test]
fn a_full_table_evicts_the_least_recently_updated_row_and_says_so() {
    let mut probe = Pair::new(options(), Query::default());
    probe.put(r#"{"k":1}"#);
    for options in [options().max_rows(2), options().max_bytes(2 * probe.table.stats().bytes)] {
        let mut pair = Pair::new(options, Query::new("k = 2".parse().unwrap()));
        for key in [1, 2, 1] {
            pair.put(&format!(r#"{{"k":{key}}}"#));
        }
        assert_eq!(pair.lines().len(), 2);
        pair.put(r#"{"k":3}"#);
        let warning = Change::Warning(Warning::Evicted(1)).to_json();
        assert_eq!(pair.lines(), [r#"{"change":"leave","key":2,"why":"evicted"}"#, &warning]);
        pair.table.set_lost(3);
        assert_eq!(pair.lines(), [r#"{"lost":3}"#]);
    }
}

#[test]
fn a_predicate_hides_events_from_the_counts_too() {
    let mut pair = Pair::new(options().max_rows(1).admit(|event| event.get("secret").is_none()), Query::default());
    for json in [r#"{"k":1}"#, r#"{"k":2,"secret":1}"#, r#"{"secret":1}"#] {
        pair.put(json);
    }
    assert_eq!(pair.lines(), [r#"{"change":"enter","key":1,"attributes":{"k":1}}"#, READY]);
}

#[test]
fn the_table_wakes_when_a_row_falls_silent() {
    let mut pair = Pair::new(options(), Query::default().silent(Duration::from_secs(5)));
    pair.put(r#"{"k":1}"#);
    pair.changes_after(2);
    assert_eq!(pair.table.next_wake(), Some(Duration::from_secs(3)));
    let update = |silent| format!(r#"{{"change":"update","key":1,"attributes":{{"k":1}},"silent":{silent}}}"#);
    assert_eq!(pair.changes_after(3)[0].to_json(), update(true));
    assert_eq!(pair.table.next_wake(), Some(Duration::from_secs(20)), "only the held ask is left");
    pair.put(r#"{"k":1}"#);
    assert_eq!(pair.lines(), [update(false)]);
}

#[test]
fn a_minute_of_a_thousand_sensors_is_one_row_each() {
    let mut pair = Pair::new(options(), Query::default().select(["celsius"]).every(Duration::from_secs(60)));
    let mut changes = 0;
    for second in 0..=60_u32 {
        for sensor in 0..1_000 {
            let event = Event::builder().attribute("k", format!("sensor-{sensor:04}")).attribute("celsius", second);
            let id = EventId { origin: BrokerId(1), incarnation: 1, sequence: u64::from(second) * 1_000 + sensor };
            pair.table.put(id, &event.attribute("site", "north").build().unwrap(), Duration::ZERO);
        }
        if second == 1 {
            (pair.bytes, changes) = (0, 0);
        }
        changes += pair.changes_after(1).len();
    }
    assert!(changes == 1_000 && pair.bytes < 65_000, "{changes} changes in {} bytes", pair.bytes);
}

#[test]
fn a_selective_query_finds_its_rows_among_many() {
    let mut pair = Pair::new(options(), Query::new("k IN (0, 9999)".parse().unwrap()));
    for key in 0..10_000 {
        pair.put(&format!(r#"{{"k":{key}}}"#));
    }
    assert!(matches!(pair.changes_after(0)[..], [Change::Enter(_), Change::Enter(_), Change::Ready]));
}

#[test]
fn a_full_table_refuses_readers_until_one_has_ended_or_idled() {
    let mut table = Table::new(options().max_readers(1), 1);
    assert_eq!(table.request(ReaderId(1), first_ask()), None);
    let refusal = Some(Reply::Refused("the table has reached its limit of 1 readers".into()));
    assert_eq!(table.request(ReaderId(2), first_ask()), refusal);
    table.request(ReaderId(1), Request::Close);
    assert_eq!(table.request(ReaderId(2), first_ask()), None);
    assert_eq!(table.serve().len(), 1);
    table.advance(Duration::from_secs(59), true);
    assert_eq!(table.request(ReaderId(3), first_ask()), refusal);
    table.advance(Duration::from_secs(60), true);
    assert_eq!(table.request(ReaderId(3), first_ask()), None);
}

#[test]
fn a_reader_of_two_tables_warns_and_stays_with_one() {
    let (mut tables, mut reader) = ([1, 2].map(|it| Table::new(options(), it)), Reader::new(Query::default()));
    let (mut changes, mut asks) = (Vec::new(), 0);
    while let Some(ask) = reader.poll(Duration::ZERO, &mut changes).filter(|_| asks < 10) {
        asks += 1;
        for table in &mut tables {
            table.request(READER, Request::Ask(ask.clone()));
            if let Some((_, Reply::Page(page))) = table.serve().pop() {
                reader.on_page(&page, Duration::ZERO, &mut changes);
            }
        }
    }
    assert_eq!((changes, asks), (vec![Change::Ready, Change::Warning(Warning::DuplicateName)], 2));
    assert_eq!(tables.each_ref().map(Table::has_rival), [false, true]);
}

#[test]
fn foreign_and_damaged_messages_are_ignored_or_refused() {
    let mut pair = Pair::new(options(), Query::default());
    pair.put(r#"{"k":"a","n":1}"#);
    pair.table.request(READER, first_ask());
    let page = pair.table.serve()[0].1.to_event("table", READER).unwrap();
    let ask = first_ask().to_event("table", READER).unwrap();
    let extended = |event: &Event| event.to_builder().attribute("site", "south").build().unwrap();
    assert!(Reply::from_event(&extended(&page)).is_none() && Request::from_event(&extended(&ask)).is_none());

    let newer = ask.with_payload(&[&[2], &ask.payload()[1..]].concat(), &Limits::default()).unwrap();
    let (reader, request) = Request::from_event(&newer).unwrap();
    assert!(matches!(pair.table.request(reader, request), Some(Reply::Refused(_))));

    let mut random = Random(1);
    for _ in 0..5_000 {
        let event = *random.pick(&[&ask, &page]);
        let mut payload = event.payload().to_vec();
        let place = random.below(payload.len() as u64) as usize;
        payload[place] = *random.pick(&[0, 1, 127, 255]);
        payload.truncate(random.below(4 * payload.len() as u64) as usize);
        let damaged = event.with_payload(&payload, &Limits::default()).unwrap();
        if let Some((reader, request)) = Request::from_event(&damaged) {
            pair.table.request(reader, request);
            pair.table.serve();
            pair.table.next_wake();
        }
        if let Some(Reply::Page(page)) = Reply::from_event(&damaged) {
            Reader::new(Query::default()).on_page(&page, Duration::ZERO, &mut Vec::new());
        }
    }
    assert_eq!(pair.table.stats().rows, 1);
}

#[test]
fn rows_of_large_documents_use_the_fields_of_the_payload() {
    let readings = Vec::from_iter((0..1_100).map(|n| format!(r#""{n}":1"#))).join(",");
    let document = |device: &str, version: u8| {
        format!(r#"{{"r":{{{readings}}},"device":"{device}","version":{version},"site":"north"}}"#)
    };
    let event = Event::from_document(&document("d1", 2)).unwrap();
    assert_eq!(["device", "version", "site"].map(|name| event.get(name)), [None; 3]);
    let north: Filter = "site = 'north'".parse().unwrap();
    for (select, version) in [(&["version"][..], Some(2)), (&["version", "r"], None), (&[], None)] {
        let options = TableOptions::new(Filter::always(), "device").order("version");
        let mut pair = Pair::new(options, Query::new(north.clone()).select(select.to_vec()));
        pair.put(&document("d1", 2));
        pair.put(&document("d1", 1));
        pair.table.narrow(&north);
        let changes = pair.changes_after(0);
        let [Change::Enter(row), Change::Warning(Warning::Outranked(1)), Change::Ready] = &changes[..] else {
            panic!("{changes:?}")
        };
        assert_eq!(row.key.as_ref().as_str(), Some("d1"));
        assert_eq!(row.attributes.get("version"), version.map(enroute_filter::ValueRef::Int));
        assert!(row.attributes.payload().is_empty());

        pair.table.narrow(&"site IS NULL".parse().unwrap());
        pair.put(&document(&"x".repeat(70_000), 1));
        assert_eq!((pair.table.stats().rows, pair.table.stats().ignored), (0, 1));
    }
}

#[test]
fn ids_that_round_to_one_float_are_different_rows_with_all_their_digits() {
    let document = |id: u64| format!(r#"{{"id":{id},"note":null,"sum":12345678901234567.89}}"#);
    let selected = |id: u64| format!(r#"{{"id":"{id}","sum":"12345678901234567.89"}}"#);
    for (select, expected) in [(vec![], &document as &dyn Fn(u64) -> String), (vec!["sum"], &selected)] {
        let query = Query::new("id = 1.8446744073709552e19".parse().unwrap()).select(select);
        let mut pair = Pair::new(TableOptions::new(Filter::always(), "id"), query);
        let ids = u64::MAX - 39..=u64::MAX;
        ids.clone().for_each(|id| pair.put(&document(id)));
        let row = |change: Change| if let Change::Enter(row) = change { Some(row) } else { None };
        let mut rows = Vec::from_iter(
            pair.changes_after(0)
                .into_iter()
                .filter_map(row)
                .map(|row| (row.key.as_ref().as_str().unwrap().parse().unwrap(), row.attributes.to_document())),
        );
        rows.sort();
        assert_eq!(rows, Vec::from_iter(ids.map(|id| (id, expected(id)))));
    }
}

#[test]
fn times_compare_as_times() {
    for (earlier, later) in [
        ("T10:00:00Z", "T10:00:00.25Z"),
        ("T11:00:00+02:00", "T10:00:00Z"),
        ("T10:00:00", " 10:00:01"),
        ("", "T00:00:01Z"),
    ] {
        let mut pair = Pair::new(options().order("at"), Query::default());
        for time in [earlier, later, earlier] {
            pair.put(&format!(r#"{{"k":1,"at":"2026-01-01{time}"}}"#));
        }
        assert!(pair.lines()[0].contains(later) && pair.table.stats().outranked == 1, "{later}");
    }
}

#[test]
fn keys_can_be_expressions() {
    for (expressions, key) in [("site, n", r#""[\"N\",7]""#), ("[a-b]", "1"), ("COALESCE(x, LOWER(site))", r#""n""#)] {
        let options = TableOptions::key_by(Filter::always(), expressions).unwrap();
        let mut pair = Pair::new(options, Query::default().select(["v"]));
        pair.put(r#"{"site":"N","n":7,"a-b":1,"v":1}"#);
        pair.put(r#"{"site":"N","n":7.0,"a-b":1,"v":2}"#);
        assert_eq!(pair.lines(), [&format!(r#"{{"change":"enter","key":{key},"attributes":{{"v":2}}}}"#), READY]);
    }
    for invalid in ["", "a,", "a b", "a = 1", "a, 'b'"] {
        assert!(TableOptions::key_by(Filter::always(), invalid).is_err(), "{invalid}");
    }
}

#[test]
fn rows_are_deleted_or_expire() {
    let reasons = ["deleted", "expired"];
    let options = options().order("v").delete_when("gone".parse().unwrap()).expire_after(Duration::from_secs(9));
    let mut pair = Pair::new(options, Query::default());
    pair.put(r#"{"k":0,"v":1}"#);
    pair.put_from(1, 4, r#"{"k":1,"v":1}"#);
    pair.lines();
    pair.put(r#"{"k":0,"gone":true}"#);
    pair.put_from(2, 1, r#"{"k":0,"v":2}"#);
    let leave = |key: usize| format!(r#"{{"change":"leave","key":{key},"why":"{}"}}"#, reasons[key]);
    assert_eq!((pair.lines(), pair.table.next_wake()), (vec![leave(0)], Some(Duration::from_secs(5))));
    assert_eq!(pair.changes_after(5)[0].to_json(), leave(1));
}

#[test]
fn a_deletion_without_an_order_outranks_what_its_row_did() {
    for (late, is_revived) in [(r#"{"k":0,"v":4}"#, false), (r#"{"k":0,"v":6}"#, true)] {
        let mut pair = Pair::new(options().order("v").delete_when("gone".parse().unwrap()), Query::default());
        for event in [r#"{"k":0,"v":5}"#, r#"{"k":0,"gone":true}"#, r#"{"k":0,"gone":true}"#, late] {
            pair.put(event);
        }
        assert_eq!(pair.lines().iter().any(|line| line.contains("enter")), is_revived, "{late}");
    }
}

#[test]
fn a_cleared_topic_leaves_in_any_order_of_arrival() {
    let message = |topic: &str| {
        Event::builder().attribute("mqtt.retain", true).attribute("topic", topic).attribute("topic.l1", topic)
    };
    let state = |topic| message(topic).attribute("k", topic).attribute("v", 1).payload("on").build().unwrap();
    let events = [state("a"), state("b"), message("a").build().unwrap()];
    for (key, arrivals) in [("k", [0, 1, 2]), ("k", [2, 1, 0]), ("topic", [0, 1, 2]), ("topic", [2, 1, 0])] {
        let mut pair = Pair::new(TableOptions::new("v > 0".parse().unwrap(), key).order("v"), Query::default());
        for index in arrivals {
            let id = EventId { origin: BrokerId(index), incarnation: 1, sequence: 1 };
            pair.table.put(id, &events[index as usize], Duration::from_secs(9 - index));
        }
        assert!(matches!(&pair.changes_after(0)[..], [Change::Enter(row), Change::Ready] if row.key == "b".into()));
        let scope = pair.table.take_wider_scope().unwrap();
        assert!(scope.matches(&events[2]) && !scope.matches(&message("c").build().unwrap()));
    }
}

/// A retained message with a key, or one that clears its topic.
fn retained(topic: &str, key: Option<i64>, at: i64) -> Event {
    let event = Event::builder().attribute("mqtt.retain", true).attribute("mqtt.at", at);
    let event = event.attribute("topic", topic).attribute("topic.l1", topic);
    let event = match key {
        Some(key) => event.attribute("k", key).payload("on"),
        None => event.attribute("mqtt.clear", true),
    };
    event.build().unwrap()
}

fn id(sequence: u64) -> EventId {
    EventId { origin: BrokerId(1), incarnation: 1, sequence }
}

#[test]
fn a_cleared_topic_takes_all_its_retained_keys_except_those_that_have_moved_or_are_later() {
    let events = [("a", Some(1)), ("a", Some(2)), ("a", Some(3)), ("b", Some(2)), ("a", None), ("a", Some(4))];
    for arrivals in [[0, 1, 2, 3, 4, 5], [5, 2, 1, 0, 3, 4], [4, 5, 3, 2, 1, 0]] {
        let mut pair = Pair::new(options(), Query::new("k IN (1, 3)".parse().unwrap()));
        for index in arrivals {
            pair.table.put(id(index as u64), &retained(events[index].0, events[index].1, 0), Duration::ZERO);
        }
        assert_eq!((pair.changes_after(0), pair.table.stats().rows), (vec![Change::Ready], 2));
    }
}

#[test]
fn unrelated_topics_cost_a_table_little() {
    let scoped = || TableOptions::new("v > 0".parse().unwrap(), "k");
    let clearings = scoped().clearings().unwrap();
    assert!(clearings.matches(&retained("a", None, 0)) && !clearings.matches(&retained("a", Some(1), 0)));
    assert_eq!(TableOptions::new("topic.l1 = 'a'".parse().unwrap(), "k").clearings(), None);
    for options in [scoped(), scoped().max_rows(1)] {
        let mut pair = Pair::new(options, Query::default());
        for topic in 0..5_000 {
            pair.table.put(id(topic), &retained(&topic.to_string(), None, 0), Duration::ZERO);
        }
        assert!(pair.lines() == [READY] && pair.table.stats().bytes < 250_000);
    }
}

fn stored(options: TableOptions, blocks: &[Block], accepted_until: Option<Duration>) -> Pair {
    let mut table = Table::stored(options.clone(), 1, Duration::ZERO);
    blocks.iter().try_for_each(|block| table.load(block.number, &block.bytes)).unwrap();
    table.finish_loading(accepted_until);
    table.set_gaps(0, Duration::ZERO);
    table.set_caught_up();
    Pair { table, ..Pair::new(options, Query::new(Filter::never())) }
}

#[test]
fn unrelated_topics_displace_no_deleted_key_also_after_a_restart() {
    let options = || TableOptions::new("v > 0".parse().unwrap(), "k").delete_when("gone".parse().unwrap());
    let mut pair = stored(options().max_rows(3), &[], None);
    pair.put(r#"{"k":1,"v":1,"gone":true}"#);
    assert_eq!(pair.lines(), [READY]);
    assert_eq!(pair.changes_after(1_000), []);
    for topic in 10..20 {
        pair.table.put(id(topic), &retained(&topic.to_string(), None, 0), Duration::ZERO);
    }
    assert_eq!(pair.changes_after(0), []);
    assert_eq!(stored(options().max_rows(1), &pair.table.take_blocks(), None).lines(), [READY]);
}

#[test]
fn a_deletion_is_forgotten_silently_only_if_no_older_event_can_arrive() {
    const DAY: u64 = 86_400;
    for (lag_days, is_reported) in [(0, false), (22, false), (24, true)] {
        let options = || options().max_rows(2).delete_when("gone".parse().unwrap());
        let mut pair = stored(options(), &[], None);
        pair.put_from(1, 30 * DAY, r#"{"k":1,"gone":true}"#);
        pair.table.set_lag(Duration::from_secs(lag_days * DAY));
        pair.put_from(2, 31 * DAY, r#"{"k":1}"#);
        assert_eq!(pair.table.stats().rows, 0, "a table with room keeps the deletion");
        pair.table.set_lag(Duration::from_secs(lag_days * DAY));
        pair.put(r#"{"k":2}"#);
        let mut restarted = stored(options(), &pair.table.take_blocks(), None);
        restarted.put(r#"{"k":3}"#);
        assert_eq!(restarted.changes_after(0).contains(&Change::Warning(Warning::ForgottenDeletions)), is_reported);
    }
}

#[test]
fn an_old_deletion_from_a_new_source_is_kept_for_its_predecessors() {
    const DAY: u64 = 86_400;
    let mut pair = stored(options().max_rows(2).delete_when("gone".parse().unwrap()), &[], None);
    pair.put(r#"{"k":2}"#);
    pair.table.set_lag(Duration::ZERO);
    pair.put_from(3, 30 * DAY, r#"{"k":1,"gone":true}"#);
    pair.put_from(4, 31 * DAY, r#"{"k":1}"#);
    assert_eq!(pair.table.stats().rows, 1);
}

#[test]
fn forgotten_deletions_are_reported_until_they_are_accepted() {
    let options = || options().max_rows(1).delete_when("gone".parse().unwrap());
    let mut pair = stored(options(), &[], None);
    pair.put(r#"{"k":1,"gone":true}"#);
    assert_eq!(pair.lines(), [READY]);
    pair.put(r#"{"k":2}"#);
    assert_eq!(pair.changes_after(0), [Change::Warning(Warning::ForgottenDeletions)]);
    pair.table.set_gaps(0, Duration::ZERO);
    let blocks = pair.table.take_blocks();
    assert_eq!(stored(options(), &blocks, None).lines(), [r#"{"lost":1}"#, READY]);
    assert_eq!(stored(options(), &blocks, Some(Duration::ZERO)).lines(), [READY]);
}

#[test]
fn a_message_from_the_map_ranks_by_its_stated_time_and_is_stored_or_missed() {
    let mut pair = stored(options(), &[], None);
    pair.table.put_retained(&retained("a", Some(1), 5), Duration::from_secs(9));
    let blocks = pair.table.take_blocks();
    assert_eq!([&blocks[..1], &blocks].map(|blocks| stored(options(), blocks, None).table.stats().lost), [1, 0]);
    for (key, at, rows) in [(Some(1), 3, 1), (None, 4, 1), (None, 6, 0)] {
        pair.table.put(id(at), &retained("a", key, at as i64), Duration::ZERO);
        assert_eq!(pair.table.stats().rows, rows, "{at}");
    }
    assert_eq!(pair.lines(), [READY]);
}

#[test]
fn stored_blocks_stay_small_and_survive_a_crash_after_any_of_them() {
    let start = |options, blocks: &BTreeMap<u64, Vec<u8>>| {
        let mut table = Table::stored(options, 1, Duration::ZERO);
        blocks.iter().try_for_each(|(number, block)| table.load(*number, block))?;
        table.finish_loading(None);
        table.set_gaps(0, Duration::ZERO);
        Ok::<_, String>((table.stats().lost, table))
    };
    let (mut blocks, mut random, padding) = (BTreeMap::new(), Random(1), "x".repeat(10_000));
    let (_, mut table) = start(options(), &blocks).unwrap();
    let versions = |table: Table| {
        let mut pair = Pair { table, ..Pair::new(options(), Query::default().select(["v"])) };
        pair.table.set_caught_up();
        let rows = pair
            .changes_after(0)
            .into_iter()
            .filter_map(|it| if let Change::Enter(row) = it { Some(row) } else { None });
        BTreeMap::from_iter(
            rows.map(|row| ["k", "v"].map(|name| row.attributes.get(name).unwrap().as_i64().unwrap() as u64).into()),
        )
    };
    let (mut saved, mut latest) = (BTreeMap::new(), BTreeMap::new());
    for sequence in 0..1_500 {
        let key = if sequence < 100 { sequence } else { random.below(40) };
        let event = Event::builder()
            .attribute("k", key as i64)
            .attribute("v", sequence as i64)
            .attribute("padding", &*padding)
            .build()
            .unwrap();
        table.put(EventId { origin: BrokerId(1), incarnation: 1, sequence }, &event, Duration::ZERO);
        latest.insert(key, sequence);
        for block in if sequence % 50 == 49 { table.take_blocks() } else { Vec::new() } {
            blocks.insert(block.number, block.bytes);
            blocks.retain(|number, _| *number >= block.keep_from);
            let loaded: BTreeMap<u64, u64> = versions(start(options(), &blocks).unwrap().1);
            assert!(latest.keys().all(|key| [saved.get(key), latest.get(key)].contains(&loaded.get(key))));
            saved = loaded;
            assert!(blocks.values().map(Vec::len).sum::<usize>() < 2_500_000);
        }
        assert!(sequence % 50 != 49 || saved == latest);
    }
    assert!(start(TableOptions::new(Filter::always(), "other"), &blocks).unwrap_err().contains("another key"));
    let (losses, narrower) = start(TableOptions::new("k < 7".parse().unwrap(), "k"), &blocks).unwrap();
    assert_eq!((losses, narrower.stats().rows), (1, 7));
    let (_, mut smaller) = start(options().max_rows(90), &blocks).unwrap();
    blocks.extend(smaller.take_blocks().into_iter().map(|block| (block.number, block.bytes)));
    assert_eq!(start(options(), &blocks).map(|(losses, table)| (losses, table.stats().rows)), Ok((10, 90)));
}

#[test]
fn a_definition_that_would_delete_rows_applies_only_with_its_code() {
    let within = |scope: &str| TableOptions::new(scope.parse().unwrap(), "k");
    let first = || within("k > 0").delete_when("gone".parse().unwrap()).expire_after(Duration::from_secs(3_600));
    let start = |options, blocks: &BTreeMap<u64, Vec<u8>>, confirmed: Option<&str>| {
        let mut table = Table::stored(options, 1, Duration::from_secs(60));
        blocks.iter().try_for_each(|(number, block)| table.load(*number, block)).unwrap();
        let change = table.protect_rows(confirmed).unwrap();
        table.finish_loading(None);
        table.set_gaps(0, Duration::ZERO);
        (table, change)
    };
    let save = |table: &mut Table, blocks: &mut BTreeMap<u64, Vec<u8>>| {
        for block in table.take_blocks() {
            blocks.insert(block.number, block.bytes);
            blocks.retain(|number, _| *number >= block.keep_from);
        }
    };
    let mut blocks = BTreeMap::new();
    let (mut table, _) = start(first(), &blocks, None);
    save(&mut table, &mut blocks);
    for sequence in 0..100 {
        let event = Event::builder().attribute("k", sequence as i64 % 10 + 1).build().unwrap();
        table.put(id(sequence), &event, Duration::from_secs(30));
        save(&mut table, &mut blocks);
    }
    assert!(!blocks.contains_key(&1), "compaction has moved the definition");

    for (mistyped, rows) in [
        (within("j > 0"), 10),
        (within("k > 3"), 3),
        (first().delete_when("k = 1".parse().unwrap()), 1),
        (first().expire_after(Duration::from_secs(1)), 10),
        (first().max_rows(6), 4),
        (first().max_bytes(1), 10),
    ] {
        let (mut table, change) = start(mistyped.clone(), &blocks, Some("another code"));
        let change = change.unwrap();
        assert_eq!((change.rows, table.stats().rows, table.stats().lost), (rows, 10, 0));
        table.put(
            id(100),
            &Event::builder().attribute("k", 2).attribute("gone", true).build().unwrap(),
            Duration::ZERO,
        );
        assert_eq!(table.stats().rows, 9, "the earlier definition applies");
        let mut later = blocks.clone();
        save(&mut table, &mut later);
        assert!(start(mistyped.clone(), &later, None).1.is_some());
        let (corrected, none) = start(first(), &later, None);
        assert_eq!((corrected.stats().rows, corrected.stats().lost, none), (9, 0, None));

        let (mut confirmed, none) = start(mistyped, &blocks, Some(&change.code));
        confirmed.set_caught_up();
        confirmed.serve();
        assert_eq!((confirmed.stats().rows, none), (10 - rows, None));
    }
    assert!(start(first().expire_after(Duration::from_secs(600)), &blocks, None).1.is_some());
    assert_eq!(start(within("k > -1").max_rows(10), &blocks, None).1, None);
}

#[test]
fn without_a_stored_definition_a_change_that_deletes_rows_is_an_error() {
    let mut pair = stored(options(), &[], None);
    pair.table.take_blocks();
    pair.put(r#"{"k":1}"#);
    // Like those of release 0.1.7, these blocks have no definition.
    let blocks = pair.table.take_blocks();
    let protect = |options| {
        let mut table = Table::stored(options, 1, Duration::ZERO);
        blocks.iter().try_for_each(|block| table.load(block.number, &block.bytes)).unwrap();
        table.protect_rows(None).map_err(|change| change.rows)
    };
    assert_eq!(protect(options()), Ok(None));
    assert_eq!(protect(TableOptions::new("k > 0".parse().unwrap(), "k")), Ok(None));
    assert_eq!(protect(TableOptions::new("k > 1".parse().unwrap(), "k")), Err(1));
}

#[test]
fn an_accepted_delay_hides_neither_a_loss_nor_a_later_delay() {
    let lost = |table: &mut Table, delays, gaps| {
        table.set_delays(delays, Duration::from_secs(5));
        table.set_gaps(gaps, Duration::from_secs(5));
        table.stats().lost
    };
    let mut table = stored(options(), &[], None).table;
    assert_eq!([1, 0, 1].map(|delays| lost(&mut table, delays, 0)), [1, 0, 1]);
    let blocks = table.take_blocks();
    let [mut before, mut after] =
        [4, 6].map(|until| stored(options(), &blocks, Some(Duration::from_secs(until))).table);
    assert_eq!(lost(&mut before, 1, 0), 1);
    assert_eq!([(1, 0), (1, 1), (0, 1), (1, 1)].map(|(delays, gaps)| lost(&mut after, delays, gaps)), [0, 1, 1, 2]);
}
