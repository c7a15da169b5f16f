use super::*;
use crate::Comparison;
use crate::samples;
use enroute_testkit::size;
use proptest::prelude::*;
use proptest::sample::{Index, select};

fn conjunction() -> impl Strategy<Value = Conjunction> {
    let constraint = (select(&["a", "b", "c"][..]), samples::test(true));
    proptest::collection::vec(constraint, 0..4).prop_filter_map("never true", |constraints| {
        Conjunction::new(constraints.into_iter().map(|(name, (_, test))| Constraint::new(name, test)))
    })
}

fn filter() -> impl Strategy<Value = Filter> {
    proptest::collection::vec(conjunction(), 0..4)
        .prop_map(|conjunctions| Filter::any_of(conjunctions, &Default::default()).unwrap())
}

/// Checks that accepted bytes re-encode identically. Otherwise one filter would have two encodings.
fn check_reading(bytes: &[u8]) -> Result<(), TestCaseError> {
    if let Ok(filter) = Filter::from_bytes(bytes) {
        prop_assert_eq!(filter.to_bytes(), bytes);
    }
    if let Ok(conjunction) = Conjunction::from_bytes(bytes) {
        prop_assert_eq!(conjunction.to_bytes(), bytes);
    }
    Ok(())
}

proptest! {
    #![proptest_config(samples::cases(size(2_000, 10_000)))]

    #[test]
    fn encoding_round_trips(filter in filter(), conjunction in conjunction()) {
        prop_assert!(filter.to_bytes().len() <= filter.bytes_at_most());
        prop_assert_eq!(Filter::from_bytes(&filter.to_bytes()), Ok(filter));
        prop_assert_eq!(Conjunction::from_bytes(&conjunction.to_bytes()), Ok(conjunction));
    }

    #[test]
    fn changed_bytes_are_refused_or_another_filter(filter in filter(), at in any::<Index>(), byte in any::<u8>()) {
        let mut bytes = filter.to_bytes();
        let at = at.index(bytes.len());
        prop_assert!(Filter::from_bytes(&bytes[..at]).is_err());
        bytes[at] = byte;
        check_reading(&bytes)?;
        bytes.insert(at, byte);
        check_reading(&bytes)?;
    }

    #[test]
    fn any_bytes_are_read_safely(bytes in proptest::collection::vec(any::<u8>(), 0..60)) {
        check_reading(&bytes)?;
        check_reading(&[&[VERSION, 1, 1, 1, b'a'], &bytes[..]].concat())?;
    }
}

#[test]
fn the_layout_of_version_1() {
    let test = Test::one_of([ValueRef::Int(-1), ValueRef::Bool(true), ValueRef::from("x")])
        .union(&Test::compare(Comparison::Ge, 1.5))
        .and_then(|test| test.union(&Test::between(Timestamp(1), Timestamp(3))))
        .and_then(|test| test.union(&Test::prefix("y")))
        .and_then(|test| test.union(&Test::like("a%_b", None).unwrap()))
        .unwrap();
    let constraints =
        [Constraint::new("é", Test::Absent), Constraint::new("k", test), Constraint::new("n", Test::Present)];
    let filter = Filter::from(Conjunction::new(constraints).unwrap());
    let mut expected = vec![VERSION, 1, 3];
    expected.extend([1, b'k', HAS_TRUE | HAS_NUMBERS | HAS_TIMES | HAS_STRINGS | HAS_TERMS]);
    expected.extend([2, INT | SAME << 4, 1, FLOAT | INFINITE << 4, 0, 0, 0, 0, 0, 0, 0xf8, 0x3f]);
    expected.extend([1, 2, 2]);
    expected.extend([2, 1, b'x', ONLY, 1, b'y', ALL_STARTING_WITH]);
    expected.extend([1, 1, 1, b'a', ALL_STARTING_WITH, 1, 4, b'a', b'_', b'%', b'b', 0]);
    expected.extend([1, b'n', PRESENT, 2, 0xc3, 0xa9, ABSENT]);
    assert_eq!(filter.to_bytes(), expected);
    assert_eq!(Filter::never().to_bytes(), [VERSION, 0]);
    assert_eq!(Filter::always().to_bytes(), [VERSION, 1, 0]);
}

