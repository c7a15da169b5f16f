//! The query parameters of a request.

use crate::problem::Problem;
use axum::extract::{FromRequestParts, Query};
use axum::http::Uri;
use axum::http::request::Parts;

/// Names and values in order. A name may repeat.
#[derive(Debug)]
pub(crate) struct Parameters(Vec<(String, String)>);

impl<S: Sync> FromRequestParts<S> for Parameters {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Parameters, Problem> {
        Parameters::of(&parts.uri)
    }
}

impl Parameters {
    pub(crate) fn of(uri: &Uri) -> Result<Parameters, Problem> {
        match Query::try_from_uri(uri) {
            Ok(Query(parameters)) => Ok(Parameters(parameters)),
            Err(error) => Err(Problem::bad("parameters", error.to_string())),
        }
    }

    /// Rejects unknown parameters, because a misspelt one would otherwise be silently ignored. `:NAME` in `known`
    /// allows any filter parameter.
    pub(crate) fn only(&self, known: &[&str]) -> Result<(), Problem> {
        let is_known =
            |name: &str| name == "token" || known.contains(&if name.starts_with(':') { ":NAME" } else { name });
        match self.0.iter().find(|(name, _)| !is_known(name)) {
            None => Ok(()),
            Some((name, _)) => {
                let known = if known.is_empty() { "no query parameters".to_owned() } else { known.join(", ") };
                Err(Problem::bad("unknown_parameter", format!("unknown parameter {name:?}"))
                    .hint(format!("this endpoint accepts {known}")))
            }
        }
    }

    /// Returns all values of a parameter.
    pub(crate) fn all<'p>(&'p self, name: &'p str) -> impl Iterator<Item = &'p str> {
        self.0.iter().filter(move |(other, _)| other == name).map(|(_, value)| value.as_str())
    }

    /// Returns the value of a parameter that must not be repeated.
    pub(crate) fn single<'p>(&'p self, name: &'p str) -> Result<Option<&'p str>, Problem> {
        match self.all(name).count() {
            0 | 1 => Ok(self.all(name).next()),
            _ => Err(Problem::bad("parameter_value", format!("{name} must not be repeated"))),
        }
    }

    /// Returns the filter parameters, without their leading colon.
    pub(crate) fn bound(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().filter_map(|(name, value)| Some((name.strip_prefix(':')?, value.as_str())))
    }

    /// Parses a positive integer.
    pub(crate) fn number(&self, name: &str) -> Result<Option<u64>, Problem> {
        let number = |text: &str| match text.parse() {
            Ok(number) if number > 0 => Ok(number),
            _ => Err(Problem::bad("parameter_value", format!("{name} must be a positive integer, not {text:?}"))),
        };
        self.all(name).last().map(number).transpose()
    }

    /// Parses a flag such as `?strict` or `?strict=true`.
    pub(crate) fn flag(&self, name: &str) -> Result<bool, Problem> {
        match self.all(name).last() {
            None | Some("false" | "0") => Ok(false),
            Some("" | "true" | "1") => Ok(true),
            Some(other) => Err(Problem::bad("parameter_value", format!("{name} must be true or false, not {other:?}"))),
        }
    }
}
