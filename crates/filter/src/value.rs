//! Attribute values and their types.

use crate::{Number, Timestamp};

/// An owned attribute value. Filters treat integers and floats as one type and compare them mathematically.
///
/// `==` compares variants, so `Int(1)` differs from `Float(1.0)`. Filters use the equality of
/// [`Number`].
#[derive(Clone, Debug, PartialEq)]
pub enum Value {
    /// A boolean. It can be tested for equality but has no order.
    Bool(bool),
    /// An integer.
    Int(i64),
    /// A float. NaN fails every comparison, and can be published only through the API.
    Float(f64),
    /// A string, ordered by code points.
    String(String),
    /// A timestamp.
    Time(Timestamp),
}

/// A borrowed [`Value`], as returned by an [`Event`](crate::Event).
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum ValueRef<'a> {
    /// See [`Value::Bool`].
    Bool(bool),
    /// See [`Value::Int`].
    Int(i64),
    /// See [`Value::Float`].
    Float(f64),
    /// See [`Value::String`].
    String(&'a str),
    /// See [`Value::Time`].
    Time(Timestamp),
}

/// The type of a value. Only values of the same type are comparable.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Class {
    /// True and false.
    Bool,
    /// Integers and floats.
    Number,
    /// Strings.
    String,
    /// Timestamps.
    Time,
}

impl Value {
    /// Borrows the value.
    pub fn as_ref(&self) -> ValueRef<'_> {
        match self {
            Value::Bool(bool) => ValueRef::Bool(*bool),
            Value::Int(int) => ValueRef::Int(*int),
            Value::Float(float) => ValueRef::Float(*float),
            Value::String(string) => ValueRef::String(string),
            Value::Time(time) => ValueRef::Time(*time),
        }
    }

    /// Returns the value's type.
    pub fn class(&self) -> Class {
        self.as_ref().class()
    }
}

impl<'a> ValueRef<'a> {
    /// Returns the value if it is a boolean.
    pub fn as_bool(self) -> Option<bool> {
        if let ValueRef::Bool(value) = self { Some(value) } else { None }
    }

    /// Returns the value if it is a whole number that fits in an `i64`: `3.0` gives 3, and `3.5` gives `None`.
    pub fn as_i64(self) -> Option<i64> {
        match self {
            ValueRef::Int(value) => Some(value),
            ValueRef::Float(value) if let ValueRef::Int(whole) = Number::from_f64(value)?.to_value() => Some(whole),
            ValueRef::Float(_) | ValueRef::Bool(_) | ValueRef::String(_) | ValueRef::Time(_) => None,
        }
    }

    /// Returns the value if it is a number. An integer above 2^53 is rounded.
    ///
    /// ```
    /// # use enroute_filter::Event;
    /// let event = Event::builder().attribute("celsius", 21).build()?;
    /// assert_eq!(event.get("celsius").and_then(|value| value.as_f64()), Some(21.0));
    /// # Ok::<(), enroute_filter::EventError>(())
    /// ```
    pub fn as_f64(self) -> Option<f64> {
        match self {
            ValueRef::Int(value) => Some(value as f64),
            ValueRef::Float(value) => Some(value),
            ValueRef::Bool(_) | ValueRef::String(_) | ValueRef::Time(_) => None,
        }
    }

    /// Returns the value if it is a string.
    pub fn as_str(self) -> Option<&'a str> {
        if let ValueRef::String(value) = self { Some(value) } else { None }
    }

    /// Returns the value if it is a timestamp.
    pub fn as_time(self) -> Option<Timestamp> {
        if let ValueRef::Time(value) = self { Some(value) } else { None }
    }

    /// Converts to an owned value.
    pub fn to_value(self) -> Value {
        match self {
            ValueRef::Bool(bool) => Value::Bool(bool),
            ValueRef::Int(int) => Value::Int(int),
            ValueRef::Float(float) => Value::Float(float),
            ValueRef::String(string) => Value::String(string.to_owned()),
            ValueRef::Time(time) => Value::Time(time),
        }
    }

    /// Returns the value's type.
    pub fn class(self) -> Class {
        match self {
            ValueRef::Bool(_) => Class::Bool,
            ValueRef::Int(_) | ValueRef::Float(_) => Class::Number,
            ValueRef::String(_) => Class::String,
            ValueRef::Time(_) => Class::Time,
        }
    }
}

macro_rules! from {
    ($($type:ty, $class:ident);*) => {$(
        impl From<$type> for Value {
            fn from(value: $type) -> Value {
                Value::$class(value.into())
            }
        }
        impl From<$type> for ValueRef<'_> {
            fn from(value: $type) -> Self {
                ValueRef::$class(value.into())
            }
        }
    )*};
}

from!(
    bool, Bool; i64, Int; i32, Int; u32, Int; i16, Int; u16, Int; i8, Int; u8, Int; f64, Float; Timestamp, Time
);

/// Converts by decimal representation, so `0.1f32` becomes `0.1f64` rather than the `f64` nearest to the `f32`.
impl From<f32> for ValueRef<'_> {
    fn from(value: f32) -> Self {
        let written = value.to_string().parse().unwrap_or(f64::from(value));
        // Either way, converting back to `f32` must give the original value.
        ValueRef::Float(if written as f32 == value { written } else { f64::from(value) })
    }
}

impl From<f32> for Value {
    fn from(value: f32) -> Value {
        ValueRef::from(value).to_value()
    }
}

impl From<&String> for Value {
    fn from(string: &String) -> Value {
        Value::String(string.clone())
    }
}

impl<'a> From<&'a String> for ValueRef<'a> {
    fn from(string: &'a String) -> ValueRef<'a> {
        ValueRef::String(string)
    }
}

impl From<&str> for Value {
    fn from(string: &str) -> Value {
        Value::String(string.to_owned())
    }
}

impl From<String> for Value {
    fn from(string: String) -> Value {
        Value::String(string)
    }
}

impl<'a> From<&'a str> for ValueRef<'a> {
    fn from(string: &'a str) -> ValueRef<'a> {
        ValueRef::String(string)
    }
}

impl<'a> From<&'a Value> for ValueRef<'a> {
    fn from(value: &'a Value) -> ValueRef<'a> {
        value.as_ref()
    }
}
