//! Permissions for some rows of a named table, such as `enroute.rows = 'orders' AND site = 'north'`.
//!
//! No filter sees the rows inside a page. A reader therefore asks for pages with a **label**, which is the text of a
//! filter. The table sends only rows that match it, and repeats it in the attribute `enroute.where`. The permission
//! becomes one for the pages with that label, which brokers enforce like any other.
//!
//! The canonical form of `n = 1 OR (enroute.rows = 'a' AND n = 1)` is `n = 1`, which grants no rows. Callers with a
//! permission's text therefore pass the result of `Bindings::alternatives_with`.

use crate::attribute::{ROWS, TABLE, WHERE};
use enroute_filter::{Comparison, Conjunction, Constraint, Filter, Limits, Test};

/// The rows of a table that a permission grants through `enroute.rows`, if there are any.
pub fn granted_rows(permission: &Filter, table: &str) -> Option<Filter> {
    let grants = permission.conjunctions().iter().filter(|it| listed(it, ROWS).any(|name| name == table));
    let conditions = grants.filter_map(|grant| {
        let others = Conjunction::new(grant.constraints().iter().filter(|it| &**it.attribute() != ROWS).cloned())?;
        grant.formulas().iter().try_fold(others, |all, test| all.and(&Conjunction::from_test(test.clone())?))
    });
    Filter::any_of(conditions.collect::<Vec<_>>(), &Limits::default()).ok().filter(|rows| *rows != Filter::never())
}

/// Adds to a permission the pages that carry the rows which it grants.
pub fn grant_labelled_pages(permission: &Filter) -> Filter {
    let mut all = permission.conjunctions().to_vec();
    for table in permission.conjunctions().iter().flat_map(|it| listed(it, ROWS)) {
        if let Some(rows) = granted_rows(permission, table) {
            let equals = |name: &str, text: &str| Constraint::compare(name, Comparison::Eq, text);
            all.extend(Conjunction::new([equals(TABLE, table), equals(WHERE, &format!("{rows:#}"))]));
        }
    }
    if all.len() == permission.conjunctions().len() {
        return permission.clone();
    }
    Filter::any_of(all, &Limits::default()).unwrap_or_else(|_| permission.clone())
}

/// The label that a page needs to match this filter, unless it can match without one.
pub fn required_label(pages: &Filter) -> Option<&str> {
    let mut of_pages = pages.conjunctions().iter();
    let label = of_pages.clone().find_map(|it| listed(it, WHERE).next())?;
    let is_optional =
        |it: &Constraint| *it.test() == Test::Absent || [TABLE, crate::READER_ATTRIBUTE].contains(&&**it.attribute());
    (!of_pages.any(|it| it.constraints().iter().all(is_optional))).then_some(label)
}

/// The strings that a conjunction lists for an attribute, with `=` or `IN`.
fn listed<'a>(conjunction: &'a Conjunction, attribute: &str) -> impl Iterator<Item = &'a str> {
    let values = if let Some(Test::In(values)) = conjunction.test(attribute) { Some(values) } else { None };
    let intervals = values.into_iter().flat_map(|values| values.strings().intervals());
    intervals.filter_map(|(start, end)| (end?.strip_suffix('\0')? == start).then_some(start))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_label_is_the_union_of_the_conditions_for_the_table() {
        let parse = |text: &str| Filter::parse(text).unwrap();
        for (permission, rows) in [
            ("enroute.rows = 'a' AND n = 1", Some("n = 1")),
            ("enroute.rows IN ('a', 'b') AND n = 1 OR enroute.rows = 'a' AND m > n", Some("n = 1 OR m > n")),
            ("enroute.rows = 'b' AND n = 1 OR n = 2", None),
            ("enroute.rows >= 'a' AND n = 1", None),
            ("enroute.rows = 'a' AND n = 1 OR enroute.table = 'a'", None),
        ] {
            let pages = grant_labelled_pages(&parse(permission)).and(&crate::page_filter("a"), &Limits::default());
            assert_eq!(required_label(&pages.unwrap()).map(parse), rows.map(parse), "{permission}");
        }
    }
}
