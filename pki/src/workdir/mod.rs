//! A key holder's working directory. It remembers role, consortium and roster, so that commands need no options for them.
//!
//! | file | holds |
//! |---|---|
//! | `cresset-pki.toml` | the role, the path of the exchange folder, and how to reach the issuing service |
//! | `holder.toml` | the key store |
//! | `consortium.id` | the id that the holder confirmed; it is never taken from the exchange folder |
//! | `roster.cbor` | the newest verified chain |
//! | `service.pass`, `fetched.cbor` | an officer's pass for the issuing service, and what it last sent |
//! | `exchange/ROLE.packet` | all open work that the holder knows of; verified again on each use |
//!
//! The exchange directory is shared or passed around, and nothing in it is trusted.

mod authority_steps;
mod certificates;
pub(crate) mod check_token;
mod codes;
mod defaults;
mod expiry;
pub(crate) mod found;
mod inbox;
pub(crate) mod init;
pub(crate) mod invite;
mod officer_steps;
mod pending;
mod state;
pub(crate) mod status;
pub(crate) mod steps;
mod sync;
mod tasks;
mod token_checks;

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use cresset_protocol::ids::ConsortiumId;
use cresset_protocol::membership::RosterChain;
use serde::{Deserialize, Serialize};

use crate::ceremony::{ID_FILE, ISSUING, ROOT, ROSTER_FILE};
use crate::error::{PkiError, Result};
use crate::{files, membership};

const SETTINGS_FILE: &str = "cresset-pki.toml";
const HOLDER_FILE: &str = "holder.toml";
const SETTINGS_BYTES_MAX: usize = 16 << 10;

/// The settings of the current directory.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Workdir {
    /// An officer's role, `issuing` or `root`.
    role: String,
    pub(crate) exchange: PathBuf,
    /// Never call the issuing service.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    offline: bool,
    /// The HTTP proxy through which to call it.
    proxy: Option<String>,
}

impl Workdir {
    /// The current directory, if `init` has prepared it.
    pub(crate) fn find() -> Result<Option<Self>> {
        let path = Path::new(SETTINGS_FILE);
        let Ok(metadata) = path.symlink_metadata() else { return Ok(None) };
        // The settings choose a PKCS#11 module and a trust anchor: a folder that somebody else prepared must not supply them.
        if metadata.uid() != rustix::process::geteuid().as_raw() || metadata.mode() & 0o077 != 0 {
            return Err(PkiError::ForeignWorkdir);
        }
        let text = String::from_utf8_lossy(&files::read(path, SETTINGS_BYTES_MAX)?).into_owned();
        toml::from_str(&text)
            .map(Some)
            .map_err(|source| PkiError::Config { path: path.into(), source: Box::new(source) })
    }

    pub(crate) fn find_or_fail() -> Result<Self> {
        Self::find()?.ok_or(PkiError::NoWorkdir)
    }

    /// Applies `--offline`.
    pub(crate) fn offline_if(self, is_offline: bool) -> Self {
        Self { offline: self.offline || is_offline, ..self }
    }

    fn is_authority(&self) -> bool {
        [ISSUING, ROOT].contains(&self.role.as_str())
    }

    /// A consortium id from the command line. Anybody may have written a file in the exchange folder, so those are refused.
    fn parse_trusted_id(&self, text: &str) -> Result<ConsortiumId> {
        let id = match (Path::new(text).canonicalize(), self.exchange.canonicalize()) {
            (Ok(file), Ok(exchange)) if file.starts_with(&exchange) => return Err(PkiError::IdFromExchange),
            _ => membership::parse_or_read_consortium_id(text)?,
        };
        // Reject a mistyped id before it is saved.
        if self.shared_roster_path().exists() {
            membership::read_and_verify_chain(&self.shared_roster_path(), &id)?;
        }
        Ok(id)
    }

    /// The roster file in the exchange directory.
    fn shared_roster_path(&self) -> PathBuf {
        self.exchange.join(ROSTER_FILE)
    }

    /// The packet that this key holder writes.
    fn packet_path(&self) -> PathBuf {
        self.exchange.join(format!("{}.packet", self.role))
    }

    /// The saved chain, or the one in the exchange directory if that extends it.
    fn load_stored_chain(&self, id: &ConsortiumId) -> Result<Option<RosterChain>> {
        let load = |path: &Path| {
            let chain = path.exists().then(|| membership::read_and_verify_chain(path, id)).transpose();
            chain.map_err(|source| PkiError::UnusableRoster { path: path.to_owned(), source: Box::new(source) })
        };
        let known = load(Path::new(ROSTER_FILE))?;
        match load(&self.shared_roster_path())? {
            Some(offered) => choose_longer_consistent_chain(known, offered).map(Some),
            None => Ok(known),
        }
    }
}

/// Returns the chain that contains the other. Fails if their histories differ.
fn choose_longer_consistent_chain(known: Option<RosterChain>, offered: RosterChain) -> Result<RosterChain> {
    match known {
        Some(known) if contains_chain(&known, &offered) => Ok(known),
        Some(known) if !contains_chain(&offered, &known) => Err(PkiError::OtherHistory {
            version: known.current().version(),
            known: known.current().digest(),
            offered: offered.current().digest(),
            note: ROSTER_FILE.into(),
        }),
        _ => Ok(offered),
    }
}

/// Whether `chain` contains the newest rosters of `other` (several if they conflict).
fn contains_chain(chain: &RosterChain, other: &RosterChain) -> bool {
    other.newest().iter().all(|roster| chain.by_digest(&roster.digest()).is_some())
}

fn save_chain(chain: &RosterChain) -> Result<()> {
    files::write_if_changed(Path::new(ROSTER_FILE), &chain.to_file().to_bytes())
}

/// The consortium id that the holder has confirmed.
fn load_consortium_id() -> Result<Option<ConsortiumId>> {
    if !Path::new(ID_FILE).exists() {
        return Ok(None);
    }
    membership::parse_or_read_consortium_id(ID_FILE).map(Some)
}

/// Saves a consortium id that the holder received out of band. Never replaces an id.
fn save_consortium_id_if_absent(id: &ConsortiumId) -> Result<()> {
    let path = Path::new(ID_FILE);
    if path.exists() { Ok(()) } else { files::write(path, format!("{id}\n").as_bytes()) }
}
