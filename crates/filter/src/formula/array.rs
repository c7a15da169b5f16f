//! Arrays in formulas: indexes, quantifiers, and the cache of parsed arrays.
//!
//! An array is the string attribute `name[]`, which holds compact JSON. Each element is flattened into an event of its
//! own, under the name [`ELEMENT`]: `x`, `x.sku`, `x.options[]`. A quantifier's body is a filter over that event.

use super::bounds::{needles, points, spelling};
use super::{Formula, Step};
use crate::json::object_members;
use crate::{Comparison, Conjunction, Event, Filter, FormulaTest, Limit, Test, Value, ValueRef, ValueSet};
use enroute_collections::Order;
use serde_json::value::RawValue;
use std::ops::Range;
use std::sync::Arc;

/// The name of a quantifier's variable in the canonical form.
pub(crate) const ELEMENT: &str = "x";
/// The end of the name of an attribute that holds an array.
pub(crate) const ARRAY_SUFFIX: &str = Event::ARRAY_SUFFIX;
/// Maximum nesting of quantifiers, and maximum number of indexes in one path.
pub(crate) const MAX_ARRAY_DEPTH: usize = 8;

/// Returns the name of the array that an attribute holds: `tags` for `tags[]`.
pub(crate) fn array_name(attribute: &str) -> Option<&str> {
    attribute.strip_suffix(ARRAY_SUFFIX).filter(|name| !name.is_empty() && !name.ends_with(ARRAY_SUFFIX))
}

/// Returns what follows `variable` in the name of the variable itself or of one of its members.
pub(crate) fn after_variable<'a>(attribute: &'a str, variable: &str) -> Option<&'a str> {
    attribute.strip_prefix(variable).filter(|rest| rest.is_empty() || *rest == ARRAY_SUFFIX || rest.starts_with('.'))
}

/// A scalar inside an array, such as `items[1].options[0]`.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) struct Index {
    /// The attribute that holds the outermost array.
    pub(crate) array: Arc<str>,
    /// Each position with the attribute to read from the element there: `(1, "x.options[]"), (0, "x")`.
    pub(crate) path: Vec<(i64, Arc<str>)>,
}

impl Index {
    /// Returns whether the path leads through arrays and ends in a scalar.
    pub(crate) fn is_valid(&self) -> bool {
        let Some(((_, last), inner)) = self.path.split_last() else { return false };
        self.path.len() <= MAX_ARRAY_DEPTH
            && self.path.iter().all(|(_, name)| after_variable(name, ELEMENT).is_some_and(|rest| rest != "."))
            && inner.iter().all(|(_, name)| array_name(name).is_some_and(|name| name != "x."))
            && array_name(&self.array).is_some()
            && !last.ends_with(ARRAY_SUFFIX)
    }

    pub(super) fn evaluate<'a>(&self, mut event: &'a Event, mut cache: &'a mut ArrayCache) -> Option<Value> {
        let mut name = &self.array;
        for (position, next) in &self.path {
            let text = event.get(name)?.as_str()?;
            let elements = cache.elements(event, name, text)?;
            let distance = usize::try_from(position.unsigned_abs()).ok()?;
            let at = if *position < 0 { elements.len().checked_sub(distance)? } else { distance };
            if **next == *ELEMENT {
                // The element is itself the scalar, and needs no flattening.
                let mut value = None;
                with_scalar(&text[elements.get(at)?.range.clone()], |found| value = Some(found.to_value()));
                return value;
            }
            let (element, inner) = elements.get_mut(at)?.open(text)?;
            event = element;
            cache = inner;
            name = next;
        }
        event.get(name).map(ValueRef::to_value)
    }
}

/// Whether some or all elements of an array must match.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) enum Quantity {
    Any,
    All,
}

impl Quantity {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Quantity::Any => "ANY",
            Quantity::All => "ALL",
        }
    }

    /// Returns the other quantity: `NOT ANY(p)` is `ALL(NOT p)`.
    pub(crate) fn dual(self) -> Quantity {
        match self {
            Quantity::Any => Quantity::All,
            Quantity::All => Quantity::Any,
        }
    }
}

