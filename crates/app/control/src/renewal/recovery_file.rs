//! The new recovery file of `cresset hub renew --keys recovery`. The command writes it, so the hub never sees its private key.

use std::io;
use std::path::Path;

use cresset_api::CommandError;
use cresset_crypto::EncryptionKeyPair;
use cresset_hub::lifecycle::enrol::recovery::{self, RecoveryError};
use cresset_hub::lifecycle::renewal::supplement::RecoverySupplement;
use cresset_protocol::log::manifest::LogManifest;
use data_encoding::HEXLOWER;

use super::KeyRenewalResponse;

pub(super) struct NewRecoveryFile<'a> {
    path: &'a Path,
    pair: EncryptionKeyPair,
}

impl<'a> NewRecoveryFile<'a> {
    /// Creates the file, or reads the one of an earlier attempt.
    pub(super) fn read_or_create(path: &'a Path) -> Result<Self, CommandError> {
        let pair = recovery::read_or_create(path).map_err(|error| recovery_file_error(path, error))?;
        Ok(Self { path, pair })
    }

    /// Refuses the file of an earlier request, whose key may have leaked. That of a refused attempt has no manifest.
    pub(super) fn require_unused(&self) -> Result<(), CommandError> {
        let file = recovery::read(self.path).map_err(|error| recovery_file_error(self.path, error))?;
        if file.manifest.is_none() {
            return Ok(());
        }

        let cause = "an earlier request has used this recovery key; choose a new path for --recovery-key-out";
        Err(CommandError::file_error(self.path, io::Error::other(cause)))
    }

    pub(super) fn to_public_hex(&self) -> String {
        HEXLOWER.encode(self.pair.public().as_bytes())
    }

    /// Adds the hub's identity and new keys, so that the file needs no supplement.
    pub(super) fn append_keys(&self, answer: &KeyRenewalResponse) -> Result<(), CommandError> {
        let manifest =
            LogManifest::decode(&decode_hex(answer.manifest.as_deref())?).map_err(|_| CommandError::BadAnswer)?;
        let supplement = RecoverySupplement::from_bytes(&decode_hex(answer.supplement.as_deref())?)
            .map_err(|_| CommandError::BadAnswer)?;
        let keys = supplement.decrypt_keys(&self.pair).map_err(|_| CommandError::BadAnswer)?;

        recovery::append_missing_parts(self.path, &keys, &manifest, supplement.software_keys.as_ref())
            .map_err(|error| recovery_file_error(self.path, error))
    }
}

/// Renames a supplement that a new one would overwrite. It may have the only copy of keys that are in use.
pub(super) fn move_earlier_supplement_aside(path: &Path) -> Result<(), CommandError> {
    let is_supplement =
        path.is_file() && std::fs::read(path).is_ok_and(|bytes| RecoverySupplement::from_bytes(&bytes).is_ok());
    if !is_supplement {
        return Ok(());
    }

    let mut number = 1;
    while path.with_added_extension(number.to_string()).exists() {
        number += 1;
    }
    let aside = path.with_added_extension(number.to_string());
    std::fs::rename(path, &aside).map_err(|error| CommandError::file_error(path, error))?;
    eprintln!("warning: the earlier supplement is now `{}`; keep it too", aside.display());
    Ok(())
}

fn decode_hex(field: Option<&str>) -> Result<Vec<u8>, CommandError> {
    field.and_then(|hex| HEXLOWER.decode(hex.as_bytes()).ok()).ok_or(CommandError::BadAnswer)
}

fn recovery_file_error(path: &Path, error: RecoveryError) -> CommandError {
    match error {
        RecoveryError::Io { source, .. } => CommandError::file_error(path, source),
        error => CommandError::file_error(path, io::Error::other(error)),
    }
}
