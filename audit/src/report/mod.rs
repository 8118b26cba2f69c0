//! The report of a replay, as text and as deterministic JSON. The digest of the JSON identifies the result.

mod log;
mod text;

use std::collections::BTreeMap;

use cresset_protocol::ids::{ConsortiumId, UnixSeconds};
use cresset_protocol::log::bundle_signature::Period;
use cresset_protocol::membership::chain::RosterChain;
use data_encoding::HEXLOWER;
use serde::Serialize;
use sha2::{Digest, Sha256};

use crate::alerts::AlertReport;
use crate::bundle::Bundle;
use crate::context::ReplayAccumulator;
use crate::formatting::{format_count, format_rfc3339, format_thousands, sanitise_for_terminal};
use crate::journey::ObjectJourney;
use crate::operations::{HubOperations, Notice};
use crate::policy::{CLAIMED_INPUTS, VERIFIED_INPUTS};
use crate::request::{ReplayOptions, ReplayRequest};
use crate::signature::VerifiedBundleSignature;
use crate::suspensions::{SuspensionReport, Suspensions};
use crate::titles::ObjectTitles;
use crate::transfers::{ExportedItem, OriginProofStatus, TransferLedger};
use crate::verdict::{Finding, Findings, Verdict};

pub(crate) use self::log::ConfirmationSummary;
pub use self::log::LogReport;
pub use crate::context::ScopeSource;

/// The identifier and version of the JSON format.
pub const FORMAT: &str = "cresset-audit/1";

/// The result of a replay. Nothing in it depends on when, where or from which path it was made.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Report {
    /// Always [`FORMAT`].
    pub format: &'static str,
    pub verdict: Verdict,
    /// The exit code for the verdict.
    pub exit_code: u8,
    /// The consortium; none if no bundle could be opened.
    pub consortium: Option<String>,
    /// Whether the auditor supplied the consortium id.
    pub consortium_named: bool,
    /// Start of the audited period, if specified.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub since: Option<u64>,
    /// The hubs to which the audit was limited.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub concerning: Vec<String>,
    /// End of the audited period, if specified.
    pub until: Option<u64>,
    /// Who chose the logs in scope; none if no bundle could be opened.
    pub scope_chosen_by: Option<ScopeSource>,
    /// The bundles, sorted by digest.
    pub bundles: Vec<BundleReport>,
    /// The roster chain.
    pub rosters: Option<RosterReport>,
    /// The logs, sorted by id.
    pub logs: Vec<LogReport>,
    /// How far other hubs have confirmed the logs; `None` if the verdict is UNANCHORED or worse.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) confirmation: Option<ConfirmationSummary>,
    /// Each object's history from release to erasure, sorted by log, UUID and version.
    pub objects: Vec<ObjectJourney>,
    /// The number of log leaves left out of `objects`, because the report lists a limited number of objects.
    pub objects_omitted: u64,
    #[serde(skip_serializing_if = "AlertReport::is_empty")]
    pub(crate) alerts: AlertReport,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) transfers: Vec<PartnerReport>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) operations: Vec<HubOperations>,
    /// The problems that were found.
    pub findings: Vec<Finding>,
    /// The number of findings omitted because of the limit.
    pub findings_omitted: u64,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) notices: Vec<Notice>,
    /// Where the inputs of the decisions come from.
    pub decision_inputs: DecisionInputs,
    /// What the replay cannot prove.
    pub limits: Vec<String>,
    #[serde(skip)]
    pub(crate) titles: ObjectTitles,
}

/// The inputs of release decisions, grouped by whether they could be verified.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct DecisionInputs {
    /// Confirmed by roster and log.
    pub verified: [&'static str; VERIFIED_INPUTS.len()],
    /// Claimed by the deciding hub.
    pub claimed: [&'static str; CLAIMED_INPUTS.len()],
}

/// The summary of one bundle.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct BundleReport {
    /// Digest of its manifest file, or of those digests of all of a hub's archives in a directory.
    pub digest: String,
    /// The number of files that the manifest lists.
    pub files: u64,
    /// The total size of these files.
    pub bytes: u64,
    /// The exporting hub's log.
    pub own_log: Option<String>,
    /// The exporting hub's signed statement, if the bundle is signed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub signed: Option<VerifiedBundleSignature>,
}

