//! Authenticates private records against their leaves, and accounts for those that the bundle does not reveal.

use cresset_protocol::ids::LeafIndex;
use cresset_protocol::log::bundle::LogPaths;
use cresset_protocol::log::kinds::RecordKind;
use cresset_protocol::log::leaf::LeafKind;
use cresset_protocol::log::record::{AuditPart, Opening};

use super::{IndexedLeaf, RecordChecker};
use crate::bundle::BundleReadError;
use crate::formatting::format_error;
use crate::policy::decode_audit_part;
use crate::signature::VerifiedBundleSignature;
use crate::verdict::Verdict;

/// Maximum number of restores in one finding, newest first. The report's operations list all.
const RESTORES_NAMED: usize = 3;

impl RecordChecker<'_, '_> {
    /// Checks a private record that a hub reveals to its auditor. The log entry (leaf) holds only a commitment to
    /// the record, so this first verifies that the revealed data, `opening`, matches it, and then checks the
    /// content.
    ///
    /// Returns the record's kind, or `None` if the record is unknown or does not belong to the leaf. Faults become
    /// findings; an error means that the hub's export could not be read.
    pub(super) fn check_private_opening(
        &mut self,
        current: &IndexedLeaf<'_>,
        opening: &Opening,
    ) -> Result<Option<RecordKind>, BundleReadError> {
        // A hub can reveal only its own records, and each must match the commitment in its leaf.
        if !self.is_own_log {
            self.report_invalid(current, "unexpected private opening for another hub's log");
            return Ok(None);
        }
        if let Err(error) = opening.check(&self.cx.consortium, &self.log, current.leaf) {
            self.report_invalid(current, format_error(error));
            return Ok(None);
        }

        // The record must be of a kind that we know, and that this kind of log entry may carry.
        let kind = match RecordKind::of_share(&opening.share) {
            Some(kind) if current.leaf.kind.is_known() => kind,
            _ => {
                self.check_unknown_record(current, opening)?;
                return Ok(None);
            }
        };
        if kind.rule(current.leaf.kind).is_none() {
            self.report_invalid(current, format!("this kind of record is not allowed in a {} leaf", current.leaf.kind));
            return Ok(None);
        }

        // The record is what the hub logged. Now check whether what it says was allowed.
        *self.out.counts.private_openings.entry(format!("{kind:?}")).or_default() += 1;
        match self.read_audit_part(current, opening)? {
            Ok(part) => {
                let audit = part.as_ref().map(|part| part.audit.as_slice());
                self.dispatch_private_record(current, kind, opening, audit);
            }
            Err(fault) => self.report_invalid(current, fault),
        }

        Ok(Some(kind))
    }

    /// Checks a record from a newer version. It cannot be interpreted, but its audit part must still match.
    fn check_unknown_record(&mut self, current: &IndexedLeaf<'_>, opening: &Opening) -> Result<(), BundleReadError> {
        if let Err(fault) = self.read_audit_part(current, opening)? {
            self.report_invalid(current, fault);
        } else if current.leaf.kind.is_known() {
            self.report_unsupported_data(current, "the kind of its record");
        }
        Ok(())
    }

    /// Passes a private record to the check for its kind, once it is known to match its log entry, `current`.
    /// `opening` holds the record, and `audit` the additional details that only auditors get, if the hub exported
    /// them.
    fn dispatch_private_record(
        &mut self,
        current: &IndexedLeaf<'_>,
        kind: RecordKind,
        opening: &Opening,
        audit: Option<&[u8]>,
    ) {
        // A decision to share (RELEASE) is directly followed by the records that carry it out: those that hand out
        // keys and publish the data. Any other record ends that run.
        if !matches!(kind, RecordKind::Publish | RecordKind::KeyGrant) {
            self.current_release = None;
        }

        match kind {
            RecordKind::Publish => self.check_publish(current, opening, audit),
            RecordKind::Release => self.check_release(current, opening, audit),
            RecordKind::KeyGrant => self.check_key_grant(current, opening),
            RecordKind::Withdraw => self.check_and_record_withdrawal(current, opening, audit),

            // A batch of the hub's statements about others' objects, such as receipts.
            RecordKind::Slot => self.check_and_record_slot_statements(current, opening, audit),

            // A step in the handling of an alert, kept for the alert's timeline.
            RecordKind::AlertAck => {
                self.out.alerts.decode_and_record_step(current.index, current.leaf.time.0, &opening.share);
                self.out.facts.record_alert_step(current.index, current.leaf.time.0, &opening.share);
            }

            // A file sent to another consortium.
            RecordKind::Transfer => self.check_and_record_transfer(current, opening, audit),

            // A download of a large attachment, which is checked once all logs have been read.
            RecordKind::Fetch => self.record_fetch(current, opening),

            // No object leaves by these. A new kind by which one does belongs in `crate::exits`.
            RecordKind::Genesis
            | RecordKind::KeyEpoch
            | RecordKind::Policy
            | RecordKind::Roster
            | RecordKind::Heads
            | RecordKind::Evidence
            | RecordKind::Close
            | RecordKind::Continues
            | RecordKind::Erase
            | RecordKind::Derive
            | RecordKind::Sighting
            | RecordKind::Note
            | RecordKind::AccessHead
            | RecordKind::Contacts => {}
        }

        // The handlers for Publish, Release and Slot records report a missing auditor-only part themselves.
        if audit.is_none() && !matches!(kind, RecordKind::Publish | RecordKind::Release | RecordKind::Slot) {
            let fault = format!("the audit part of this {kind:?} record is not shown");
            self.report_missing_record(current.index, &fault);
        }
    }

