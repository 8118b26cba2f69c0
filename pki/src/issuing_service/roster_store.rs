//! The roster chain of the issuing service.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::SystemTime;

use cresset_crypto::Verifier;
use cresset_protocol::ids::ConsortiumId;
use cresset_protocol::membership::RosterChain;
use cresset_protocol::membership::roster::SignedRoster;

use crate::error::Result;
use crate::{clock, files, membership};

/// Modification time and size, to detect changes to a file. `None` if the file is missing.
type FileState = Option<(SystemTime, u64)>;

/// The service's roster chain. Files and hubs can only extend it, so a stale copy never brings a removed hub back.
pub(super) struct RosterStore {
    /// The issuing CA's own copy, which its other commands use too.
    saved_path: PathBuf,
    /// The file of `--roster`.
    offered_path: PathBuf,
    cache: Mutex<CachedChain>,
}

/// Cached because verifying the chain is expensive and anybody can send requests.
struct CachedChain {
    chain: Arc<RosterChain>,
    files: [FileState; 2],
    /// Whether the chain has versions that a restart would lose.
    is_unsaved: bool,
}

impl RosterStore {
    /// Verifies the chain from the consortium id. One of the two files must exist.
    pub(super) fn open(consortium: &ConsortiumId, saved: PathBuf, offered: PathBuf) -> Result<Self> {
        let chain =
            Arc::new(membership::read_and_verify_chain(if saved.exists() { &saved } else { &offered }, consortium)?);
        let files = [modified_time_and_size(&saved), None];
        Ok(Self {
            saved_path: saved,
            offered_path: offered,
            cache: Mutex::new(CachedChain { chain, files, is_unsaved: false }),
        })
    }

    /// The newest chain.
    pub(super) fn refresh_and_get_chain(&self) -> Arc<RosterChain> {
        self.lock_and_refresh().chain.clone()
    }

    /// Verifies and adds rosters, up to the first that is invalid.
    pub(super) fn verify_and_add_rosters(&self, rosters: &[SignedRoster]) -> Result<()> {
        let mut cache = self.lock_and_refresh();
        let outcome = cache.verify_and_extend(rosters);
        cache.save_if_changed(&self.saved_path).and(outcome)
    }

    /// Locks the cached chain, extends it from any roster file that has changed, and saves it if it grew.
    fn lock_and_refresh(&self) -> MutexGuard<'_, CachedChain> {
        let mut cache = self.cache.lock().unwrap_or_else(PoisonError::into_inner);
        let has_failed_before = cache.is_unsaved;
        self.load_changed_files(&mut cache);

        // Every request retries a failed write, but only the first failure is logged here.
        if let Err(error) = cache.save_if_changed(&self.saved_path)
            && !has_failed_before
        {
            tracing::warn!(%error, "cannot save the roster");
        }
        cache
    }

    /// Extends the chain from each roster file whose time or size has changed. An unusable file is only logged.
    fn load_changed_files(&self, cache: &mut CachedChain) {
        let mut states = cache.files;
        for (path, known) in [&self.saved_path, &self.offered_path].into_iter().zip(&mut states) {
            let state = modified_time_and_size(path);
            let previous_state = std::mem::replace(known, state);
            if state == previous_state || state.is_none() {
                continue;
            }

            if let Err(error) =
                membership::read_unverified_roster_file(path).and_then(|file| cache.verify_and_extend(&file.rosters))
            {
                tracing::warn!(%error, file = %path.display(), "cannot use the roster file");
            }
        }
        cache.files = states;
    }
}

impl CachedChain {
    fn save_if_changed(&mut self, path: &Path) -> Result<()> {
        if self.is_unsaved {
            files::write(path, &self.chain.to_file().to_bytes())?;
            self.is_unsaved = false;
        }
        Ok(())
    }

    fn verify_and_extend(&mut self, rosters: &[SignedRoster]) -> Result<()> {
        let mut next = RosterChain::clone(&self.chain);
        let outcome = rosters.iter().try_for_each(|roster| next.accept(roster, clock::now(), &Verifier).map(drop));
        if next.iter().map(Arc::as_ptr).ne(self.chain.iter().map(Arc::as_ptr)) {
            tracing::info!(version = next.current().version().0, "roster accepted");
            // A removal must apply even if the disk is full.
            self.chain = Arc::new(next);
            self.is_unsaved = true;
        }
        Ok(outcome?)
    }
}

fn modified_time_and_size(path: &Path) -> FileState {
    let metadata = fs::metadata(path).ok()?;
    Some((metadata.modified().ok()?, metadata.len()))
}
