//! Reads files of named filters, and reports their warnings and their bad entries.

use crate::failure::{Context, Failure};
use crate::filter_text::Parameters;
use crate::input::{Lines, open_source};
use crate::output::tell;
use enroute_filter::Filter;
use serde::{Deserialize, Serialize};
use std::collections::HashMap;
use std::path::Path;

/// An entry of a file, and a line of `list`.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields, expecting = "an object with a name and a filter")]
pub(super) struct FilterLine {
    pub(super) name: String,
    pub(super) filter: String,
}

#[derive(Default)]
pub(super) struct FilterList {
    /// The last filter of each name.
    pub(super) filters: Vec<(String, Filter)>,
    places: HashMap<String, usize>,
    /// The numbers of good and bad entries.
    pub(super) valid: u64,
    pub(super) invalid: u64,
}

impl FilterList {
    pub(super) fn from_lines(file: &Path, parameters: &Parameters) -> Result<FilterList, Failure> {
        let (mut lines, mut list) = (Lines::of(open_source(Some(file))?.text()?), FilterList::default());
        while let Some(line) = lines.next().context("cannot read the filters")? {
            if line.text.as_ref().is_ok_and(|text| text.trim().is_empty()) {
                continue;
            }
            let starts_array = line.text.as_ref().is_ok_and(|text| text.trim_start().starts_with('['));
            let entry = line.text.and_then(|text| serde_json::from_str(text).map_err(|error| error.to_string()));
            list.add("line", line.number, entry, parameters);
            if starts_array && (list.valid, list.invalid) == (0, 1) {
                tell(format_args!("hint: write one object on each line; `jq -c '.[]'` converts a JSON array"));
            }
        }
        Ok(list)
    }

    /// Unlike lines, an array shows whether it is complete.
    pub(super) fn from_array(file: &Path, parameters: &Parameters) -> Result<FilterList, Failure> {
        let text = std::io::read_to_string(open_source(Some(file))?.text()?).context("cannot read the filters")?;
        let entries: Vec<FilterLine> = serde_json::from_str(text.trim_start_matches('\u{feff}')).map_err(|error| {
            if error.is_data() && text.trim_start_matches('\u{feff}').trim_start().starts_with('[') {
                return Failure::new(format!("the array has an invalid entry: {error}"))
                    .hint(r#"each entry has only the strings "name" and "filter""#);
            }
            Failure::new(format!("the input is not a complete JSON array of filters: {error}"))
                .hint("an empty list is []; lines of JSON need --count, which shows that none is missing")
        })?;
        let mut list = FilterList::default();
        for (number, entry) in (1..).zip(entries) {
            list.add("entry", number, Ok(entry), parameters);
        }
        Ok(list)
    }

    /// Messages call the entry a `unit`.
    fn add(&mut self, unit: &str, number: u64, entry: Result<FilterLine, String>, parameters: &Parameters) {
        let parsed = entry.and_then(|FilterLine { name, filter: text }| {
            let filter = parameters.bindings().parse(&text).map_err(|error| format!("filter {name:?}: {error}"))?;
            Ok((name, filter, parameters.warnings(&text)))
        });
        let (name, filter, mut warnings) = match parsed {
            Ok(parsed) => parsed,
            Err(reason) => {
                self.invalid += 1;
                return tell(format_args!("{unit} {number}: {reason}"));
            }
        };
        self.valid += 1;
        let place = *self.places.entry(name.clone()).or_insert(self.filters.len());
        let is_repeated = place < self.filters.len();
        warnings.extend(is_repeated.then(|| format!("it replaces an earlier {unit} with this name")));
        for warning in warnings {
            tell(format_args!("warning: {unit} {number}: filter {name:?}: {warning}"));
        }
        if is_repeated { self.filters[place].1 = filter } else { self.filters.push((name, filter)) }
    }
}
