//! A query's result, which is a table and the evidence behind it, written as text, CSV or JSON.

use std::io::{self, Write};

use serde::Serialize;
use serde_json::Value;
use thiserror::Error;

use crate::formatting::{format_list, format_rfc3339};
use crate::history::AuditHistory;
use crate::report::{ConfirmationSummary, Report};
use crate::rule::RuleAnswer;
use crate::verdict::Verdict;

const FORMAT: &str = "cresset-audit-answer/1";

/// The output format of a query result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QueryOutputFormat {
    /// The summary, the main columns, and the evidence.
    Table,
    /// RFC 4180: every column, and the verdict in each row. [`AuditQueryResult::remarks`] has the rest.
    Csv,
    /// One document with everything.
    Json,
}

/// The answer to a [question](super::AuditQuery).
pub struct AuditQueryResult<'h> {
    pub(super) question: &'static str,
    pub(super) is_answered: bool,
    pub(super) table: QueryTable<'h>,
    pub(super) evidence: QueryEvidence,
    /// The answer about each rule of a check. Empty for any other question, and if there is no answer.
    pub rules: Vec<RuleOutcome>,
}

/// The answer about one rule.
#[derive(Clone, Debug, Serialize)]
pub struct RuleOutcome {
    /// Its text, or the id of a limit.
    pub rule: String,
    pub answer: RuleAnswer,
    /// The answer in a sentence.
    pub statement: String,
    /// The number of exits that break it.
    pub breaches: u64,
    /// What could hide a breach, each with its remedy.
    pub missing: Vec<String>,
    /// The numbers of exits of each kind, in words.
    pub checked: String,
}

impl AuditQueryResult<'_> {
    /// Writes the answer.
    ///
    /// # Errors
    /// Returns any I/O error from `out`.
    pub fn write(&self, format: QueryOutputFormat, out: &mut dyn Write) -> io::Result<()> {
        match format {
            QueryOutputFormat::Table => self.write_table(out),
            QueryOutputFormat::Csv => self.write_csv(out),
            QueryOutputFormat::Json => self.write_json(out),
        }
    }

    /// Returns the summary and the evidence, which the CSV output omits.
    pub fn remarks(&self) -> String {
        format!("{}\n{}", self.table.summary, self.evidence.to_text())
    }

    /// Writes the summary, the main columns as an aligned table, and the evidence.
    fn write_table(&self, out: &mut dyn Write) -> io::Result<()> {
        let QueryTable { summary, columns, main_columns, rows } = &self.table;
        let positions: Vec<usize> =
            main_columns.iter().filter_map(|main| columns.iter().position(|name| name == main)).collect();
        let heading: Vec<String> = main_columns.iter().map(|name| name.replace('_', " ").to_uppercase()).collect();

        // Rows are generated twice instead of being held in memory. The first pass measures the columns.
        let mut widths: Vec<usize> = heading.iter().map(String::len).collect();
        let mut has_rows = false;
        rows(&mut |row| {
            has_rows = true;
            for (width, cell) in widths.iter_mut().zip(format_selected_cells(row, &positions)) {
                *width = cell.chars().count().max(*width);
            }
            Ok(())
        })?;

        writeln!(out, "{summary}")?;
        if has_rows {
            writeln!(out, "\n{}", align_cells(&heading, &widths))?;
            rows(&mut |row| writeln!(out, "{}", align_cells(&format_selected_cells(row, &positions), &widths)))?;
        }
        write!(out, "\n{}", self.evidence.to_text())
    }

    fn write_csv(&self, out: &mut dyn Write) -> io::Result<()> {
        // Omit the header too, because an empty table would suggest that nothing was released.
        if !self.is_answered {
            return Ok(());
        }

        // Add the title columns only if a bundle has titles, because existing scripts find the verdict column by position.
        let all = self.table.columns;
        let columns = if self.evidence.has_titles {
            all
        } else {
            all.strip_suffix(&["format", "unverified_title"]).unwrap_or(all)
        };

        write!(out, "{},verdict\r\n", columns.join(","))?;
        (self.table.rows)(&mut |row| {
            let fields: Vec<String> = row.iter().take(columns.len()).map(format_csv_field).collect();
            write!(out, "{},{}\r\n", fields.join(","), self.evidence.verdict)
        })
    }

    fn write_json(&self, out: &mut dyn Write) -> io::Result<()> {
        let evidence = serde_json::to_string_pretty(&self.evidence)?.replace('\n', "\n  ");
        writeln!(out, "{{\n  \"format\": \"{FORMAT}\",\n  \"question\": \"{}\",", self.question)?;
        writeln!(out, "  \"answer\": {},\n  \"evidence\": {evidence},", Value::from(self.table.summary.as_str()))?;
        if !self.rules.is_empty() {
            writeln!(out, "  \"rules\": {},", serde_json::to_string(&self.rules)?)?;
        }
        if !self.is_answered {
            return writeln!(out, "  \"rows\": null\n}}");
        }

        write!(out, "  \"rows\": [")?;
        let mut separator = "";
        (self.table.rows)(&mut |row| {
            let members = self.table.columns.iter().zip(row).map(|(name, value)| format!("\"{name}\": {value}"));
            let members: Vec<String> = members.collect();
            write!(out, "{}\n    {{{}}}", std::mem::replace(&mut separator, ","), members.join(", "))
        })?;
        writeln!(out, "\n  ]\n}}")
    }
}

