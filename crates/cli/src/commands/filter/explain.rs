//! `enroute filter explain`.

use super::ExplainOptions;
use crate::event_text::{EventOptions, warn_of_timestamp_arithmetic};
use crate::failure::{Context, Failure};
use crate::input::json_argument;
use crate::output::Output;
use enroute_broker::failed_conditions;
use enroute_filter::keys::{Body, describe_keys, entries, is_scanned};
use enroute_filter::{
    Class, Conjunction, Constraint, Event, Explanation, Filter, FormulaTest, Hint, Limits, Test, ValueSet,
};
use serde::Serialize;
use std::io::{self, Read};

/// The limit on input, which exceeds the length limit of any filter.
const MAX_INPUT_BYTES: u64 = 1 << 20;

#[derive(Serialize)]
struct Answer {
    #[serde(flatten)]
    explanation: Explanation,
    parts: Vec<Part>,
    #[serde(flatten)]
    sample: Option<Sample>,
}

/// How the filter fares with the sample event.
#[derive(Serialize)]
struct Sample {
    r#match: bool,
    hints: Vec<Hint>,
    /// The failed conditions of the closest alternative.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    fails: Vec<FailedCondition>,
}

#[derive(Serialize)]
struct FailedCondition {
    condition: String,
    /// The attributes of the condition that the event lacks.
    absent: Vec<String>,
}

/// How one conjunction of a filter is matched.
#[derive(Serialize)]
struct Part {
    /// The constraints that the index evaluates.
    indexed: String,
    /// The formulas that are evaluated on the index's candidates, if any.
    tested: String,
    /// The conditions by which the index can find it. A broker picks the most selective one.
    keys: Vec<String>,
    /// Whether its expressions or patterns are evaluated without a key.
    scanned: bool,
    /// Whether the index stores several alternatives, each under its own key.
    #[serde(skip)]
    has_alternatives: bool,
}

