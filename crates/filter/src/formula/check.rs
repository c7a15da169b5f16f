//! Tests whose last argument is a literal that has to be compiled: `MATCHES`, `CONTAINS WORD`, `IN_CIDR` and
//! `IN_POLYGON`.

use super::area::Area;
use super::eval::StackValue;
use super::regex::Regex;
use super::words::Words;
use crate::Class;
use crate::keys::Needed;
use std::cmp::Ordering;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::net::IpAddr;

/// Maximum number of points in a polygon, including the one that closes it.
pub(super) const MAX_POLYGON_POINTS: usize = 256;
/// Maximum magnitude of a polygon's coordinates. Integers up to this are exact as floats.
const MAX_COORDINATE: f64 = 1e15;

pub(super) const EXPECTED_POLYGON: &str =
    "a POLYGON or MULTIPOLYGON with longitude before latitude, such as 'POLYGON((0 0, 10 0, 10 4, 0 0))'";
pub(super) const EXPECTED_RING: &str = "a polygon with at least three corners, whose last point repeats the first";

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) enum CheckKind {
    Matches,
    InCidr,
    InPolygon,
    Words,
}

impl CheckKind {
    pub(crate) const ALL: [CheckKind; 4] =
        [CheckKind::Matches, CheckKind::InCidr, CheckKind::InPolygon, CheckKind::Words];

    pub(crate) fn name(self) -> &'static str {
        match self {
            CheckKind::Matches => "MATCHES",
            CheckKind::InCidr => "IN_CIDR",
            CheckKind::InPolygon => "IN_POLYGON",
            CheckKind::Words => "CONTAINS WORD",
        }
    }

    /// Returns the number of operands before the literal.
    pub(crate) fn arity(self) -> usize {
        if self == CheckKind::InPolygon { 2 } else { 1 }
    }

    pub(crate) fn operand_class(self) -> Class {
        if self == CheckKind::InPolygon { Class::Number } else { Class::String }
    }
}

/// A test with its compiled literal. Checks are compared, printed and encoded by the literal as it was written.
pub(crate) struct Check {
    pub(crate) kind: CheckKind,
    pub(crate) text: Box<str>,
    pub(super) compiled: Compiled,
}

pub(super) enum Compiled {
    Regex(Regex),
    Words(Words),
    Block {
        address: IpAddr,
        prefix_bits: u32,
    },
    Polygon(Polygon),
    /// It occurs only in the syntax tree, and is lowered to tests of single rings.
    Area(Area),
}

impl Check {
    /// Compiles a literal. The error describes a valid one, phrased to follow the word "expected".
    pub(crate) fn new(kind: CheckKind, text: &str) -> Result<Check, String> {
        let compiled = match kind {
            CheckKind::Matches => Compiled::Regex(Regex::new(text)?),
            CheckKind::Words => Compiled::Words(Words::new(text)?),
            CheckKind::InCidr => block(text).ok_or("an address block such as '10.0.0.0/8' or '2001:db8::/32'")?,
            CheckKind::InPolygon => Compiled::Polygon(Polygon::parse(text)?),
        };
        Ok(Check { kind, text: text.into(), compiled })
    }

    /// Like [`Check::new`], but also accepts the [areas](Area) that only the text of a filter may have.
    pub(crate) fn parse(kind: CheckKind, text: &str) -> Result<Check, String> {
        Check::new(kind, text).or_else(|expected| match kind {
            CheckKind::InPolygon => Ok(Check { kind, text: text.into(), compiled: Compiled::Area(Area::parse(text)?) }),
            CheckKind::Matches | CheckKind::InCidr | CheckKind::Words => Err(expected),
        })
    }

    /// Returns the literals that a string needs to pass, if they are known.
    pub(crate) fn literals(&self) -> Option<Needed> {
        match &self.compiled {
            Compiled::Regex(regex) => regex.literals.clone(),
            Compiled::Words(words) => Some(words.literals()),
            Compiled::Block { .. } | Compiled::Polygon(_) | Compiled::Area(_) => None,
        }
    }

    /// Returns an upper bound on the size of a regular expression, or 0 for another check.
    pub(crate) fn compiled_bytes(&self) -> usize {
        if let Compiled::Regex(regex) = &self.compiled { regex.bytes } else { 0 }
    }

    /// Returns the most states that a regular expression visits for one byte, or 0 for another check.
    pub(crate) fn width(&self) -> usize {
        if let Compiled::Regex(regex) = &self.compiled { regex.width } else { 0 }
    }

    pub(crate) fn needs_encoding_4(&self) -> bool {
        match &self.compiled {
            Compiled::Regex(regex) => !regex.is_small,
            Compiled::Words(_) => true,
            Compiled::Block { .. } | Compiled::Polygon(_) | Compiled::Area(_) => false,
        }
    }

    pub(crate) fn as_area(&self) -> Option<&Area> {
        if let Compiled::Area(area) = &self.compiled { Some(area) } else { None }
    }

    /// Returns the points of a polygon or an area, each with the longitude first.
    pub(crate) fn points(&self) -> Vec<[f64; 2]> {
        match &self.compiled {
            Compiled::Polygon(polygon) => polygon.points.clone(),
            Compiled::Area(area) => area.polygons.iter().flatten().flatten().flat_map(|it| it.ring.points()).collect(),
            Compiled::Regex(_) | Compiled::Words(_) | Compiled::Block { .. } => Vec::new(),
        }
    }

