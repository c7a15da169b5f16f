//! Random filters and events whose values are close together and have long common prefixes.

use crate::Random;
use enroute_filter::{Event, Filter, Timestamp, Value};

const NUMBERS: [i64; 6] = [-356_938_035_000_000, 0, 4_155_500_500, (1 << 53) - 60, 1 << 61, i64::MAX - 1_000];
/// The nanoseconds of 2026-01-01T00:00:00Z.
const NEW_YEAR: i64 = 1_767_225_600_000_000_000;
/// The number of values in each cluster.
const SPREAD: u64 = 120;

/// In these tests, `$a`, `$b` and `$c` are ascending values of one cluster.
const ORDERED: [&str; 7] = [
    "v = $a",
    "v BETWEEN $a AND $b",
    "v > $a AND v < $c",
    "v IN ($a, $b, $c)",
    "v IN ($a, $c)",
    "(v BETWEEN $a AND $b OR v = $c)",
    "(v = $a OR v = 'other' OR v = 0.5)",
];

/// In these tests, `$s` is the prefix of a cluster of strings, and `$m` and `$n` are numbers.
const TEXTUAL: [&str; 9] = [
    "v PREFIX '$s$n/'",
    "v PREFIX '$s$n'",
    "(v PREFIX '$s$n/' OR v PREFIX '$s$m/a')",
    "v PREFIX '$s$n/' AND v NOT LIKE '%.tmp'",
    "v PREFIX '$s$n/' AND v SUFFIX '.png'",
    "v LIKE '$s$n/%.png'",
    "v CONTAINS '/$n/'",
    "(v CONTAINS '/$n/' OR v SUFFIX '$m/a.tmp')",
    "(v SUFFIX '/$n/a.png' OR v = '$s$m')",
];

fn prefix(random: &mut Random) -> String {
    random.pick(&["uploads/customers/", "файлы/"]).repeat(*random.pick(&[1, 1, 1, 16]))
}

/// Returns a filter on the attributes of [`event`].
pub fn filter(random: &mut Random) -> Filter {
    let (start, base, class) = (prefix(random), *random.pick(&NUMBERS), random.below(5));
    let literal = |offset: u64| match class {
        0 => format!("'{start}{offset}'"),
        1 => format!("TIMESTAMP '2026-01-01T00:00:00.{offset:09}Z'"),
        2 => format!("47.{offset:09}"),
        _ => (base + offset as i64).to_string(),
    };
    let a = random.below(SPREAD);
    let b = a + random.below(4);
    let tests = *random.pick(&[&ORDERED[..], &TEXTUAL]);
    let text = random.pick(tests).replace("$a", &literal(a)).replace("$b", &literal(b));
    let text = text.replace("$c", &literal(b + random.below(20))).replace("$s", &start);
    let text = text.replace("$n", &a.to_string()).replace("$m", &random.below(SPREAD).to_string());
    let text = text + *random.pick(&["", "", " AND k = 1", " AND k > 1"]);
    Filter::parse(&text).unwrap_or_else(|error| panic!("{}", error.render(&text)))
}

/// Returns an event that is likely to be at or next to the operands of some filters.
pub fn event(random: &mut Random) -> Event {
    let offset = random.below(SPREAD) as i64;
    let value = match random.below(8) {
        0 => Value::Time(Timestamp(NEW_YEAR + offset)),
        1 => Value::Float((47_000_000_000 + offset) as f64 / 1e9),
        2 => Value::Float((random.pick(&NUMBERS) + offset) as f64),
        3 | 4 => Value::Int(random.pick(&NUMBERS) + offset),
        _ => Value::from(format!("{}{offset}{}", prefix(random), random.pick(&["", "/", "/a.png", "/a.tmp"]))),
    };
    let event = Event::builder().attribute("v", value).attribute("k", random.below(3) as i64);
    event.build().expect("the event is small")
}

/// In these tests, `$m` and `$n` are numbers, and `$b` is a number of bits.
const EXPRESSIONS: [&str; 16] = [
    "IN_CIDR(ip, '10.0.$m.$n/2$b')",
    "IN_CIDR(ip, '2001:db8:$n::/4$b')",
    "IN_CIDR(ip, '2001:db8:$m::$n')",
    "NOT IN_CIDR(ip, '2001:db8:$n::/4$b')",
    "IN_POLYGON(point[1], point[0], 'POLYGON(($m $n, $m.9 $n, $m $n.9, $m $n))')",
    "IN_POLYGON(k, point[0] - 1, 'POLYGON(($m -1, $m.9 -1, $m 9, $m -1))')",
    "DISTANCE(point[1], point[0], $n, $m) < $b0",
    "DISTANCE($n, $m, -k, k * 2) < $b00",
    "point[0] > $n",
    "text ILIKE '%ÉTÉ-$n %'",
    r"text MATCHES '.*\bitem-($m|$n)\b.*'",
    r"text MATCHES '(?i).*ITEM-$n\d?'",
    "LOWER(text) MATCHES 'été-$n .+'",
    "tags[0] MATCHES 'team/$n/.*'",
    "ANY(t IN tags WHERE t PREFIX 'team/$n/\"')",
    "ANY(t IN tags WHERE t.to LIKE '%@%-$n' OR t = 'team/$m/')",
];

/// Returns a filter with one or two tests on expressions, for the events of [`document`].
pub fn expression(random: &mut Random) -> Filter {
    let count = 1 + random.below(2);
    let tests = (0..count).map(|_| {
        let test = random.pick(&EXPRESSIONS).replace("$b", &(1 + random.below(9)).to_string());
        test.replace("$m", &random.below(12).to_string()).replace("$n", &random.below(12).to_string())
    });
    let text = Vec::from_iter(tests).join(" AND ") + *random.pick(&["", "", " AND k = 1"]);
    Filter::parse(&text).unwrap_or_else(|error| panic!("{}", error.render(&text)))
}

/// Returns an event with an address, a position, a text and tags, in various spellings.
pub fn document(random: &mut Random) -> Event {
    let attributes = [
        ("ip", ["10.0.$m.$n", "2001:db8:$m::$n", "2001:0DB8:0$m:0:0:0:0:$n", "::ffff:10.0.$m.$n"]),
        ("point[]", ["[$m.1,$n.1]", "[$m,$n]", "[ $m.0, $ne0 ]", r#"["$m"]"#]),
        ("text", ["Été-$m item-$n", "ÉTÉ-$m Item-$n", "item-$m item-$n.", "10.0.$m.$n"]),
        ("tags[]", [r#"["team/$m/\"a"]"#, r#"["team\/$m/"]"#, r#"["team/$m/",{"t\u006f":"a@b-$n"}]"#, "[$n]"]),
    ];
    let mut event = Event::builder().attribute("k", random.below(3) as i64);
    for (name, forms) in attributes {
        if let Some(form) = forms.get(random.below(5) as usize) {
            let text = form.replace("$m", &random.below(12).to_string());
            event = event.attribute(name, text.replace("$n", &random.below(12).to_string()));
        }
    }
    event.build().expect("the event is small")
}
