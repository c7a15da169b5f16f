//! Keeps filters out of the log that one of its replicas could not read when it takes over.

use super::Journal;
use crate::{Refusal, RejectionKind};
use enroute_filter::Filter;

impl Journal {
    pub(crate) fn set_older_replica(&mut self, exists: bool) {
        self.has_older_replica = exists;
    }

    pub(crate) fn check_encoding(&self, filter: &Filter) -> Result<(), Refusal> {
        if self.has_older_replica
            && let Some(feature) = filter.feature_of_encoding_5()
        {
            let message = format!("{feature} cannot be stored until all replicas are upgraded");
            return Err(RejectionKind::Unsupported.refusal(message));
        }
        Ok(())
    }
}