/// The summary of the roster chain.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct RosterReport {
    /// Newest version.
    pub version: u64,
    pub digest: String,
    /// The number of active hubs in the newest version.
    pub active_hubs: u64,
    /// Versions that were verifiably authorised by the hubs and the root key instead of a quorum of officers.
    pub rescued: Vec<u64>,
    /// Versions for which officers signed conflicting rosters. An unresolved conflict is also reported as a finding.
    pub twins: Vec<u64>,
    /// Hub suspensions that an officer signed and the exporting hubs applied.
    pub suspensions: Vec<SuspensionReport>,
}

impl BundleReport {
    pub(crate) fn from_bundle(bundle: &Bundle<'_>, signed: Option<&VerifiedBundleSignature>) -> Self {
        let totals = bundle.count_files();
        let own_logs = bundle.manifest().logs.iter().filter(|log| log.own);
        Self {
            digest: HEXLOWER.encode(&bundle.digest()),
            files: totals.files,
            bytes: totals.bytes,
            own_log: own_logs.max_by_key(|log| log.origin.generation()).map(|log| log.log.to_string()),
            signed: signed.cloned(),
        }
    }
}

impl RosterReport {
    pub(crate) fn from_chain(chain: &RosterChain, suspensions: &Suspensions) -> Self {
        let current = chain.current();
        let versions: Vec<u64> = chain.iter().map(|roster| roster.version().0).collect();
        let conflicts = versions.chunk_by(|a, b| a == b).filter(|same_version| same_version.len() > 1);
        Self {
            version: current.version().0,
            digest: current.digest().to_string(),
            active_hubs: current.active_hubs().count() as u64,
            rescued: chain.iter().filter(|roster| roster.signed().rescue.is_some()).map(|r| r.version().0).collect(),
            twins: conflicts.filter_map(|twins| twins.first().copied()).collect(),
            suspensions: suspensions.to_reports(chain),
        }
    }
}

impl Report {
    /// Completes a report that has its sections, if there are any, with the faults collected on the way
    /// (`accumulator`). The overall verdict is the worst among the hubs' exports (bundles) and the logs under
    /// audit. Other logs count only if they show a forgery or two conflicting histories.
    pub(crate) fn conclude(
        self,
        request: &ReplayRequest<'_>,
        options: &ReplayOptions<'_>,

        mut accumulator: ReplayAccumulator,
    ) -> Self {
        // An audit that examined nothing must not pass.
        if self.logs.is_empty() && accumulator.findings.worst_of_bundles().is_none() {
            accumulator.findings.of_bundle(Verdict::Incomplete, "there is no log to replay");
        }
        let worst = compute_overall_verdict(&accumulator.findings, &self.logs);

        // Tell the reader what this audit cannot prove.
        let mut limits = list_limitations(request, options, &self);
        if !self.transfers.is_empty() {
            limits.push(LIMIT.to_owned());
        }

        // Say how far other hubs have vouched for the logs, unless the logs themselves cannot be trusted.
        // Verdicts are ordered from best to worst, and `Unanchored` is the first that means this.
        let confirmation = if worst < Verdict::Unanchored {
            ConfirmationSummary::from_logs(&request.demand, &self.logs)
        } else {
            None
        };

        // Both lists have a maximum length, and come with the number of entries that did not fit.
        let (objects, objects_omitted) = accumulator.journeys.into_parts();
        let (findings, findings_omitted) = accumulator.findings.into_parts();
        Self {
            format: FORMAT,
            verdict: worst,
            exit_code: worst.exit_code(),
            consortium_named: request.consortium.is_some(),
            since: options.since.map(|since| since.0),
            concerning: options.concerning.iter().map(|hub| sanitise_for_terminal(hub)).collect(),
            until: request.until.map(|until| until.0),

            confirmation,
            objects,
            objects_omitted,
            findings,
            findings_omitted,
            decision_inputs: DecisionInputs { verified: VERIFIED_INPUTS, claimed: CLAIMED_INPUTS },
            limits,
            ..self
        }
    }

