//! Finds the elements of an array inside JSON documents, in a byte stream of any length.

use super::JsonScanner;
use super::repair::belongs_to_word;
use memchr::memchr3;

/// The depth at which the selector gives up. A reader applies the lower limit of events to each element.
const MAX_DEPTH: usize = 256;

/// An incremental scanner for the elements of the array with a given dotted name, such as the `features` of a GeoJSON
/// file. It does no I/O and keeps no values, so its memory does not depend on the input.
///
/// The input is a sequence of objects, or an array of them. Arrays on the way to the name are searched too:
/// `orders.items` selects the items of all orders. The selector checks the structure but not the spelling of values, so
/// pass each element to [`JsonEvents`](crate::JsonEvents).
///
/// ```
/// # use enroute_filter::{JsonBoundary, JsonSelector};
/// let input = br#"{"items":[{"n":1}]}"#;
/// let mut selector = JsonSelector::new("items");
/// assert_eq!(selector.scan(input), Some((10, JsonBoundary::Start)));
/// assert_eq!(selector.scan(&input[10..]), Some((7, JsonBoundary::End)));
/// assert_eq!(selector.scan(&input[17..]), None);
/// assert!(!selector.is_open());
/// ```
#[derive(Clone, Debug)]
pub struct JsonSelector {
    path: String,
    containers: Vec<Container>,
    state: State,
    /// The relation of the next value to the path.
    place: Place,
    /// The current key as written. It is truncated once it is too long to be part of the path.
    key: Vec<u8>,
    /// The depth at which the current element started.
    element_depth: Option<usize>,
    /// The depth at which the current document started.
    document_depth: Option<usize>,
    /// Whether the current document has the array.
    has_array: bool,
}

/// A position that [`JsonSelector::scan`] has found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum JsonBoundary {
    /// An element starts here.
    Start,
    /// The element ends here.
    End,
    /// A document ends here, and it has no array of the name.
    NoArray,
    /// The input cannot continue with this byte, for the given reason. The selector does not recover.
    Invalid(&'static str),
}

#[derive(Clone, Copy, Debug)]
struct Container {
    is_object: bool,
    place: Place,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Place {
    /// On the way to the array. The keys so far match this many bytes of the path.
    Before(usize),
    Array,
    Element,
    Elsewhere,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// After an opening bracket.
    Opened,
    BeforeKey,
    BeforeColon,
    BeforeValue,
    AfterValue,
    InString {
        is_key: bool,
        is_escaped: bool,
    },
    InWord,
}

impl JsonSelector {
    /// Creates a selector for the array with this dotted name.
    pub fn new(path: &str) -> JsonSelector {
        JsonSelector {
            path: path.to_owned(),
            containers: Vec::new(),
            state: State::BeforeValue,
            place: Place::Before(0),
            key: Vec::new(),
            element_depth: None,
            document_depth: None,
            has_array: false,
        }
    }

    /// Scans up to the next boundary and returns it with its offset, from which the next call must continue. Returns
    /// `None` if it has consumed all of `bytes`.
    pub fn scan(&mut self, bytes: &[u8]) -> Option<(usize, JsonBoundary)> {
        let mut offset = 0;
        while offset < bytes.len() {
            let (length, boundary) = self.step(&bytes[offset..]);
            offset += length;
            if let Some(boundary) = boundary {
                return Some((offset, boundary));
            }
        }
        None
    }

    /// Returns whether a bracket is open. At the end of the input, this means that the input is truncated.
    pub fn is_open(&self) -> bool {
        !self.containers.is_empty()
    }

