//! Writes a query result as a text table, CSV or JSON.

use std::io::{self, Write};

use serde_json::Value;

use super::evidence::QueryEvidence;
use super::table::QueryTable;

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
        let widths = self.measure_column_widths(&heading, &positions)?;

        writeln!(out, "{summary}")?;
        if let Some(widths) = widths {
            writeln!(out, "\n{}", align_cells(&heading, &widths))?;
            rows(&mut |row| writeln!(out, "{}", align_cells(&format_selected_cells(row, &positions), &widths)))?;
        }
        write!(out, "\n{}", self.evidence.to_text())
    }

    /// Returns the width of the widest cell in each of the columns at `positions`, or `None` if there are no rows.
    fn measure_column_widths(&self, heading: &[String], positions: &[usize]) -> io::Result<Option<Vec<usize>>> {
        let mut widths: Vec<usize> = heading.iter().map(String::len).collect();
        let mut has_rows = false;
        (self.table.rows)(&mut |row| {
            has_rows = true;
            for (width, cell) in widths.iter_mut().zip(format_selected_cells(row, positions)) {
                *width = cell.chars().count().max(*width);
            }
            Ok(())
        })?;
        Ok(has_rows.then_some(widths))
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
