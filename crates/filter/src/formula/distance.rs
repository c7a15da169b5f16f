//! How far two places on Earth are apart.

// Not those of the system: all brokers round alike, and a small one loads no library for three functions.
use libm::{asin, cos, sin};

/// The mean radius of the Earth in kilometres.
pub(super) const RADIUS: f64 = 6_371.0;

/// Kilometres along the surface between two places in degrees, on a sphere: within 0.6 % of the truth. `None` for a latitude
/// beyond the poles, and for an infinite longitude.
pub(super) fn distance([latitude, longitude, other_latitude, other_longitude]: [f64; 4]) -> Option<f64> {
    let is_latitude = |degrees: f64| (-90.0..=90.0).contains(&degrees);
    if !is_latitude(latitude) || !is_latitude(other_latitude) || !(other_longitude - longitude).is_finite() {
        return None;
    }
    let half_sine = |degrees: f64| sin(degrees.to_radians() / 2.0);
    let (north, east) = (half_sine(other_latitude - latitude), half_sine(other_longitude - longitude));
    let cosines = cos(latitude.to_radians()) * cos(other_latitude.to_radians());
    // Rounding may bring opposite places above 1, which has no arcsine.
    let haversine = (north * north + cosines * east * east).min(1.0);
    Some(2.0 * RADIUS * asin(haversine.sqrt()))
}
