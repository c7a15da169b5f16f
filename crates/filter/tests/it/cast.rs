//! The syntax, encoding and keys of `CAST`. Its truth values are in `testdata/matches.txt`.

use enroute_filter::Filter;
use enroute_filter::keys::describe_keys;

fn parse(text: &str) -> Filter {
    Filter::parse(text).unwrap_or_else(|error| panic!("{text}: {error}"))
}

#[test]
fn type_names_are_normalised_and_no_word_is_reserved() {
    for (text, canonical) in [
        ("cast(a as double precision) > 1", "CAST(a AS DOUBLE) > 1"),
        ("TRY_CAST(a AS Decimal) > 1", "CAST(a AS DOUBLE) > 1"),
        ("CAST(as AS BIGINT) = 1", "CAST(as AS INTEGER) = 1"),
        ("as = 1 AND cast = 2 AND integer = 3", "as = 1 AND cast = 2 AND integer = 3"),
        ("a > CAST('2.5' AS REAL)", "a > 2.5"),
    ] {
        assert_eq!(parse(text).to_string(), canonical);
    }
}

#[test]
fn errors_name_the_cause() {
    for (text, part) in [
        ("CAST(a AS VARCHAR) = '1'", "only to numbers"),
        ("CAST(a AS TIMESTAMP) > b", "only to numbers"),
        ("CAST(a AS DECIMAL(10, 2)) > 1", "without a precision"),
        ("CAST(a, INT) > 1", "AS and a type"),
        ("CAST(TRUE AS INT) = 1", "a string or a number"),
        ("a::numeric > 1", "write CAST("),
        ("CAST(a AS INT) => 1", "AS INT) >= 1"),
    ] {
        let message = Filter::parse(text).unwrap_err().message();
        assert!(message.contains(part), "{text}: {message}");
    }
}

#[test]
fn a_cast_needs_encoding_5_wherever_it_is() {
    for text in ["NOT CAST(a AS INT) > 1", "CAST(a AS INT) IS NULL", "ANY(i IN a WHERE CAST(i.n AS REAL) + 1 > 1)"] {
        let filter = parse(text);
        assert_eq!((filter.encoding(), filter.conjunctions()[0].formulas()[0].to_bytes()[0]), (5, 5), "{text}");
        assert_eq!(filter.without_new_tests().encoding(), 1);
        assert!(Filter::from_bytes(&[&[4], &filter.to_bytes()[1..]].concat()).is_err());
    }
}

#[test]
fn a_cast_is_a_key_here_and_at_other_brokers() {
    let filter = parse("CAST(a AS DOUBLE) > 20");
    assert_eq!(describe_keys(&filter.conjunctions()[0]), [filter.to_string()]);
    assert!(filter.conjunctions()[0].formulas()[0].is_on_simple_value());
}
