//! Forks: what this hub does when a log signed two histories, and how the logs of others stand.
//!
//! Evidence travels as an EVIDENCE leaf in the own log, on the URGENT lane: whoever replicates it judges it and writes one
//! too, so that it reaches every honest hub as any other leaf does. The engine says when.

use cresset_protocol::ids::{Binding, LogId, TreeSize, UnixSeconds};
use cresset_protocol::limits::SHARE_BYTES_MAX;
use cresset_protocol::log::evidence::EvidenceShare;
use cresset_protocol::log::public::PublicShare;
use cresset_protocol::sync::engine::{Engine, STALE_S};
use cresset_protocol::{codec, domain};
use cresset_provenance::log_writer::Lane;
use cresset_provenance::own_log::PublishKey;
use cresset_provenance::{NewLeaf, StoreError};

use crate::log::LocalLog;
use crate::log::records::LeafMaker;

/// How the log of another hub stands here.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogStanding {
    /// It grows.
    Growing,
    /// No larger head for half an hour: its hub is down, or somebody holds its checkpoints back.
    Stale,
    /// It signed two histories, and counts up to a size.
    Frozen(TreeSize),
    /// It ended with CLOSE: its hub has left.
    Closed,
}

/// Freezes again what was frozen before the engine started.
pub(crate) fn resume(local: &LocalLog, engine: &mut Engine) -> Result<(), StoreError> {
    for (_, _, bytes) in local.store.all_evidence()? {
        let Ok(share) = codec::decode::<EvidenceShare>(&bytes, SHARE_BYTES_MAX) else { continue };
        engine.resume_frozen(&share);
        if share.log == local.id {
            local.writer.convicted();
        }
    }
    Ok(())
}

/// Keeps new evidence and tells people.
pub fn record(local: &LocalLog, at: TreeSize, share: &EvidenceShare) -> Result<(), StoreError> {
    local.store.put_evidence(&share.log, at, &codec::encode(share))?;
    let directory = local.membership.snapshot().directory.clone();
    let origin = directory.log(&share.log).map(|known| known.origin.clone()).unwrap_or_default();
    if share.log == local.id {
        local.writer.convicted();
        tracing::error!(%origin, %at, "THIS HUB'S LOG signed two histories: two nodes run with one key, or its database was restored; nothing more is signed until officers list its next generation");
    } else {
        tracing::error!(%origin, %at, "a log signed two histories; it is frozen here until officers list its next generation (`cresset evidence` has the proof)");
    }
    Ok(())
}

/// How a log stands, by what is on disk.
pub fn standing(local: &LocalLog, log: &LogId, head_time: Option<UnixSeconds>) -> LogStanding {
    match local.store.frozen_at(log) {
        Ok(Some(at)) => LogStanding::Frozen(at),
        _ if matches!(local.store.is_closed(log), Ok(true)) => LogStanding::Closed,
        _ if head_time.is_some_and(|time| local.now().0.saturating_sub(time.0) > STALE_S) => LogStanding::Stale,
        _ => LogStanding::Growing,
    }
}

impl std::fmt::Display for LogStanding {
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
pub(crate) fn testify(local: &LocalLog, share: &EvidenceShare) {
    let maker = LeafMaker { consortium: &local.consortium, log: &local.id, time: local.now(), urgent: true };
    let key = PublishKey(domain::LOG.digest(&[b"evidence", &codec::encode(share)]));
    match maker.public(&PublicShare::Evidence(Box::new(share.clone())), Binding([0; 32])) {
        Ok(leaf) => {
            let leaf = NewLeaf { publish_key: Some(key), ..leaf };
            local.writer.append(
                vec![leaf],
                Lane::Urgent,
                Box::new(|answer| tracing::info!(?answer, "evidence logged")),
            );
        }
        Err(error) => tracing::error!(%error, "evidence cannot be logged"),
    }
}
