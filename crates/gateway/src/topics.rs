//! MQTT-style topics. Their conversion is that of all clients, with its errors as problems.

use crate::problem::Problem;
use enroute_client_core::topic::TopicError;
use enroute_filter::Filter;

pub(crate) use enroute_client_core::conversion::MAX_LEVELS;
pub(crate) use enroute_client_core::conversion::topics::{
    LEVEL_NAMES, NO_LEVELS, attributes, has_wildcard_or_nul, is_consistent, is_contradictory, lacks_levels,
    push_attributes,
};

/// Converts an MQTT topic filter.
pub(crate) fn filter(pattern: &str) -> Result<Filter, Problem> {
    Ok(enroute_client_core::conversion::topics::filter(pattern)?)
}

impl From<TopicError> for Problem {
    fn from(error: TopicError) -> Problem {
        let detail = error.to_string();
        match error {
            TopicError::Pattern(_) => {
                Problem::bad("topic", detail).hint("write a/+/c or a/#; in a URL, encode + as %2B and # as %23")
            }
            TopicError::TooDeep => Problem::bad("limit_levels", detail).with("limit", MAX_LEVELS),
            TopicError::Filter(excess) => Problem::bad(&format!("limit_{}", excess.limit.name()), detail),
            TopicError::Event(error) => error.into(),
            _ => Problem::bad("topic", detail),
        }
    }
}
