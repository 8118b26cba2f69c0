//! The `[[taxii]]` sections of the configuration.

use std::path::PathBuf;

use cresset_protocol::object::marking::Tlp;
use ipnet::IpNet;
use serde::{Deserialize, Deserializer};

/// Default seconds between polls.
const EVERY_S: u64 = 900;

/// A collection of another server, whose objects this hub publishes.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SourceConfig {
    /// Its name in commands.
    pub name: String,
    /// The URL of the collection.
    pub url: String,
    /// User name for HTTP Basic authentication.
    #[serde(default)]
    pub user: Option<String>,
    /// File with that user's password; without a user, with a bearer token or the whole `Authorization` value.
    #[serde(default)]
    pub key_file: Option<PathBuf>,
    /// The TLP of objects that state none.
    #[serde(default, deserialize_with = "label")]
    pub label: Option<Tlp>,
    /// Its certificate or authority in PEM; the system's authorities if absent.
    #[serde(default)]
    pub ca: Option<PathBuf>,
    /// Non-public networks that it may be in.
    #[serde(default, deserialize_with = "cresset_gateway::outbound::networks")]
    pub networks: Vec<IpNet>,
    /// HTTP proxy to use.
    #[serde(default)]
    pub proxy: Option<String>,
    /// Seconds between polls; 0 for by command only.
    #[serde(default = "every", deserialize_with = "cresset_hub::duration::deserialize")]
    pub every: u64,
}

fn label<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Tlp>, D::Error> {
    let options = cresset_hub::publish::submit::options(Some(&String::deserialize(deserializer)?), None);
    options.map(|options| options.label).map_err(serde::de::Error::custom)
}

const fn every() -> u64 {
    EVERY_S
}
