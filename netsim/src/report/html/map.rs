//! The map of the network.

use super::escape;
use crate::Report;
use crate::report::html::layout::{Point, layout};
use std::collections::BTreeMap;
use std::fmt::Write;

/// The size of the drawing, in pixels.
const SIZE: [f64; 2] = [1040.0, 680.0];

/// The margin for names.
const MARGIN: f64 = 40.0;

/// The most names on a map. A crowded map names only the brokers with the most links.
const MAX_LABELS: usize = 150;
const MAX_LABELS_IF_CROWDED: usize = 30;

/// Draws brokers and links. Each link has a weight and a tooltip. The scale ends at the largest weight, or at 1.
pub(super) fn draw_map(page: &mut String, report: &Report, weights: &[(f64, String)]) {
    let mut places: BTreeMap<&str, usize> = BTreeMap::new();
    for name in report.tables.iter().map(|line| &line.broker).chain(report.links.iter().flat_map(|line| &line.ends)) {
        let next = places.len();
        places.entry(name).or_insert(next);
    }
    let links: Vec<[usize; 2]> =
        report.links.iter().map(|line| [places[line.ends[0].as_str()], places[line.ends[1].as_str()]]).collect();
    let known = report.places.iter().filter_map(|(name, place)| {
        Some((*places.get(name.as_str())?, place.map(|millidegrees| f64::from(millidegrees) / 1e3)))
    });
    let points = spread(layout(places.len(), &links, &known.collect()));
    let mut degrees = vec![0; places.len()];
    for &end in links.iter().flatten() {
        degrees[end] += 1;
    }
    let _ = write!(page, "<svg viewBox=\"0 0 {} {}\">", SIZE[0], SIZE[1]);
    draw_links(page, report, &links, &points, weights);
    let radius = (9.0 - (places.len() as f64).ln()).clamp(1.5, 6.0);
    let mut names: Vec<(&str, usize)> = places.into_iter().collect();
    for &(name, place) in &names {
        let ([x, y], links) = (points[place], degrees[place]);
        let title = escape(name);
        let _ = write!(
            page,
            "<circle class=\"broker\" cx=\"{x:.1}\" cy=\"{y:.1}\" r=\"{radius:.1}\"><title>{title}: {links} links</title></circle>"
        );
    }
    // The brokers with the most links are named first.
    names.sort_by_key(|&(name, place)| (std::cmp::Reverse(degrees[place]), name));
    draw_names(page, &names, &points, radius);
    page.push_str("</svg>\n");
}

fn draw_links(page: &mut String, report: &Report, links: &[[usize; 2]], points: &[Point], weights: &[(f64, String)]) {
    let most = weights.iter().map(|(weight, _)| *weight).fold(1.0, f64::max);
    let thin = (5.0 - (links.len() as f64).ln() * 0.55).clamp(0.4, 2.0);
    // Draw the emphasised links on top.
    let mut order: Vec<usize> = (0..links.len()).collect();
    order.sort_by(|&a, &b| weights[a].0.total_cmp(&weights[b].0));
    for link in order {
        let ([a, b], (weight, told)) = (links[link], &weights[link]);
        let share = (weight / most).clamp(0.0, 1.0).sqrt();
        let [x1, y1] = points[a];
        let [x2, y2] = points[b];
        let colour = colour(share);
        let width = thin * (1.0 + 3.5 * share);
        let title = escape(&format!("{}: {told}", report.links[link].ends.join(" - ")));
        let _ = write!(
            page,
            "<line class=\"link\" x1=\"{x1:.1}\" y1=\"{y1:.1}\" x2=\"{x2:.1}\" y2=\"{y2:.1}\" \
             stroke=\"{colour}\" stroke-width=\"{width:.1}\"><title>{title}</title></line>"
        );
    }
}

/// A colour on the scale from grey through yellow to red.
fn colour(share: f64) -> String {
    let stops = [[196.0, 205.0, 214.0], [224.0, 168.0, 60.0], [190.0, 35.0, 35.0]];
    let place = share * 2.0;
    let from = (place as usize).min(1);
    let mix = |part: usize| stops[from][part] + (stops[from + 1][part] - stops[from][part]) * (place - from as f64);
    format!("rgb({:.0},{:.0},{:.0})", mix(0), mix(1), mix(2))
}

/// Scales points to the drawing's size, with limited distortion.
fn spread(points: Vec<Point>) -> Vec<Point> {
    let most = |axis: usize| points.iter().map(|point| point[axis]).fold(1e-9, f64::max);
    let room = [SIZE[0] - 2.0 * MARGIN, SIZE[1] - 2.0 * MARGIN];
    let scale = [room[0] / most(0), room[1] / most(1)];
    let least = scale[0].min(scale[1]);
    let scale = scale.map(|own| own.min(least * 1.4));
    let corner = [0, 1].map(|axis| MARGIN + (room[axis] - most(axis) * scale[axis]) / 2.0);
    points.into_iter().map(|point| [0, 1].map(|axis| corner[axis] + point[axis] * scale[axis])).collect()
}

fn draw_names(page: &mut String, names: &[(&str, usize)], points: &[Point], radius: f64) {
    let mut taken: Vec<[f64; 4]> = Vec::new();
    let most = if names.len() > 2 * MAX_LABELS { MAX_LABELS_IF_CROWDED } else { MAX_LABELS };
    for &(name, place) in names.iter().take(most) {
        let short: String = name.chars().take(24).collect();
        let [x, y] = points[place];
        let width = 7.0 * short.chars().count() as f64;
        let gap = radius + 3.0;
        // Put the name on the first side that has room.
        let corners = [
            (x + gap, y + 4.0),
            (x - gap - width, y + 4.0),
            (x - width / 2.0, y - gap),
            (x - width / 2.0, y + gap + 9.0),
        ];
        let free = corners.into_iter().find(|&(left, base)| {
            let own = [left, base - 11.0, left + width, base + 2.0];
            let lies_over =
                |other: &[f64; 4]| own[0] < other[2] && other[0] < own[2] && own[1] < other[3] && other[1] < own[3];
            let fits = left > 0.0 && own[2] < SIZE[0] && !taken.iter().any(lies_over);
            if fits {
                taken.push(own);
            }
            fits
        });
        if let Some((left, base)) = free {
            let _ = write!(page, "<text class=\"halo\" x=\"{left:.1}\" y=\"{base:.1}\">{}</text>", escape(&short));
        }
    }
}
