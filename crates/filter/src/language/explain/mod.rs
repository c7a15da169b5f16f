//! Explains a filter: its canonical form, its attributes, and warnings about likely mistakes.

mod attributes;
mod functions;
mod review;
mod strings;
#[cfg(test)]
mod tests;

use super::{Bindings, ParseError, canonical, encoded, lints, parse_condition};
use crate::{Filter, Limits, Value};
use review::{Review, is_impossible};
use serde::Serialize;
use std::collections::BTreeSet;
pub(super) use strings::{subject_condition, topic_condition};

/// A description of how a filter is interpreted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Explanation {
    /// The canonical form as text.
    pub canonical: String,
    /// The sorted names of the attributes that every matching event has.
    pub required: Vec<String>,
    /// The sorted names of the attributes that appear in the text.
    pub mentioned: Vec<String>,
    /// Likely mistakes, without duplicates. They follow the order of the text, except that warnings about missing
    /// quotes may come last.
    pub warnings: Vec<Warning>,
}

/// A likely mistake in a valid filter.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Warning {
    /// The category of the mistake.
    pub kind: WarningKind,
    /// A description for people, with a suggested correction.
    pub message: String,
}

/// The kinds of [`Warning`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum WarningKind {
    /// A negation does not match events that lack the attribute.
    SkipsAbsent,
    /// The filter or a part of it never matches, or is unlikely to match what its author meant.
    NeverTrue,
    /// The filter matches every event.
    AlwaysTrue,
    /// A string that looks like a timestamp is compared as a string.
    LooksLikeTime,
    /// A string that looks like a number is ordered as a string.
    LooksLikeNumber,
}

impl WarningKind {
    /// Returns whether a filter with this warning may match fewer events than intended.
    pub fn may_miss(self) -> bool {
        match self {
            WarningKind::NeverTrue | WarningKind::LooksLikeTime | WarningKind::LooksLikeNumber => true,
            WarningKind::SkipsAbsent | WarningKind::AlwaysTrue => false,
        }
    }
}

impl Explanation {
    /// Parses and explains a filter.
    ///
    /// # Errors
    /// See [`Filter::parse_with`].
    pub fn of(text: &str, limits: &Limits) -> Result<Explanation, ParseError> {
        Explanation::of_bound(text, [], limits)
    }

    /// Parses and explains a filter with parameters.
    ///
    /// # Errors
    /// See [`Filter::parse_bound`].
    pub fn of_bound<'p>(
        text: &str,
        parameters: impl IntoIterator<Item = (&'p str, Value)>,
        limits: &Limits,
    ) -> Result<Explanation, ParseError> {
        Explanation::with_bindings(text, &Bindings::from_iter(parameters), limits)
    }

    pub(super) fn with_bindings(text: &str, bindings: &Bindings, limits: &Limits) -> Result<Explanation, ParseError> {
        if let Some(filter) = encoded::parse(text, limits).transpose()? {
            let constraints = filter.conjunctions().iter().flat_map(|it| it.constraints()).map(|it| it.attribute());
            let tests =
                filter.conjunctions().iter().flat_map(|it| it.formulas()).flat_map(|it| it.formula().attributes());
            return Ok(Explanation::new(&filter, constraints.chain(tests).map(|name| &**name).collect(), Vec::new()));
        }
        let condition = parse_condition(text, bindings, limits)?;
        let filter = canonical(&condition, text, limits)?;
        let mut review = Review::of(&condition, text, limits);
        let has_said_so = review.warnings.iter().any(|warning| warning.kind == WarningKind::NeverTrue);
        if is_impossible(&filter) && !has_said_so {
            review.warn(WarningKind::NeverTrue, "the filter matches no event".to_owned());
        }
        if filter == Filter::always() {
            review.warn(WarningKind::AlwaysTrue, "the filter matches every event".to_owned());
        }
        for message in lints::find(text, limits) {
            review.warn(WarningKind::NeverTrue, message);
        }
        Ok(Explanation::new(&filter, review.mentioned, review.warnings))
    }

    fn new(filter: &Filter, mentioned: BTreeSet<&str>, warnings: Vec<Warning>) -> Explanation {
        Explanation {
            canonical: format!("{filter:#}"),
            required: filter.required_attributes().iter().map(|attribute| attribute.to_string()).collect(),
            mentioned: mentioned.into_iter().map(str::to_owned).collect(),
            warnings,
        }
    }
}
