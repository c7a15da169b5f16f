//! Reads a pattern into a tree in which each field appears once per alternative.
//!
//! EventBridge requires all conditions below an array to hold for the same element, even if the pattern spells them
//! apart: as `"a.b"` and `"a.c"`, or inside and outside `$or`. Such conditions are therefore merged under one field. If
//! a pattern gives the values of a field twice, the later ones replace the earlier ones, as they do in EventBridge.

use super::EventBridgeError;
use super::json::Json;
use super::operators::{Values, expected};
use crate::{Event, Limit};
use std::rc::Rc;

/// The most parts that reading may create. Merging copies parts, and a filter has room for far fewer.
const MAX_PARTS: usize = 4_000;

/// A condition on a JSON value. A list of parts is their conjunction.
#[derive(Clone, Debug)]
pub(super) enum Part {
    /// The value itself is one of these.
    Values(Rc<Values>),
    /// The member with this key, which has no dots, satisfies all the parts.
    Field(Rc<str>, Vec<Part>),
    /// One of the alternatives holds.
    Or(Vec<Vec<Part>>),
}

impl Part {
    /// Returns whether both parts constrain the same member, or both the value itself.
    fn overlaps(&self, other: &Part) -> bool {
        match (self, other) {
            (Part::Or(alternatives), other) | (other, Part::Or(alternatives)) => {
                alternatives.iter().flatten().any(|part| part.overlaps(other))
            }
            (Part::Field(key, _), Part::Field(other, _)) => key == other,
            (Part::Values(_), Part::Values(_)) => true,
            (Part::Values(_), Part::Field(..)) | (Part::Field(..), Part::Values(_)) => false,
        }
    }

    fn size(&self) -> usize {
        1 + match self {
            Part::Values(_) => 0,
            Part::Field(_, parts) => parts.iter().map(Part::size).sum::<usize>(),
            Part::Or(alternatives) => alternatives.iter().flatten().map(Part::size).sum(),
        }
    }
}

/// Returns whether the pattern has a field at this dotted path.
pub(super) fn has_path(parts: &[Part], path: &str) -> bool {
    parts.iter().any(|part| match (part, path.split_once('.')) {
        (Part::Values(_), _) => false,
        (Part::Field(key, _), None) => **key == *path,
        (Part::Field(key, parts), Some((first, rest))) => **key == *first && has_path(parts, rest),
        (Part::Or(alternatives), _) => alternatives.iter().any(|parts| has_path(parts, path)),
    })
}

/// Returns the dotted paths of the fields that [miss a `null`](Values::misses_null), with repetitions.
pub(super) fn paths_missing_null(parts: &[Part], path: &str) -> Vec<String> {
    let of_part = |part: &Part| match part {
        Part::Values(values) => Vec::from_iter(values.misses_null().then(|| path.to_owned())),
        Part::Field(key, parts) if path.is_empty() => paths_missing_null(parts, key),
        Part::Field(key, parts) => paths_missing_null(parts, &format!("{path}.{key}")),
        Part::Or(alternatives) => alternatives.iter().flat_map(|parts| paths_missing_null(parts, path)).collect(),
    };
    parts.iter().flat_map(of_part).collect()
}

pub(super) fn read(text: &str) -> Result<Vec<Part>, EventBridgeError> {
    let text = text.strip_prefix('\u{feff}').unwrap_or(text);
    let json =
        serde_json::from_str(text).map_err(|error| EventBridgeError::new("", format!("invalid JSON: {error}")))?;
    Reader { created: 0 }.object(&json, "", None)
}

struct Reader {
    /// The number of parts created so far.
    created: usize,
}

