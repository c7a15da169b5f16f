//! Derives delays, capacities and loss rates from link attributes, and notes every attribute that it cannot use.

use super::Import;
use super::columns::{Fit, Quantity};
use super::parsed::{Parsed, first, number, some_of};
use enroute_input::files::Decimal;
use std::collections::BTreeMap;

/// The delay of one kilometre of fibre, in microseconds.
pub(super) const FIBRE_US_PER_KM: f64 = 4.9;

/// The longest distance on Earth, in kilometres.
const MAX_DISTANCE_KM: f64 = 20_040.0;

/// The highest loss rate and the highest capacity that a scenario accepts.
const MAX_LOSS: f64 = 0.5;
const MAX_RATE: f64 = 9e15;

/// From this size, a capacity without a unit can only be in bits per second.
const MIN_BARE_RATE: f64 = 1e6;

/// The known properties of a link.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) struct Properties {
    /// In microseconds.
    pub(super) delay: Option<f64>,
    /// In bytes per second.
    pub(super) bandwidth: Option<f64>,
    pub(super) loss: Option<f64>,
}

impl Properties {
    pub(super) fn best(self, other: Properties) -> Properties {
        self.merge(other, [f64::min, f64::max])
    }

    pub(super) fn worst(self, other: Properties) -> Properties {
        self.merge(other, [f64::max, f64::min])
    }

    fn merge(self, other: Properties, [of_costs, of_rates]: [fn(f64, f64) -> f64; 2]) -> Properties {
        Properties {
            delay: self.delay.into_iter().chain(other.delay).reduce(of_costs),
            bandwidth: self.bandwidth.into_iter().chain(other.bandwidth).reduce(of_rates),
            loss: self.loss.into_iter().chain(other.loss).reduce(of_costs),
        }
    }
}

/// One attribute of all links.
struct Column<'a> {
    heading: &'a str,
    quantity: Quantity,
    fit: Fit,
    is_directional: bool,
    /// The size of the unit in its heading.
    unit: Option<f64>,
    /// The cells that have a value, with the indices of their links.
    cells: Vec<(usize, &'a str)>,
}

/// The stated properties of each link.
pub(super) fn properties(parsed: &mut Parsed, import: &Import) -> Vec<Properties> {
    for link in &mut parsed.links {
        keep_one_speed(&mut link.attributes);
    }
    let (columns, mut unused) = columns(parsed, import);
    let (decimal, mut notes) = (decimal(&columns), Vec::new());
    let mut links = vec![Properties::default(); parsed.links.len()];
    // Lengths come last, because they only replace missing delays.
    for quantities in
        [&[Quantity::Delay, Quantity::RoundTrip][..], &[Quantity::Rate], &[Quantity::Loss], &[Quantity::Length]]
    {
        let mut used: Vec<&Column<'_>> = Vec::new();
        for column in columns.iter().filter(|column| quantities.contains(&column.quantity)) {
            let fits = used.first().is_none_or(|best| best.fit == column.fit);
            if fits && column.apply(column.values(decimal, parsed, &mut notes), &mut links) {
                used.push(column);
            } else {
                unused.push(format!("{:?}", column.heading));
            }
        }
        if used.len() > 1 && used.iter().any(|column| column.is_directional) {
            let headings = Vec::from_iter(used.iter().map(|column| format!("{:?}", column.heading))).join(", ");
            notes.push(format!("a link is the same in both directions, so it gets the worst of {headings}"));
        }
    }
    if !unused.is_empty() {
        let what = if parsed.headings.is_empty() { "link attributes" } else { "columns" };
        notes.push(format!("these {what} are not used: {}", unused.join(", ")));
    }
    parsed.notes.extend(notes);
    links
}