/// `ANY` or `ALL`. Its value does not tell FALSE from UNKNOWN, so a test may only require TRUE.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) struct Quantifier {
    pub(crate) quantity: Quantity,
    /// The attribute that holds the array.
    pub(crate) array: Arc<str>,
    pub(crate) body: Filter,
    /// Substrings of which the array's text has at least one if the quantifier is true. Empty if none are known.
    pub(super) needles: Vec<String>,
}

impl Quantifier {
    /// Returns `None` if the quantifier is never true.
    pub(crate) fn new(quantity: Quantity, array: Arc<str>, body: Filter) -> Option<Quantifier> {
        let needles = match quantity {
            Quantity::Any if body.conjunctions().is_empty() => return None,
            Quantity::Any => needles(&body).unwrap_or_default(),
            Quantity::All => Vec::new(),
        };
        Some(Quantifier { quantity, array, body, needles })
    }

    /// Returns the conjunction that requires the quantifier to be true.
    pub(crate) fn into_conjunction(self) -> Option<Conjunction> {
        let formula = Formula::new(vec![Step::Quantifier(Arc::new(self))]).ok()?;
        Conjunction::from_test(FormulaTest::new(formula, &ValueSet::compare(Comparison::Eq, ValueRef::Bool(true)))?)
    }

    /// Returns the value of `value IN array` or `value NOT IN array`, if the quantifier has that form.
    pub(crate) fn member(&self) -> Option<Value> {
        let [conjunction] = self.body.conjunctions() else { return None };
        let ([constraint], []) = (conjunction.constraints(), conjunction.formulas()) else { return None };
        let single = |test: &Test| match test {
            Test::In(set) => points(set).filter(|values| values.len() == 1).map(|values| values[0].to_value()),
            Test::Absent | Test::Present => None,
        };
        match self.quantity {
            _ if **constraint.attribute() != *ELEMENT || constraint.test().has_patterns() => None,
            Quantity::Any => single(constraint.test()),
            Quantity::All => single(&constraint.test().complement()),
        }
    }

    /// Returns whether the body names nothing but the element.
    pub(crate) fn is_valid(&self) -> bool {
        let is_element = |name: &Arc<str>| after_variable(name, ELEMENT).is_some();
        let names_only_element = |conjunction: &Conjunction| {
            let mut formulas = conjunction.formulas().iter().map(FormulaTest::formula);
            conjunction.constraints().iter().all(|constraint| is_element(constraint.attribute()))
                && formulas.all(|formula| formula.attributes().chain(formula.objects()).all(is_element))
        };
        array_name(&self.array).is_some() && self.body.conjunctions().iter().all(names_only_element)
    }

    /// Returns whether a text has one of the needles, or there are none.
    pub(crate) fn has_needle_in(&self, text: &str) -> bool {
        has_needle(&self.needles, text)
    }

    pub(super) fn evaluate(&self, event: &Event, cache: &mut ArrayCache) -> Option<bool> {
        let text = event.get(&self.array)?.as_str()?;
        // This avoids parsing most arrays. It also keeps the index, which looks for the same substrings, in agreement
        // with the evaluation if a publisher has written an array that is not compact JSON.
        if !self.has_needle_in(text) {
            return Some(false);
        }
        let mut elements = cache.elements(event, &self.array, text)?.iter_mut();
        let matches = |element: &mut Element| {
            element.open(text).is_some_and(|(event, cache)| self.body.matches_with(event, cache))
        };
        Some(match self.quantity {
            Quantity::Any => elements.any(matches),
            Quantity::All => elements.all(matches),
        })
    }
}

/// See [`Quantifier::has_needle_in`].
pub(super) fn has_needle(needles: &[String], text: &str) -> bool {
    needles.is_empty() || needles.iter().any(|needle| text.contains(needle.as_str()))
}

impl FormulaTest {
    /// Returns the array's attribute and the value if the test is `value IN array`. Such a test passes exactly if
    /// [`ArrayCache::for_each_scalar`] finds an equal value.
    pub fn membership(&self) -> Option<(&Arc<str>, Value)> {
        let quantifier = self.formula().as_quantifier().filter(|quantifier| quantifier.quantity == Quantity::Any)?;
        Some((&quantifier.array, quantifier.member()?))
    }
}

