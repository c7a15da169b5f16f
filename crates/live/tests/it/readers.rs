//! Many readers of one table: the matcher and the indexes, checked against a test of every row.

use enroute_filter::{Event, Filter};
use enroute_live::{Change, Query, Reader, ReaderId, Reply, Request, Table, TableOptions};
use enroute_testkit::{Random, seed};
use enroute_types::{BrokerId, EventId};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::Duration;

struct Site {
    table: Table,
    now: Duration,
    sequence: u64,
}

/// A reader, with each row of its result and whether that is silent.
struct Client {
    reader: Reader,
    filter: Filter,
    silence: Duration,
    rows: BTreeMap<i64, (Event, bool)>,
}

impl Client {
    fn new(filter: &str, silence: u64) -> Client {
        let (filter, silence) = (Filter::parse(filter).unwrap(), Duration::from_secs(silence));
        Client {
            reader: Reader::new(Query::new(filter.clone()).silent(silence)),
            filter,
            silence,
            rows: BTreeMap::new(),
        }
    }

    fn apply(&mut self, change: Change) {
        match change {
            Change::Enter(row) | Change::Update(row) => {
                self.rows.insert(row.key.as_ref().as_i64().unwrap(), (row.attributes, row.silent == Some(true)));
            }
            Change::Leave { key, .. } => _ = self.rows.remove(&key.as_ref().as_i64().unwrap()).unwrap(),
            _ => {}
        }
    }
}

impl Site {
    fn new() -> Site {
        let options = TableOptions::new(Filter::always(), "k").delete_when(Filter::parse("gone").unwrap());
        Site { table: Table::new(options, 1), now: Duration::ZERO, sequence: 0 }
    }

    fn put(&mut self, row: &Value) -> Event {
        self.sequence += 1;
        let event = Event::from_document(&row.to_string()).unwrap();
        self.table.put(
            EventId { origin: BrokerId(1), incarnation: 1, sequence: self.sequence },
            &event,
            Duration::ZERO,
        );
        event
    }

    /// Passes on the asks and their pages once, and returns whether anything is left to do.
    fn turn(&mut self, clients: &mut [Client]) -> bool {
        for (id, client) in (0..).zip(&mut *clients) {
            if let Some(ask) = client.reader.poll(self.now, &mut Vec::new()) {
                self.table.request(ReaderId(id), Request::Ask(ask));
            }
        }
        let replies = self.table.serve();
        for (ReaderId(id), reply) in &replies {
            let Reply::Page(page) = reply else { panic!("{reply:?}") };
            let (client, mut changes) = (&mut clients[*id as usize], Vec::new());
            client.reader.on_page(page, self.now, &mut changes);
            for change in changes {
                client.apply(change);
            }
        }
        !replies.is_empty() || self.table.next_wake() == Some(Duration::ZERO)
    }
}

/// There are more attributes than a table has indexes.
const ATTRIBUTES: u64 = 10;

fn random_client(random: &mut Random) -> Client {
    let tests = ["= 1", "= 2.5", "= 'x'", "= TRUE", "IN (1, 'xy')", "> 1", "PREFIX 'x'", "LIKE '%y'", "IS NULL"];
    let [a, b, c] = [(); 3].map(|()| format!("a{} {}", random.below(ATTRIBUTES), random.pick(&tests)));
    let filters = [format!("{a} AND {b}"), format!("{a} OR {b} AND {c}"), format!("k IN (3, 4.0) OR {a}"), a];
    let silence = *random.pick(&[2, 5, 1_000]);
    Client::new(random.pick(&filters).as_str(), silence)
}

#[test]
fn each_reader_has_exactly_the_rows_that_match() {
    let values = [json!(1), json!(1.0), json!(2.5), json!("x"), json!("xy"), json!(true), json!(null)];
    let mut random = Random(seed(0));
    let (mut site, mut rows) = (Site::new(), BTreeMap::new());
    let mut clients: Vec<_> = (0..12).map(|_| random_client(&mut random)).collect();
    for _ in 0..400 {
        site.now += Duration::from_secs(1);
        site.table.advance(site.now, true);
        let replaced = random.below(12);
        site.table.request(ReaderId(replaced as i64), Request::Close);
        clients[replaced as usize] = random_client(&mut random);
        // A burst takes the readers of many rows out of the matcher.
        for _ in 0..*random.pick(&[0, 1, 20, 300]) {
            let (key, is_gone) = (random.below(200) as i64, random.below(8) == 0);
            let mut row = json!({ "k": key, "gone": is_gone });
            for attribute in 0..ATTRIBUTES {
                row[format!("a{attribute}")] = random.pick(&values).clone();
            }
            let version = (site.put(&row), site.now);
            rows.insert(key, (!is_gone).then_some(version));
            if random.below(200) == 0 {
                site.turn(&mut clients);
            }
        }
        while site.turn(&mut clients) {}
        for client in &clients {
            let expected = rows.iter().filter_map(|(key, row)| {
                let (event, at) = row.as_ref().filter(|(event, _)| client.filter.matches(event))?;
                Some((*key, (event.clone(), *at + client.silence <= site.now)))
            });
            assert!(client.rows == expected.collect(), "{} at {:?}", client.filter, site.now);
        }
    }
}

/// A view visits 4,096 keys in one turn, so a reader that scanned this table would need several.
#[test]
fn a_reader_does_not_visit_the_rows_of_others() {
    let mut site = Site::new();
    let filters = ["a = 'all' AND owner = 1999", "k IN (1, 2, 3, 4, 9999)", "owner = 1998 OR team = 'red'"];
    let mut clients = filters.map(|filter| Client::new(filter, 1_000));
    for round in 0..2 {
        for key in 0..10_000 {
            site.put(&json!({ "k": key, "a": "all", "owner": key / 5, "round": round }));
        }
        site.turn(&mut clients);
        for client in &clients {
            let rounds: Vec<_> = client.rows.values().map(|(row, _)| row.get("round").unwrap().as_i64()).collect();
            assert_eq!(rounds, [Some(round); 5], "{}", client.filter);
        }
    }
}

#[test]
fn indexes_count_as_memory_and_give_way_to_rows_and_readers() {
    const ROOM: usize = 100_000;
    let memory_of_readers = |limit: fn(&mut Table)| {
        let mut site = Site::new();
        limit(&mut site.table);
        for key in 0..1_000 {
            site.put(&json!({ "k": key, "a": key, "b": key, "c": key, "d": key, "e": key, "f": key }));
        }
        let mut clients = ["a", "b", "c", "d", "e", "f"].map(|name| Client::new(&format!("{name} = 7"), 1_000));
        while site.turn(&mut clients) {}
        assert!(clients.iter().all(|client| client.rows.keys().eq(&[7])));
        assert_eq!(site.table.stats().rows, 1_000);
        site.table.memory() - site.table.stats().bytes
    };
    assert!(memory_of_readers(|_| {}) > ROOM);
    assert!((ROOM / 2..=ROOM).contains(&memory_of_readers(|table| table.set_max_bytes(4 * ROOM - 4_000))));
    assert!((ROOM / 2..=ROOM).contains(&memory_of_readers(|table| table.set_reader_share(ROOM))));
    assert!(memory_of_readers(|table| table.set_reader_share(1_000)) <= 1_000);
}
