//! The report of a replay, as text and as deterministic JSON. The digest of the JSON identifies the result.

mod confirmation;
mod limits;
mod log;
mod text;
mod transfers;

use cresset_protocol::ids::ConsortiumId;
use cresset_protocol::membership::chain::RosterChain;
use data_encoding::HEXLOWER;
use serde::Serialize;
use sha2::{Digest, Sha256};

pub(crate) use self::confirmation::ConfirmationSummary;
pub(crate) use self::transfers::{PartnerReport, PartnerResults};
use crate::alerts::AlertReport;
use crate::bundle::Bundle;
use crate::context::ReplayAccumulator;
use crate::finding::{Finding, Findings};
use crate::formatting::sanitise_for_terminal;
use crate::journey::ObjectJourney;
use crate::notices::Notice;
use crate::operations::HubOperations;
use crate::release::{CLAIMED_INPUTS, VERIFIED_INPUTS};
use crate::request::{ReplayOptions, ReplayRequest};
pub use crate::scope::ScopeSource;
use crate::signature::VerifiedBundleSignature;
use crate::suspensions::{SuspensionReport, Suspensions};
use crate::titles::ObjectTitles;
use crate::verdict::Verdict;

pub use self::log::LogReport;

/// The identifier and version of the JSON format.
pub const FORMAT: &str = "cresset-audit/1";

/// The result of a replay. Nothing in it depends on when, where or from which path it was made.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Report {
    /// Always [`FORMAT`].
    pub format: &'static str,
    /// The name of the verdict, such as `WITNESSED`.
    pub verdict: &'static str,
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
    pub limits: AuditLimitations,
    #[serde(skip)]
    pub(crate) titles: ObjectTitles,
    #[serde(skip)]
    worst: Verdict,
}

/// The inputs of release decisions, grouped by whether they could be verified.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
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

/// Sentences that state what the replay cannot prove.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct AuditLimitations(pub Vec<String>);

/// The parts of a report that exist only if the bundles could be opened.
#[derive(Default)]
pub(crate) struct ReportParts {
    pub(crate) consortium: Option<ConsortiumId>,
    pub(crate) bundles: Vec<BundleReport>,
    pub(crate) chosen_by: Option<ScopeSource>,
    pub(crate) logs: Vec<LogReport>,
    pub(crate) rosters: Option<RosterReport>,
    pub(crate) notices: Vec<Notice>,
    pub(crate) operations: Vec<HubOperations>,
    pub(crate) alerts: AlertReport,
    pub(crate) transfers: Vec<PartnerReport>,
    pub(crate) titles: ObjectTitles,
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
    /// Assembles the final audit report from its finished sections (`parts`) and the faults collected on the way
    /// (`accumulator`). The overall verdict is the worst among the hubs' exports (bundles) and the logs under
    /// audit. Other logs count only if they show a forgery or two conflicting histories.
    pub(crate) fn from_parts(
        request: &ReplayRequest<'_>,
        options: &ReplayOptions<'_>,
        parts: ReportParts,
        mut accumulator: ReplayAccumulator,
    ) -> Self {
        let ReportParts {
            consortium,
            bundles,
            chosen_by,
            logs,
            rosters,
            notices,
            operations,
            alerts,
            transfers,
            titles,
        } = parts;

        // An audit that examined nothing must not pass.
        if logs.is_empty() && accumulator.findings.worst_of_bundles().is_none() {
            accumulator.findings.of_bundle(Verdict::Incomplete, "there is no log to replay");
        }
        let worst = compute_overall_verdict(&accumulator.findings, &logs);

        // Tell the reader what this audit cannot prove.
        let mut limits = AuditLimitations::for_replay(request, options, &logs);
        if !transfers.is_empty() {
            limits.0.push(self::transfers::LIMIT.to_owned());
        }

        // Say how far other hubs have vouched for the logs, unless the logs themselves cannot be trusted.
        // Verdicts are ordered from best to worst, and `Unanchored` is the first that means this.
        let confirmation =
            if worst < Verdict::Unanchored { ConfirmationSummary::from_logs(&request.demand, &logs) } else { None };

        // Both lists have a maximum length, and come with the number of entries that did not fit.
        let (objects, objects_omitted) = accumulator.journeys.into_parts();
        let (findings, findings_omitted) = accumulator.findings.into_parts();
        Self {
            format: FORMAT,
            verdict: worst.name(),
            exit_code: worst.exit_code(),
            consortium: consortium.map(|id| id.to_string()),
            consortium_named: request.consortium.is_some(),
            since: options.since.map(|since| since.0),
            concerning: options.concerning.iter().map(|hub| sanitise_for_terminal(hub)).collect(),
            until: request.until.map(|until| until.0),
            scope_chosen_by: chosen_by,
            bundles,
            rosters,
            logs,
            confirmation,
            objects,
            objects_omitted,
            alerts,
            transfers,
            operations,
            findings,
            findings_omitted,
            notices,
            decision_inputs: DecisionInputs { verified: VERIFIED_INPUTS, claimed: CLAIMED_INPUTS },
            limits,
            titles,
            worst,
        }
    }

    pub fn verdict(&self) -> Verdict {
        self.worst
    }

    /// Describes the confirmation rule, how far each log in scope meets it, and what to do if a log falls short.
    pub fn confirmation_in_words(&self) -> Vec<String> {
        self.confirmation.as_ref().map(ConfirmationSummary::to_sentences).unwrap_or_default()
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
    let worst_in_scope = logs.iter().filter(|log| log.in_scope).map(|log| log.judged).max();

    // No verdict at all means that nothing was verified, which must not pass.
    findings.worst_of_bundles().max(fork_or_forgery).max(worst_in_scope).unwrap_or(Verdict::Incomplete)
}
