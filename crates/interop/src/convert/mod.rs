//! One pool: an object of any format as a MISP event, and as STIX objects.
//!
//! Conversions take the view that policy has already cut, so they cannot show more than it does. Each value keeps its marking, and
//! whatever has no place in the other format is named in a loss report. Formats other than MISP and STIX are read through their
//! [indicators](crate::indicator), and reach STIX by way of a MISP event.

mod for_server;
mod misp;
mod stix;
#[cfg(test)]
mod tests;
mod texts;

pub use for_server::{is_converted_copy, is_converted_element};
pub use misp::{MispEvent, to_misp, to_misp_for_server};
pub use stix::{StixObject, StixObjects, to_stix};
