//! Keeps a catalogue up to date from the file or URL of a `[[reference]]` section.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

use axum::http::HeaderMap;
use cresset_gateway::connector::{
    Connector, ConnectorFailure, ConnectorHandle, ConnectorSchedule, Downloader, StepProgress, StepTrigger,
};
use cresset_gateway::{ConnectorDirection, HubInfo, outbound_section};
use cresset_protocol::diagnostic::Problem;
use cresset_protocol::ids::SECONDS_PER_DAY;
use cresset_tasks::block_in_place;
use serde::Deserialize;
use url::Url;

use super::parse::FILE_BYTES_MAX;
use super::store::ReferenceStore;
use crate::source_section::{
    FileStamp, SourceLocation, check_sections, deserialize_optional_duration, polling_interval, read_file_stamp,
    unreadable_file_error,
};

/// Longest pause after a failure. Every attempt downloads the whole catalogue from a public server.
const RETRY_MAX_S: u64 = 3_600;

#[derive(Clone)]
pub(super) struct ReferenceConnector {
    config: ReferenceConfig,
    catalogues: ReferenceStore,
    pub(super) handle: ConnectorHandle,
    /// The file when it was last loaded.
    loaded: Option<FileStamp>,
}

impl Connector for ReferenceConnector {
    async fn run_sync_step(&mut self, _: StepTrigger) -> Result<StepProgress, ConnectorFailure> {
        match self.config.parse_location().map_err(Problem::new)? {
            SourceLocation::File(path) => self.loaded = Some(block_in_place(|| self.import_file_if_changed(path))?),
            SourceLocation::Download(url) => self.download_and_import(&url).await?,
        }
        Ok(StepProgress::Idle)
    }
}

impl ReferenceConnector {
    pub(super) fn new(hub: &HubInfo, config: ReferenceConfig, catalogues: ReferenceStore) -> Self {
        let schedule = ConnectorSchedule::from_interval_s(config.polling_interval_s())
            .with_retry_max(config.polling_interval_s().min(RETRY_MAX_S));
        let handle = ConnectorHandle::new(hub, "reference", &config.name, ConnectorDirection::Pull, schedule);
        Self { config, catalogues, handle, loaded: None }
    }

    fn import_file_if_changed(&self, path: &Path) -> Result<FileStamp, ConnectorFailure> {
        let unreadable = |error| unreadable_file_error(path, error);
        let stamp = read_file_stamp(path).map_err(unreadable)?;
        if self.loaded != Some(stamp) {
            self.catalogues.import(File::open(path).map_err(unreadable)?, false)?;
        }
        Ok(stamp)
    }

    async fn download_and_import(&self, url: &Url) -> Result<(), ConnectorFailure> {
        let downloader = Downloader::new(&self.handle, url, self.config.egress(), None)?;
        let response = downloader.download_list(url, &HeaderMap::new(), FILE_BYTES_MAX).await?;
        block_in_place(|| self.catalogues.import(io::Cursor::new(response.body), false))?;
        Ok(())
    }
}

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