pub(super) fn run(options: &ExplainOptions) -> Result<(), Failure> {
    let event = read_sample(options)?;
    let text = if options.filter == "-" { read_all()? } else { options.filter.clone() };
    let (explanation, filter) = (options.parameters.explain(&text)?, options.parameters.parse(&text)?);
    let parts: Vec<Part> = filter.conjunctions().iter().map(Part::of).collect();
    let sample = event.map(|event| {
        warn_of_timestamp_arithmetic(&filter, &event);
        Sample {
            r#match: filter.matches(&event),
            hints: options.parameters.bindings().hints(&text, &event),
            fails: failures(&filter, &event),
        }
    });
    let mut output = Output::new();
    if options.json {
        output.json(&Answer { explanation, parts, sample })?;
        return output.flush();
    }
    let Explanation { canonical, required, mentioned, warnings } = explanation;
    output.text(format_args!("canonical: {canonical}"))?;
    output.text(format_args!("requires:  {}", list(&required)))?;
    output.text(format_args!("mentions:  {}", list(&mentioned)))?;
    if parts.iter().all(|part| part.tested.is_empty()) {
        output.text(format_args!("indexed:   the whole filter"))?;
        for part in &parts {
            output.text(format_args!("  key:     {}", part.key()))?;
        }
    } else {
        for part @ Part { indexed, tested, .. } in &parts {
            output.text(format_args!("indexed:   {indexed}"))?;
            let tested = if tested.is_empty() { "nothing" } else { tested };
            output.text(format_args!("  tested:  {tested}"))?;
            output.text(format_args!("  key:     {}", part.key()))?;
        }
    }
    for warning in warnings {
        output.text(format_args!("warning:   {}", warning.message))?;
    }
    if let Some(Sample { r#match, hints, fails }) = sample {
        output.text(format_args!("event:     {}", if r#match { "matches" } else { "does not match" }))?;
        for FailedCondition { condition, absent } in fails {
            let note = if absent.is_empty() { String::new() } else { format!(" (the event lacks {})", list(&absent)) };
            output.text(format_args!("fails:     {condition}{note}"))?;
        }
        for hint in hints {
            output.text(format_args!("hint:      {hint}"))?;
        }
    }
    output.flush()
}

fn read_sample(options: &ExplainOptions) -> Result<Option<Event>, Failure> {
    match (options.event.as_deref(), &options.reading) {
        (None, None) => Ok(None),
        (None, Some(_)) => Err(Failure::usage("--time and --strict apply to a sample event").hint("add --event EVENT")),
        (Some("-"), _) if options.filter == "-" => {
            Err(Failure::usage("the filter and the event cannot both come from standard input"))
        }
        (Some(argument), reading) => {
            let text = json_argument(argument, "event")?;
            reading.as_ref().unwrap_or(&EventOptions::default()).read_as(&text, options.document).map(Some)
        }
    }
}

fn failures(filter: &Filter, event: &Event) -> Vec<FailedCondition> {
    let describe = |condition: String| {
        // A long condition is abbreviated, and then has no explanation.
        let mut absent = Explanation::of(&condition, &Limits::default()).map(|it| it.mentioned).unwrap_or_default();
        absent.retain(|name| !has_field(event, name));
        FailedCondition { condition, absent }
    };
    failed_conditions(filter, event).into_iter().map(describe).collect()
}

/// Whether the event has a value, an array or an object of this name. The hints explain a confusion of those.
fn has_field(event: &Event, name: &str) -> bool {
    let field = name.trim_end_matches(Event::ARRAY_SUFFIX).trim_end_matches(".*");
    let event = event.expanded();
    let mut rests = event.attributes().filter_map(|(other, _)| other.strip_prefix(field));
    rests.any(|rest| rest.is_empty() || rest.starts_with(['.', '[']))
}

impl Part {
    fn of(conjunction: &Conjunction) -> Part {
        let rest = without_indexed_bodies(conjunction).unwrap_or_else(|| conjunction.clone());
        let mut indexed: Vec<String> = rest.with_bounds().own_constraints().map(Constraint::to_string).collect();
        let bodies = conjunction.formulas().iter().filter_map(Body::indexed);
        indexed.extend(bodies.filter_map(Body::indexed_part).map(|test| test.to_string()));
        if indexed.is_empty() {
            indexed = conjunction.constraints().iter().map(presence).collect();
        }
        let tested: Vec<String> =
            conjunction.formulas().iter().filter(|test| !is_decided(test)).map(|test| test.to_string()).collect();
        if indexed.is_empty() && !tested.is_empty() {
            indexed.push("nothing".to_owned());
        }
        Part {
            indexed: indexed.join(" AND "),
            tested: tested.join(" AND "),
            keys: describe_keys(conjunction),
            scanned: is_scanned(conjunction),
            has_alternatives: entries(std::slice::from_ref(conjunction)).len() > 1,
        }
    }

    fn key(&self) -> String {
        match &self.keys[..] {
            [] if self.scanned => "none, so it is scanned; add a selective comparison with AND".to_owned(),
            [] => "none".to_owned(),
            [key] => key.clone(),
            keys if self.has_alternatives => format!("one for each alternative, from {}", keys.join("; ")),
            keys => format!("the most selective of {}", keys.join("; ")),
        }
    }
}

/// Removes each `ANY` whose body has an index, which does not use its bounds.
fn without_indexed_bodies(conjunction: &Conjunction) -> Option<Conjunction> {
    let constraints = Conjunction::new(conjunction.own_constraints().cloned())?;
    let mut others = conjunction.formulas().iter().filter(|test| Body::indexed(test).is_none());
    others.try_fold(constraints, |all, test| all.and(&Conjunction::from_test(test.clone())?))
}

/// Returns whether a test is an `ANY` that the index decides without evaluating an expression.
fn is_decided(test: &FormulaTest) -> bool {
    Body::indexed(test)
        .is_some_and(|it| it.filter().conjunctions().iter().flat_map(Conjunction::formulas).all(is_decided))
}

/// Describes the constraint that a formula implies for one of its attributes.
fn presence(constraint: &Constraint) -> String {
    let is_any = |class| *constraint.test() == Test::In(ValueSet::all_of(class));
    let attribute = constraint.attribute();
    if *constraint.test() == Test::In(ValueSet::all_of(Class::Number).union(&ValueSet::all_of(Class::Time))) {
        return format!("{attribute} is a number or a timestamp");
    }
    match (is_any(Class::Number), is_any(Class::String)) {
        (true, _) => format!("{attribute} is a number"),
        (_, true) => match attribute.strip_suffix(Event::ARRAY_SUFFIX) {
            Some(array) => format!("{array} is an array"),
            None => format!("{attribute} is a string"),
        },
        (false, false) => constraint.to_string(),
    }
}

fn list(attributes: &[String]) -> String {
    if attributes.is_empty() { "none".to_owned() } else { attributes.join(", ") }
}

fn read_all() -> Result<String, Failure> {
    let mut text = String::new();
    let mut input = io::stdin().lock().take(MAX_INPUT_BYTES);
    input.read_to_string(&mut text).context("cannot read the filter from standard input")?;
    // Strip a byte-order mark.
    Ok(text.strip_prefix('\u{feff}').map(str::to_owned).unwrap_or(text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_condition_names_the_attributes_that_the_event_lacks() {
        let event = Event::from_document(r#"{"dest":"SFO","n":1,"tags":["a"],"detail":{"state":"on"}}"#).unwrap();
        for (filter, expected) in [
            ("n = 1 OR m = 2", ""),
            ("n = 1 AND Dest = 'SFO'", "Dest = 'SFO': Dest"),
            ("state = 'on'", "state = 'on': state"),
            ("n > 1 OR m = 2", "n > 1: none"),
            ("n - price > 5", "n - price > 5: price"),
            ("tags = 'a'", "tags = 'a': none"),
        ] {
            let found = failures(&filter.parse().unwrap(), &event);
            let lines: Vec<_> = found.iter().map(|it| format!("{}: {}", it.condition, list(&it.absent))).collect();
            assert_eq!(lines.concat(), expected);
        }
    }

    #[test]
    fn the_indexed_part_of_a_body_is_shown() {
        let part = |text: &str| Part::of(&text.parse::<Filter>().unwrap().conjunctions()[0]);
        let alert = "k = 1 AND ANY(x IN a WHERE x.name = 'n' AND x.value > 5)";
        assert_eq!([part(alert).indexed, part(alert).tested], [alert, ""]);
        let relative = part("ANY(x IN a WHERE x.name = 'n' AND x.value > x.most)");
        assert_eq!([&relative.indexed, &relative.key()], ["ANY(x IN a WHERE x.name = 'n')"; 2]);
        assert!(relative.tested.contains("x.most"));
    }

    #[test]
    fn alternatives_are_not_described_as_a_choice_of_one_key() {
        let key = |text: &str| Part::of(&text.parse::<Filter>().unwrap().conjunctions()[0]).key();
        assert_eq!(key("a = 1 AND b = 2"), "the most selective of a = 1; b = 2");
        let exceptions = Vec::from_iter((0..10).map(|n| format!("NOT (p ILIKE '%/p{n}' AND c ILIKE '%c{n}%')")));
        let rule = format!("(image SUFFIX '.exe' OR k = 1) AND {}", exceptions.join(" AND "));
        assert_eq!(key(&rule), "one for each alternative, from image SUFFIX '.exe'; k = 1");
    }
}
