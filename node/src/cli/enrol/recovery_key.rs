//! Keeps the offline recovery file and the roster's recovery key in agreement.

use std::path::Path;

use cresset_api::Output;
use cresset_crypto::Verifier;
use cresset_hub::lifecycle::enrol::EnrolError;
use cresset_hub::lifecycle::enrol::recovery::{self, fingerprint};
use cresset_hub::state::clock::system_clock;
use cresset_hub::state::data_dir::{DataDir, DataDirError};
use cresset_protocol::ids::UnixSeconds;
use cresset_protocol::signing::EncryptionPublicKey;
use serde::Serialize;

use crate::cli::error::{NodeCommandResult, NodeError};
use crate::config::Config;
use crate::storage;

#[derive(Serialize)]
struct RecoveryKeyReport {
    fingerprint: String,
}

/// The recovery key for a request, and whether the file at `path` has it. A repeated request keeps the key, because the officers may
/// approve either request.
pub(super) fn find_or_create_recovery_key(
    home: &DataDir,
    path: &Path,
    replace: bool,
    now: UnixSeconds,
) -> Result<(EncryptionPublicKey, bool), NodeError> {
    if let Some(key) = find_roster_recovery_key(home, now)? {
        return if replace {
            Err(NodeError::RecoveryKeyKept("the roster lists it already; use `cresset hub renew --keys recovery`"))
        } else {
            Ok((key, false))
        };
    }
    if replace && path.exists() {
        return Err(NodeError::RecoveryKeyKept("--recovery-key-out names an existing file; choose a new path"));
    }

    match home.load_requested_recovery_key()? {
        Some(key) if !replace && path.exists() => verify_recovery_file(path, &key).map(|()| (key, true)),
        Some(key) if !replace => Ok((key, false)),
        _ => Ok((recovery::read_or_create(path).map_err(EnrolError::from)?.public().clone(), true)),
    }
}

/// `cresset hub enrol check-recovery-key`.
pub(super) fn check_recovery_key(config: &Config, path: &Path, output: Output) -> NodeCommandResult {
    let home = DataDir::from_backend(&storage::open_for_reading(&config.hub)?, &config.hub);
    let key = find_roster_recovery_key(&home, system_clock()())?.ok_or(NodeError::NotEnrolled)?;
    verify_recovery_file(path, &key)?;
    Ok(output.print_success(&RecoveryKeyReport { fingerprint: fingerprint(&key) }, |report| {
        format!("The file has the recovery key that the roster lists: {}\n", report.fingerprint)
    })?)
}

fn verify_recovery_file(path: &Path, expected: &EncryptionPublicKey) -> Result<(), NodeError> {
    let file = recovery::read(path).map_err(NodeError::UnreadableRecoveryFile)?;
    let found = file.pair.public();
    if found != expected {
        return Err(EnrolError::OtherRecoveryKey { expected: fingerprint(expected), found: fingerprint(found) }.into());
    }
    file.manifest.map(drop).ok_or_else(|| NodeError::RecoveryFile(path.to_owned()))
}

/// The key that the roster lists for this hub; `None` before enrolment.
fn find_roster_recovery_key(home: &DataDir, now: UnixSeconds) -> Result<Option<EncryptionPublicKey>, DataDirError> {
    let roster = match home.load_roster_chain(now, &Verifier) {
        Err(DataDirError::Missing { .. }) => return Ok(None),
        chain => chain?.effective(),
    };
    Ok(roster.hub(&home.load_manifest()?.value().hub).map(|hub| hub.recovery_key.clone()))
}
