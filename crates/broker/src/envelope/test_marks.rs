//! Marks, which carry expression tests to the publisher's broker through covering and merging.
//!
//! A mark is the constraint `NAME IS NULL`, where the name contains the encoded test. No event has such an attribute,
//! so code that ignores marks finds the constraint true and applies the rest of the conjunction, which is wider.
//!
//! | test | names after [`TEST_PREFIX`] |
//! | --- | --- |
//! | up to 186 bytes | one mark: the test in base64 |
//! | longer | several marks: the hash of the test, a dot, the part's number, a dot, and the part in base64 |
//!
//! Covering and merging treat marks like other constraints. A conjunction covers only those that have all its marks,
//! and dropping a mark only widens, because a test with a missing part is ignored. Filters are stored, forwarded and
//! digested with their marks. They are decoded only to match events, or to be shown.

use super::reserved::attribute::{TEST_PREFIX, WIDENED_MARK};
use crate::AnnouncedFilter;
use data_encoding::BASE64URL_NOPAD;
use enroute_filter::keys::is_scanned;
use enroute_filter::{Conjunction, Constraint, Filter, FormulaTest, Limit, Limits, Test};
use xxhash_rust::xxh3::xxh3_64;

/// The longest test whose mark fits into one attribute name.
const MAX_SHORT_TEST_BYTES: usize = 186;
/// The bytes of a longer test that each of its marks carries.
const PART_BYTES: usize = 171;
/// The most bytes of tests that the marks of one conjunction carry. It exceeds the longest list of words.
const MAX_MARKED_BYTES: usize = 36 << 10;
/// The most tests of one conjunction that are marked, and that are read.
const MAX_MARKED_TESTS: usize = 64;
/// The room that a marked conjunction leaves for the marker of a group.
const GROUP_MARKER_BYTES: usize = 512;

/// Returns the conjunction as it is announced: with marks in place of its expression tests.
pub(crate) fn with_marks(conjunction: &Conjunction) -> Conjunction {
    attach(without_tests(conjunction), conjunction.formulas())
}

/// Returns the constraints that a conjunction has or implies, in a form that every broker can decode.
pub(crate) fn without_tests(conjunction: &Conjunction) -> Conjunction {
    let implied = conjunction.without_formulas();
    // The substrings that array tests imply can take a conjunction beyond the limit on patterns or bytes.
    if conjunction.encoding() < 3 || Conjunction::from_bytes(&implied.to_bytes()).is_ok() {
        return implied;
    }
    Conjunction::new(conjunction.constraints().iter().cloned()).unwrap_or_else(Conjunction::always)
}

/// Returns the filter of a replay or feed as it is sent. The tests of filter encoding 2 stay as they are, apart
/// from differences, and the others become marks.
pub(crate) fn for_request(filter: &Filter) -> Filter {
    let readable = filter.without_new_tests_or_differences();
    if readable == *filter {
        return readable;
    }
    let marked = filter.conjunctions().iter().flat_map(|conjunction| {
        let readable = Filter::from(conjunction.clone()).without_new_tests_or_differences();
        let mark = |kept: &Conjunction| {
            attach(kept.clone(), conjunction.formulas().iter().filter(|test| !kept.formulas().contains(test)))
        };
        readable.conjunctions().iter().map(mark).collect::<Vec<_>>()
    });
    Filter::any_of(marked, &Limits::default()).unwrap_or(readable)
}

