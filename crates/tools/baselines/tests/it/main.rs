//! Checks all engines against the naive scan and against the named cases of `enroute-matcher`.

mod cases;
mod documents;
#[path = "../../../../matcher/tests/it/inputs.rs"]
mod inputs;
mod large;
mod random;
