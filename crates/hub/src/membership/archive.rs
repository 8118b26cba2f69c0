//! Reading rosters of any version. Only the newest are in memory; the others are in the data directory.

use std::collections::VecDeque;
use std::sync::Arc;

use cresset_crypto::Verifier;
use cresset_protocol::ids::{RosterDigest, RosterVersion};
use cresset_protocol::membership::VerifiedRoster;
use cresset_protocol::membership::chain::{ChainError, RosterChain};
use cresset_protocol::membership::roster::SignedRoster;
use parking_lot::Mutex;

use crate::state::data_dir::{DataDir, DataDirError};

/// A hub that catches up reads the grants of several logs at once, and those of one time name the same few versions.
const CACHED_ROSTERS_MAX: usize = 4;

/// The archived rosters that were read last.
#[derive(Default)]
pub(super) struct RosterCache(Mutex<VecDeque<Arc<VerifiedRoster>>>);

impl RosterCache {
    /// The roster of `chain` with this digest, if it has one.
    pub(super) fn get_or_load(
        &self,
        chain: &RosterChain,
        data_dir: &DataDir,
        digest: &RosterDigest,
    ) -> Result<Option<Arc<VerifiedRoster>>, DataDirError> {
        if let Some(roster) = chain.by_digest(digest) {
            return Ok(Some(roster.clone()));
        }
        if !chain.contains(digest) {
            return Ok(None);
        }
        if let Some(roster) = self.0.lock().iter().find(|roster| roster.digest() == *digest) {
            return Ok(Some(roster.clone()));
        }

        let roster = chain.load_roster(digest, data_dir, &Verifier)?;
        let mut cached = self.0.lock();
        cached.truncate(CACHED_ROSTERS_MAX - 1);
        if let Some(roster) = &roster {
            cached.push_front(roster.clone());
        }
        Ok(roster)
    }
}

/// The rosters of `chain` from `first` on, conflicting ones included. Each is read only when it is asked for.
pub(super) fn read_rosters_from(
    chain: RosterChain,
    data_dir: DataDir,
    first: RosterVersion,
) -> impl Iterator<Item = Result<(RosterVersion, SignedRoster), DataDirError>> {
    let summaries = chain.list_summaries().into_iter().filter(move |summary| summary.version >= first);
    summaries.map(move |summary| {
        let roster = chain.load_roster(&summary.digest, &data_dir, &Verifier)?;
        Ok((summary.version, roster.ok_or(ChainError::Archive(summary.version))?.signed().clone()))
    })
}
