//! After a disk loss, recovers the private data behind this hub's log commitments (openings) from backups kept by other hubs.

use std::io::Cursor;
use std::sync::Arc;
use std::time::Duration;

use cresset_crypto::EncryptionKeyPair;
use cresset_crypto::envelope::{StanzaChoice, open_direct};
use cresset_network::{EnvelopeRange, RequestError};
use cresset_protocol::codec;
use cresset_protocol::ids::{HeaderDigest, HubId, LeafIndex, TreeSize};
use cresset_protocol::limits::{
    DELIVERY_BYTES_MAX, ENVELOPE_RANGES_PER_REQUEST_MAX, HEADER_BYTES_MAX, SHARE_BYTES_MAX,
};
use cresset_protocol::log::backup::{BackedUpLeaf, Backup};
use cresset_protocol::log::leaf::{Leaf, LeafKind};
use cresset_protocol::log::slot::SlotShare;
use cresset_provenance::StoreError;
use serde::Serialize;

use super::{LifecycleService, losses, own_envelopes, rebuild};
use crate::ingest::WaitingPatch;
use crate::log::status::{self, RecoveredEnvelopeCounts};
use crate::log::{erasures, opening_backup, opening_journal};
use crate::policy::PolicyError;

const ENTRIES_PER_READ: u64 = 1_024;
const LOOK_PERIOD: Duration = Duration::from_millis(200);

/// Which commitment openings of a log were recovered.
#[derive(Clone, Debug, Default, Serialize)]
pub struct RecoveredOpenings {
    /// Backups found at other hubs.
    pub backups: u64,
    /// Leaves whose commitment opening is private.
    pub private: u64,
    /// How many private commitment openings are available.
    pub held: u64,
    /// The leaves whose commitment opening is missing, as inclusive index ranges.
    pub missing: Vec<(u64, u64)>,
}

/// The result of a recovery.
#[derive(Debug, Serialize)]
pub struct HubRecoveryReport {
    /// Origin of the log.
    pub origin: String,
    /// The number of leaves.
    pub leaves: u64,
    /// Private commitment openings.
    pub openings: RecoveredOpenings,
    /// Envelopes of published views.
    pub envelopes: RecoveredEnvelopeCounts,
    /// Restrictions that were not recovered, and what to do about them.
    pub warnings: Vec<String>,
}

/// Waits until the log is back and can be signed, then recovers envelopes and openings. `say` receives progress
/// messages.
pub async fn run(
    lifecycle: &Arc<LifecycleService>,
    recovery: &EncryptionKeyPair,
    say: impl Fn(&str),
) -> Result<HubRecoveryReport, StoreError> {
    let mut said = String::new();
    while !lifecycle.log.writer.status().gate_open {
        let words = status::signing(&lifecycle.log).to_string();
        if words != said {
            say(&words);
            said = words;
        }
        tokio::time::sleep(LOOK_PERIOD).await;
    }
    say("the log is back; looking for published objects");
    let envelopes = loop {
        match own_envelopes::found(lifecycle)? {
            Some(found) => break found,
            None => tokio::time::sleep(LOOK_PERIOD).await,
        }
    };
    // A version must not count as lost while its patch is being expanded.
    while has_untried_patch(lifecycle)? {
        tokio::time::sleep(LOOK_PERIOD).await;
    }

    say("looking for backups of private openings");
    let openings = openings(lifecycle, recovery).await?;

    say("rebuilding the records of what was published");
    cresset_tasks::block_in_place(|| rebuild::everything(lifecycle))?;

    let leaves = lifecycle.store.logs.log_size(&lifecycle.log.id)?.0;
    let mut warnings = cresset_tasks::block_in_place(|| losses::warnings(&lifecycle.publisher.catalog))?;
    warnings.extend(lost_statements(lifecycle)?);
    if let Some(PolicyError::NationalMissing(digest)) = lifecycle.publisher.policy.fault() {
        warnings.push(format!(
            "the national policy {digest} is lost. Until you adopt it again, the hub releases nothing, and accounts read under the \
             policy before it"
        ));
    }
    Ok(HubRecoveryReport { origin: lifecycle.log.origin.to_string(), leaves, openings, envelopes, warnings })
}

