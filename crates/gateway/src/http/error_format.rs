//! Restates an error for a client that cannot read the usual one, wherever that error arises.

use super::parameters::Parameters;
use super::publish::{otlp, short};
use crate::problem::Problem;
use axum::http::header::{CONTENT_LENGTH, CONTENT_TYPE};
use axum::http::{HeaderMap, Uri};
use axum::response::Response;

/// The form in which a request expects an error.
#[derive(Clone, Copy)]
pub(crate) enum ErrorFormat {
    Full,
    Short,
    Otlp(otlp::Encoding),
}

impl ErrorFormat {
    pub(crate) fn of(uri: &Uri, headers: &HeaderMap) -> ErrorFormat {
        let is_short = || Parameters::of(uri).and_then(|it| short::is_requested(&it)).unwrap_or(false);
        match uri.path() {
            otlp::PATH => ErrorFormat::Otlp(otlp::Encoding::of(headers).unwrap_or(otlp::Encoding::Json)),
            "/v1/events" if is_short() => ErrorFormat::Short,
            _ => ErrorFormat::Full,
        }
    }

    /// Replaces the body of a response that is a [`Problem`].
    pub(crate) fn apply(self, mut response: Response) -> Response {
        let Some(problem) = response.extensions_mut().remove::<Problem>() else { return response };
        *response.body_mut() = match self {
            ErrorFormat::Full => return response,
            ErrorFormat::Short => format!("{}\n", short::problem(problem)).into(),
            ErrorFormat::Otlp(encoding) => {
                response.headers_mut().insert(CONTENT_TYPE, encoding.content_type());
                otlp::status(encoding, problem).into()
            }
        };
        response.headers_mut().remove(CONTENT_LENGTH);
        response
    }
}
