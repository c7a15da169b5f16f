//! Tests the index against the naive scan and a table of named cases, and measures its memory.

mod boundaries;
mod cases;
mod checked;
mod cliffs;
mod clustered;
mod documents;
mod extremes;
mod formulas;
mod inputs;
mod large;
mod memory;
mod model;
mod patterns;
mod quantifiers;
mod random;
mod sizes;
mod threads;
mod thresholds;
mod workloads;
