//! The hubs that `cresset-pki connect` has saved in the working directory.

use std::collections::BTreeMap;
use std::path::Path;

use serde::{Deserialize, Serialize};

use crate::error::{PkiError, Result};
use crate::files;

const FILE: &str = "hubs.json";
const FILE_BYTES_MAX: usize = 16 << 20;

/// The officer's account at one hub.
#[derive(Serialize, Deserialize)]
pub(super) struct HubAccount {
    pub(super) key: String,
    /// The hub's HTTPS certificate or its authority, in PEM. Without it, the system's authorities are trusted.
    pub(super) ca: Option<String>,
    pub(super) proxy: Option<String>,
}

/// Whether `cresset-pki connect` has been used in this directory.
pub(crate) fn has_hub_accounts_file() -> bool {
    Path::new(FILE).exists()
}

/// The accounts by the address of their hub.
pub(super) fn read_hub_accounts() -> Result<BTreeMap<String, HubAccount>> {
    let Some(bytes) = files::read_if_present(Path::new(FILE), FILE_BYTES_MAX)? else { return Ok(BTreeMap::new()) };
    serde_json::from_slice(&bytes).map_err(|error| PkiError::Read { path: FILE.into(), source: error.into() })
}

pub(super) fn write_hub_accounts(accounts: &BTreeMap<String, HubAccount>) -> Result<()> {
    files::write_secret(Path::new(FILE), format!("{:#}\n", serde_json::json!(accounts)).as_bytes())
}
