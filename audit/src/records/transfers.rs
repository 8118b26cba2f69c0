//! Checks Transfer records and imports against the roster's partner entries.

use std::collections::BTreeMap;

use cresset_federation::{
    OriginProof, PartnerLinkKind, ReceivingHub, TransferAudit, TransferItem, TransferShare, extract_imported_share,
};
use cresset_policy::ReleaseAudit;
use cresset_protocol::ids::{ConsortiumId, UnixSeconds};
use cresset_protocol::log::private::ReleaseShare;
use cresset_protocol::log::record::Opening;
use cresset_protocol::object::marking::Tlp;
use cresset_protocol::object::publish_share::PublishShare;

use super::{IndexedLeaf, RecordChecker};
use crate::formatting::{format_count, format_error, short_format_name};
use crate::partners::{GRACE_SECONDS, TransferContext};
use crate::transfers::{ExportedItem, LoggedExport, LoggedImport, OriginProofStatus};
use crate::verdict::Verdict;

impl RecordChecker<'_, '_> {
    /// Checks that the roster allowed a transfer file to another consortium, and records each item in it as an
    /// export.
    pub(super) fn check_transfer(&mut self, current: &IndexedLeaf<'_>, opening: &Opening, audit: Option<&[u8]>) {
        let share = match TransferShare::decode(&opening.share) {
            Ok(share) => share,
            Err(error) => return self.report_invalid(current, error.to_string()),
        };
        let items = match audit.map(|audit| TransferAudit::decode_and_verify(audit, &share)) {
            Some(Ok(audit)) => audit.items,
            Some(Err(error)) => return self.report_invalid(current, error.to_string()),
            // The caller reports that the record's auditor-only part is missing.
            None => return,
        };

        let TransferShare { receiver, link, number: file, .. } = share;

        // A file may be logged in several parts. Count it once.
        if share.part == 0 && self.cx.period.contains(current.leaf.time) {
            *self.out.transfers.files.entry(receiver.consortium).or_default() += 1;
        }

        // Withdrawals may be transferred even without an agreement.
        let has_objects = items.iter().any(|item| matches!(item, TransferItem::Object(_)));
        let mut ceiling = link.ceiling_max();
        if has_objects && let Some(transfer) = self.transfer_context(current) {
            match self.find_tlp_ceiling(&transfer, &share) {
                Ok(agreed_ceiling) => ceiling = agreed_ceiling,
                Err(reason) => {
                    let partner = self.cx.agreements.partner_name(&receiver.consortium);
                    self.report_invalid(current, format!("file {file} to `{partner}` has objects, but {reason}"));
                }
            }
        }

        for item in items {
            let (object, version, item) = match item {
                TransferItem::Object(view) => {
                    let root = view.object_root;
                    let origin = view.origin.map_or(self.log, |origin| origin.log);
                    let format = short_format_name(&view.media_type).into();
                    (view.uuid, view.version, ExportedItem::View { root, format, origin, ceiling })
                }
                TransferItem::Withdrawal(withdrawal) => {
                    (withdrawal.uuid, withdrawal.version, ExportedItem::Withdrawal(withdrawal.class.0))
                }
            };
            let leaf = current.index;
            let time = current.leaf.time.0;
            self.out.transfers.exports.push(LoggedExport { leaf, time, receiver, link, file, object, version, item });
        }
    }