fn format_selected_cells(row: &[Value], positions: &[usize]) -> Vec<String> {
    positions.iter().filter_map(|position| row.get(*position)).map(format_cell).collect()
}

fn align_cells(cells: &[String], widths: &[usize]) -> String {
    let padded: String = cells.iter().zip(widths).map(|(cell, width)| format!("{cell:width$}  ")).collect();
    padded.trim_end().to_owned()
}

fn format_cell(value: &Value) -> String {
    match value {
        Value::Null => "-".to_owned(),
        Value::Bool(yes) => if *yes { "yes" } else { "no" }.to_owned(),
        Value::String(text) => text.clone(),
        other => other.to_string(),
    }
}

/// Formats a CSV field. Text is escaped so that a spreadsheet does not run it as a formula.
fn format_csv_field(value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::String(text) => cresset_protocol::csv::quote(text),
        other => other.to_string(),
    }
}

/// One value for every column.
pub(super) type Row = Vec<Value>;
pub(super) type QueryRowSink<'s> = &'s mut dyn FnMut(&[Value]) -> io::Result<()>;
/// Generates the rows again on each call, so that millions of them need not be held in memory.
pub(super) type RowGenerator<'h> = Box<dyn Fn(QueryRowSink<'_>) -> io::Result<()> + 'h>;

pub(super) struct QueryTable<'h> {
    pub(super) summary: String,
    pub(super) columns: &'static [&'static str],
    /// The subset of the columns that is shown in a terminal.
    pub(super) main_columns: &'static [&'static str],
    pub(super) rows: RowGenerator<'h>,
}

pub(super) fn into_row_generator<'h>(rows: Vec<Row>) -> RowGenerator<'h> {
    Box::new(move |sink| rows.iter().try_for_each(|row| sink(row)))
}

/// A time in RFC 3339, or null.
pub(super) fn to_time_cell(seconds: impl Into<Option<u64>>) -> Value {
    seconds.into().map(format_rfc3339).into()
}

/// Whether `value` passes the filter. An empty filter matches everything.
pub(super) fn passes_filter<T: PartialEq>(wanted: &[T], value: &T) -> bool {
    wanted.is_empty() || wanted.contains(value)
}

/// Why a question cannot be answered.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum AuditQueryError {
    /// No roster lists a hub of this name.
    #[error("{0}")]
    UnknownHub(String),
    /// The bundles contain no release of the object.
    #[error("{0}")]
    UnknownObject(String),
}

/// Maximum number of findings in a query result. `cresset-audit replay` lists more.
const FINDINGS_SHOWN: usize = 10;

#[derive(Serialize)]
pub(super) struct QueryEvidence {
    pub(super) verdict: Verdict,
    meaning: &'static str,
    /// The period and hubs that the auditor asked for.
    scope: Option<String>,
    /// The logs on which the result is based.
    logs: Vec<CoveredLog>,
    confirmation: Option<ConfirmationSummary>,
    /// Notes on how reliable the object titles are, or why there are none.
    titles: Vec<String>,
    #[serde(skip)]
    has_titles: bool,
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
            meaning: report.verdict.words(),
            scope: report.describe_scope_limits(),
            logs,
            confirmation: report.confirmation.clone(),
            titles: if history.is_some() { report.titles.list_reliability_notes() } else { Vec::new() },
            has_titles: !report.titles.is_empty(),
            without_private_records: history.map_or_default(AuditHistory::list_hubs_without_records),
            findings_omitted: report.findings_omitted + findings.len().saturating_sub(FINDINGS_SHOWN) as u64,
            findings: findings.iter().take(FINDINGS_SHOWN).map(|finding| report.format_finding(finding)).collect(),
            limits: report.limits.clone(),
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

        lines.extend(self.titles.iter().cloned());

        lines.insert(0, format!("Evidence: {}, {}", self.verdict, self.meaning));
        lines.join("\n  ") + "\n"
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_csv_field_is_a_formula() {
        let field = |text: &str| format_csv_field(&text.into());
        assert_eq!(field("TLP:AMBER+STRICT"), "TLP:AMBER+STRICT");
        assert_eq!(field("=1+1"), "\"'=1+1\"");
        assert_eq!(field(" @SUM(A1)"), "\"' @SUM(A1)\"");
        assert_eq!(field("case 7;-2+3"), "\"case 7;'-2+3\"");
        assert_eq!(field("\"a\", b"), "\"\"\"a\"\", b\"");
    }
}
