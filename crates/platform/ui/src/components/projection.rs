//! From longitude and latitude to the map: Lambert's azimuthal equal-area projection around 10°E 52°N.
//!
//! `map/project.mjs` draws the countries with the same constants.

pub(super) const WIDTH: f64 = 1_000.0;
pub(super) const HEIGHT: f64 = 860.0;
const CENTRE_DEGREES: (f64, f64) = (10.0, 52.0);
const SCALE: f64 = 1_300.0;
const CENTRE_ON_MAP: (f64, f64) = (465.0, 450.0);

/// The position on the map, which may lie outside it.
pub(super) fn project_onto_map(longitude: f64, latitude: f64) -> (f64, f64) {
    let (sin_lon, cos_lon) = (longitude - CENTRE_DEGREES.0).to_radians().sin_cos();
    let (sin_lat, cos_lat) = latitude.to_radians().sin_cos();
    let (sin_0, cos_0) = CENTRE_DEGREES.1.to_radians().sin_cos();
    // Avoid dividing by zero at the antipode, where the projection is undefined.
    let k = SCALE * (2.0 / (1.0 + sin_0 * sin_lat + cos_0 * cos_lat * cos_lon).max(1e-9)).sqrt();
    (CENTRE_ON_MAP.0 + k * cos_lat * sin_lon, CENTRE_ON_MAP.1 - k * (cos_0 * sin_lat - sin_0 * cos_lat * cos_lon))
}

pub(super) fn is_on_map((x, y): (f64, f64)) -> bool {
    (0.0..=WIDTH).contains(&x) && (0.0..=HEIGHT).contains(&y)
}
