//! Random schedules of events and faults, checked against a query that is recomputed from the events.
//!
//! A schedule has 120 seconds with faults and events, and then 100 without. Messages pass through their encoding, and
//! are lost, repeated and reordered. Tables and readers restart, links are cut, and keys move between brokers.
//! Rows are deleted and expire. A stored table restarts from its blocks, after retention has deleted what it acknowledged.

use enroute_filter::{Event, Filter, Value};
use enroute_live::{Change, Entry, LeaveReason, Page, Query, Reader, ReaderId, Reply, Request, Table, TableOptions};
use enroute_testkit::{Random, seed, size};
use enroute_types::{BrokerId, EventId};
use std::collections::BTreeMap;
use std::time::Duration;

const MAX_KEYS: usize = 8;
const CALM_FROM: u64 = 120;
const END: u64 = 220;

#[test]
fn readers_agree_with_the_recomputed_query() {
    let first = seed(0);
    for seed in first..first + size(1_500, 5_000) {
        if let Err(violation) = Schedule::new(seed).run() {
            panic!("seed {seed}: {violation}");
        }
    }
}

type Verdict = Result<(), &'static str>;

fn require(holds: bool, violation: &'static str) -> Verdict {
    if holds { Ok(()) } else { Err(violation) }
}

#[derive(Clone, Copy, PartialEq)]
struct Update {
    published: u64,
    is_deletion: bool,
    key: usize,
    version: u32,
    broker: u64,
    x: i64,
    y: i64,
}

/// The selected values of `x` and `y`, and whether the row is silent.
type Shown = (Option<i64>, Option<i64>, bool);
type Answer = [Option<Shown>; MAX_KEYS];

fn shown(attributes: &Event, is_silent: bool) -> Shown {
    let get = |name| attributes.get(name).and_then(|value| value.as_i64());
    (get("x"), get("y"), is_silent)
}

fn index(key: &Value) -> usize {
    key.as_ref().as_i64().unwrap() as usize
}

/// The options that vary between schedules.
#[derive(Clone, Copy)]
struct Definition {
    max_rows: usize,
    expiry: Option<u64>,
    is_stored: bool,
}

impl Definition {
    fn start(self, now: u64, blocks: &BTreeMap<u64, Vec<u8>>, incarnation: u64) -> Table {
        let options = TableOptions::new(Filter::always(), "key").order("version").since(Duration::MAX);
        let options = options.max_rows(self.max_rows).delete_when(Filter::builder().eq("gone", true).build().unwrap());
        let options = self.expiry.map(Duration::from_secs).into_iter().fold(options, TableOptions::expire_after);
        if !self.is_stored {
            return Table::new(options, incarnation);
        }
        let mut table = Table::stored(options, incarnation, Duration::from_secs(now));
        for (number, block) in blocks {
            table.load(*number, block).unwrap();
        }
        table.finish_loading(None);
        table
    }
}

/// The reference for a table: the latest update of each key and the connected time of its last one, least recently
/// changed first.
#[derive(Default)]
struct Reference(Vec<(Update, i64)>);

impl Reference {
    fn put(&mut self, update: Update, age: u64, clock: u64, definition: Definition) {
        let mut new = (update, clock as i64 - age as i64);
        if let Some(index) = self.0.iter().position(|(old, _)| old.key == update.key) {
            let (old, heard) = self.0[index];
            new = (if old.version < update.version { update } else { old }, heard.max(new.1));
            if new == (old, heard) {
                return;
            }
            self.0.remove(index);
        }
        self.0.push(new);
        if self.0.len() > definition.max_rows {
            self.expire(clock, definition);
        }
        if self.0.len() > definition.max_rows {
            self.0.remove(self.0.iter().position(|(update, _)| update.is_deletion).unwrap_or(0));
        }
    }

    fn expire(&mut self, clock: u64, definition: Definition) {
        self.0.retain(|(_, heard)| definition.expiry.is_none_or(|expiry| clock as i64 - heard < expiry as i64));
    }
}

/// A reader with its judge, which sees only pages and changes.
struct Client {
    id: ReaderId,
    reader: Reader,
    min_x: i64,
    /// The number of attributes that are selected from `x` and `y`.
    selected: usize,
    every: u64,
    silent: Option<u64>,
    page_bytes: u32,
    result: Answer,
    last_change: [Option<u64>; MAX_KEYS],
    /// The recomputed answers since the last round ended.
    answers: Vec<Answer>,
    is_in_snapshot: bool,
    is_ready: bool,
}

