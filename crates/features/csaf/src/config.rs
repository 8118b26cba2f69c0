//! The `[csaf_provider]` and `[[csaf]]` sections of the configuration.

use std::path::PathBuf;

use cresset_gateway::source_section;
use jiff::civil::Date;
use serde::de::Error;
use serde::{Deserialize, Deserializer};
use url::Url;

/// `[csaf_provider]`
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct ProviderConfig {
    /// Serve TLP:CLEAR advisories to anybody, without an account.
    pub public: bool,
    /// The URL under which clients reach the listener; by default `[national] url`, or else each request's host.
    #[serde(deserialize_with = "deserialize_optional_https_url")]
    pub url: Option<Url>,
    /// The provider's name; by default the hub's country and domain.
    pub name: Option<String>,
    /// Where to report vulnerabilities, as a URI; by default `mailto:security@` and the hub's domain.
    #[serde(deserialize_with = "deserialize_optional_uri")]
    pub contact: Option<Url>,
}

source_section! {
    /// `[[csaf]]`: a provider whose advisories this hub publishes.
    #[derive(Clone, Debug, Deserialize)]
    #[serde(deny_unknown_fields)]
    pub struct SourceConfig {
        /// The provider's name in log messages. Its state is stored under this name.
        pub name: String,
        /// The URL of its `provider-metadata.json`, or of a server that has it under `/.well-known/csaf/`.
        #[serde(deserialize_with = "deserialize_https_url")]
        pub url: Url,
        /// The only OpenPGP keys that may sign; by default all keys in the provider's metadata.
        #[serde(default)]
        pub fingerprints: Vec<String>,
        /// Also accept advisories without a signature or hash. A signature or hash that is present must still verify.
        #[serde(default)]
        pub allow_unsigned: bool,
        /// Skip advisories that were last changed before this day.
        #[serde(default, deserialize_with = "deserialize_optional_date")]
        pub since: Option<Date>,
        /// File with the value of the `Authorization` header.
        pub key_file: Option<PathBuf>,
        /// Seconds between runs; 0 for never.
        #[serde(default = "default_interval", deserialize_with = "cresset_hub::duration::deserialize")]
        pub every: u64,
    }
    paths: key_file
}

const fn default_interval() -> u64 {
    3_600
}

fn deserialize_https_url<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Url, D::Error> {
    let text = String::deserialize(deserializer)?;
    let url = Url::parse(&text).ok().filter(|url| url.scheme() == "https" && !url.authority().contains('@'));
    url.ok_or_else(|| D::Error::custom("invalid URL: expected https://HOST, without a user name"))
}

fn deserialize_optional_https_url<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Url>, D::Error> {
    deserialize_https_url(deserializer).map(Some)
}

fn deserialize_optional_uri<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Url>, D::Error> {
    let url = Url::parse(&String::deserialize(deserializer)?);
    url.map(Some).map_err(|_| D::Error::custom("invalid URI: expected mailto:ADDRESS or https://HOST/PATH"))
}

fn deserialize_optional_date<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Date>, D::Error> {
    let date = String::deserialize(deserializer)?.parse();
    date.map(Some).map_err(|_| D::Error::custom("invalid date: expected \"2026-01-31\""))
}
