//! Opens the key store that a configuration names.

use std::process::Command;
use std::sync::Arc;
use std::time::Instant;

use rustix::process::{DumpableBehavior, set_dumpable_behavior};

use crate::error::{KeyStoreError, Result};
use crate::file::FileKeyStore;
use crate::isolated::IsolatedKeyStore;
use crate::keystore::KeyStore;
use crate::pin::{Pin, PinSource};
use crate::pkcs11::Pkcs11KeyStore;
use crate::pkcs11::fault::Backoff;
pub use crate::settings::{FileConfig, KeyStoreConfig, Pkcs11Config, TokenSelector};

/// Opens the configured key store, reading the PIN and logging in once.
///
/// # Errors
/// [`KeyStoreError`] if the store cannot be used. Never retry after [`KeyStoreError::PinRefused`].
pub fn open(config: &KeyStoreConfig) -> Result<Arc<dyn KeyStore>> {
    match config {
        KeyStoreConfig::File(file) => Ok(Arc::new(FileKeyStore::open(&file.directory)?)),
        KeyStoreConfig::Pkcs11(pkcs11) => {
            if matches!(pkcs11.pin, PinSource::Prompt(_)) {
                // Nobody should type a PIN only to learn that the module or the token is missing.
                Pkcs11KeyStore::check_without_login(pkcs11)?;
            }
            Ok(Arc::new(Pkcs11KeyStore::open(pkcs11, read_pin(pkcs11)?)?))
        }
    }
}

/// Like [`open`], but by default runs the PKCS#11 module in a child process, so that the caller survives a crash or hang. `signer`
/// builds the command for a program that calls [`serve`](crate::isolated::serve). Also disables core dumps.
///
/// This is for services, so it waits for a device that is locked, starting or out of sessions.
///
/// # Errors
/// As [`open`], and [`KeyStoreError::Signer`] if the child process fails before it opens the token.
pub fn open_isolated(config: &KeyStoreConfig, signer: fn() -> Command) -> Result<Arc<dyn KeyStore>> {
    if let Err(error) = set_dumpable_behavior(DumpableBehavior::NotDumpable) {
        tracing::warn!(%error, "cannot disable core dumps, which could contain secrets");
    }
    let KeyStoreConfig::Pkcs11(pkcs11) = config else { return open(config) };

    if !pkcs11.isolated && matches!(pkcs11.pin, PinSource::Prompt(_)) {
        retry_while_unavailable(|| Pkcs11KeyStore::check_without_login(pkcs11))?;
    }
    let pin = read_pin(pkcs11)?;
    if pkcs11.isolated {
        return Ok(Arc::new(retry_while_unavailable(|| IsolatedKeyStore::open(pkcs11, pin.clone(), signer))?));
    }
    Ok(Arc::new(retry_while_unavailable(|| Pkcs11KeyStore::open(pkcs11, pin.clone()))?))
}

/// Repeats `open` after each transient error. None of those follows a login that the token could have counted as failed.
fn retry_while_unavailable<T>(open: impl Fn() -> Result<T>) -> Result<T> {
    let mut backoff = Backoff::default();
    loop {
        let result = open();
        if !result.as_ref().is_err_and(KeyStoreError::is_transient) {
            return result;
        }

        if !backoff.last_attempt_failed() {
            tracing::warn!("the token is locked, starting or out of sessions; waiting for it");
        }
        std::thread::sleep(backoff.start_pause(Instant::now()));
    }
}

fn read_pin(config: &Pkcs11Config) -> Result<Pin> {
    Ok(config.pin.read(&format!("the token with {}", config.token))?)
}
