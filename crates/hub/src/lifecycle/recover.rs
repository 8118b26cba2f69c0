//! After a disk loss, recovers the private data behind this hub's log commitments (openings) from backups kept by other hubs.
//!
//! The log itself comes back first, through [`super::pull`]. See `protocol-spec/08-storage.md` section 8.15.

use std::io::Cursor;
use std::sync::Arc;
use std::time::Duration;

use cresset_crypto::EncryptionKeyPair;
use cresset_crypto::envelope::{StanzaChoice, open_direct};
use cresset_network::{EnvelopeRange, RequestError};
use cresset_protocol::codec;
use cresset_protocol::ids::{HeaderDigest, HubId, LeafIndex, ObjectUuid, TreeSize};
use cresset_protocol::limits::{
    DELIVERY_BYTES_MAX, ENCRYPTION_KEY_OVERLAP_SECONDS, ENVELOPE_RANGES_PER_REQUEST_MAX, HEADER_BYTES_MAX,
    SHARE_BYTES_MAX,
};
use cresset_protocol::log::backup::{BackedUpLeaf, Backup};
use cresset_protocol::log::leaf::{Leaf, LeafKind};
use cresset_protocol::log::record::Opening;
use cresset_protocol::log::slot::SlotShare;
use cresset_provenance::StoreError;
use cresset_provenance::objects::ObjectStatus;
use cresset_tasks::block_in_place;
use serde::Serialize;

use super::enrol::recovery::fingerprint;
use super::renewal::recovery_key;
use super::{LifecycleService, own_envelopes, rebuild};
use crate::catalog::ownership::{has_unknown_recipients, is_complete_copy};
use crate::catalog::{Catalog, CurrentVersion};
use crate::ingest::WaitingPatch;
use crate::log::status::{self, RecoveredEnvelopeCounts};
use crate::log::{erasures, log_keys, openings};
use crate::policy::PolicyError;
use crate::quarantine::for_each_object;
use crate::state::orders::UNCONFIRMED_RESTORE;
use crate::text::format_utc_time;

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

/// Waits until the log is back and can be signed, then recovers envelopes and openings. `report_progress` receives progress
/// messages.
///
/// This is the recovery of a hub that has lost its data. Envelopes are the encrypted objects that it published.
/// Openings are the secrets that reveal its private log entries, and `recovery_keys` decrypt their backups.
pub async fn recover_hub(
    lifecycle: &Arc<LifecycleService>,
    recovery_keys: &[EncryptionKeyPair],
    report_progress: impl Fn(&str),
) -> Result<HubRecoveryReport, StoreError> {
    wait_for_log(lifecycle, &report_progress).await;

    report_progress("the log is back; looking for published objects");
    let envelopes = wait_for_envelopes(lifecycle).await?;

    report_progress("looking for backups of private openings");
    let openings = recover_openings(lifecycle, recovery_keys).await?;

    report_progress("rebuilding the records of what was published");
    block_in_place(|| rebuild::rebuild_catalog_from_own_logs(lifecycle))?;

    // What could not be recovered does not fail the recovery, but the operator has to know of it.
    let leaves = lifecycle.log.size()?.0;
    let mut warnings = describe_losses(lifecycle)?;
    warnings.extend(block_in_place(|| accept_listed_recovery_key(lifecycle, recovery_keys)));

    Ok(HubRecoveryReport { origin: lifecycle.log.origin.to_string(), leaves, openings, envelopes, warnings })
}

/// Takes the roster's recovery key as this hub's own if it is among `given`. Returns a warning otherwise.
fn accept_listed_recovery_key(lifecycle: &LifecycleService, given: &[EncryptionKeyPair]) -> Option<String> {
    let snapshot = lifecycle.membership.snapshot();
    let listed = &snapshot.roster.hub(&lifecycle.me)?.recovery_key;
    if given.iter().all(|pair| pair.public() != listed) {
        return Some(format!(
            "the roster lists the recovery key {}; repeat this command with one more --recovery-key for its file",
            fingerprint(listed)
        ));
    }

    let error = recovery_key::accept_proven_key(lifecycle, listed).err()?;
    Some(format!("cannot record the recovery key, so repeat this command: {error}"))
}

/// Returns a warning for each kind of data that the recovery could not bring back.
fn describe_losses(lifecycle: &LifecycleService) -> Result<Vec<String>, StoreError> {
    let mut warnings = block_in_place(|| describe_incomplete_objects(&lifecycle.publisher.catalog))?;
    warnings.extend(describe_lost_statements(lifecycle)?);
    warnings.extend(describe_lost_encryption_key(lifecycle));
    warnings.extend(block_in_place(|| describe_signing_delay(lifecycle)));
    if lifecycle.membership.snapshot().is_restore_unconfirmed {
        warnings.push(UNCONFIRMED_RESTORE.to_owned());
    }
    if let Some(PolicyError::NationalMissing(digest)) = lifecycle.publisher.policy().fault() {
        warnings.push(format!(
            "the national policy {digest} is lost. Until you adopt it again, the hub releases nothing, and accounts read under the \
             policy before it"
        ));
    }
    Ok(warnings)
}

