//! The roster chain in the data directory: the newest versions in one file, and each older one in a file of its own.

use cresset_crypto::Verifier;
use cresset_protocol::codec;
use cresset_protocol::ids::{RosterDigest, RosterVersion, UnixSeconds};
use cresset_protocol::limits::{ROSTER_BYTES_MAX, ROSTER_CHAIN_BYTES_MAX, ROSTER_FRAME_BYTES_MAX};
use cresset_protocol::membership::VerifiedRoster;
use cresset_protocol::membership::chain::{ChainError, RosterAcceptance, RosterArchive, RosterChain};
use cresset_protocol::membership::digest::roster_digest;
use cresset_protocol::membership::roster::{RosterBody, SignedRoster};
use cresset_protocol::membership::rules::check_body;
use cresset_protocol::membership::summary::RosterSummary;
use cresset_protocol::membership::verify::RosterError;
use cresset_protocol::signing::SignatureVerifier;

use super::data_dir::{DataDir, DataDirError};

const CHAIN: &str = "chain.cbor";
/// Room for the largest body with the signatures and consents of a rescue.
const ARCHIVED_BYTES_MAX: usize = 4 * ROSTER_FRAME_BYTES_MAX;

impl RosterArchive for DataDir {
    type Error = DataDirError;

    fn store(&self, roster: &VerifiedRoster) -> Result<(), DataDirError> {
        let name = format_file_name(roster.version(), &roster.digest());
        self.roster_folder().write(&name, &codec::encode(roster.signed()))
    }

    fn load(&self, summary: &RosterSummary) -> Result<SignedRoster, DataDirError> {
        let name = format_file_name(summary.version, &summary.digest);
        let damaged = || DataDirError::Damaged { path: self.roster_folder().path(&name), what: "an archived roster" };

        // Callers take `Missing` to mean that the hub is not enrolled.
        let bytes = self.roster_folder().read_optional(&name, ARCHIVED_BYTES_MAX)?.ok_or_else(damaged)?;
        codec::decode(&bytes, ARCHIVED_BYTES_MAX).map_err(|_| damaged())
    }
}

impl DataDir {
    /// The roster chain, verified from the consortium id on. It may be abridged.
    pub fn load_roster_chain(
        &self,
        now: UnixSeconds,
        verifier: &dyn SignatureVerifier,
    ) -> Result<RosterChain, DataDirError> {
        let bytes = self.roster_folder().read(CHAIN, ROSTER_CHAIN_BYTES_MAX)?;
        RosterChain::from_stored(&self.load_consortium_id()?, &bytes, self, now, verifier)
    }

    /// The newest stored roster, **without verifying it**. It is quick, and serves only to name hubs in the service log.
    pub fn peek_newest_roster(&self) -> Option<RosterBody> {
        let bytes = self.roster_folder().read(CHAIN, ROSTER_CHAIN_BYTES_MAX).ok()?;
        let rosters: Vec<SignedRoster> = minicbor::decode(codec::map_entries(&bytes).ok()?.get(&0)?).ok()?;
        let body = codec::decode(&rosters.last()?.body, ROSTER_BYTES_MAX).ok()?;
        check_body(&body).ok()?;
        Some(body)
    }

    /// Stores the chain. A hub's first one may be outdated, so it is marked as unconfirmed.
    pub(crate) fn save_first_or_later_chain(&self, chain: &RosterChain) -> Result<(), DataDirError> {
        if !self.roster_folder().has_file(CHAIN)? {
            self.mark_roster_unconfirmed()?;
        }
        self.save_roster_chain(chain)
    }

    pub(crate) fn save_roster_chain(&self, chain: &RosterChain) -> Result<(), DataDirError> {
        self.roster_folder().write(CHAIN, &chain.to_stored())
    }