/// Returns the number of elements of the array in an attribute.
pub(super) fn size(array: &str, event: &Event, cache: &mut ArrayCache) -> Option<usize> {
    Some(cache.elements(event, array, event.get(array)?.as_str()?)?.len())
}

/// The parsed arrays of one event, so that many tests parse each array only once. Pass it to
/// [`Filter::matches_with`] and similar methods.
///
/// The cache allocates only when a test reads an array. It starts afresh when it is used with another event, and keeps
/// the last one alive until then, or until [`ArrayCache::clear`].
#[derive(Clone, Debug, Default)]
pub struct ArrayCache {
    /// Holding the event keeps its address from being reused, so the address identifies it.
    event: Option<Event>,
    /// The elements by attribute, or `None` for a string that is not a JSON array.
    arrays: Vec<(Box<str>, Option<Vec<Element>>)>,
}

impl ArrayCache {
    /// Releases the event and its parsed arrays.
    #[inline]
    pub fn clear(&mut self) {
        if self.event.take().is_some() {
            self.arrays.clear();
        }
    }

    /// Calls `found` with each boolean, number and string that is an element of the array in `attribute`, such as
    /// `tags[]`.
    pub fn for_each_scalar(&mut self, event: &Event, attribute: &str, mut found: impl FnMut(ValueRef<'_>)) {
        let event = &*event.expanded_at(attribute);
        let Some(text) = event.get(attribute).and_then(ValueRef::as_str) else { return };
        for element in self.elements(event, attribute, text).unwrap_or_default() {
            with_scalar(&text[element.range.clone()], &mut found);
        }
    }

    /// Returns each readable element of the array in `attribute` as an event, with its place in the array's text. The
    /// event must be [expanded](Event::expanded). This method is internal to Enroute.
    #[doc(hidden)]
    pub fn flattened<'a>(
        &'a mut self,
        event: &'a Event,
        attribute: &str,
    ) -> impl Iterator<Item = (Range<usize>, &'a Event)> {
        let text = event.get(attribute).and_then(ValueRef::as_str).unwrap_or_default();
        let elements = self.elements(event, attribute, text).unwrap_or_default();
        elements.iter_mut().filter_map(move |element| Some((element.range.clone(), element.open(text)?.0)))
    }

    /// Returns the elements of the array `text`, which is the value of the event's `attribute`.
    pub(super) fn elements(&mut self, event: &Event, attribute: &str, text: &str) -> Option<&mut [Element]> {
        if !self.event.as_ref().is_some_and(|known| std::ptr::eq(&known.as_bytes()[..], &event.as_bytes()[..])) {
            self.arrays.clear();
            self.event = Some(event.clone());
        }
        let at = self.arrays.iter().position(|(name, _)| **name == *attribute).unwrap_or_else(|| {
            self.arrays.push((attribute.into(), split(text)));
            self.arrays.len() - 1
        });
        self.arrays[at].1.as_deref_mut()
    }
}

/// One element of an array.
#[derive(Clone, Debug)]
pub(super) struct Element {
    /// The element's place in the array's text.
    range: Range<usize>,
    /// Set when a test first reads the element.
    flattened: Option<Flattened>,
}

#[derive(Clone, Debug)]
struct Flattened {
    /// `None` if the element gives no valid event.
    event: Option<Event>,
    cache: ArrayCache,
}

impl Element {
    /// Returns the length of the element's text.
    pub(super) fn len(&self) -> usize {
        self.range.len()
    }

    /// Returns the element as an event, with the cache of its own arrays.
    pub(super) fn open(&mut self, array: &str) -> Option<(&Event, &mut ArrayCache)> {
        let flatten = || Flattened { event: element_event(&array[self.range.clone()]), cache: ArrayCache::default() };
        let Flattened { event, cache } = self.flattened.get_or_insert_with(flatten);
        Some((event.as_ref()?, cache))
    }
}

