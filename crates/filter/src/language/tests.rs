//! Tests random filters with formulas against the reference evaluator.

use super::*;
use crate::{
    ArrayCache, Conjunction, Constants, Event, FormulaTest, Number, OutlineScratch, Timestamp, Value, ValueRef,
};
use enroute_testkit::size;
use proptest::prelude::*;
use proptest::sample::select;

const NAMES: [&str; 3] = ["a", "b", "[c d]"];

fn name() -> BoxedStrategy<String> {
    select(&NAMES[..]).prop_map(str::to_owned).boxed()
}

/// Generates numeric expressions.
fn number() -> BoxedStrategy<String> {
    let literal = select(&["0", "1", "2", "-1", "0.5", "3", "9007199254740993", "9223372036854775807", "1e300"][..]);
    let leaf = prop_oneof![3 => name(), 2 => literal.prop_map(str::to_owned)];
    let leaf = prop_oneof![8 => leaf, 1 => string().prop_map(|text| format!("LENGTH({text})"))];
    let reckoned = leaf.prop_recursive(3, 6, 2, |inner| {
        let two = (inner.clone(), select(&["+", "-", "*", "/", "%"][..]), inner.clone());
        prop_oneof![
            6 => two.prop_map(|(left, operation, right)| format!("({left} {operation} {right})")),
            1 => inner.clone().prop_map(|operand| format!("-{operand}")),
            1 => inner.clone().prop_map(|operand| format!("+ {operand}")),
            1 => inner.prop_map(|operand| format!("abs({operand})")),
        ]
    });
    reckoned.boxed()
}

/// Generates string expressions.
fn string() -> BoxedStrategy<String> {
    let leaf = prop_oneof![3 => name(), 1 => select(&["'a'", "'B'", "''"][..]).prop_map(str::to_owned)];
    let lower = leaf.clone().prop_map(|text| format!("LOWER({text})"));
    let upper = leaf.clone().prop_map(|text| format!("upper({text})"));
    prop_oneof![2 => leaf, 1 => lower, 1 => upper].boxed()
}

fn predicate() -> BoxedStrategy<String> {
    let comparison = || select(&["=", "<>", "<", "<=", ">", ">="][..]);
    let operand = || prop_oneof![4 => number(), 1 => string()];
    let not = || select(&["", "NOT "][..]);
    let text = select(&["LIKE 'a%'", "LIKE '_'", "PREFIX 'A'", "SUFFIX 'b'", "CONTAINS 'a'"][..]);
    prop_oneof![
        6 => (operand(), comparison(), operand()).prop_map(|(left, sign, right)| format!("{left} {sign} {right}")),
        1 => (operand(), not(), operand(), operand()).prop_map(|(one, not, a, b)| format!("{one} {not}IN ({a}, {b}, 1, 'a')")),
        1 => (operand(), not(), operand(), operand()).prop_map(|(one, not, a, b)| format!("{one} {not}BETWEEN {a} AND {b}")),
        1 => (string(), not(), text).prop_map(|(one, not, text)| format!("{one} {not}{text}")),
        1 => (name(), not()).prop_map(|(name, not)| format!("{name} IS {not}NULL")),
        1 => name(),
    ]
    .boxed()
}

