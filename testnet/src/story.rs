//! Progress output of a scenario: numbered, timed steps with paragraphs and tables, within 100 columns.

use std::cell::Cell;
use std::time::Instant;

use anyhow::{Context, Result};

/// Columns of a line.
const WIDTH: usize = 100;
const INDENT: &str = "    ";

#[derive(Debug)]
pub(crate) struct StepReporter {
    began: Instant,
    steps: Cell<usize>,
    print: fn(&str),
}

impl StepReporter {
    pub(crate) fn new() -> Self {
        Self { began: Instant::now(), steps: Cell::new(0), print: |line| println!("{line}") }
    }

    /// Prints to standard error, which keeps standard output free for JSON.
    pub(crate) fn on_stderr() -> Self {
        Self { print: |line| eprintln!("{line}"), ..Self::new() }
    }

    pub(crate) fn silent() -> Self {
        Self { print: |_| (), ..Self::new() }
    }

    /// Prints a step's title, runs `body`, and prints the elapsed time.
    pub(crate) fn run_step<T>(&self, title: &str, body: impl FnOnce() -> Result<T>) -> Result<T> {
        self.steps.set(self.steps.get() + 1);
        let number = self.steps.get();
        (self.print)(&format!("\n{number:>2}. {title}"));
        let began = Instant::now();
        let value = body().with_context(|| format!("step {number}, `{title}`"))?;
        (self.print)(&format!("{INDENT}[{:.1} s]", began.elapsed().as_secs_f64()));
        Ok(value)
    }

    /// A paragraph, wrapped.
    pub(crate) fn print_text(&self, text: &str) {
        wrap_text(text, WIDTH - INDENT.len()).iter().for_each(|line| (self.print)(&format!("{INDENT}{line}")));
    }

    /// What a program printed, line by line.
    pub(crate) fn print_quoted(&self, output: &str) {
        output.lines().for_each(|line| (self.print)(format!("{INDENT}| {line}").trim_end()));
    }

    /// Rows in columns as wide as their widest cell; the last column is wrapped under itself.
    pub(crate) fn print_table(&self, rows: &[Vec<String>]) {
        render_table(rows, WIDTH - INDENT.len()).iter().for_each(|line| (self.print)(&format!("{INDENT}{line}")));
    }

    /// Seconds since the scenario began.
    pub(crate) fn elapsed_seconds(&self) -> f64 {
        self.began.elapsed().as_secs_f64()
    }
}

fn render_table(rows: &[Vec<String>], width: usize) -> Vec<String> {
    let widths = measure_leading_column_widths(rows);
    rows.iter().flat_map(|row| render_row(row, &widths, width)).collect()
}

/// Returns the width of the widest cell in each column but the last.
fn measure_leading_column_widths(rows: &[Vec<String>]) -> Vec<usize> {
    let columns = rows.iter().map(Vec::len).max().unwrap_or(0);
    let widest = |column: usize| rows.iter().filter_map(|row| row.get(column)).map(|cell| cell.chars().count()).max();
    (0..columns.saturating_sub(1)).map(|column| widest(column).unwrap_or(0)).collect()
}

/// Pads the leading cells to `widths`, and wraps the last one under itself.
fn render_row(row: &[String], widths: &[usize], line_width: usize) -> Vec<String> {
    let mut line = "  ".to_owned();
    for (cell, width) in row.iter().zip(widths) {
        line.push_str(&format!("{cell:<width$}  "));
    }

    let before = 2 + widths.iter().map(|width| width + 2).sum::<usize>();
    let last = row.get(widths.len()).map(String::as_str).unwrap_or_default();
    let mut wrapped = wrap_text(last, line_width.saturating_sub(before).max(20)).into_iter();
    line.push_str(&wrapped.next().unwrap_or_default());

    let mut lines = vec![line.trim_end().to_owned()];
    lines.extend(wrapped.map(|rest| format!("{:before$}{rest}", "")));
    lines
}

fn wrap_text(text: &str, width: usize) -> Vec<String> {
    let mut lines = vec![String::new()];
    for word in text.split_whitespace() {
        let line = lines.last_mut().map(|line| line.chars().count()).unwrap_or(0);
        if line > 0 && line + 1 + word.chars().count() > width {
            lines.push(String::new());
        }
        if let Some(line) = lines.last_mut() {
            if !line.is_empty() {
                line.push(' ');
            }
            line.push_str(word);
        }
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_wrapped_at_words() {
        assert_eq!(wrap_text("one two three", 7), ["one two", "three"]);
        assert_eq!(wrap_text("", 7), [""]);
        assert_eq!(wrap_text("averylongword x", 4), ["averylongword", "x"]);
    }

    #[test]
    fn columns_line_up_and_the_last_one_wraps_under_itself() {
        let row = |cells: [&str; 2]| cells.map(str::to_owned).to_vec();
        let lines = render_table(&[row(["a", "first"]), row(["long", "one two three four five six seven"])], 30);
        assert_eq!(lines, ["  a     first", "  long  one two three four", "        five six seven"]);
    }
}