/// Adds the marks of as many tests as the limits allow. Those with keys come first, because they reject the most events.
fn attach<'a>(conjunction: Conjunction, tests: impl IntoIterator<Item = &'a FormulaTest>) -> Conjunction {
    let free = Limit::FilterBytes.default_maximum().saturating_sub(conjunction.to_bytes().len() + GROUP_MARKER_BYTES);
    // The marks of a long test take one and a half times its bytes.
    let mut names = Vec::new();
    let mut room = MAX_MARKED_BYTES.min(free * 5 / 8);
    let mut tests = Vec::from_iter(tests.into_iter().map(|test| (test, test.to_bytes())));
    if tests.len() > MAX_MARKED_TESTS || tests.iter().map(|(_, bytes)| bytes.len()).sum::<usize>() > room {
        let lacks_key = |test: &FormulaTest| Conjunction::from_test(test.clone()).is_none_or(|it| is_scanned(&it));
        let last = Vec::from_iter(tests.extract_if(.., |(test, _)| lacks_key(test)));
        tests.extend(last);
    }
    for (_, bytes) in tests.into_iter().take(MAX_MARKED_TESTS) {
        let Some(left) = room.checked_sub(bytes.len()) else { continue };
        room = left;
        if bytes.len() <= MAX_SHORT_TEST_BYTES {
            names.push(format!("{TEST_PREFIX}{}", BASE64URL_NOPAD.encode(&bytes)));
            continue;
        }
        let hash = xxh3_64(&bytes);
        for (number, part) in bytes.chunks(PART_BYTES).enumerate() {
            names.push(format!("{TEST_PREFIX}{hash:016x}.{number:02x}.{}", BASE64URL_NOPAD.encode(part)));
        }
    }
    let marks = Conjunction::new(names.into_iter().map(|name| Constraint::new(name, Test::Absent)));
    let fits =
        |marked: &Conjunction| marked.to_bytes().len() + GROUP_MARKER_BYTES <= Limit::FilterBytes.default_maximum();
    marks.and_then(|marks| conjunction.and(&marks)).filter(fits).unwrap_or(conjunction)
}

/// Whether an attribute name is that of a mark.
pub(crate) fn is_mark(attribute: &str) -> bool {
    attribute.starts_with(TEST_PREFIX)
}

/// Whether a conjunction has expression tests or marks.
pub(crate) fn has_tests(conjunction: &Conjunction) -> bool {
    !conjunction.formulas().is_empty() || conjunction.constraints().iter().any(|it| is_mark(it.attribute()))
}

/// Returns the constraints of a conjunction, without its marks and expression tests.
pub(crate) fn plain_part(conjunction: &Conjunction) -> Conjunction {
    let constraints = conjunction.constraints().iter().filter(|it| !is_mark(it.attribute())).cloned();
    Conjunction::new(constraints).unwrap_or_else(Conjunction::always)
}

/// Whether a filter has the [`WIDENED_MARK`]. It is not decoded, so a literal that looks like the mark counts too.
pub(crate) fn may_be_widened(filter: &AnnouncedFilter) -> bool {
    filter.0.windows(WIDENED_MARK.len()).any(|bytes| bytes == WIDENED_MARK.as_bytes())
}

/// Decodes the tests that a conjunction's marks carry, one at a time. Incomplete and unreadable tests are skipped.
pub(crate) fn marked_tests(conjunction: &Conjunction) -> impl Iterator<Item = FormulaTest> {
    fn text(constraint: &Constraint) -> Option<&str> {
        constraint.attribute().strip_prefix(TEST_PREFIX)
    }
    fn hash(constraint: &Constraint) -> Option<&str> {
        text(constraint)?.split_once('.').map(|(hash, _)| hash)
    }
    // Constraints are sorted by name, so the parts of a test are adjacent and in order.
    let tests = conjunction.constraints().chunk_by(|one, next| hash(one).is_some() && hash(one) == hash(next));
    tests.filter(|marks| is_mark(marks[0].attribute())).take(MAX_MARKED_TESTS).filter_map(|marks| {
        let mut bytes = Vec::new();
        for mark in marks {
            bytes.extend(BASE64URL_NOPAD.decode(text(mark)?.rsplit('.').next()?.as_bytes()).ok()?);
        }
        let is_whole = hash(&marks[0]).is_none_or(|hash| u64::from_str_radix(hash, 16) == Ok(xxh3_64(&bytes)));
        is_whole.then(|| FormulaTest::from_bytes(&bytes).ok())?
    })
}

/// Adds tests to a conjunction. A test that contradicts it is skipped.
pub(crate) fn and_tests(conjunction: Conjunction, tests: impl IntoIterator<Item = FormulaTest>) -> Conjunction {
    tests.into_iter().fold(conjunction, |conjunction, test| {
        // A second test of the same expression is skipped too, because their patterns would multiply without a limit.
        if conjunction.formulas().iter().any(|other| other.formula() == test.formula()) {
            return conjunction;
        }
        Conjunction::from_test(test).and_then(|test| conjunction.and(&test)).unwrap_or(conjunction)
    })
}

