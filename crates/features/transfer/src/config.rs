//! The `[[transfer_in]]` and `[[transfer_out]]` sections of the configuration.

use std::fs::File;
use std::io::Read;
use std::num::NonZeroU16;
use std::path::PathBuf;

use cresset_federation::ReceiverKey;
use cresset_federation::limits::KEY_FILE_BYTES_MAX;
use cresset_protocol::diagnostic::Problem;
use cresset_protocol::membership::roster::WIRE_VERSION;
use cresset_protocol::membership::syntax::is_role;
use serde::Deserialize;
use thiserror::Error;

/// A partner whose files this hub imports.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ImportConfig {
    /// The partner's name in the roster.
    pub partner: String,
    /// The directory in which the partner's files arrive.
    pub directory: PathBuf,
    /// Name or id of the sharing group that receives imported TLP:AMBER data. If unset, that data stays at this hub.
    pub amber_to: Option<String>,
    /// Seconds without a file after which operators are warned; 0 for never.
    #[serde(default = "default_warn_after", deserialize_with = "cresset_hub::duration::deserialize")]
    pub warn_after: u64,
}

/// Three times the longest pause between a sender's files.
const fn default_warn_after() -> u64 {
    1_800
}

/// An invalid `[[transfer_in]]` section.
#[derive(Debug, Error)]
#[error("[[transfer_in]] `{partner}`: {problem}")]
pub struct ImportConfigError {
    partner: String,
    problem: &'static str,
}

/// Validates the `[[transfer_in]]` sections of the configuration, each of which names a partner consortium and the
/// directory where its files arrive. Each partner and each directory may appear only once, counting the `outgoing`
/// directories that this hub writes to. Returns the first problem, and reads nothing from disk.
pub fn validate_import_configs<'a>(
    imports: &'a [ImportConfig],
    outgoing: impl IntoIterator<Item = &'a PathBuf>,
) -> Result<(), ImportConfigError> {
    let mut partners = Vec::new();
    let mut directories = Vec::from_iter(outgoing);

    for ImportConfig { partner, directory, .. } in imports {
        let invalid = |problem| Err(ImportConfigError { partner: partner.clone(), problem });

        // Partner names have the same syntax as role names.
        if !is_role(partner) {
            return invalid("`partner` must be the name in the roster: lower-case letters, digits and inner hyphens");
        }
        if partners.contains(&partner) {
            return invalid("another [[transfer_in]] has this partner");
        }
        // Transfers that share a directory would reject each other's files.
        if directories.contains(&directory) {
            return invalid("another transfer uses its `directory`");
        }

        partners.push(partner);
        directories.push(directory);
    }
    Ok(())
}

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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_transfer_has_a_partner_and_a_directory_of_its_own() {
        let check = |sections: &[(&str, &str)]| {
            let section = |(partner, directory): &(&str, &str)| {
                serde_json::from_value(serde_json::json!({ "partner": partner, "directory": directory })).unwrap()
            };
            let imports: Vec<ImportConfig> = sections.iter().map(section).collect();
            let outgoing = "/out".into();
            validate_import_configs(&imports, [&outgoing]).err().map_or_default(|error| error.to_string())
        };
        assert_eq!(check(&[("north", "/in/north"), ("south", "/in/south")]), "");
        assert!(check(&[("North", "/in")]).contains("`North`: `partner` must"));
        assert!(check(&[("north", "/a"), ("north", "/b")]).contains("has this partner"));
        assert!(check(&[("north", "/a"), ("south", "/a/")]).contains("`south`: another transfer uses"));
        assert!(check(&[("north", "/out/.")]).contains("another transfer uses"));
    }
}
