//! Checks and repairs the store, and converts the reports to API types. Used both by the running hub and by offline commands.

use cresset_attachments::ContentDamage;
use cresset_crypto::Verifier;
use cresset_hub::lifecycle::own_envelopes;
use cresset_protocol::ids::{LogId, ObjectUuid};
use cresset_protocol::sync::directory::LogDirectory;
use cresset_provenance::fsck::{
    DamageKind, FsckOptions, FsckProgress, FsckReport, RepairAction, RepairOutcome, StoreFinding,
};
use cresset_provenance::logs::StoredHead;
use cresset_provenance::unreadable::KeyAccess;
use cresset_provenance::{Store, StoreError, StoreOptions};

use super::types::{ATTACHMENT_PART, FsckFinding, FsckResponse, RepairResponse};

/// The roster data that a store check needs to verify signatures.
#[derive(Clone, Copy)]
pub struct StoreCheckScope<'a> {
    /// All logs of the consortium.
    pub directory: &'a LogDirectory,
    /// The log that this hub writes.
    pub own: LogId,
}

impl StoreCheckScope<'_> {
    /// Checks an open store.
    pub fn check_store(
        self,
        store: &Store,
        progress: &(dyn Fn(FsckProgress<'_>) + Sync),
    ) -> Result<FsckReport, StoreError> {
        let is_signed = |log: &LogId, head: &StoredHead| self.has_valid_head_signature(log, head);
        store.fsck(&self.build_fsck_options(&is_signed, progress))
    }

    /// Repairs a database that no process has open.
    pub fn repair_store(
        self,
        path: &std::path::Path,
        keys: KeyAccess,
        progress: &(dyn Fn(FsckProgress<'_>) + Sync),
    ) -> Result<(Store, RepairOutcome), StoreError> {
        let is_signed = |log: &LogId, head: &StoredHead| self.has_valid_head_signature(log, head);
        let (store, repair) = Store::repair_with(
            path,
            &StoreOptions::default(),
            &self.build_fsck_options(&is_signed, progress),
            Some(keys),
        )?;
        if repair.lost_something() {
            let leaves = match store.logs.log_size(&self.own) {
                // The first leaf was lost, so the log must be recovered as a whole.
                Err(StoreError::UnknownLog { .. }) => 0,
                size => size?.0,
            };
            own_envelopes::add_pending_leaves(&store, 0..leaves)?;
        }
        Ok((store, repair))
    }

    fn build_fsck_options<'p>(
        self,
        is_signed: &'p (dyn Fn(&LogId, &StoredHead) -> bool + Sync),
        progress: &'p (dyn Fn(FsckProgress<'_>) + Sync),
    ) -> FsckOptions<'p> {
        FsckOptions { consortium: *self.directory.consortium(), own: self.own, is_signed, progress }
    }

    fn has_valid_head_signature(self, log: &LogId, head: &StoredHead) -> bool {
        let known = self.directory.log(log);
        known.is_some_and(|known| {
            known.parse_note(&head.note).and_then(|note| known.verify_note(note, &Verifier)).is_ok()
        })
    }
}

/// Builds the API response for a store check.
pub fn build_fsck_response(store: &Store, report: &FsckReport) -> FsckResponse {
    FsckResponse {
        leaves: report.leaves,
        heads: report.heads,
        openings: report.openings,
        envelopes: report.envelopes,
        objects: report.objects,
        findings: report.findings.iter().map(|finding| describe_finding(store, finding)).collect(),
        unreadable_objects: store.unreadable().objects,
        not_decrypted: None,
        repair: None,
    }
}

/// Builds the API response for a repair, including the remaining findings.
pub fn build_repair_response(store: &Store, repair: &RepairOutcome, discarded: u64) -> FsckResponse {
    let corrected = repair.corrected.iter().map(|byte| format!("{}:{}", byte.file, byte.offset));
    let done = RepairResponse {
        corrected: corrected.collect(),
        dropped: repair.dropped.iter().map(ToString::to_string).collect(),
        found: repair.found.findings.len(),
        set_aside: repair.set_aside.as_ref().map(|path| path.display().to_string()),
        discarded,
    };
    FsckResponse { repair: Some(done), ..build_fsck_response(store, &repair.left) }
}

fn describe_finding(store: &Store, finding: &StoreFinding) -> FsckFinding {
    FsckFinding {
        log: finding.log.map(|log| store.logs.log(&log).map_or_else(|_| log.to_string(), |record| record.origin)),
        part: finding.part.to_string(),
        first: finding.range.as_ref().map(|range| range.start),
        end: finding.range.as_ref().map(|range| range.end),
        fault: finding.fault.to_string(),
        remedy: finding.remedy.to_string(),
        backup_only: finding.remedy == RepairAction::Backup,
    }
}

/// The finding for a missing or damaged file of one of this hub's attachments.
pub(super) fn build_attachment_finding((id, damage): (ObjectUuid, ContentDamage)) -> FsckFinding {
    let fault = match damage {
        ContentDamage::Missing => DamageKind::Missing,
        ContentDamage::Wrong => DamageKind::Wrong,
    };
    FsckFinding {
        log: None,
        part: ATTACHMENT_PART.to_owned(),
        first: None,
        end: None,
        fault: fault.to_string(),
        remedy: format!("copy attachments/{}.own back from a backup directory", id.hyphenated()),
        backup_only: true,
    }
}
