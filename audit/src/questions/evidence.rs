//! Describes the evidence behind a query result: verdict, covered logs and limitations.

use serde::Serialize;

use crate::formatting::{format_list, format_rfc3339};
use crate::history::AuditHistory;
use crate::report::{ConfirmationSummary, Report};

/// Maximum number of findings in a query result. `cresset-audit replay` lists more.
const FINDINGS_SHOWN: usize = 10;

#[derive(Serialize)]
pub(super) struct QueryEvidence {
    pub(super) verdict: &'static str,
    meaning: &'static str,
    /// The period and hubs that the auditor asked for.
    scope: Option<String>,
    /// The logs on which the result is based.
    logs: Vec<CoveredLog>,
    confirmation: Option<ConfirmationSummary>,
    /// Notes on how reliable the object titles are, or why there are none.
    titles: Vec<String>,
    #[serde(skip)]
    pub(super) has_titles: bool,
    /// Logs whose private records no bundle has.
    without_private_records: Vec<String>,
    findings: Vec<String>,
    findings_omitted: u64,
    limits: Vec<String>,
    #[serde(skip)]
    is_about_objects: bool,
}

#[derive(Serialize)]
struct CoveredLog {
    log: String,
    /// Time of its newest checkpoint.
    until: String,
}

impl QueryEvidence {
    /// Summarises the report. Pass `history` for queries about objects, which depend on private records.
    pub(super) fn from_report(report: &Report, history: Option<&AuditHistory>) -> Self {
        let logs = list_covered_logs(report, history);

        // Put the findings that caused the verdict first, so that truncation never hides the cause.
        let mut findings: Vec<_> = report.findings.iter().collect();
        findings.sort_by_key(|finding| finding.verdict != report.verdict);

        Self {
            verdict: report.verdict,
            meaning: report.verdict().words(),
            scope: report.describe_scope_limits(),
            logs,
            confirmation: report.confirmation.clone(),
            titles: if history.is_some() { report.titles.list_reliability_notes() } else { Vec::new() },
            has_titles: !report.titles.is_empty(),
            without_private_records: history.map(AuditHistory::list_hubs_without_records).unwrap_or_default(),
            findings_omitted: report.findings_omitted + findings.len().saturating_sub(FINDINGS_SHOWN) as u64,
            findings: findings.iter().take(FINDINGS_SHOWN).map(|finding| report.format_finding(finding)).collect(),
            limits: report.limits.0.clone(),
            is_about_objects: history.is_some(),
        }
    }

    /// Renders the verdict, and indented below it the findings, what the records cover, and what they cannot show.
    pub(super) fn to_text(&self) -> String {
        let mut lines = self.findings.clone();
        if self.findings_omitted > 0 {
            lines.push(format!("{} more findings: `cresset-audit replay` lists them.", self.findings_omitted));
        }
        if let Some(confirmation) = &self.confirmation
            && confirmation.remedy.is_some()
        {
            lines.extend(confirmation.to_sentences());
        }

        lines.extend(self.describe_coverage());
        lines.extend(self.titles.iter().cloned());

        lines.insert(0, format!("Evidence: {}, {}", self.verdict, self.meaning));
        lines.join("\n  ") + "\n"
    }

    /// Says what the records cover, and what they cannot show.
    fn describe_coverage(&self) -> Vec<String> {
        let mut lines = Vec::new();

        // The logs end at different times. All of them reach the earliest.
        let kind = if self.is_about_objects { "Private" } else { "Public" };
        if let Some(until) = self.logs.iter().map(|covered| &covered.until).min() {
            let logs = format_list(self.logs.iter().map(|covered| covered.log.trim_end_matches("/prov/1")));
            lines.push(format!("{kind} records of {logs}, up to {until} at least."));
        }

        if let Some(scope) = &self.scope {
            lines.push(format!("The audit was limited to {scope}."));
        }
        if !self.without_private_records.is_empty() {
            let hubs = format_list(&self.without_private_records);
            lines.push(format!("No bundle from {hubs}: what they released, received or destroyed is unknown."));
        }
        if self.is_about_objects {
            lines.push("Labels, named recipients, times and destruction are each hub's own signed claims.".to_owned());
        }
        lines
    }
}

/// Lists the logs on which an answer rests. For objects, those are only the logs with private records.
fn list_covered_logs(report: &Report, history: Option<&AuditHistory>) -> Vec<CoveredLog> {
    let mut logs = Vec::new();
    for log in &report.logs {
        let is_used = history.is_none_or(|history| history.logs.keys().any(|id| id.to_string() == log.log));
        if is_used && let Some(newest) = log.newest {
            logs.push(CoveredLog { log: log.origin.clone(), until: format_rfc3339(newest) });
        }
    }
    logs.sort_by(|a, b| a.log.cmp(&b.log));
    logs
}
