//! Event rates that vary over time, and the arrival times that they generate.

use super::error::ensure;
use crate::{Random, ScenarioError};
use rand::RngExt;
use serde::{Deserialize, Serialize};

/// Events per second: a constant, or points `[second, rate]` that are interpolated linearly. Two points at the same
/// second make a step.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(untagged, expecting = "events per second, or a list of [second, events per second]")]
pub enum Rate {
    /// A constant rate.
    Constant(f64),
    /// A piecewise linear rate, which is constant before the first and after the last point.
    Points(Vec<[f64; 2]>),
}

/// The limit on events per step.
const MAX_EVENTS: f64 = 1e9;

impl Rate {
    /// Validates the rate for a duration.
    ///
    /// # Errors
    /// [`ScenarioError::Value`] with the valid range.
    pub(crate) fn check(&self, seconds: f64) -> Result<(), ScenarioError> {
        let points = self.pieces(seconds);
        let in_order = points.windows(2).all(|pair| pair[0][0] <= pair[1][0]);
        let all = points.iter().flatten().all(|number| (0.0..=MAX_EVENTS).contains(number));
        let is_valid = in_order && all && (0.0..=MAX_EVENTS).contains(&seconds);
        ensure(is_valid, "rate: the times must increase, and no number may be below 0")?;
        let events: f64 = points.windows(2).map(|pair| area(pair[0], pair[1])).sum();
        ensure(events <= MAX_EVENTS, format!("the step publishes {events:.0} events, but the limit is {MAX_EVENTS:.0}"))
    }

    /// The points, extended to cover the whole duration.
    fn pieces(&self, seconds: f64) -> Vec<[f64; 2]> {
        match self {
            Rate::Constant(rate) => vec![[0.0, *rate], [seconds, *rate]],
            Rate::Points(points) => {
                let first = points.first().map_or(0.0, |point| point[1]);
                let last = points.last().map_or(0.0, |point| point[1]);
                let end = points.last().map_or(0.0, |point| point[0]).max(seconds);
                [&[[0.0, first]], &points[..], &[[end, last]]].concat()
            }
        }
    }

    /// The event times in microseconds: a Poisson process with a generator, and evenly spaced without one.
    pub(crate) fn moments(&self, seconds: f64, mut random: Option<Random>) -> impl Iterator<Item = u64> + use<> {
        let points = self.pieces(seconds);
        let (mut piece, mut done) = (0, 0.0);
        std::iter::from_fn(move || {
            // The integral of the rate until the next event.
            let mut needed = random.as_mut().map_or(1.0, |random| -(1.0 - random.random::<f64>()).ln());
            while let Some(&[[from, low], [to, high]]) = points.get(piece..piece + 2).and_then(|it| it.first_chunk()) {
                let left = area([from + done, low + (high - low) * done / (to - from).max(1e-9)], [to, high]);
                if needed < left {
                    let slope = (high - low) / (to - from);
                    let rate = low + slope * done;
                    // Solve rate x + slope x²/2 = needed, in the numerically stable form.
                    done += 2.0 * needed / (rate + (rate * rate + 2.0 * slope * needed).max(0.0).sqrt());
                    let at = from + done;
                    return (at < seconds).then_some((at * 1e6) as u64);
                }
                needed -= left;
                (piece, done) = (piece + 1, 0.0);
            }
            None
        })
    }
}

/// The expected number of events between two points.
fn area([from, low]: [f64; 2], [to, high]: [f64; 2]) -> f64 {
    (to - from) * (low + high) / 2.0
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::seeded;

    #[test]
    fn events_follow_the_current_rate() {
        let ramp = Rate::Points(vec![[0.0, 0.0], [10.0, 100.0], [10.0, 10.0], [20.0, 10.0]]);
        for random in [None, Some(seeded(1, "rates"))] {
            let moments: Vec<u64> = ramp.moments(20.0, random).collect();
            let count =
                |from: u64, to: u64| moments.iter().filter(|&&at| (from..to).contains(&(at / 1_000_000))).count();
            for (found, right) in [(count(0, 5), 125.0), (count(5, 10), 375.0), (count(10, 20), 100.0)] {
                assert!((found as f64 - right).abs() <= 3.0 * f64::sqrt(right), "{found} instead of {right}");
            }
            assert!(moments.is_sorted());
        }
        assert_eq!(Rate::Constant(2.0).moments(2.0, None).collect::<Vec<_>>(), [500_000, 1_000_000, 1_500_000]);
        assert_eq!(Rate::Constant(0.0).moments(2.0, Some(seeded(1, "none"))).count(), 0);
    }

    #[test]
    fn invalid_rates_are_refused() {
        assert!(Rate::Points(vec![[5.0, 1.0], [3.0, 1.0]]).check(9.0).is_err());
        assert!(Rate::Constant(-1.0).check(9.0).is_err() && Rate::Constant(f64::NAN).check(9.0).is_err());
        assert!(Rate::Constant(1e6).check(1e6).is_err() && Rate::Constant(5.0).check(60.0).is_ok());
    }
}
