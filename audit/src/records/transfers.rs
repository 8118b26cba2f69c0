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
use crate::transfers::{ExportedItem, GRACE_SECONDS, LoggedExport, LoggedImport, OriginProofStatus, TransferContext};
use crate::verdict::Verdict;

impl RecordChecker<'_, '_> {
    /// Checks the log entry for a file that a hub sent to another consortium, which needs an agreement in the
    /// member list (roster). `opening` describes the file and its receiver; `audit`, which only auditors get, lists
    /// the items in it. Each item is remembered as an export, to be compared with other logs later. Faults become
    /// findings.
    pub(super) fn check_and_record_transfer(
        &mut self,
        current: &IndexedLeaf<'_>,
        opening: &Opening,
        audit: Option<&[u8]>,
    ) {
        let share = match TransferShare::decode(&opening.share) {
            Ok(share) => share,
            Err(error) => return self.report_invalid(current, error.to_string()),
        };

        // The list of items must be the one that the file's description commits to.
        let items = match audit.map(|audit| TransferAudit::decode_and_verify(audit, &share)) {
            Some(Ok(audit)) => audit.items,
            Some(Err(error)) => return self.report_invalid(current, error.to_string()),
            // The caller reports that the record's auditor-only part is missing.
            None => return,
        };

        // A file may be logged in several parts. Count it once.
        if share.part == 0 && self.cx.period.contains(current.leaf.time) {
            *self.out.transfers.files.entry(share.receiver.consortium).or_default() += 1;
        }

        // Check the agreement. Its ceiling is the strictest confidentiality label that the items may have.
        // Withdrawals may be transferred even without an agreement.
        let has_objects = items.iter().any(|item| matches!(item, TransferItem::Object(_)));
        let agreed_ceiling = if has_objects { self.check_export_agreement(current, &share) } else { None };
        let ceiling = agreed_ceiling.unwrap_or(share.link.max_allowed_tlp());

        for item in items {
            self.record_export(current, &share, item, ceiling);
        }
    }

    /// Returns the strictest label that the agreement with the receiver allows, and reports if there is no agreement.
    fn check_export_agreement(&mut self, current: &IndexedLeaf<'_>, share: &TransferShare) -> Option<Tlp> {
        let transfer = self.build_transfer_context(current)?;
        match self.find_tlp_ceiling(&transfer, share) {
            Ok(ceiling) => Some(ceiling),
            Err(reason) => {
                let partner = self.cx.agreements.partner_name(&share.receiver.consortium);
                self.report_invalid(current, format!("file {} to `{partner}` has objects, but {reason}", share.number));
                None
            }
        }
    }

    /// Records one item of a transfer file.
    fn record_export(&mut self, current: &IndexedLeaf<'_>, share: &TransferShare, item: TransferItem, ceiling: Tlp) {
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

        let TransferShare { receiver, link, number: file, .. } = *share;
        let leaf = current.index;
        let time = current.leaf.time.0;
        self.out.transfers.exports.push(LoggedExport { leaf, time, receiver, link, file, object, version, item });
    }

