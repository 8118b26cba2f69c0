//! Checks that the hub could return after the loss of its token.

use cresset_crypto::Verifier;
use cresset_hub::lifecycle::enrol::recovery::fingerprint;
use cresset_hub::state::clock::system_clock;
use cresset_hub::state::data_dir::DataDir;
use cresset_hub::state::escrow::{EscrowError, EscrowSeal};
use cresset_token::TokenCheck as Finding;

use crate::config::Config;

const CHECK: &str = "escrow";
const RESTART: &str = "start or restart the hub, which updates the escrow or logs why it cannot; then make a backup";

/// Compares the escrow with the operator's choice and the roster. `None` before enrolment.
pub(super) fn check_escrow(config: &Config, data_dir: &DataDir) -> Option<Finding> {
    if matches!(data_dir.is_token_recovery_pending(), Ok(true)) {
        let remedy = "when the officers have signed, run `cresset hub recover` with --welcome or --desk";
        return Some(Finding::fail(CHECK, "the recovery on a new token is not finished", remedy));
    }

    let roster = data_dir.load_roster_chain(system_clock()(), &Verifier).ok()?.effective();
    let listed = &roster.hub(&data_dir.load_manifest().ok()?.value().hub)?.recovery_key;

    // On PostgreSQL, the key-encryption key is not in a file. Each backup checks it there.
    let folder = data_dir.keys_folder();
    let wrapped_kek =
        if folder.is_in_postgres() { None } else { std::fs::read(config.hub.data_keys_dir().join("kek")).ok() };
    let seal = EscrowSeal::load_complete(folder, wrapped_kek.as_deref());

    Some(match (data_dir.wants_escrow, seal) {
        (false, Err(EscrowError::Missing)) => Finding::ok(CHECK, "off, as configured: only the token opens a backup"),
        (false, _) => Finding::warn(CHECK, "switched off, but still on this disk", RESTART),
        (true, Err(EscrowError::Missing)) => Finding::warn(CHECK, "on, but not written yet", RESTART),
        (true, Err(error)) => Finding::fail(CHECK, error.to_string(), RESTART),
        (true, Ok(seal)) if seal.recovery_key() != listed => Finding::warn(
            CHECK,
            format!("sealed to the recovery key {}, but the roster lists another", fingerprint(seal.recovery_key())),
            "after a restore, run `cresset hub recover` with the newest recovery file; if nobody here asked for a new key, call the officers",
        ),
        (true, Ok(_)) => Finding::ok(CHECK, format!("sealed to the recovery key {}", fingerprint(listed))),
    })
}
