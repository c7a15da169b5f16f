//! Great-circle distance between two points on Earth.

// `libm` instead of the system's functions: all brokers round identically, and small ones need no maths library.
use libm::{asin, cos, fmod, sin};

/// The mean radius of the Earth in kilometres.
pub(super) const EARTH_RADIUS_KM: f64 = 6_371.0;

/// Returns the haversine distance in kilometres between two points given in degrees. The spherical model is accurate to
/// 0.6 %. Returns `None` for a latitude beyond the poles or an infinite longitude.
pub(super) fn distance([latitude, longitude, other_latitude, other_longitude]: [f64; 4]) -> Option<f64> {
    let is_latitude = |degrees: f64| (-90.0..=90.0).contains(&degrees);
    if !is_latitude(latitude) || !is_latitude(other_latitude) || !(other_longitude - longitude).is_finite() {
        return None;
    }
    // The difference from a huge longitude would consist of rounding errors.
    let [longitude, other_longitude] =
        [longitude, other_longitude].map(|it| if it.abs() > 1e6 { wrapped(it) } else { it });
    let half_sine = |degrees: f64| sin(degrees.to_radians() / 2.0);
    let (north, east) = (half_sine(other_latitude - latitude), half_sine(other_longitude - longitude));
    let cosines = cos(latitude.to_radians()) * cos(other_latitude.to_radians());
    // Rounding can push antipodal points above 1, where the arcsine is undefined.
    let haversine = (north * north + cosines * east * east).min(1.0);
    Some(2.0 * EARTH_RADIUS_KM * asin(haversine.sqrt()))
}

/// Returns the equivalent longitude from -180 to 180 degrees, without rounding. It is NaN for an infinite one.
pub(super) fn wrapped(longitude: f64) -> f64 {
    let rest = fmod(longitude, 360.0);
    if rest.abs() > 180.0 { rest - 360.0_f64.copysign(rest) } else { rest }
}

/// Converts a distance to degrees of latitude, with a margin for rounding errors. Returns `None` from 90 degrees.
///
/// The result is part of encoded filters and decoders verify it, so this computation must not change.
pub(super) fn latitude_reach(kilometres: f64) -> Option<f64> {
    let degrees = (kilometres / EARTH_RADIUS_KM).to_degrees() * 1.000_001 + 0.000_001;
    (degrees < 90.0).then_some(degrees)
}

/// Returns the greatest difference in longitude within a circle that has its centre at `latitude` and a radius of
/// `reach` degrees. Returns `None` if the circle contains or nearly touches a pole.
pub(super) fn longitude_reach(latitude: f64, reach: f64) -> Option<f64> {
    // The tangent meridian, the radius and the centre's meridian form a right spherical triangle.
    let sine = sin(reach.to_radians()) / cos(latitude.to_radians());
    (reach > 0.0 && latitude.abs() + reach < 89.999).then(|| asin(sine).to_degrees() * 1.000_001 + 0.000_001)
}
