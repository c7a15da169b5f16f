//! Events and filters for simulations. Random ones use a small domain, so that filters often match and cover each
//! other.

use super::expressions;
use crate::{Random, ScenarioError};
use enroute_filter::{Event, Filter, JsonError, JsonReader};
use rand::RngExt;
use serde::{Deserialize, Serialize};
use std::num::{NonZeroU8, NonZeroU16};

/// The domain of random events and filters.
///
/// The attributes are integers, strings and multiples of 0.5, in rotation. With 3 attributes and 4 values, `a` ranges
/// from 0 to 3, `b` from 'p' to 's', and `c` from 0 to 3. That gives about 6,000 conjunctions. The widest are drawn
/// early, so about a dozen roots cover a hundred or any larger number of them, and an event matches many. With 20
/// attributes, there are about 50 roots per hundred and 120 per thousand. More values alone change little, because each
/// constraint then also covers more.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Domain {
    /// The number of attributes. An event has three quarters of them, and a filter usually one to three. Advertisements
    /// use the first three.
    pub attributes: NonZeroU8,
    /// The number of integers, from 0, or of strings that an attribute can have.
    pub values: NonZeroU16,
}

impl Default for Domain {
    fn default() -> Domain {
        Domain { attributes: NonZeroU8::MIN.saturating_add(2), values: NonZeroU16::MIN.saturating_add(3) }
    }
}

/// A generator of random events and filters.
#[derive(Debug)]
pub struct Traffic {
    random: Random,
    attributes: Vec<Attribute>,
    /// The number of values per attribute.
    values: u16,
    /// Decides which comparisons are written as expressions. It is a separate stream, so that a seed draws equivalent
    /// filters and events with and without it.
    expressions: Option<Random>,
}

#[derive(Debug)]
struct Attribute {
    name: String,
    kind: Kind,
}

#[derive(Clone, Copy, Debug)]
enum Kind {
    Integer,
    String,
    Halves,
}

/// The digits of string values. All strings have as many digits as the largest one needs.
const LETTERS: [char; 4] = ['p', 'q', 'r', 's'];

impl Traffic {
    /// Creates a generator over the default domain.
    pub fn new(random: Random) -> Traffic {
        Traffic::over(Domain::default(), random)
    }

    /// Creates a generator over a given domain.
    pub fn over(domain: Domain, random: Random) -> Traffic {
        let attribute = |(place, kind): (u8, Kind)| {
            let letter = char::from(b'a' + place % 26);
            let name = if place < 26 { letter.to_string() } else { format!("{letter}{}", place / 26) };
            Attribute { name, kind }
        };
        let kinds = [Kind::Integer, Kind::String, Kind::Halves].into_iter().cycle();
        let attributes = (0..domain.attributes.get()).zip(kinds).map(attribute).collect();
        Traffic { random, attributes, values: domain.values.get(), expressions: None }
    }

    /// Makes the generator write half of its comparisons as equivalent [expressions], and give its events the arrays
    /// that those read. `None` turns that off.
    pub(crate) fn with_expressions(self, expressions: Option<Random>) -> Traffic {
        Traffic { expressions, ..self }
    }

    /// Draws an event. Each attribute is present with a probability of 3/4.
    pub fn event(&mut self) -> Event {
        let mut event = Event::builder();
        for place in 0..self.attributes.len() {
            if self.chance(3, 4) {
                let Traffic { random, attributes, values, .. } = self;
                let Attribute { name, kind } = &attributes[place];
                event = match kind {
                    Kind::Integer => event.attribute(name, random.random_range(0..i64::from(*values))),
                    Kind::String => event.attribute(name, string(random, *values).as_str()),
                    Kind::Halves => {
                        event.attribute(name, f64::from(random.random_range(0..2 * i32::from(*values) - 1)) / 2.0)
                    }
                };
            }
        }
        let event = event.build().expect("so few short attributes are within all limits");
        if self.expressions.is_some() { expressions::with_arrays(&event) } else { event }
    }

    /// Draws a filter with one to three constraints, or sometimes two such conjunctions.
    pub fn filter(&mut self) -> Filter {
        let mut text = self.conjunction();
        if self.chance(1, 5) {
            text = format!("{text} OR {}", self.conjunction());
        }
        Filter::parse(&text).expect("made from the grammar")
    }

    /// Draws a wide filter, as a publisher would advertise.
    pub fn broad_filter(&mut self) -> Filter {
        let text = match self.random.random_range(0..4) {
            0 => format!("a <= {}", self.random.random_range(1..i32::from(self.values).max(2))),
            1 => format!("b >= '{}'", string(&mut self.random, self.values)),
            2 => format!("c < {}", self.random.random_range(1..i32::from(self.values).max(2))),
            _ => format!("a IS NULL OR a >= {}", self.random.random_range(0..i32::from(self.values - 1).max(1))),
        };
        Filter::parse(&text).expect("made from the grammar")
    }

    fn conjunction(&mut self) -> String {
        let constraints = self.random.random_range(1..=3);
        let mut parts = Vec::new();
        let attributes = self.attributes.len();
        for place in 0..attributes {
            if self.random.random_range(0..attributes as i32) < constraints {
                parts.push(self.constraint(place));
            }
        }
        if parts.is_empty() {
            // The default domain uses the first attribute without a draw, so that existing seeds keep their filters.
            let place = if attributes <= 3 { 0 } else { self.random.random_range(0..attributes) };
            parts.push(self.constraint(place));
        }
        parts.join(" AND ")
    }

