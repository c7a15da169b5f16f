use crate::{Event, Timestamp, ValueRef};
use proptest::prelude::*;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Reading {
    sensor: String,
    count: i64,
    small: Option<u8>,
    celsius: f32,
    exact: f64,
    ok: bool,
    at: Timestamp,
    unit: Unit,
    wind: Option<Wind>,
    #[serde(rename = "a.b")]
    dotted: i32,
    letter: char,
    winds: Vec<Option<Wind>>,
    grid: Option<Vec<Vec<u64>>>,
    pair: (Timestamp, Unit),
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Unit {
    Celsius,
    Other { name: String, factor: f64 },
    Custom(String),
    Range(i8, i8),
    Labels(Vec<String>),
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Wind {
    gust: f64,
    from: Direction,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Direction(u16);

fn readings() -> impl Strategy<Value = Reading> {
    let text = "[a-z.'\" é]{0,5}";
    let unit = prop_oneof![
        Just(Unit::Celsius),
        (text, -9.0..9.0).prop_map(|(name, factor)| Unit::Other { name, factor }),
        text.prop_map(Unit::Custom),
        any::<(i8, i8)>().prop_map(|(low, high)| Unit::Range(low, high)),
        proptest::collection::vec(text, 0..3).prop_map(Unit::Labels),
    ];
    let wind = (any::<u16>(), -9.0..9.0).prop_map(|(from, gust)| Wind { gust, from: Direction(from) });
    let finite = (any::<f32>(), any::<f64>()).prop_filter("numbers", |(a, b)| !a.is_nan() && !b.is_nan());
    let numbers = (any::<i64>(), any::<Option<u8>>(), finite, any::<i32>());
    (text, numbers, any::<(bool, i64, char)>(), unit, proptest::option::of(wind), any::<Option<Vec<u64>>>()).prop_map(
        |(sensor, (count, small, (celsius, exact), dotted), (ok, at, letter), unit, wind, row)| {
            let at = Timestamp(at);
            let (winds, grid, pair) =
                (vec![wind.clone(); sensor.len()], row.map(|row| vec![row, vec![]]), (at, unit.clone()));
            Reading { sensor, count, small, celsius, exact, ok, at, unit, wind, dotted, letter, winds, grid, pair }
        },
    )
}

proptest! {
    #[test]
    fn structs_round_trip(reading in readings()) {
        let event = Event::from_serialize(&reading).unwrap();
        prop_assert_eq!(event.get("at"), Some(ValueRef::Time(reading.at)));
        prop_assert_eq!(event.deserialize::<Reading>().unwrap(), reading);
    }

    #[test]
    fn events_round_trip_through_json_except_timestamps(reading in readings()) {
        let event = Event::from_serialize(&reading).unwrap();
        let text = event.to_json();
        let read: Event = serde_json::from_str(&text).unwrap();
        prop_assert_eq!(read.to_json(), text);
        prop_assert_eq!(read.attribute_count(), event.attribute_count());
    }
}

#[test]
fn what_attributes_cannot_hold_travels_in_the_payload() {
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Report<'a> {
        host: &'a str,
        at: Timestamp,
        ids: (u64, Vec<u32>),
        id: u64,
        balance: i128,
        trace: String,
    }
    for (id, balance, length) in [(u64::MAX - 58, 1, 1), (1, i128::MIN, 1), (1, 1, 40_000), (u64::MAX, 1, 100_000)] {
        let ids = (id, (0..length).collect());
        let report = Report { host: "a", at: Timestamp(1), ids, id, balance, trace: "x\n".repeat(length as usize) };
        let event = Event::from_serialize(&report).unwrap();
        assert!(event.deserialize::<Report<'_>>().unwrap() == report, "{id} {length}");
        assert_eq!(event.get("at"), Some(crate::ValueRef::Time(report.at)));
    }
}

#[test]
fn errors_name_the_attribute() {
    #[derive(Serialize)]
    struct Bad<T> {
        outer: BTreeMap<&'static str, T>,
    }
    fn error<T: Serialize>(value: T) -> String {
        Event::from_serialize(&Bad { outer: [("inner", value)].into() }).unwrap_err().to_string()
    }
    assert_eq!(error([BTreeMap::from([((1, 2), 3)])]), r#""outer.inner": key must be a string"#);
    let deep = (0..70).fold(serde_json::Value::Null, |inner, _| serde_json::Value::Array(vec![inner]));
    assert!(error(deep).starts_with(r#""outer.inner": limit nesting exceeded"#));
    let early = std::time::UNIX_EPOCH - std::time::Duration::from_secs(1);
    assert_eq!(error(early), r#""outer.inner": SystemTime must be later than UNIX_EPOCH"#, "what others say");
    assert_eq!(
        Event::from_serialize(&5).unwrap_err().to_string(),
        "only a struct or a map can be converted to an event"
    );

    let event = Event::builder().attribute("gust", 1).attribute("from", "north").build().unwrap();
    let error = event.deserialize::<Wind>().unwrap_err().to_string();
    assert_eq!(error, r#""from": invalid type: string "north", expected u16"#);
    let error = Event::builder().build().unwrap().deserialize::<Wind>().unwrap_err().to_string();
    assert_eq!(error, "missing field `gust`");
}

#[test]
fn integers_and_floats_convert_by_value() {
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Of<T> {
        n: T,
    }
    let event = |n: f64| Event::builder().attribute("n", n).build().unwrap();
    assert_eq!(event(3.0).deserialize::<Of<u8>>().unwrap(), Of { n: 3 });
    assert_eq!(event(-3.0).deserialize::<Of<Option<i128>>>().unwrap(), Of { n: Some(-3) });
    assert!(event(3.5).deserialize::<Of<i64>>().is_err());
    assert_eq!(Event::from_serialize(&Of { n: 3_u128 }).unwrap().deserialize::<Of<f64>>().unwrap(), Of { n: 3.0 });
}

#[test]
fn a_value_and_an_object_of_one_name_are_no_trouble() {
    #[derive(Debug, PartialEq, Deserialize)]
    struct Plain<'a> {
        a: i64,
        name: &'a str,
    }
    let event = Event::builder().attribute("a", 1).attribute("a.b", 2).attribute("name", "n").build().unwrap();
    assert_eq!(event.deserialize::<Plain>().unwrap(), Plain { a: 1, name: "n" });
    let map: BTreeMap<String, serde_json::Value> = event.deserialize().unwrap();
    assert_eq!(serde_json::to_string(&map).unwrap(), event.to_json());
}

#[test]
fn lists_are_arrays() {
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Order<'a, T> {
        #[serde(borrow)]
        tags: Vec<&'a str>,
        #[serde(rename = "a.b")]
        winds: Vec<T>,
    }
    let order = Order { tags: vec![], winds: vec![Wind { gust: 2.0, from: Direction(7) }] };
    let event = Event::from_serialize(&order).unwrap();
    let text = r#"{"a.b":[{"gust":2.0,"from":7}],"tags":[]}"#;
    assert_eq!(event.to_json(), text);
    assert_eq!(serde_json::from_str::<Event>(text).unwrap(), event);
    assert_eq!(Event::from_document(text).unwrap().deserialize::<Order<Wind>>().unwrap(), order);
    assert_eq!(event.deserialize::<Order<u8>>().unwrap_err().to_string(), r#""a.b": invalid type: map, expected u8"#);
    assert!(Event::from_serialize(&[1]).is_err());
    assert!(serde_json::from_str::<Event>(&format!("{{\"a\":{}{}}}", "[".repeat(70), "]".repeat(70))).is_err());
}

#[test]
fn timestamps_are_text_in_json() {
    let time: Timestamp = "2013-01-01T06:00:00.5Z".parse().unwrap();
    assert_eq!(serde_json::to_string(&time).unwrap(), r#""2013-01-01T06:00:00.5Z""#);
    assert_eq!(serde_json::from_str::<Timestamp>(r#""2013-01-01T07:00:00.5+01:00""#).unwrap(), time);
    assert!(serde_json::from_str::<Timestamp>("5").is_err());
}

#[test]
fn floats_are_as_they_are_written() {
    let event = Event::builder().attribute("celsius", 21.3_f32).build().unwrap();
    assert_eq!(event.get("celsius"), Some(ValueRef::Float(21.3)));
    assert_eq!(ValueRef::Float(-3.0).as_i64(), Some(-3));
    for float in [0.5, 9.3e18, f64::NAN, f64::INFINITY] {
        assert_eq!(ValueRef::Float(float).as_i64(), None);
    }
}
