//! Compiles the constraints of a filter into predicates on slots, and stores what those predicates share.

pub(super) mod codes;
pub(super) mod dictionary;
pub(super) mod elements;
pub(super) mod formulas;
pub(super) mod inputs;
mod interner;
mod reads;
pub(super) mod sets;
pub(super) mod slots;
pub(super) mod translate;