impl Client {
    fn new(id: i64, random: &mut Random) -> Client {
        let (min_x, selected) = (random.below(3) as i64, random.below(3) as usize);
        let (every, silent) = (*random.pick(&[0, 0, 4, 9]), *random.pick(&[None, Some(5), Some(20)]));
        let query = Query::new(Filter::parse(&format!("x >= {min_x}")).unwrap()).timeout(Duration::from_secs(9));
        let query = query.select(["key", "x", "y"][..=selected].to_vec()).every(Duration::from_secs(every));
        Client {
            id: ReaderId(id),
            reader: Reader::new(silent.map(Duration::from_secs).into_iter().fold(query, Query::silent)),
            min_x,
            selected,
            every,
            silent,
            page_bytes: *random.pick(&[1, 60, 4_096]),
            result: Answer::default(),
            last_change: [None; MAX_KEYS],
            answers: Vec::new(),
            is_in_snapshot: false,
            is_ready: false,
        }
    }

    fn recompute(&self, reference: &Reference, clock: u64) -> Answer {
        let mut answer = Answer::default();
        for (update, heard) in reference.0.iter().filter(|(update, _)| !update.is_deletion && update.x >= self.min_x) {
            let (x, y) = ((self.selected > 0).then_some(update.x), (self.selected > 1).then_some(update.y));
            answer[update.key] = Some((x, y, self.silent.is_some_and(|silent| clock as i64 - heard >= silent as i64)));
        }
        answer
    }

    fn on_page(&mut self, page: &Page, now: u64) -> Verdict {
        let mut changes = Vec::new();
        if !self.reader.on_page(page, Duration::from_secs(now), &mut changes) {
            return Ok(());
        }
        if page.is_first {
            (self.is_in_snapshot, self.is_ready, self.last_change) = (true, false, [None; MAX_KEYS]);
        }
        for entry in &page.entries {
            match entry {
                Entry::Removal(key, _) => {
                    require(self.result[index(&key.to_value())].is_some(), "a removal names a key that was not shown")?;
                }
                Entry::Row { key, attributes, is_silent } => {
                    let is_new = self.result[index(&key.to_value())] != Some(shown(attributes, *is_silent));
                    require(is_new || self.is_in_snapshot, "an unchanged row was sent")?;
                }
            }
        }
        for change in &changes {
            self.on_change(change, now)?;
        }
        if page.is_last {
            let was_true = |key: usize| self.answers.iter().any(|answer| answer[key] == self.result[key]);
            require((0..MAX_KEYS).all(was_true), "after a round, a key is not as it was at any time in that round")?;
            self.answers.drain(..self.answers.len() - 1);
            self.is_in_snapshot = false;
        }
        require(!page.is_last || self.is_ready, "a complete result was not reported as ready")
    }

    fn on_change(&mut self, change: &Change, now: u64) -> Verdict {
        let (key, row) = match change {
            Change::Enter(row) | Change::Update(row) => {
                (index(&row.key), Some(shown(&row.attributes, row.silent == Some(true))))
            }
            Change::Leave { key, why } => {
                require(*why != LeaveReason::Reset || self.is_in_snapshot, "a row was reset outside a snapshot")?;
                (index(key), None)
            }
            Change::Ready => return require(!std::mem::replace(&mut self.is_ready, true), "ready was repeated"),
            _ => return Ok(()),
        };
        let old = std::mem::replace(&mut self.result[key], row);
        require(matches!(change, Change::Enter(_)) == old.is_none() && old != row, "a change does not fit the result")?;
        let last = self.last_change[key].replace(now);
        require(last.is_none_or(|last| now - last >= self.every), "a key changed twice in one interval")
    }
}