#[test]
fn refuses() {
    let number = |interval: &[u8]| [&[VERSION, 1, 1, 1, b'a', HAS_NUMBERS][..], interval].concat();
    let term = |term: &[u8]| [&[VERSION, 1, 1, 1, b'a', HAS_TERMS][..], term].concat();
    assert!(Filter::from_bytes(&number(&[1, INT | SAME << 4, 2])).is_ok());
    for (bytes, reason) in [
        (vec![], "cut short"),
        (vec![6, 0], "unknown version"),
        (vec![VERSION_WITH_ARRAYS, 0], "not in canonical form"),
        (vec![VERSION_WITH_FORMULAS, 0], "not in canonical form"),
        (vec![VERSION, 0, 0], "bytes are left over"),
        (vec![VERSION, 0x80, 0], "not in canonical form"),
        (vec![VERSION, 2, 0, 0], "not in canonical form"),
        (vec![VERSION, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 1], "cut short"),
        (vec![VERSION, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff], "a number is too long"),
        (vec![VERSION, 1, 1, 0, PRESENT], "an attribute has no name"),
        (vec![VERSION, 1, 1, 1, 0xff, PRESENT], "a string is not UTF-8"),
        (vec![VERSION, 1, 1, 1, b'a', 0x80], "unknown test"),
        (vec![VERSION, 1, 1, 1, b'a', HAS_TRUE | 1], "unknown test"),
        (vec![VERSION, 1, 2, 1, b'b', PRESENT, 1, b'a', PRESENT], "not in canonical form"),
        (vec![VERSION, 2, 1, 1, b'a', HAS_FALSE, 1, 1, b'a', HAS_TRUE], "not in canonical form"),
        (number(&[0]), "not in canonical form"),
        (number(&[1, INT | INT << 4, 4, 2]), "not in canonical form"),
        (number(&[1, INT | INT << 4, 2, 2]), "not in canonical form"),
        (number(&[2, INT | SAME << 4, 4, INT | SAME << 4, 2]), "not in canonical form"),
        (number(&[1, FLOAT | SAME << 4, 0, 0, 0, 0, 0, 0, 0, 0x80]), "not in canonical form"),
        (number(&[1, FLOAT | SAME << 4, 0, 0, 0, 0, 0, 0, 0xf8, 0x7f]), "not in canonical form"),
        (number(&[1, 4, 2]), "unknown form of a number"),
        (term(&[1, 1, 0, ALL_FOLLOWING, 0, 0]), "not in canonical form"),
        (term(&[1, 1, 0, ALL_FOLLOWING, 1, 2, b'a', b'%', 0]), "not in canonical form"),
        (term(&[1, 1, 0, ALL_FOLLOWING, 1, 3, b'a', b'%', b'b', 0]), "not in canonical form"),
        (term(&[1, 1, 0, ALL_FOLLOWING, 1, 2, b'%', b'\\', 0]), "malformed pattern"),
        (term(&[1, 1, 0, 4]), "unknown form of an interval"),
    ] {
        assert_eq!(Filter::from_bytes(&bytes), Err(DecodeError(reason)), "{bytes:?}");
    }
}

#[test]
fn limits_hold() {
    assert_eq!(Filter::from_bytes(&vec![VERSION; 65_537]), Err(DecodeError("too long")));
    let name = [&[VERSION, 1, 1, 0x80, 2], &[b'a'; 256][..], &[PRESENT]].concat();
    assert_eq!(Filter::from_bytes(&name), Err(DecodeError("an attribute's name is too long")));
    let conjunction = |index: u8| [1, 2, b'a' + index / 26, b'a' + index % 26, PRESENT];
    let many = [vec![VERSION, 0x81, 2], (0..=255).chain([255]).flat_map(conjunction).collect()].concat();
    assert_eq!(Filter::from_bytes(&many), Err(DecodeError("too many conjunctions")));
    let pattern = |index: u16| [3, b'%', b'a' + (index / 26) as u8, b'a' + (index % 26) as u8];
    let mut patterns = vec![VERSION, 1, 1, 1, b'a', HAS_TERMS, 1, 1, 0, ALL_FOLLOWING, 0x81, 4];
    patterns.extend((0..513).flat_map(pattern).chain([0]));
    assert_eq!(Filter::from_bytes(&patterns), Err(DecodeError("too many patterns")));
}

