//! What the `[[exploited]]` and `[[reference]]` sections have in common: a file or a URL that is loaded at intervals.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use cresset_gateway::connector::{ConnectorHandle, ConnectorSchedule};
use cresset_gateway::{ConnectorDirection, HubInfo, outbound_section};
use cresset_protocol::diagnostic::Problem;
use serde::{Deserialize, Deserializer};
use url::Url;

/// Default interval between checks of a file, in seconds.
const FILE_EVERY_S: u64 = 10;

outbound_section! {
    /// `[[exploited]]` or `[[reference]]`: where a list of vulnerabilities, or a catalogue of actors, malware or techniques, comes from.
    #[derive(Clone, Debug, Deserialize)]
    #[serde(deny_unknown_fields)]
    pub struct SourceSection {
        /// The name shown in status and metrics.
        pub name: String,
        /// The URL of the publisher's file or search, or of a mirror.
        pub url: Option<String>,
        /// Instead of `url`: a file, which is loaded again when it changes.
        pub file: Option<PathBuf>,
        /// Seconds between downloads, or between checks of the file.
        #[serde(default, deserialize_with = "deserialize_optional_duration")]
        pub every: Option<u64>,
    }
    paths: file
}

pub(crate) enum SourceLocation<'c> {
    File(&'c Path),
    Download(Url),
}

impl SourceSection {
    pub(crate) fn parse_location(&self) -> Result<SourceLocation<'_>, &'static str> {
        let url = match (&self.url, &self.file) {
            (None, Some(file)) => return Ok(SourceLocation::File(file)),
            (Some(url), None) => Url::parse(url).ok(),
            _ => return Err("set either `url` or `file`"),
        };
        let url = url.filter(|url| url.scheme() == "https" && !url.authority().contains('@'));
        url.map(SourceLocation::Download).ok_or("invalid `url`: expected https://HOST/PATH, without a user name")
    }

    /// `url_every_s` is the default interval for a URL, and `retry_max_s` the longest pause after a failure.
    pub(crate) fn create_handle(
        &self,
        hub: &HubInfo,
        kind: &'static str,
        url_every_s: u64,
        retry_max_s: u64,
    ) -> ConnectorHandle {
        let every_s = self.every.unwrap_or(if self.file.is_some() { FILE_EVERY_S } else { url_every_s });
        let schedule = ConnectorSchedule::from_interval_s(every_s).with_retry_max(every_s.min(retry_max_s));
        ConnectorHandle::new(hub, kind, &self.name, ConnectorDirection::Pull, schedule)
    }
}

/// The size and modification time of a file, by which a change is noticed.
pub(crate) type FileStamp = (u64, SystemTime);

/// Read this before the content, so that a concurrent change is detected on the next run.
pub(crate) fn read_file_stamp(path: &Path) -> io::Result<FileStamp> {
    let metadata = path.metadata()?;
    // Opening a FIFO would block.
    if !metadata.is_file() {
        return Err(io::Error::other("it is not a regular file"));
    }

    Ok((metadata.len(), metadata.modified()?))
}

pub(crate) fn unreadable_file_error(path: &Path, error: io::Error) -> Problem {
    Problem::hinted(
        format!("cannot read `{}`: {error}", path.display()),
        "the hub's system user must be able to read the file",
    )
}

/// Validates the `[[kind]]` sections.
pub(crate) fn check_sections(
    kind: &str,
    import_command: &str,
    sections: &[SourceSection],
    find_location_fault: fn(&SourceSection) -> Option<&'static str>,
) -> Result<(), String> {
    let mut names = BTreeSet::new();
    for section in sections {
        let name = &section.name;
        let fault = if !names.insert(name) {
            Some("another section has the same name".to_owned())
        } else if section.every == Some(0) {
            Some(format!("with `every = \"0\"` it would never be loaded; use `{import_command}` instead"))
        } else {
            find_location_fault(section).map(str::to_owned)
        };
        if let Some(fault) = fault {
            return Err(format!("[[{kind}]] `{name}` cannot be used: {fault}"));
        }
    }
    Ok(())
}

fn deserialize_optional_duration<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<u64>, D::Error> {
    cresset_hub::duration::deserialize(deserializer).map(Some)
}
