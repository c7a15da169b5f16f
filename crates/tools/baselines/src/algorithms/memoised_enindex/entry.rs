//! The entries of the subscription lists.

/// One subscription of the paper: pointers to predicates, plain or coloured, and their count.
///
/// A filter is one entry if it can be coloured, else one for each of its conjunctions.
#[derive(Clone, Debug)]
pub(super) struct Entry {
    pub(super) subscription: u32,
    /// Number of plain pointers plus number of colours.
    pub(super) count: u32,
    /// The plain pointers come first, then the others grouped by colour.
    pub(super) pointers: Box<[Pointer]>,
    pub(super) keys: Keys,
    /// The entry's current positions in the lists.
    pub(super) postings: Vec<Posting>,
}

/// A reference from an entry to a predicate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Pointer {
    pub(super) predicate: u32,
    /// [`PLAIN`], or the number of the predicate's disjunction within the entry, starting at 1.
    pub(super) colour: u32,
}

/// The colour of a pointer that belongs to no disjunction.
pub(super) const PLAIN: u32 = 0;

/// The attributes that an entry may be listed under.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Keys {
    /// Any one of these attributes, because every matching event has all of them.
    Any(Vec<u32>),
    /// All of these attributes, because a matching event is only known to have at least one of them.
    All(Vec<u32>),
    /// No attribute, because an event can match without any of the entry's attributes.
    None,
}

impl Keys {
    /// Heap bytes in use.
    pub(super) fn memory_usage(&self) -> usize {
        match self {
            Keys::Any(attributes) | Keys::All(attributes) => attributes.capacity() * size_of::<u32>(),
            Keys::None => 0,
        }
    }
}

/// A position in a subscription list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Posting {
    /// The list's attribute, or `None` for the list of entries without a key.
    pub(super) key: Option<u32>,
    pub(super) position: u32,
}
