use super::*;
use crate::common::PeerFilter;
use crate::envelope::for_request;
use crate::journal::{SetMessage, Stage, entry};
use crate::{BrokerId, EventId, Gap, SummaryBuilder};
use enroute_filter::{Comparison, Conjunction, Constraint, Filter, Limits, Test, Timestamp, Value};
use enroute_testkit::documents::{random_event, random_filter, widened};
use enroute_testkit::{Random, seed};
use std::sync::Arc;

const LONG_NAMES: [&str; 2] = ["a name of more than 16 bytes", "a name of more than 16 bytez"];

fn published(event: &Event) -> Bytes {
    entry::to_bytes(&LogRecord::Published { publisher: None }, Some(event))
}

fn summary_of(entries: impl IntoIterator<Item = Bytes>) -> Vec<u8> {
    let mut builder = SummaryBuilder::default();
    for entry in entries {
        builder.add(&entry);
    }
    builder.finish()
}

fn replay_filter(filter: Filter) -> ReadFilter {
    ReadFilter { filters: vec![Arc::new(PeerFilter::new(Arc::new(filter)))], sets: Vec::new(), is_optional: false }
}

fn may_need(text: &str, summary: &[u8]) -> bool {
    replay_filter(Filter::parse(text).unwrap()).for_blocks().may_need(summary)
}

/// An event that uses up all columns of a summary.
fn wide_event() -> Event {
    (0..200).fold(Event::builder(), |event, index| event.attribute(format!("wide{index}"), index)).build().unwrap()
}

/// Compares random blocks with a plain scan, as a local replay, a remote one and a durable subscription would see them.
fn compare_with_scan(filter_of: fn(&mut Random) -> Filter, event_of: fn(&mut Random) -> Event) {
    let mut random = Random(seed(1));
    let mut blocks = Vec::new();
    for _ in 0..150 {
        let mut events: Vec<Event> = (0..=random.below(4)).map(|_| event_of(&mut random)).collect();
        if random.below(5) == 0 {
            events.insert(random.below(2) as usize, wide_event());
        }
        blocks.push((summary_of(events.iter().map(published)), events));
    }
    let (mut matching, mut skipped) = (0, 0);
    for _ in 0..400 {
        let filter = filter_of(&mut random);
        let exact = ReadFilter {
            filters: vec![Arc::new(PeerFilter::exact(&Arc::new(filter.clone())))],
            sets: Vec::new(),
            is_optional: false,
        };
        let reads = [replay_filter(filter.clone()), replay_filter(for_request(&filter)), exact];
        let reads = reads.map(|read| (read.for_blocks(), read));
        for (summary, events) in &blocks {
            let found = events.iter().find(|event| filter.matches(event));
            matching += usize::from(found.is_some());
            skipped += usize::from(!reads[0].0.may_need(summary));
            for (event, (blocks, read)) in found.iter().flat_map(|event| reads.iter().map(move |read| (event, read))) {
                assert!(blocks.may_need(summary), "{filter} skips {events:?}");
                assert!(read.needs(&published(event)), "{filter} omits {event:?}");
            }
        }
    }
    assert!(matching > 3_000 && skipped > 3_000, "{matching} blocks match, and {skipped} are skipped");
}

/// Values at which keys are rounded, truncated or change their sign.
fn edge_value(random: &mut Random) -> Value {
    let two_pow_53 = 1 << 53;
    let integers = [i64::MIN, -two_pow_53 - 1, -1, 0, 1, two_pow_53, two_pow_53 + 1, i64::MAX - 1, i64::MAX];
    let large = [two_pow_53 as f64, i64::MAX as f64, i64::MIN as f64, f64::INFINITY, f64::NEG_INFINITY];
    let small = [f64::NAN, -f64::NAN, -0.0, 0.0, 1.0, -1.0, 0.5, -0.5, 5e-324, -5e-324];
    let starts = ["", "", "a", "fifteen bytes..", "sixteen bytes...", "\u{10FFFF}\u{10FFFF}\u{10FFFF}\u{10FFFF}"];
    match random.below(9) {
        0 => Value::Bool(random.below(2) == 0),
        1 | 2 => Value::Int(*random.pick(&integers)),
        3 => Value::Float(*random.pick(&large)),
        4 => Value::Float(*random.pick(&small)),
        5 => Value::Time(Timestamp(*random.pick(&integers))),
        _ => Value::String(format!("{}{}", random.pick(&starts), random.pick(&["", "\0", "\0\0", "a", "b", "é"]))),
    }
}

fn edge_event(random: &mut Random) -> Event {
    let mut event = Event::builder();
    for name in ["a", "a\0", LONG_NAMES[0], LONG_NAMES[1]] {
        if random.below(4) > 0 {
            event = event.attribute(name, edge_value(random));
        }
    }
    event.build().unwrap()
}

