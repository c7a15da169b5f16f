//! Broker coordinates, from attributes, from a list or from country codes.

use super::parsed::{Node, Parsed, first, number};
use crate::{ScenarioError, read_text};
use enroute_input::files::split_table;
use std::collections::BTreeMap;
use std::path::Path;

/// Latitude and longitude in degrees.
pub(super) type Place = [f64; 2];

/// The coordinates of capitals, by country code.
const CAPITALS: &str = include_str!("capitals.csv");

/// The Earth's radius in kilometres.
const EARTH_RADIUS_KM: f64 = 6_371.0;

/// The great-circle distance in kilometres.
pub(super) fn distance([north, east]: Place, [other_north, other_east]: Place) -> f64 {
    let [a, b] = [north.to_radians(), other_north.to_radians()];
    let turn = (other_east - east).to_radians();
    let haversine = ((b - a) / 2.0).sin().powi(2) + a.cos() * b.cos() * (turn / 2.0).sin().powi(2);
    2.0 * EARTH_RADIUS_KM * haversine.sqrt().min(1.0).asin()
}

/// Validates coordinates. Files often use 0, 0 for an unknown location.
fn place(north: Option<f64>, east: Option<f64>) -> Option<Place> {
    let place = [north?, east?];
    (place[0].abs() <= 90.0 && place[1].abs() <= 180.0 && place != [0.0, 0.0]).then_some(place)
}

fn own(node: &Node) -> Option<Place> {
    let said = |names: &[&str]| first(&node.attributes, names).and_then(number);
    place(said(&["latitude", "lat", "northing"]), said(&["longitude", "lon", "lng", "long", "easting"]))
}

/// The coordinates of the nodes, by id.
pub(super) fn places(parsed: &mut Parsed, list: Option<&Path>) -> Result<BTreeMap<String, Place>, ScenarioError> {
    let listed = list.map(read).transpose()?.unwrap_or_default();
    let label = |id: &String| parsed.nodes[id].label.clone().unwrap_or_else(|| id.clone());
    let in_list = |id: &String| listed.get(&label(id)).or(listed.get(id)).copied();
    let mut places: BTreeMap<String, Place> =
        parsed.nodes.iter().filter_map(|(id, node)| Some((id.clone(), in_list(id).or(own(node))?))).collect();
    if places.is_empty() {
        let capitals = table(CAPITALS).unwrap_or_default();
        let country = |id: &String| Some((id.clone(), *capitals.get(&label(id))?));
        let countries: BTreeMap<String, Place> = parsed.nodes.keys().filter_map(country).collect();
        // Two letters may mean something else, but rarely in most of the names.
        if countries.len() * 3 >= parsed.nodes.len() * 2 {
            places = countries;
            let note = "the brokers have country codes and no coordinates, so they are placed in the capitals";
            parsed.notes.push(note.into());
        }
    }
    let without: Vec<String> = parsed.nodes.keys().filter(|id| !places.contains_key(*id)).map(label).collect();
    if !places.is_empty() && !without.is_empty() {
        let some = without.iter().take(5).map(String::as_str).collect::<Vec<_>>().join(", ");
        parsed.note(format!("{} brokers have no coordinates ({some}); supply them with --places", without.len()));
    }
    Ok(places)
}

fn read(path: &Path) -> Result<BTreeMap<String, Place>, ScenarioError> {
    let failed = |line, reason| ScenarioError::Events { path: path.to_owned(), line, reason };
    let text = read_text(path).map_err(|error| failed(0, error.to_string()))?;
    table(&text)
        .map_err(|line| failed(line, "expected a name, a latitude and a longitude, such as Oslo,59.9,10.8".into()))
}

/// Parses coordinates by name, or returns the first invalid line. An invalid first line is a header.
fn table(text: &str) -> Result<BTreeMap<String, Place>, usize> {
    let separator = if text.lines().next().is_some_and(|line| line.contains(';')) { b';' } else { b',' };
    let mut places = BTreeMap::new();
    for (index, (line, row)) in split_table(text, separator).map_err(|_| text.lines().count())?.into_iter().enumerate()
    {
        let degrees = |column: usize| row.get(column).and_then(|cell| number(cell));
        match place(degrees(1), degrees(2)) {
            Some(place) => drop(places.insert(row[0].clone(), place)),
            None if index == 0 => {}
            None => return Err(line),
        }
    }
    Ok(places)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_capitals_have_coordinates() {
        let capitals = table(CAPITALS).expect("a good table");
        assert_eq!(capitals.len(), CAPITALS.lines().count());
        let between = distance(capitals["DE"], capitals["FR"]);
        assert!((870.0..890.0).contains(&between), "{between} km from Berlin to Paris");
        assert!((distance([0.0, 179.0], [0.0, -179.0]) - 222.4).abs() < 1.0);
    }
}
