//! The shape of a document, which records what flattening loses: nesting, nulls, empty objects and key order.
//!
//! The shape is a JSON list of the document's members, in order:
//!
//! - a number is an attribute, by its position among the sorted attributes without the shape;
//! - a string is the key of a null member;
//! - a list is an object: its key, followed by its members.
//!
//! `{"tags":["a"],"c":{"n":1,"x":null}}` has the attributes `c.n` and `tags[]`, and the shape `[1,["c",0,"x"]]`.
//!
//! Any publisher can set the attribute. It counts as a shape only if it uses every other attribute exactly once and
//! gives no object a key twice, so a document never contradicts the attributes that filters and access rules saw.

use super::array::{self, push_json};
use super::output::{push_key, push_value};
use crate::{Event, Value, ValueRef};
use enroute_collections::Order;
use serde_json::Value as Json;
use std::borrow::Cow;
use std::collections::HashSet;

/// A dead letter has the attributes of its original event, including the shape, under this prefix.
pub(super) const DEAD_LETTER_PREFIX: &str = "failed.";

impl Event {
    /// The name of the string attribute that records a document's nesting, nulls, empty objects and key order.
    pub const SHAPE: &str = "enroute.shape";

    /// Returns whether the event has a valid [shape](Event::SHAPE), from which [`Event::to_document`] restores the
    /// published document.
    pub fn has_shape(&self) -> bool {
        restore(self, "").is_some()
    }
}

/// One step of a traversal of a document.
pub(super) enum Step<'t> {
    /// An attribute, by its index in the order of traversal.
    Attribute(usize),
    Null(Cow<'t, str>),
    Open(Cow<'t, str>),
    Close,
}

/// Returns the shape of a traversal. `names` are the attributes in the order of traversal.
pub(super) fn encode(steps: &[Step<'_>], names: &[&str]) -> String {
    let mut sorted = names.to_vec();
    sorted.order();
    let mut shape = String::from("[");
    for step in steps {
        if shape.len() > 1 && !matches!(step, Step::Close) {
            shape.push(',');
        }
        match step {
            Step::Attribute(index) => push_json(&mut shape, &sorted.partition_point(|name| *name < names[*index])),
            Step::Null(key) => push_json(&mut shape, key),
            Step::Open(key) => {
                shape.push('[');
                push_json(&mut shape, key);
            }
            Step::Close => shape.push(']'),
        }
    }
    shape + "]"
}

/// Returns whether an attribute is the valid shape of the event, or of the original event in a dead letter.
pub(super) fn is_shape(event: &Event, name: &str) -> bool {
    name.strip_suffix(Event::SHAPE).is_some_and(|prefix| restore(event, prefix).is_some())
}

/// Returns the document of the attributes under `prefix`, if they have a valid shape. Only the top level and the
/// original event in a dead letter can have one.
pub(super) fn restore(event: &Event, prefix: &str) -> Option<String> {
    if !prefix.trim_start_matches(DEAD_LETTER_PREFIX).is_empty() {
        return None;
    }
    // The recursion limit of serde_json also bounds that of `Restorer::object`.
    let members: Vec<Json> = serde_json::from_str(event.get(&[prefix, Event::SHAPE].concat())?.as_str()?).ok()?;
    let attributes = event.attributes().filter_map(|(name, value)| Some((without_prefix(name, prefix)?, value)));
    let mut unused = Vec::with_capacity(event.attribute_count());
    unused.extend(attributes.filter(|(name, _)| *name != Event::SHAPE).map(Some));
    let mut restorer =
        Restorer { unused, prefix: String::new(), document: String::with_capacity(event.text().len() * 2) };
    restorer.object(&members)?;
    restorer.unused.iter().all(Option::is_none).then_some(restorer.document)
}

/// The prefix is usually empty. Its pointer then dangles, which makes glibc's `memcmp` very slow on CPUs with AVX-512.
fn without_prefix<'n>(name: &'n str, prefix: &str) -> Option<&'n str> {
    if prefix.is_empty() { Some(name) } else { name.strip_prefix(prefix) }
}

struct Restorer<'e> {
    /// The attributes by position. Each is taken when the shape uses it.
    unused: Vec<Option<(&'e str, ValueRef<'e>)>>,
    /// The start of the names in the current object.
    prefix: String,
    document: String,
}

impl<'e> Restorer<'e> {
    fn object(&mut self, members: &'e [Json]) -> Option<()> {
        let mut keys = HashSet::with_capacity_and_hasher(members.len(), foldhash::fast::RandomState::default());
        self.document.push('{');
        for member in members {
            if !keys.insert(self.member(member)?) {
                return None;
            }
        }
        self.document.push('}');
        Some(())
    }

    /// Writes a member and returns its key.
    fn member(&mut self, member: &'e Json) -> Option<&'e str> {
        match member {
            Json::String(key) => {
                push_key(&mut self.document, key);
                self.document.push_str("null");
                Some(key)
            }
            Json::Array(object) => {
                let (key, members) = object.split_first()?;
                let (key, outer) = (key.as_str()?, self.prefix.len());
                push_key(&mut self.document, key);
                self.prefix.extend([key, "."]);
                self.object(members)?;
                self.prefix.truncate(outer);
                Some(key)
            }
            position => {
                let (name, value) = self.unused.get_mut(usize::try_from(position.as_u64()?).ok()?)?.take()?;
                let key = without_prefix(name, &self.prefix)?;
                let array = key.strip_suffix(Event::ARRAY_SUFFIX);
                push_key(&mut self.document, array.unwrap_or(key));
                match array {
                    Some(_) => self.document.push_str(&array::checked(value.as_str()?)?),
                    None => push_value(&mut self.document, value),
                }
                Some(array.unwrap_or(key))
            }
        }
    }
}

/// Updates the shape for attributes that were added to a document, which become its last members. The first `copied`
/// attributes are those of an event with a valid shape, in order.
pub(crate) fn extend_shape(attributes: &mut [(String, Value)], copied: usize) -> Option<()> {
    let index = attributes.iter().position(|(name, _)| name == Event::SHAPE)?;
    let mut members: Vec<Json> = serde_json::from_str(attributes[index].1.as_ref().as_str()?).ok()?;
    let names: Vec<&str> = attributes.iter().map(|(name, _)| &**name).filter(|name| *name != Event::SHAPE).collect();
    let mut sorted = names.clone();
    sorted.order();
    let positions: Vec<usize> = names.iter().map(|name| sorted.partition_point(|other| other < name)).collect();
    // An added attribute replaces a null member of its name.
    let added = &names[copied - 1..];
    members.retain(|member| member.as_str().is_none_or(|key| !added.contains(&key)));
    members.extend((copied - 1..names.len()).map(Json::from));
    renumber(&mut members, &positions);
    attributes[index].1 = Json::Array(members).to_string().into();
    Some(())
}

fn renumber(members: &mut [Json], positions: &[usize]) {
    for member in members {
        if let Json::Array(object) = member {
            renumber(object, positions);
        } else if let Some(position) = member.as_u64().and_then(|old| positions.get(old as usize)) {
            *member = (*position).into();
        }
    }
}
