//! Which policy each hub had in force when, and what its rules say.

use std::collections::{BTreeMap, BTreeSet};

use cresset_protocol::ids::{HubId, PolicyDigest};
use cresset_protocol::log::bundle_signature::Period;

use super::output::{AuditQueryError, QueryTable, Row, into_row_generator, passes_filter, to_time_cell};
use crate::formatting::{format_count, sanitise_for_terminal};
use crate::history::AuditHistory;
use crate::policy::{BundleInForce, PolicyInForce};
use crate::report::Report;

const COLUMNS: &[&str] = &["hub", "since", "until", "policy", "domain", "digests", "engine", "leaf"];
const MAIN_COLUMNS: &[&str] = &["hub", "since", "until", "policy"];
const RULE_COLUMNS: &[&str] = &["policy", "rule", "clause", "says", "digest"];
const MAIN_RULE_COLUMNS: &[&str] = &["policy", "rule", "clause", "says"];
/// How many hexadecimal digits of its digest are displayed for a policy bundle that is not available.
const DIGITS_SHOWN: usize = 12;

struct HubPolicyPeriod<'r> {
    hub: HubId,
    policy: &'r PolicyInForce,
    until: Option<u64>,
}

fn list_policy_periods<'r>(
    history: &AuditHistory,
    report: &'r Report,
    period: &Period,
    hubs: &[String],
) -> Result<Vec<HubPolicyPeriod<'r>>, AuditQueryError> {
    let wanted = history.names.resolve_names(hubs).map_err(AuditQueryError::UnknownHub)?;
    let mut all = Vec::new();
    for hub in history.names.hub_ids().into_iter().filter(|hub| passes_filter(&wanted, hub)) {
        let mut logs: Vec<_> = report.logs.iter().filter(|log| log.hub == Some(hub.to_string())).collect();
        logs.sort_by_key(|log| log.newest);
        let policies: Vec<&PolicyInForce> = logs.iter().flat_map(|log| &log.policies).collect();
        let ends = policies.iter().skip(1).map(|next| Some(next.time)).chain([None]);
        all.extend(policies.iter().zip(ends).map(|(policy, until)| HubPolicyPeriod { hub, policy, until }));
    }
    all.retain(|term| period.overlaps(term.policy.time, term.until));
    Ok(all)
}

/// Lists the policies that `hubs` had in force during `period`.
pub(super) fn build_table<'h>(
    history: &AuditHistory,
    report: &Report,
    period: &Period,
    hubs: &[String],
) -> Result<QueryTable<'h>, AuditQueryError> {
    let policy_periods = list_policy_periods(history, report, period, hubs)?;

    let hubs: BTreeSet<HubId> = policy_periods.iter().map(|entry| entry.hub).collect();
    let bundles: BTreeSet<&str> =
        policy_periods.iter().flat_map(|entry| &entry.policy.bundles).map(|bundle| bundle.digest.as_str()).collect();
    let summary = format!(
        "{} had {} in force. `--rules` shows what they say.{}",
        format_count(hubs.len() as u64, "hub"),
        format_count(bundles.len() as u64, "policy bundle"),
        describe_omitted_changes(report)
    );

    let rows = into_row_generator(policy_periods.iter().map(|entry| build_policy_row(history, entry)).collect());
    Ok(QueryTable { summary, columns: COLUMNS, main_columns: MAIN_COLUMNS, rows })
}

/// Returns the cells for one policy of one hub, in the order of [`COLUMNS`].
fn build_policy_row(history: &AuditHistory, entry: &HubPolicyPeriod<'_>) -> Row {
    let HubPolicyPeriod { hub, policy, until } = entry;
    let names: Vec<String> = policy.bundles.iter().map(format_bundle_name).collect();
    let digests: Vec<&str> = policy.bundles.iter().map(|bundle| bundle.digest.as_str()).collect();

    vec![
        history.names.short_name(hub).into(),
        to_time_cell(policy.time),
        to_time_cell(*until),
        names.join(", ").into(),
        history.names.domain(hub).into(),
        digests.join(" ").into(),
        policy.engine.as_str().into(),
        policy.from.into(),
    ]
}

fn format_bundle_name(bundle: &BundleInForce) -> String {
    match &bundle.name {
        Some(name) => name.clone(),
        None => format!("{} (text not available)", bundle.digest.get(..DIGITS_SHOWN).unwrap_or(&bundle.digest)),
    }
}

/// Lists the rules of every policy bundle that `hubs` had in force during `period`.
pub(super) fn build_rules_table<'h>(
    history: &AuditHistory,
    report: &Report,
    period: &Period,
    hubs: &[String],
) -> Result<QueryTable<'h>, AuditQueryError> {
    let policy_periods = list_policy_periods(history, report, period, hubs)?;

    // The rows of each bundle, by its position in the policy, its name and its digest.
    let mut rules = BTreeMap::new();
    let mut seen = BTreeSet::new();
    let mut unreadable = 0;
    for entry in &policy_periods {
        let bundles = &entry.policy.bundles;
        let digests: Vec<PolicyDigest> =
            bundles.iter().filter_map(|bundle| PolicyDigest::from_hex(&bundle.digest).ok()).collect();

        // A bundle that policies share, such as the baseline, is listed only once.
        for (position, (digest, bundle)) in digests.iter().zip(bundles).enumerate() {
            if !seen.insert(*digest) {
                continue;
            }
            if let Some(rows) = build_rule_rows(history, bundle, digests.get(..=position).unwrap_or_default()) {
                rules.insert((position, &bundle.name, *digest), rows);
            } else {
                unreadable += 1;
            }
        }
    }

    let bundles = format_count(rules.len() as u64, "policy bundle");
    let rows: Vec<Row> = rules.into_values().flatten().collect();
    let mut summary =
        format!("{} in {bundles}.{}", format_count(rows.len() as u64, "rule"), describe_omitted_changes(report));
    if unreadable > 0 {
        summary += &format!(" The text of {unreadable} more is only in the audit bundles of the hubs that use it.");
    }
    Ok(QueryTable { summary, columns: RULE_COLUMNS, main_columns: MAIN_RULE_COLUMNS, rows: into_row_generator(rows) })
}

/// Returns one row for each rule of `bundle`, or `None` if it cannot be loaded.
///
/// A bundle loads only together with those that it builds on. `stack` lists their digests, and its own last.
fn build_rule_rows(history: &AuditHistory, bundle: &BundleInForce, stack: &[PolicyDigest]) -> Option<Vec<Row>> {
    let engine = history.policies.engine(stack).ok()?;
    let layer = history.policies.get(stack.last()?)?.layer;

    let mut rows = Vec::new();
    for rule in engine.rules().filter(|rule| rule.layer == layer) {
        rows.push(vec![
            bundle.name.clone().into(),
            sanitise_for_terminal(&rule.id).into(),
            rule.clause.as_deref().map(sanitise_for_terminal).into(),
            sanitise_for_terminal(&rule.words).into(),
            bundle.digest.as_str().into(),
        ]);
    }
    Some(rows)
}

fn describe_omitted_changes(report: &Report) -> String {
    match report.logs.iter().map(|log| log.policies_omitted).sum() {
        0 => String::new(),
        omitted => format!(" Left out: {}.", format_count(omitted, "later change")),
    }
}
