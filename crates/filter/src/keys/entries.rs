//! Multiplies out the nested filters that have keys, so that an index can find each alternative by its own.

use super::conditions::has_key;
use super::searches;
use crate::formula::{Nested, points};
use crate::{Conjunction, Constraint, Filter, FormulaTest, Limits, Test};
use std::borrow::Cow;
use std::collections::BTreeSet;

/// Further nested filters are multiplied out while there are at most this many alternatives in all.
const MAX_ALTERNATIVES: usize = 16;
/// The entries of a conjunction repeat at most this many times its size, so their memory is linear in that of a filter.
const MAX_GROWTH: usize = 32;
/// The most bytes that they repeat.
const MAX_COPIED_BYTES: usize = 256 << 10;

/// Returns the distinct conjunctions that an index stores for these. Together they match the same events. They must not
/// be encoded.
#[inline]
pub fn entries(conjunctions: &[Conjunction]) -> Cow<'_, [Conjunction]> {
    // Nested filters are sorted last.
    let has_nested = |it: &Conjunction| it.formulas().last().is_some_and(FormulaTest::is_nested);
    if cfg!(enroute_small) || !conjunctions.iter().any(has_nested) {
        return Cow::Borrowed(conjunctions);
    }
    let room = |it: &Conjunction| MAX_COPIED_BYTES.min(MAX_GROWTH * it.max_encoded_len());
    let all = conjunctions.iter().flat_map(|it| multiply(it, 1, room(it)).unwrap_or_else(|| vec![it.clone()]));
    Cow::Owned(Vec::from_iter(BTreeSet::from_iter(all)))
}

/// `copies` is the product of the alternatives that have led to this conjunction. The results may repeat `room` bytes.
fn multiply(conjunction: &Conjunction, copies: usize, room: usize) -> Option<Vec<Conjunction>> {
    let nested = conjunction.formulas().iter().enumerate();
    let (place, body) = nested
        .filter_map(|(place, test)| Some((place, &test.formula().as_nested()?.body)))
        .filter(|(_, body)| (copies == 1 || copies * body.alternative_count() <= MAX_ALTERNATIVES) && has_keys(body))
        .min_by_key(|(_, body)| (!body.conjunctions().iter().all(has_literal), body.conjunctions().len()))?;
    let mut others = conjunction.formulas().to_vec();
    others.remove(place);
    let rest = conjunction.clone().with_formulas(others);
    let room = room.checked_div(body.conjunctions().len())?;
    if rest.max_encoded_len() > room {
        return None;
    }
    let rest = Filter::from(rest);
    let copies = copies * body.alternative_count();
    let mut all = Vec::new();
    for alternative in body.conjunctions() {
        let fits = |it: &Conjunction| it.max_encoded_len() <= room + alternative.max_encoded_len();
        match rest.and(&alternative.clone().into(), &Limits::default()) {
            Ok(both) if both.conjunctions().iter().all(fits) => {
                let further = |it: &Conjunction| multiply(it, copies, room).unwrap_or_else(|| vec![it.clone()]);
                all.extend(both.conjunctions().iter().flat_map(further));
            }
            // Their patterns multiply, so the two change places.
            Ok(_) | Err(_) => all.extend(alternative.and(&Nested::new(rest.clone()).into_conjunction())),
        }
    }
    Some(all)
}

/// Returns whether each alternative has a key, which may be in a further nested filter.
fn has_keys(body: &Filter) -> bool {
    body.conjunctions().iter().all(|it| {
        has_key(it) || it.formulas().iter().filter_map(|test| test.formula().as_nested()).any(|it| has_keys(&it.body))
    })
}

/// Returns whether a conjunction asks for a value or a text, which is likely to be rarer than a range or a boolean.
fn has_literal(conjunction: &Conjunction) -> bool {
    let is_literal = |it: &Constraint| match it.test() {
        Test::In(set) => set.has_patterns() || set.bools().is_empty() && points(set).is_some(),
        Test::Absent | Test::Present => false,
    };
    conjunction.constraints().iter().any(is_literal) || !searches(conjunction.formulas()).0.is_empty()
}