    /// Returns the strictest label that this transfer file was allowed to carry.
    fn find_tlp_ceiling(&self, transfer: &TransferContext, share: &TransferShare) -> Result<Tlp, &'static str> {
        if !self.cx.agreements.has_role_for(transfer, share.link) {
            return Err("the hub's roles in the roster do not allow this link type (bridge or air gap)");
        }
        match share.link {
            PartnerLinkKind::Bridge => self
                .cx
                .agreements
                .find_permitting_agreement(transfer, &share.receiver.consortium)
                .map(|entry| entry.ceiling),
            PartnerLinkKind::AirGap => Ok(PartnerLinkKind::AirGap.ceiling_max()),
        }
    }

    /// Records a released object's top-level TLP label. If that exceeds a partner's TLP limit, no part may be exported to it.
    pub(super) fn record_container_label(&mut self, table: &ReleaseAudit) {
        let container = table.container_class().and_then(|class| table.classes.get(class as usize));
        if self.cx.agreements.has_bridge
            && let Some(container) = container
        {
            let known = self.out.transfers.containers.entry((table.object, table.version)).or_insert(container.tlp);
            *known = container.tlp.min(*known);
        }
    }

    /// Checks an import that the hub shared with nobody. It has no PUBLISH leaf, so its `PublishShare` is in the decision table.
    pub(super) fn check_unshared_import(
        &mut self,
        current: &IndexedLeaf<'_>,
        release: &ReleaseShare,
        table: &[u8],
    ) -> Option<String> {
        if release.views != 0 {
            return None;
        }

        let bytes = extract_imported_share(table)?;
        let is_its_own = |share: &PublishShare| (share.uuid, share.version) == (release.uuid, release.version);
        let Some(share) = PublishShare::from_bytes(&bytes).ok().filter(is_its_own) else {
            self.report_invalid(current, "the import in its decision table is malformed or belongs to another object");
            return None;
        };
        self.check_import(current, &share)
    }

    /// Verifies the origin proof of an object imported from another consortium, and describes where it came from.
    pub(super) fn check_import(&mut self, current: &IndexedLeaf<'_>, share: &PublishShare) -> Option<String> {
        let proof = match OriginProof::from_share(share) {
            Ok(Some(proof)) => proof,
            // Without a proof, the object is the hub's own.
            Ok(None) => return None,
            Err(error) => {
                self.report_invalid(current, error.to_string());
                return None;
            }
        };

        let cx = self.cx;
        let transfer = self.transfer_context(current)?;
        let partner = proof.consortium();
        let tlp = share.marking.tlp;
        let name = cx.agreements.partner_name(&partner);

        // The import needs an agreement that covers its label, and a valid proof of its origin.
        let mut faults = Vec::new();
        let agreement = cx.agreements.find_permitting_agreement(&transfer, &partner);
        match agreement {
            Ok(entry) if tlp > entry.ceiling => faults.push(format!("{tlp} is above the ceiling, {}", entry.ceiling)),
            Ok(_) => {}
            Err(fault) => faults.push(fault.to_owned()),
        }
        let link = agreement.ok().map(|entry| entry.link);
        let proof_status = match self.verify_origin(&proof, share, &transfer, link) {
            Ok(status) => status,
            Err(fault) => {
                faults.push(fault);
                OriginProofStatus::Invalid
            }
        };
        for fault in faults {
            self.report_invalid(current, format!("it was imported from `{name}`, but {fault}"));
        }

        let import = LoggedImport {
            leaf: current.index,
            time: transfer.time,
            latest: current.index,
            partner,
            link,
            sender: agreement.ok().and_then(|entry| entry.sender),
            tlp,
            format: short_format_name(&share.media_type).into(),
            proof: proof_status,
            file: None,
        };
        self.out.transfers.record_import((share.uuid, share.version, share.object_root), import);
        Some(format!("imported from `{name}`, origin {}", proof_status.name()))
    }

    /// Verifies the proof that an imported object comes from a partner's hub, and was meant for this one.
    fn verify_origin(
        &self,
        proof: &OriginProof,
        share: &PublishShare,
        transfer: &TransferContext,
        link: Option<PartnerLinkKind>,
    ) -> Result<OriginProofStatus, String> {
        if share.parents != Some(vec![proof.leaf()]) {
            return Err("the record must name the leaf in its origin proof as its only parent".to_owned());
        }

        // Without the partner's keys, the proof is neither valid nor invalid.
        let agreements = &self.cx.agreements;
        let Some(rosters) = agreements.chains.get(&proof.consortium()) else {
            return Ok(OriginProofStatus::NotChecked);
        };
        let origin = match proof.verify(share, rosters, &agreements.verifier) {
            Ok(origin) => origin,
            Err(error) if error.needs_newer_roster() => return Ok(OriginProofStatus::NotChecked),
            Err(error) => return Err(format!("its origin is not proven: {}", format_error(&error))),
        };

        let this_hub = ReceivingHub { consortium: self.cx.consortium, hub: transfer.hub };
        if origin.sent_to.is_some_and(|receiver| receiver != this_hub) {
            return Err("its origin sent it to another hub".to_owned());
        }
        if link == Some(PartnerLinkKind::Bridge) && origin.imported_from.is_some() {
            return Err("the partner had itself imported it, and a bridge allows only one hop".to_owned());
        }

        Ok(OriginProofStatus::Verified(origin.hub))
    }

    /// Adds one finding per partner with the number of imports whose origin could not be checked.
    pub(super) fn finish_transfers(&mut self) {
        self.out.transfers.truncate(self.out.signed_size);
        if !self.expects_private_records {
            return;
        }

        let mut unchecked = BTreeMap::<ConsortiumId, u64>::new();
        for import in self.out.transfers.imports.values().filter(|import| import.proof == OriginProofStatus::NotChecked)
        {
            *unchecked.entry(import.partner).or_default() += 1;
        }

        for (partner, imports) in unchecked {
            let reason = match self.cx.agreements.chains.get(&partner) {
                Some(rosters) => format!("version {} of its roster lacks their keys", rosters.current().version()),
                None => "its roster is not available".to_owned(),
            };
            let message = format!(
                "the origin of {} from `{}` was NOT checked, because {reason}: name its newest roster file with `--partner-roster`",
                format_count(imports, "import"),
                self.cx.agreements.partner_name(&partner),
            );
            self.accumulator.findings.of_log(Verdict::Incomplete, &self.log, message);
        }
    }

    /// The hub, time and roster version of this leaf; `None` if no roster lists the log.
    fn transfer_context(&self, current: &IndexedLeaf<'_>) -> Option<TransferContext> {
        let hub = self.owner.as_ref()?.hub;
        let time = current.leaf.time.0;
        let known = self.roster_order.newest_version_before(UnixSeconds(time.saturating_sub(GRACE_SECONDS)));
        Some(TransferContext { hub, time, known_roster: known })
    }
}
