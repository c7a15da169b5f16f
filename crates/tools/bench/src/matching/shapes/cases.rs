//! The shapes of filters, with values as long and as clustered as real ones.

use crate::random::Random;
use serde_json::{Value, json};

const FILLER: [&str; 12] =
    ["the", "order", "was", "delayed", "because", "a", "carrier", "reported", "heavy", "snow", "near", "Zurich"];

/// A filter, the same as a pattern of quamina if it has one, and an event that matches no other filter of the shape.
pub(super) struct Case {
    pub(super) filter: String,
    pub(super) pattern: Option<Value>,
    pub(super) event: Value,
}

/// A name, and the case for each number.
pub(super) type Shape = (&'static str, fn(u64) -> Case);

pub(super) const SHAPES: [Shape; 13] = [
    ("equality", id),
    ("ten-digits", |n| id(4_155_500_000 + n)),
    ("imei", |n| id(356_938_035_000_000 + n)),
    ("watch-list", |n| {
        let all: Vec<_> = (0..5).map(|at| format!("dev-{}", word(5 * n + at))).collect();
        case(format!("device IN ('{}')", all.join("', '")), "device", json!(all), json!(all[n as usize % 5]))
    }),
    ("prefix", |n| {
        let folder = format!("uploads/customers/{n}/");
        case(format!("path PREFIX '{folder}'"), "path", json!([{"prefix": folder}]), json!(folder + "a.png"))
    }),
    ("ipv4", |n| block(&format!("{}.{}.{}.", 10 + (n >> 16), n >> 8 & 255, n & 255), 24)),
    ("ipv6", |n| block(&format!("2001:{:x}:{:x}:1:2:3:4:", 0xdb8 + (n >> 16), n & 0xffff), 48)),
    ("polygon", |n| triangle(n, "lat, lon", |x, y| json!({"lat": y, "lon": x}))),
    ("geojson", |n| triangle(n, "point[1], point[0]", |x, y| json!({"point": [x, y]}))),
    ("membership", |n| {
        let tag = format!("user-{n}");
        case(format!("'{tag}' IN tags"), "tags", json!([tag]), json!(["new", tag, "rush"]))
    }),
    ("contains", |n| keyword(n, "CONTAINS '#'", "wildcard", &format!("*{}*", word(n)))),
    ("ilike", |n| {
        let letters: String = word(n).chars().flat_map(|it| ['[', it, it.to_ascii_uppercase(), ']']).collect();
        keyword(n, "ILIKE '%#%'", "regexp", &format!(".*{letters}.*"))
    }),
    ("regex", |n| keyword(n, r"MATCHES '.*\b#\b.*'", "regexp", &format!(".*~b{}~b.*", word(n)))),
];

fn case(filter: String, field: &str, alternatives: Value, value: Value) -> Case {
    Case { filter, pattern: Some(json!({field: alternatives})), event: json!({field: value}) }
}

fn id(id: u64) -> Case {
    case(format!("id = {id}"), "id", json!([id]), json!(id))
}

fn block(start: &str, bits: u32) -> Case {
    let block = format!("{start}0/{bits}");
    case(format!("IN_CIDR(ip, '{block}')"), "ip", json!([{"cidr": block}]), json!(format!("{start}7")))
}

fn triangle(number: u64, position: &str, event: fn(f64, f64) -> Value) -> Case {
    let degrees = |tenths: u64| [0, 1, 5].map(|hundredths| (10 * tenths + hundredths) as f64 / 100.0);
    let ([west, x, east], [south, y, north]) = (degrees(number % 1_000), degrees(number / 1_000));
    let ring = format!("{west} {south}, {east} {south}, {west} {north}, {west} {south}");
    Case { filter: format!("IN_POLYGON({position}, 'POLYGON(({ring}))')"), pattern: None, event: event(x, y) }
}

fn keyword(number: u64, test: &str, operator: &str, operand: &str) -> Case {
    let (mut random, word) = (Random::new(number, 0), word(number));
    let words: Vec<&str> = (0..20).map(|at| if at == 10 { &word } else { *random.pick(&FILLER) }).collect();
    case(format!("text {}", test.replace('#', &word)), "text", json!([{operator: operand}]), json!(words.join(" ")))
}

/// Seven letters that differ for each number.
fn word(number: u64) -> String {
    (0..7).map(|place| char::from(b'a' + ((number + 1) * 2_654_435_761 / 26_u64.pow(place) % 26) as u8)).collect()
}
