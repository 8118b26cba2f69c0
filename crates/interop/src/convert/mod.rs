//! One pool: an object of any format as a MISP event, and as STIX objects.
//!
//! Conversions take the view that policy has already cut, so they cannot show more than it does. Each value keeps its marking, and
//! whatever has no place in the other format is named in a loss report. Formats other than MISP and STIX are read through their
//! [indicators](crate::indicator), and reach STIX by way of a MISP event.

mod misp;
mod stix;
#[cfg(test)]
mod tests;

pub use misp::{MispEvent, to_misp};
pub use stix::{StixObject, StixObjects, to_stix};
