//! The W3C Trace Context of an event.

use enroute_filter::{Event, EventError, ValueRef};

/// The length of a `traceparent` of version 00. Later versions may append fields.
const PARENT_BYTES: usize = 55;
/// The longest value that is passed on. Section 3.3.1.5 of the standard asks for at least this much of `tracestate`.
const MAX_BYTES: usize = 512;

/// A [W3C Trace Context](https://www.w3.org/TR/trace-context/), which links an event to a distributed trace.
///
/// An event carries it in the string attributes `traceparent` and `tracestate`, as a CloudEvent does. Brokers treat
/// them like any other attributes. Both values of this type are safe to use in a header.
///
/// ```
/// # use {enroute_filter::Event, enroute_client_core::TraceContext};
/// let context = TraceContext::parse("00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01", None).unwrap();
/// let event = context.apply(&Event::from_document(r#"{"kind":"order"}"#)?)?;
/// assert_eq!(TraceContext::of(&event), Some(context));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TraceContext {
    parent: String,
    state: Option<String>,
}

impl TraceContext {
    /// The name of the attribute, and of the header, that identifies the trace and the publisher's span.
    pub const TRACEPARENT: &str = "traceparent";
    /// The name of the attribute, and of the header, with the data of tracing vendors.
    pub const TRACESTATE: &str = "tracestate";

    /// Returns `None` if `traceparent` is invalid. A `tracestate` that is not printable ASCII is dropped, and one of
    /// more than 512 bytes loses its last entries.
    pub fn parse(traceparent: &str, tracestate: Option<&str>) -> Option<TraceContext> {
        let parent = traceparent.trim_ascii();
        let state = tracestate.map(str::trim_ascii).filter(|state| is_printable(state)).and_then(truncate);
        is_valid_parent(parent).then(|| TraceContext { parent: parent.to_owned(), state: state.map(str::to_owned) })
    }

    /// Returns the trace context of an event, if it has a valid one.
    pub fn of(event: &Event) -> Option<TraceContext> {
        let text = |name| event.get(name).and_then(ValueRef::as_str);
        TraceContext::parse(text(TraceContext::TRACEPARENT)?, text(TraceContext::TRACESTATE))
    }

    /// The value of `traceparent`.
    pub fn traceparent(&self) -> &str {
        &self.parent
    }

    /// The value of `tracestate`.
    pub fn tracestate(&self) -> Option<&str> {
        self.state.as_deref()
    }

    /// Returns the event with this trace context. An event that has its own `traceparent` is unchanged.
    ///
    /// # Errors
    /// [`EventError::Limit`] if the event has no room for further attributes.
    pub fn apply(&self, event: &Event) -> Result<Event, EventError> {
        if event.get(TraceContext::TRACEPARENT).is_some() {
            return Ok(event.clone());
        }
        let builder = event.to_builder().attribute(TraceContext::TRACEPARENT, self.traceparent());
        match self.tracestate().filter(|_| event.get(TraceContext::TRACESTATE).is_none()) {
            Some(state) => builder.attribute(TraceContext::TRACESTATE, state).build(),
            None => builder.build(),
        }
    }
}

fn is_printable(text: &str) -> bool {
    text.bytes().all(|byte| matches!(byte, b' '..=b'~' | b'\t'))
}

/// Returns as many whole entries of a `tracestate` as fit the limit. The text must be ASCII.
fn truncate(state: &str) -> Option<&str> {
    let kept = if state.len() <= MAX_BYTES { state } else { state[..=MAX_BYTES].rsplit_once(',')?.0 };
    Some(kept).filter(|kept| !kept.is_empty())
}

/// Checks the format `VERSION-TRACE-SPAN-FLAGS` of section 3.2.2 of the standard.
fn is_valid_parent(text: &str) -> bool {
    let is_hex = |field: &str, digits| {
        field.len() == digits && field.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'))
    };
    let is_id = |field: &str, digits| is_hex(field, digits) && field.bytes().any(|byte| byte != b'0');
    let [version, trace, span, flags, ..] = text.splitn(5, '-').collect::<Vec<_>>()[..] else { return false };
    let max_bytes = if version == "00" { PARENT_BYTES } else { MAX_BYTES };
    let has_fields = is_hex(version, 2) && version != "ff" && is_id(trace, 32) && is_id(span, 16) && is_hex(flags, 2);
    has_fields && text.len() <= max_bytes && is_printable(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    const PARENT: &str = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";

    #[test]
    fn only_a_valid_traceparent_is_accepted() {
        let later = PARENT.replacen("00", "01", 1);
        for (text, is_valid) in [
            (format!(" {PARENT}\r\n"), true),
            (format!("{later}-more"), true),
            (format!("{later}-a\r\nb: c"), false),
            (format!("{PARENT}-more"), false),
            (PARENT.replacen("00", "ff", 1), false),
            (PARENT.to_uppercase(), false),
            (PARENT.replace("b7ad6b7169203331", "0000000000000000"), false),
            (PARENT.replace("-01", "-é"), false),
            (String::new(), false),
        ] {
            assert_eq!(TraceContext::parse(&text, None).is_some(), is_valid, "{text:?}");
        }
    }

    #[test]
    fn a_tracestate_keeps_whole_printable_entries() {
        let state = |text: &str| TraceContext::parse(PARENT, Some(text)).unwrap().state;
        assert_eq!(state(&format!("a=1,b=2,c={}", "x".repeat(MAX_BYTES))).as_deref(), Some("a=1,b=2"));
        assert_eq!([state(""), state("a=1\nb=2"), state(&"é".repeat(MAX_BYTES))], [None, None, None]);
    }

    #[test]
    fn a_document_stays_whole_and_keeps_its_own_context() {
        let context = TraceContext::parse(PARENT, Some("a=1")).unwrap();
        let event = context.apply(&Event::from_document(r#"{"z":{"n":null}}"#).unwrap()).unwrap();
        assert_eq!(event.to_document(), format!(r#"{{"z":{{"n":null}},"traceparent":"{PARENT}","tracestate":"a=1"}}"#));
        let other = TraceContext::parse(&PARENT.replace("-01", "-00"), None).unwrap();
        assert_eq!(other.apply(&event).unwrap(), event);
    }
}