    /// Like [`RosterChain::accept`], but also for versions that `chain` has archived here. A rival of one is verified and
    /// reported as a twin, and a copy of one repairs its file.
    pub(crate) fn accept_roster(
        &self,
        chain: &mut RosterChain,
        signed: &SignedRoster,
        now: UnixSeconds,
    ) -> Result<Result<RosterAcceptance, RosterError>, DataDirError> {
        match chain.accept(signed, now, &Verifier) {
            Err(RosterError::Archived(version)) => {
                Ok(chain.load_excerpt(version, self, &Verifier)?.accept(signed, now, &Verifier))
            }
            Ok(RosterAcceptance::Known) => {
                self.repair_archived_roster(chain, signed)?;
                Ok(Ok(RosterAcceptance::Known))
            }
            acceptance => Ok(acceptance),
        }
    }

    fn repair_archived_roster(&self, chain: &RosterChain, signed: &SignedRoster) -> Result<(), DataDirError> {
        let Some(summary) = chain.find_archived(&roster_digest(&signed.body)) else { return Ok(()) };
        let is_intact = self
            .load(summary)
            .is_ok_and(|stored| stored == *signed || chain.verify_archived(summary, &stored, &Verifier).is_ok());

        if !is_intact && let Ok(roster) = chain.verify_archived(summary, signed, &Verifier) {
            tracing::warn!(version = summary.version.0, "replacing the damaged file of an archived roster");
            self.store(&roster)?;
        }
        Ok(())
    }

    /// Reads and verifies every archived roster of `chain`, and compares it with its summary. A start does neither.
    pub fn verify_roster_archive(&self, chain: &RosterChain) -> Result<(), DataDirError> {
        for summary in chain.list_summaries().iter().filter(|summary| chain.find_archived(&summary.digest).is_some()) {
            // The excerpt may take the roster from memory, so read its file too.
            chain.verify_archived(summary, &self.load(summary)?, &Verifier)?;
            if !chain.load_excerpt(summary.version, self, &Verifier)?.list_summaries().contains(summary) {
                return Err(ChainError::Archive(summary.version).into());
            }
        }
        Ok(())
    }
}

/// Adds rosters to the chain of a stopped hub, with only the newest in memory.
pub struct ChainImport {
    data_dir: DataDir,
    pub(crate) now: UnixSeconds,
    chain: Option<RosterChain>,
    position: usize,
}

impl ChainImport {
    /// Continues the stored chain, if there is one.
    pub fn new(data_dir: &DataDir, now: UnixSeconds) -> Result<Self, DataDirError> {
        let chain = match data_dir.load_roster_chain(now, &Verifier) {
            Err(DataDirError::Missing { .. }) => None,
            chain => Some(chain?),
        };
        Ok(Self { data_dir: data_dir.clone(), now, chain, position: 0 })
    }

    /// The files that it writes to.
    pub const fn data_dir(&self) -> &DataDir {
        &self.data_dir
    }

    /// Verifies the next rosters of a file, and archives old ones. The stored chain does not change yet.
    pub fn add(&mut self, rosters: &[SignedRoster]) -> Result<(), DataDirError> {
        for signed in rosters {
            let position = self.position;
            let refused = |source| ChainError::Refused { position, source };
            if let Some(chain) = &mut self.chain {
                self.data_dir.accept_roster(chain, signed, self.now)?.map_err(refused)?;
                chain.abridge(&self.data_dir)?;
            } else {
                let consortium = self.data_dir.load_consortium_id()?;
                self.chain = Some(RosterChain::found(&consortium, signed, &Verifier).map_err(refused)?);
            }
            self.position += 1;
        }
        Ok(())
    }

    /// The chain with all that was added.
    pub fn into_chain(self) -> Result<RosterChain, DataDirError> {
        Ok(self.chain.ok_or(ChainError::Empty)?)
    }
}

/// The digest is part of the name, because conflicting rosters share a version.
fn format_file_name(version: RosterVersion, digest: &RosterDigest) -> String {
    format!("version-{}-{:.32}.cbor", version.0, digest.to_string())
}
