//! Key rotation for an enrolled hub: requesting new keys, switching to them, destroying the old ones.
//!
//! Keys change only through the roster (`protocol-spec/05-membership.md` section 13), so every hub sees a change, and
//! one that this hub did not request raises an alarm.

pub mod certificate;
pub mod connection_keys;
mod epoch;
mod former;
mod issuing_service;
pub mod listing;
pub mod request;
mod retire;
pub mod supplement;
mod validity;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use cresset_token::KeyStoreError;
use parking_lot::Mutex;
use thiserror::Error;

use crate::lifecycle::LifecycleService;
use crate::log::log_keys;
use crate::membership::MembershipSnapshot;
use crate::state::data_dir::DataDirError;

const LOOK_PERIOD: Duration = Duration::from_secs(5);

/// State shared by the rotation task and the control API.
#[derive(Debug, Default)]
pub struct RenewalState {
    foreign: Mutex<Vec<&'static str>>,
    /// Held while keys are generated, so that two requests do not overwrite each other's.
    making: Mutex<()>,
    /// When the certificate in use expires, in POSIX seconds; 0 until it is loaded.
    shown_until: AtomicU64,
    /// Counts changes of the connection keys, so that their users reload them.
    key_changes: AtomicU64,
}

impl RenewalState {
    /// What the roster lists for this hub that it does not hold.
    pub fn foreign(&self) -> Vec<&'static str> {
        self.foreign.lock().clone()
    }

    fn note_key_change(&self) {
        self.key_changes.fetch_add(1, Ordering::Relaxed);
    }
}

/// Watches the roster and the clock.
pub async fn run(lifecycle: Arc<LifecycleService>) {
    let mut changes = lifecycle.membership.changes();
    let mut retired = retire::ExpiredKeyCleaner::default();
    let mut told_of = None;
    loop {
        let snapshot = changes.borrow_and_update().clone();
        tokio::task::block_in_place(|| {
            let newest = Some(snapshot.roster.digest());
            if told_of != newest {
                match tell(&lifecycle, &snapshot) {
                    Ok(()) => told_of = newest,
                    Err(error) => tracing::warn!(%error, "the roster's keys cannot be compared with the token's"),
                }
            }
            // A leaving hub has destroyed listed keys, and starts no new ones.
            if lifecycle.log.leaving.is_ordered() {
                return;
            }
            if let Err(error) = epoch::record(&lifecycle, &snapshot) {
                tracing::warn!(%error, "a change of keys is not logged yet");
            }
            if let Err(error) = retired.advance(&lifecycle, &snapshot) {
                tracing::warn!(%error, "old keys cannot be destroyed yet");
            }
        });
        tokio::select! {
            changed = changes.changed() => if changed.is_err() { return },
            () = tokio::time::sleep(LOOK_PERIOD) => {}
        }
    }
}

/// Gives the writer the roster's keys, and raises an alarm about any that are not this hub's.
fn tell(lifecycle: &LifecycleService, snapshot: &MembershipSnapshot) -> Result<(), RenewalError> {
    if let Some((_, log)) = snapshot.roster.log(&lifecycle.log.id) {
        lifecycle.log.writer.roster_changed(log_keys::held(&*lifecycle.keys, log)?, snapshot.active().len());
    }
    if lifecycle.log.leaving.is_ordered() {
        return Ok(());
    }
    let foreign = listing::foreign_to_node(lifecycle, snapshot)?;
    if !foreign.is_empty() {
        tracing::error!(
            keys = foreign.join(", "),
            "the roster lists keys for this hub that it does not have; if nobody here asked for them, call the officers"
        );
    }
    *lifecycle.renewal.foreign.lock() = foreign;
    Ok(())
}

/// Why keys cannot be changed.
#[derive(Debug, Error)]
pub enum RenewalError {
    /// The roster does not list the hub.
    #[error("the roster does not list this hub")]
    NotListed,
    /// The writer did not accept the leaf.
    #[error("the log writer returned {0}")]
    NotWritten(String),
    /// The roster claims stronger key protection than the key store has.
    #[error("the roster says that this hub's post-quantum keys are on a token, but the configured token has no ML-DSA")]
    WeakerCustody,
    /// The key store lacks a key that is in use.
    #[error("the key store lacks {0}")]
    KeyMissing(&'static str),
    /// Peers would reject the certificate.
    #[error("peers would reject the certificate: {0}")]
    Refused(#[from] rustls::Error),
    /// The certificate does not match the key store.
    #[error(transparent)]
    Tls(#[from] cresset_network::transport::TlsError),
    /// A key store error.
    #[error(transparent)]
    KeyStore(#[from] KeyStoreError),
    /// A data directory error.
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    /// A database error.
    #[error(transparent)]
    Store(#[from] cresset_provenance::StoreError),
    /// An encryption error.
    #[error(transparent)]
    Hpke(#[from] cresset_crypto::HpkeError),
    /// The random number generator failed.
    #[error(transparent)]
    Randomness(#[from] cresset_crypto::RandomnessError),
}
