//! The constraint list of a conjunction, shared by all its clones.

use crate::Constraint;
use std::cmp::Ordering;
use std::fmt;
use std::hash::{BuildHasher, Hash, Hasher};
use std::ops::Deref;
use std::sync::LazyLock;
use triomphe::ThinArc;

/// The seed is random per process, so clients cannot craft constraints with colliding hashes.
static HASHER: LazyLock<foldhash::quality::RandomState> = LazyLock::new(Default::default);
static NONE: LazyLock<ConstraintList> = LazyLock::new(|| ConstraintList::from(Vec::new()));

/// Constraints with a cached hash, so that most comparisons need only the pointer or the hash.
#[derive(Clone)]
pub(crate) struct ConstraintList(ThinArc<u64, Constraint>);

impl Default for ConstraintList {
    fn default() -> ConstraintList {
        NONE.clone()
    }
}

impl From<Vec<Constraint>> for ConstraintList {
    fn from(constraints: Vec<Constraint>) -> ConstraintList {
        let mut hasher = HASHER.build_hasher();
        for constraint in &constraints {
            hasher.write_u32(constraint.0.hash);
        }
        ConstraintList(ThinArc::from_header_and_iter(hasher.finish(), constraints.into_iter()))
    }
}

impl Deref for ConstraintList {
    type Target = [Constraint];

    #[inline]
    fn deref(&self) -> &[Constraint] {
        &self.0.slice
    }
}

impl PartialEq for ConstraintList {
    fn eq(&self, other: &ConstraintList) -> bool {
        std::ptr::eq(&**self, &**other) || self.0.header.header == other.0.header.header && **self == **other
    }
}

impl Eq for ConstraintList {}

impl Hash for ConstraintList {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write_u64(self.0.header.header);
    }
}

impl Ord for ConstraintList {
    fn cmp(&self, other: &ConstraintList) -> Ordering {
        if std::ptr::eq(&**self, &**other) { Ordering::Equal } else { (**self).cmp(&**other) }
    }
}

impl PartialOrd for ConstraintList {
    fn partial_cmp(&self, other: &ConstraintList) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl fmt::Debug for ConstraintList {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        (**self).fmt(f)
    }
}
