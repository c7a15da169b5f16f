//! The layout of the map: geographic if coordinates are known, and force-directed otherwise.

use rand::RngExt;
use std::collections::{BTreeMap, VecDeque};

/// Larger networks get only the global layout, without the force-directed refinement.
const MAX_REFINED_BROKERS: usize = 2_000;

/// The number of pivots for multidimensional scaling.
const PIVOTS: usize = 50;

/// A point in the unit square.
pub(crate) type Point = [f64; 2];

/// Lays out the brokers. `places` has the known latitudes and longitudes.
pub(crate) fn layout(brokers: usize, links: &[[usize; 2]], places: &BTreeMap<usize, [f64; 2]>) -> Vec<Point> {
    let mut neighbours = vec![Vec::new(); brokers];
    for &[a, b] in links.iter().filter(|[a, b]| a != b) {
        neighbours[a].push(b);
        neighbours[b].push(a);
    }
    let points = match places.len() * 3 >= brokers * 2 && brokers > 0 {
        true => map(&neighbours, places),
        false => free(&neighbours),
    };
    fit(points)
}

/// A geographic layout. Brokers without coordinates are placed amid their neighbours.
fn map(neighbours: &[Vec<usize>], places: &BTreeMap<usize, [f64; 2]>) -> Vec<Point> {
    let middle = places.values().map(|place| place[0]).sum::<f64>() / places.len() as f64;
    let wide = middle.to_radians().cos().max(0.1);
    let mut points: BTreeMap<usize, Point> =
        places.iter().map(|(&broker, &[north, east])| (broker, [east * wide, -north])).collect();
    for round in 0..3 {
        for (broker, others) in neighbours.iter().enumerate().filter(|(broker, _)| !places.contains_key(broker)) {
            let near: Vec<Point> = others.iter().filter_map(|other| points.get(other).copied()).collect();
            if !near.is_empty() {
                let mean = |axis: usize| near.iter().map(|point| point[axis]).sum::<f64>() / near.len() as f64;
                // The offset keeps a broker from hiding its only neighbour.
                let aside = [0.4, 0.8].map(|step| step * (1.0 + (broker % 3) as f64) * f64::from(round == 0));
                points.insert(broker, [mean(0) + aside[0], mean(1) + aside[1]]);
            }
        }
    }
    let corner = points.values().next().copied().unwrap_or_default();
    (0..neighbours.len()).map(|broker| points.get(&broker).copied().unwrap_or(corner)).collect()
}

/// A layout from the links alone: pivot MDS, followed by force-directed refinement.
fn free(neighbours: &[Vec<usize>]) -> Vec<Point> {
    let mut points = fit(outline(neighbours));
    let mut random = crate::seeded(1, "layout");
    for point in &mut points {
        // The leaves of one broker coincide unless noise separates them.
        *point = point.map(|it| it + random.random_range(-0.01..0.01));
    }
    if neighbours.len() <= MAX_REFINED_BROKERS {
        refine(neighbours, &mut points);
    }
    points
}

fn outline(neighbours: &[Vec<usize>]) -> Vec<Point> {
    let brokers = neighbours.len();
    let mut nearest = vec![f64::INFINITY; brokers];
    let mut columns = Vec::new();
    for _ in 0..PIVOTS.min(brokers) {
        let pivot = (0..brokers).max_by(|&a, &b| nearest[a].total_cmp(&nearest[b]).then(b.cmp(&a))).unwrap_or(0);
        let hops = hops(neighbours, pivot);
        nearest = nearest.iter().zip(&hops).map(|(near, hops)| near.min(*hops)).collect();
        columns.push(hops.iter().map(|hops| hops * hops).collect::<Vec<f64>>());
    }
    // Double centring turns squared distances into inner products.
    let mean = |column: &Vec<f64>| column.iter().sum::<f64>() / brokers as f64;
    let means: Vec<f64> = columns.iter().map(mean).collect();
    let all = means.iter().sum::<f64>() / means.len().max(1) as f64;
    let rows: Vec<Vec<f64>> = (0..brokers)
        .map(|broker| {
            let own = columns.iter().map(|column| column[broker]).sum::<f64>() / columns.len() as f64;
            columns.iter().zip(&means).map(|(column, mean)| -(column[broker] - own - mean + all) / 2.0).collect()
        })
        .collect();
    let first = direction(&rows, None);
    let second = direction(&rows, Some(&first));

    rows.iter().map(|row| [dot(row, &first), dot(row, &second)]).collect()
}