/// Generates the tests that need encoding 3, over the given scalars and arrays. Quantifiers nest up to `depth` deep.
fn new_predicate(scalars: &'static [&str], arrays: &'static [&str], depth: usize) -> BoxedStrategy<String> {
    let pick = |texts: &'static [&str]| select(texts).prop_map(str::to_owned);
    let not = || select(&["", "NOT "][..]);
    let literal = || pick(&["0", "1", "2", "-1", "2.5", "1e15", "'a'", "'A'", "'a\"é'", "''", "TRUE", "FALSE"]);
    let path = pick(&["[0]", "[1]", "[-1]", "[5]", "[0].k", "[-1].n.k", "[0][1]", "[1].t[0]", "[0].`a b`"]);
    let index = (select(arrays), path).prop_map(|(array, path)| format!("{array}{path}"));
    let size = select(arrays).prop_map(|array| format!("SIZE({array})"));
    let dynamic = prop_oneof![3 => pick(scalars), 1 => index].boxed();
    let argument = prop_oneof![4 => dynamic.clone(), 2 => literal(), 1 => pick(&["1 / 0", "1e300 * 1e300"])];
    let coalesce = proptest::collection::vec(argument, 1..3).prop_map(|rest| rest.join(", "));
    let coalesce = (dynamic.clone(), coalesce).prop_map(|(first, rest)| format!("COALESCE({first}, NULL, {rest})"));
    let dynamic = prop_oneof![4 => dynamic, 1 => coalesce].boxed();
    let later = prop_oneof![dynamic.clone(), pick(&["1", "TIMESTAMP '1970-01-01T00:00:01Z'"])];
    let difference = (later, dynamic.clone()).prop_map(|(later, earlier)| format!("{later} - {earlier}"));
    let source = prop_oneof![6 => dynamic.clone(), 1 => pick(&["'2.5'", "'a'", "-2.5", "1e300 * 1e300"])];
    let cast = (source, pick(&["DOUBLE", "int"]), pick(&["", "", " * 2"]));
    let cast = cast.prop_map(|(source, target, rest)| format!("CAST({source} AS {target}){rest}"));
    let value = prop_oneof![6 => dynamic.clone(), 2 => cast, 1 => size, 2 => difference].boxed();
    let other = prop_oneof![3 => value.clone(), 3 => literal(), 1 => pick(&["NULL", "1 / 0"])];
    let test =
        pick(&["> 1", "<= 'a'", "<> 1", "IN (1, 2, 'a')", "NOT IN (0, 1)", "> TIMESTAMP '1970-01-01T00:00:00Z'"]);
    let text = pick(&[
        "ILIKE 'A%'",
        "ILIKE '_B'",
        "ILIKE 'a'",
        "ILIKE '%É'",
        "MATCHES 'a|ab'",
        "MATCHES '[^a]*'",
        "CONTAINS WORD ('A*', '2 3')",
    ]);
    let block = pick(&["10.0.0.0/8", "10.1.2.128/25", "10.1.2.3", "0.0.0.0/0", "::/127"]);
    let ring = pick(&["0 0, 3 0, 0 3, 0 0", "-1 -1, 4 -1, -1 4, 4 4, -1 -1"]);
    let leaf = prop_oneof![
        4 => (value.clone(), literal()).prop_map(|(value, literal)| format!("{value} = {literal}")),
        4 => (value.clone(), test).prop_map(|(value, test)| format!("{value} {test}")),
        1 => (value.clone(), value.clone()).prop_map(|(left, right)| format!("{left} < {right}")),
        2 => (value, not(), other).prop_map(|(left, not, right)| format!("{left} IS {not}DISTINCT FROM {right}")),
        2 => (dynamic.clone(), not(), text).prop_map(|(value, not, text)| format!("{value} {not}{text}")),
        1 => (dynamic.clone(), block).prop_map(|(value, block)| format!("IN_CIDR({value}, '{block}')")),
        1 => (dynamic.clone(), dynamic, ring).prop_map(|(y, x, ring)| format!("IN_POLYGON({y}, {x}, 'POLYGON(({ring}))')")),
        1 => (select(scalars), select(&["", ".*"][..])).prop_map(|(name, below)| format!("EXISTS {name}{below}")),
        3 => (literal(), not(), select(arrays)).prop_map(|(value, not, array)| format!("{value} {not}IN {array}")),
    ];
    let Some(depth) = depth.checked_sub(1) else { return leaf.boxed() };
    let body = joined(new_predicate(&["i", "i.k", "i.n", "i.n.k", "`i.a b`"], &["i", "i.t"], depth));
    let quantifier = (select(&["ANY", "ALL"][..]), select(arrays), body);
    let quantifier = quantifier.prop_map(|(word, array, body)| format!("{word}(i IN {array} WHERE {body})"));
    prop_oneof![3 => leaf, 1 => quantifier].boxed()
}

/// Generates filters.
fn filter() -> BoxedStrategy<String> {
    let new = new_predicate(&NAMES, &["a", "[c d]"], 2);
    prop_oneof![joined(predicate()), joined(prop_oneof![1 => predicate(), 3 => new].boxed())].boxed()
}

fn joined(predicate: BoxedStrategy<String>) -> BoxedStrategy<String> {
    let joined = predicate.prop_recursive(3, 6, 3, |inner| {
        let several = proptest::collection::vec(inner.clone(), 2..4);
        prop_oneof![
            (several, select(&[" AND ", " OR "][..])).prop_map(|(parts, word)| format!("({})", parts.join(word))),
            inner.prop_map(|operand| format!("NOT ({operand})")),
        ]
    });
    joined.boxed()
}

