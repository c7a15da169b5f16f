//! Compares the fast paths for reading and writing with the general ones, on seeded random streams.

use super::*;
use crate::{JsonEvents, Limits};
use enroute_collections::hash_number;

/// Keys without their quotes. Some collide after flattening or unescaping.
const KEYS: [&str; 18] = [
    "a",
    "b",
    "ab",
    "t",
    "a.b",
    "a.t",
    "a-",
    "aZ",
    "é",
    r"\u00e9",
    r#"q\"\n"#,
    "fourteen_bytes",
    "fourteen_bytes1",
    "fourteen_bytes12",
    "a_name_of_more_than_sixteen_bytes",
    "a_name_of_more_than_sixteen_bytez",
    "enroute",
    "shape",
];
const ODD_KEYS: [&str; 8] = ["", "a[]", "[]", "enroute.shape", "failed.enroute.shape", r"\ud800", "\t", r"\x"];
const VALUES: &str = r#"null true false 0 -0 -0.0 0.1 1e3 1E-2 -1.5e+300 1e-999 999999999999999999 9223372036854775807
    -9223372036854775808 0.000000000000001 9007199254740993.0 10.357019999999999 1357020000 1357020000.5 "" "x" "Zürich🚀"
    "1357020000" "2013-01-01T06:00:00Z" "2013-01-01T06:00:00.25+01:00" "a\"b\\" "\u00e9\n\/\u0001" "\ud83d\ude80" "}{,:"
    "exactly_16_bytes" "more_than_16_bytes" "[0]" "[1,2]" [] {} [1,-0,1.0,1e2,"\u0041\n",null] [[{"b":1,"a":[],"b":2}]]
    [18446744073709551615,18446744073709551616,-9223372036854775809,-0.0,1e21,5e-324]"#;
const ODD_VALUES: &str = r#"9223372036854775808 -9223372036854775809 18446744073709551617 1e999 NaN -Infinity "\ud800"
    "9999-01-01T00:00:00Z" [NaN] [1e999] ["\udc00"] [1,] 01 -01 - 1. .5 1e +1 1.5.5 0x1 nul nulll tru "\x" "\u12" 'a'"#;

struct Generator {
    seed: u64,
    drawn: u64,
    /// One in this many choices is odd or invalid.
    odd: usize,
}

impl Generator {
    fn below(&mut self, bound: usize) -> usize {
        self.drawn += 1;
        (hash_number(self.drawn, self.seed) % bound as u64) as usize
    }

    fn pick<'a>(&mut self, items: &[&'a str]) -> &'a str {
        items[self.below(items.len())]
    }

    fn is_odd(&mut self) -> bool {
        self.below(self.odd) == 0
    }

    fn digits(&mut self, most: usize) -> String {
        (0..=self.below(most)).map(|_| char::from(b'0' + self.below(10) as u8)).collect()
    }

    fn space(&mut self) -> &'static str {
        if self.below(8) == 0 { self.pick(&[" ", "\n  ", "\t", "\r\n"]) } else { "" }
    }

    fn value(&mut self, depth: usize) -> String {
        let word = |this: &mut Self, words: &str| this.pick(&words.split_whitespace().collect::<Vec<_>>()).to_owned();
        match self.below(8) {
            _ if self.is_odd() => word(self, ODD_VALUES),
            0 if depth < 4 => self.object(depth + 1),
            1 => format!("{}{}{}", self.pick(&["", "-"]), 1 + self.below(9), self.digits(18)),
            2 => format!("{}{}.{}", self.pick(&["", "-"]), self.below(100_000), self.digits(16)),
            3 => format!("\"{}\"", self.digits(40)),
            _ => word(self, VALUES),
        }
    }

    /// Keys mostly keep their order, as they do in real streams.
    fn object(&mut self, depth: usize) -> String {
        let (mut members, mut index) = (Vec::new(), self.below(3));
        for _ in 0..self.below(8 / depth) {
            index += if self.is_odd() { 0 } else { 1 + self.below(2) * self.below(6) };
            let key = match self.is_odd() {
                true if self.below(4) == 0 => "k".repeat(250 + self.below(8)),
                true => self.pick(&ODD_KEYS).to_owned(),
                false => KEYS[index % KEYS.len()].to_owned(),
            };
            let [a, b, c, d] = [(); 4].map(|()| self.space());
            members.push(format!("{a}\"{key}\"{b}:{c}{}{d}", self.value(depth)));
        }
        format!("{{{}{}}}", members.join(","), self.space())
    }

    fn record(&mut self) -> String {
        let mut text = format!("{}{}{}", self.space(), self.object(1), self.space());
        if self.is_odd() || self.is_odd() {
            let at = text.floor_char_boundary(self.below(text.len() + 1));
            match self.below(3) {
                0 => text.truncate(at),
                1 => text.replace_range(at..text.ceil_char_boundary((at + 1).min(text.len())), ""),
                _ => text.insert_str(at, self.pick(&[",", ":", "}", "{", "\"", "\\", "\n", "\0", "\x0c", "0", "é"])),
            }
        }
        text
    }

    fn reader(&mut self) -> JsonReader {
        let times = if self.below(3) == 0 { vec!["t".to_owned(), "a.t".to_owned()] } else { Vec::new() };
        let limits = match self.below(10) {
            0 => Limits::default().lowered(Limit::Attributes, 4),
            1 => Limits::default().lowered(Limit::AttributeData, 100),
            2 => Limits::default().lowered(Limit::AttributeName, 2 + self.below(16)),
            3 => Limits::default().lowered(Limit::Nesting, self.below(4)),
            _ => Limits::default(),
        };
        let strict = self.below(4) == 0;
        JsonReader { times, requires_times: self.seed.is_multiple_of(5), strict, limits }
    }
}

