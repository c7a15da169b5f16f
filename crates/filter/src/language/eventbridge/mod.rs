//! Converts AWS EventBridge event patterns to filters.
//!
//! [`pattern`] reads the JSON into a tree of fields, [`operators`] reads the values of each field, and [`writer`] prints
//! the tree as filter text.
//!
//! A pattern does not say which fields are arrays, so each field becomes "the value, or any element". That doubles the
//! conjunctions with every field, and patterns with seven fields already exceed the limits of a filter. Such a pattern
//! is refused unless the paths of its arrays are named, because any smaller filter would miss events.

mod json;
mod operators;
mod pattern;
#[cfg(test)]
mod tests;
mod writer;

use crate::{Bindings, Filter, Limit, Limits};
use pattern::Part;
use serde::Serialize;
use std::collections::BTreeSet;
use writer::Writer;

/// The filter for an AWS EventBridge event pattern.
///
/// ```
/// use enroute_filter::EventBridgeFilter;
///
/// let pattern = r#"{"source": ["shop"], "tags": ["rush"]}"#;
/// let converted = EventBridgeFilter::convert(pattern, Some(&["tags"]))?;
/// assert_eq!(converted.text, "source = 'shop' AND (tags = 'rush' OR 'rush' IN tags)");
/// # Ok::<(), enroute_filter::EventBridgeError>(())
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct EventBridgeFilter {
    /// The filter's text, which follows the structure of the pattern.
    pub text: String,
    /// The parsed text.
    pub filter: Filter,
    /// Reasons why the filter may miss events that the pattern matches.
    pub warnings: Vec<String>,
}

/// The reason why a pattern cannot be converted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, thiserror::Error)]
#[error("{}{message}", if .path.is_empty() { String::new() } else { format!("at {}: ", .path) })]
#[non_exhaustive]
pub struct EventBridgeError {
    /// The place in the pattern, such as `detail.state[1].prefix`. It is empty if the error concerns the whole pattern.
    pub path: String,
    /// The description of the problem.
    pub message: String,
}

impl EventBridgeError {
    fn new(path: &str, message: impl Into<String>) -> EventBridgeError {
        EventBridgeError { path: path.to_owned(), message: message.into() }
    }

    fn too_large(reason: &str) -> EventBridgeError {
        EventBridgeError::new("", format!("the pattern is too large for one filter ({reason}); split it into several"))
    }
}

impl EventBridgeFilter {
    /// The maximum length of a pattern in bytes. EventBridge itself accepts 4,096 characters.
    pub const MAX_PATTERN_BYTES: usize = 256 * 1024;

    /// Converts a pattern. `arrays` lists the dotted paths at which events may have arrays; `None` means any path.
    ///
    /// # Errors
    /// Fails if the pattern is invalid, matches `null`, or needs a filter that exceeds the limits.
    pub fn convert(pattern: &str, arrays: Option<&[&str]>) -> Result<EventBridgeFilter, EventBridgeError> {
        if pattern.len() > Self::MAX_PATTERN_BYTES {
            return Err(EventBridgeError::too_large(&format!("it is longer than {} bytes", Self::MAX_PATTERN_BYTES)));
        }
        let parts = pattern::read(pattern)?;
        let mut converted = Self::with_arrays(&parts, arrays)?;
        for path in BTreeSet::from_iter(pattern::paths_missing_null(&parts, "")) {
            converted.warnings.push(format!(
                "anything-but matches a null in {path:?}, but this filter misses it; add {{\"exists\": false}} to that \
                 field's list to match both null and an absent field"
            ));
        }
        Ok(converted)
    }

    fn with_arrays(parts: &[Part], arrays: Option<&[&str]>) -> Result<EventBridgeFilter, EventBridgeError> {
        let Some(arrays) = arrays else {
            return Self::write(parts, None).or_else(|_| {
                Self::write(parts, Some(&[]))?;
                let message = "allowing for an array in every field would exceed the limits of a filter; name the paths \
                               that may be arrays with --arrays, or give it an empty value if there are none";
                Err(EventBridgeError::new("", message))
            });
        };
        let arrays: Vec<&str> = arrays.iter().map(|path| path.strip_suffix("[]").unwrap_or(path)).collect();
        let mut converted = Self::write(parts, Some(&arrays))?;
        for path in arrays.iter().filter(|path| !pattern::has_path(parts, path)) {
            converted.warnings.push(format!("the pattern has no field {path:?}; array paths start at its top level"));
        }
        Ok(converted)
    }

    fn write(parts: &[Part], paths: Option<&[&str]>) -> Result<EventBridgeFilter, EventBridgeError> {
        // Every release can read a text within these limits, and the result for a pattern depends on them.
        let (max_bytes, limits) = (16 << 10, Limits::default().lowered(Limit::Tokens, 1_000));
        let text = Writer::new(paths, max_bytes)
            .filter(parts)
            .ok_or_else(|| EventBridgeError::too_large(&format!("its filter is longer than {max_bytes} bytes")))?;
        let filter = Bindings::new()
            .parse_multiplied(&text, &limits)
            .map_err(|error| EventBridgeError::too_large(&error.kind.to_string()))?;
        Ok(EventBridgeFilter { text, filter, warnings: Vec::new() })
    }
}