/// Warns of a recently replaced encryption key that neither the backup nor a supplement had.
fn describe_lost_encryption_key(lifecycle: &LifecycleService) -> Option<String> {
    let snapshot = lifecycle.membership.snapshot();
    let listed = &snapshot.roster.hub(&lifecycle.me)?.encryption_keys;
    let held = lifecycle.membership.encryption_keys();
    let cutoff = lifecycle.log.now().0.saturating_sub(ENCRYPTION_KEY_OVERLAP_SECONDS);

    let mut successions = listed.iter().zip(listed.iter().skip(1));
    let (lost, _) = successions.find(|(key, next)| next.active_from.0 > cutoff && !held.contains_key(&key.period))?;
    Some(format!(
        "the encryption key from {} is lost, so what is sent under it cannot be read; repeat this command with its --supplement",
        format_utc_time(lost.active_from.0)
    ))
}

/// Warns if the token's log keys begin later, because the roster had already scheduled keys of a lost token.
fn describe_signing_delay(lifecycle: &LifecycleService) -> Option<String> {
    let snapshot = lifecycle.membership.snapshot();
    let (_, log) = snapshot.roster.log(&lifecycle.log.id)?;
    let from = log_keys::find_signing_periods(&*lifecycle.keys, log).ok()?.first()?.period.from;
    if from <= lifecycle.log.now() {
        return None;
    }
    Some(status::describe_wait_for_log_keys(from))
}

/// Waits until the log is back and may be signed, and reports each change of its status.
async fn wait_for_log(lifecycle: &LifecycleService, report_progress: &impl Fn(&str)) {
    let mut last_message = String::new();
    while !lifecycle.log.is_gate_open() {
        let message = status::current_signing_status(&lifecycle.log).to_string();
        if message != last_message {
            report_progress(message.strip_prefix("closed: ").unwrap_or(&message));
            last_message = message;
        }
        tokio::time::sleep(LOOK_PERIOD).await;
    }
}

/// Waits for the result of the background search for this hub's envelopes.
async fn wait_for_envelopes(lifecycle: &LifecycleService) -> Result<RecoveredEnvelopeCounts, StoreError> {
    let counts = loop {
        match own_envelopes::last_envelope_recovery_counts(lifecycle)? {
            Some(counts) => break counts,
            None => tokio::time::sleep(LOOK_PERIOD).await,
        }
    };

    // A version must not count as lost while its patch is being expanded.
    while has_untried_patch(lifecycle)? {
        tokio::time::sleep(LOOK_PERIOD).await;
    }
    Ok(counts)
}

fn has_untried_patch(lifecycle: &LifecycleService) -> Result<bool, StoreError> {
    let waiting = WaitingPatch::load_for_log(&lifecycle.store, &lifecycle.log.id, 0, usize::MAX)?;
    Ok(waiting.iter().any(|patch| patch.failure.is_none()))
}