/// Corrupted bytes are either rejected or decode to a canonical filter, and never cause a panic.
#[test]
fn changed_bytes_of_formulas_are_refused_or_canonical() {
    let text = "kind = 'x' AND price * quantity / 2.5 > 1000 AND LOWER(name) LIKE '%a_' AND a < b AND DISTANCE(a, b, 1, -2) < 5";
    check_changed_bytes(text, VERSION_WITH_FORMULAS);
    check_changed_bytes("a - b > 5 AND a > 1 OR c - a < 0", VERSION_WITH_FORMULAS);
    let text = "ANY(i IN a WHERE i.k = 1 AND 2 NOT IN i.t) AND b[0].k[-1] > SIZE(c) AND d MATCHES 'a+' AND EXISTS e.* \
        AND IN_CIDR(f, '::/8') AND COALESCE(g, 'x') IS DISTINCT FROM h";
    check_changed_bytes(text, VERSION_WITH_ARRAYS);
}

fn check_changed_bytes(text: &str, version: u8) {
    let bytes = Filter::parse(text).unwrap().to_bytes();
    assert_eq!(bytes[0], version);
    for index in 1..bytes.len() {
        for value in (0..32).chain(64..72).chain([b'.', 0x7f, 0x80, 0xff]) {
            let mut changed = bytes.clone();
            changed[index] = value;
            if let Ok(filter) = Filter::from_bytes(&changed) {
                assert_eq!(filter.to_bytes(), changed);
                assert_eq!(Filter::parse(&filter.to_string()), Ok(filter));
            }
        }
        assert!(Filter::from_bytes(&bytes[..index]).is_err());
    }
}

/// These are the bytes of encoding 2. They name neither times nor longitudes.
#[test]
fn differences_and_distances_keep_their_bytes() {
    let any_number = [HAS_NUMBERS, 1, INFINITE | INFINITE << 4];
    let difference = [
        &[VERSION_WITH_FORMULAS, 1, 2, 1, b'a'][..],
        &any_number,
        &[1, b'b'],
        &any_number,
        &[1, 3, 0, 1, b'a', 0, 1, b'b', 9, HAS_NUMBERS, 1, INT | SAME << 4, 2],
    ];
    let filter = Filter::parse("a - b = 1").unwrap();
    assert_eq!(filter.to_bytes(), difference.concat());
    let times = crate::Event::builder().attribute("a", Timestamp(1_000_000_000)).attribute("b", Timestamp(0));
    assert!(Filter::from_bytes(&difference.concat()).unwrap().matches(&times.build().unwrap()));

    let distance = Filter::parse("DISTANCE(a, b, 40, -70) < 50").unwrap().to_bytes();
    assert_eq!(distance[0], VERSION_WITH_FORMULAS);
    assert!(distance.windows(5).any(|bytes| bytes == [&[1, b'b'][..], &any_number].concat()));
}

#[test]
fn version_3_has_fixed_bytes() {
    let any_string = [HAS_STRINGS, 1, 0, ALL_FOLLOWING];
    let membership = [
        &[VERSION_WITH_ARRAYS, 1, 1, 3, b'a', b'[', b']'][..],
        &any_string,
        &[1, 1, 66, 3, b'a', b'[', b']', 1, 1, 1, b'x', HAS_TRUE, 0, HAS_TRUE],
    ];
    assert_eq!(Filter::parse("TRUE IN a").unwrap().to_bytes(), membership.concat());
    let same = [VERSION_WITH_ARRAYS, 1, 0, 1, 5, 0, 1, b'a', 6, 22, 3, 1, b'z', 23, HAS_FALSE];
    assert_eq!(Filter::parse("COALESCE(a, TRUE) IS DISTINCT FROM 'z'").unwrap().to_bytes(), same);
}

#[test]
fn nesting_and_regular_expressions_are_limited() {
    // Each repetition opens a conjunction without constraints whose only step is another quantifier.
    let nested = [vec![VERSION_WITH_ARRAYS, 1], [0, 1, 1, 66, 3, b'x', b'[', b']', 1].repeat(7_000)].concat();
    assert_eq!(Filter::from_bytes(&nested), Err(DecodeError("quantifiers are nested too deeply")));
    let regex = |pattern: &[u8]| [&[2, 0, 1, b'a', 69, pattern.len() as u8], pattern, &[HAS_TRUE]].concat();
    let many = [vec![VERSION_WITH_WORDS, 1, 0, 65], (0..65).flat_map(|it| regex(it.to_string().as_bytes())).collect()]
        .concat();
    assert_eq!(Filter::from_bytes(&many), Err(DecodeError("too many regular expressions")));
    let large = [vec![VERSION_WITH_ARRAYS, 1, 0, 1], regex(b"((a{999}){999}){999}")].concat();
    assert_eq!(Filter::from_bytes(&large), Err(DecodeError("a regular expression is invalid or too large")));
}
