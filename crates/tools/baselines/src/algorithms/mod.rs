//! One module per matching algorithm.

pub(crate) mod be_tree;
pub(crate) mod carzaniga;
pub(crate) mod counting;
pub(crate) mod enindex;
pub(crate) mod k_index;
pub(crate) mod matcher;
pub(crate) mod memoised_enindex;
pub(crate) mod naive;
pub(crate) mod opindex;
pub(crate) mod ppsmtboad;
pub(crate) mod rein;