    /// Consumes the start of `bytes` or changes the state. Returns the consumed length and the boundary after it.
    fn step(&mut self, bytes: &[u8]) -> (usize, Option<JsonBoundary>) {
        let in_object = self.containers.last().is_some_and(|container| container.is_object);
        let closing = if in_object { b'}' } else { b']' };
        match (self.state, bytes[0]) {
            (State::InString { is_key, is_escaped }, _) => return self.string(bytes, is_key, is_escaped),
            (State::InWord, byte) if belongs_to_word(byte.into()) => {}
            (State::InWord, _) => return (0, self.end_value()),
            (_, b' ' | b'\t' | b'\r' | b'\n') => {}
            // Concatenating files leaves byte-order marks between documents.
            (_, b',' | JsonScanner::RECORD_SEPARATOR | 0xef | 0xbb | 0xbf) if !self.is_open() => {}
            (State::Opened | State::AfterValue, byte) if byte == closing => return (1, self.close()),
            (State::Opened, _) => {
                self.start_member();
                return (0, None);
            }
            (State::AfterValue, b',') => self.start_member(),
            (State::AfterValue, _) => return invalid("expected a comma or a closing bracket"),
            (State::BeforeKey, b'"') => {
                self.key.clear();
                self.state = State::InString { is_key: true, is_escaped: false };
            }
            (State::BeforeKey, _) => return invalid("expected a key in double quotes"),
            (State::BeforeColon, b':') => self.state = State::BeforeValue,
            (State::BeforeColon, _) => return invalid("expected a colon"),
            (State::BeforeValue, byte) => return self.start_value(byte),
        }
        (1, None)
    }

    fn start_member(&mut self) {
        let Some(&Container { is_object, place }) = self.containers.last() else { return };
        self.state = if is_object { State::BeforeKey } else { State::BeforeValue };
        self.place = if place == Place::Array { Place::Element } else { place };
    }

    fn start_value(&mut self, byte: u8) -> (usize, Option<JsonBoundary>) {
        let depth = self.containers.len();
        let state = match byte {
            b'{' | b'[' if depth == MAX_DEPTH => return invalid("the nesting is too deep"),
            b'{' | b'[' => State::Opened,
            _ if self.document_depth.is_none() => return invalid("expected a JSON object"),
            b'"' => State::InString { is_key: false, is_escaped: false },
            _ if belongs_to_word(byte.into()) => State::InWord,
            _ => return invalid("expected a value"),
        };
        if self.place == Place::Element {
            (self.place, self.element_depth) = (Place::Elsewhere, Some(depth));
            return (0, Some(JsonBoundary::Start));
        }
        self.state = state;
        if state == State::Opened {
            let is_object = byte == b'{';
            if is_object && self.document_depth.is_none() {
                (self.document_depth, self.has_array) = (Some(depth), false);
            }
            let place = if is_object && self.place == Place::Array { Place::Elsewhere } else { self.place };
            self.has_array |= place == Place::Array;
            self.containers.push(Container { is_object, place });
        }
        (1, None)
    }

    fn string(&mut self, bytes: &[u8], is_key: bool, is_escaped: bool) -> (usize, Option<JsonBoundary>) {
        let length = match bytes[0] {
            b'\n' => return invalid("a string is not closed"),
            b'"' if !is_escaped && is_key => {
                (self.place, self.state) = (self.place_of_member(), State::BeforeColon);
                return (1, None);
            }
            b'"' if !is_escaped => return (1, self.end_value()),
            _ if is_escaped => 1,
            _ => memchr3(b'"', b'\\', b'\n', bytes).unwrap_or(bytes.len()).max(1),
        };
        self.state = State::InString { is_key, is_escaped: !is_escaped && bytes[0] == b'\\' };
        if is_key && matches!(self.place, Place::Before(_)) {
            // An escape spells one byte with at most six.
            let room = (6 * (self.path.len() + 1)).saturating_sub(self.key.len());
            self.key.extend_from_slice(&bytes[..length.min(room)]);
        }
        (length, None)
    }

    /// Returns the place of the value that belongs to the key just read.
    fn place_of_member(&self) -> Place {
        let Place::Before(matched) = self.place else { return Place::Elsewhere };
        let key = serde_json::from_slice::<String>(&[b"\"", &self.key[..], b"\""].concat());
        match key.ok().and_then(|key| self.path[matched..].strip_prefix(&key)) {
            Some("") => Place::Array,
            Some(rest) if rest.starts_with('.') => Place::Before(self.path.len() - rest.len() + 1),
            Some(_) | None => Place::Elsewhere,
        }
    }

    fn close(&mut self) -> Option<JsonBoundary> {
        let Container { is_object, place } = self.containers.pop()?;
        // An empty array on the way has no elements to select, which is not a mistake in the path.
        self.has_array |= !is_object && self.state == State::Opened && matches!(place, Place::Before(_));
        self.end_value()
    }

