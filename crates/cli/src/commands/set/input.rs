//! Reads files of named filters, and reports their warnings and their bad entries.

use crate::failure::{Context, Failure};
use crate::filter_text::Parameters;
use crate::input::{Lines, open_source};
use crate::output::tell;
use enroute_filter::Filter;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use std::collections::HashMap;
use std::io::{Cursor, Read};
use std::path::Path;

/// The bytes that are searched for the start of an array.
const HEAD_BYTES: u64 = 4_096;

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
    /// Reads a JSON array or lines of JSON.
    pub(super) fn read(file: &Path, parameters: &Parameters) -> Result<FilterList, Failure> {
        let (mut reader, mut bytes) = (open_source(Some(file))?.text()?, Vec::new());
        reader.by_ref().take(HEAD_BYTES).read_to_end(&mut bytes).context("cannot read the filters")?;
        if matches!(bytes.trim_ascii_start(), [] | [b'[', ..]) {
            reader.read_to_end(&mut bytes).context("cannot read the filters")?;
            match parse_array(&bytes) {
                // A line can be an array too: a name and a filter.
                Ok(entries) if entries.first().is_none_or(|first| !first.get().starts_with('"')) => {
                    return Ok(FilterList::from_entries(&entries, parameters));
                }
                Err(error) if starts_array_of_objects(&bytes) => {
                    return Err(Failure::new(format!("the input is not one complete JSON array of filters: {error}")));
                }
                Ok(_) | Err(_) => {}
            }
        }
        // A terminal reports its end only once.
        if (bytes.len() as u64) < HEAD_BYTES {
            reader = Box::new(std::io::empty());
        }
        FilterList::from_lines(Lines::of(Box::new(Cursor::new(bytes).chain(reader))), parameters)
    }

    fn from_lines(mut lines: Lines, parameters: &Parameters) -> Result<FilterList, Failure> {
        let mut list = FilterList::default();
        while let Some(line) = lines.next().context("cannot read the filters")? {
            if line.text.as_ref().is_ok_and(|text| text.trim().is_empty()) {
                continue;
            }
            let starts_array = line.text.as_ref().is_ok_and(|text| text.trim_start().starts_with('['));
            let entry = line.text.and_then(parse_line);
            list.add("line", line.number, entry, parameters);
            if starts_array && (list.valid, list.invalid) == (0, 1) {
                tell("hint: the input is not one complete JSON array of filters, so it is read as lines");
            }
        }
        Ok(list)
    }

    /// Unlike lines, an array shows whether it is complete.
    pub(super) fn from_array(file: &Path, parameters: &Parameters) -> Result<FilterList, Failure> {
        let mut bytes = Vec::new();
        open_source(Some(file))?.text()?.read_to_end(&mut bytes).context("cannot read the filters")?;
        let entries = parse_array(&bytes).map_err(|error| {
            Failure::new(format!("the input is not a complete JSON array of filters: {error}"))
                .hint("an empty list is []; lines of JSON need --count, which shows that none is missing")
        })?;
        Ok(FilterList::from_entries(&entries, parameters))
    }

    fn from_entries(entries: &[&RawValue], parameters: &Parameters) -> FilterList {
        let mut list = FilterList::default();
        for (number, entry) in (1..).zip(entries) {
            let entry = serde_json::from_str(entry.get()).map_err(|error| format!("an invalid entry: {error}"));
            list.add("entry", number, entry, parameters);
        }
        list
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

fn parse_line(text: &str) -> Result<FilterLine, String> {
    if !text.trim_start().starts_with(['{', '[']) {
        return Err(r#"expected a JSON object such as {"name":"a","filter":"n > 1"}, not CSV or plain text"#.to_owned());
    }
    serde_json::from_str(text).map_err(|error| error.to_string())
}

fn starts_array_of_objects(bytes: &[u8]) -> bool {
    bytes.iter().filter(|byte| !byte.is_ascii_whitespace()).take(2).eq(b"[{")
}

fn parse_array(bytes: &[u8]) -> serde_json::Result<Vec<&RawValue>> {
    serde_json::from_slice(bytes)
}
