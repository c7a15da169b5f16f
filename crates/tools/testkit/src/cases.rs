//! The table of matching cases that every matching engine must pass.

use enroute_filter::{Event, Filter, JsonReader};

/// One line of `crates/matcher/testdata/cases.txt`.
pub struct MatchCase {
    /// The name to print when the case fails.
    pub name: &'static str,
    /// The filter to subscribe with.
    pub filter: Filter,
    /// The event to match.
    pub event: Event,
    /// The expected result.
    pub matches: bool,
}

/// Parses all cases.
pub fn match_cases() -> Vec<MatchCase> {
    let reader = JsonReader { times: vec!["t".into()], ..JsonReader::default() };
    let parse = |line: &'static str| {
        let (name, case) = line.split_once(": ").unwrap_or_else(|| panic!("no name: {line}"));
        let [filter, event, answer @ ("yes" | "no")] = case.split(" => ").collect::<Vec<_>>()[..] else {
            panic!("expected 'filter => event => yes or no': {line}")
        };
        MatchCase {
            name,
            filter: Filter::parse(filter).unwrap_or_else(|error| panic!("{line}: {error}")),
            event: reader.read(event).unwrap_or_else(|error| panic!("{line}: {error}")),
            matches: answer == "yes",
        }
    };
    let lines = include_str!("../../../matcher/testdata/cases.txt").lines();
    let cases: Vec<_> = lines.filter(|line| !line.is_empty() && !line.starts_with('#')).map(parse).collect();
    assert!(cases.len() > 100);
    cases
}
