//! Verifies a standalone evidence file, which should prove that a hub signed two histories of its log.

use std::fmt::Write as _;

use cresset_crypto::Verifier;
use cresset_protocol::codec;
use cresset_protocol::ids::{ConsortiumId, NodeHash, TreeSize, UnixSeconds};
use cresset_protocol::limits::SHARE_BYTES_MAX;
use cresset_protocol::log::checkpoint::SignedCheckpoint;
use cresset_protocol::log::evidence::EvidenceShare;
use cresset_protocol::membership::RosterFile;
use cresset_protocol::membership::chain::RosterChain;
use cresset_protocol::membership::digest::consortium_id;
use data_encoding::HEXLOWER;
use serde::Serialize;
use sha2::{Digest, Sha256};

use crate::bundle::Bundle;
use crate::formatting::format_error;
use crate::membership;
use crate::source::BundleSource;

/// A time far in the future. The verifier has no clock, so it rejects no roster as not yet valid.
const ANY_TIME: UnixSeconds = UnixSeconds(u64::MAX >> 1);

/// The result of verifying an evidence file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct EvidenceReport {
    /// SHA-256 of the file.
    pub file: String,
    /// Whether the file proves that two histories of the log were signed.
    pub proven: bool,
    /// Why verification failed.
    pub reason: Option<String>,
    /// The accused log, if it could be identified.
    pub log: Option<AccusedLog>,
    /// The two conflicting checkpoints, the smaller first. Empty unless the fork is proven.
    pub checkpoints: Vec<EvidenceCheckpoint>,
    /// The common prefix of both histories, if the evidence shows it. These leaves remain valid.
    pub common: Option<TreeSummary>,
}

/// The log that evidence is about.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct AccusedLog {
    /// Hexadecimal log id.
    pub id: String,
    /// The log's origin string from the roster.
    pub origin: String,
    /// Country of its hub.
    pub country: String,
    /// Domain of its hub.
    pub domain: String,
}

/// A checkpoint signed with both of the log's keys.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct EvidenceCheckpoint {
    /// The signed time stamp, in POSIX seconds.
    pub time: u64,
    /// The signed tree size and root hash.
    pub tree: TreeSummary,
}

/// The size and root hash of a Merkle tree.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct TreeSummary {
    /// The number of leaves.
    pub size: u64,
    /// Hexadecimal root.
    pub root: String,
}

/// Verifies and returns the roster chain of a bundle.
///
/// # Errors
/// Returns a message if the bundle cannot be opened or has no valid roster chain.
pub fn chain_of_bundle(source: &dyn BundleSource, consortium: &ConsortiumId) -> Result<RosterChain, String> {
    membership::verify_rosters_or_fail(&Bundle::open(source).map_err(format_error)?, consortium)
}

/// Verifies and returns the roster chain of a roster file.
///
/// # Errors
/// Returns a message if the file is malformed or fails verification.
pub fn chain_of_file(bytes: &[u8], consortium: &ConsortiumId) -> Result<RosterChain, String> {
    let file = RosterFile::from_bytes(bytes).map_err(format_error)?;
    RosterChain::verify_file(consortium, &file, ANY_TIME, &Verifier).map_err(format_error)
}

/// Verifies a roster file against the consortium id derived from its own first roster. The caller must check that id.
///
/// # Errors
/// Returns a message if the file is malformed or fails verification.
pub fn chain_of_any_file(bytes: &[u8]) -> Result<RosterChain, String> {
    let file = RosterFile::from_bytes(bytes).map_err(format_error)?;
    let founding = file.rosters.first().ok_or("the roster file is empty")?;
    RosterChain::verify_file(&consortium_id(&founding.body), &file, ANY_TIME, &Verifier).map_err(format_error)
}

/// Verifies evidence that a hub signed two conflicting histories of its append-only log (a fork). The hub's keys
/// are taken from `chain`, the verified versions of the member list (roster), so the file need not be trusted.
///
/// Malformed or invalid evidence is not an error: the report then says why nothing is proven.
pub fn verify(bytes: &[u8], chain: &RosterChain) -> EvidenceReport {
    // Every outcome builds on this report, which identifies the file by its hash and claims nothing yet.
    let file = HEXLOWER.encode(&Sha256::digest(bytes));
    let unproven =
        EvidenceReport { file, proven: false, reason: None, log: None, checkpoints: Vec::new(), common: None };

    let share: EvidenceShare = match codec::decode(bytes, SHARE_BYTES_MAX) {
        Ok(share) => share,
        Err(error) => return EvidenceReport { reason: Some(format_error(error)), ..unproven },
    };

    let log = membership::find_log_entry(chain, &share.log).map(|(hub, log)| AccusedLog {
        id: share.log.to_string(),
        origin: log.origin.clone(),
        country: hub.country.to_string(),
        domain: hub.domain.clone(),
    });

    // If the proof holds, report the two signed states of the log that conflict, and their common part if that is
    // known. Otherwise report who was accused, and why the proof failed.
    match membership::verify_fork_evidence(chain, &share) {
        Ok(fork) => EvidenceReport {
            proven: true,
            log,
            checkpoints: [&fork.older, &fork.newer].map(EvidenceCheckpoint::from_signed).to_vec(),
            common: fork.common.map(|common| TreeSummary::new(common.size(), common.root())),
            ..unproven
        },
        Err(reason) => EvidenceReport { reason: Some(reason), log, ..unproven },
    }
}

impl EvidenceReport {
    /// Renders the report as deterministic JSON.
    pub fn to_json(&self) -> String {
        serde_json::to_string_pretty(self).unwrap_or_default() + "\n"
    }

    /// Renders the report as human-readable text.
    pub fn to_text(&self) -> String {
        let mut out = String::new();
        let _ = self.write_text(&mut out);
        out
    }

    fn write_text(&self, out: &mut String) -> std::fmt::Result {
        let verdict = if self.proven { "PROVEN: the log signed two histories" } else { "NOT PROVEN" };
        writeln!(out, "{verdict}")?;
        if let Some(reason) = &self.reason {
            writeln!(out, "because      {reason}")?;
        }

        if let Some(log) = &self.log {
            writeln!(out, "log          {} ({} {})", log.origin, log.country, log.domain)?;
            writeln!(out, "log id       {}", log.id)?;
        }

        for signed in &self.checkpoints {
            writeln!(out, "signed       {} leaves, root {}, at {}", signed.tree.size, signed.tree.root, signed.time)?;
        }
        match &self.common {
            Some(common) => writeln!(out, "in common    {} leaves, root {}", common.size, common.root)?,
            None if self.proven => writeln!(out, "in common    not shown")?,
            None => {}
        }
        writeln!(out, "file sha256  {}", self.file)
    }
}

impl EvidenceCheckpoint {
    fn from_signed(signed: &SignedCheckpoint) -> Self {
        Self { time: signed.timestamp.0, tree: TreeSummary::new(signed.checkpoint.size, signed.checkpoint.root) }
    }
}

impl TreeSummary {
    fn new(size: TreeSize, root: NodeHash) -> Self {
        Self { size: size.0, root: root.to_string() }
    }
}
