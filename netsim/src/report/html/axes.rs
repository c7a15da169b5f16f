//! Chart axes with ticks at round numbers.

use std::fmt::Write;

/// A tick: its coordinate along the axis, and its label.
pub(super) type Tick = (f64, String);

/// Whole numbers from 0 to at most `max`, in at most five steps of 1, 2 or 5 times a power of ten.
pub(super) fn linear_ticks(max: f64) -> Vec<f64> {
    let step = round_numbers().find(|step| max / step <= 5.0).unwrap_or(max);
    (0..=(max / step) as u32).map(|number| f64::from(number) * step).collect()
}

/// The numbers 1, 2, 5, 10, 20 and so on, beyond the range of `u64`.
pub(super) fn round_numbers() -> impl Iterator<Item = f64> {
    (0..20).flat_map(|exponent| [1.0, 2.0, 5.0].map(|digit| digit * 10_f64.powi(exponent)))
}

/// The height that a horizontal axis needs below its line.
pub(super) const HEIGHT: f64 = 38.0;

/// Draws a horizontal axis at `y`, with the labels and the title below it.
pub(super) fn horizontal(page: &mut String, [left, right]: [f64; 2], y: f64, ticks: &[Tick], title: &str) {
    line(page, [left, y], [right, y]);
    for (x, label) in ticks {
        line(page, [*x, y], [*x, y + 5.0]);
        text(page, [*x, y + 17.0], "middle", label);
    }
    text(page, [(left + right) / 2.0, y + 33.0], "middle", title);
}

/// Draws a vertical axis at `x`, with the labels on its left and the title above it.
pub(super) fn vertical(page: &mut String, x: f64, [top, bottom]: [f64; 2], ticks: &[Tick], title: &str) {
    line(page, [x, top], [x, bottom]);
    for (y, label) in ticks {
        line(page, [x - 5.0, *y], [x, *y]);
        text(page, [x - 8.0, y + 4.0], "end", label);
    }
    text(page, [x, top - 12.0], "end", title);
}

fn line(page: &mut String, [x1, y1]: [f64; 2], [x2, y2]: [f64; 2]) {
    let _ = write!(page, "<line class=\"axis\" x1=\"{x1:.1}\" y1=\"{y1:.1}\" x2=\"{x2:.1}\" y2=\"{y2:.1}\"/>");
}

fn text(page: &mut String, [x, y]: [f64; 2], anchor: &str, text: &str) {
    let _ = write!(page, "<text class=\"soft\" x=\"{x:.1}\" y=\"{y:.1}\" text-anchor=\"{anchor}\">{text}</text>");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ticks_are_round_and_stay_within_the_axis() {
        assert_eq!(linear_ticks(1.0), [0.0, 1.0]);
        assert_eq!(linear_ticks(73.0), [0.0, 20.0, 40.0, 60.0]);
        assert_eq!(linear_ticks(2_500.0), [0.0, 500.0, 1_000.0, 1_500.0, 2_000.0, 2_500.0]);
    }
}
