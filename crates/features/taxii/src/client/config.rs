//! The `[[taxii]]` sections of the configuration.

use std::path::PathBuf;

use cresset_gateway::outbound_section;
use cresset_protocol::object::marking::Tlp;
use serde::{Deserialize, Deserializer};

outbound_section! {
    /// A collection of another server, whose objects this hub publishes.
    #[derive(Clone, Debug, Deserialize)]
    #[serde(deny_unknown_fields)]
    pub struct SourceConfig {
        /// The source's name in commands.
        pub name: String,
        /// The URL of the collection.
        pub url: String,
        /// User name for HTTP Basic authentication.
        pub user: Option<String>,
        /// File with the password for `user` or, without `user`, a bearer token or the whole `Authorization` value.
        pub key_file: Option<PathBuf>,
        /// The TLP of objects that state none.
        #[serde(default, deserialize_with = "deserialize_label")]
        pub label: Option<Tlp>,
        /// Seconds between polls; 0 to poll only on command.
        #[serde(default = "default_interval_s", deserialize_with = "cresset_hub::duration::deserialize")]
        pub every: u64,
    }
    paths: key_file
}

fn deserialize_label<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Tlp>, D::Error> {
    let options = cresset_hub::publish::submit::parse_intake_options(Some(&String::deserialize(deserializer)?), None);
    options.map(|options| options.label).map_err(serde::de::Error::custom)
}

const fn default_interval_s() -> u64 {
    900
}
