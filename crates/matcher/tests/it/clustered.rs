//! Values that are close together or have long common prefixes, as identifiers, paths and addresses do.

use crate::checked::CheckedIndex;
use enroute_filter::{Event, Filter, Value};
use enroute_matcher::Scratch;
use enroute_testkit::{Random, clustered, seed};

/// Compares the index with a scan while it grows through several generations, and shrinks again.
fn agrees_with_a_scan(filter: fn(&mut Random) -> Filter, event: fn(&mut Random) -> Event, steps: u64) {
    let (mut random, mut checked) = (Random(seed(1)), CheckedIndex::default());
    let (mut live, mut matches) = (Vec::new(), 0);
    for step in 0..steps {
        if random.below(steps) >= step * 3 / 4 || live.is_empty() {
            checked.insert(step, step % 50, &filter(&mut random));
            live.push(step);
        } else {
            checked.remove(live.swap_remove(random.below(live.len() as u64) as usize));
        }
        if step % 4 == 0 {
            matches += checked.matches(&event(&mut random)).len() as u64;
        }
    }
    assert!(matches > steps / 4, "{matches}");
}

#[test]
fn clustered_values_agree_with_a_scan() {
    agrees_with_a_scan(clustered::filter, clustered::event, 10_000);
}

#[test]
fn bounded_expressions_agree_with_a_scan() {
    agrees_with_a_scan(clustered::expression, clustered::document, 3_000);
}

/// Checks that an event is tested against few of many filters, of which it matches one.
fn assert_selective<V: Into<Value>>(attribute: &str, filter: impl Fn(i64) -> String, value: impl Fn(i64) -> V) {
    const COUNT: i64 = 2_000;
    for (stride, rest) in [(1, ""), (1_237, " AND kind = 'a'")] {
        let mut checked = CheckedIndex::default();
        for number in (0..COUNT).map(|step| step * stride % COUNT) {
            checked.insert(number as u64, 0, &Filter::parse(&format!("({}){rest}", filter(number))).unwrap());
        }
        let (mut scratch, mut found) = (Scratch::default(), Vec::new());
        for number in (0..COUNT).step_by(13) {
            let event = Event::builder().attribute(attribute, value(number).into()).attribute("kind", "a");
            checked.index.matches(&event.build().unwrap(), &mut scratch, &mut found);
            assert!(found.iter().map(|id| id.0).eq([number as u64]), "{}: {found:?}", filter(number));
        }
        assert!(scratch.tested() < 64, "{}{rest}: {} rows", filter(0), scratch.tested());
    }
}

#[test]
fn long_numbers_are_told_apart() {
    for base in [4_155_500_000, -356_938_035_000_000, 1 << 61] {
        assert_selective("v", |n| format!("v = {}", base + n), |n| base + n);
        assert_selective("v", |n| format!("v IN ({n}, {})", base + n), |n| base + n);
        assert_selective("v", |n| format!("v BETWEEN {} AND {}", base + 9 * n, base + 9 * n + 8), |n| base + 9 * n);
    }
}

#[test]
fn strings_with_a_common_prefix_are_told_apart() {
    let path = |n| format!("uploads/{n}/a");
    assert_selective("v", |n| format!("v IN ('backups/{n}', 'uploads/{n}/a')"), path);
    assert_selective("v", |n| format!("v PREFIX 'uploads/{n}/'"), path);
    assert_selective("v", |n| format!("v PREFIX 'uploads/{n}/' OR v PREFIX 'backups/{n}/'"), path);
    assert_selective("v", |n| format!("v PREFIX 'uploads/{n}/' AND v NOT LIKE '%.tmp'"), path);
    assert_selective("v", |n| format!("v = 'uploads/{n}/a' OR v SUFFIX '.{n}'"), path);
    let order = |n| format!("order-{n:09}");
    assert_selective("v", |n| format!("v BETWEEN '{}' AND '{}'", order(7 * n), order(7 * n + 6)), |n| order(7 * n));
}

#[test]
fn expressions_are_told_apart_by_their_bounds() {
    let ipv4 = |n| std::net::Ipv4Addr::from_bits(0x0a00_0000 + 2 * n as u32).to_string();
    assert_selective("v", |n| format!("IN_CIDR(v, '{}/31')", ipv4(n)), ipv4);
    assert_selective("v", |n| format!("IN_CIDR(v, '2001:db8:{n:x}::/48')"), |n| format!("2001:DB8:{n:04X}::7"));
    let area = |n| format!("IN_POLYGON(v[1], v[0], 'POLYGON(({n} 1, {n}.5 1, {n} 2, {n} 1))')");
    assert_selective("v[]", area, |n| format!("[{n}.1,1.1]"));
    assert_selective("v[]", |n| format!("ANY(t IN v WHERE t PREFIX 'team/{n}/')"), |n| format!(r#"["team/{n}/a"]"#));
    assert_selective("v", |n| format!(r"v MATCHES '.*\bw{n}x\b.*'"), |n| format!("a w{n}x b"));
    assert_selective("v", |n| format!(r"v MATCHES '(?i).*\bw{n}x\b.*'"), |n| format!("A W{n}X B"));
}

#[test]
fn circles_on_one_latitude_are_told_apart() {
    for latitude in [0.0, 48.1, -85.0] {
        let (mut checked, longitude) = (CheckedIndex::default(), |number: u64| number as f64 / 2.0 - 180.0);
        for number in (0..720).map(|step| step * 271 % 720) {
            let text = format!("DISTANCE(lat, lon, {latitude}, {}) < 2", longitude(number));
            checked.insert(number, 0, &Filter::parse(&text).unwrap());
        }
        let mut scratch = Scratch::default();
        for number in (0..720).step_by(9) {
            for shift in [-0.01, 0.01, 360.0, -720.0, 360e12] {
                let event = Event::builder().attribute("lat", latitude).attribute("lon", longitude(number) + shift);
                let event = event.build().unwrap();
                assert_eq!(checked.matches(&event).len(), 1, "{event:?}");
                checked.index.matches(&event, &mut scratch, &mut Vec::new());
            }
        }
        // Without a key for the longitude, all would be variants of one row.
        assert!((2..64).contains(&scratch.tested()), "{}", scratch.tested());
    }
}