    /// Reads and verifies a record's auditor-only part, if the bundle has it. The inner error says why it is
    /// invalid.
    pub(super) fn read_audit_part(
        &self,
        current: &IndexedLeaf<'_>,
        opening: &Opening,
    ) -> Result<Result<Option<AuditPart>, String>, BundleReadError> {
        let path = LogPaths(self.log).audit(LeafIndex(current.index));
        let Some(bytes) = self.bundle.read(&path)? else { return Ok(Ok(None)) };
        Ok(decode_audit_part(&bytes, opening).map(Some))
    }

    /// Accounts for a leaf whose record the bundle does not reveal.
    pub(super) fn record_absent_opening(&mut self, current: &IndexedLeaf<'_>) {
        if self.out.selection.may_omit(current.index) {
            self.out.counts.openings_out_of_scope += 1;
        } else {
            self.openings.record_missing(current.index);
        }
        self.assign_undisclosed_leaf_to_release(current);
        self.out.has_hidden_leaves |=
            current.leaf.kind == LeafKind::Private && self.cx.period.contains(current.leaf.time);

        // An audit part can be verified only against its opening.
        if self.has_audit && !matches!(self.bundle.read(&LogPaths(self.log).audit(LeafIndex(current.index))), Ok(None))
        {
            let message = "audit part has no commitment opening";
            self.report_leaf(Verdict::Invalid, current.index, message);
        }
    }

    /// Counts the private records that the bundle lacks, and reports them if it should contain them.
    pub(super) fn count_and_report_absent_openings(&mut self) {
        let absent = self.openings.summarise();
        self.out.counts.erased = absent.erased;
        self.out.unopened_count = absent.missing + absent.erased + self.out.counts.openings_out_of_scope;
        self.out.unopened = absent.ranges;
        if !self.expects_private_records {
            return;
        }

        self.out.counts.openings_missing = absent.missing;
        if absent.missing > 0 {
            self.report_missing_openings(absent.missing);
        }

        // Erasure excuses only views. Otherwise a hub could hide a decision by erasing it.
        for index in absent.unexcused {
            let message = "its opening was erased, and it is not a view of a RELEASE in the bundle: the decision, key \
                        grant, withdrawal or receipts in it cannot be replayed";
            self.report_leaf(Verdict::Incomplete, index, message);
        }
    }

    /// Reports `count` missing private records, with the restore that lost them, and a hint if the hub limited its export on purpose.
    fn report_missing_openings(&mut self, count: u64) {
        let mut message =
            format!("{count} private openings are neither shown nor erased: leaves {}", self.out.unopened);
        let recovered = self.out.events.describe_recovered_leaves();
        for (_, restore) in
            recovered.iter().rev().filter(|(leaves, _)| self.openings.has_any_in(leaves)).take(RESTORES_NAMED)
        {
            message += &format!("; {restore}");
        }
        self.report_log(Verdict::Incomplete, message);

        let signature = self.cx.signatures.get(&self.bundle.digest());
        if let Some(options) = signature.and_then(VerifiedBundleSignature::format_scope_options) {
            let message =
                format!("its hub exported only a part: ask for a whole bundle, or audit that part with `{options}`");
            self.report_log(Verdict::Incomplete, message);
        }
    }
}
