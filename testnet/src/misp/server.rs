//! The state of one mock MISP server.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Mutex, MutexGuard, PoisonError};

use rustls::pki_types::CertificateDer;

use super::store::MockMispStore;

/// Names of the callers, each of which has an API key.
pub(super) const HUB: &str = "hub";
pub(super) const NEIGHBOUR: &str = "neighbour";

pub(crate) struct MockMispServer {
    pub(crate) url: String,
    /// Its certificate, for clients that pin it.
    pub(crate) certificate_file: PathBuf,
    /// File with the API key that the hub uses.
    pub(crate) key_file: PathBuf,
    pub(super) certificate: CertificateDer<'static>,
    pub(super) keys: BTreeMap<String, &'static str>,
    pub(super) store: Mutex<MockMispStore>,
    /// How often it was called, by caller and call.
    pub(super) calls: Mutex<BTreeMap<(&'static str, String), usize>>,
}

impl MockMispServer {
    pub(super) fn lock_store(&self) -> MutexGuard<'_, MockMispStore> {
        self.store.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
