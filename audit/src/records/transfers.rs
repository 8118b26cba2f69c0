//! Checks Transfer records and imports against the roster's partner entries.

use std::collections::BTreeMap;

use cresset_federation::{
    OriginProof, PartnerLinkKind, ReceivingHub, TransferAudit, TransferItem, TransferShare, kept_share,
};
use cresset_policy::ReleaseAudit;
use cresset_protocol::ids::{ConsortiumId, UnixSeconds};
use cresset_protocol::log::private::ReleaseShare;
use cresset_protocol::log::record::Opening;
use cresset_protocol::object::marking::Tlp;
use cresset_protocol::object::publish_share::PublishShare;

use super::{IndexedLeaf, RecordChecker};
use crate::partners::{GRACE_SECONDS, TransferContext};
use crate::transfers::{ExportedItem, LoggedExport, LoggedImport, OriginProofStatus};
use crate::verdict::Verdict;
use crate::words::{chain, count, format_name};

impl RecordChecker<'_, '_> {
    pub(super) fn transfer(&mut self, at: &IndexedLeaf<'_>, opening: &Opening, audit: Option<&[u8]>) {
        let share = match TransferShare::decode(&opening.share) {
            Ok(share) => share,
            Err(error) => return self.invalid(at, error.to_string()),
        };
        let items = match audit.map(|audit| TransferAudit::open(audit, &share)) {
            Some(Ok(audit)) => audit.items,
            Some(Err(error)) => return self.invalid(at, error.to_string()),
            // The caller reports that the record's auditor-only part is missing.
            None => return,
        };
        let TransferShare { receiver, link, number: file, .. } = share;
        if share.part == 0 && self.cx.period.contains(at.leaf.time) {
            *self.out.transfers.files.entry(receiver.consortium).or_default() += 1;
        }
        // Withdrawals may be transferred even without an agreement.
        let has_objects = items.iter().any(|item| matches!(item, TransferItem::Object(_)));
        let occasion = self.occasion(at).filter(|_| has_objects);
        let ceiling = occasion.map_or(Ok(link.ceiling_max()), |occasion| self.ceiling(&occasion, &share));
        let ceiling = ceiling.unwrap_or_else(|why| {
            let partner = self.cx.agreements.name(&receiver.consortium);
            self.invalid(at, format!("file {file} to `{partner}` has objects, but {why}"));
            link.ceiling_max()
        });
        for item in items {
            let (object, version, item) = match item {
                TransferItem::Object(view) => {
                    let root = view.object_root;
                    let origin = view.origin.map_or(self.log, |origin| origin.log);
                    let format = format_name(&view.media_type).into();
                    (view.uuid, view.version, ExportedItem::View { root, format, origin, ceiling })
                }
                TransferItem::Withdrawal(taken) => (taken.uuid, taken.version, ExportedItem::Withdrawal(taken.class.0)),
            };
            let leaf = at.index;
            let time = at.leaf.time.0;
            self.out.transfers.exports.push(LoggedExport { leaf, time, receiver, link, file, object, version, item });
        }
    }

