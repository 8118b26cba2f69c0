//! The part of the report that describes the logs, and how far other hubs have confirmed (witnessed) them.

use std::collections::BTreeSet;

use cresset_protocol::log::bundle::BundledLog;
use serde::Serialize;

use crate::anchor::ConfirmationTally;
use crate::demand::ConfirmationRequirement;
use crate::departure::DepartureDeclaration;
use crate::formatting::format_rfc3339;
use crate::log::LogReplay;
use crate::policy::PolicyInForce;
use crate::records::RecordCounts;
use crate::verdict::Verdict;

/// The result of replaying one log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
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
    pub verdict: Verdict,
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
        let best_possible = if confirmations.confirmed_size < replay.records.scope_end {
            Verdict::SignedOnly
        } else if replay.prologue.is_some() {
            Verdict::Recovered
        } else {
            Verdict::Witnessed
        };
        let verdict = worst_finding.map_or(best_possible, |finding| finding.max(best_possible));

        Self {
            hub: replay.owner.as_ref().map(|owner| owner.hub.to_string()),
            country: replay.owner.as_ref().map(|owner| owner.country.clone()),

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
            ..Self::from_listing(&replay.listed, in_scope, verdict)
        }
    }

    /// Has only what the bundle claims about the log. That is all that is shown of one whose replay broke off.
    pub(crate) fn from_listing(listed: &BundledLog, in_scope: bool, verdict: Verdict) -> Self {
        Self {
            log: listed.log.to_string(),
            origin: listed.origin.to_string(),
            own: listed.own,
            in_scope,
            verdict,
            size: listed.size.0,
            scope_end: listed.size.0,
            ..Self::default()
        }
    }
}

/// Sentences that describe the confirmation status. Command-line options in them are enclosed in backticks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct ConfirmationSummary {
    pub(crate) rule: String,
    /// One description for each log in scope.
    pub(crate) logs: Vec<String>,
    /// Advice for the auditor; `None` if no confirmation is missing.
    pub(crate) remedy: Option<String>,
}

impl ConfirmationSummary {
    /// `None` if no log in scope was replayed.
    pub(super) fn from_logs(demand: &ConfirmationRequirement, logs: &[LogReport]) -> Option<Self> {
        let in_scope = logs.iter().filter(|log| log.in_scope);
        let logs: Vec<(&LogReport, &ConfirmationTally)> =
            in_scope.filter_map(|log| Some((log, log.confirmations.as_ref()?))).collect();
        if logs.is_empty() {
            return None;
        }

        let rules: BTreeSet<String> =
            logs.iter().map(|(_, votes)| describe_confirmation_requirement(demand, votes)).collect();
        let unconfirmed: Vec<_> =
            logs.iter().copied().filter(|(log, votes)| votes.confirmed_size < log.scope_end).collect();
        Some(Self {
            rule: Vec::from_iter(rules).join(" "),
            logs: logs.iter().map(|(log, votes)| describe_confirmed_extent(log, votes)).collect(),
            remedy: (!unconfirmed.is_empty()).then(|| suggest_remedy_for_unconfirmed_logs(demand, &unconfirmed)),
        })
    }

    pub(crate) fn to_sentences(&self) -> Vec<String> {
        std::iter::once(&self.rule).chain(&self.logs).chain(&self.remedy).cloned().collect()
    }
}

fn describe_confirmation_requirement(demand: &ConfirmationRequirement, votes: &ConfirmationTally) -> String {
    let ConfirmationRequirement::Fraction(fraction) = demand else {
        return "A leaf is confirmed once the quorum of the policy file has recorded it.".to_owned();
    };
    let name = fraction.name();
    let states = votes.of;
    match votes.needed {
        Some(needed) => format!(
            "A leaf is confirmed once it is recorded in the logs of {needed} of {states} other Member States \
             (`--confirmed-by {name}`)."
        ),
        None => {
            let lack = if states == 0 {
                "No other Member State has an active hub".to_owned()
            } else {
                format!(
                    "`--confirmed-by {name}` needs at least two other Member States, and this consortium has {states}"
                )
            };
            format!(
                "{lack}, so only leaves from the time of an earlier roster with more states can count as confirmed."
            )
        }
    }
}

fn describe_confirmed_extent(log: &LogReport, votes: &ConfirmationTally) -> String {
    let origin = &log.origin;
    let reached = match (votes.confirmed_size.min(log.size).checked_sub(1), log.confirmed_until) {
        (Some(last), Some(until)) => {
            format!(
                "{origin} is confirmed up to leaf {last}, and for everything logged until {}.",
                format_rfc3339(until)
            )
        }
        _ => format!("No leaf of {origin} counts as confirmed."),
    };
    if votes.confirmed_size >= log.scope_end {
        return reached;
    }

    let furthest = votes.votes.iter().max_by_key(|vote| vote.size).filter(|vote| vote.size > votes.confirmed_size);
    let single = furthest.map(|vote| format!(" {} has recorded it up to leaf {}.", vote.by, vote.size - 1));
    format!("{reached} It must be confirmed up to leaf {}.{}", log.scope_end - 1, single.unwrap_or_default())
}

fn suggest_remedy_for_unconfirmed_logs(
    demand: &ConfirmationRequirement,
    unconfirmed: &[(&LogReport, &ConfirmationTally)],
) -> String {
    let without_quorum = match demand {
        ConfirmationRequirement::Fraction(_) => unconfirmed.iter().find(|(_, votes)| votes.needed.is_none()),
        ConfirmationRequirement::Policy(_) => None,
    };

    // `None` sorts first, so no `--until` is suggested if any log has no confirmation at all.
    let until = unconfirmed.iter().map(|(log, _)| log.confirmed_until).min().flatten();
    let earlier = until.map(|until| format!(", or end the audit with `--until {}`", format_rfc3339(until)));
    let earlier = earlier.unwrap_or_default();

    match without_quorum {
        Some((_, votes)) if votes.of == 0 => {
            format!("A new export does not help. Accept the signatures alone with `--require signed-only`{earlier}.")
        }
        Some(_) => format!("A new export does not help. Accept one confirmation with `--confirmed-by any`{earlier}."),
        None => format!("Hubs that are connected confirm within two minutes. Ask for a new export{earlier}."),
    }
}