/// The Topology Zoo states a speed in up to three ways. This keeps the most exact one.
fn keep_one_speed(attributes: &mut BTreeMap<String, String>) {
    let said = |name: &str| first(attributes, &[name]);
    let raw = said("linkspeedraw").and_then(number).filter(|&bits| bits >= 8.0).map(|bits| format!("{bits} bit/s"));
    if let Some(speed) = raw.or_else(|| Some(format!("{} {}", said("linkspeed")?, said("linkspeedunits")?))) {
        attributes.retain(|name, _| !name.starts_with("linkspeed") && name != "linklabel");
        attributes.insert("linkspeed".into(), speed);
    }
}

/// The recognised columns, in order of preference, and the headings of the others.
fn columns<'a>(parsed: &'a Parsed, import: &Import) -> (Vec<Column<'a>>, Vec<String>) {
    let mut cells: BTreeMap<&String, Vec<_>> = parsed.headings.keys().map(|name| (name, Vec::new())).collect();
    for (index, link) in parsed.links.iter().enumerate() {
        for name in link.attributes.keys() {
            cells.entry(name).or_default().extend(first(&link.attributes, &[name]).map(|cell| (index, cell)));
        }
    }
    let (mut columns, mut unused) = (Vec::new(), Vec::new());
    for (name, cells) in cells {
        let heading = parsed.headings.get(name).unwrap_or(name);
        let Some(quantity) = Quantity::of(heading) else {
            unused.push(format!("{heading:?}"));
            continue;
        };
        let given = || quantity.unit(import.unit.as_deref().filter(|_| quantity == Quantity::Rate)?);
        let unit = quantity.unit_in(heading, !parsed.headings.is_empty()).or_else(given);
        let (fit, is_directional) = quantity.fit(heading);
        columns.push(Column { heading, quantity, fit, is_directional, unit, cells });
    }
    columns.sort_by_key(|column| (column.fit, column.is_directional, column.quantity == Quantity::RoundTrip));
    (columns, unused)
}

/// Splits a cell into its number and its unit.
fn split(cell: &str) -> (&str, &str) {
    let cell = cell.trim_start_matches(['<', '>', '~', '=', '+', ' ']);
    let (number, unit) = cell.split_at(cell.rfind(|letter: char| letter.is_ascii_digit()).map_or(0, |last| last + 1));
    (number, unit.trim_start_matches('.').trim())
}

