//! Random events with arrays, and random filters that use every kind of expression. The domains are small, so that
//! filters often match and cover each other. Values are chosen to be mistaken for each other in an array's JSON text.

use crate::Random;
use enroute_filter::{Event, Filter, Timestamp, Value};

/// Scalars, each as a literal of the filter language and as compact JSON.
const SCALARS: [(&str, &str); 18] = [
    ("'a'", r#""a""#),
    ("'ab'", r#""ab""#),
    ("''", r#""""#),
    ("','", r#"",""#),
    (r#"'b"a'"#, r#""b\"a""#),
    ("'é'", r#""é""#),
    ("'sku'", r#""sku""#),
    ("'1'", r#""1""#),
    ("'an identifier'", r#""an identifier""#),
    ("0", "0"),
    ("1", "1"),
    ("1", "1.0"),
    ("-1", "-1"),
    ("1.5", "1.5"),
    ("123456", "123456"),
    ("23456", "23456"),
    ("9007199254740993", "9007199254740993"),
    ("TRUE", "true"),
];

/// Tests in which `$s` stands for a scalar, `$n` for a small number and `$a` for the name of an array.
const TESTS: [&str; 47] = [
    "$s IN $a",
    "$s IN tags",
    "$s IN tags",
    "$s IN tags AND $s IN tags",
    "$s NOT IN $a",
    "ANY(x IN $a WHERE x IN ('a', 'é') OR x = $s)",
    "ANY(x IN $a WHERE x > $n)",
    "ANY(i IN items WHERE i.sku = $s)",
    "ANY(i IN items WHERE i.sku = $s AND i.qty > $n)",
    "ANY(i IN items WHERE i.qty = $n OR $s IN i.opts)",
    "ANY(x IN $a WHERE $s IN x)",
    "ALL(x IN $a WHERE x <> $s)",
    "ALL(i IN items WHERE i.qty >= $n)",
    "$a[0] = $s",
    "$a[-1] = $s",
    "items[0].qty + $n > a",
    "SIZE($a) > $n",
    "$a[] IS NULL",
    r#"$a[] CONTAINS '"a"'"#,
    "$a[] CONTAINS '23456'",
    "s MATCHES 'a+b?'",
    "s MATCHES '[0-9.]+'",
    "s ILIKE 'A%'",
    "IN_CIDR(s, '10.$n.0.0/16')",
    "IN_CIDR(s, '10.0.0.0/7')",
    "IN_CIDR(s, '2001:db8::/32')",
    "IN_POLYGON(lat, lon, 'POLYGON((-1 -1, 10 -1, 10 6$n, -1 -1))')",
    "DISTANCE(lat, lon, $n, 179.5) < 300",
    "DISTANCE(lat, lon, $n, $n) < 200",
    "DISTANCE(89, $n, lat, lon) <= $n50",
    "a IS DISTINCT FROM b",
    "a IS DISTINCT FROM $n",
    "s IS NOT DISTINCT FROM $s",
    "COALESCE(a, b, 0) = $n",
    "COALESCE(s, 'a') = 'a'",
    "COALESCE(a, 2) + $n > 3",
    "EXISTS after.*",
    "a - b > $n",
    "a - b BETWEEN -1 AND $n",
    "ABS(a - b) * 2 < $n",
    "a - b > lat + $n",
    "a > b + $n",
    "a = $n",
    "a < $n",
    "b IS NULL",
    "s = $s",
    "lon > $n",
];

/// Returns a filter of up to three tests, some of them negated.
pub fn random_filter(random: &mut Random) -> Filter {
    let mut text = random_test(random);
    for _ in 0..random.below(3) {
        text = format!("{text} {} {}", random.pick(&["AND", "AND", "OR"]), random_test(random));
    }
    Filter::parse(&text).unwrap_or_else(|error| panic!("{}", error.render(&text)))
}

fn random_test(random: &mut Random) -> String {
    let mut pieces = random.pick(&TESTS).split('$');
    let mut text = pieces.next().unwrap_or_default().to_owned();
    for piece in pieces {
        let (kind, rest) = piece.split_at(1);
        text.push_str(match kind {
            "s" => random.pick(&SCALARS).0,
            "n" => random.pick::<&str>(&["0", "1", "2", "3"]),
            _ => random.pick::<&str>(&["tags", "items"]),
        });
        text.push_str(rest);
    }
    if random.below(6) == 0 { format!("NOT ({text})") } else { format!("({text})") }
}

/// Returns an event with some of the attributes that [`random_filter`] tests.
pub fn random_event(random: &mut Random) -> Event {
    let has_times = random.below(3) == 0;
    let number_or_time = |random: &mut Random| match has_times != (random.below(10) == 0) {
        true => Value::Time(Timestamp(random.below(9) as i64 * 500_000_000)),
        false => Value::Int(random.below(5) as i64),
    };
    let strings = ["a", "ab", "Ab", "", "1", "10.1.2.3", "11.0.0.1", "10.3.0.0", "2001:db8::1", "::ffff:10.1.2.3"];
    let attributes = [
        ("a", number_or_time(random)),
        ("b", number_or_time(random)),
        ("s", Value::from(*random.pick(&strings))),
        ("lat", Value::Float(*random.pick(&[0.0, 0.5, 2.0, 3.5, 88.5, 90.0, 91.0]))),
        ("lon", Value::Float(*random.pick(&[0.0, 1.0, 3.0, 9.0, 179.0, -179.5, 181.0, 361.0, -539.0]))),
        (*random.pick(&["after.id", "after", "afterwards.id"]), Value::Int(1)),
        ("tags[]", array_attribute(random, 1)),
        ("items[]", array_attribute(random, 6)),
    ];
    let present = attributes.into_iter().filter(|_| random.below(5) > 0);
    present.fold(Event::builder(), |event, (name, value)| event.attribute(name, value)).build().expect("it is small")
}

/// Returns an array, or now and then something else that a publisher put in its place.
fn array_attribute(random: &mut Random, objects: u64) -> Value {
    match random.below(30) {
        0 => Value::Int(1),
        1 => Value::from(*random.pick(&[r#"["a",1"#, r#""a""#, r#"{"sku":"a"}"#, r#"["a"]]"#, ""])),
        _ => Value::String(array(random, objects)),
    }
}

/// Returns the text of an array in which about `objects` in ten elements are objects.
fn array(random: &mut Random, objects: u64) -> String {
    let element = |random: &mut Random| match random.below(10) {
        kind if kind < objects => {
            let (sku, quantity) = (random.pick(&SCALARS).1, random.below(4));
            format!(r#"{{"sku":{sku},"qty":{quantity},"opts":{}}}"#, array(random, 0))
        }
        9 if objects > 0 => {
            if random.below(2) == 0 {
                array(random, 0)
            } else {
                "null".to_owned()
            }
        }
        _ => random.pick(&SCALARS).1.to_owned(),
    };
    let elements: Vec<String> = (0..random.below(6)).map(|_| element(random)).collect();
    format!("[{}]", elements.join(","))
}

/// Adds so many short members to a JSON object that they displace its own from the attributes of a document. Only a
/// number or a boolean with a name of one byte stays.
pub fn widened(object: &str) -> String {
    let symbols = || ('0'..='9').chain('A'..='Z');
    let mut members: Vec<_> = symbols().flat_map(|a| symbols().map(move |b| format!(r#""{a}{b}":0"#))).collect();
    members.extend(Some(object[1..object.len() - 1].to_owned()).filter(|own| !own.is_empty()));
    format!("{{{}}}", members.join(","))
}
