//! The filter language: tables of cases, limits and warnings.

use enroute_filter::{
    Explanation, Expression, Filter, Limit, LimitExceeded, Limits, ParseError, ParseErrorKind, WarningKind,
};

const TABLE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/testdata/filters.txt");
const SEPARATOR: &str = " => ";

fn outcome(text: &str) -> String {
    match Filter::parse(text) {
        Ok(filter) => filter.to_string(),
        Err(error) => format!("! {} {}..{}", error.kind.name(), error.span.start, error.span.end),
    }
}

/// Recomputes each line of a table from its text before `separator`. Set `UPDATE_EXPECT` to rewrite the file.
fn check_table(path: &str, separator: &str, case: impl Fn(&str) -> String) {
    let table = std::fs::read_to_string(path).unwrap();
    let recompute = |line: &str| if line.starts_with('#') { line.to_owned() } else { case(input(line, separator)) };
    let actual: Vec<String> = table.lines().map(recompute).collect();
    if std::env::var_os("UPDATE_EXPECT").is_some() {
        return std::fs::write(path, actual.join("\n") + "\n").unwrap();
    }
    for (expected, actual) in table.lines().zip(actual) {
        assert_eq!(actual, expected);
    }
}

fn input<'a>(line: &'a str, separator: &str) -> &'a str {
    line.split_once(separator).map_or(line, |(text, _)| text)
}

#[test]
fn the_table_of_cases() {
    check_table(TABLE, SEPARATOR, |text| format!("{text}{SEPARATOR}{}", outcome(text)));
}

/// Printed canonical forms and syntax trees must parse back unchanged.
#[test]
fn canonical_texts_are_fixed_points() {
    for line in std::fs::read_to_string(TABLE).unwrap().lines().filter(|line| !line.starts_with('#')) {
        let text = input(line, SEPARATOR);
        let Ok(filter) = Filter::parse(text) else { continue };
        assert_eq!(Filter::parse(&filter.to_string()).as_ref(), Ok(&filter), "{text}");
        assert_eq!(filter.to_string().parse().as_ref(), Ok(&filter), "{text}");
        // `Expression` cannot represent formulas.
        let Ok(expression) = Expression::parse(text) else { continue };
        assert_eq!(Expression::parse(&expression.to_string()).as_ref(), Ok(&expression), "{text}");
    }
}

#[test]
fn errors_say_what_was_expected_and_show_the_place() {
    let source = "kind = 'flight' AND\n\tdest IN ('SFO', NULL)";
    let error = Filter::parse(source).unwrap_err();
    assert_eq!(error.kind, ParseErrorKind::NullLiteral);
    assert_eq!(&source[error.span.clone()], "NULL");
    assert_eq!(
        error.to_string(),
        "NULL is not a value: expected a literal (to test for absence, write `attribute IS NULL`) (bytes 37..41)"
    );
    assert_eq!(
        error.render(source),
        "error: NULL is not a value: expected a literal (to test for absence, write `attribute IS NULL`)\n\
         \x20--> line 2, column 18\n\
         \x20 |\n\
         2 | \tdest IN ('SFO', NULL)\n\
         \x20 | \t                ^^^^"
    );
}

/// Every error in the table renders, and names what was expected.
#[test]
fn all_errors_render() {
    let mut kinds = std::collections::BTreeSet::new();
    for line in std::fs::read_to_string(TABLE).unwrap().lines().filter(|line| !line.starts_with('#')) {
        let text = input(line, SEPARATOR);
        let Err(error) = Filter::parse(text) else { continue };
        assert!(!error.expected.is_empty(), "{text}");
        assert!(text.get(error.span.clone()).is_some(), "{text}");
        assert!(error.render(text).contains('^'));
        kinds.insert(error.kind.name());
    }
    // Every kind except the limits.
    assert_eq!(kinds.len(), 14, "{kinds:?}");
}

