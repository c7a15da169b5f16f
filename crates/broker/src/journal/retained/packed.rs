//! The packed form of a tombstone's event, from which the same bytes can be restored.
//!
//! The deletion of an MQTT client has a few known attributes, which mostly repeat its topic and its version. Its packed
//! form is a byte of flags, one number for each of the [`NUMBERS`] that it has, and the topic. Any other event is
//! stored whole, after the flags and the length of its topic, and the topic.

use super::super::entry::{decode, encode};
use super::message::level_names;
use bytes::Bytes;
use enroute_filter::{Event, Limits, ValueRef};
use enroute_types::attribute::{MQTT_AT, MQTT_CLEAR, MQTT_CLIENT, MQTT_QOS, MQTT_RETAIN, TTL};
use smallvec::SmallVec;

/// The integer attributes, in the order of an event. Each has the flag with its index.
const NUMBERS: [&str; 4] = [TTL, MQTT_AT, MQTT_CLIENT, MQTT_QOS];
const HAS_CLEAR: u8 = 1 << 4;
const IS_WHOLE: u8 = 1 << 5;

/// The value to which a number is relative.
fn base(name: &str, version: u64) -> i64 {
    if name == MQTT_AT { version as i64 } else { 0 }
}

/// Packs an event without a payload. `topic` is its [retained topic](super::retained_topic).
pub(super) fn pack(topic: &str, version: u64, event: &Event) -> Vec<u8> {
    let mut packed = vec![0];
    let mut known = 2 + topic.split('/').count();
    for (index, name) in NUMBERS.into_iter().enumerate() {
        if let Some(ValueRef::Int(number)) = event.get(name) {
            (packed[0], known) = (packed[0] | 1 << index, known + 1);
            encode(&number.wrapping_sub(base(name, version)), &mut packed);
        }
    }
    if let Some(ValueRef::Bool(true)) = event.get(MQTT_CLEAR) {
        (packed[0], known) = (packed[0] | HAS_CLEAR, known + 1);
    }
    if known == event.attribute_count() {
        packed.extend(topic.as_bytes());
    } else {
        packed = vec![IS_WHOLE];
        encode(&topic.len(), &mut packed);
        packed.extend([topic.as_bytes(), event.as_bytes()].concat());
    }
    packed
}

/// The parts of a packed event.
pub(super) struct Packed<'a> {
    flags: u8,
    numbers: [Option<i64>; NUMBERS.len()],
    pub(super) topic: &'a str,
    whole: &'a [u8],
}

impl<'a> Packed<'a> {
    /// Splits a result of [`pack`].
    pub(super) fn new(bytes: &'a [u8]) -> Packed<'a> {
        let split = || {
            let (&flags, mut rest) = bytes.split_first()?;
            let mut numbers = [None; NUMBERS.len()];
            for (_, number) in numbers.iter_mut().enumerate().filter(|(index, _)| flags & 1 << index != 0) {
                (*number, rest) = decode(rest).map(|(number, rest)| (Some(number), rest))?;
            }
            let (length, rest) = if flags == IS_WHOLE { decode(rest)? } else { (rest.len(), rest) };
            let (topic, whole) = rest.split_at_checked(length)?;
            Some(Packed { flags, numbers, topic: str::from_utf8(topic).ok()?, whole })
        };
        split().expect("this process has packed the bytes")
    }

    pub(super) fn event(&self, version: u64) -> Event {
        let event = if self.flags == IS_WHOLE {
            Event::from_bytes(Bytes::copy_from_slice(self.whole), &Limits::default())
        } else {
            let mut attributes = SmallVec::<_, 16>::new();
            for (name, number) in NUMBERS.into_iter().zip(self.numbers) {
                attributes.extend(number.map(|it| (name, ValueRef::Int(it.wrapping_add(base(name, version))))));
            }
            attributes.extend((self.flags & HAS_CLEAR != 0).then_some((MQTT_CLEAR, ValueRef::Bool(true))));
            attributes.extend([(MQTT_RETAIN, ValueRef::Bool(true)), ("topic", ValueRef::String(self.topic))]);
            attributes.extend(level_names().zip(self.topic.split('/').map(ValueRef::String)));
            Event::from_attributes(&mut attributes, &[], &Limits::default())
        };
        event.expect("the event was valid when it was packed")
    }
}
