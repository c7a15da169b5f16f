//! Draws a shape of filter, and generates its filters and events.
//!
//! The first test of a shape is selective: each group of filters has its own values, threshold or combination of values.
//! The other tests draw from a few common values, so many events pass them. Events are made for the first filters only,
//! which keeps their matches the same however many filters follow.

use super::kinds::{KINDS, Kind, Role, SELECTIVE_KINDS};
use crate::Failure;
use crate::random::Random;
use enroute_filter::{Event, Filter};
use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;

/// The number of filters that the events are made for.
pub(super) const FEW: usize = 100;
/// Selective values follow the common ones.
const FIRST_SELECTIVE: usize = 10_000;
/// Earlier events have selective values from one of these ranges, which lie below and above those of all later ones.
pub(super) const LOW_VALUES: Range<usize> = 1_000..2_000;
pub(super) const HIGH_VALUES: Range<usize> = 1 << 30..1 << 31;
/// An event has up to this many attributes for each test.
const MAX_EVENT_ATTRIBUTES: usize = 8;

/// The values of an event, by the place of their test and the number of their attribute.
type Values = BTreeMap<(usize, usize), usize>;

pub(super) struct Shape {
    seed: u64,
    parts: Vec<Part>,
    /// The number of attributes from which each test chooses one.
    attributes: usize,
    /// The number of filters that have the same selective test, as those of one tenant do.
    group: usize,
}

struct Part {
    kind: &'static Kind,
    items: usize,
    /// The number of common values.
    values: usize,
    /// Orders the names of the attributes, so that the selective one does not always come first.
    letter: char,
}

impl Shape {
    /// `role` is that of the selective test.
    pub(super) fn draw(seed: u64, number: usize, role: Role) -> Shape {
        let random = &mut Random::new(seed, number as u64);
        let selective: Vec<&Kind> = KINDS.iter().chain(SELECTIVE_KINDS).filter(|kind| kind.role == role).collect();
        let count = random.between(2, 4);
        let long = random.below(count);
        let part = |place: usize| {
            let kind = match place {
                0 if random.chance(0.2) => selective[0],
                0 => *random.pick(&selective),
                _ => random.pick(KINDS),
            };
            let lengths: &[usize] = if place == long { &[1, 2, 3, 5, 8, 16, 17, 20, 40, 130, 500] } else { &[1, 1, 2] };
            let (items, values) = (kind.max_items.min(*random.pick(lengths)), *random.pick(&[1, 3, 20]));
            Part { kind, items, values, letter: *random.pick(&['a', 'm', 'z']) }
        };
        let parts = (0..count).map(part).collect();
        let (attributes, group) = ((random.pick(&[1, 1, 24, 72, 300]) / count).max(1), *random.pick(&[1, 10]));
        Shape { seed: random.next_u64(), parts, attributes, group }
    }

    fn name(&self, place: usize, attribute: usize) -> String {
        format!("{}{place}_{attribute}", self.parts[place].letter)
    }

    /// Returns the attribute and the numbers of one test of a filter.
    fn operands(&self, filter: usize, place: usize) -> (usize, Vec<usize>) {
        let Part { kind, items, values, .. } = self.parts[place];
        let owner = if place == 0 { filter / self.group } else { filter };
        let random = &mut Random::new(self.seed, (4 * owner + place) as u64);
        let attribute = random.below(self.attributes);
        let number = |item: usize| match (place, item) {
            (0, _) => FIRST_SELECTIVE + owner * items + item,
            (_, 0) if kind.role != Role::Exception => 1 + random.below(values),
            _ => random.between(values + 1, FIRST_SELECTIVE - 1),
        };
        (attribute, (0..items).map(number).collect())
    }

    pub(super) fn text(&self, filter: usize) -> String {
        let test = |(place, part): (usize, &Part)| {
            let (attribute, numbers) = self.operands(filter, place);
            part.kind.test(&self.name(place, attribute), numbers.into_iter())
        };
        Vec::from_iter(self.parts.iter().enumerate().map(test)).join(" AND ")
    }

    pub(super) fn filters(&self, count: usize) -> Result<Vec<Filter>, Failure> {
        (0..count).map(|number| Ok(Filter::parse(&self.text(number))?)).collect()
    }

    /// The selective test of each of the first filters passes 0.8 % of the events, or more if it is a threshold. Some
    /// of those fail its last test.
    pub(super) fn event(&self, number: usize) -> Result<Event, Failure> {
        self.document(self.values(number))
    }

    /// Like [`Shape::event`], but with the attributes of the selective test drawn from `selective`.
    pub(super) fn earlier_event(&self, number: usize, selective: Range<usize>) -> Result<Event, Failure> {
        let random = &mut Random::new(self.seed.rotate_left(32), number as u64);
        let mut values = self.values(number);
        for (_, value) in values.range_mut(..(1, 0)) {
            *value = selective.start + random.below(selective.len());
        }
        self.document(values)
    }

    fn values(&self, number: usize) -> Values {
        let random = &mut Random::new(!self.seed, number as u64);
        let (filter, mut members) = (random.below(FEW), BTreeMap::new());
        let is_aimed = number % 25 < 20 / self.group;
        for (place, Part { kind, values, .. }) in self.parts.iter().enumerate() {
            let common = |random: &mut Random| {
                if place == 0 { FIRST_SELECTIVE - 1 - random.below(1_000) } else { 1 + random.below(*values) }
            };
            for _ in 0..MAX_EVENT_ATTRIBUTES {
                members.insert((place, random.below(self.attributes)), common(random));
            }
            let (attribute, numbers) = self.operands(filter, place);
            let fails = place + 1 == self.parts.len() && number % 25 % 4 == 1;
            let value = match (place, kind.role == Role::Exception, fails) {
                (0, ..) if is_aimed => *random.pick(&numbers),
                (0, ..) | (_, true, false) => common(random),
                (_, false, true) => FIRST_SELECTIVE,
                (_, false, false) | (_, true, true) => numbers[0],
            };
            members.insert((place, attribute), value);
        }
        members
    }

    fn document(&self, values: Values) -> Result<Event, Failure> {
        let json =
            values.into_iter().map(|((place, at), value)| self.parts[place].kind.members(&self.name(place, at), value));
        Ok(Event::from_document(&format!("{{{}}}", Vec::from_iter(json).join(",")))?)
    }
}

impl fmt::Display for Shape {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let parts = Vec::from_iter(self.parts.iter().map(|it| format!("{} {}", it.kind.name, it.items))).join(", ");
        write!(f, "{parts}; {} attributes; groups of {}", self.attributes * self.parts.len(), self.group)
    }
}
