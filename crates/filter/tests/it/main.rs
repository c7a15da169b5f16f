//! Tests of the public API.

mod documents;
mod january;
mod json;
mod language;
mod properties;