fn event() -> impl Strategy<Value = Event> {
    let numbers = [0.0, 0.5, 2.5, -3.0, 1e300, f64::NAN, f64::INFINITY].map(Value::Float).into_iter();
    let whole = [0, 1, 2, -1, 3, i64::MAX, i64::MIN, 9_007_199_254_740_993].map(Value::Int);
    let others = [Value::from("a"), Value::from("A"), Value::from("ab"), Value::from(""), Value::Bool(true)];
    let addresses = ["10.1.2.3", "10.1.2.200", "::1"].map(Value::from);
    let times = [0, 1_500_000_000, 2_000_000_000, i64::MIN, i64::MAX].map(|ns| Value::Time(Timestamp(ns)));
    let spelled = ["1", " +2.5 ", "-1.9", "1e19", "inf", "9007199254740993"].map(Value::from);
    let values = numbers.chain(spelled).chain(whole).chain(others).chain(addresses).chain(times).collect();
    let arrays = || proptest::option::weighted(0.9, select(&ARRAYS[..]));
    let parts = (crate::samples::event(["a", "b", "c d"], values, 0.9), arrays(), arrays(), any::<bool>());
    parts.prop_map(|(scalars, first, second, has_member)| {
        let more = [("a[]", first), ("c d[]", second), ("b.member", has_member.then_some("a"))];
        let more = more.into_iter().filter_map(|(name, text)| Some((name, text?)));
        more.fold(scalars.to_builder(), |event, (name, text)| event.attribute(name, text)).build().unwrap()
    })
}

/// The texts of array attributes. The last two are not arrays.
const ARRAYS: [&str; 14] = [
    "[]",
    "[1]",
    "[2.0,-1,-0.0,2.5]",
    "[1000000000000000.0,12,21]",
    r#"["a","A","a\"é",""]"#,
    r#"["ab","10.1.2.3"]"#,
    r#"[true,null,"1"]"#,
    r#"[[1,2],["a",false],[]]"#,
    r#"[{"k":1,"n":{"k":"a"}},{"k":"a","t":[1,"a"]}]"#,
    r#"[{"n.k":2,"a b":1,"t":[{"k":2}]},{"k":true,"t":[]}]"#,
    r#"[{"k":1,"n.k":1,"n":{"k":1}},{"k":2,"t[]":"[1]"}]"#,
    r#"[{},{"k":null,"n":1}]"#,
    r#"{"k":1}"#,
    "[1",
];

