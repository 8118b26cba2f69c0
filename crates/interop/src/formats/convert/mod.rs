//! Converts an object of any format to a MISP event or to STIX objects.
//!
//! Conversions work on a view that policy has already filtered, so they cannot reveal more. Each value keeps its marking, and a
//! loss report lists what the target format cannot express. Formats other than MISP and STIX are converted through their
//! [indicators](crate::indicator), and to STIX through a MISP event.

mod misp;
mod stix;

pub use self::misp::{MispEvent, is_converted_copy, is_converted_element, to_misp, to_misp_for_server};
pub use stix::{StixObject, StixObjects, to_stix};
