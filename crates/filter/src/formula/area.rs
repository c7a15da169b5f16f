//! Areas that one polygon test cannot hold: multipolygons, polygons with holes, and rings of many points.
//!
//! An area is taken apart into single rings, which every broker can decode and which have a bounding box each. A long
//! ring is cut into bands of latitude. A band keeps all edges that reach into it, so the even-odd rule gives the same
//! answer there as for the whole ring.

use super::check::{EXPECTED_POLYGON, EXPECTED_RING, MAX_POLYGON_POINTS, inside_parentheses, point};
use super::eval::StackValue;
use super::{Check, CheckKind};
use crate::{Limit, Number};
use enroute_collections::Order;
use std::ops::Range;
use std::sync::Arc;

/// The most times that a ring is halved.
const MAX_CUTS: u32 = 6;
const ADVICE: &str = "simplify the outline, or divide it among several subscriptions";

/// A union of polygons.
pub(crate) struct Area {
    /// Each has its outer ring and then its holes. The bands of a ring cover all latitudes.
    pub(crate) polygons: Vec<Vec<Vec<Band>>>,
}

/// The test of a ring within some latitudes, whose ends may be infinite.
pub(crate) struct Band {
    pub(crate) latitudes: Range<f64>,
    pub(crate) ring: Arc<Check>,
}

impl Area {
    /// Parses a `POLYGON` or `MULTIPOLYGON` in well-known text. The error follows the word "expected".
    pub(super) fn parse(text: &str) -> Result<Area, String> {
        let maximum = Limit::FilterBytes.default_maximum();
        if text.len() > maximum {
            return Err(format!("an area of at most {maximum} bytes, not {} ({ADVICE})", text.len()));
        }
        let (word, rest) = text.split_at(text.find('(').unwrap_or(0));
        let polygons = match word.trim().to_ascii_uppercase().as_str() {
            "POLYGON" => vec![rest],
            "MULTIPOLYGON" => list(rest)?,
            _ => return Err(EXPECTED_POLYGON.to_owned()),
        };
        let polygons = polygons.into_iter().map(|polygon| list(polygon)?.into_iter().map(bands).collect());
        Ok(Area { polygons: polygons.collect::<Result<_, String>>()? })
    }

    /// Tests a latitude and a longitude. Returns `None` unless both are numbers.
    pub(super) fn contains(&self, operands: &[StackValue<'_>]) -> Option<bool> {
        let (latitude, _) = (operands[0].number()?.to_f64_rounded(), operands[1].number()?);
        let is_in = |bands: &Vec<Band>| {
            bands.iter().any(|band| band.latitudes.contains(&latitude) && band.ring.apply(operands) == Some(true))
        };
        Some(self.polygons.iter().any(|rings| is_in(&rings[0]) && !rings[1..].iter().any(is_in)))
    }
}

/// Splits a list in parentheses at its own commas. The result is never empty.
fn list(text: &str) -> Result<Vec<&str>, String> {
    let mut depth = 0;
    let is_separator = |character| {
        depth += i32::from(character == '(') - i32::from(character == ')');
        character == ',' && depth == 0
    };
    Ok(inside_parentheses(text).ok_or(EXPECTED_POLYGON)?.split(is_separator).collect())
}

fn bands(ring: &str) -> Result<Vec<Band>, String> {
    let points = list(ring)?.into_iter().map(|text| Some((text.trim(), point(text)?[1])));
    let points: Vec<_> = points.collect::<Option<_>>().ok_or(EXPECTED_POLYGON)?;
    if points.len() < 4 {
        return Err(EXPECTED_RING.to_owned());
    }
    let mut bands = Vec::new();
    cut(&points, f64::NEG_INFINITY..f64::INFINITY, MAX_CUTS, &mut bands)?;
    Ok(bands)
}

/// Adds the bands of a ring within some latitudes. Each point is its text and its latitude.
fn cut(points: &[(&str, f64)], latitudes: Range<f64>, cuts: u32, bands: &mut Vec<Band>) -> Result<(), String> {
    let side = |at: usize| i8::from(points[at].1 >= latitudes.end) - i8::from(points[at].1 <= latitudes.start);
    // Four points always remain, so the result is a ring.
    let is_needed =
        |&at: &usize| at < 3 || at + 1 == points.len() || (side(at - 1) + side(at) + side(at + 1)).abs() < 3;
    let needed: Vec<&str> = (0..points.len()).filter(is_needed).map(|at| points[at].0).collect();
    if needed.len() <= MAX_POLYGON_POINTS {
        let ring = Check::new(CheckKind::InPolygon, &format!("POLYGON(({}))", needed.join(", ")))?;
        bands.push(Band { latitudes, ring: Arc::new(ring) });
        return Ok(());
    }
    let inner = (0..points.len()).filter(|&at| side(at) == 0);
    let mut inner: Vec<Number> = inner.filter_map(|at| Number::from_f64(points[at].1)).collect();
    inner.order();
    let Some(middle) = inner.get(inner.len() / 2).filter(|_| cuts > 0).map(|it| it.to_f64_rounded()) else {
        return Err(format!("a ring with at most {MAX_POLYGON_POINTS} points around one latitude ({ADVICE})"));
    };
    cut(points, latitudes.start..middle, cuts - 1, bands)?;
    cut(points, middle..latitudes.end, cuts - 1, bands)
}
