//! The recovery files and supplements that the operator has kept offline.

use std::path::{Path, PathBuf};

use cresset_api::files;
use cresset_crypto::EncryptionKeyPair;
use cresset_hub::lifecycle::enrol::{EnrolError, recovery};
use cresset_hub::lifecycle::renewal::supplement::RecoverySupplement;
use cresset_hub::state::data_dir::{DataDir, DataDirError};
use cresset_hub::state::escrow::{EscrowError, EscrowedKeys};
use cresset_hub::state::software_keys::KeySnapshot;
use cresset_protocol::codec::Canonical;
use cresset_protocol::ids::KeyPeriod;
use cresset_protocol::limits::STATEMENT_BYTES_MAX;
use cresset_protocol::log::manifest::LogManifest;
use cresset_token::KeyStore;

use crate::cli::error::NodeError;

/// The content of all recovery files and supplements of one hub.
pub(super) struct RecoveryKeys {
    /// The recovery key of each file.
    pub(super) pairs: Vec<EncryptionKeyPair>,
    /// The manifest of one of the hub's logs.
    pub(super) manifest: Canonical<LogManifest>,
    encryption_keys: Vec<(KeyPeriod, EncryptionKeyPair)>,
    snapshots: Vec<KeySnapshot>,
}

impl RecoveryKeys {
    /// Reads the files, and refuses any of another hub than the one in `data_dir`. Writes nothing.
    pub(super) fn read(data_dir: &DataDir, paths: &[PathBuf], supplements: &[PathBuf]) -> Result<Self, NodeError> {
        let mut own_manifest = match data_dir.load_manifest() {
            Err(DataDirError::Missing { .. }) => None,
            manifest => Some(manifest?),
        };

        let mut pairs = Vec::new();
        let mut encryption_keys = Vec::new();
        let mut snapshots = Vec::new();
        for path in paths {
            let file = recovery::read(path).map_err(NodeError::UnreadableRecoveryFile)?;
            let manifest = file.manifest.ok_or_else(|| NodeError::RecoveryFile(path.clone()))?;
            let log = manifest.value();
            if own_manifest.get_or_insert_with(|| manifest.clone()).value().hub != log.hub {
                let found = format!("{} ({})", log.origin.domain(), log.hub);
                return Err(NodeError::ForeignRecoveryFile { path: path.clone(), found });
            }

            pairs.push(file.pair);
            encryption_keys.extend(file.encryption_keys);
            snapshots.extend(file.software_keys);
        }

        let manifest = own_manifest.ok_or(NodeError::NotEnrolled)?;
        let mut keys = Self { pairs, manifest, encryption_keys, snapshots };
        supplements.iter().try_for_each(|path| keys.add_supplement(path))?;
        Ok(keys)
    }

    fn add_supplement(&mut self, path: &Path) -> Result<(), NodeError> {
        let bytes = files::read_file_or_stdin(path, STATEMENT_BYTES_MAX)?;
        let supplement = RecoverySupplement::from_bytes(&bytes).map_err(EnrolError::from)?;
        let keys = self.pairs.iter().find_map(|pair| supplement.decrypt_keys(pair).ok());

        self.encryption_keys.extend(keys.ok_or_else(|| NodeError::ForeignSupplement(path.to_owned()))?);
        self.snapshots.extend(supplement.software_keys);
        Ok(())
    }

    /// Opens the hub's escrow with whichever recovery key it is sealed to.
    pub(super) fn open_escrow(&self, data_dir: &DataDir) -> Result<EscrowedKeys, EscrowError> {
        let mut last_error = EscrowError::Missing;
        for pair in &self.pairs {
            match EscrowedKeys::open(data_dir.keys_folder(), pair) {
                Err(error @ EscrowError::OtherRecoveryKey { .. }) => last_error = error,
                opened => return opened,
            }
        }
        Err(last_error)
    }

    /// Restores the wrapped ML-DSA keys of a token without ML-DSA, unless the disk has newer ones.
    pub(super) fn restore_software_keys(&self, data_dir: &DataDir) -> Result<(), DataDirError> {
        // Use only the newest snapshot: it is complete, and older ones would restore keys that were destroyed since.
        if let Some(newest) = self.snapshots.iter().max_by_key(|snapshot| snapshot.taken) {
            data_dir.software_keys().restore(newest)?;
        }
        Ok(())
    }

    /// Stores those encryption keys that the data directory lacks.
    pub(super) fn restore_encryption_keys(&self, data_dir: &DataDir, keys: &dyn KeyStore) -> Result<(), DataDirError> {
        let stored_keys = data_dir.unwrap_encryption_keys(keys)?;
        for (period, pair) in &self.encryption_keys {
            if stored_keys.iter().all(|(stored_period, _)| stored_period != period) {
                data_dir.add_encryption_key(keys, *period, pair)?;
            }
        }
        Ok(())
    }
}
