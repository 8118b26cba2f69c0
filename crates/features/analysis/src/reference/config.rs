//! The `[[reference]]` sections of the configuration.

use std::path::PathBuf;

use cresset_gateway::outbound_section;
use cresset_protocol::ids::SECONDS_PER_DAY;
use serde::Deserialize;

use crate::source_section::{SourceLocation, check_sections, deserialize_optional_duration, polling_interval};

/// Default polling interval for URLs, in seconds. Catalogues are large and change slowly.
const URL_EVERY_S: u64 = SECONDS_PER_DAY;

outbound_section! {
    /// `[[reference]]`: where a catalogue of actors, malware or techniques comes from.
    #[derive(Clone, Debug, Deserialize)]
    #[serde(deny_unknown_fields)]
    pub struct ReferenceConfig {
        /// The name shown in status and metrics.
        pub name: String,
        /// The URL of a STIX bundle of ATT&CK, or of the clusters of a MISP galaxy.
        pub url: Option<String>,
        /// Instead of `url`: a file, which is loaded again when it changes.
        pub file: Option<PathBuf>,
        /// Seconds between downloads, or between checks of the file.
        #[serde(default, deserialize_with = "deserialize_optional_duration")]
        pub every: Option<u64>,
    }
    paths: file
}

impl ReferenceConfig {
    pub(super) fn parse_location(&self) -> Result<SourceLocation<'_>, &'static str> {
        SourceLocation::parse(self.url.as_deref(), self.file.as_deref())
    }

    pub(super) fn polling_interval_s(&self) -> u64 {
        polling_interval(self.every, self.file.as_deref(), URL_EVERY_S)
    }
}

/// Validates the sections. The error names the invalid section and the reason.
pub fn check_sources(sources: &[ReferenceConfig]) -> Result<(), String> {
    check_sections(
        "reference",
        "cresset reference import",
        sources.iter().map(|source| (source.name.as_str(), source.every, source.parse_location().err())),
    )
}
