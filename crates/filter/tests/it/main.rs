//! Tests of the public API.

mod january;
mod json;
mod language;
mod properties;
