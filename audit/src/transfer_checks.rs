//! Checks transfers between consortia: exports against the origins' releases, and imports against the senders' records.

use std::collections::{BTreeMap, BTreeSet};

use cresset_federation::{PartnerLinkKind, ReceivingHub};
use cresset_protocol::ids::{ConsortiumId, HubId, LogId};
use cresset_protocol::object::marking::Tlp;

use crate::context::ReplayContext;
use crate::formatting::{HubNameTable, format_count};
use crate::history::{AuditHistory, find_hubs_with_complete_records};
use crate::log::ReplaysByLog;
use crate::transfers::{
    ExportedItem, GRACE_SECONDS, LogTransfers, LoggedExport, LoggedImport, PartnerConsortium, TransferLedger,
    TransferredObjectId,
};
use crate::verdict::{Findings, Verdict};

/// Checks the data exchanged with other consortia, like reconciling two sets of books: whatever one side logged as
/// imported, the other must have logged as exported. Moves our transfer records out of the verified logs
/// (`replays`) into one ledger, and returns it. `partners` has the other sides' records. Mismatches are added to
/// `findings`.
pub(crate) fn collect_and_check_transfers(
    cx: &ReplayContext<'_>,
    replays: &mut ReplaysByLog,
    partners: &mut [AuditHistory],
    findings: &mut Findings,
) -> TransferLedger {
    let mut ledger = move_transfers_into_ledger(cx, replays);

    // Our exports can be checked without a partner, against the labels that the objects' owners logged.
    check_bridge_exports(&ledger, findings);

    // The rest needs the member list. A missing export proves a fault only if we have all of the sender's records,
    // so find the hubs for which we do.
    let Some(chain) = &cx.chain else { return ledger };
    let complete = find_hubs_with_complete_records(chain, &cx.opened, replays);
    let hubs = HubNameTable::from_chain(chain).hub_ids();
    for partner in partners {
        let name = cx.agreements.partner_name(&partner.transfers.consortium);

        // Each of our imports must match one of the partner's exports.
        let exports =
            ExportIndex::from_ledger(&partner.transfers, partner.names.hub_ids(), &partner.complete, cx.consortium);
        for fault in exports.reconcile_imports_with_exports(&format!("`{name}`"), &mut ledger, cx.public_only) {
            findings.of_leaf(fault.verdict, &fault.log, fault.leaf, fault.message);
        }

        // Each of the partner's imports must match one of our exports.
        let own_exports = ExportIndex::from_ledger(&ledger, hubs.clone(), &complete, partner.transfers.consortium);
        for fault in
            own_exports.reconcile_imports_with_exports("this consortium", &mut partner.transfers, cx.public_only)
        {
            // The partner's log is not part of our report, so the message itself must say where the fault is.
            let place = format!("log {}, leaf {} of partner `{name}`", fault.log, fault.leaf);
            findings.of_bundle(fault.verdict, format!("{place}: {}", fault.message));
        }
    }

    ledger
}

/// Moves the transfer records of all logs into one ledger, together with what is known about each partner.
fn move_transfers_into_ledger(cx: &ReplayContext<'_>, replays: &mut ReplaysByLog) -> TransferLedger {
    let mut logs = BTreeMap::new();
    for (log, replay) in replays.iter_mut() {
        let Some(owner) = &replay.owner else { continue };
        let records = std::mem::take(&mut replay.records.transfers);
        let period = replay.records.selection.period.clone();
        logs.insert(
            *log,
            LogTransfers { hub: owner.hub, is_audited: cx.audits_private_records_of_log(log), period, records },
        );
    }

    // Records can name consortia that no roster lists, such as isolated networks.
    let mut partner_ids: BTreeSet<ConsortiumId> = cx.agreements.entries().map(|partner| partner.consortium).collect();
    for LogTransfers { records, .. } in logs.values() {
        partner_ids.extend(records.files.keys().copied());
        partner_ids.extend(records.exports.iter().map(|export| export.receiver.consortium));
        partner_ids.extend(records.imports.values().map(|import| import.partner));
    }

    let partners = partner_ids.into_iter().map(|id| (id, build_partner_consortium(cx, id))).collect();
    TransferLedger { consortium: cx.consortium, logs, partners }
}

fn build_partner_consortium(cx: &ReplayContext<'_>, consortium: ConsortiumId) -> PartnerConsortium {
    let entries = cx.agreements.entries().filter(|partner| partner.consortium == consortium);
    let chain = cx.agreements.chains.get(&consortium);
    PartnerConsortium {
        name: cx.agreements.partner_name(&consortium),
        served_by: entries.map(|partner| partner.hub).collect(),
        roster: chain.map(|chain| (chain.current().version(), HubNameTable::from_chain(chain))),
    }
}

/// Checks that each export to a partner consortium was allowed. Needs the origin's bundle: Transfer records have no TLP labels.
fn check_bridge_exports(ledger: &TransferLedger, findings: &mut Findings) {
    for (log, sender) in &ledger.logs {
        for export in sender.records.exports.iter().filter(|export| export.link == PartnerLinkKind::Bridge) {
            let Some(fault) = find_bridge_export_fault(ledger, export) else { continue };

            let object = export.object.hyphenated();
            let partner = ledger.partner_name(&export.receiver.consortium);
            let message = format!("object {object} was exported to `{partner}`, but {fault}");
            findings.of_leaf(Verdict::Invalid, log, export.leaf, message);
        }
    }
}