impl Reader {
    /// Reads an object of fields. `path` is its place in the pattern, and `name` is its dotted name in an event.
    fn object(&mut self, json: &Json, path: &str, name: Option<&str>) -> Result<Vec<Part>, EventBridgeError> {
        let members = match json {
            Json::Object(members) if !members.is_empty() => members,
            _ => return Err(expected(r#"an object with fields, such as {"source": ["aws.ec2"]}"#, json, path)),
        };
        let mut parts = Vec::new();
        for (key, value) in members {
            let inner = if path.is_empty() { key.clone() } else { format!("{path}.{key}") };
            let part = match key.as_str() {
                "$or" => self.alternatives(value, &inner, name)?,
                _ => self.field(key, value, &inner, name)?,
            };
            self.merge(&mut parts, part)?;
        }
        Ok(parts)
    }

    fn alternatives(&mut self, json: &Json, path: &str, name: Option<&str>) -> Result<Part, EventBridgeError> {
        let Json::Array(elements) = json else { return Err(expected("an array of patterns", json, path)) };
        if elements.len() < 2 {
            return Err(EventBridgeError::new(path, format!("expected at least 2 patterns, found {}", elements.len())));
        }
        let read = |(index, element)| self.object(element, &format!("{path}[{index}]"), name);
        Ok(Part::Or(elements.iter().enumerate().map(read).collect::<Result<_, _>>()?))
    }

    fn field(&mut self, key: &str, json: &Json, path: &str, parent: Option<&str>) -> Result<Part, EventBridgeError> {
        let name = parent.map_or_else(|| key.to_owned(), |parent| format!("{parent}.{key}"));
        check_name(&name, path)?;
        self.count(2 + key.matches('.').count())?;
        let mut parts = match json {
            Json::Object(_) => self.object(json, path, Some(&name))?,
            Json::Array(_) if name.is_empty() => {
                return Err(EventBridgeError::new(path, "filters cannot test a field with an empty name"));
            }
            Json::Array(elements) if !elements.is_empty() => vec![Part::Values(Rc::new(Values::read(elements, path)?))],
            _ => return Err(expected(r#"an array of values, such as ["a"], or an object"#, json, path)),
        };
        let mut segments = key.split('.');
        let first = segments.next().unwrap_or_default();
        for segment in segments.rev() {
            parts = vec![Part::Field(segment.into(), parts)];
        }
        Ok(Part::Field(first.into(), parts))
    }

    /// Adds a later part to a conjunction, in which no two parts overlap.
    fn merge(&mut self, parts: &mut Vec<Part>, later: Part) -> Result<(), EventBridgeError> {
        if let Part::Or(alternatives) = &later {
            let shared: Vec<Part> = parts.extract_if(.., |part| part.overlaps(&later)).collect();
            if shared.is_empty() {
                parts.push(later);
                return Ok(());
            }
            let mut merged = Vec::new();
            for alternative in alternatives {
                self.count(shared.iter().map(Part::size).sum())?;
                let mut both = shared.clone();
                self.merge_all(&mut both, alternative.clone())?;
                merged.push(both);
            }
            parts.push(Part::Or(merged));
            return Ok(());
        }
        let Some(earlier) = parts.iter_mut().find(|part| part.overlaps(&later)) else {
            parts.push(later);
            return Ok(());
        };
        match (earlier, later) {
            (Part::Field(_, earlier), Part::Field(_, later)) => self.merge_all(earlier, later)?,
            (Part::Or(alternatives), later) => {
                for alternative in alternatives {
                    self.count(later.size())?;
                    self.merge(alternative, later.clone())?;
                }
            }
            (earlier, later) => *earlier = later,
        }
        Ok(())
    }

    fn merge_all(&mut self, parts: &mut Vec<Part>, later: Vec<Part>) -> Result<(), EventBridgeError> {
        later.into_iter().try_for_each(|part| self.merge(parts, part))
    }

    fn count(&mut self, parts: usize) -> Result<(), EventBridgeError> {
        self.created += parts;
        if self.created > MAX_PARTS {
            return Err(EventBridgeError::too_large("it has too many fields or combinations of $or"));
        }
        Ok(())
    }
}

/// Checks that an event can have an attribute or an array of this name.
fn check_name(name: &str, path: &str) -> Result<(), EventBridgeError> {
    let max_bytes = Limit::AttributeName.default_maximum();
    let max_depth = Limit::Nesting.default_maximum();
    let message = if name.len() > max_bytes {
        format!("the field's dotted name is longer than {max_bytes} bytes")
    } else if name.split('.').count() > max_depth {
        format!("the field is nested more than {max_depth} levels deep")
    } else if name.split('.').any(|key| key.ends_with(Event::ARRAY_SUFFIX)) {
        "filters cannot test a key that ends in []".to_owned()
    } else {
        return Ok(());
    };
    // The path contains the name, which may be as long as the whole pattern.
    Err(EventBridgeError::new(&path.chars().take(max_bytes).collect::<String>(), message))
}