/// The decimal separator, if a number shows it.
fn decimal(columns: &[Column<'_>]) -> Option<Decimal> {
    columns.iter().flat_map(|column| &column.cells).find_map(|(_, cell)| {
        match [Decimal::Point, Decimal::Comma].map(|decimal| decimal.parse(split(cell).0)) {
            [Some(_), None] => Some(Decimal::Point),
            [None, Some(_)] => Some(Decimal::Comma),
            _ => None,
        }
    })
}

impl Column<'_> {
    /// Gives the links their values, and returns whether any was used. Only a direction can worsen a known value.
    fn apply(&self, values: Vec<(usize, f64)>, links: &mut [Properties]) -> bool {
        let (none, mut is_used) = (Properties::default(), false);
        for (link, value) in values {
            let link = &mut links[link];
            let (known, stated) = match self.quantity {
                Quantity::Length => (link.delay, Properties { delay: Some(value * FIBRE_US_PER_KM), ..none }),
                Quantity::Delay => (link.delay, Properties { delay: Some(value), ..none }),
                Quantity::RoundTrip => (link.delay, Properties { delay: Some(value / 2.0), ..none }),
                Quantity::Rate => (link.bandwidth, Properties { bandwidth: Some(value), ..none }),
                Quantity::Loss => (link.loss, Properties { loss: Some(value), ..none }),
            };
            if known.is_none() || self.is_directional && self.quantity != Quantity::Length {
                *link = link.worst(stated);
                is_used = true;
            }
        }
        is_used
    }

    /// The values in the unit of the quantity, with the indices of their links.
    fn values(&self, decimal: Option<Decimal>, parsed: &Parsed, notes: &mut Vec<String>) -> Vec<(usize, f64)> {
        let (heading, mut guess) = (self.heading, None);
        let mut read = |text: &str| match [Decimal::Point, Decimal::Comma].map(|decimal| decimal.parse(text)) {
            [Some(point), Some(comma)] if point != comma && (!parsed.headings.is_empty() || text.contains(',')) => {
                let looks_like_comma = (parsed.has_semicolons || self.quantity != Quantity::Rate) && text.contains(',');
                let value = if decimal.map_or(looks_like_comma, |it| it == Decimal::Comma) { comma } else { point };
                if decimal.is_none() && (parsed.has_semicolons || text.contains(',')) {
                    guess.get_or_insert_with(|| format!("{text} in {heading:?} is ambiguous, and is read as {value}"));
                }
                Some(value)
            }
            [point, comma] => point.or(comma).or_else(|| number(text)),
        };
        let numbers = Vec::from_iter(self.cells.iter().map(|(_, cell)| split(cell)).map(|(it, unit)| (read(it), unit)));
        notes.extend(guess);
        let bare = Vec::from_iter(numbers.iter().filter_map(|(number, unit)| number.filter(|_| unit.is_empty())));
        let usual = self.unit.or_else(|| self.assumed_unit(&bare, notes));
        let range = match self.quantity {
            Quantity::Loss => 0.0..=MAX_LOSS,
            Quantity::Rate => 1.0..=MAX_RATE,
            Quantity::Delay | Quantity::RoundTrip | Quantity::Length => 0.0..=f64::MAX,
        };
        let (mut values, mut invalid) = (Vec::new(), Vec::new());
        for (&(link, cell), (number, unit)) in self.cells.iter().zip(numbers) {
            let unit = match (unit, usual, number) {
                // Zero needs no unit. As a capacity, it means an unknown one.
                ("", None, Some(0.0)) if self.quantity != Quantity::Rate => Some(1.0),
                ("", None, Some(_)) => continue,
                ("", _, Some(..MIN_BARE_RATE)) if self.quantity == Quantity::Rate && self.unit.is_none() => continue,
                ("", ..) => usual,
                _ => self.quantity.unit(unit),
            };
            match number.zip(unit).map(|(number, unit)| number * unit).filter(|value| range.contains(value)) {
                Some(value) => values.push((link, value)),
                None => invalid.push(format!("{cell:?} ({})", parsed.links[link].ends.join(" - "))),
            }
        }
        // A column of mere text is listed as unused.
        if !invalid.is_empty() && self.cells.iter().any(|(_, cell)| cell.contains(char::is_numeric)) {
            notes.push(format!(
                "ignored values of {heading:?} that are unreadable or out of range: {}",
                some_of(&invalid)
            ));
        }
        values
    }

    /// The unit of numbers for which the file states none.
    fn assumed_unit(&self, numbers: &[f64], notes: &mut Vec<String>) -> Option<f64> {
        let (heading, largest) = (self.heading, numbers.iter().copied().filter(|&it| it > 0.0).reduce(f64::max)?);
        let unit = match self.quantity {
            Quantity::Delay | Quantity::RoundTrip => "milliseconds",
            Quantity::Length if largest > MAX_DISTANCE_KM => "metres",
            Quantity::Length => "kilometres",
            Quantity::Loss if largest >= MAX_LOSS => "percent",
            Quantity::Loss => "probability",
            Quantity::Rate => {
                let count = numbers.iter().filter(|&&it| it < MIN_BARE_RATE).count();
                if count > 0 {
                    notes.push(format!(
                        "ignored {heading:?} of {count} links because it has no unit; set one with --unit"
                    ));
                }
                (largest >= MIN_BARE_RATE).then_some("bit/s")?
            }
        };
        notes.push(format!("{heading:?} is read as {unit}; to change that, add a unit to its name"));
        self.quantity.unit(unit)
    }
}