proptest! {
    #![proptest_config(ProptestConfig::with_cases(size(2_000, 10_000)))]

    #[test]
    fn formulas_agree_with_the_reference(text in filter(), events in proptest::collection::vec(event(), 30)) {
        let condition = parse_condition(&text, &Bindings::new(), &Limits::default()).map_err(|error| TestCaseError::fail(format!("{text}: {error}")))?;
        let Ok(filter) = Filter::parse(&text) else { return Err(TestCaseError::reject("too large")) };
        let wider = filter.conjunctions().iter().map(Conjunction::without_formulas);
        let wider: Vec<_> = wider.collect();
        let bounded: Vec<_> = filter.conjunctions().iter().map(Conjunction::with_bounds).collect();
        let (readable, portable) = (filter.without_new_tests(), filter.without_new_tests_or_differences());
        prop_assert!(readable.encoding() <= 2 && portable.encoding() <= 2, "{}", text);
        prop_assert!(filter.encoding() >= 3 || readable == filter, "{}", text);
        let cache = &mut ArrayCache::default();
        for event in events {
            let truth = condition.evaluate(&event) == Some(true);
            prop_assert_eq!(filter.matches(&event), truth, "{} as {} on {:?}", text, filter, event);
            prop_assert_eq!(filter.matches_with(&event, cache), truth, "{} with a used cache on {:?}", text, event);
            prop_assert_eq!(bounded.iter().any(|one| one.matches(&event)), truth, "{} with bounds on {:?}", text, event);
            for test in filter.conjunctions().iter().flat_map(Conjunction::formulas).filter(|it| it.matches(&event)) {
                prop_assert!(test.derived_bounds().iter().all(|it| it.matches(&event)), "{} on {:?}", test, event);
            }
            let is_implied = wider.iter().any(|one| one.matches(&event)) && readable.matches(&event) && portable.matches(&event);
            prop_assert!(!truth || is_implied, "{} widened on {:?}", text, event);
        }
    }

    #[test]
    fn nested_forms_agree_with_the_reference(text in filter(), events in proptest::collection::vec(event(), 10)) {
        let condition = parse_condition(&text, &Bindings::new(), &Limits::default()).unwrap();
        let Some(filter) = lower::lower_nested(&condition, &Limits::default()).filter(Filter::has_nested) else {
            return Ok(());
        };
        prop_assert_eq!(Filter::from_bytes(&filter.to_bytes()), Ok(filter.clone()), "{}", text);
        let wider = Filter::from_bytes(&filter.without_new_tests().to_bytes()).unwrap();
        let entries = crate::keys::entries(filter.conjunctions());
        for event in events {
            let truth = condition.evaluate(&event) == Some(true);
            prop_assert_eq!(filter.matches(&event), truth, "{} on {:?}", text, event);
            prop_assert_eq!(entries.iter().any(|it| it.matches(&event)), truth, "{} as entries on {:?}", text, event);
            prop_assert!(!truth || wider.matches(&event), "{} widened on {:?}", text, event);
        }
    }

    #[test]
    fn batch_evaluation_agrees_with_single_tests(text in filter(), events in proptest::collection::vec(event(), 10)) {
        let Ok(filter) = Filter::parse(&text) else { return Err(TestCaseError::reject("too large")) };
        for test in filter.conjunctions().iter().flat_map(Conjunction::formulas) {
            let Some((outline, constants)) = test.outline() else { continue };
            let attributes: Vec<_> = outline.attributes().collect();
            for (event, count) in events.iter().flat_map(|event| [1, 2, 5, 20, 70].map(|count| (event, count))) {
                let time = |place: usize| event.get(attributes[place])?.as_time();
                let seconds = |place: usize| {
                    outline.differences().find(|first| *first == place)?;
                    Some(time(place)?.seconds_since(time(place + 1)?))
                };
                let number_of = |place: usize| match event.get(attributes[place])? {
                    ValueRef::Time(_) => seconds(place).or_else(|| seconds(place.checked_sub(1)?).map(|_| Number::from(0))),
                    ValueRef::Int(int) => Some(Number::from(int)),
                    ValueRef::Float(float) => Number::from_f64(float),
                    _ => None,
                };
                let columns: Vec<f64> = constants.iter().flat_map(|constant| vec![*constant; count + 1]).collect();
                let largest = constants.iter().copied().filter(|constant| constant.is_finite()).fold(0.0, |a: f64, b| a.max(b.abs()));
                let expected = if test.matches(event) { count } else { 0 };
                for alike in [0, 1, u64::MAX] {
                    let mut passing = 0;
                    let constants = Constants { columns: &columns, room: count + 1, count, largest, alike };
                    let room = &mut OutlineScratch::default();
                    outline.passing(number_of, constants, room, |_, bits| passing += bits.count_ones() as usize);
                    prop_assert_eq!(passing, expected, "{} of {} on {:?}", count, test, event);
                }
            }
        }
    }

    #[test]
    fn formulas_can_be_written_and_sent(text in filter()) {
        let Ok(filter) = Filter::parse(&text) else { return Err(TestCaseError::reject("too large")) };
        let written = filter.to_string();
        prop_assert_eq!(Filter::parse(&written), Ok(filter.clone()), "{} as {}", text, written);
        for conjunction in filter.conjunctions() {
            for sent in [conjunction.clone(), conjunction.with_bounds(), conjunction.without_formulas()] {
                prop_assert_eq!(Conjunction::from_bytes(&sent.to_bytes()), Ok(sent), "{}", text);
            }
            for test in conjunction.formulas() {
                prop_assert_eq!(FormulaTest::from_bytes(&test.to_bytes()), Ok(test.clone()), "{}", text);
            }
        }
        prop_assert_eq!(Filter::from_bytes(&filter.to_bytes()), Ok(filter), "{} as {}", text, written);
        // Nested ORs are printed without parentheses and parse back as one, so compare after one round trip.
        let written = |text: &str| parse_condition(text, &Bindings::new(), &Limits::default()).map(|condition| condition.to_string());
        let once = written(&text).expect("a filter");
        prop_assert_eq!(written(&once), Ok(once), "{}", text);
    }
}

