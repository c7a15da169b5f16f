//! Opens a file or standard input as text.

mod argument;
mod lines;

pub(crate) use argument::json_argument;
pub(crate) use lines::Lines;

use crate::failure::{Context, Failure};
use enroute_input::files::{InputError, Source};
use std::fs::File;
use std::io::Read;
use std::path::Path;

/// Opens a file, or standard input for `None` or `-`. Reads nothing yet.
pub(crate) fn open_source(path: Option<&Path>) -> Result<Source, Failure> {
    let (file, name) = match path {
        Some(path) if path != Path::new("-") => (File::open(path), path.display().to_string()),
        _ => (crate::platform::standard_input(), "standard input".to_owned()),
    };
    file.map(Source::new).map_err(|error| {
        let failure = Failure::new(format!("cannot open {name}")).because(&error);
        match name.starts_with('{') {
            true => failure.hint("events come from a file or standard input: echo '{\"a\":1}' | enroute pub"),
            false => failure,
        }
    })
}

/// Reads a text file in UTF-8 or UTF-16.
pub(crate) fn read_text(file: &Path) -> Result<String, Failure> {
    let mut text = String::new();
    open_source(Some(file))?.text()?.read_to_string(&mut text).context(format!("cannot read {}", file.display()))?;
    Ok(text)
}

impl From<InputError> for Failure {
    fn from(InputError { what, cause, hint }: InputError) -> Failure {
        let mut failure = Failure::new(what);
        if let Some(cause) = cause {
            failure = failure.because(&cause);
        }
        match hint {
            Some(hint) => failure.hint(hint),
            None => failure,
        }
    }
}
