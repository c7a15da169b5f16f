//! The events that carry live queries to named tables, and the permissions for them.
//!
//! A reader publishes an ask with the one attribute `enroute.ask`. The table answers with a page, which has the two
//! attributes `enroute.table` and `enroute.reader`. Both sides ignore events with further attributes, so a permission
//! that requires any other attribute grants no table. The exception is `enroute.where`, which labels the pages of a
//! reader who may read only some rows; see `rights::rows`.
//!
//! A page holds its rows in the payload, where no filter sees them. A permission that only excludes events, such as
//! `secret IS NULL`, would therefore match pages with secret rows. [`guard_tables`] closes that hole.

use crate::attribute;
use enroute_filter::{Comparison, Conjunction, Constraint, Event, Filter, Limits, Test};

/// The attribute of an ask, whose value is the table's name.
pub const ASK_ATTRIBUTE: &str = attribute::ASK;
/// The attribute of a page whose value is the table's name.
pub const TABLE_ATTRIBUTE: &str = attribute::TABLE;
/// The attribute of a page whose value is the reader's id.
pub const READER_ATTRIBUTE: &str = attribute::READER;

/// Returns the filter for the asks to a table.
pub fn ask_filter(table: &str) -> Filter {
    equals(ASK_ATTRIBUTE, table)
}

/// Returns the filter for the pages of a table.
pub fn page_filter(table: &str) -> Filter {
    equals(TABLE_ATTRIBUTE, table)
}

fn equals(attribute: &str, value: &str) -> Filter {
    Conjunction::new([Constraint::compare(attribute, Comparison::Eq, value)]).map_or_else(Filter::never, Filter::from)
}

/// Whether the event has exactly the attributes of an ask or of a page.
pub fn is_table_event(event: &Event) -> bool {
    match event.attribute_count() {
        1 => event.get(ASK_ATTRIBUTE).is_some(),
        2 => event.get(TABLE_ATTRIBUTE).is_some() && event.get(READER_ATTRIBUTE).is_some(),
        3 => [TABLE_ATTRIBUTE, READER_ATTRIBUTE, attribute::WHERE].iter().all(|name| event.get(name).is_some()),
        _ => false,
    }
}

/// Whether the conjunction requires a table's name, and so was written for asks or pages.
pub fn names_table(conjunction: &Conjunction) -> bool {
    required(conjunction).any(|name| name == ASK_ATTRIBUTE || name == TABLE_ATTRIBUTE)
}

/// Narrows a permission to publish or subscribe, so that only conditions that name a table match its asks and pages.
///
/// `TRUE` is unchanged. It permits every event that a table could hold, and it absorbs any condition that would name
/// one.
pub fn guard_tables(permission: &Filter) -> Filter {
    let all = permission.conjunctions();
    let is_exposed = |conjunction: &Conjunction| {
        required(conjunction).all(|name| name == READER_ATTRIBUTE || name == attribute::WHERE)
    };
    if *permission == Filter::always() || !all.iter().any(is_exposed) {
        return permission.clone();
    }
    let ordinary = Conjunction::new([ASK_ATTRIBUTE, TABLE_ATTRIBUTE].map(|name| Constraint::new(name, Test::Absent)));
    let guard = |it: &Conjunction| if is_exposed(it) { it.and(ordinary.as_ref()?) } else { Some(it.clone()) };
    Filter::any_of(all.iter().filter_map(guard), &Limits::default()).unwrap_or_else(|_| Filter::never())
}

fn required(conjunction: &Conjunction) -> impl Iterator<Item = &str> {
    conjunction.constraints().iter().filter(|it| *it.test() != Test::Absent).map(|it| &**it.attribute())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_condition_on_the_name_grants_a_table() {
        let ask = Event::builder().attribute(ASK_ATTRIBUTE, "north");
        let page = Event::builder().attribute(TABLE_ATTRIBUTE, "north").attribute(READER_ATTRIBUTE, 1);
        let events = [ask, page, Event::builder().attribute("n", 1)].map(|event| event.build().unwrap());
        assert_eq!(events.each_ref().map(is_table_event), [true, true, false]);
        for (permission, expected) in [
            ("TRUE", [true, true, true]),
            ("secret IS NULL", [false, false, true]),
            ("secret IS DISTINCT FROM TRUE", [false, false, true]),
            ("COALESCE(secret, FALSE) = FALSE", [false, false, true]),
            ("COALESCE(enroute.table, enroute.ask, '') != 'south'", [false, false, true]),
            ("NOT EXISTS secret.*", [false, false, true]),
            ("enroute.table IS NULL", [false, false, true]),
            ("enroute.reader > 0", [false, false, false]),
            ("enroute.table = 'south' OR secret IS NULL", [false, false, true]),
            ("enroute.table = 'north' OR secret IS NULL", [false, true, true]),
            ("enroute.ask LIKE 'n%'", [true, false, false]),
        ] {
            let guarded = guard_tables(&Filter::parse(permission).unwrap());
            assert_eq!(events.each_ref().map(|event| guarded.matches(event)), expected, "{permission}");
        }
    }
}
