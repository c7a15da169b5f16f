//! Keeps a JSON payload from contradicting the attributes that a permission to publish tests.
//!
//! Subscribers that read documents see the payload instead of the attributes. A restricted publisher controls both,
//! including the markers of hidden values, so the payload itself has to be read.

use super::{fields, is_below, without_suffix};
use enroute_filter::{Conjunction, Event, Filter, PayloadFields, Timestamp, ValueRef};
use std::cell::LazyCell;

/// The attribute of a scalar payload if `value` is taken.
const RENAMED_VALUE: &str = "payload.value";
/// The attribute that identifies a CloudEvent.
const SPEC_VERSION: &str = "specversion";

/// Returns whether a [guarded](super::guard_publish) permission holds for an event's attributes and for its payload.
pub fn may_publish(permission: &Filter, event: &Event) -> bool {
    let (seen, bytes) = (LazyCell::new(|| event.expanded()), LazyCell::new(|| event.payload()));
    let payload = LazyCell::new(|| {
        let payload = Some(&**bytes).filter(|payload| !payload.is_empty())?;
        let mut names: Vec<&str> = permission.conjunctions().iter().flat_map(fields).chain([SPEC_VERSION]).collect();
        names.sort_unstable();
        names.dedup();
        PayloadFields::read_only(payload, &names)
            .or_else(|| Some(PayloadFields::of_scalar(event.get(RENAMED_VALUE)?.to_value())))
    });
    // The members of a body become attributes too, but cannot make it the data of a CloudEvent.
    let is_cloud_event = || {
        [SPEC_VERSION, "id", "source", "type"].iter().all(|name| matches!(event.get(name), Some(ValueRef::String(_))))
            && payload.as_ref().is_none_or(|it| it.values().all(|(name, _)| name != SPEC_VERSION))
    };
    permission.conjunctions().iter().filter(|conjunction| conjunction.matches(event)).any(|conjunction| {
        fields(conjunction).filter(|name| !is_envelope(name, event, is_cloud_event)).all(|name| {
            payload.as_ref().is_none_or(|it| !may_hide(it, name, &seen) && agrees(it, name, conjunction, &seen))
        })
    })
}

/// Whether an attribute is a message's address or a standard attribute of a CloudEvent. A member of the body with the
/// same name is unrelated to it.
fn is_envelope(name: &str, event: &Event, is_cloud_event: impl Fn() -> bool) -> bool {
    let has = |name: &str| event.get(name).is_some();
    match name {
        "topic" => has(name) && has("topic.l1"),
        "subject" => has(name) && (has("subject.l1") || is_cloud_event()),
        SPEC_VERSION | "id" | "source" | "type" | "time" | "dataschema" | "datacontenttype" => {
            has(name) && is_cloud_event()
        }
        _ => false,
    }
}

/// Whether the tested attribute may be in a part of the payload that could not be read.
fn may_hide(payload: &PayloadFields<'_>, tested: &str, event: &Event) -> bool {
    let name = without_suffix(tested);
    let is_related = |(other, _): (&str, &str)| other == name || is_below(other, name) || is_below(name, other);
    // An escape could spell any key.
    let may_be_unread = || {
        let member = name.split('.').next().unwrap_or(name);
        [&format!("\"{member}\""), &format!("\"{member}."), "\\u"].iter().any(|text| payload.unread().contains(text))
    };
    // A renamed field has another name in the payload, so only its marker shows that it is missing.
    let is_marked = || event.get(Event::HIDDEN).or(event.get(&Event::hidden_marker(name))).is_some();
    payload.hidden().any(is_related)
        || !payload.unread().is_empty() && may_be_unread()
        || name.starts_with(PayloadFields::RENAMED) && event.get(tested).is_none() && is_marked()
}

/// Whether the conjunction permits each value that the payload has in the place of the tested attribute.
fn agrees(payload: &PayloadFields<'_>, tested: &str, conjunction: &Conjunction, event: &Event) -> bool {
    let (name, attribute) = (without_suffix(tested), event.get(tested));
    let forbids_only_array = name != tested && attribute.is_none();
    let is_replaced = attribute.is_some() && payload.values().all(|(field, _)| field != tested);
    let is_in_expression =
        conjunction.formulas().iter().flat_map(|it| it.formula().attributes()).any(|it| **it == *tested);
    let constraint = conjunction.constraints().iter().find(|it| **it.attribute() == *tested && !is_in_expression);
    payload.values().all(|(field, value)| {
        let (seen, base) = (event.get(field), without_suffix(field));
        let value = seen.and_then(|seen| convert(value, seen)).unwrap_or(value);
        if field == tested {
            return seen == Some(value) || constraint.is_some_and(|it| it.matches(Some(value)));
        }
        // The guards have judged an array or an object only if it is among the attributes.
        let is_array = base != field && (base == name || is_below(name, base));
        let takes_place = is_array || !forbids_only_array && (field == name || is_below(base, name));
        !takes_place || !is_replaced && seen == Some(value)
    })
}

/// Converts a field to the type of its attribute, because JSON has no timestamps and headers have no types.
fn convert(field: ValueRef<'_>, attribute: ValueRef<'_>) -> Option<ValueRef<'static>> {
    match (field, attribute) {
        (ValueRef::String(text), ValueRef::Time(_)) => {
            text.parse().ok().or_else(|| Timestamp::from_epoch(text)).map(ValueRef::Time)
        }
        (ValueRef::Int(epoch), ValueRef::Time(_)) => Timestamp::from_epoch(&epoch.to_string()).map(ValueRef::Time),
        (ValueRef::Float(epoch), ValueRef::Time(_)) => Timestamp::from_epoch(&epoch.to_string()).map(ValueRef::Time),
        (ValueRef::String(text), ValueRef::Int(int)) => (text == int.to_string()).then_some(ValueRef::Int(int)),
        (ValueRef::String(text), ValueRef::Bool(_)) => text.parse().ok().map(ValueRef::Bool),
        _ => None,
    }
}
