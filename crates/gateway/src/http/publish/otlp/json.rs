//! The points in which OTLP's JSON differs from Serde's: a number may be a string, and `null` is a field's default.

use super::messages::{AnyValue, ArrayValue, KeyValueList, Kind};
use bytes::Bytes;
use data_encoding::{BASE64_NOPAD, BASE64URL_NOPAD, HEXLOWER_PERMISSIVE};
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serializer};
use serde_json::value::RawValue;

/// A number, with or without quotes.
#[derive(Deserialize)]
struct Number(Box<RawValue>);

impl Number {
    fn text(&self) -> &str {
        self.0.get().trim_matches('"')
    }

    fn float(&self) -> Result<f64, String> {
        self.text().parse().map_err(|_| format!("expected a number, found {:.40}", self.0.get()))
    }

    fn integer<T: TryFrom<i128>>(&self) -> Option<T> {
        let whole = || self.float().ok().filter(|it| it.fract() == 0.0).map(|it| it as i128);
        T::try_from(self.text().parse().ok().or_else(whole)?).ok()
    }
}

/// The members of an [`AnyValue`]. An enum would refuse unknown ones.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase", expecting = "an object with a member such as stringValue")]
pub(super) struct Alternatives {
    string_value: Option<Bytes>,
    bool_value: Option<bool>,
    int_value: Option<Number>,
    double_value: Option<Number>,
    array_value: Option<ArrayValue>,
    kvlist_value: Option<KeyValueList>,
    bytes_value: Option<String>,
}

impl TryFrom<Alternatives> for AnyValue {
    type Error = String;

    fn try_from(it: Alternatives) -> Result<AnyValue, String> {
        let double = |number: Number| number.float().map(Kind::Double);
        // JavaScript takes every whole number for an integer, even 1e300.
        let int = |number: Number| number.integer().map(Kind::Int).map_or_else(|| double(number), Ok);
        let kinds = [
            it.string_value.map(Kind::Text),
            it.bool_value.map(Kind::Bool),
            it.int_value.map(int).transpose()?,
            it.double_value.map(double).transpose()?,
            it.array_value.map(Kind::Array),
            it.kvlist_value.map(Kind::Map),
            it.bytes_value.as_deref().map(base64).transpose()?.map(Kind::Binary),
        ];
        let mut kinds = kinds.into_iter().flatten();
        match (kinds.next(), kinds.next()) {
            (kind, None) => Ok(AnyValue { kind }),
            (_, Some(_)) => Err("a value has several types".to_owned()),
        }
    }
}

fn base64(text: &str) -> Result<Vec<u8>, String> {
    let text = text.trim_end_matches('=').as_bytes();
    let bytes = BASE64_NOPAD.decode(text).or_else(|_| BASE64URL_NOPAD.decode(text));
    bytes.map_err(|_| "a bytesValue is not Base64".to_owned())
}

pub(super) fn nullable<'de, D: Deserializer<'de>, T: Deserialize<'de> + Default>(from: D) -> Result<T, D::Error> {
    Option::deserialize(from).map(Option::unwrap_or_default)
}

pub(super) fn integer<'de, D: Deserializer<'de>, T: TryFrom<i128> + Default>(from: D) -> Result<T, D::Error> {
    let Some(number) = Option::<Number>::deserialize(from)? else { return Ok(T::default()) };
    let invalid = || Error::custom(format!("expected an integer in its field's range, found {:.40}", number.0.get()));
    number.integer().ok_or_else(invalid)
}

pub(super) fn hexadecimal<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<u8>, D::Error> {
    let text: String = nullable(from)?;
    HEXLOWER_PERMISSIVE.decode(text.as_bytes()).map_err(|_| Error::custom("a traceId or spanId is not hexadecimal"))
}

pub(super) fn decimal_string<S: Serializer>(number: &u64, to: S) -> Result<S::Ok, S::Error> {
    to.collect_str(number)
}
