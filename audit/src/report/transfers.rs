//! The transfers of the audited period, summed up for each partner.

use std::collections::BTreeMap;

use cresset_protocol::ids::{ConsortiumId, UnixSeconds};
use cresset_protocol::log::bundle_signature::Period;
use serde::Serialize;

use crate::formatting::{format_count, format_thousands};
use crate::transfers::{ExportedItem, OriginProofStatus, TransferLedger, TransferRecords};

/// The limitations that the report states for transfers.
pub(super) const LIMIT: &str = "A Transfer record names objects, but not which of their parts were sent. Only the importing hub marks an object as an \
     import. A partner's roster is verified against its consortium id, but a newer one may exist.";

/// Totals of the exports to and imports from one partner consortium.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub(crate) struct PartnerReport {
    pub(crate) partner: String,
    consortium: String,
    /// The newest available version of the partner's roster.
    roster_version: Option<u64>,
    /// The verdict on the partner's bundles, if any were provided.
    verdict: Option<&'static str>,
    result: Option<String>,
    files_left: u64,
    /// The number of exported object versions, counting repeats.
    pub(crate) objects_left: u64,
    pub(crate) withdrawals_left: u64,
    pub(crate) objects_arrived: u64,
    pub(crate) origins_verified: u64,
    /// The number of imports that match a Transfer record in the partner's bundles.
    records_found: u64,
}

/// Verdict and digest of the replay of each partner's bundles.
pub(crate) type PartnerResults = BTreeMap<ConsortiumId, (&'static str, String)>;

impl PartnerReport {
    /// Returns one report per partner, sorted by name. Partners with neither a transfer nor a bundle are omitted.
    pub(crate) fn from_ledger(ledger: &TransferLedger, period: &Period, results: &PartnerResults) -> Vec<Self> {
        // A partner whose bundles were replayed gets a report even without transfers.
        let mut sums: BTreeMap<ConsortiumId, Self> = results.keys().map(|id| (*id, Self::default())).collect();
        for (_, log) in ledger.audited_logs() {
            Self::add_transfers(&mut sums, &log.records, period);
        }

        let mut reports = Vec::new();
        for (id, sum) in sums {
            let roster = ledger.partners.get(&id).and_then(|partner| partner.roster.as_ref());
            let (verdict, result) = results.get(&id).cloned().unzip();
            let partner = ledger.partner_name(&id).to_owned();
            let roster_version = roster.map(|(version, _)| version.0);
            reports.push(Self { partner, consortium: id.to_string(), roster_version, verdict, result, ..sum });
        }
        reports.sort_by(|a, b| a.partner.cmp(&b.partner));
        reports
    }

    /// Adds one log's files, exports and imports to the sums of their partners.
    fn add_transfers(sums: &mut BTreeMap<ConsortiumId, Self>, records: &TransferRecords, period: &Period) {
        for (receiver, files) in &records.files {
            sums.entry(*receiver).or_default().files_left += files;
        }

        for export in records.exports.iter().filter(|export| period.contains(UnixSeconds(export.time))) {
            let sum = sums.entry(export.receiver.consortium).or_default();
            match export.item {
                ExportedItem::View { .. } => sum.objects_left += 1,
                ExportedItem::Withdrawal(_) => sum.withdrawals_left += 1,
            }
        }

        for import in records.imports.values().filter(|import| period.contains(UnixSeconds(import.time))) {
            let sum = sums.entry(import.partner).or_default();
            sum.objects_arrived += 1;
            sum.origins_verified += u64::from(matches!(import.proof, OriginProofStatus::Verified(_)));
            sum.records_found += u64::from(import.file.is_some());
        }
    }

    /// Summarises the exports and imports, and how far they were verified.
    pub(crate) fn to_sentences(&self) -> String {
        let mut text = format!(
            "To `{}`: {} and {}, in {}. From it: {}.",
            self.partner,
            format_count(self.objects_left, "object"),
            format_count(self.withdrawals_left, "withdrawal"),
            format_count(self.files_left, "file"),
            format_count(self.objects_arrived, "object"),
        );
        if self.objects_arrived > 0 {
            text += &format!(" {}", self.describe_import_checks());
        }
        text.extend(self.verdict.map(|verdict| format!(" The partner's own bundles are {verdict}.")));
        text
    }

    fn describe_import_checks(&self) -> String {
        let origins = match self.objects_arrived - self.origins_verified {
            0 => "Every origin is verified.".to_owned(),
            others => format!("The origin is NOT verified for {} of the imports.", format_thousands(others)),
        };
        let records = match (self.verdict, self.objects_arrived - self.records_found) {
            (None, _) => "Without the partner's bundles, its Transfer records were not compared.".to_owned(),
            (Some(_), 0) => "The partner's Transfer records list every import.".to_owned(),
            (Some(_), others) => format!("Imports without a Transfer record: {}.", format_thousands(others)),
        };
        format!("{origins} {records}")
    }
}
