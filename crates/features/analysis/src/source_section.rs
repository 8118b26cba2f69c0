//! What the `[[exploited]]` and `[[reference]]` sections have in common: a file or a URL that is loaded at intervals.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::time::SystemTime;

use cresset_protocol::diagnostic::Problem;
use serde::Deserializer;
use url::Url;

/// Default interval between checks of a file, in seconds.
const FILE_EVERY_S: u64 = 10;

pub(crate) enum SourceLocation<'c> {
    File(&'c Path),
    Download(Url),
}

impl<'c> SourceLocation<'c> {
    pub(crate) fn parse(url: Option<&str>, file: Option<&'c Path>) -> Result<Self, &'static str> {
        let url = match (url, file) {
            (None, Some(file)) => return Ok(Self::File(file)),
            (Some(url), None) => Url::parse(url).ok(),
            _ => return Err("set either `url` or `file`"),
        };
        let url = url.filter(|url| url.scheme() == "https" && !url.authority().contains('@'));
        url.map(Self::Download).ok_or("invalid `url`: expected https://HOST/PATH, without a user name")
    }
}

/// The polling interval in seconds. `url_every_s` is the default for a URL.
pub(crate) fn polling_interval(every: Option<u64>, file: Option<&Path>, url_every_s: u64) -> u64 {
    every.unwrap_or(if file.is_some() { FILE_EVERY_S } else { url_every_s })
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

/// Validates the `[[kind]]` sections, each given as its name, its `every`, and the fault in its location.
pub(crate) fn check_sections<'c>(
    kind: &str,
    import_command: &str,
    sections: impl Iterator<Item = (&'c str, Option<u64>, Option<&'static str>)>,
) -> Result<(), String> {
    let mut names = BTreeSet::new();
    for (name, every, location_fault) in sections {
        let fault = if !names.insert(name) {
            Some("another section has the same name".to_owned())
        } else if every == Some(0) {
            Some(format!("with `every = \"0\"` it would never be loaded; use `{import_command}` instead"))
        } else {
            location_fault.map(str::to_owned)
        };
        if let Some(fault) = fault {
            return Err(format!("[[{kind}]] `{name}` cannot be used: {fault}"));
        }
    }
    Ok(())
}

pub(crate) fn deserialize_optional_duration<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<u64>, D::Error> {
    cresset_hub::duration::deserialize(deserializer).map(Some)
}
