//! The part of the report that describes one log.

use cresset_protocol::log::bundle::BundledLog;
use serde::Serialize;

use crate::anchor::ConfirmationTally;
use crate::departure::DepartureDeclaration;
use crate::log::LogReplay;
use crate::policy::PolicyInForce;
use crate::records::RecordCounts;
use crate::verdict::Verdict;

/// The result of replaying one log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct LogReport {
    /// Log id.
    pub log: String,
    /// The log's origin string, such as `hub.at.example/prov/1`.
    pub origin: String,
    /// Hub id, if a roster lists the log.
    pub hub: Option<String>,
    pub country: Option<String>,
    /// Whether this is the exporting hub's own log.
    pub own: bool,
    /// Whether the log is in scope, so that all its findings affect the overall verdict.
    pub in_scope: bool,
    pub verdict: &'static str,
    /// The number of leaves.
    pub size: u64,
    /// The Merkle root; `None` if the log could not be replayed to its end.
    pub root: Option<String>,
    /// The number of checkpoints whose two signatures were verified.
    pub checkpoints: u64,
    /// Time stamp of the newest checkpoint.
    pub newest: Option<u64>,
    /// Leaves before this index must be confirmed by other hubs.
    pub scope_end: u64,
    /// The confirmations by other hubs.
    pub confirmations: Option<ConfirmationTally>,
    /// All leaves dated up to this time have the required confirmations; `None` if no leaf has them.
    pub confirmed_until: Option<u64>,
    /// The hub's final declaration, if it closed its log and left the consortium.
    pub departure: Option<DepartureDeclaration>,
    /// The policies that were in force, oldest first.
    pub policies: Vec<PolicyInForce>,
    /// The number of policy changes omitted because of the limit.
    pub policies_omitted: u64,
    /// Statistics of the log's records.
    pub records: RecordCounts,
    #[serde(skip)]
    pub(super) judged: Verdict,
}

impl LogReport {
    /// Builds the audit report's section on a log that was verified (replayed) to its end. `in_scope` says whether
    /// the log is itself under audit. `confirmations` and `confirmed_until` say how far other hubs have vouched for
    /// it, in entries and in time. `worst_finding` is the verdict of its most serious fault, if it has any.
    pub(crate) fn from_replay(
        replay: &LogReplay,
        in_scope: bool,
        confirmations: ConfirmationTally,
        confirmed_until: Option<u64>,
        worst_finding: Option<Verdict>,
    ) -> Self {
        // Even a log without faults gets the best verdict only if enough other hubs have confirmed it.
        let verdict = compute_log_verdict(replay, &confirmations, worst_finding);

        Self {
            log: replay.listed.log.to_string(),
            origin: replay.listed.origin.to_string(),
            hub: replay.owner.as_ref().map(|owner| owner.hub.to_string()),
            country: replay.owner.as_ref().map(|owner| owner.country.clone()),
            own: replay.listed.own,
            in_scope,
            verdict: verdict.name(),
            size: replay.listed.size.0,
            root: Some(replay.root.to_string()),
            checkpoints: replay.checkpoints,
            newest: Some(replay.newest.0),
            scope_end: replay.records.scope_end,
            confirmations: Some(confirmations),
            confirmed_until,
            departure: replay.records.departure.clone(),
            policies: replay.records.policies.changes.clone(),
            policies_omitted: replay.records.policies.omitted,
            records: replay.records.counts.clone(),

            // The same verdict as above, in a form that can be compared when the overall result is worked out.
            judged: verdict,
        }
    }

    /// Builds the audit report's section on a log whose verification broke off, for example at a bad signature.
    /// Only what the export claims about the log (`listed`) is shown; all that verification would have established
    /// stays empty. `in_scope` says whether the log is itself under audit.
    pub(crate) fn for_failed_replay(listed: &BundledLog, in_scope: bool, worst_finding: Option<Verdict>) -> Self {
        // Use the verdict of the most serious fault. Even if none was recorded, the log must not pass.
        let verdict = worst_finding.unwrap_or(Verdict::Invalid);

        Self {
            log: listed.log.to_string(),
            origin: listed.origin.to_string(),
            hub: None,
            country: None,
            own: listed.own,
            in_scope,
            verdict: verdict.name(),
            size: listed.size.0,
            root: None,
            checkpoints: 0,
            newest: None,
            scope_end: listed.size.0,
            confirmations: None,
            confirmed_until: None,
            departure: None,
            policies: Vec::new(),
            policies_omitted: 0,
            records: RecordCounts::default(),
            judged: verdict,
        }
    }
}

/// Returns a log's verdict. The confirmations decide the best that it can get, and findings can only make it worse.
fn compute_log_verdict(
    replay: &LogReplay,
    confirmations: &ConfirmationTally,
    worst_finding: Option<Verdict>,
) -> Verdict {
    let best_possible = if confirmations.confirmed_size < replay.records.scope_end {
        Verdict::SignedOnly
    } else if replay.prologue.is_some() {
        Verdict::Recovered
    } else {
        Verdict::Witnessed
    };
    worst_finding.map_or(best_possible, |finding| finding.max(best_possible))
}