    fn end_value(&mut self) -> Option<JsonBoundary> {
        let depth = self.containers.len();
        self.state = State::AfterValue;
        if depth == 0 {
            (self.state, self.place) = (State::BeforeValue, Place::Before(0));
        }
        if self.element_depth.take_if(|start| *start == depth).is_some() {
            return Some(JsonBoundary::End);
        }
        let ends_document = self.document_depth.take_if(|start| *start == depth).is_some();
        (ends_document && !self.has_array).then_some(JsonBoundary::NoArray)
    }
}

fn invalid(reason: &'static str) -> (usize, Option<JsonBoundary>) {
    (0, Some(JsonBoundary::Invalid(reason)))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the elements and other findings, and checks that they do not depend on the size of the chunks.
    fn select(path: &str, input: &str) -> Vec<String> {
        let in_chunks = |size: usize| {
            let (mut selector, mut found) = (JsonSelector::new(path), Vec::new());
            let (mut offset, mut start) = (0, 0);
            while offset < input.len() {
                let chunk = &input.as_bytes()[offset..input.len().min(offset + size)];
                let scanned = selector.scan(chunk);
                offset += scanned.map_or(chunk.len(), |(length, _)| length);
                match scanned.map(|(_, boundary)| boundary) {
                    Some(JsonBoundary::Start) => start = offset,
                    Some(JsonBoundary::End) => found.push(input[start..offset].to_owned()),
                    Some(JsonBoundary::NoArray) => found.push("no array".to_owned()),
                    Some(JsonBoundary::Invalid(reason)) => {
                        return [found, vec![format!("{offset}: {reason}")]].concat();
                    }
                    None => {}
                }
            }
            found.extend(selector.is_open().then(|| "open".to_owned()));
            found
        };
        let whole = in_chunks(input.len());
        for size in 1..8 {
            assert_eq!(in_chunks(size), whole, "{input}");
        }
        whole
    }

    #[test]
    fn elements_are_found_by_their_dotted_name() {
        let element = r#"{"a":[{"n":"]}\"\\"}]}"#;
        let input = format!(r#"{{"b":{{"a":[0]}},"s":"a","a" : [ {element} , 1.5e+3,"x",[2],null ],"ab":[3]}}"#);
        assert_eq!(select("a", &input), [element, "1.5e+3", "\"x\"", "[2]", "null"]);
        assert_eq!(select("a.b", r#"{"a":{"c":[0],"b":[1]},"a.b":[2],"\u0061":{"b":[3]},"b":[4]}"#), ["1", "2", "3"]);
        assert_eq!(select("a.b", r#"{"a":[{"b":[1,2]},7,{},{"b":[3]}]} {"a":[]}"#), ["1", "2", "3"]);
        assert_eq!(select("é", "\u{feff}{\"é\":[1]}\r\n[{\"é\":[]},{\"é\":[2]}]\n"), ["1", "2"]);
        assert_eq!(select("a", &format!(r#"{{"{}":[0],"a":[1]}}"#, r"\u0061".repeat(9))), ["1"]);
    }

    #[test]
    fn each_document_without_the_array_is_reported() {
        let input = r#"{} {"a":{"a":[0]}} {"a":[1]} [{"a":null},{"b":[0]}]"#;
        assert_eq!(select("a", input), ["no array", "no array", "1", "no array", "no array"]);
    }

    #[test]
    fn broken_input_is_reported() {
        for (input, expected) in [
            (r#"{"a":[1,"#, "open"),
            (r#"{"a":[1]"#, "open"),
            (r#"{"a":[1 2]}"#, "8: expected a comma or a closing bracket"),
            (r#"{"a":[1}"#, "7: expected a comma or a closing bracket"),
            (r#"{"a":[1,]}"#, "8: expected a value"),
            (r#"{"a":[1],b:2}"#, "9: expected a key in double quotes"),
            (r#"{"a":[1],"b"}"#, "12: expected a colon"),
            ("{\"a\":[1],\"b\n", "11: a string is not closed"),
            (r#"{"a":[1]}]"#, "9: expected a JSON object"),
            (r#"[{"a":[1]},2]"#, "11: expected a JSON object"),
        ] {
            assert_eq!(select("a", input), ["1", expected], "{input}");
        }
        assert_eq!(select("a", &"[".repeat(100_000)), ["256: the nesting is too deep"]);
    }
}
