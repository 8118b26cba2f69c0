//! Positions and areas, as GeoJSON geometry objects (RFC 7946).

use serde::{Deserialize, Serialize};

/// Maximum number of positions in a geometry.
pub const POSITIONS_MAX: usize = 1_000;

/// A GeoJSON geometry. A position is longitude and latitude in degrees (WGS 84), then optionally the altitude in metres, which is
/// negative under water.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "type", content = "coordinates")]
pub enum Geometry {
    /// A position.
    Point(Vec<f64>),
    /// A track, or a section of a cable.
    LineString(Vec<Vec<f64>>),
    /// An area: closed rings, the outer one first.
    Polygon(Vec<Vec<Vec<f64>>>),
}

impl Geometry {
    /// Longitude and latitude of the point, of the line or of the outer ring.
    pub fn outline(&self) -> Vec<(f64, f64)> {
        let positions = match self {
            Self::Point(position) => std::slice::from_ref(position),
            Self::LineString(line) => line.as_slice(),
            Self::Polygon(rings) => rings.first().map_or(&[][..], Vec::as_slice),
        };
        positions.iter().filter_map(|position| Some((*position.first()?, *position.get(1)?))).collect()
    }

    /// Longitude and latitude of the middle of its bounding box, for a marker.
    pub fn centre(&self) -> Option<(f64, f64)> {
        let (longitudes, latitudes): (Vec<f64>, Vec<f64>) = self.outline().into_iter().unzip();
        let middle = |values: &[f64]| {
            Some(f64::midpoint(values.iter().copied().reduce(f64::min)?, values.iter().copied().reduce(f64::max)?))
        };
        middle(&longitudes).zip(middle(&latitudes))
    }

    /// Returns the reason if the geometry is invalid.
    pub(crate) fn first_validation_error(&self) -> Option<String> {
        let positions: Vec<&Vec<f64>> = match self {
            Self::Point(position) => vec![position],
            Self::LineString(line) if line.len() < 2 => return Some("a line needs two positions".to_owned()),
            Self::LineString(line) => line.iter().collect(),
            Self::Polygon(rings) => {
                if rings.is_empty() || rings.iter().any(|ring| ring.len() < 4 || ring.first() != ring.last()) {
                    return Some("a ring needs four positions, and its last must equal its first".to_owned());
                }
                rings.iter().flatten().collect()
            }
        };

        if positions.len() > POSITIONS_MAX {
            return Some(format!("has {} positions; at most {POSITIONS_MAX} are allowed", positions.len()));
        }
        if !positions.iter().all(|position| is_valid_position(position)) {
            return Some("a position is [longitude, latitude], from -180 to 180 and from -90 to 90".to_owned());
        }

        None
    }
}

fn is_valid_position(position: &[f64]) -> bool {
    let [longitude, latitude, altitude @ ..] = position else { return false };

    let is_valid_altitude = altitude.len() <= 1 && altitude.iter().all(|metres| metres.is_finite());
    longitude.abs() <= 180.0 && latitude.abs() <= 90.0 && is_valid_altitude
}