struct Schedule {
    random: Random,
    is_durable: bool,
    keys: u64,
    definition: Definition,
    /// The percentages of lost messages and of seconds with a fault, and the longest delay.
    loss: u64,
    trouble: u64,
    delay: u64,
    now: u64,
    cut_until: u64,
    disconnected_until: u64,
    table: Table,
    table_started: u64,
    /// The table's connected time, and whether it was connected a second ago.
    clock: u64,
    was_connected: bool,
    reference: Reference,
    clients: Vec<Client>,
    /// Messages and updates on their way, with their times of arrival.
    messages: Vec<(u64, Event)>,
    updates: Vec<(u64, Update)>,
    /// All durable updates, and those that the table has yet to replay.
    log: Vec<Update>,
    replay: Vec<Update>,
    versions: [u32; MAX_KEYS],
    /// The blocks of a stored table, the updates that it has received, and how many of those it has acknowledged.
    blocks: BTreeMap<u64, Vec<u8>>,
    received: Vec<Update>,
    acked: usize,
}

impl Schedule {
    fn new(seed: u64) -> Schedule {
        let mut random = Random(seed);
        let (is_durable, keys) = (random.below(10) < 4, 2 + random.below(MAX_KEYS as u64 - 1));
        let max_rows = if is_durable || random.below(2) == 0 { keys } else { 1 + random.below(keys) } as usize;
        let (expiry, is_stored) = (*random.pick(&[None, None, Some(12), Some(40)]), is_durable && random.below(2) == 0);
        let definition = Definition { max_rows, expiry, is_stored };
        Schedule {
            is_durable,
            keys,
            definition,
            loss: *random.pick(&[0, 10, 30]),
            trouble: *random.pick(&[0, 5, 20]),
            delay: *random.pick(&[1, 3, 14]),
            now: 0,
            cut_until: 0,
            disconnected_until: 0,
            table: definition.start(0, &BTreeMap::new(), random.next_u64()),
            table_started: 0,
            clock: 0,
            was_connected: false,
            reference: Reference::default(),
            clients: vec![Client::new(-1, &mut random), Client::new(-2, &mut random)],
            messages: Vec::new(),
            updates: Vec::new(),
            log: Vec::new(),
            replay: Vec::new(),
            versions: [0; MAX_KEYS],
            blocks: BTreeMap::new(),
            received: Vec::new(),
            acked: 0,
            random,
        }
    }

    fn run(mut self) -> Verdict {
        while self.now < END {
            if self.now < CALM_FROM && self.happens(self.trouble) {
                self.inject_fault();
            }
            // A stored table runs inside its broker.
            let is_connected = self.definition.is_stored || self.now >= self.disconnected_until;
            self.clock += u64::from(std::mem::replace(&mut self.was_connected, is_connected) && is_connected);
            self.table.advance(Duration::from_secs(self.now - self.table_started), is_connected);
            self.publish(is_connected);
            self.take_in(is_connected);
            self.exchange_messages(is_connected)?;
            if self.definition.is_stored && self.happens(70) {
                self.save();
            }
            require(self.table.stats().rows <= self.definition.max_rows, "the table has too many rows")?;
            self.now += 1;
        }
        let mut published = Reference::default();
        for update in &self.log {
            published.put(*update, 0, 0, self.definition);
        }
        published.expire(END, self.definition);
        for client in &self.clients {
            require(
                client.is_ready && client.result == client.recompute(&self.reference, self.clock),
                "no convergence",
            )?;
            let is_whole = !self.is_durable || client.result == client.recompute(&published, END);
            require(is_whole, "the result differs from that over all durable events")?;
        }
        Ok(())
    }

    fn save(&mut self) {
        for block in self.table.take_blocks() {
            self.blocks.insert(block.number, block.bytes);
            self.blocks.retain(|number, _| *number >= block.keep_from);
        }
        if self.happens(50) {
            self.acked = self.received.len();
        }
    }

    fn happens(&mut self, percent: u64) -> bool {
        self.random.below(100) < percent
    }

    fn inject_fault(&mut self) {
        let client = self.random.below(2) as usize;
        match self.random.below(5) {
            0 => {
                self.table = self.definition.start(self.now, &self.blocks, self.random.next_u64());
                (self.table_started, self.clock, self.was_connected) = (self.now, 0, false);
                (self.reference, self.updates, self.replay) = (Reference::default(), Vec::new(), self.log.clone());
                self.received.truncate(self.acked);
                for update in self.replay.extract_if(.., |update| self.received.contains(update)) {
                    self.reference.put(update, self.now - update.published, 0, self.definition);
                }
                self.replay.sort_by_cached_key(|_| self.random.next_u64());
                self.send(Reply::Started.to_event("table", ReaderId::ALL).unwrap());
            }
            // The table forgets a reader that is still there.
            1 => _ = self.table.request(self.clients[client].id, Request::Close),
            2 => self.clients[client] = Client::new(self.now as i64 + 1, &mut self.random),
            3 => self.cut_until = self.now + 1 + self.random.below(30),
            _ => self.disconnected_until = self.now + 1 + self.random.below(15),
        }
    }

