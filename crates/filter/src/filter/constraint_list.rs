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
static NONE: LazyLock<Constraints> = LazyLock::new(|| Constraints::from(Vec::new()));

/// Constraints with a cached hash, so that most comparisons need only the pointer or the hash.
#[derive(Clone)]
pub(crate) struct Constraints(ThinArc<u64, Constraint>);

impl Default for Constraints {
    fn default() -> Constraints {
        NONE.clone()
    }
}

impl From<Vec<Constraint>> for Constraints {
    fn from(constraints: Vec<Constraint>) -> Constraints {
        let mut hasher = HASHER.build_hasher();
        for constraint in &constraints { hasher.write_u32(constraint.0.hash); }
        Constraints(ThinArc::from_header_and_iter(hasher.finish(), constraints.into_iter()))
    }
}

impl Deref for Constraints {
    type Target = [Constraint];

    #[inline]
    fn deref(&self) -> &[Constraint] {
        &self.0.slice
    }
}

impl PartialEq for Constraints {
    fn eq(&self, other: &Constraints) -> bool {
        std::ptr::eq(&**self, &**other) || self.0.header.header == other.0.header.header && **self == **other
    }
}

impl Eq for Constraints {}

impl Hash for Constraints {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write_u64(self.0.header.header);
    }
}

impl Ord for Constraints {
    fn cmp(&self, other: &Constraints) -> Ordering {
        if std::ptr::eq(&**self, &**other) { Ordering::Equal } else { (**self).cmp(&**other) }
    }
}

impl PartialOrd for Constraints {
    fn partial_cmp(&self, other: &Constraints) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl fmt::Debug for Constraints {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        (**self).fmt(f)
    }
}
