//! Arguments that hold JSON text or say where to read it.

use super::open_source;
use crate::failure::{Context, Failure};
use enroute_input::files::MAX_RECORD_BYTES;
use std::io::Read;
use std::path::Path;

/// Returns the argument if it looks like JSON, and otherwise the text of the file that it names, or of standard input
/// for `-`. Error messages call the text `what`.
pub(crate) fn json_argument(argument: &str, what: &str) -> Result<String, Failure> {
    let inline = argument.trim_start_matches('\u{feff}');
    if inline.trim_start().starts_with(['{', '[']) {
        return Ok(inline.to_owned());
    }
    // The AWS command line names files in this way.
    let path = Path::new(argument.strip_prefix("file://").unwrap_or(argument));
    if argument != "-" && path.try_exists().is_ok_and(|exists| !exists) {
        let failure = Failure::usage(format!("invalid {what}: {argument:?} is neither a JSON object nor a file"));
        return Err(failure.hint("put JSON in single quotes, or use - for standard input"));
    }
    let mut bytes = Vec::new();
    let mut reader = open_source(Some(path))?.text()?.take(MAX_RECORD_BYTES as u64 + 1);
    reader.read_to_end(&mut bytes).context(format!("cannot read the {what}"))?;
    if bytes.len() > MAX_RECORD_BYTES {
        return Err(Failure::usage(format!("the {what} is longer than {MAX_RECORD_BYTES} bytes")));
    }
    String::from_utf8(bytes).map_err(|_| Failure::usage(format!("the {what} is not UTF-8")))
}
