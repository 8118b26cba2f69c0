//! Tests for the STIX format.

pub(crate) mod fixtures;
mod format;
mod limits;
mod markings;
