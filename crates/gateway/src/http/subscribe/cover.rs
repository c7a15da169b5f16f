//! One filter that covers all filters of a stream, because a replay has only one.

use enroute_filter::{Conjunction, Constraint, Filter, Limits, Test};

/// Returns a filter within the limits that matches every event of these filters, whose union exceeds the limits. It
/// gives up expressions first, then patterns, and then everything but the tests that all conjunctions have.
pub(super) fn cover(filters: &[Filter]) -> Filter {
    let join = |conjunctions: &[Conjunction]| Filter::any_of(conjunctions.iter().cloned(), &Limits::default()).ok();
    let plain: Vec<_> = filters.iter().flat_map(Filter::conjunctions).map(Conjunction::without_formulas).collect();
    join(&plain).unwrap_or_else(|| {
        let plain: Vec<_> = plain.iter().map(without_patterns).collect();
        join(&plain).unwrap_or_else(|| hull(&plain))
    })
}

fn without_patterns(conjunction: &Conjunction) -> Conjunction {
    let widen = |constraint: &Constraint| match constraint.test().has_patterns() {
        true => Constraint::new(constraint.attribute().clone(), Test::Present),
        false => constraint.clone(),
    };
    Conjunction::new(conjunction.constraints().iter().map(widen)).unwrap_or_else(Conjunction::always)
}

/// Returns one conjunction with the union of the tests of each attribute that all conjunctions test, as far as it fits.
fn hull(conjunctions: &[Conjunction]) -> Filter {
    let mut hull = Filter::always();
    for attribute in conjunctions.first().into_iter().flat_map(Conjunction::constraints).map(Constraint::attribute) {
        let tests: Option<Vec<_>> = conjunctions.iter().map(|conjunction| conjunction.test(attribute)).collect();
        let Some(union) = tests.and_then(|tests| Test::union_of(&tests)) else { continue };
        let presence = Some(Test::Present).filter(|presence| presence.covers(&union));
        let narrow = |test| {
            let part = Filter::from(Conjunction::new([Constraint::new(attribute.clone(), test)])?);
            hull.and(&part, &Limits::default()).ok()
        };
        hull = [union].into_iter().chain(presence).find_map(narrow).unwrap_or(hull);
    }
    hull
}

#[cfg(test)]
mod tests {
    use super::*;
    use enroute_filter::Event;

    #[test]
    fn a_cover_matches_the_events_of_all_filters_and_keeps_their_common_test() {
        let shapes: [fn(i64) -> String; 4] = [
            |n| format!("title MATCHES '(?i).*word{n}y.*'"),
            |n| format!("title CONTAINS 'word{n}y'"),
            |n| format!("a = {n} AND b = {n}"),
            |n| format!("a = {n} AND title <> '{n:0100}' AND c{n} IS NULL"),
        ];
        for shape in shapes {
            let parse = |n| format!("site = 'x' AND {}", shape(n)).parse().unwrap();
            let filters: Vec<Filter> = (0..1_000).map(parse).collect();
            assert!(super::super::union(&filters).is_err(), "{}", shape(0));
            let cover = cover(&filters);
            assert!(Filter::any_of(cover.conjunctions().to_vec(), &Limits::default()).is_ok());
            for (n, site) in (0..1_000).flat_map(|n: i64| [(n, "x"), (n, "y")]) {
                let event = Event::builder().attribute("site", site).attribute("a", n).attribute("b", n);
                let event = event.attribute("title", format!("word{n}y").as_str()).build().unwrap();
                assert_eq!(cover.matches(&event), site == "x", "{}", shape(n));
            }
        }
    }
}