    pub(crate) fn logs_in_scope(&self) -> impl Iterator<Item = &LogReport> {
        self.logs.iter().filter(|log| log.in_scope)
    }

    /// The logs in scope end at different times. All of them reach this one.
    pub(crate) fn end_of_records(&self) -> Option<u64> {
        self.logs_in_scope().filter_map(|log| log.newest).min()
    }

    /// Describes the confirmation rule, how far each log in scope meets it, and what to do if a log falls short.
    pub fn confirmation_in_words(&self) -> Vec<String> {
        self.confirmation.as_ref().map_or_default(ConfirmationSummary::to_sentences)
    }

    /// Renders the report as JSON. [`Self::digest`] hashes exactly these bytes.
    pub fn to_json(&self) -> String {
        // The output is deterministic, because all maps are ordered and there are no floats.
        serde_json::to_string_pretty(self).unwrap_or_default() + "\n"
    }

    /// The SHA-256 digest of the JSON, which identifies the result.
    pub fn digest(&self) -> String {
        HEXLOWER.encode(&Sha256::digest(self.to_json()))
    }
}

/// Returns the worst verdict among the bundles, the logs in scope, and any fork or forgery in other logs.
fn compute_overall_verdict(findings: &Findings, logs: &[LogReport]) -> Verdict {
    let fork_or_forgery = findings.worst_of_logs().filter(|verdict| *verdict >= Verdict::Diverged);
    let worst_in_scope = logs.iter().filter(|log| log.in_scope).map(|log| log.verdict).max();

    // No verdict at all means that nothing was verified, which must not pass.
    findings.worst_of_bundles().max(fork_or_forgery).max(worst_in_scope).unwrap_or(Verdict::Incomplete)
}

/// Lists what no replay can prove, followed by what limits this one.
fn list_limitations(request: &ReplayRequest<'_>, options: &ReplayOptions<'_>, report: &Report) -> Vec<String> {
    let mut list = vec![
        "Times come from each hub's own clock; only the order within a log is proved.".to_owned(),
        "Payloads were not seen: a commitment shows that a record was not changed, not that it is true.".to_owned(),
        format!(
            "Decisions were evaluated on inputs that the deciding hub claims: {}. These inputs were checked against roster and log: {}.",
            CLAIMED_INPUTS.join("; "),
            VERIFIED_INPUTS.join("; ")
        ),
        "The logs do not show what a hub does outside this system.".to_owned(),
    ];

    // The logs end at different times. Only up to the earliest of them is the picture complete.
    if let Some(newest) = report.end_of_records() {
        list.push(format!(
            "The logs in scope are shown up to {}. Only a newer bundle from another hub can reveal later entries.",
            format_rfc3339(newest)
        ));
    }

    // A verified decision shows who should have got the data, but not who really did.
    if report.logs_in_scope().any(|log| log.records.releases_confirmed > 0) {
        list.push(
            "The recipients of keys and TLP:RED views are taken from the sender's own records. Only the receipts in \
                 other hubs' bundles can verify them."
                .to_owned(),
        );
    }

    // An erased record leaves its log entry (leaf) behind, but its handling restrictions can no longer be read.
    let erased: u64 = report.logs_in_scope().map(|log| log.records.erased).sum();
    if erased > 0 {
        list.push(format!("The records of {erased} leaves were erased: their markings could not be compared."));
    }

    // An export for a certain period or certain hubs leaves the other records out.
    let left_out: u64 = report.logs_in_scope().map(|log| log.records.openings_out_of_scope).sum();
    if left_out > 0 {
        list.push(format!(
            "{left_out} private records are outside the scope and were not shown. A receipt, withdrawal or \
                 destruction may be among them."
        ));
    }

    add_scope_limitations(&mut list, request, options, &report.logs);
    list
}