fn edge_constraint(random: &mut Random) -> Constraint {
    use Comparison::{Eq, Ge, Gt, Le, Lt, Ne};
    let (one, other) = (edge_value(random), edge_value(random));
    let text = one.as_ref().as_str().unwrap_or("a");
    let test = match random.below(12) {
        0 => Test::Absent,
        1 => Test::one_of([one.as_ref(), other.as_ref()]),
        2 => Test::between(&one, &other),
        3 => Test::prefix(text),
        4 => Test::suffix(text),
        5 => Test::like(&format!("{text}%a"), None).unwrap(),
        _ => Test::compare(*random.pick(&[Eq, Eq, Ne, Lt, Le, Gt, Ge]), &one),
    };
    let test = if random.below(4) == 0 { test.complement() } else { test };
    Constraint::new(*random.pick(&["a", "a\0", LONG_NAMES[0], LONG_NAMES[1]]), test)
}

fn edge_filter(random: &mut Random) -> Filter {
    let conjunctions =
        (0..=random.below(2)).filter_map(|_| Conjunction::new((0..=random.below(2)).map(|_| edge_constraint(random))));
    Filter::any_of(conjunctions, &Limits::default()).unwrap()
}

#[test]
fn no_match_is_skipped_for_extreme_values_of_any_type() {
    compare_with_scan(edge_filter, edge_event);
}

#[test]
fn no_match_is_skipped_for_expressions_and_arrays() {
    compare_with_scan(random_filter, random_event);
}

#[test]
fn ranges_the_bloom_filter_and_presence_each_skip_a_block() {
    let event = |n: i64| Event::builder().attribute("n", 2 * n).attribute("id", format!("a long common prefix {n}"));
    let summary = summary_of((0..50).map(|n| published(&event(n).build().unwrap())));
    let needed =
        ["n = 4.0", "n > 97", "id = 'a long common prefix 7'", "id PREFIX 'a l'", "x IS NULL", "n = 3 OR n = 4"];
    let skipped =
        ["n = 3", "n > 98", "n = '4'", "id = 'a long common prefix x'", "id LIKE 'b%c'", "n IS NULL", "x > n"];
    assert_eq!(needed.map(|text| may_need(text, &summary)), [true; 6]);
    assert_eq!(skipped.map(|text| may_need(text, &summary)), [false; 7]);
}

#[test]
fn gaps_unreadable_entries_and_unreadable_summaries_are_never_skipped() {
    let id = EventId { origin: BrokerId(1), incarnation: 1, sequence: 1 };
    let gap = entry::to_bytes(&LogRecord::GapForAll(Gap { after: id, until: id }), None);
    let event = published(&wide_event());
    let read = replay_filter(Filter::parse("n = 1").unwrap());
    for entry in [gap, Bytes::from_static(&[0xff; 9]), event.slice(..event.len() - 1)] {
        assert!(read.needs(&entry) && read.for_blocks().may_need(&summary_of([entry])));
    }
    let summary = summary_of([event]);
    assert!(!may_need("n = 1", &summary));
    assert!([0, 100, summary.len() - 1].iter().all(|length| may_need("n = 1", &summary[..*length])));
}

#[test]
fn a_summary_stays_small_when_every_event_has_new_names() {
    for padding in [0, 240] {
        let event = |n: i32| Event::builder().attribute(format!("{n}{}", "x".repeat(padding)), n).build().unwrap();
        let summary = summary_of((0..5_000).map(|n| published(&event(n))));
        assert!(summary.len() < 14 << 10, "{}", summary.len());
    }
}

#[test]
fn a_summary_excludes_only_what_no_payload_may_supply() {
    let summary = summary_of([published(&Event::from_document(&widened(r#"{"device":"plc-7"}"#)).unwrap())]);
    assert!(may_need("device = 'plc-7' AND enroute.hidden IS NULL", &summary));
    assert!(!may_need("topic = 'a'", &summary));

    let long = "x".repeat(70_000);
    let document = Event::from_document(&format!(r#"{{"n":1,"user":{{"notes":"{long}"}}}}"#)).unwrap();
    let message = Event::builder().attribute("n", 1).attribute("topic.l1", "a").payload(long).build().unwrap();
    let summary = summary_of([published(&document), published(&message)]);
    assert!(may_need("user.notes PREFIX 'x'", &summary) && may_need("value PREFIX 'x'", &summary));
    assert!(!may_need("n = 2", &summary) && !may_need("other = 1", &summary));
}

#[test]
fn a_read_for_a_set_needs_only_the_blocks_with_its_messages() {
    let (event, id) = (wide_event(), EventId { origin: BrokerId(1), incarnation: 1, sequence: 1 });
    let message = |set: &str| {
        let (age, matched) = Default::default();
        let message = SetMessage { set: set.into(), id, age, matched, stage: Stage::New { has_more: false } };
        entry::to_bytes(&LogRecord::SetMessage(message), Some(&event))
    };
    let gap = entry::to_bytes(&LogRecord::GapForAll(Gap { after: id, until: id }), None);
    let read = ReadFilter { filters: Vec::new(), sets: vec!["own".into()], is_optional: false };
    for (entry, is_needed) in
        [(message("own"), true), (gap, true), (message("other"), false), (published(&event), false)]
    {
        assert_eq!([read.needs(&entry), read.for_blocks().may_need(&summary_of([entry]))], [is_needed; 2]);
    }
}