#[track_caller]
fn exceeds(text: &str, limits: &Limits, limit: Limit, found: usize) -> ParseError {
    let error = Filter::parse_with(text, limits).unwrap_err();
    let maximum = limits.maximum(limit);
    assert_eq!(error.kind, ParseErrorKind::Limit(LimitExceeded { limit, found, maximum }));
    assert!(error.to_string().contains(limit.name()) && error.to_string().contains(&found.to_string()));
    assert_eq!(error.render(text).lines().count(), 5);
    error
}

#[test]
fn every_limit_has_an_error_of_its_own() {
    let limits = Limits::default();
    let of_length = |length: usize| format!("x ={}'y'", " ".repeat(length - 6));
    assert!(Filter::parse(&of_length(256 * 1024)).is_ok());
    let error = exceeds(&of_length(256 * 1024 + 1), &limits, Limit::FilterText, 256 * 1024 + 1);
    assert_eq!(error.span, 256 * 1024..256 * 1024 + 1);

    let chain = |attributes: usize| vec!["a"; attributes].join(" and ");
    assert!(Filter::parse(&format!("not {}", chain(5_000))).is_ok(), "10,000 tokens");
    exceeds(&chain(5_001), &limits, Limit::Tokens, 10_001);

    let nested = |depth: usize| format!("{}a{}", "(".repeat(depth), ")".repeat(depth));
    assert!(Filter::parse(&nested(64)).is_ok());
    assert_eq!(exceeds(&nested(65), &limits, Limit::Nesting, 65).span, 64..65);

    let lower = Limits::default().lowered(Limit::InValues, 3);
    assert!(Filter::parse_with("x in (1, 2, 3)", &lower).is_ok());
    assert_eq!(exceeds("x in (1, 2, 3, 4)", &lower, Limit::InValues, 4).span, 15..16);

    let many = |count: usize| (0..count).map(|n| format!("a{n}")).collect::<Vec<_>>().join(" or ");
    assert_eq!(Filter::parse(&many(256)).unwrap().conjunctions().len(), 256);
    exceeds(&many(257), &limits, Limit::Conjunctions, 257);

    let name = |length: usize| "x".repeat(length);
    assert!(Filter::parse(&name(255)).is_ok());
    exceeds(&name(256), &limits, Limit::AttributeName, 256);
    exceeds(&format!("`{}`", name(256)), &limits, Limit::AttributeName, 256);
}

#[test]
fn a_product_of_disjunctions_is_not_built() {
    // 2^40 conjunctions.
    let text = (0..40).map(|n| format!("(a{n} or b{n})")).collect::<Vec<_>>().join(" and ");
    for text in [format!("not ({})", text.replace("or", "AND").replace(" and ", " or ")), text] {
        assert_eq!(Filter::parse(&text).unwrap().conjunctions().len(), 1);
        let error = Filter::parse_with(&text, &Limits::default().lowered(Limit::Conjunctions, 255)).unwrap_err();
        assert_eq!(error.kind.name(), "limit_conjunctions");
    }
}

#[test]
fn hostile_texts_get_an_error() {
    let limits = Limits::default();
    exceeds(&"(".repeat(300_000), &limits, Limit::FilterText, 300_000);
    exceeds(&"(".repeat(16_000), &limits, Limit::Nesting, 65);
    exceeds(&"x".repeat(1 << 20), &limits, Limit::FilterText, 1 << 20);
    exceeds(&"x".repeat(16_000), &limits, Limit::AttributeName, 16_000);
    exceeds(&"not ".repeat(40_000), &limits, Limit::Tokens, 10_001);
    exceeds(&"- ".repeat(8_000), &Limits::default().lowered(Limit::Tokens, 1), Limit::Tokens, 2);
    assert_eq!(Filter::parse(&"not ".repeat(900)).unwrap_err().kind, ParseErrorKind::UnexpectedEnd);
    assert_eq!(Filter::parse(&format!("x = {}", "9".repeat(16_000))).unwrap_err().kind.name(), "number_out_of_range");
}