/// Replaces the marks of an announced conjunction with tests, and removes the constraints that those tests imply.
pub(crate) fn as_written(announced: &Conjunction, tests: Vec<FormulaTest>) -> Conjunction {
    and_tests(without_implied(announced, tests.iter().cloned()), tests)
}

/// Removes the marks, and the constraints that are exactly what these tests imply. The result is wider.
pub(crate) fn without_implied(plain: &Conjunction, tests: impl IntoIterator<Item = FormulaTest>) -> Conjunction {
    let implied = and_tests(Conjunction::always(), tests).with_bounds();
    let is_own = |it: &&Constraint| !is_mark(it.attribute()) && implied.test(it.attribute()) != Some(it.test());
    Conjunction::new(plain.constraints().iter().filter(is_own).cloned()).unwrap_or_else(Conjunction::always)
}

/// Returns an announced conjunction with the expression tests that it carries as marks.
///
/// An implementation of [`RemoteFilters`](crate::RemoteFilters) that matches events against the result evaluates
/// expressions at the publisher's broker. One that does not only forwards more events.
pub fn restore_tests(announced: &Conjunction) -> Conjunction {
    if !has_tests(announced) {
        return announced.clone();
    }
    as_written(announced, announced.formulas().iter().cloned().chain(marked_tests(announced)).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn conjunction(text: &str) -> Conjunction {
        Filter::parse(text).expect("a filter").conjunctions()[0].clone()
    }

    fn test_of_length(letters: usize) -> Conjunction {
        conjunction(&format!("LOWER(a) = '{}' AND b > c", "x".repeat(letters)))
    }

    fn without_constraint(conjunction: &Conjunction, index: usize) -> Conjunction {
        let mut constraints = conjunction.constraints().to_vec();
        constraints.remove(index);
        Conjunction::new(constraints).expect("fewer constraints do not contradict each other")
    }

    #[test]
    fn tests_of_any_length_survive_the_first_encoding() {
        let others = ["a > b + 30", "'x' IN tags AND n MATCHES 'a+'", "ANY(i IN items WHERE i.n > 1)", "a - b > 5"];
        for exact in (160..190).chain([335, 336, 8_000]).map(test_of_length).chain(others.map(conjunction)) {
            let bytes = with_marks(&exact).to_bytes();
            assert_eq!(bytes[0], 1, "{exact}");
            let received = Conjunction::from_bytes(&bytes).expect("names are within the limit");
            assert_eq!(restore_tests(&received), exact);
        }
    }

    #[test]
    fn a_test_with_a_missing_part_is_ignored() {
        let marked = with_marks(&test_of_length(500));
        let is_part = |index: &usize| marked.constraints()[*index].attribute().contains('.');
        let parts: Vec<usize> = (0..marked.constraints().len()).filter(is_part).collect();
        assert_eq!(parts.len(), 3);
        for index in parts {
            assert_eq!(restore_tests(&without_constraint(&marked, index)).formulas(), conjunction("b > c").formulas());
        }
    }

    #[test]
    fn unreadable_marks_are_ignored() {
        let plain = conjunction("a = 1");
        for text in ["", "!", "AAAA", "_w", ".", "0.0.AAAA", "x.y.z"] {
            let mark = Constraint::new(format!("{TEST_PREFIX}{text}"), Test::Absent);
            let marked = Conjunction::new(plain.constraints().iter().cloned().chain([mark])).expect("satisfiable");
            assert_eq!(restore_tests(&marked), plain, "{text}");
        }
    }

    #[test]
    fn a_request_marks_only_what_older_brokers_cannot_evaluate() {
        let old = Filter::parse("a > b OR LOWER(c) = 'x'").expect("a filter");
        assert_eq!(for_request(&old), old);
        let exact = conjunction("a > b AND 'x' IN tags AND end - start > 5");
        let sent = for_request(&exact.clone().into());
        assert_eq!(sent.encoding(), 2);
        let received = Filter::from_bytes(&sent.to_bytes()).expect("a canonical filter");
        assert_eq!(received.conjunctions()[0].formulas(), conjunction("a > b").formulas());
        assert_eq!(restore_tests(&received.conjunctions()[0]).formulas(), exact.formulas());
    }
}