fn has_untried_patch(lifecycle: &LifecycleService) -> Result<bool, StoreError> {
    let waiting = WaitingPatch::of_log(&lifecycle.store, &lifecycle.log.id, 0, usize::MAX)?;
    Ok(waiting.iter().any(|patch| patch.failure.is_none()))
}

/// The warning about time slots that are back without their statements. Backups of releases up to 0.4.0 lack those of the last one.
fn lost_statements(lifecycle: &LifecycleService) -> Result<Option<String>, StoreError> {
    let logs = &lifecycle.store.logs;
    let log = &lifecycle.log.id;

    let mut slots = Vec::new();
    for_each_leaf(lifecycle, |index, leaf| {
        if leaf.kind == LeafKind::Private
            && let Some(opening) = logs.opening(log, index)?
            && codec::decode::<SlotShare>(&opening.share, SHARE_BYTES_MAX).is_ok()
            && logs.audit_part(log, index)?.is_none()
        {
            slots.push(index.to_string());
        }
        Ok(())
    })?;
    if slots.is_empty() {
        return Ok(None);
    }

    Ok(Some(format!(
        "no backup has the statements of the time slots at these leaves: {}. An audit that covers them is INCOMPLETE, so give \
         this output to your auditor",
        slots.join(", ")
    )))
}

/// A PRIVATE leaf that may refer to a backup. Only the hubs that store the backup can tell.
struct BackupCandidate {
    index: LeafIndex,
    leaf: Leaf,
    header: HeaderDigest,
}

/// Asks every connected hub for this log's backups, and stores the commitment openings that verify.
async fn openings(
    lifecycle: &Arc<LifecycleService>,
    recovery: &EncryptionKeyPair,
) -> Result<RecoveredOpenings, StoreError> {
    let mut found = RecoveredOpenings::default();
    let mut candidates = candidates(lifecycle)?;
    for peer in lifecycle.network.peers().into_iter().filter(|peer| !peer.limited) {
        let mut left = Vec::new();
        while !candidates.is_empty() {
            let rest = candidates.split_off(candidates.len().min(ENVELOPE_RANGES_PER_REQUEST_MAX));
            let asked = std::mem::replace(&mut candidates, rest);
            let kept = kept(lifecycle, peer.hub, &asked).await.unwrap_or_else(|error| {
                tracing::warn!(hub = %peer.hub, %error, "cannot find out which backups a hub stores");
                vec![false; asked.len()]
            });
            for (candidate, kept) in asked.into_iter().zip(kept) {
                match kept {
                    true if take(lifecycle, peer.hub, &candidate, recovery).await? => found.backups += 1,
                    _ => left.push(candidate),
                }
            }
        }
        candidates = left;
    }
    cresset_tasks::block_in_place(|| opening_journal::import(&lifecycle.log))?;

    // A backup may hold what was erased after it was made.
    erasures::rewind_cursors(&lifecycle.log, TreeSize(0))?;
    erasures::apply(&lifecycle.log)?;
    account(lifecycle, &mut found)?;
    Ok(found)
}

fn candidates(lifecycle: &LifecycleService) -> Result<Vec<BackupCandidate>, StoreError> {
    let mut out = Vec::new();
    for_each_leaf(lifecycle, |index, leaf| {
        if leaf.kind == LeafKind::Private {
            out.push(BackupCandidate { index, leaf, header: HeaderDigest(leaf.binding.0) });
        }
        Ok(())
    })?;
    Ok(out)
}

/// Which candidates a hub stores, found by requesting one byte of each.
async fn kept(
    lifecycle: &LifecycleService,
    hub: HubId,
    candidates: &[BackupCandidate],
) -> Result<Vec<bool>, RequestError> {
    let range = |candidate: &BackupCandidate| EnvelopeRange { header: candidate.header, offset: 0, length: 1 };
    let answers = lifecycle.network.fetch_envelopes(hub, candidates.iter().map(range).collect()).await?;
    Ok(answers.iter().map(Result::is_ok).collect())
}

