//! Fork evidence, and the status of other hubs' logs.
//!
//! Evidence is an EVIDENCE leaf in the local log, on the URGENT lane. Each hub that replicates it verifies it and
//! writes its own, so it reaches every honest hub. The sync engine decides when.

use cresset_protocol::ids::{Binding, LogId, TreeSize, UnixSeconds};
use cresset_protocol::limits::SHARE_BYTES_MAX;
use cresset_protocol::log::evidence::EvidenceShare;
use cresset_protocol::log::public::PublicShare;
use cresset_protocol::sync::engine::{STALE_S, SyncEngine};
use cresset_protocol::{codec, domain};
use cresset_provenance::log_writer::Lane;
use cresset_provenance::own_log::PublishKey;
use cresset_provenance::{NewLeaf, StoreError};

use crate::log::LocalLog;

/// The status of another hub's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MirroredLogStatus {
    /// The log is growing normally.
    Growing,
    /// No larger head for half an hour: its hub is down, or somebody holds its checkpoints back.
    Stale,
    /// It forked, and is valid up to this size.
    Frozen(TreeSize),
    /// It ended with CLOSE: its hub has left.
    Closed,
}

pub(crate) fn restore_frozen_logs(local: &LocalLog, engine: &mut SyncEngine) -> Result<(), StoreError> {
    for (_, _, bytes) in local.store.logs.all_evidence()? {
        let Ok(share) = codec::decode::<EvidenceShare>(&bytes, SHARE_BYTES_MAX) else { continue };
        engine.resume_frozen(&share);
        if share.log == local.id {
            local.writer.convicted();
        }
    }
    Ok(())
}

/// Stores new evidence and logs an alarm.
pub fn record_fork(local: &LocalLog, at: TreeSize, share: &EvidenceShare) -> Result<(), StoreError> {
    local.store.logs.put_evidence(&share.log, at, &codec::encode(share))?;
    let directory = local.membership.snapshot().directory.clone();
    let origin = directory.log(&share.log).map_or_default(|known| known.origin.clone());
    if share.log == local.id {
        local.writer.convicted();
        tracing::error!(%origin, %at, "THIS HUB'S LOG signed two histories: two nodes run with one key, or its database was restored; nothing more is signed until officers list its next generation");
    } else {
        tracing::error!(%origin, %at, "a log signed two histories; it is frozen here until officers list its next generation (`cresset audit evidence` has the proof)");
    }
    Ok(())
}

/// The status of a log, from the store.
pub fn mirrored_log_status(local: &LocalLog, log: &LogId, head_time: Option<UnixSeconds>) -> MirroredLogStatus {
    match local.store.logs.frozen_at(log) {
        Ok(Some(at)) => MirroredLogStatus::Frozen(at),
        _ if matches!(local.store.logs.is_closed(log), Ok(true)) => MirroredLogStatus::Closed,
        _ if head_time.is_some_and(|time| local.now().0.saturating_sub(time.0) > STALE_S) => MirroredLogStatus::Stale,
        _ => MirroredLogStatus::Growing,
    }
}

impl std::fmt::Display for MirroredLogStatus {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Growing => f.write_str("growing"),
            Self::Stale => f.write_str("stale"),
            Self::Frozen(at) => write!(f, "frozen at {at}"),
            Self::Closed => f.write_str("closed"),
        }
    }
}

/// Writes the EVIDENCE leaf, once.
pub(crate) fn append_evidence_leaf(local: &LocalLog, share: &EvidenceShare) {
    let key = PublishKey(domain::LOG.digest(&[b"evidence", &codec::encode(share)]));
    match local.leaf_maker(true).build_public_leaf(&PublicShare::Evidence(Box::new(share.clone())), Binding([0; 32])) {
        Ok(leaf) => {
            let leaves = vec![NewLeaf { publish_key: Some(key), ..leaf }];
            local.writer.append(leaves, Lane::Urgent, Box::new(|answer| tracing::info!(?answer, "evidence logged")));
        }
        Err(error) => tracing::error!(%error, "evidence cannot be logged"),
    }
}
