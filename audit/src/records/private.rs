//! Passes private records to their checks, and accounts for those that the bundle does not reveal.

use cresset_protocol::ids::LeafIndex;
use cresset_protocol::log::bundle::LogPaths;
use cresset_protocol::log::kinds::RecordKind;
use cresset_protocol::log::leaf::LeafKind;
use cresset_protocol::log::record::Opening;

use super::inspect::{Content, InspectedRecord};
use super::{IndexedLeaf, RecordChecker};
use crate::signature::VerifiedBundleSignature;
use crate::verdict::Verdict;

/// Maximum number of restores in one finding, newest first. The report's operations list all.
const RESTORES_NAMED: usize = 3;

impl RecordChecker<'_, '_> {
    /// Checks whether what a private record says was allowed, once its `opening` is known to match its leaf. Returns the
    /// record's kind, or `None` if that is unknown or does not belong in this leaf.
    pub(super) fn check_private_record(
        &mut self,
        current: &IndexedLeaf<'_>,
        opening: &Opening,
        record: Result<InspectedRecord, String>,
    ) -> Option<RecordKind> {
        // A record from a newer version cannot be interpreted, but its audit part must still match.
        let Some(kind) = RecordKind::of_share(&opening.share).filter(|_| current.leaf.kind.is_known()) else {
            if let Err(fault) = record {
                self.report_invalid(current, fault);
            } else if current.leaf.kind.is_known() {
                self.report_unsupported_data(current, "the kind of its record");
            }
            return None;
        };
        if kind.rule(current.leaf.kind).is_none() {
            self.report_invalid(current, format!("this kind of record is not allowed in a {} leaf", current.leaf.kind));
            return None;
        }

        *self.out.counts.private_openings.entry(format!("{kind:?}")).or_default() += 1;
        // A decision to share (RELEASE) is directly followed by the records that carry it out: those that hand out
        // keys and publish the data. Any other record ends that run.
        if !matches!(kind, RecordKind::Publish | RecordKind::KeyGrant) {
            self.current_release = None;
        }

        match record {
            Ok(record) => self.dispatch_private_record(current, kind, opening, record),
            Err(fault) => self.report_invalid(current, fault),
        }
        Some(kind)
    }

    /// Passes a private record to the check for its kind.
    fn dispatch_private_record(
        &mut self,
        current: &IndexedLeaf<'_>,
        kind: RecordKind,
        opening: &Opening,
        record: InspectedRecord,
    ) {
        let audit = record.audit.as_ref().map(|part| part.audit.as_slice());
        match record.content {
            Content::Release(evaluation) => return self.check_release(current, *evaluation, audit),
            Content::Slot(statements) => return self.record_slot(current, statements.zip(audit)),
            Content::Other => {}
        }

        match kind {
            RecordKind::Release | RecordKind::Slot => {}
            RecordKind::Publish => self.check_publish(current, opening, audit),
            RecordKind::KeyGrant => self.check_key_grant(current, opening),
            RecordKind::Withdraw => self.check_and_record_withdrawal(current, opening, audit),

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

        // The handler for Publish records reports a missing auditor-only part itself.
        if audit.is_none() && kind != RecordKind::Publish {
            let fault = format!("the audit part of this {kind:?} record is not shown");
            self.report_missing_record(current.index, &fault);
        }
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
