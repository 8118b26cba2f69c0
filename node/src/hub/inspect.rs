//! A look through the store while the node runs: begun once, asked after until it ends.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use cresset_hub::catalog::unreadable;
use cresset_provenance::DiskTrouble;
use cresset_provenance::unreadable::Unreadable;

use super::Hub;
use crate::api::disk::FsckState;
use crate::inspection::{Scope, answer};

/// The look that is under way, or the last one.
#[derive(Clone, Default)]
pub(super) struct Inspection(Arc<Mutex<FsckState>>);

impl Inspection {
    fn lock(&self) -> MutexGuard<'_, FsckState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Hub {
    /// How far the look through the store is, and what the last one found.
    pub(crate) fn fsck_state(&self) -> FsckState {
        self.inspection.lock().clone()
    }

    /// Begins to look through the store, unless that is under way.
    pub(crate) fn begin_fsck(&self) -> FsckState {
        let mut state = self.inspection.lock();
        if !state.running {
            *state = FsckState { running: true, ..FsckState::default() };
            let (parts, inspection) = (self.parts.clone(), self.inspection.clone());
            tokio::task::spawn_blocking(move || {
                let directory = parts.membership.snapshot().directory.clone();
                let scope = Scope { directory: &directory, own: parts.log.id };
                let report = scope.look(&parts.store, &|progress| {
                    let mut state = inspection.lock();
                    progress.part.clone_into(&mut state.part);
                    (state.done, state.total) = (progress.done, progress.total);
                });
                let mut state = inspection.lock();
                state.running = false;
                match report {
                    Ok(report) => state.report = Some(answer(&parts.store, &report)),
                    Err(error) => state.failure = Some(error.to_string()),
                }
            });
        }
        state.clone()
    }
}

/// What status says of a disk without trouble.
pub(crate) const STORE_WORKS: &str = "works";

impl Hub {
    /// The disk in words, with what to do.
    pub(super) fn disk(&self) -> String {
        let gaps = self.parts.store.gaps().map_or(0, |gaps| gaps.len());
        match self.parts.store.trouble() {
            Some(DiskTrouble::Full) => {
                "full: nothing is logged until there is room again; what is stored is served".to_owned()
            }
            Some(DiskTrouble::Damaged { detail }) => {
                format!("damaged: stop the node and run `cresset log fsck --repair` ({detail})")
            }
            Some(DiskTrouble::Refused { detail }) => {
                format!(
                    "refuses writes: look at the disk; the node tries again by itself. If this comes back, stop it and run `cresset log fsck --repair` \
                     ({detail})"
                )
            }
            None if gaps > 0 => format!("{gaps} damaged ranges are being fetched again from peers"),
            None => STORE_WORKS.to_owned(),
        }
    }

    /// What is stored and cannot be read.
    pub(crate) fn unreadable(&self) -> Unreadable {
        self.parts.store.unreadable()
    }

    /// The same in words, with what to do.
    pub(super) fn unreadable_warning(&self) -> Option<String> {
        unreadable::summary(self.unreadable()).map(|summary| format!("{summary}: {}", unreadable::REMEDY))
    }

    /// Trouble with the disk, for metrics.
    pub(super) fn disk_trouble(&self) -> Option<&'static str> {
        self.parts.store.trouble().map(|trouble| match trouble {
            DiskTrouble::Full => "full",
            DiskTrouble::Damaged { .. } => "damaged",
            DiskTrouble::Refused { .. } => "refused",
        })
    }
}