/// Fetches one backup and stores the commitment openings that match their leaves.
async fn take(
    lifecycle: &Arc<LifecycleService>,
    hub: HubId,
    candidate: &BackupCandidate,
    recovery: &EncryptionKeyPair,
) -> Result<bool, StoreError> {
    let bytes_max = DELIVERY_BYTES_MAX + HEADER_BYTES_MAX as u64 + 2;
    let mut kept = Vec::new();
    if let Err(error) = lifecycle.network.fetch_envelope(hub, candidate.header, bytes_max, &mut kept).await {
        tracing::warn!(%hub, index = %candidate.index, %error, "cannot fetch a backup from the hub that stores it");
        return Ok(false);
    }
    let Some((header, body)) = opening_backup::from_kept(&lifecycle.log, &candidate.header, &kept) else {
        tracing::warn!(%hub, index = %candidate.index, "a hub sent data that is not the requested backup");
        return Ok(false);
    };
    let opened = open_direct(&header, &candidate.leaf, Cursor::new(body), StanzaChoice::Search, recovery);
    let (opening, payload) = match opened.and_then(|opened| Ok((opened.opening, opened.payload.into_vec()?))) {
        Ok(opened) => opened,
        Err(error) => {
            tracing::warn!(index = %candidate.index, %error, "cannot decrypt a backup with this recovery key");
            return Ok(false);
        }
    };
    let backup = match Backup::from_payload(&payload) {
        Ok(backup) => backup,
        Err(error) => {
            tracing::warn!(index = %candidate.index, %error, "a backup is damaged");
            return Ok(false);
        }
    };
    let mut leaves = Vec::with_capacity(backup.leaves.len() + 1);
    for leaf in backup.leaves {
        let stands = lifecycle.store.logs.entry(&lifecycle.log.id, leaf.index).map(|entry| entry.leaf);
        match stands {
            Ok(stands) if fits(lifecycle, &stands, &leaf) => leaves.push(leaf),
            _ => tracing::warn!(index = %leaf.index, "a commitment opening in a backup does not match its log entry"),
        }
    }
    let audit = Backup::slot_audit(&payload, &opening);
    leaves.push(BackedUpLeaf { index: candidate.index, opening, audit });
    lifecycle.store.logs.put_backed_up(&lifecycle.log.id, &leaves)?;
    Ok(true)
}

fn fits(lifecycle: &LifecycleService, stands: &Leaf, leaf: &BackedUpLeaf) -> bool {
    let opening = leaf.opening.check(&lifecycle.log.consortium, &lifecycle.log.id, stands).is_ok();
    opening && leaf.audit.as_ref().is_none_or(|audit| audit.check(&leaf.opening).is_ok())
}

/// Counts the recovered commitment openings and lists the missing ones.
fn account(lifecycle: &LifecycleService, found: &mut RecoveredOpenings) -> Result<(), StoreError> {
    for_each_leaf(lifecycle, |index, leaf| {
        if leaf.kind.opening_is_public() {
            return Ok(());
        }
        found.private += 1;
        if lifecycle.store.logs.opening(&lifecycle.log.id, index)?.is_some() {
            found.held += 1;
        } else {
            match found.missing.last_mut() {
                Some((_, last)) if *last + 1 == index.0 => *last = index.0,
                _ => found.missing.push((index.0, index.0)),
            }
        }
        Ok(())
    })
}

fn for_each_leaf(
    lifecycle: &LifecycleService,
    mut look: impl FnMut(LeafIndex, Leaf) -> Result<(), StoreError>,
) -> Result<(), StoreError> {
    let mut at = 0;
    let size = lifecycle.store.logs.log_size(&lifecycle.log.id)?.0;
    while at < size {
        let entries = lifecycle.store.logs.entries(&lifecycle.log.id, at..(at + ENTRIES_PER_READ).min(size))?;
        if entries.is_empty() {
            break;
        }
        for entry in entries {
            look(LeafIndex(at), entry.leaf)?;
            at += 1;
        }
    }
    Ok(())
}