/// Reads a record, and returns everything that a caller can observe.
fn outcome(events: &mut JsonEvents, text: &str, target: Target) -> (Option<Event>, String) {
    match if target == Target::Document { events.read_document(text) } else { events.read(text) } {
        Ok(read) => (Some(read.event.clone()), format!("{read:?} {:?}", events.unread_times())),
        Err(error) => (None, format!("{} {error}", error.name())),
    }
}

#[test]
fn the_fast_paths_agree_with_the_general_ones() {
    let (mut accepted, mut declined) = (0, 0);
    for seed in 0..200 {
        let mut generator = Generator { seed, drawn: 0, odd: if seed % 2 == 0 { 12 } else { 200 } };
        let reader = generator.reader();
        let (mut fast, mut general) = (JsonEvents::new(reader.clone()), JsonEvents::new(reader.clone()));
        general.fast_path.pause = u32::MAX;
        for _ in 0..150 {
            let text = generator.record();
            let target = if generator.below(2) == 0 { Target::Event } else { Target::Document };
            (fast.fast_path.pause, fast.fast_path.declined) = (0, 0);
            let expected = outcome(&mut general, &text, target);
            assert_eq!(outcome(&mut fast, &text, target), expected, "seed {seed}, {target:?}: {text}");
            if fast.fast_path.declined == 0 && fast.fast_path.layout.is_some() {
                accepted += 1;
                // Repeated warnings are suppressed above, so this checks that there are none at all.
                assert_eq!(reader.read_in(&text, Strictness::Lenient, target, None).unwrap().warnings, [], "{text}");
            } else {
                declined += 1;
            }
            if let (Some(event), _) = expected {
                assert_eq!(event.to_json(), serde_json::to_string(&event).unwrap(), "seed {seed}: {text}");
            }
        }
    }
    assert!(accepted > 10_000 && declined > 10_000, "{accepted} accepted, {declined} declined");
}

#[test]
fn wide_and_long_records_agree_at_the_limits() {
    let wide = |count: usize| (0..count).rev().map(|n| format!("\"{n}\":{n}")).collect::<Vec<_>>().join(",");
    let long = |length: usize| format!(r#""a":"{}","b":[1]"#, "x".repeat(length));
    let deep = |depth: usize| format!("{}\"b\":1{}", "\"a\":{".repeat(depth), "}".repeat(depth));
    let records = (1_020..1_027).map(wide).chain((65_460..65_530).map(long)).chain((61..66).map(deep));
    for text in records.map(|members| format!("{{{members}}}")) {
        for target in [Target::Event, Target::Document] {
            let [mut fast, mut general] = [(); 2].map(|()| JsonEvents::new(JsonReader::default()));
            fast.fast_path.pause = 0;
            assert!(outcome(&mut fast, &text, target) == outcome(&mut general, &text, target), "{}", text.len());
        }
    }
}

#[test]
fn unsuitable_input_is_rarely_tried_and_a_later_layout_is_learnt() {
    let reader = JsonReader::default();
    let changing = |n: u32| format!(r#"{{"a{n}":1,"b{n}":2,"c{n}":3,"d{n}":4}}"#);
    let with_warning = |_: u32| r#"{"a":1e999}"#.to_owned();
    for record in [changing, with_warning] {
        let (mut path, mut attempts) = (FastPath::new(), 0);
        for n in 0..50_000 {
            attempts += u32::from(path.pause == 0);
            path.read(&reader, &record(n), Target::Event);
            assert!(path.layout.as_ref().is_none_or(|layout| layout.keys.len() <= MAX_KEYS));
        }
        assert!(attempts < 1_000, "{attempts}");
        let mut settled = (0..100_000).map(|_| path.read(&reader, r#"{"z":1}"#, Target::Event).is_some());
        assert!(settled.any(|is_fast| is_fast) && settled.all(|is_fast| is_fast));
    }
}

#[test]
fn values_that_json_cannot_produce_are_written_alike() {
    let event =
        Event::builder().attribute("nan", f64::NAN).attribute("low", f64::NEG_INFINITY).attribute("\x7f", "\x1f");
    let event = event.attribute("a", 1).attribute("a[]", "[1]").attribute("b[]", "[ 1.50 ]").attribute("c[]", "[1");
    let event = event.attribute(Event::SHAPE, "[0]").payload("\"").build().unwrap();
    assert_eq!(event.to_json(), serde_json::to_string(&event).unwrap());
}