/// Adds what the auditor's choice of hubs and records leaves out, and what other hubs cannot or need not confirm.
fn add_scope_limitations(
    list: &mut Vec<String>,
    request: &ReplayRequest<'_>,
    options: &ReplayOptions<'_>,
    logs: &[LogReport],
) {
    // If only the dealings with certain hubs were requested, the audited hub made the selection itself.
    if !options.concerning.is_empty() {
        let hubs = sanitise_for_terminal(&options.concerning.join(", "));
        list.push(format!(
                "The exporting hub chose which records concern {hubs}. Only a bundle from {hubs} can show that one is missing."
            ));
    }

    // A hub that had to restart its log has several, called generations. Name each earlier one that was left
    // out.
    for log in logs.iter().filter(|log| is_unaudited_earlier_log_generation(log, logs)) {
        list.push(format!(
            "The earlier generation {} is not in scope. `--hub` includes it, and `cresset audit export --generation` \
                 exports its private records.",
            log.origin
        ));
    }

    // Who shared what with whom is only in the private records.
    if request.public_only {
        list.push("Only public records were audited: decisions and receipts were not replayed.".to_owned());
    }

    let mut tallies = logs.iter().filter_map(|log| log.confirmations.as_ref());
    if tallies.any(|tally| tally.needed.is_none() && tally.demand != "policy file") {
        list.push("There are fewer than two other Member States with an active hub: no quorum can confirm.".to_owned());
    }

    if logs.iter().any(|log| log.scope_end < log.size) {
        list.push(
            "Heads, slots and private leaves at the end of a log, and leaves after the audited period, need no \
                 confirmation, because no later entry could contain one."
                .to_owned(),
        );
    }
}

/// Returns whether `log` is out of scope although its hub is audited, which makes it an earlier generation.
fn is_unaudited_earlier_log_generation(log: &LogReport, logs: &[LogReport]) -> bool {
    let is_hub_audited = log.hub.is_some() && logs.iter().any(|other| other.in_scope && other.hub == log.hub);
    !log.in_scope && is_hub_audited
}

/// The limitations that the report states for transfers.
const LIMIT: &str = "A Transfer record names objects, but not which of their parts were sent. Only the importing hub marks an object as an \
     import. A partner's roster is verified against its consortium id, but a newer one may exist.";

/// Totals of the exports to and imports from one partner consortium.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub(crate) struct PartnerReport {
    pub(crate) partner: String,
    consortium: String,
    /// The newest available version of the partner's roster.
    roster_version: Option<u64>,
    /// The verdict on the partner's bundles, if any were provided.
    verdict: Option<Verdict>,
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
pub(crate) type PartnerResults = BTreeMap<ConsortiumId, (Verdict, String)>;

impl PartnerReport {
    /// Returns one report per partner, sorted by name. Partners with neither a transfer nor a bundle are omitted.
    pub(crate) fn from_ledger(ledger: &TransferLedger, period: &Period, results: &PartnerResults) -> Vec<Self> {
        // A partner whose bundles were replayed gets a report even without transfers.
        let mut sums: BTreeMap<ConsortiumId, Self> = results.keys().map(|id| (*id, Self::default())).collect();
        for (_, log) in ledger.audited_logs() {
            for (receiver, files) in &log.records.files {
                sums.entry(*receiver).or_default().files_left += files;
            }

            for export in log.records.exports.iter().filter(|export| period.contains(UnixSeconds(export.time))) {
                let sum = sums.entry(export.receiver.consortium).or_default();
                match export.item {
                    ExportedItem::View { .. } => sum.objects_left += 1,
                    ExportedItem::Withdrawal(_) => sum.withdrawals_left += 1,
                }
            }

            for import in log.records.imports.values().filter(|import| period.contains(UnixSeconds(import.time))) {
                let sum = sums.entry(import.partner).or_default();
                sum.objects_arrived += 1;
                sum.origins_verified += u64::from(matches!(import.proof, OriginProofStatus::Verified(_)));
                sum.records_found += u64::from(import.file.is_some());
            }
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
