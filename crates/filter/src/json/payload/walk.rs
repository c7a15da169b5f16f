//! Collects the fields of valid JSON in one pass, without an allocation for each.

use crate::json::array::{Canonical, is_nan};
use crate::json::digits::{self, Reading};
use crate::json::repair::{self, RepairedText};
use crate::json::tokens::{any_value, peek, plain_number, plain_string_end};
use crate::{Event, Limit, Limits, ValueRef};
use enroute_collections::Order;
use std::borrow::Cow;
use std::ops::Range;

/// The keys of an object are compared in pairs up to this number.
const FEW_KEYS: usize = 8;

/// The result of a walk. Its ranges refer to the walked text, unless they are said to be in `strings`.
#[derive(Debug, Default)]
pub(super) struct Collected {
    /// The names, and the strings that differ from their text.
    pub(super) strings: String,
    pub(super) fields: Vec<StoredField>,
    /// The name and the text of each value that no attribute can hold.
    pub(super) hidden: Vec<(String, Range<usize>)>,
    /// Whether two fields may have the same name.
    pub(super) may_repeat: bool,
}

#[derive(Debug)]
pub(super) struct StoredField {
    /// It is in `strings`, and is `None` if the field's key turns out to be repeated.
    pub(super) name: Option<Range<u32>>,
    pub(super) value: StoredValue,
    /// The JSON with all digits, in `strings`, if the value has a rounded number.
    pub(super) exact: Option<Range<u32>>,
}

#[derive(Debug)]
pub(super) enum StoredValue {
    Scalar(ValueRef<'static>),
    Plain(Range<u32>),
    /// A string in `strings`.
    Unescaped(Range<u32>),
    /// An array in `strings`.
    Array(Range<u32>),
}

impl Collected {
    /// Appends to `strings`. The casts cannot truncate, because a payload of 1 MiB has less than 64 MiB of names.
    fn store(&mut self, parts: &[&str]) -> Range<u32> {
        let start = self.strings.len() as u32;
        self.strings.extend(parts.iter().copied());
        start..self.strings.len() as u32
    }
}

/// A member of an object that is still open.
struct Member<'t> {
    key: Cow<'t, str>,
    json: Range<usize>,
    fields: Range<usize>,
}

/// The methods return the offset after what they have read, and `None` only if the text is not valid.
pub(super) struct Walk<'t> {
    text: &'t str,
    /// Set if `text` is that of this copy.
    repaired: Option<&'t RepairedText<'t>>,
    /// Selects members by their dotted names. The others are skipped with all that they contain.
    is_wanted: &'t dyn Fn(&str) -> bool,
    /// The dotted name of the current value.
    name: String,
    members: Vec<Member<'t>>,
    pub(super) collected: Collected,
}

