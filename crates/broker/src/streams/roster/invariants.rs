//! The invariants of the roster.

use super::{Roster, is_kept};
use crate::common::invariants::{Checked, ensure};
use crate::context::Context;

impl Roster {
    pub(crate) fn check_invariants(&self, cx: &Context) -> Checked {
        ensure!(is_kept(cx) || self.leaves.is_empty(), "a broker without a roster lists leaves");
        ensure!(!self.leaves.contains_key(&cx.identity.id), "this broker is listed as its own leaf");
        Ok(())
    }
}
