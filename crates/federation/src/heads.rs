//! The latest known checkpoints of a partner's logs, kept to detect forks.

use cresset_protocol::codec::{self, CodecError};
use cresset_protocol::ids::{LogId, NodeHash, TreeSize, UnixSeconds};
use cresset_protocol::limits::ROSTER_BYTES_MAX;
use cresset_protocol::log::key_period::LogKeyPeriod;
use cresset_protocol::log::merkle::explicit_consistency_roots;
use minicbor::{Decode, Encode};

use crate::contents::EarlierSizeProof;
use crate::error::{DamagedFileError, FileError};
use crate::origin::PartnerCheckpoint;

/// A checkpoint that came in a verified file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct PartnerLogHead {
    #[n(0)]
    pub log: LogId,
    #[n(1)]
    pub size: TreeSize,
    #[n(2)]
    pub root: NodeHash,
    /// When it was signed.
    #[n(3)]
    pub time: UnixSeconds,
}

/// The largest checkpoint of each log of one partner.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PartnerLogHeads(Vec<PartnerLogHead>);

impl PartnerLogHeads {
    /// The bytes to store.
    pub fn to_bytes(&self) -> Vec<u8> {
        codec::encode(&self.0)
    }

    /// Reads stored bytes.
    ///
    /// # Errors
    /// The bytes were not produced by [`PartnerLogHeads::to_bytes`].
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, CodecError> {
        // A head is smaller than its log's entry in the roster.
        codec::decode(bytes, ROSTER_BYTES_MAX).map(Self)
    }

    pub fn all(&self) -> &[PartnerLogHead] {
        &self.0
    }

    /// Forgets a log, so that its next checkpoint is trusted. Lets an operator resume imports after a fork.
    pub fn forget(&mut self, log: &LogId) {
        self.0.retain(|head| head.log != *log);
    }

    /// Checks that a partner hub has not rewritten its append-only log between two files that it sent. Compares the
    /// new checkpoint (the log's signed size and Merkle root) with the known one, and keeps the larger. `earlier`
    /// proves the log's roots at earlier sizes. After a lost file, the known size may not be among them, and the
    /// roots are then not compared.
    pub(crate) fn verify_and_advance_head(
        &mut self,
        signed: &PartnerCheckpoint<'_>,
        earlier: &[EarlierSizeProof],
    ) -> Result<(), FileError> {
        let tree = &signed.checkpoint.checkpoint;
        let log = signed.log.id;
        let new = PartnerLogHead { log, size: tree.size, root: tree.root, time: signed.checkpoint.timestamp };
        let roots = collect_proven_roots(&new, earlier)?;

        // The first checkpoint of a log has nothing to be compared with.
        let Some(known) = self.0.iter_mut().find(|head| head.log == log) else {
            self.0.push(new);
            return Ok(());
        };

        check_continues_known_head(signed, known, &roots)?;

        // Only move forward: to a larger log, or to a later signature of the same size.
        if (new.size, new.time) > (known.size, known.time) {
            *known = new;
        }
        Ok(())
    }
}

/// Checks that a checkpoint, which proves these `roots`, neither contradicts the `known` head of its log nor
/// extends it with retired keys.
fn check_continues_known_head(
    signed: &PartnerCheckpoint<'_>,
    known: &PartnerLogHead,
    roots: &[(TreeSize, NodeHash)],
) -> Result<(), FileError> {
    let log = signed.log.id;
    let is_longer = signed.checkpoint.checkpoint.size > known.size;
    let is_fork = roots.iter().any(|(size, root)| *size == known.size && *root != known.root);

    // Check the keys first: a fork stops the import, and a thief of old keys must not be able to cause that.
    let has_retired_keys = !LogKeyPeriod::may_extend(&signed.log.keys, known.time, signed.checkpoint.timestamp);
    if has_retired_keys && (is_longer || is_fork) {
        return Err(DamagedFileError::RetiredKeys(log).into());
    }

    if is_fork {
        return Err(FileError::TwoHistories { log, origin: signed.log.origin.clone(), size: known.size });
    }
    Ok(())
}

/// Collects the roots that a checkpoint commits to: its own, and one for each proven earlier size.
fn collect_proven_roots(
    head: &PartnerLogHead,
    earlier: &[EarlierSizeProof],
) -> Result<Vec<(TreeSize, NodeHash)>, DamagedFileError> {
    let mut roots = vec![(head.size, head.root)];
    for proof in earlier {
        match explicit_consistency_roots(proof.size, head.size, &proof.hashes) {
            Ok((earlier_root, root)) if root == head.root => roots.push((proof.size, earlier_root)),
            _ => return Err(DamagedFileError::Consistency(head.log)),
        }
    }
    Ok(roots)
}