#[test]
fn a_dotted_name_may_have_a_minus_between_letters() {
    let same = [
        ("properties.message-id = 'x'", "[properties.message-id] = 'x'"),
        ("a.b.d-e-f > b.c - d.e", "[a.b.d-e-f] > (b.c) - (d.e)"),
        ("a.b -c > 1", "a.b - c > 1"),
    ];
    for (text, meant) in same {
        assert_eq!(Filter::parse(text), Filter::parse(meant), "{text}");
    }
    for text in ["content-type = 'x'", "a.b-1 > 5", "a-b.c = 1", "order.price-order.discount > 5"] {
        assert!(Filter::parse(text).is_err(), "{text}");
    }
}

fn kinds(text: &str) -> Vec<WarningKind> {
    explain(text).warnings.into_iter().map(|warning| warning.kind).collect()
}

fn explain(text: &str) -> Explanation {
    Explanation::of(text, &Limits::default()).unwrap()
}

#[test]
fn explain_names_attributes_and_the_canonical_form() {
    let explanation = explain("b = 1 and (a > 2 or a in (1, 2)) and c is null");
    assert_eq!(explanation.canonical, "(a = 1 OR a >= 2) AND b = 1 AND c IS NULL");
    assert_eq!(explanation.required, ["a", "b"]);
    assert_eq!(explanation.mentioned, ["a", "b", "c"]);
    let json = serde_json::to_value(explain("not a")).unwrap();
    assert_eq!(json["canonical"], "a = FALSE");
    assert_eq!(json["warnings"][0]["kind"], "skips_absent");
}

#[test]
fn explain_warns_of_negations_that_skip_the_absent() {
    use WarningKind::SkipsAbsent;
    for text in ["a <> 1", "not a = 1", "not (a = 1 and b)", "a not in (1)", "not a like 'x'", "not a", "`x y` <> 1"] {
        assert_eq!(kinds(text).first(), Some(&SkipsAbsent), "{text}");
    }
    for text in
        ["a = 1", "not a <> 1", "not not a = 1", "a is null or a <> 1", "a is not null and a <> 1", "not a is null"]
    {
        assert_eq!(kinds(text), [], "{text}");
    }
    assert_eq!(
        explain("`x y` <> 1").warnings[0].message,
        "the negation does not match events without `x y`; to include them, write (`x y` <> 1 OR `x y` IS NULL)"
    );
}

#[test]
fn explain_shows_the_smallest_part_that_is_never_true() {
    for (text, parts) in [
        ("a between 5 and 3", vec!["a BETWEEN 5 AND 3"]),
        ("b and a between 1 and 'x'", vec!["a BETWEEN 1 AND 'x'"]),
        ("b or a < 3 and a > 5 and b", vec!["a < 3 AND a > 5 AND b = TRUE"]),
        ("c and (a = 1 and a = 'x' or b = TRUE)", vec!["a = 1 AND a = 'x'"]),
        ("a between 2 and 1 or b between 2 and 1", vec!["a BETWEEN 2 AND 1", "b BETWEEN 2 AND 1"]),
        ("b = 1 or FALSE", vec![]),
        ("a < b and b < a", vec!["a < b AND b < a"]),
        ("a < b and not a <= b or c", vec!["a < b AND NOT a <= b"]),
        ("a + 1 > a + 1", vec!["a + 1 > a + 1"]),
        ("b and not a + 1 = a + 1", vec!["NOT a + 1 = a + 1"]),
        ("a <= b and b <= a and c < a", vec![]),
    ] {
        let warnings = explain(text).warnings;
        let expected: Vec<_> = parts.iter().map(|part| format!("this is never true: {part}")).collect();
        assert_eq!(warnings.into_iter().map(|warning| warning.message).collect::<Vec<_>>(), expected, "{text}");
    }
    assert!(kinds("not a in (1, 'x')").contains(&WarningKind::NeverTrue));
    for text in ["FALSE", "a = 1 and FALSE", "not (a or TRUE)", "FALSE or not TRUE"] {
        assert_eq!(explain(text).warnings.last().unwrap().message, "the filter matches no event", "{text}");
    }
}

