//! Great-circle distance between two points on Earth.

// `libm` instead of the system's functions: all brokers round identically, and small ones need no maths library.
use libm::{asin, cos, sin};

/// The mean radius of the Earth in kilometres.
pub(super) const EARTH_RADIUS_KM: f64 = 6_371.0;

/// Returns the haversine distance in kilometres between two points given in degrees. The spherical model is accurate to
/// 0.6 %. Returns `None` for a latitude beyond the poles or an infinite longitude.
pub(super) fn distance([latitude, longitude, other_latitude, other_longitude]: [f64; 4]) -> Option<f64> {
    let is_latitude = |degrees: f64| (-90.0..=90.0).contains(&degrees);
    if !is_latitude(latitude) || !is_latitude(other_latitude) || !(other_longitude - longitude).is_finite() {
        return None;
    }
    let half_sine = |degrees: f64| sin(degrees.to_radians() / 2.0);
    let (north, east) = (half_sine(other_latitude - latitude), half_sine(other_longitude - longitude));
    let cosines = cos(latitude.to_radians()) * cos(other_latitude.to_radians());
    // Rounding can push antipodal points above 1, where the arcsine is undefined.
    let haversine = (north * north + cosines * east * east).min(1.0);
    Some(2.0 * EARTH_RADIUS_KM * asin(haversine.sqrt()))
}