/// The principal direction of the rows by power iteration, optionally orthogonal to another one.
fn direction(rows: &[Vec<f64>], other: Option<&[f64]>) -> Vec<f64> {
    let width = rows.first().map_or(0, Vec::len);
    let mut axis: Vec<f64> = (0..width).map(|place| 1.0 + (place % 7) as f64).collect();
    for _ in 0..50 {
        let mut next = vec![0.0; width];
        for row in rows {
            add_scaled(&mut next, dot(row, &axis), row);
        }
        if let Some(other) = other {
            let shared = dot(&next, other);
            add_scaled(&mut next, -shared, other);
        }
        let length = dot(&next, &next).sqrt().max(1e-12);
        axis = next.into_iter().map(|value| value / length).collect();
    }
    axis
}

fn dot(a: &[f64], b: &[f64]) -> f64 {
    a.iter().zip(b).map(|(a, b)| a * b).sum()
}

fn add_scaled(sums: &mut [f64], factor: f64, values: &[f64]) {
    for (sum, value) in sums.iter_mut().zip(values) {
        *sum += factor * value;
    }
}

/// The hop count to each broker. Unreachable brokers count as slightly farther than the farthest one.
fn hops(neighbours: &[Vec<usize>], from: usize) -> Vec<f64> {
    let mut hops = vec![None; neighbours.len()];
    let mut queue = VecDeque::from([(from, 0.0)]);
    let mut longest = 0.0;
    while let Some((broker, distance)) = queue.pop_front() {
        if hops[broker].is_none() {
            (hops[broker], longest) = (Some(distance), distance);
            queue.extend(neighbours[broker].iter().map(|&next| (next, distance + 1.0)));
        }
    }
    hops.into_iter().map(|hops| hops.unwrap_or(longest + 2.0)).collect()
}

/// Refines a layout with repelling brokers and attracting links (Fruchterman and Reingold).
fn refine(neighbours: &[Vec<usize>], points: &mut [Point]) {
    let near = (0.6 / points.len().max(1) as f64).sqrt();
    let rounds = if points.len() > 500 { 60 } else { 200 };
    for round in 0..rounds {
        let most = 0.1 * (1.0 - round as f64 / rounds as f64).powi(2) + 0.0005;
        let before = points.to_vec();
        for (broker, point) in points.iter_mut().enumerate() {
            let mut force = [0.0; 2];
            let mut push = |other: Point, strength: &dyn Fn(f64) -> f64| {
                let way = [before[broker][0] - other[0], before[broker][1] - other[1]];
                let distance = way[0].hypot(way[1]).max(1e-4);
                force = [0, 1].map(|axis| force[axis] + way[axis] / distance * strength(distance));
            };
            for (_, &other) in before.iter().enumerate().filter(|(other, _)| *other != broker) {
                push(other, &|distance| near * near / distance);
            }
            for &other in &neighbours[broker] {
                push(before[other], &|distance| -distance * distance / near);
            }
            let length = force[0].hypot(force[1]).max(1e-12);
            *point = [0, 1].map(|axis| point[axis] + force[axis] / length * length.min(most));
        }
    }
}

/// Scales points uniformly into the unit square.
fn fit(points: Vec<Point>) -> Vec<Point> {
    let bound =
        |axis: usize, pick: fn(f64, f64) -> f64| points.iter().map(|point| point[axis]).reduce(pick).unwrap_or(0.0);
    let low = [bound(0, f64::min), bound(1, f64::min)];
    let size = [bound(0, f64::max) - low[0], bound(1, f64::max) - low[1]];
    let scale = size[0].max(size[1]).max(1e-9);
    points.iter().map(|point| [0, 1].map(|axis| (point[axis] - low[axis]) / scale)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn distance(a: Point, b: Point) -> f64 {
        (a[0] - b[0]).hypot(a[1] - b[1])
    }

    #[test]
    fn neighbours_are_nearer_than_others() {
        let ring: Vec<[usize; 2]> = (0..12).map(|broker| [broker, (broker + 1) % 12]).collect();
        let points = layout(12, &ring, &BTreeMap::new());
        for broker in 0..12 {
            let (next, across) = (points[(broker + 1) % 12], points[(broker + 6) % 12]);
            assert!(distance(points[broker], next) < distance(points[broker], across), "{points:?}");
        }
        assert!(points.iter().flatten().all(|it| (0.0..=1.0).contains(it)), "{points:?}");
    }

    #[test]
    fn coordinates_determine_the_layout() {
        let places = BTreeMap::from([(0, [60.0, 10.0]), (1, [50.0, 10.0]), (2, [50.0, 20.0])]);
        let points = layout(4, &[[0, 1], [1, 2], [2, 3]], &places);
        assert!(points[0][1] < points[1][1] && points[1][0] < points[2][0], "{points:?}");
        assert_eq!(layout(1, &[], &BTreeMap::new()).len(), 1);
        assert!(layout(0, &[], &BTreeMap::new()).is_empty());
    }
}
