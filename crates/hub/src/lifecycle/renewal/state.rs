//! What key renewal keeps in memory between rounds.

use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use tokio::sync::Notify;

use super::desk_client::DeskProbe;

/// State shared by the rotation task and the control API.
#[derive(Debug, Default)]
pub struct RenewalState {
    pub(super) roster_mismatches: Mutex<Vec<&'static str>>,
    /// Held while keys are generated, so that two requests do not overwrite each other's.
    pub(super) key_generation: Mutex<()>,
    /// When the certificate in use expires, in POSIX seconds; 0 until it is loaded.
    pub(super) certificate_expiry: AtomicU64,
    /// Counts changes of the connection keys, so that their users reload them.
    pub(super) key_changes: AtomicU64,
    /// Signals that the data directory has a new certificate.
    pub(crate) new_certificate: Notify,
    pub(super) desk: Mutex<Option<DeskProbe>>,
    /// The issuing service's last revocation list, so that it is not stored again every minute.
    pub(super) imported_list: Mutex<Vec<u8>>,
}

impl RenewalState {
    /// The last call to the issuing service. `None` if renewal is manual, or the first call has not ended.
    pub fn last_issuer_poll_result(&self) -> Option<DeskProbe> {
        self.desk.lock().clone()
    }

    /// What the roster lists for this hub that it does not hold.
    pub fn roster_mismatches(&self) -> Vec<&'static str> {
        self.roster_mismatches.lock().clone()
    }

    pub(super) fn record_key_change(&self) {
        self.key_changes.fetch_add(1, Ordering::Relaxed);
    }
}
