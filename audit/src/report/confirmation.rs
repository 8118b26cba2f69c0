//! Explains how many other hubs must confirm (witness) a log, how far each log meets that, and what to do if one falls short.

use std::collections::BTreeSet;

use serde::Serialize;

use super::LogReport;
use crate::anchor::ConfirmationTally;
use crate::demand::ConfirmationRequirement;
use crate::formatting::format_rfc3339;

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
