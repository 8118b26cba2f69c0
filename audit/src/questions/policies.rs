//! Which policy each hub had in force when, and what its rules say.

use std::collections::{BTreeMap, BTreeSet};

use cresset_protocol::ids::{HubId, PolicyDigest};
use cresset_protocol::log::bundle_signature::Period;

use super::table::{AuditQueryError, QueryTable, Row, listed, overlaps, time};
use crate::history::AuditHistory;
use crate::policy::PolicyInForce;
use crate::report::Report;
use crate::words::{count, plain};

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

fn in_force<'r>(
    history: &AuditHistory,
    report: &'r Report,
    period: &Period,
    hubs: &[String],
) -> Result<Vec<HubPolicyPeriod<'r>>, AuditQueryError> {
    let wanted = history.names.find(hubs).map_err(AuditQueryError::UnknownHub)?;
    let mut all = Vec::new();
    for hub in history.names.all().into_iter().filter(|hub| wanted.is_empty() || wanted.contains(hub)) {
        let mut logs: Vec<_> = report.logs.iter().filter(|log| log.hub == Some(hub.to_string())).collect();
        logs.sort_by_key(|log| log.newest);
        let policies: Vec<&PolicyInForce> = logs.iter().flat_map(|log| &log.policies).collect();
        let ends = policies.iter().skip(1).map(|next| Some(next.time)).chain([None]);
        all.extend(policies.iter().zip(ends).map(|(policy, until)| HubPolicyPeriod { hub, policy, until }));
    }
    all.retain(|term| overlaps(period, term.policy.time, term.until));
    Ok(all)
}

pub(super) fn table<'h>(
    history: &AuditHistory,
    report: &Report,
    period: &Period,
    hubs: &[String],
) -> Result<QueryTable<'h>, AuditQueryError> {
    let terms = in_force(history, report, period, hubs)?;
    let row = |HubPolicyPeriod { hub, policy, until }: &HubPolicyPeriod<'_>| -> Row {
        let unknown = |digest: &str| format!("{} (text not available)", digest.get(..DIGITS_SHOWN).unwrap_or(digest));
        let names = policy.bundles.iter().map(|bundle| bundle.name.clone().unwrap_or_else(|| unknown(&bundle.digest)));
        let digests: Vec<&str> = policy.bundles.iter().map(|bundle| bundle.digest.as_str()).collect();
        vec![
            history.names.short(hub).into(),
            time(policy.time),
            time(*until),
            Vec::from_iter(names).join(", ").into(),
            history.names.domain(hub).into(),
            digests.join(" ").into(),
            policy.engine.as_str().into(),
            policy.from.into(),
        ]
    };
    let hubs: BTreeSet<HubId> = terms.iter().map(|term| term.hub).collect();
    let bundles: BTreeSet<&str> =
        terms.iter().flat_map(|term| &term.policy.bundles).map(|bundle| bundle.digest.as_str()).collect();
    let summary = format!(
        "{} had {} in force. `--rules` shows what they say.{}",
        count(hubs.len() as u64, "hub"),
        count(bundles.len() as u64, "policy bundle"),
        omitted(report)
    );
    let rows = listed(terms.iter().map(row).collect());
    Ok(QueryTable { summary, columns: COLUMNS, main_columns: MAIN_COLUMNS, rows })
}

pub(super) fn rules<'h>(
    history: &AuditHistory,
    report: &Report,
    period: &Period,
    hubs: &[String],
) -> Result<QueryTable<'h>, AuditQueryError> {
    let terms = in_force(history, report, period, hubs)?;
    let mut rules: BTreeMap<_, Vec<Row>> = BTreeMap::new();
    let mut seen = BTreeSet::new();
    let mut unreadable = BTreeSet::new();
    for bundles in terms.iter().map(|term| &term.policy.bundles) {
        let digests: Vec<PolicyDigest> =
            bundles.iter().filter_map(|bundle| PolicyDigest::from_hex(&bundle.digest).ok()).collect();
        // A policy bundle can be loaded only together with the bundles that it builds on, such as the baseline.
        for (at, (digest, bundle)) in
            digests.iter().zip(bundles).enumerate().filter(|(_, (digest, _))| seen.insert(**digest))
        {
            let engine = digests.get(..=at).and_then(|below| history.policies.engine(below).ok());
            let Some((engine, layer)) = engine.zip(history.policies.get(digest).map(|bundle| bundle.layer)) else {
                unreadable.insert(*digest);
                continue;
            };
            let rows = engine.rules().filter(|rule| rule.layer == layer).map(|rule| {
                let clause = rule.clause.as_deref().map(plain);
                let words = plain(&rule.words);
                let digest = bundle.digest.as_str();
                vec![bundle.name.clone().into(), plain(&rule.id).into(), clause.into(), words.into(), digest.into()]
            });
            rules.insert((at, &bundle.name, *digest), rows.collect());
        }
    }
    let bundles = count(rules.len() as u64, "policy bundle");
    let rows: Vec<Row> = rules.into_values().flatten().collect();
    let mut summary = format!("{} in {bundles}.{}", count(rows.len() as u64, "rule"), omitted(report));
    if !unreadable.is_empty() {
        summary +=
            &format!(" The text of {} more is only in the audit bundles of the hubs that use it.", unreadable.len());
    }
    Ok(QueryTable { summary, columns: RULE_COLUMNS, main_columns: MAIN_RULE_COLUMNS, rows: listed(rows) })
}

fn omitted(report: &Report) -> String {
    match report.logs.iter().map(|log| log.policies_omitted).sum() {
        0 => String::new(),
        omitted => format!(" Left out: {}.", count(omitted, "later change")),
    }
}
