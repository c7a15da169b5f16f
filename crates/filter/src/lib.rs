//! Events, values and the filter language of Enroute.
//!
//! An [`Event`] is a published message: named, single-valued attributes and an opaque payload. A [`Filter`] is the
//! condition of a subscription. It is stored as an OR of [`Conjunction`]s, each of which has at most one [`Constraint`]
//! per attribute. [`Filter::matches`] defines matching, and every index and broker is tested against it.
//!
//! The manual calls a [`Formula`] an expression, and a [`Class`] a type.

#![warn(missing_debug_implementations)]

mod codec;
mod event;
mod filter;
mod formula;
mod inline_vec;
mod json;
#[doc(hidden)]
pub mod keys;
mod language;
mod limits;
mod name_cache;
mod number;
mod pattern;
mod pool;
#[cfg(test)]
mod samples;
mod set;
mod structs;
mod timestamp;
#[doc(hidden)]
pub mod topic;
mod value;

pub use codec::DecodeError;
pub use event::{Attributes, Event, EventBuilder, EventError, RawAttribute, RawAttributes, RawText, RawValue};
pub use filter::{Conjunction, Constraint, Filter, FilterBuilder, Test};
pub use formula::{ArrayCache, Constants, Formula, FormulaTest, Outline, OutlineScratch};
pub use json::{JsonBoundary, JsonError, JsonEvent, JsonEvents, JsonReader, JsonScanner, JsonSelector, JsonWarning};
#[doc(hidden)]
pub use json::{PayloadFields, Read};
pub use language::{Bindings, EventBridgeError, EventBridgeFilter, Hint};
pub use language::{Explanation, Expression, Operator, ParseError, ParseErrorKind, Warning, WarningKind};
pub use limits::{Limit, LimitExceeded, Limits};
pub use number::Number;
pub use pattern::{Pattern, PatternError, PatternKind, Symbol};
pub use set::{BoolSet, Comparison, NumberSet, StringSet, StringTerm, TimeSet, ValueSet};
pub use structs::ConvertError;
pub use timestamp::{Timestamp, TimestampError};
pub use value::{Class, Value, ValueRef};