    /// Applies the test to its operands. Returns `None` if the result is unknown.
    pub(super) fn apply(&self, operands: &[StackValue<'_>]) -> Option<bool> {
        Some(match &self.compiled {
            Compiled::Regex(regex) => regex.is_match(&self.text, operands[0].string()?),
            Compiled::Words(words) => words.are_in(operands[0].string()?),
            Compiled::Block { address, prefix_bits } => match (operands[0].string()?.parse().ok()?, address) {
                (IpAddr::V4(one), IpAddr::V4(other)) => {
                    (one.to_bits() ^ other.to_bits()).leading_zeros() >= *prefix_bits
                }
                (IpAddr::V6(one), IpAddr::V6(other)) => {
                    (one.to_bits() ^ other.to_bits()).leading_zeros() >= *prefix_bits
                }
                (IpAddr::V4(_), IpAddr::V6(_)) | (IpAddr::V6(_), IpAddr::V4(_)) => false,
            },
            Compiled::Polygon(polygon) => {
                polygon.contains(operands[1].number()?.to_f64_rounded(), operands[0].number()?.to_f64_rounded())
            }
            Compiled::Area(area) => area.contains(operands)?,
        })
    }

    fn key(&self) -> (CheckKind, &str) {
        (self.kind, &self.text)
    }
}

/// Parses CIDR notation (RFC 4632). An address without a prefix length is a block of its own.
fn block(text: &str) -> Option<Compiled> {
    let (address, length) = text.split_once('/').map_or((text, None), |(address, length)| (address, Some(length)));
    let address: IpAddr = address.parse().ok()?;
    let address_bits = if address.is_ipv4() { 32 } else { 128 };
    let prefix_bits = length.map_or(Some(address_bits), |length| length.parse().ok())?;
    (prefix_bits <= address_bits).then_some(Compiled::Block { address, prefix_bits })
}

/// A closed ring in the plane. Each point is `[x, y]`, that is, longitude first.
pub(super) struct Polygon {
    pub(super) points: Vec<[f64; 2]>,
    /// The corners of the bounding box.
    pub(super) least: [f64; 2],
    pub(super) greatest: [f64; 2],
}

impl Polygon {
    /// Parses well-known text (WKT) with a single ring.
    fn parse(text: &str) -> Result<Polygon, String> {
        let (word, rest) = text.trim_start().split_at_checked("POLYGON".len()).ok_or(EXPECTED_POLYGON)?;
        let ring = inside_parentheses(rest).and_then(inside_parentheses);
        let ring = ring.filter(|_| word.eq_ignore_ascii_case("POLYGON")).ok_or(EXPECTED_POLYGON)?;
        let count = ring.split(',').count();
        if count > MAX_POLYGON_POINTS {
            return Err(format!("a polygon of at most {MAX_POLYGON_POINTS} points, not {count}"));
        }
        let points: Vec<_> = ring.split(',').map(point).collect::<Option<_>>().ok_or(EXPECTED_POLYGON)?;
        if count < 4 || points.first() != points.last() {
            return Err(EXPECTED_RING.to_owned());
        }
        let corner = |pick: fn(f64, f64) -> f64| {
            points.iter().fold(points[0], |[x, y], point| [pick(x, point[0]), pick(y, point[1])])
        };
        Ok(Polygon { least: corner(f64::min), greatest: corner(f64::max), points })
    }

    /// Applies the even-odd rule to a ray towards increasing `x`.
    fn contains(&self, x: f64, y: f64) -> bool {
        let crosses = |edge: &&[[f64; 2]]| {
            let ([x1, y1], [x2, y2]) = (edge[0], edge[1]);
            (y1 > y) != (y2 > y) && x < x1 + (y - y1) * (x2 - x1) / (y2 - y1)
        };
        // The index relies on the box, so rounding must not admit a point outside it.
        (self.least[0]..=self.greatest[0]).contains(&x)
            && (self.least[1]..=self.greatest[1]).contains(&y)
            && self.points.windows(2).filter(crosses).count() % 2 == 1
    }
}

pub(super) fn inside_parentheses(text: &str) -> Option<&str> {
    text.trim().strip_prefix('(')?.strip_suffix(')')
}

pub(super) fn point(text: &str) -> Option<[f64; 2]> {
    let mut words = text.split_whitespace();
    let mut coordinate = || words.next()?.parse().ok().filter(|number: &f64| number.abs() <= MAX_COORDINATE);
    let point = [coordinate()?, coordinate()?];
    words.next().is_none().then_some(point)
}

impl fmt::Debug for Check {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.key().fmt(f)
    }
}

impl PartialEq for Check {
    fn eq(&self, other: &Check) -> bool {
        self.key() == other.key()
    }
}

impl Eq for Check {}

impl PartialOrd for Check {
    fn partial_cmp(&self, other: &Check) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Check {
    fn cmp(&self, other: &Check) -> Ordering {
        self.key().cmp(&other.key())
    }
}

impl Hash for Check {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.key().hash(state);
    }
}
