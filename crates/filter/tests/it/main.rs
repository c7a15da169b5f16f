//! Tests of the public API.

mod cast;
mod documents;
mod evaluation;
mod january;
mod json;
mod language;
mod large_documents;
mod large_filters;
mod nested;
mod payloads;
mod properties;
