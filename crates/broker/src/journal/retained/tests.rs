//! The map with its packed tombstones, compared with a plain list of entries.

use super::super::entry::{decode, encode};
use super::super::pieces::Pieces;
use super::index::terms;
use super::map::{MapEntry, Progress};
use super::*;
use crate::Position;
use crate::common::Checkpoint;
use bytes::Bytes;
use enroute_filter::{Event, EventBuilder, Value};
use enroute_testkit::Random;
use std::borrow::Cow;
use std::collections::BTreeMap;

fn message(topic: &str) -> EventBuilder {
    let levels = topic.split('/').zip(1..);
    let event = levels.fold(Event::builder(), |event, (text, level)| event.attribute(format!("topic.l{level}"), text));
    event.attribute("topic", topic).attribute("mqtt.retain", true)
}

fn random_event(topic: &str, version: u64, random: &mut Random) -> Event {
    let values: [Value; 6] = [(version as i64).into(), i64::MIN.into(), 1.into(), true.into(), 1.0.into(), "x".into()];
    let mut event = message(topic).payload(*random.pick(&["", "", "value"]));
    for name in ["enroute.ttl", "mqtt.at", "mqtt.clear", "mqtt.client", "mqtt.qos", "other", "topic.l20"] {
        if random.below(4) == 0 {
            event = event.attribute(name, random.pick(&values).clone());
        }
    }
    event.build().unwrap()
}

fn checkpoint_of(map: &RetainedMap) -> Checkpoint {
    let mut pieces = Pieces::default();
    map.encode(&mut pieces);
    Checkpoint { ledger: pieces.finish(), blocks: Vec::new() }
}

fn visited(map: &RetainedMap, pattern: &str) -> Vec<MapEntry> {
    let (mut found, mut next) = (Vec::new(), Some(0));
    while let Some(from) = next {
        next = map.visit(pattern, from, |entry| {
            found.push(entry.clone());
            found.len() % 7 != 0
        });
    }
    found.sort_by_key(|entry| entry.changed);
    found
}

/// `entries` are in the order of their changes.
fn assert_has(map: &RetainedMap, entries: &[MapEntry]) {
    let topic = |entry: &MapEntry| retained_topic(&entry.event).unwrap().to_owned();
    for (index, entry) in entries.iter().enumerate() {
        assert_eq!(map.get(&topic(entry)).as_deref(), Some(entry));
        assert_eq!(map.with_fingerprint(entry.fingerprint).as_deref(), Some(entry));
        assert_eq!(map.changes_after(entry.changed).next().as_deref(), entries.get(index + 1));
    }
    assert_eq!(map.changes_after(Position::default()).map(Cow::into_owned).collect::<Vec<_>>(), entries);
    assert_eq!((map.len(), map.bytes()), (entries.len(), entries.iter().map(|it| it.event.as_bytes().len()).sum()));
    assert_eq!(map.digest(), entries.iter().fold(0, |sum: u64, it| sum.wrapping_add(it.fingerprint)));
    for pattern in ["#", "a/#", "+/7", "+/7/#", "b/+/+", "a/3", "a/3/", "+", "c/#"] {
        let is_found = |it: &&MapEntry| terms(pattern).iter().all(|term| terms(&topic(it)).contains(term));
        assert_eq!(visited(map, pattern), entries.iter().filter(is_found).cloned().collect::<Vec<_>>(), "{pattern}");
    }
}