#[test]
fn explain_warns_of_strings_that_read_like_something_else() {
    assert_eq!(kinds("t >= '2013-01-01T06:00:00Z'"), [WarningKind::LooksLikeTime]);
    assert_eq!(kinds("t = '2013-01-01T06:00:00'"), [WarningKind::LooksLikeTime]);
    assert_eq!(kinds("t >= TIMESTAMP '2013-01-01T06:00:00Z'"), []);
    assert_eq!(kinds("x > '5'"), [WarningKind::LooksLikeNumber]);
    assert_eq!(kinds("zip = '94107'"), []);
    assert_eq!(kinds("x = 'true'"), [WarningKind::NeverTrue]);
    for (text, meant) in [("x = [1, 2]", "x IN (1, 2)"), ("x = [SFO, LAX]", "x IN ('SFO', 'LAX')")] {
        assert!(explain(text).warnings[0].message.ends_with(&format!("write {meant}")), "{text}");
    }
    assert_eq!(kinds("x > 'nan'"), []);
    assert_eq!(kinds("a is null or a is not null"), [WarningKind::AlwaysTrue]);
}

#[test]
fn explain_warns_of_strings_without_quotes() {
    for (text, meant) in [
        ("phone = 555-1234", "'555-1234'"),
        ("phone IN (1, +1-555-123-4567)", "'+1-555-123-4567'"),
        ("phone = +15551234", "'+15551234'"),
        ("01234 = zip", "'01234'"),
        ("month >= 2013-01", "'2013-01'"),
        ("expires = 01/27", "'01/27'"),
        ("dest = 'SFO' OR LAX", "dest IN ('SFO', 'LAX')"),
        ("(color = 'red' or blue or green) and a", "color IN ('red', 'blue', 'green')"),
        ("dest <> 'SFO' AND LAX", "dest NOT IN ('SFO', 'LAX')"),
    ] {
        let warning = explain(text).warnings.pop().expect(text);
        assert!(warning.kind.may_miss() && warning.message.ends_with(&format!("write {meant}")), "{warning:?}");
    }
    for text in [
        "a = 555 - 1234",
        "a IN (0, -1, +5, 0.05, 1/2, 1e-05)",
        "a > b*2-1",
        "kind = 'flight' AND cancelled",
        "dest = 'SFO' OR late = TRUE",
        "delay > 60 OR cancelled",
    ] {
        assert_eq!(kinds(text), [], "{text}");
    }
}

#[test]
fn a_date_without_quotes_may_be_a_string_or_a_time() {
    let message = |text| Filter::parse(text).unwrap_err().message();
    for part in ["without --time, write date = '2013-01-01'", "Try: date = TIMESTAMP '2013-01-01T00:00:00Z'"] {
        assert!(message("date = 2013-01-01").contains(part), "{part}");
    }
    assert!(!message("date = TIMESTAMP '2013-01-01'").contains("--time"));
}

const TYPED: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/testdata/typed.txt");

/// Each line holds an invalid text and, after an arrow, the suggested correction, which must parse.
#[test]
fn errors_suggest_a_valid_correction() {
    check_table(TYPED, " ⇒ ", |typed| {
        let message = Filter::parse(typed).expect_err(typed).message();
        let Some((_, hint)) = message.split_once(". Try: ") else { return typed.to_owned() };
        Filter::parse(hint).unwrap();
        format!("{typed} ⇒ {hint}")
    });
}

#[test]
fn arithmetic_is_not_mistaken_for_a_date() {
    for (short, long) in [("a*1000/12/30 > 5", "a * 1000 / 12 / 30 > 5"), ("b+5-1-2000 > 5", "b + 5 - 1 - 2000 > 5")] {
        assert_eq!(Filter::parse(short).unwrap(), Filter::parse(long).unwrap());
    }
    assert!(Filter::parse("t - 2013-01-01 > 5").is_err());
}

