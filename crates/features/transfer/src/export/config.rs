//! The `[[transfer_out]]` sections of the configuration.

use std::fs::File;
use std::io::Read;
use std::num::NonZeroU16;
use std::path::PathBuf;

use cresset_federation::ReceiverKey;
use cresset_federation::limits::KEY_FILE_BYTES_MAX;
use cresset_protocol::diagnostic::Problem;
use cresset_protocol::membership::roster::WIRE_VERSION;
use serde::Deserialize;
use thiserror::Error;

/// A receiver that this hub writes transfer files for.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ExportConfig {
    /// The transfer's name in commands, status output and metrics.
    pub name: String,
    /// Name or id of the account whose visible data is sent.
    pub account: String,
    /// File with the receiver's public key, from `cresset transfer key`.
    pub key_file: PathBuf,
    /// Where the files are written.
    pub directory: PathBuf,
    /// For a bridge: the partner's name in the roster. By default it is `name`.
    pub partner: Option<String>,
    /// The highest wire version that the receiver's program speaks. Only a version that reads our files is accepted.
    pub wire_version: Option<NonZeroU16>,
}

/// An invalid `[[transfer_out]]` section.
#[derive(Debug, Error)]
#[error("[[transfer_out]] `{name}`: {problem}")]
pub struct ConfigError {
    name: String,
    problem: String,
}

/// Checks the sections, and reads the keys that they name. Nothing is written.
pub fn check_config(sections: &[ExportConfig]) -> Result<(), ConfigError> {
    for (position, section) in sections.iter().enumerate() {
        let invalid = |problem: Problem| ConfigError { name: section.name.clone(), problem: problem.one_line() };
        section.validate_and_read_key(sections.get(..position).unwrap_or_default()).map_err(invalid)?;
    }
    Ok(())
}

impl ExportConfig {
    /// The files and directories that the section names.
    pub fn paths_mut(&mut self) -> Vec<&mut PathBuf> {
        vec![&mut self.key_file, &mut self.directory]
    }

    /// Validates the settings, including conflicts with `earlier` sections, and returns the receiver's key.
    pub(super) fn validate_and_read_key(&self, earlier: &[Self]) -> Result<ReceiverKey, Problem> {
        let is_plain = self.name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte));
        let is_receiver_old = self.wire_version.is_some_and(|version| version.get() < WIRE_VERSION);
        let problems = [
            (self.name.is_empty() || !is_plain, "`name` must consist of letters, digits, `.`, `_` and `-`"),
            (earlier.iter().any(|other| other.name == self.name), "another [[transfer_out]] has this name"),
            (self.account.is_empty(), "`account` is empty"),
            (self.directory.as_os_str().is_empty(), "`directory` is empty"),
            (is_receiver_old, "`wire_version` is below 3; bring the receiver to 0.5.0 or later, and remove the line"),
        ];
        if let Some((_, problem)) = problems.into_iter().find(|(applies, _)| *applies) {
            return Err(Problem::new(problem));
        }

        let key = self.read_key()?;
        match earlier.iter().find(|other| other.read_key().is_ok_and(|other_key| other_key.receiver == key.receiver)) {
            None => Ok(key),
            Some(other) => Err(Problem::hinted(
                format!("its `key_file` is for the same receiving hub as transfer `{}`", other.name),
                "only one transfer per receiving hub is allowed; remove one of the sections",
            )),
        }
    }

    pub fn read_key(&self) -> Result<ReceiverKey, Problem> {
        let invalid = |cause: String| {
            let message = format!("`key_file` `{}`: {cause}", self.key_file.display());
            Problem::hinted(message, "use the file that `cresset transfer key --out` writes at the receiver")
        };
        let limit = KEY_FILE_BYTES_MAX as u64 + 1;
        let mut bytes = Vec::new();
        let read = File::open(&self.key_file).and_then(|file| file.take(limit).read_to_end(&mut bytes));
        read.map_err(|error| invalid(error.to_string()))?;
        ReceiverKey::parse(&String::from_utf8_lossy(&bytes)).map_err(|error| invalid(error.to_string()))
    }
}
