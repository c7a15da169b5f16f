//! `enroute filter eval`.

use super::EvalOptions;
use super::line_protocol::{ErrorResponse, each_line};
use crate::event_text::{warn, warn_of_timestamp_arithmetic};
use crate::failure::Failure;
use enroute_filter::Filter;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use std::borrow::Cow;

#[derive(Deserialize)]
struct Input<'a> {
    #[serde(borrow)]
    filter: Cow<'a, str>,
    /// Kept as raw text, so that the event reader can detect duplicate members and oversized integers.
    #[serde(borrow)]
    event: &'a RawValue,
}

#[derive(Serialize)]
struct Answer {
    r#match: bool,
}

pub(super) fn run(options: &EvalOptions) -> Result<(), Failure> {
    let mut reader = options.reading.reader();
    let (mut has_read_event, mut has_warned_of_arithmetic) = (false, false);
    // Consecutive lines often use the same filter.
    let mut latest: Option<(String, Filter)> = None;
    each_line(|line| {
        let input: Input<'_> = serde_json::from_str(line).map_err(|error| ErrorResponse::line(&error))?;
        let filter = match latest.take() {
            Some((text, filter)) if text == input.filter => filter,
            _ => Filter::parse(&input.filter).map_err(|error| ErrorResponse::filter(&error, None))?,
        };
        let event = reader.read_as(input.event.get(), options.document, None);
        has_read_event |= event.is_ok();
        let answer = event.map(|read| {
            warn(&read.warnings);
            has_warned_of_arithmetic = has_warned_of_arithmetic || warn_of_timestamp_arithmetic(&filter, &read.event);
            Answer { r#match: filter.matches(&read.event) }
        });
        latest = Some((input.filter.into_owned(), filter));
        answer.map_err(|error| ErrorResponse::new(error.name(), error.to_string()))
    })?;
    if has_read_event {
        warn(&reader.unread_times());
    }
    Ok(())
}