/// The warning about time slots that are back without their statements. Backups of releases up to 0.4.0 lack those of the last one.
///
/// A time slot is a periodic log entry (leaf) that commits to the hub's statements, such as receipts. An auditor
/// needs the statements themselves. Returns `None` if none is lost.
fn describe_lost_statements(lifecycle: &LifecycleService) -> Result<Option<String>, StoreError> {
    let logs = &lifecycle.store.logs;
    let log = &lifecycle.log.id;

    let mut slots = Vec::new();
    for_each_leaf(lifecycle, |index, leaf| {
        // A private leaf is only a hash. Its opening, the record behind the hash, shows whether it is a time slot.
        // The statements are stored separately, as its audit part, so look for slots that lack that.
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
#[derive(Clone, Copy)]
struct BackupCandidate {
    index: LeafIndex,
    leaf: Leaf,
    header: HeaderDigest,
}

/// Asks every connected hub for this log's backups, and stores the commitment openings that verify.
async fn recover_openings(
    lifecycle: &Arc<LifecycleService>,
    recovery_keys: &[EncryptionKeyPair],
) -> Result<RecoveredOpenings, StoreError> {
    let mut report = RecoveredOpenings::default();

    // Each hub is asked only for what the hubs before it could not supply.
    let mut remaining = Vec::new();
    for_each_leaf(lifecycle, |index, leaf| {
        if leaf.kind == LeafKind::Private {
            remaining.push(BackupCandidate { index, leaf, header: HeaderDigest(leaf.binding.0) });
        }
        Ok(())
    })?;
    for peer in lifecycle.network.full_peers() {
        remaining =
            restore_backups_from_hub(lifecycle, peer.hub, &remaining, recovery_keys, &mut report.backups).await?;
    }

    // The local journal may have openings that no backup has yet.
    block_in_place(|| openings::restore_lost_openings(&lifecycle.log))?;

    // A backup may hold what was erased after it was made.
    erasures::rewind_cursors(&lifecycle.log, TreeSize(0))?;
    erasures::apply_new_erasures(&lifecycle.log)?;

    tally_held_and_missing_openings(lifecycle, &mut report)?;
    Ok(report)
}

/// Restores those of `candidates` that `hub` has, counts them in `restored`, and returns the others.
async fn restore_backups_from_hub(
    lifecycle: &Arc<LifecycleService>,
    hub: HubId,
    candidates: &[BackupCandidate],
    recovery_keys: &[EncryptionKeyPair],
    restored: &mut u64,
) -> Result<Vec<BackupCandidate>, StoreError> {
    let mut not_restored = Vec::new();
    for batch in candidates.chunks(ENVELOPE_RANGES_PER_REQUEST_MAX) {
        let availability = probe_stored_backups(lifecycle, hub, batch).await.unwrap_or_else(|error| {
            tracing::warn!(%hub, %error, "cannot find out which backups a hub stores");
            vec![false; batch.len()]
        });

        for (candidate, is_available) in batch.iter().zip(availability) {
            if is_available && restore_backup(lifecycle, hub, candidate, recovery_keys).await? {
                *restored += 1;
            } else {
                not_restored.push(*candidate);
            }
        }
    }
    Ok(not_restored)
}

/// Which candidates a hub stores, found by requesting one byte of each.
async fn probe_stored_backups(
    lifecycle: &LifecycleService,
    hub: HubId,
    candidates: &[BackupCandidate],
) -> Result<Vec<bool>, RequestError> {
    let range = |candidate: &BackupCandidate| EnvelopeRange { header: candidate.header, offset: 0, length: 1 };
    let answers = lifecycle.network.fetch_envelopes(hub, candidates.iter().map(range).collect()).await?;
    Ok(answers.iter().map(Result::is_ok).collect())
}

/// Fetches one of our encrypted backups from the peer `hub` after a disk loss, and stores what it contains. A
/// private log entry (leaf) is only a hash, and the backup has the records behind such hashes, their openings.
/// Returns `false` if that peer's copy is unusable, so that the caller can try another.
async fn restore_backup(
    lifecycle: &Arc<LifecycleService>,
    hub: HubId,
    candidate: &BackupCandidate,
    recovery_keys: &[EncryptionKeyPair],
) -> Result<bool, StoreError> {
    let bytes_max = DELIVERY_BYTES_MAX + HEADER_BYTES_MAX as u64 + 2;
    let mut envelope = Vec::new();
    if let Err(error) = lifecycle.network.fetch_envelope(hub, candidate.header, bytes_max, &mut envelope).await {
        tracing::warn!(%hub, index = %candidate.index, %error, "cannot fetch a backup from the hub that stores it");
        return Ok(false);
    }

    // The peer is not trusted, so check that these are the bytes that our log names.
    let Some((header, body)) = openings::from_stored_bytes(&lifecycle.log, &candidate.header, &envelope) else {
        tracing::warn!(%hub, index = %candidate.index, "a hub sent data that is not the requested backup");
        return Ok(false);
    };

    // `Search` tries each recipient entry in the header.
    for key in recovery_keys {
        let opened = open_direct(&header, &candidate.leaf, Cursor::new(body.clone()), StanzaChoice::Search, key);
        match opened.and_then(|opened| Ok((opened.opening, opened.payload.into_vec()?))) {
            Ok((opening, payload)) => return verify_and_store_backup(lifecycle, candidate, opening, &payload),
            // That is usual after a change of the recovery key. The report lists the openings that stay missing.
            Err(error) => {
                tracing::debug!(index = %candidate.index, %error, "cannot decrypt a backup with this recovery key")
            }
        }
    }
    Ok(false)
}

/// Stores the valid openings of a decrypted backup. Returns `false` if `payload` cannot be parsed.
fn verify_and_store_backup(
    lifecycle: &LifecycleService,
    candidate: &BackupCandidate,
    opening: Opening,
    payload: &[u8],
) -> Result<bool, StoreError> {
    let backup = match Backup::from_payload(payload) {
        Ok(backup) => backup,
        Err(error) => {
            tracing::warn!(index = %candidate.index, %error, "a backup is damaged");
            return Ok(false);
        }
    };

    // Keep only the openings that hash to their leaves in the log.
    let mut leaves = retain_backups_matching_log(lifecycle, backup.leaves);
    // The backup was itself logged by a leaf. That leaf's opening is in the envelope, not in the list, so add it,
    // with its statements for the auditor.
    let audit = Backup::slot_audit(payload, &opening);
    leaves.push(BackedUpLeaf { index: candidate.index, opening, audit });
    lifecycle.store.logs.put_backed_up(&lifecycle.log.id, &leaves)?;
    Ok(true)
}

/// Drops the backed-up openings that do not match the log.
fn retain_backups_matching_log(lifecycle: &LifecycleService, mut leaves: Vec<BackedUpLeaf>) -> Vec<BackedUpLeaf> {
    leaves.retain(|leaf| match lifecycle.store.logs.entry(&lifecycle.log.id, leaf.index) {
        Ok(entry) if matches_logged_leaf(lifecycle, &entry.leaf, leaf) => true,
        _ => {
            tracing::warn!(index = %leaf.index, "a commitment opening in a backup does not match its log entry");
            false
        }
    });
    leaves
}

fn matches_logged_leaf(lifecycle: &LifecycleService, logged: &Leaf, leaf: &BackedUpLeaf) -> bool {
    let is_opening_valid = leaf.opening.check(&lifecycle.log.consortium, &lifecycle.log.id, logged).is_ok();
    is_opening_valid && leaf.audit.as_ref().is_none_or(|audit| audit.check(&leaf.opening).is_ok())
}

/// Counts the recovered commitment openings and lists the missing ones.
fn tally_held_and_missing_openings(
    lifecycle: &LifecycleService,
    report: &mut RecoveredOpenings,
) -> Result<(), StoreError> {
    for_each_leaf(lifecycle, |index, leaf| {
        if leaf.kind.opening_is_public() {
            return Ok(());
        }

        report.private += 1;
        if lifecycle.store.logs.opening(&lifecycle.log.id, index)?.is_some() {
            report.held += 1;
        } else {
            match report.missing.last_mut() {
                Some((_, last)) if *last + 1 == index.0 => *last = index.0,
                _ => report.missing.push((index.0, index.0)),
            }
        }
        Ok(())
    })
}

fn for_each_leaf(
    lifecycle: &LifecycleService,
    mut visit: impl FnMut(LeafIndex, Leaf) -> Result<(), StoreError>,
) -> Result<(), StoreError> {
    for entry in lifecycle.store.logs.scan_entries(&lifecycle.log.id, 0..lifecycle.log.size()?.0) {
        let (index, entry) = entry?;
        visit(index, entry.leaf)?;
    }
    Ok(())
}

/// The most objects that one warning names. The service log has all.
const NAMED_MAX: usize = 20;

/// The objects with one kind of loss.
struct Loss {
    description: &'static str,
    count: usize,
    named: Vec<String>,
}

impl Loss {
    fn new(what: &'static str) -> Self {
        Self { description: what, count: 0, named: Vec::new() }
    }

    fn record_incomplete_object(&mut self, uuid: &ObjectUuid) {
        tracing::warn!(object = uuid.hyphenated(), loss = self.description, "an object is incomplete after a restore");
        self.count += 1;
        if self.named.len() < NAMED_MAX {
            self.named.push(uuid.hyphenated());
        }
    }

    fn format_warning(&self) -> Option<String> {
        let rest = match self.count - self.named.len() {
            0 => String::new(),
            more => format!(", and {more} more"),
        };
        (self.count > 0).then(|| format!("{}: {}{rest}", self.description, self.named.join(", ")))
    }
}

/// Scans the whole catalog for own objects that a restore left incomplete, and returns one warning for each kind of
/// loss.
fn describe_incomplete_objects(catalog: &Catalog) -> Result<Vec<String>, StoreError> {
    let mut lost = Loss::new("not served here, because the newest version is lost; publish it again or withdraw it");
    let mut partial = Loss::new("only the shared part is back; publish the file again to get the rest");
    let mut unknown_recipients =
        Loss::new("the record of the recipients is lost, so a restriction may miss hubs that got TLP:RED parts");

    for_each_object(&catalog.store, |copies| {
        let Some(own) = copies.iter().find(|copy| copy.standing == ObjectStatus::Own) else { return Ok(()) };
        let uuid = &own.object.uuid;

        match catalog.current_version(uuid)? {
            CurrentVersion::Withdrawn(newest) if newest.is_content_lost() => lost.record_incomplete_object(uuid),
            _ if has_unknown_recipients(catalog, copies)? => unknown_recipients.record_incomplete_object(uuid),
            CurrentVersion::Live(newest) if newest.header.is_none() && !is_complete_copy(catalog, &newest)? => {
                partial.record_incomplete_object(uuid);
            }
            _ => {}
        }
        Ok(())
    })?;

    Ok([lost, partial, unknown_recipients].iter().filter_map(Loss::format_warning).collect())
}