impl<'t> Walk<'t> {
    pub(super) fn new(
        text: &'t str,
        repaired: Option<&'t RepairedText<'t>>,
        is_wanted: &'t dyn Fn(&str) -> bool,
    ) -> Walk<'t> {
        Walk { text, repaired, is_wanted, name: String::new(), members: Vec::new(), collected: Collected::default() }
    }

    /// Reads the whole text as the value of a member.
    pub(super) fn only_member(&mut self, key: &str) {
        if (self.is_wanted)(key) {
            self.name = key.to_owned();
            self.value(0, 1);
        }
    }

    /// Reads the object whose brace is at `at`. `depth` starts at 1.
    pub(super) fn object(&mut self, mut at: usize, depth: usize) -> Option<usize> {
        let (bytes, prefix, first) = (self.text.as_bytes(), self.name.len(), self.members.len());
        while bytes[at] != b'}' {
            (_, at) = peek(bytes, at + 1)?;
            if bytes[at] == b'}' {
                break;
            }
            let (key, end) = self.string(at)?;
            let (_, start) = peek(bytes, peek(bytes, end)?.1 + 1)?;
            self.name.push_str(&key);
            let end = if (self.is_wanted)(&self.name) { self.member(key, start, depth)? } else { self.skip(start)? };
            self.name.truncate(prefix);
            (_, at) = peek(bytes, end)?;
        }
        self.resolve_repeated_keys(first);
        self.members.truncate(first);
        Some(at + 1)
    }

    fn member(&mut self, key: Cow<'t, str>, at: usize, depth: usize) -> Option<usize> {
        let first = self.collected.fields.len();
        let end = self.value(at, depth)?;
        self.collected.may_repeat |= key.bytes().any(|byte| matches!(byte, b'.' | b']'));
        self.members.push(Member { key, json: at..end, fields: first..self.collected.fields.len() });
        Some(end)
    }

    fn skip(&self, at: usize) -> Option<usize> {
        Some(at + any_value(self.text, at)?.len())
    }

    /// Reads the value of a member of an object at `depth`.
    fn value(&mut self, at: usize, depth: usize) -> Option<usize> {
        let (value, end) = match self.text.as_bytes()[at] {
            _ if self.name.len() > Limit::AttributeName.default_maximum() => return self.hide(at),
            b'{' if depth >= Limit::Nesting.default_maximum() => return self.hide(at),
            b'{' => {
                self.name.push('.');
                let end = self.object(at, depth + 1);
                self.name.pop();
                return end;
            }
            b'[' => return self.array(at, depth),
            b'"' => match self.string(at)? {
                (Cow::Borrowed(_), end) => (StoredValue::Plain(at as u32 + 1..end as u32 - 1), end),
                (Cow::Owned(string), end) => (StoredValue::Unescaped(self.collected.store(&[&string])), end),
            },
            b'n' => return Some(at + "null".len()),
            b't' => (StoredValue::Scalar(ValueRef::Bool(true)), at + "true".len()),
            b'f' => (StoredValue::Scalar(ValueRef::Bool(false)), at + "false".len()),
            _ => match plain_number(self.text, at).filter(|_| self.repaired.is_none()) {
                Some((number, end)) => (StoredValue::Scalar(number), end),
                None => return self.other_number(at),
            },
        };
        self.add("", value, None);
        Some(end)
    }

    fn string(&self, at: usize) -> Option<(Cow<'t, str>, usize)> {
        if let Some(quote) = plain_string_end(self.text.as_bytes(), at + 1) {
            return Some((self.text[at + 1..quote].into(), quote + 1));
        }
        let json = any_value(self.text, at)?;
        Some((repair::string(json).ok()?.into(), at + json.len()))
    }

    fn other_number(&mut self, at: usize) -> Option<usize> {
        let json = any_value(self.text, at)?;
        match (self.repaired.and_then(|repaired| repaired.written(json)), digits::read(json)) {
            // NaN stands for a missing value, like null.
            (Some(written), _) if is_nan(written) => {}
            (Some(_), _) | (None, Reading::OutOfRange) => return self.hide(at),
            (None, Reading::Whole(number)) => self.add("", StoredValue::Scalar(number), None),
            (None, Reading::Rounded(float)) => self.add("", StoredValue::Scalar(ValueRef::Float(float)), Some(json)),
        }
        Some(at + json.len())
    }

    fn array(&mut self, at: usize, depth: usize) -> Option<usize> {
        let json = any_value(self.text, at)?;
        let Ok(array) = Canonical::new(json, depth, &Limits::default(), self.repaired) else { return self.hide(at) };
        if array.hides_element() {
            // The array itself has an attribute, so this names a part of it.
            self.collected.hidden.push((format!("{}.*", self.name), at..at + json.len()));
        }
        let text = self.collected.store(&[&array.text]);
        self.add(Event::ARRAY_SUFFIX, StoredValue::Array(text), array.with_all_digits().as_deref());
        Some(at + json.len())
    }

    fn add(&mut self, suffix: &str, value: StoredValue, exact: Option<&str>) {
        let name = Some(self.collected.store(&[&self.name, suffix]));
        let exact = exact.map(|json| self.collected.store(&[json]));
        self.collected.fields.push(StoredField { name, value, exact });
    }

    fn hide(&mut self, at: usize) -> Option<usize> {
        let end = self.skip(at)?;
        self.collected.hidden.push((self.name.clone(), at..end));
        Some(end)
    }

    /// Keeps one of the equal values of a repeated key among the members from `first` on. If the values differ, it
    /// hides all, because parsers disagree about which one counts.
    fn resolve_repeated_keys(&mut self, first: usize) {
        let members = &mut self.members[first..];
        if !has_repeated_key(members) {
            return;
        }
        members.order_by(|a, b| (&a.key, a.json.start).cmp(&(&b.key, b.json.start)));
        let json = |member: &Member<'_>| &self.text[member.json.clone()];
        for same_key in members.chunk_by(|a, b| a.key == b.key) {
            let Some((last, earlier)) = same_key.split_last() else { continue };
            let is_ambiguous = earlier.iter().any(|other| json(other) != json(last));
            for member in if is_ambiguous { same_key } else { earlier } {
                self.collected.fields[member.fields.clone()].iter_mut().for_each(|field| field.name = None);
            }
            if is_ambiguous {
                self.collected.hidden.push(([&*self.name, &last.key].concat(), last.json.clone()));
            }
        }
    }
}

fn has_repeated_key(members: &[Member<'_>]) -> bool {
    if members.len() <= FEW_KEYS {
        return (1..members.len()).any(|index| members[..index].iter().any(|other| other.key == members[index].key));
    }
    let mut keys = super::Names::with_capacity_and_hasher(members.len(), Default::default());
    !members.iter().all(|member| keys.insert(&member.key))
}
