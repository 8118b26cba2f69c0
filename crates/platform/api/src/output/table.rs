//! Text tables and word wrapping.

use cresset_hub::text::escape_untrusted;

use super::COLUMNS;

/// Rows under an optional heading; every column is as wide as its widest cell, the last one wraps.
#[derive(Clone, Debug, Default)]
pub struct Table {
    indent: usize,
    rows: Vec<Vec<String>>,
}

impl Table {
    pub fn new(indent: usize) -> Self {
        Self { indent, rows: Vec::new() }
    }

    /// A table with a heading in capitals.
    pub fn with_heading(indent: usize, heading: &[&str]) -> Self {
        Self { indent, rows: vec![heading.iter().map(|cell| cell.to_uppercase()).collect()] }
    }

    /// Adds a row. Cells may contain untrusted text, so control characters are escaped.
    pub fn add_row<const N: usize>(&mut self, cells: [&str; N]) {
        self.rows.push(cells.iter().map(|cell| escape_untrusted(cell)).collect());
    }

    /// The lines under a title, after an empty line; nothing if there is no row.
    pub fn render_section(&self, title: &str) -> String {
        if self.rows.is_empty() { String::new() } else { format!("\n  {title}\n{}", self.render()) }
    }

    /// Renders the table with aligned columns. Each line ends in a newline.
    pub fn render(&self) -> String {
        // Every column but the last is as wide as its widest cell. The last gets the rest of the terminal.
        let columns = self.rows.iter().map(Vec::len).max().unwrap_or(0);
        let widths: Vec<usize> = (0..columns.saturating_sub(1)).map(|column| self.column_width(column)).collect();
        let last_column_start = self.indent + widths.iter().map(|width| width + GAP).sum::<usize>();
        let last_column_width = COLUMNS.saturating_sub(last_column_start).max(LAST_COLUMN_MIN);

        let mut out = String::new();
        for row in &self.rows {
            let mut line = self.pad_leading_cells(row, &widths);

            // The last cell wraps, and its further lines are indented to its column.
            let last_cell = row.get(widths.len()).map_or_default(String::as_str);
            for piece in wrap(last_cell, last_column_width) {
                line.push_str(&piece);
                out.push_str(line.trim_end());
                out.push('\n');
                line = " ".repeat(last_column_start);
            }
        }
        out
    }

    /// Starts a line with the indentation and one padded cell for each of `widths`.
    fn pad_leading_cells(&self, row: &[String], widths: &[usize]) -> String {
        let mut line = " ".repeat(self.indent);
        for (cell, width) in row.iter().zip(widths) {
            line.push_str(cell);
            line.push_str(&" ".repeat(width + GAP - cell.chars().count().min(*width)));
        }
        line
    }

    fn column_width(&self, column: usize) -> usize {
        let cells = self.rows.iter().filter_map(|row| row.get(column));
        cells.map(|cell| cell.chars().count()).max().unwrap_or(0)
    }
}

const GAP: usize = 2;
const LAST_COLUMN_MIN: usize = 24;

/// Breaks text at spaces into lines of at most `width` characters; a longer word stays whole. Never empty.
pub fn wrap(text: &str, width: usize) -> Vec<String> {
    let mut lines = vec![String::new()];
    for word in text.split(' ') {
        let Some(line) = lines.last_mut() else { break };
        if line.is_empty() {
            line.push_str(word);
        } else if line.chars().count() + 1 + word.chars().count() <= width {
            line.push(' ');
            line.push_str(word);
        } else {
            lines.push(word.to_owned());
        }
    }
    lines
}

const RANGES_MAX: usize = 5;

/// Formats positions as ranges, such as `#0-3,#7`. A long list is shortened in the middle.
pub fn format_position_ranges(positions: &[usize]) -> String {
    let ranges = group_consecutive_positions(positions);
    match ranges.as_slice() {
        [first, second, .., last] if ranges.len() > RANGES_MAX => {
            let [first, second, last] = [first, second, last].map(format_range);
            format!("{first},{second},..,{last} ({} units)", positions.len())
        }
        ranges => ranges.iter().map(format_range).collect::<Vec<_>>().join(","),
    }
}

/// Returns the first and last position of each run of consecutive ones.
fn group_consecutive_positions(positions: &[usize]) -> Vec<(usize, usize)> {
    let mut ranges: Vec<(usize, usize)> = Vec::new();
    for &position in positions {
        match ranges.last_mut() {
            Some((_, end)) if *end + 1 == position => *end = position,
            _ => ranges.push((position, position)),
        }
    }
    ranges
}

fn format_range((from, to): &(usize, usize)) -> String {
    if from == to { format!("#{from}") } else { format!("#{from}-{to}") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_line_up_and_the_last_one_wraps() {
        let mut table = Table::with_heading(2, &["hub", "note"]);
        table.add_row(["AT", &"word ".repeat(30)]);
        table.add_row(["LUX", "s\u{1b}hort"]);
        let text = table.render();
        assert!(text.starts_with("  HUB  NOTE\n  AT   word word"), "{text}");
        assert!(text.lines().all(|line| line.chars().count() <= COLUMNS), "{text}");
        assert!(text.contains("\n       word") && text.contains("LUX  s\\u{1b}hort\n"), "{text}");
    }
}
