//! The `[[transfer_in]]` sections of the configuration.

use std::path::PathBuf;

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
            validate_import_configs(&imports, [&outgoing]).err().map(|error| error.to_string()).unwrap_or_default()
        };
        assert_eq!(check(&[("north", "/in/north"), ("south", "/in/south")]), "");
        assert!(check(&[("North", "/in")]).contains("`North`: `partner` must"));
        assert!(check(&[("north", "/a"), ("north", "/b")]).contains("has this partner"));
        assert!(check(&[("north", "/a"), ("south", "/a/")]).contains("`south`: another transfer uses"));
        assert!(check(&[("north", "/out/.")]).contains("another transfer uses"));
    }
}