    fn constraint(&mut self, place: usize) -> String {
        let Traffic { random, attributes, values, .. } = self;
        let Attribute { name: attribute, kind } = &attributes[place];
        let value = match kind {
            Kind::String => format!("'{}'", string(random, *values)),
            Kind::Integer | Kind::Halves => random.random_range(0..i32::from(*values)).to_string(),
        };
        let operator = match random.random_range(0..8) {
            0 | 1 => "=",
            2 | 3 => ">=",
            4 | 5 => "<=",
            6 => "<>",
            _ => return format!("{attribute} IS NULL"),
        };
        if let Some(random) = &mut self.expressions
            && random.random_bool(0.5)
        {
            return expressions::equivalent(attribute, operator, &value, random);
        }
        format!("{attribute} {operator} {value}")
    }

    fn chance(&mut self, numerator: u32, denominator: u32) -> bool {
        self.random.random_ratio(numerator, denominator)
    }
}

/// Draws one of `values` strings, which sort like their numbers.
fn string(random: &mut Random, values: u16) -> String {
    let number = random.random_range(0..usize::from(values));
    let digits = usize::from(values - 1).checked_ilog(LETTERS.len()).unwrap_or(0);
    (0..=digits).rev().map(|digit| LETTERS[number / LETTERS.len().pow(digit) % LETTERS.len()]).collect()
}

/// Reads an event from a line of JSON.
///
/// # Errors
/// If the line is not a valid event.
pub fn read_event(line: &str) -> Result<Event, ScenarioError> {
    event_or_document(line).map_err(|error| ScenarioError::Event(error.to_string()))
}

/// A record whose scalars do not fit in attributes is read as a document.
pub(super) fn event_or_document(line: &str) -> Result<Event, JsonError> {
    match JsonReader::default().read(line) {
        Err(JsonError::Limit(_) | JsonError::IntegerOutOfRange { .. }) => Event::from_document(line),
        read => read,
    }
}

/// Reads a filter.
///
/// # Errors
/// If the text is not a valid filter. The message shows the position.
pub fn read_filter(text: &str) -> Result<Filter, ScenarioError> {
    Filter::parse(text).map_err(|error| ScenarioError::Filter(error.render(text)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::seeded;
    use enroute_covering::Forest;
    use std::collections::BTreeSet;

    fn domain(attributes: u8, values: u16) -> Domain {
        let [attributes, values] = [attributes.into(), values].map(|number| NonZeroU16::new(number).expect("not 0"));
        Domain { attributes: attributes.try_into().expect("few"), values }
    }

    /// The number of roots that cover 300 random conjunctions.
    fn roots(domain: Domain) -> usize {
        let mut traffic = Traffic::over(domain, seeded(1, "roots"));
        let mut forest = Forest::new();
        for conjunction in (0..).flat_map(|_| traffic.filter().conjunctions().to_vec()).take(300) {
            forest.insert(1, &conjunction);
        }
        forest.root_count()
    }

    #[test]
    fn few_roots_cover_many_filters_unless_the_domain_is_wide() {
        let [narrow, wide] = [Domain::default(), domain(20, 1_000)].map(roots);
        assert!(narrow < 20 && wide > 50, "{narrow} and {wide} roots");
    }

    #[test]
    fn expressions_change_neither_the_draws_nor_the_matches() {
        let mut plain = Traffic::new(seeded(1, "traffic"));
        let mut rewritten = Traffic::new(seeded(1, "traffic")).with_expressions(Some(seeded(1, "expressions")));
        let events: Vec<_> = (0..60).map(|_| (plain.event(), rewritten.event())).collect();
        let mut encodings = BTreeSet::new();
        for _ in 0..300 {
            let (filter, equivalent) = (plain.filter(), rewritten.filter());
            encodings.insert(equivalent.encoding());
            for (event, with_arrays) in &events {
                let with_arrays = read_event(&with_arrays.to_json()).expect("an event");
                assert_eq!(filter.matches(event), equivalent.matches(&with_arrays), "{filter} and {equivalent}");
            }
        }
        assert_eq!(encodings, [1, 2, 3].into());
    }

    #[test]
    fn any_domain_gives_events_and_filters_over_all_of_it() {
        for (attributes, values) in [(1, 1), (2, 3), (3, 4), (3, 5), (60, 70), (255, u16::MAX)] {
            let mut traffic = Traffic::over(domain(attributes, values), seeded(1, "any"));
            let (mut names, mut strings) = (BTreeSet::new(), BTreeSet::new());
            for _ in 0..500 {
                let event = traffic.event();
                names.extend(event.attributes().map(|(name, _)| name.to_owned()));
                strings.insert(string(&mut traffic.random, values));
                traffic.filter();
                traffic.broad_filter();
            }
            assert_eq!(names.len(), usize::from(attributes));
            assert!(strings.len() == usize::from(values) || values > 70, "{strings:?}");
            assert!(strings.iter().map(String::len).collect::<BTreeSet<_>>().len() == 1, "{strings:?}");
        }
    }
}