/// Says why an object was not allowed to cross a bridge, if its origin's records show that.
fn find_bridge_export_fault(ledger: &TransferLedger, export: &LoggedExport) -> Option<String> {
    let ExportedItem::View { root, origin, ceiling, .. } = &export.item else { return None };
    let records = &ledger.logs.get(origin)?.records;

    if let Some(tlp) = records.containers.get(&(export.object, export.version))
        && tlp > ceiling
    {
        return Some(format!("it is {tlp}, above the ceiling, {ceiling}"));
    }

    let was_imported = records.imports.contains_key(&(export.object, export.version, *root));
    was_imported.then(|| "it was itself imported, and a bridge allows only one hop".to_owned())
}

/// The exports from one consortium to another, according to the sender's logs.
struct ExportIndex {
    consortium: ConsortiumId,
    /// The exported views by receiving hub and object, earliest file first.
    views: BTreeMap<(HubId, TransferredObjectId), Vec<SentView>>,
    hubs: Vec<HubId>,
    /// The sending consortium's hubs that its rosters authorise to transfer to the receiving consortium.
    bridges: BTreeSet<HubId>,
    /// The sender's hubs whose private records are all available, and up to which time.
    complete: BTreeMap<HubId, u64>,
}

struct SentView {
    sender: HubId,
    file: u64,
    ceiling: Tlp,
}

struct ImportFinding {
    verdict: Verdict,
    log: LogId,
    leaf: u64,
    message: String,
}

impl ExportIndex {
    fn from_ledger(
        ledger: &TransferLedger,
        hubs: Vec<HubId>,
        complete: &BTreeMap<HubId, u64>,
        to: ConsortiumId,
    ) -> Self {
        let mut views = BTreeMap::<_, Vec<_>>::new();
        for log in ledger.logs.values() {
            for export in log.records.exports.iter().filter(|export| export.receiver.consortium == to) {
                let LoggedExport { receiver: ReceivingHub { hub, .. }, object, version, file, .. } = *export;
                if let ExportedItem::View { root, ceiling, .. } = export.item {
                    let view = SentView { sender: log.hub, file, ceiling };
                    views.entry((hub, (object, version, root))).or_default().push(view);
                }
            }
        }

        let bridges = ledger.partners.get(&to).map_or_default(|partner| partner.served_by.clone());
        Self { consortium: ledger.consortium, views, hubs, bridges, complete: complete.clone() }
    }

    /// Matches each import in `receiving` with an export of this consortium. `name` denotes this consortium in findings.
    fn reconcile_imports_with_exports(
        &self,
        name: &str,
        receiving: &mut TransferLedger,
        public_only: bool,
    ) -> Vec<ImportFinding> {
        let mut faults = Vec::new();
        for (log, importer) in &mut receiving.logs {
            // The imports whose export may be in records that are not shown.
            let mut unmatched = Vec::new();
            for (identity, import) in &mut importer.records.imports {
                if import.partner != self.consortium {
                    continue;
                }

                let views = self.find_exports(importer.hub, *identity, import.sender);
                import.file = views.first().map(|view| (view.sender, view.file));

                let is_in_period = import.latest >= importer.period.start && import.leaf < importer.period.end;
                if let Some(reason) = self.find_import_fault(import, &views) {
                    let message = format!("it was imported from {name}, but {reason}");
                    faults.push(ImportFinding { verdict: Verdict::Invalid, log: *log, leaf: import.leaf, message });
                } else if views.is_empty() && is_in_period {
                    unmatched.push(import.leaf);
                }
            }

            // One finding covers all imports of this log that could not be checked.
            if !public_only && let Some(first) = unmatched.iter().min() {
                let message = format!(
                    "no Transfer record is shown for {} from {name}: add a whole, later bundle of the sending hub",
                    format_count(unmatched.len() as u64, "import")
                );
                faults.push(ImportFinding { verdict: Verdict::Incomplete, log: *log, leaf: *first, message });
            }
        }
        faults
    }

    /// Returns why an import provably contradicts the exported `views` of its object, if it does.
    fn find_import_fault(&self, import: &LoggedImport, views: &[&SentView]) -> Option<String> {
        match views.iter().map(|view| view.ceiling).max() {
            Some(ceiling) if import.tlp > ceiling => {
                Some(format!("it is {}, above the sender's ceiling, {ceiling}", import.tlp))
            }
            // A missing export proves a fault only if the sender's records have no gaps.
            None if self.has_complete_records_for(import) => Some("no Transfer record there lists it".to_owned()),
            _ => None,
        }
    }

    /// Returns the exports of `object` to `receiver`, earliest first. If `sender` is known, only those of that hub.
    fn find_exports(&self, receiver: HubId, object: TransferredObjectId, sender: Option<HubId>) -> Vec<&SentView> {
        let Some(views) = self.views.get(&(receiver, object)) else { return Vec::new() };
        views.iter().filter(|view| sender.is_none_or(|sender| sender == view.sender)).collect()
    }

    /// Whether the records of every possible sender of `import` are complete up to the time of the import.
    fn has_complete_records_for(&self, import: &LoggedImport) -> bool {
        let senders: Vec<HubId> = match import.sender {
            Some(sender) => vec![sender],
            None if import.link == Some(PartnerLinkKind::Bridge) && !self.bridges.is_empty() => {
                self.bridges.iter().copied().collect()
            }
            None => self.hubs.clone(),
        };
        let end = import.time.saturating_add(GRACE_SECONDS);
        senders.iter().all(|hub| self.complete.get(hub).is_some_and(|until| end <= *until))
    }
}
