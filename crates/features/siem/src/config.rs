//! The `[[siem]]` sections of the configuration.

use std::collections::BTreeSet;
use std::path::PathBuf;

use cresset_gateway::outbound_section;
use cresset_protocol::object::marking::Tlp;
use serde::{Deserialize, Deserializer, Serialize};

use crate::error::SiemError;

const DEFAULT_INDEX: &str = "cresset-indicators";
const DEFAULT_ACTIVITY_INDEX: &str = "cresset-activity";
/// The paths at which Splunk takes events.
const COLLECTOR_PATHS: [&str; 2] = ["/services/collector/event", "/services/collector"];
const NAME_BYTES_MAX: usize = 64;

outbound_section! {
    /// A search engine, Splunk or syslog server that gets indicators or the activity record.
    #[derive(Clone, Debug, Deserialize)]
    #[serde(deny_unknown_fields)]
    pub struct SiemConfig {
        /// The stream's name in status output, and the key of its stored progress.
        pub name: String,
        /// What is sent.
        #[serde(default)]
        pub(crate) content: StreamContent,
        /// Name or id of the account whose visible indicators are sent.
        #[serde(default)]
        pub account: String,
        /// `https://` for OpenSearch or Elasticsearch, with `/services/collector/event` for Splunk, `tls://HOST:PORT` for syslog.
        pub url: String,
        /// The strictest label that is sent.
        #[serde(default = "default_tlp", deserialize_with = "deserialize_tlp_below_red")]
        pub(crate) tlp: Tlp,
        /// Indicators with a lower score are not sent. With 0, indicators never age out.
        #[serde(default, deserialize_with = "deserialize_min_score")]
        pub(crate) min_score: u8,
        /// The index of a search engine or of Splunk.
        pub(crate) index: Option<String>,
        /// User name for HTTP Basic authentication.
        pub(crate) user: Option<String>,
        /// File with the password of `user`. Without `user`, it contains an API key, a Splunk token or the whole `Authorization` value.
        pub key_file: Option<PathBuf>,
        /// How syslog messages are written.
        pub(crate) format: Option<MessageFormat>,
    }
    paths: key_file
}

#[derive(Clone, Copy, Debug, Default, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum MessageFormat {
    /// The same document that a search engine gets.
    #[default]
    Json,
    /// Common Event Format.
    Cef,
}

/// What a stream sends.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum StreamContent {
    /// The indicators that one account may use for detection.
    #[default]
    Indicators,
    /// The activity record.
    Activity,
}

impl SiemConfig {
    pub(crate) fn is_activity(&self) -> bool {
        self.content == StreamContent::Activity
    }

    /// Checks that the settings fit the content.
    fn validate_content(&self) -> Result<(), SiemError> {
        let selects_indicators = !self.account.is_empty() || self.min_score > 0 || self.tlp != default_tlp();
        match self.content {
            StreamContent::Indicators if self.account.is_empty() => {
                Err(SiemError::Setting("`account` must name the account whose indicators are sent"))
            }
            StreamContent::Activity if selects_indicators || matches!(self.format, Some(MessageFormat::Cef)) => {
                Err(SiemError::Setting(
                    "the activity record is sent whole and as JSON: omit `account`, `tlp`, `min_score` and `format`",
                ))
            }
            _ => Ok(()),
        }
    }

    pub(crate) fn index(&self) -> &str {
        self.index.as_deref().unwrap_or(if self.is_activity() { DEFAULT_ACTIVITY_INDEX } else { DEFAULT_INDEX })
    }

    pub(crate) fn is_syslog(&self) -> bool {
        self.url.starts_with("tls://")
    }

    /// The part of `url` before the path of Splunk's HTTP Event Collector; `None` for other targets.
    pub(crate) fn splunk_server(&self) -> Option<&str> {
        COLLECTOR_PATHS.iter().find_map(|path| self.url.trim_end_matches('/').strip_suffix(*path))
    }

    /// Describes the server and its index for display, with any embedded credentials removed.
    pub fn describe_destination(&self) -> String {
        let url = self.url.trim_end_matches('/');
        let url = url.rsplit_once('@').map_or(url, |(_, host)| host);
        match (self.splunk_server(), &self.index) {
            (Some(_), Some(index)) => format!("{url}, index {index}"),
            (None, _) if !self.is_syslog() => format!("{url}/{}", self.index()),
            _ => url.to_owned(),
        }
    }
}

/// Checks that names are valid and that no two entries share a name or an index. Errors include the entry's name.
pub fn validate_names_and_indexes(configs: &[SiemConfig]) -> Result<(), (String, SiemError)> {
    let mut names = BTreeSet::new();
    let mut indices = BTreeSet::new();
    for config in configs {
        let is_plain = config.name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte));
        let error = if !is_plain || !(1..=NAME_BYTES_MAX).contains(&config.name.len()) {
            SiemError::Setting("`name` must have 1 to 64 letters, digits, `-`, `_` or `.`")
        } else if let Err(error) = config.validate_content() {
            error
        } else if !names.insert(&config.name) {
            SiemError::Duplicate("`name`")
        } else if !config.is_syslog() && !indices.insert(config.describe_destination()) {
            SiemError::Duplicate("`url` and `index`")
        } else {
            continue;
        };
        return Err((config.name.clone(), error));
    }
    Ok(())
}

const fn default_tlp() -> Tlp {
    Tlp::AmberStrict
}

fn deserialize_tlp_below_red<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Tlp, D::Error> {
    let options = cresset_hub::publish::submit::parse_intake_options(Some(&String::deserialize(deserializer)?), None);
    let label = options.map_err(serde::de::Error::custom)?.label.filter(|label| *label != Tlp::Red);
    label.ok_or_else(|| serde::de::Error::custom("TLP:RED is never sent to a SIEM"))
}

fn deserialize_min_score<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u8, D::Error> {
    cresset_hub::detection::parse_min_score(&i64::deserialize(deserializer)?.to_string())
        .map_err(serde::de::Error::custom)
}