/// Checks a condition and its negation against the reference, after a round trip through their encoding.
fn assert_agrees_with_reference(text: &str, events: &[Event]) {
    for text in [text.to_owned(), format!("NOT ({text})")] {
        let condition = parse_condition(&text, &Bindings::new(), &Limits::default()).unwrap();
        let filter = Filter::from_bytes(&Filter::parse(&text).unwrap().to_bytes()).unwrap();
        for event in events {
            assert_eq!(filter.matches(event), condition.evaluate(event) == Some(true), "{event:?} in {text}");
        }
        assert!(events.iter().any(|event| filter.matches(event)), "{text}");
    }
}

#[test]
fn areas_agree_with_the_reference() {
    // Whole coordinates put many positions on corners, on edges and between two bands.
    let star = |points: u32, east: f64, radius: f64| {
        let point = |number: u32| {
            let angle = f64::from(number % points) / f64::from(points) * std::f64::consts::TAU;
            let radius = radius + f64::from(number % points * 7 % 5);
            format!("{} {}", (east + radius * angle.cos()).round(), (radius * angle.sin()).round())
        };
        format!("({})", (0..=points).map(point).collect::<Vec<_>>().join(","))
    };
    let position = |x: i32, y: i32| format!(r#"{{"x":{x},"y":{y},"p":[{x},{y}]}}"#);
    let grid = (-7..12).flat_map(|x| (-36..36).map(move |y| position(5 * x, y)));
    let texts = grid.chain([r#"{"y":3}"#, r#"{"x":3,"y":"a"}"#].map(String::from));
    let events: Vec<_> = texts.map(|text| crate::JsonReader::default().read(&text).unwrap()).collect();
    let (outer, hole, island, overlapping) =
        (star(900, 0.0, 30.0), star(300, 0.0, 15.0), star(5, 0.0, 4.0), star(9, 40.0, 12.0));
    for position in ["y, x", "p[1], p[0]"] {
        for area in
            [format!("POLYGON({outer})"), format!("multipolygon ( ({outer}, {hole} ) , ({island}),({overlapping}))")]
        {
            assert_agrees_with_reference(&format!("IN_POLYGON({position}, '{area}')"), &events);
        }
    }
}

#[test]
fn groups_of_patterns_beyond_the_limit_agree_with_the_reference() {
    let word = |number: u64| format!("É{}.{}", number / 6 % 4, number % 6);
    let text = |number| (0..7).map(|at| word(enroute_collections::hash_number(number, at)) + "\n").collect::<String>();
    let events = (0..300).map(|number| Event::builder().attribute("a", text(number).replacen('.', "x", 1)));
    let events: Vec<_> = events.chain([Event::builder().attribute("a", 1)]).map(|it| it.build().unwrap()).collect();
    for (groups, shape) in [(3, "a ILIKE '%#%'"), (4, "a CONTAINS '#'"), (3, "a LIKE '_%#_%'")] {
        let group = |at: u64| Vec::from_iter((0..6).map(|it| shape.replace('#', &word(6 * at + it)))).join(" OR ");
        assert_agrees_with_reference(&format!("({})", Vec::from_iter((0..groups).map(group)).join(") AND (")), &events);
    }
}

/// Samples a global grid and a dense grid around the reference point.
#[test]
fn distances_agree_with_the_reference() {
    let places =
        (-18..=18).flat_map(|north| (-18..=18).map(move |east| (f64::from(north) * 5.0, f64::from(east) * 20.0)));
    let near = (-20..=20)
        .flat_map(|north| (-20..=20).map(move |east| (40.6 + f64::from(north) / 20.0, -73.8 + f64::from(east) / 20.0)));
    for (latitude, longitude) in places.chain(near).chain([(40.6, 286.2), (91.0, 0.0), (0.0, f64::INFINITY)]) {
        let event = Event::builder().attribute("lat", latitude).attribute("lon", longitude).build().unwrap();
        for text in ["DISTANCE(lat, lon, 40.6, -73.8) < 50.5", "distance(lat, lon, -90, 0) BETWEEN 100 AND 20001.5"] {
            let condition = parse_condition(text, &Bindings::new(), &Limits::default()).unwrap();
            let truth = condition.evaluate(&event) == Some(true);
            assert_eq!(Filter::parse(text).unwrap().matches(&event), truth, "{text} at {latitude} {longitude}");
        }
    }
    let of = |text: &str| Filter::parse(text).unwrap();
    let new_york_to_paris = "DISTANCE(40.71, -74.01, 48.86, 2.35) BETWEEN 5830 AND 5845";
    assert_eq!(of(new_york_to_paris), Filter::always());
    let near = of("DISTANCE(lat, lon, 40.6, -73.8) < 50");
    let elsewhere = Event::builder().attribute("lat", 41.1).attribute("lon", -73.8).build().unwrap();
    assert!(!near.conjunctions()[0].without_formulas().matches(&elsewhere), "the index narrows it down");
}

/// Walks around circles all over the globe, just inside their edges, in three conventions for longitudes.
#[test]
fn the_bounds_of_a_distance_contain_the_circle() {
    let centres = [-90.0, -89.5, -60.0, 0.0, 40.6, 85.0, 89.99_f64].into_iter();
    for (north, east) in centres.flat_map(|north| [-180.0, -179.9, -73.8, 0.0, 179.9, 286.2].map(|east| (north, east)))
    {
        for kilometres in [0.01, 1.0, 50.0, 550.0, 3_300.0, 9_999.0, 15_000.0] {
            let filters = [
                format!("DISTANCE(lat, lon, {north}, {east}) <= {kilometres}"),
                format!("DISTANCE({north}, {east}, lat, lon) <= {kilometres}"),
            ];
            let filters = filters.map(|text| Filter::parse(&text).unwrap().conjunctions()[0].clone());
            let bounds = filters.each_ref().map(Conjunction::without_formulas);
            let (from, arc) = (north.to_radians(), kilometres * 0.999_9 / 6_371.0_f64);
            let mut matches = 0;
            for (bearing, turn) in
                (0..120).flat_map(|step| [-360.0, 0.0, 360.0].map(|turn| (f64::from(step * 3).to_radians(), turn)))
            {
                let to = (from.sin() * arc.cos() + from.cos() * arc.sin() * bearing.cos()).asin();
                let shift = (bearing.sin() * arc.sin() * from.cos()).atan2(arc.cos() - from.sin() * to.sin());
                let event = Event::builder()
                    .attribute("lat", to.to_degrees())
                    .attribute("lon", east + shift.to_degrees() + turn);
                let event = event.build().unwrap();
                for (filter, bounds) in filters.iter().zip(&bounds).filter(|(filter, _)| filter.matches(&event)) {
                    assert!(bounds.matches(&event), "{filter}: {bounds} on {event:?}");
                    matches += 1;
                }
            }
            assert!(matches > 0 || kilometres < 1.0, "{}", filters[0]);
        }
    }
}

#[test]
fn a_float_zero_equals_its_own_sum() {
    let event = Event::builder().attribute("a", 0.0).build().unwrap();
    let text = "NOT (a = (a + a))";
    assert_eq!(parse_condition(text, &Bindings::new(), &Limits::default()).unwrap().evaluate(&event), Some(false));
    assert!(!Filter::parse(text).unwrap().matches(&event));
}

#[test]
fn formulas_have_limits() {
    let sum = |count: usize| vec!["a"; count].join(" + ");
    assert!(Filter::parse(&format!("{} > 1", sum(400))).is_ok());
    let nested = |depth: usize| format!("{}a{} > 1", "a + (".repeat(depth), ")".repeat(depth));
    assert!(Filter::parse(&nested(15)).is_ok());
    assert_eq!(Filter::parse(&nested(16)).unwrap_err().kind.name(), "limit_nesting");
    assert_eq!(Filter::parse(&"abs(".repeat(100)).unwrap_err().kind.name(), "limit_nesting");
    // The formulas of all factors count together, even if they are not multiplied out.
    let factors: Vec<String> = (0..7).map(|n| format!("(x{n} OR y{n} + {} > {n})", sum(80))).collect();
    let error = Filter::parse(&factors.join(" AND ")).unwrap_err();
    assert_eq!(error.kind.name(), "limit_tokens");
    assert!(error.message().contains("fewer expressions"), "{}", error.message());
}
