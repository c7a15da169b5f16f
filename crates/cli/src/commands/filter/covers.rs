//! `enroute filter covers`.

use super::line_protocol::{ErrorResponse, each_line};
use crate::failure::Failure;
use enroute_covering::relation;
use enroute_filter::Filter;
use serde::Deserialize;
use std::borrow::Cow;

#[derive(Deserialize)]
struct Input<'a> {
    #[serde(borrow)]
    f: Cow<'a, str>,
    #[serde(borrow)]
    g: Cow<'a, str>,
}

pub(super) fn run() -> Result<(), Failure> {
    each_line(|line| {
        let input: Input<'_> = serde_json::from_str(line).map_err(|error| ErrorResponse::line(&error))?;
        let f = Filter::parse(&input.f).map_err(|error| ErrorResponse::filter(&error, Some("f")))?;
        let g = Filter::parse(&input.g).map_err(|error| ErrorResponse::filter(&error, Some("g")))?;
        Ok(relation(&f, &g))
    })
}
