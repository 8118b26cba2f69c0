//! Hubs that are suspended although the roster lists them as active. An officer's suspension is a separate file outside the chain.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use cresset_cli::FileKind;
use cresset_crypto::Verifier;
use cresset_protocol::ids::HubId;
use cresset_protocol::limits::STATEMENT_BYTES_MAX;
use cresset_protocol::membership::RosterChain;
use cresset_protocol::membership::roster::{HubEntry, HubStatus};
use cresset_protocol::membership::suspension::{SignedSuspension, SuspensionBody, Suspensions};

use crate::error::Result;
use crate::{clock, files};

/// The suspensions in force, evaluated by the same rules as at a hub.
#[derive(Default)]
pub(crate) struct SuspendedHubs {
    by_officer: BTreeMap<HubId, SuspensionBody>,
    by_twins: Vec<HubId>,
}

impl SuspendedHubs {
    /// Reads the named files, which must verify, and every valid suspension in the folders.
    pub(crate) fn load_suspensions(chain: &RosterChain, named: &[PathBuf], folders: &[&Path]) -> Result<Self> {
        let now = clock::now();
        let read = |path: &PathBuf| -> Result<_> {
            let bytes = files::read_expected_kind(path, STATEMENT_BYTES_MAX, &[FileKind::Suspension])?;
            Ok(SignedSuspension::from_bytes(&bytes)?.verify(chain, now, &Verifier)?)
        };

        let mut verified = named.iter().map(read).collect::<Result<Vec<_>, _>>()?;
        for folder in folders {
            match files::list_regular_files(folder, STATEMENT_BYTES_MAX) {
                Ok(paths) => verified.extend(paths.iter().filter_map(|path| read(path).ok())),
                Err(error) => {
                    eprintln!("warning: cannot look for suspensions in {}: {error}", files::quote_path(folder))
                }
            }
        }

        let mut all = Suspensions::new();
        // Like a hub, ignore an officer's second suspension within 30 days.
        verified.into_iter().for_each(|suspension| drop(all.accept(suspension)));
        let counting = all.counting(chain.effective().active_hubs().count(), now);
        let by_officer = counting.into_iter().map(|(hub, body)| (hub, body.clone())).collect();
        Ok(Self { by_officer, by_twins: chain.taken_out_by_twins() })
    }

    /// An officer's suspension of a hub that would otherwise be active.
    pub(super) fn find_suspension(&self, hub: &HubEntry) -> Option<&SuspensionBody> {
        if hub.status != HubStatus::Active {
            return None;
        }
        self.by_officer.get(&hub.id)
    }

    /// The status that the hub has now.
    pub(super) fn effective_status(&self, hub: &HubEntry) -> HubStatus {
        let is_out = self.by_officer.contains_key(&hub.id) || self.by_twins.contains(&hub.id);
        if hub.status == HubStatus::Active && is_out { HubStatus::Suspended } else { hub.status }
    }
}