#[test]
fn precision_abbreviates_long_sets() {
    let words: Vec<String> = (0..200).map(|number| format!("'{number}'")).collect();
    let filter = Filter::parse(&format!("word IN ({}) AND n > 1 AND name = 'ä{}'", words.join(", "), "b".repeat(90)));
    let [conjunction] = filter.as_ref().unwrap().conjunctions() else { panic!("one conjunction") };
    assert_eq!(format!("{conjunction:.200}"), format!("n > 1 AND name = 'ä{}' AND word …", "b".repeat(90)));
    assert_eq!(format!("{conjunction:.20}"), "n > 1 AND name = 'äb…");
    assert_eq!(format!("{:.5}", conjunction.constraints()[2]), "word …");
    let other = Filter::parse("a * 2 > b").unwrap();
    assert_eq!(format!("{:.100}", other.conjunctions()[0]), other.to_string());
    assert_eq!(format!("{:.5}", other.conjunctions()[0].formulas()[0]), "a * 2…");
}

#[test]
fn terms_with_the_syntax_of_a_search_box_draw_a_warning() {
    let warnings = |term| kinds(&format!("a CONTAINS WORD '{term}'")).len();
    assert_eq!(["flood OR storm", "flood, storm", "C++", "flood%"].map(warnings), [1; 4]);
    assert_eq!(["trick or treat", "1,000", "sea-level ris*"].map(warnings), [0; 3]);
}

#[test]
fn a_unit_after_a_number_is_named() {
    let message = |text| Filter::parse(text).unwrap_err().message();
    for (text, unit) in [
        ("delay > 60 min", "min"),
        ("delay > 60min", "min"),
        ("load > 5 %", "%"),
        ("load > 5% AND up", "%"),
        ("(d < 1.5 km/h)", "km/h"),
        ("d BETWEEN 10 km AND 20 km", "km"),
        ("t > -20°C", "°C"),
    ] {
        assert!(message(text).contains(&format!("no units: if `{unit}`")), "{}", message(text));
    }
    for text in ["a = 1 b = 2", "a = 1 AND", "a1 b", "a = 0xFF", "a = 1e", "a %", "a = '1' b", "a = 1.2.3 OR b"] {
        assert!(!message(text).contains("units"), "{text}");
    }
}

#[test]
fn a_topic_or_subject_is_not_taken_for_a_name() {
    for (text, meant) in [
        ("home/#", "topic.l1 = 'home'"),
        ("home/+/temp", "topic.l1 = 'home' AND topic.l2 IS NOT NULL AND topic.l3 = 'temp' AND topic.l4 IS NULL"),
        ("home/temp", "topic.l1 = 'home' AND topic.l2 = 'temp' AND topic.l3 IS NULL"),
        ("[home/temp]", "topic.l1 = 'home' AND topic.l2 = 'temp' AND topic.l3 IS NULL"),
        ("#", "topic.l1 IS NOT NULL AND topic.l1 NOT PREFIX '$'"),
        ("orders.*", "subject LIKE 'orders.%' AND subject NOT LIKE '%.%.%'"),
        ("orders.>", "subject LIKE 'orders.%'"),
        ("orders.eu.created", "subject = 'orders.eu.created'"),
    ] {
        let message = Filter::parse(text).map_or_else(|it| it.message(), |_| explain(text).warnings.remove(0).message);
        assert!(message.contains("looks like") && message.ends_with(&format!("write {meant}")), "{message}");
    }
    for text in ["covid-19", "(@home)", "a/# OR b/#"] {
        assert!(!Filter::parse(text).unwrap_err().message().contains("Try:"), "{text}");
    }
    assert_eq!(["flood", "[flood]", "flood = TRUE", "flood AND storm"].map(|text| kinds(text).len()), [1, 0, 0, 0]);
}

#[test]
fn an_eventbridge_pattern_is_referred_to_the_converter() {
    for values in [1, 1_000] {
        let pattern = format!("{{\n  \"source\": {:?}\n}}", vec!["shop"; values]);
        assert!(Filter::parse(&pattern).unwrap_err().message().contains("enroute filter convert"));
    }
}
