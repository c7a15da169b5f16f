//! `enroute filter convert`.

use super::ConvertOptions;
use crate::failure::Failure;
use crate::input::json_argument;
use crate::output::{print, tell};
use enroute_filter::EventBridgeFilter;

pub(super) fn run(options: &ConvertOptions) -> Result<(), Failure> {
    let pattern = json_argument(&options.pattern, "pattern")?;
    // An empty value stands for no paths at all.
    let arrays: Option<Vec<&str>> =
        options.arrays.as_ref().map(|paths| paths.iter().map(|path| path.trim()).filter(|it| !it.is_empty()).collect());
    let converted = EventBridgeFilter::convert(&pattern, arrays.as_deref())
        .map_err(|error| Failure::usage("cannot convert the pattern").because(&error))?;
    for warning in &converted.warnings {
        tell(format_args!("warning: {warning} (see --arrays)"));
    }
    print(converted.text)
}