    /// Returns the strictest label that this transfer file was allowed to carry.
    fn ceiling(&self, occasion: &TransferContext, share: &TransferShare) -> Result<Tlp, &'static str> {
        if !self.cx.agreements.has_role_for(occasion, share.link) {
            return Err("the hub's roles in the roster do not allow this link type (bridge or air gap)");
        }
        match share.link {
            PartnerLinkKind::Bridge => {
                self.cx.agreements.permit(occasion, &share.receiver.consortium).map(|entry| entry.ceiling)
            }
            PartnerLinkKind::AirGap => Ok(PartnerLinkKind::AirGap.ceiling_max()),
        }
    }

    /// Records a released object's top-level TLP label. If that exceeds a partner's TLP limit, no part may be exported to it.
    pub(super) fn note_container(&mut self, table: &ReleaseAudit) {
        let container = table.container_class().and_then(|class| table.classes.get(class as usize));
        if let Some(container) = container.filter(|_| self.cx.agreements.has_bridge) {
            let known = self.out.transfers.containers.entry((table.object, table.version)).or_insert(container.tlp);
            *known = container.tlp.min(*known);
        }
    }

    /// Checks an import that the hub shared with nobody. It has no PUBLISH leaf, so its `PublishShare` is in the decision table.
    pub(super) fn kept_import(&mut self, at: &IndexedLeaf<'_>, release: &ReleaseShare, table: &[u8]) -> Option<String> {
        let bytes = Some(table).filter(|_| release.views == 0).and_then(kept_share)?;
        let is_its_own = |share: &PublishShare| (share.uuid, share.version) == (release.uuid, release.version);
        let Some(share) = PublishShare::from_bytes(&bytes).ok().filter(is_its_own) else {
            self.invalid(at, "the import in its decision table is malformed or belongs to another object");
            return None;
        };
        self.import(at, &share)
    }

    /// Verifies the origin proof of an object imported from another consortium, and describes where it came from.
    pub(super) fn import(&mut self, at: &IndexedLeaf<'_>, share: &PublishShare) -> Option<String> {
        let proof = match OriginProof::of_share(share) {
            Ok(proof) => proof?,
            Err(error) => {
                self.invalid(at, error.to_string());
                return None;
            }
        };
        let cx = self.cx;
        let occasion = self.occasion(at)?;
        let partner = proof.consortium();
        let tlp = share.marking.tlp;
        let name = cx.agreements.name(&partner);
        let entry = cx.agreements.permit(&occasion, &partner);
        let link = entry.ok().map(|entry| entry.link);
        let verified = self.origin(&proof, share, &occasion, link);
        let above = entry.ok().filter(|entry| tlp > entry.ceiling);
        let above = above.map(|entry| format!("{tlp} is above the ceiling, {}", entry.ceiling));
        for fault in [entry.err().map(str::to_owned), above, verified.clone().err()].into_iter().flatten() {
            self.invalid(at, format!("it was imported from `{name}`, but {fault}"));
        }
        let proof = verified.unwrap_or(OriginProofStatus::Invalid);
        let import = LoggedImport {
            leaf: at.index,
            time: occasion.time,
            latest: at.index,
            partner,
            link,
            sender: entry.ok().and_then(|entry| entry.sender),
            tlp,
            format: format_name(&share.media_type).into(),
            proof,
            file: None,
        };
        self.out.transfers.note_import((share.uuid, share.version, share.object_root), import);
        Some(format!("imported from `{name}`, origin {}", proof.name()))
    }

    fn origin(
        &self,
        proof: &OriginProof,
        share: &PublishShare,
        occasion: &TransferContext,
        link: Option<PartnerLinkKind>,
    ) -> Result<OriginProofStatus, String> {
        if share.parents != Some(vec![proof.leaf()]) {
            return Err("the record must name the leaf in its origin proof as its only parent".to_owned());
        }
        let agreements = &self.cx.agreements;
        let Some(rosters) = agreements.chains.get(&proof.consortium()) else {
            return Ok(OriginProofStatus::NotChecked);
        };
        let origin = match proof.verify(share, rosters, &agreements.verifier) {
            Ok(origin) => origin,
            Err(error) if error.needs_newer_roster() => return Ok(OriginProofStatus::NotChecked),
            Err(error) => return Err(format!("its origin is not proven: {}", chain(&error))),
        };
        let here = ReceivingHub { consortium: self.cx.consortium, hub: occasion.hub };
        if origin.sent_to.is_some_and(|receiver| receiver != here) {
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
        let mut unchecked = BTreeMap::<ConsortiumId, u64>::new();
        for import in self.out.transfers.imports.values().filter(|import| import.proof == OriginProofStatus::NotChecked)
        {
            *unchecked.entry(import.partner).or_default() += 1;
        }
        for (partner, imports) in unchecked.into_iter().filter(|_| self.shown) {
            let why = match self.cx.agreements.chains.get(&partner) {
                Some(rosters) => format!("version {} of its roster lacks their keys", rosters.current().version()),
                None => "its roster is not available".to_owned(),
            };
            let what = format!(
                "the origin of {} from `{}` was NOT checked, because {why}: name its newest roster file with `--partner-roster`",
                count(imports, "import"),
                self.cx.agreements.name(&partner),
            );
            self.gathered.findings.of_log(Verdict::Incomplete, &self.log, what);
        }
    }

    /// The hub, time and roster version of this leaf; `None` if no roster lists the log.
    fn occasion(&self, at: &IndexedLeaf<'_>) -> Option<TransferContext> {
        let hub = self.owner.as_ref()?.hub;
        let time = at.leaf.time.0;
        let known = self.roster_order.named_before(UnixSeconds(time.saturating_sub(GRACE_SECONDS)));
        Some(TransferContext { hub, time, known })
    }
}