    /// Any of three brokers publishes any key, and the events overtake each other.
    fn publish(&mut self, is_connected: bool) {
        for _ in 0..if self.now < CALM_FROM { *self.random.pick(&[0, 0, 1, 2]) } else { 0 } {
            let key = self.random.below(self.keys).min(self.random.below(self.keys)) as usize;
            self.versions[key] += 1;
            let (broker, x, y) = (self.random.below(3), self.random.below(4) as i64, self.random.below(2) as i64);
            let (published, is_deletion) = (self.now, self.happens(15));
            let update = Update { published, is_deletion, key, version: self.versions[key], broker, x, y };
            self.log.extend(self.is_durable.then_some(update));
            if self.is_durable || is_connected && !self.happens(self.loss) {
                self.updates.push((self.now + self.random.below(self.delay), update));
            }
        }
    }

    fn take_in(&mut self, is_connected: bool) {
        let is_due = |(at, _): &mut (u64, Update)| *at <= self.now && (is_connected || !self.is_durable);
        let due: Vec<Update> = self.updates.extract_if(.., is_due).map(|(_, update)| update).collect();
        if is_connected {
            for update in self.replay.drain(..self.replay.len().min(12)).chain(due) {
                let Update { published, is_deletion, key, version, broker, x, y } = update;
                let age = if self.is_durable { self.now - published } else { 0 };
                let event = Event::builder().attribute("key", key as i64).attribute("version", version);
                let id = EventId { origin: BrokerId(broker), incarnation: 1, sequence: version.into() };
                let event = event.attribute("x", x).attribute("y", y).attribute("gone", is_deletion).build().unwrap();
                self.table.put_all(&[(id, event, Duration::from_secs(age))]);
                self.reference.put(update, age, self.clock, self.definition);
                self.received.push(update);
            }
        }
        // A table that has not caught up has no answer that counts.
        if self.replay.is_empty() {
            self.table.set_caught_up();
            if is_connected {
                self.reference.expire(self.clock, self.definition);
            }
            for client in &mut self.clients {
                client.answers.push(client.recompute(&self.reference, self.clock));
            }
        }
    }

    fn exchange_messages(&mut self, is_connected: bool) -> Verdict {
        let mut replies = Vec::new();
        for (_, event) in self.messages.extract_if(.., |(at, _)| *at <= self.now) {
            if let Some((reader, request)) = Request::from_event(&event).filter(|_| is_connected) {
                replies.extend(self.table.request(reader, request).map(|reply| (reader, reply)));
            }
            let reader = event.get("enroute.reader").and_then(|id| id.as_i64()).map(ReaderId);
            for client in self.clients.iter_mut().filter(|it| reader == Some(it.id) || reader == Some(ReaderId::ALL)) {
                match Reply::from_event(&event) {
                    Some(Reply::Page(page)) => client.on_page(&page, self.now)?,
                    Some(Reply::Started) => client.reader.ask_again(),
                    Some(Reply::Refused(_)) | None => return Err("a reply is a refusal or cannot be read"),
                }
            }
        }
        replies.extend(self.table.serve());
        let mut outgoing: Vec<_> = replies.iter().map(|(reader, reply)| reply.to_event("table", *reader)).collect();
        for client in &mut self.clients {
            let mut changes = Vec::new();
            if let Some(mut ask) = client.reader.poll(Duration::from_secs(self.now), &mut changes) {
                ask.page_bytes = client.page_bytes;
                outgoing.push(Request::Ask(ask).to_event("table", client.id));
            }
            client.is_ready &= !changes.contains(&Change::Stale);
        }
        for event in outgoing {
            self.send(event.unwrap());
        }
        Ok(())
    }

    fn send(&mut self, message: Event) {
        if self.now >= CALM_FROM {
            self.messages.push((self.now + 1, message));
        } else if self.now >= self.cut_until && !self.happens(self.loss) {
            for _ in 0..1 + u64::from(self.happens(5)) {
                self.messages.push((self.now + 1 + self.random.below(self.delay), message.clone()));
            }
        }
    }
}
