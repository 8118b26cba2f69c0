//! What the running hub adds to an exported audit bundle: its latest statements and its signature.

use cresset_protocol::ids::UnixSeconds;
use cresset_protocol::log::bundle_signature::{BundleSignature, ExportStatement};
use cresset_protocol::sync::heartbeat::SLOT_S;
use cresset_token::KeyStoreError;
use thiserror::Error;

use super::LifecycleService;
use crate::log::events::{WaitingEvents, collect_due_events};
use crate::log::log_keys;
use crate::sync::heartbeat::{HeartbeatError, HeartbeatWriter};

/// Logs the queued receipts, destruction records and events now instead of in the next time slot, so that an audit bundle includes them.
///
/// # Errors
/// If the leaf is not written. The statements then keep waiting.
pub fn log_waiting_statements(lifecycle: &LifecycleService) -> Result<(), HeartbeatError> {
    let log = &lifecycle.log;
    let can_write = log.is_gate_open() && !log.leaving.is_requested();
    if !can_write {
        return Ok(());
    }

    collect_due_events(log);
    let has_statements = !lifecycle.store.queues.statements(1)?.is_empty();
    if !has_statements && !WaitingEvents::load(&lifecycle.store)?.are_due_before_export() {
        return Ok(());
    }

    HeartbeatWriter::new(lifecycle.sync.clone()).write_slot(UnixSeconds(log.now().0 / SLOT_S * SLOT_S))
}

/// Signs an audit bundle with the log keys that the roster lists for the time of its export.
pub fn sign_audit_bundle(
    lifecycle: &LifecycleService,
    statement: &ExportStatement,
    at: UnixSeconds,
) -> Result<BundleSignature, SigningError> {
    let snapshot = lifecycle.membership.snapshot();
    let (_, entry) = snapshot.roster.log(&statement.log).ok_or(SigningError::NoKeys)?;
    let held = log_keys::find_signing_periods(&*lifecycle.keys, entry)?;
    let current = held.iter().find(|held| entry.keys_at(at) == Some(&held.period.keys)).ok_or(SigningError::NoKeys)?;

    Ok(statement.sign_with(log_keys::sign(&*lifecycle.keys, &current.names, &statement.signing_bytes())?))
}

/// Why an audit bundle cannot be signed.
#[derive(Debug, Error)]
pub enum SigningError {
    /// The hub has left, or its keys were destroyed.
    #[error("this hub holds no log keys that the roster lists for this time")]
    NoKeys,
    /// The HSM token failed.
    #[error(transparent)]
    Token(#[from] KeyStoreError),
}
