//! What stands behind the `?` of a request.

use crate::problem::Problem;
use axum::extract::{FromRequestParts, Query};
use axum::http::Uri;
use axum::http::request::Parts;

/// Names and values in their order; a name may come several times.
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

    /// Refuses all others than these: a misspelt one would change nothing, and nobody would notice. `:NAME` stands for any that gives
    /// a filter a value.
    pub(crate) fn only(&self, known: &[&str]) -> Result<(), Problem> {
        let is_known =
            |name: &str| name == "token" || known.contains(&if name.starts_with(':') { ":NAME" } else { name });
        match self.0.iter().find(|(name, _)| !is_known(name)) {
            None => Ok(()),
            Some((name, _)) => Err(Problem::bad("unknown_parameter", format!("unknown parameter {name:?}"))
                .cure(format!("this endpoint accepts {}", known.join(", ")))),
        }
    }

    /// The values under one name.
    pub(crate) fn all<'p>(&'p self, name: &'p str) -> impl Iterator<Item = &'p str> {
        self.0.iter().filter(move |(other, _)| other == name).map(|(_, value)| value.as_str())
    }

    /// Those that stand for values in filters, without the colon.
    pub(crate) fn bound(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().filter_map(|(name, value)| Some((name.strip_prefix(':')?, value.as_str())))
    }

    /// A count from 1.
    pub(crate) fn number(&self, name: &str) -> Result<Option<u64>, Problem> {
        let number = |text: &str| match text.parse() {
            Ok(number) if number > 0 => Ok(number),
            _ => Err(Problem::bad("parameter_value", format!("{name} must be a positive integer, not {text:?}"))),
        };
        self.all(name).last().map(number).transpose()
    }

    /// Whether something is wanted: `?strict`, `?strict=true`.
    pub(crate) fn flag(&self, name: &str) -> Result<bool, Problem> {
        match self.all(name).last() {
            None | Some("false" | "0") => Ok(false),
            Some("" | "true" | "1") => Ok(true),
            Some(other) => Err(Problem::bad("parameter_value", format!("{name} must be true or false, not {other:?}"))),
        }
    }
}