/// Like [`ArrayCache::for_each_scalar`], for the text of an array.
pub(crate) fn for_each_element(array: &str, mut found: impl FnMut(ValueRef<'_>)) {
    for element in serde_json::from_str::<Vec<&RawValue>>(array).unwrap_or_default() {
        with_scalar(element.get(), &mut found);
    }
}

fn split(array: &str) -> Option<Vec<Element>> {
    let elements: Vec<&RawValue> = serde_json::from_str(array).ok()?;
    let locate = |element: &RawValue| {
        let start = element.get().as_ptr().addr() - array.as_ptr().addr();
        Element { range: start..start + element.get().len(), flattened: None }
    };
    Some(elements.into_iter().map(locate).collect())
}

fn element_event(json: &str) -> Option<Event> {
    let mut leaves = Vec::new();
    flatten(ELEMENT.to_owned(), json, 0, &mut leaves)?;
    let mut attributes: Vec<_> = leaves.iter().map(|(name, value)| (name.as_str(), value.as_ref())).collect();
    Event::oversized(&mut attributes)
}

/// Collects the attributes of a syntactically valid JSON value. Returns `None` if it is nested too deeply.
fn flatten(mut name: String, json: &str, depth: usize, leaves: &mut Vec<(String, Value)>) -> Option<()> {
    if json.starts_with('[') {
        name.push_str(ARRAY_SUFFIX);
    }
    // No filter can spell such a name.
    if name.len() > Limit::AttributeName.default_maximum() {
        return Some(());
    }
    match json.as_bytes().first()? {
        b'{' if depth == Limit::Nesting.default_maximum() => return None,
        b'{' => {
            let mut members = object_members(json)?;
            members.retain(|(key, _)| !key.ends_with(ARRAY_SUFFIX));
            members.order_by(|a, b| a.0.cmp(&b.0));
            for same_key in members.chunk_by(|a, b| a.0 == b.0) {
                let name = [&name, ".", &same_key[0].0].concat();
                let member = same_key[0].1.get();
                // Parsers disagree about which value of a repeated key counts.
                if same_key[1..].iter().all(|(_, other)| other.get() == member) {
                    flatten(name, member, depth + 1, leaves)?;
                } else {
                    leaves.push(unreadable(name));
                }
            }
        }
        b'[' => leaves.push((name, Value::String(json.to_owned()))),
        b'n' => {}
        _ => {
            let mut scalar = None;
            with_scalar(json, |value| scalar = Some(value.to_value()));
            leaves.push(if let Some(value) = scalar { (name, value) } else { unreadable(name) });
        }
    }
    Some(())
}

/// Represents a member that has no single readable value as an invalid array. Filters then treat the member as absent,
/// while rights, which do not count an array as absent, fail closed.
fn unreadable(name: String) -> (String, Value) {
    (name + ARRAY_SUFFIX, Value::String(String::new()))
}

/// Calls `found` if a syntactically valid JSON value is a boolean, a number or a string.
///
/// Brokers find values by their [`spelling`]. A value that is written differently, such as `4.2e1`, is therefore
/// skipped, so that a filter gives the same result wherever it is evaluated.
pub(crate) fn with_scalar(json: &str, found: impl FnOnce(ValueRef<'_>)) {
    let unescaped: String;
    let value = match json.as_bytes().first() {
        Some(b't') => return found(ValueRef::Bool(true)),
        Some(b'f') => return found(ValueRef::Bool(false)),
        Some(b'n' | b'[' | b'{') | None => return,
        Some(b'"') if !json.contains('\\') => return found(ValueRef::String(&json[1..json.len() - 1])),
        Some(b'"') => {
            let Ok(string) = serde_json::from_str(json) else { return };
            unescaped = string;
            ValueRef::String(&unescaped)
        }
        Some(_) if let Ok(int) = json.parse() => return found(ValueRef::Int(int)),
        Some(_) => match json.parse::<f64>() {
            Ok(float) if float.is_finite() => ValueRef::Float(float),
            _ => return,
        },
    };
    if spelling(value).is_none_or(|spelling| json.starts_with(&spelling)) {
        found(value);
    }
}