#[test]
fn packing_changes_no_entry_and_release_0_1_3_can_read_and_write_the_checkpoint() {
    let (mut random, mut map, mut plain) = (Random(1), RetainedMap::default(), BTreeMap::new());
    let mut changed = Position { incarnation: 1, number: 0 };
    for round in 0..8 {
        // Its blocks must not show the later changes.
        let earlier = checkpoint_of(&map);
        let earlier_bytes = earlier.to_bytes();
        for _ in 0..600 {
            let last = *random.pick(&["", "/", "/\u{e4}", "/1/2/3/4/5/6/7/8/9"]);
            let topic = format!("{}/{}{last}", random.pick(&["a", "b"]), random.below(40));
            if random.below(10) < [1, 10, 3][round % 3] {
                plain.remove(&topic);
                map.apply(&RetainedRecord::Removed { topic }, None);
                continue;
            }
            changed.number += 1 + random.below(30);
            let version = random.next_u64() >> random.below(40);
            let event = random_event(&topic, version, &mut random);
            map.apply(&RetainedRecord::Put { version, changed }, Some(&event));
            plain.insert(topic, MapEntry { version, fingerprint: fingerprint(version, &event), changed, event });
        }
        assert_eq!(earlier.to_bytes(), earlier_bytes);
        let mut entries: Vec<MapEntry> = plain.values().cloned().collect();
        entries.sort_by_key(|entry| entry.changed);
        assert_has(&map, &entries);

        type Released = (Progress, Position, Vec<(u64, Position, Bytes)>);
        let (mut released, _) = decode::<Released>(&checkpoint_of(&map).to_bytes()).unwrap();
        released.2.sort_by_key(|(_, changed, _)| *changed);
        assert!(released.2.iter().map(|it| (it.0, it.1, &it.2)).eq(entries.iter().map(MapEntry::stored)));
        released.2.reverse();
        let mut written = Vec::new();
        encode(&released, &mut written);
        assert_has(&decode::<RetainedMap>(&written).unwrap().0, &entries);
        changed = Position { incarnation: changed.incarnation + 1, number: 0 };
    }
}

#[test]
fn notes_survive_a_checkpoint_and_are_no_messages_for_release_0_1_3() {
    let (mut map, at) = (RetainedMap::default(), |number| Position { incarnation: 1, number });
    let events = ["own", "copied"].map(|topic| message(topic).payload("1").build().unwrap());
    for (event, number) in events.iter().zip(1..) {
        map.apply(&RetainedRecord::Put { version: 7, changed: at(number) }, Some(event));
    }
    let forgotten = Note::Forgotten(crate::envelope::Forgotten { version: 5, at: at(3) });
    for note in [forgotten, Note::Shared(vec![fingerprint(7, &events[1])]), Note::Peer(crate::BrokerId(9), None)] {
        map.apply(&RetainedRecord::Put { version: 0, changed: RetainedMap::START }, Some(&note.to_event()));
    }
    let shared = |map: &RetainedMap| events.each_ref().map(|event| map.is_shared(fingerprint(7, event)));
    let bytes = checkpoint_of(&map).to_bytes();
    let opened = decode::<RetainedMap>(&bytes).unwrap().0;
    assert_eq!((&opened.horizon, opened.head(), shared(&opened)), (&map.horizon, at(3), [false, true]));

    // That release skips the events without a topic, and writes the others back.
    let (mut released, _) = decode::<(Progress, Position, Vec<(u64, Position, Bytes)>)>(&bytes).unwrap();
    released.2.retain(|it| retained_topic(&Event::from_bytes(it.2.clone(), &Default::default()).unwrap()).is_some());
    let mut written = Vec::new();
    encode(&released, &mut written);
    let opened = decode::<RetainedMap>(&written).unwrap().0;
    assert_eq!((opened.digest(), shared(&opened)), (map.digest(), [false; 2]));
    assert_eq!(opened.horizon.dependents, [(crate::BrokerId(9), Dependent::Unknown)].into());
}

#[test]
fn a_cleared_topic_takes_about_a_hundred_bytes_and_a_lookup_skips_it() {
    const TOPICS: u64 = 20_000;
    let mut map = RetainedMap::default();
    for number in 1..=TOPICS {
        let version = (1 << 50) + number;
        let event = message(&format!("jobs/{number}/state")).attribute("mqtt.at", version as i64);
        let record = RetainedRecord::Put { version, changed: Position { incarnation: 1, number } };
        map.apply(&record, Some(&event.attribute("mqtt.clear", true).attribute("mqtt.qos", 1).build().unwrap()));
    }
    assert!(map.memory() < 120 * TOPICS as usize, "{}", map.memory());
    for pattern in ["jobs/19999/state", "jobs/19999/#", "+/19999/+"] {
        let mut found = 0;
        let next = map.visit(pattern, 0, |_| {
            found += 1;
            true
        });
        assert_eq!((found, next), (1, None), "{pattern}");
    }
    while map.drop_tombstones(u64::MAX, |_| true) {}
    assert_eq!((map.len(), map.memory(), map.digest()), (0, 0, 0));
}