    /// Returns the strictest label that this transfer file was allowed to carry.
    fn find_tlp_ceiling(&self, transfer: &TransferContext, share: &TransferShare) -> Result<Tlp, &'static str> {
        if !self.cx.agreements.has_role_for_link(transfer, share.link) {
            return Err("the hub's roles in the roster do not allow this link type (bridge or air gap)");
        }
        match share.link {
            PartnerLinkKind::Bridge => self
                .cx
                .agreements
                .find_permitting_agreement(transfer, &share.receiver.consortium)
                .map(|entry| entry.ceiling),
            PartnerLinkKind::AirGap => Ok(PartnerLinkKind::AirGap.max_allowed_tlp()),
        }
    }

    /// Records a released object's top-level TLP label. If that exceeds a partner's TLP limit, no part may be exported to it.
    pub(super) fn record_top_level_tlp(&mut self, table: &ReleaseAudit) {
        let container = table.container_class().and_then(|class| table.classes.get(class as usize));
        if self.cx.agreements.has_bridge
            && let Some(container) = container
        {
            let known = self.out.transfers.containers.entry((table.object, table.version)).or_insert(container.tlp);
            *known = container.tlp.min(*known);
        }
    }

    /// Checks an import that the hub shared with nobody. It has no PUBLISH leaf, so its `PublishShare` is in the decision table.
    pub(super) fn verify_and_record_unshared_import(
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
        self.verify_and_record_import(current, &share)
    }

    /// Verifies the origin proof of an object imported from another consortium, and describes where it came from.
    pub(super) fn verify_and_record_import(
        &mut self,
        current: &IndexedLeaf<'_>,
        share: &PublishShare,
    ) -> Option<String> {
        let proof = match OriginProof::from_share(share) {
            Ok(Some(proof)) => proof,
            // Without a proof, the object is the hub's own.
            Ok(None) => return None,
            Err(error) => {
                self.report_invalid(current, error.to_string());
                return None;
            }
        };

        let import = self.verify_import(current, share, &proof)?;
        let name = self.cx.agreements.partner_name(&import.partner);
        let description = format!("imported from `{name}`, origin {}", import.proof.name());
        self.out.transfers.record_import((share.uuid, share.version, share.object_root), import);
        Some(description)
    }

    /// Reports why an import from `partner` is invalid.
    fn report_invalid_import(&mut self, current: &IndexedLeaf<'_>, partner: &ConsortiumId, fault: &str) {
        let name = self.cx.agreements.partner_name(partner);
        self.report_invalid(current, format!("it was imported from `{name}`, but {fault}"));
    }

    /// Checks an object that a hub took in from a partner consortium and published again in the log entry
    /// `current`. `share` describes the object, and `proof` ties it to the log of the hub that first published it.
    /// Reports any faults, and returns the import's entry for the list of transfers, or `None` if the importing hub
    /// is unknown.
    fn verify_import(
        &mut self,
        current: &IndexedLeaf<'_>,
        share: &PublishShare,
        proof: &OriginProof,
    ) -> Option<LoggedImport> {
        let transfer = self.build_transfer_context(current)?;
        let partner = proof.consortium();
        let tlp = share.marking.tlp;

        let agreement = self.cx.agreements.find_permitting_agreement(&transfer, &partner);
        match agreement {
            Ok(entry) if tlp > entry.ceiling => {
                self.report_invalid_import(current, &partner, &format!("{tlp} is above the ceiling, {}", entry.ceiling))
            }
            Ok(_) => {}
            Err(fault) => self.report_invalid_import(current, &partner, fault),
        }

        // The import also needs a valid proof that one of the partner's hubs published it.
        let link = agreement.ok().map(|entry| entry.link);
        let proof_status = self.verify_origin(proof, share, &transfer, link).unwrap_or_else(|fault| {
            self.report_invalid_import(current, &partner, &fault);
            OriginProofStatus::Invalid
        });

        // List the import even if it is faulty, so that the auditor sees everything that arrived.
        Some(LoggedImport {
            leaf: current.index,
            time: transfer.time,
            latest: current.index,
            partner,
            link,
            sender: agreement.ok().and_then(|entry| entry.sender),
            tlp,
            format: short_format_name(&share.media_type).into(),
            proof: proof_status,

            // Filled in later, if the partner's records show which file carried the object.
            file: None,
        })
    }

    /// Verifies that an object imported from another consortium, described by `share`, was really published by a
    /// hub there and was meant for the importing hub. `link` is the kind of connection that the two consortia
    /// agreed on. Returns the original publisher, or `NotChecked` if we lack the partner's keys. An error says why
    /// the import is invalid.
    fn verify_origin(
        &self,
        proof: &OriginProof,
        share: &PublishShare,
        transfer: &TransferContext,
        link: Option<PartnerLinkKind>,
    ) -> Result<OriginProofStatus, String> {
        // The import must cite as its source exactly the log entry that the proof is about.
        if share.parents != Some(vec![proof.claimed_leaf_ref()]) {
            return Err("the record must name the leaf in its origin proof as its only parent".to_owned());
        }

        // Without the partner's keys, the proof is neither valid nor invalid.
        let agreements = &self.cx.agreements;
        let Some(rosters) = agreements.chains.get(&proof.consortium()) else {
            return Ok(OriginProofStatus::NotChecked);
        };
        let origin = match proof.verify(share, rosters, &agreements.verifier) {
            Ok(origin) => origin,

            // Our copy of the partner's member list is too old, which is not a fault of the import.
            Err(error) if error.needs_newer_roster() => return Ok(OriginProofStatus::NotChecked),
            Err(error) => return Err(format!("its origin is not proven: {}", format_error(error))),
        };

        // The proof is genuine. It must also show that the object was allowed to travel here.
        let this_hub = ReceivingHub { consortium: self.cx.consortium, hub: transfer.hub };
        if origin.sent_to.is_some_and(|receiver| receiver != this_hub) {
            return Err("its origin sent it to another hub".to_owned());
        }

        // Over a bridge, a partner may pass on its own members' objects, but not a third consortium's.
        if link == Some(PartnerLinkKind::Bridge) && origin.imported_from.is_some() {
            return Err("the partner had itself imported it, and a bridge allows only one hop".to_owned());
        }

        Ok(OriginProofStatus::Verified(origin.hub))
    }

    /// Adds one finding per partner with the number of imports whose origin could not be checked.
    pub(super) fn report_unchecked_imports_per_partner(&mut self) {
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
            self.report_log(Verdict::Incomplete, message);
        }
    }

    /// The hub, time and roster version of this leaf; `None` if no roster lists the log.
    fn build_transfer_context(&self, current: &IndexedLeaf<'_>) -> Option<TransferContext> {
        let hub = self.owner.as_ref()?.hub;
        let time = current.leaf.time.0;
        let known = self.roster_order.newest_version_before(UnixSeconds(time.saturating_sub(GRACE_SECONDS)));
        Some(TransferContext { hub, time, known_roster: known })
    }
}
