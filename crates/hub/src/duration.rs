//! Durations in the configuration.

pub use cresset_protocol::duration::parse_seconds;
use serde::{Deserialize, Deserializer};

/// [`parse_seconds`] for a configuration value.
pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u64, D::Error> {
    parse_seconds(&String::deserialize(deserializer)?).map_err(serde::de::Error::custom)
}
