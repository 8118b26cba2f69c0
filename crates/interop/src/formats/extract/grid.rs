//! Writes paragraphs and tables as lines of tab-separated cells, so that each cell stays below its header.

use super::{ExtractionError, Result, TEXT_BYTES_MAX};

/// Maximum table nesting. HTML mail uses nested tables for layout.
const DEPTH_MAX: usize = 64;
const COLUMNS_MAX: usize = 256;

/// A text as one cell of a tab-separated row.
pub(crate) fn to_tsv_cell(text: &str) -> String {
    let lines: Vec<&str> = text.split(['\n', '\r']).map(str::trim).filter(|line| !line.is_empty()).collect();
    let text = lines.join("; ").replace('\t', " ");
    if text.starts_with('"') { format!("\"{}\"", text.replace('"', "\"\"")) } else { text }
}

/// How a cell is merged with its neighbours.
#[derive(Clone, Copy, Default)]
pub(crate) struct CellSpan {
    pub(crate) columns: usize,
    /// The rows that it covers, as HTML states it.
    pub(crate) rows: usize,
    /// Whether it continues the cell above, as Word states it.
    pub(crate) continues: bool,
}

#[derive(Default)]
struct Cell {
    text: String,
    rows_below: usize,
}

#[derive(Default)]
struct Table {
    text: String,
    above: Vec<Cell>,
    row: Vec<Cell>,
    /// The position of the open cell in the row.
    open: Option<usize>,
    /// Whether any row so far has several non-empty cells. If not, the table may be only a layout frame.
    has_columns: bool,
}

impl Table {
    /// Repeats merged cells in this row, because a label in one applies to all its rows.
    fn repeat_merged_cells(&mut self) {
        while let Some(above) = self.above.get(self.row.len()).filter(|cell| cell.rows_below > 0) {
            self.row.push(Cell { text: above.text.clone(), rows_below: above.rows_below - 1 });
        }
    }

    /// Whether the current row has several non-empty cells, none of which holds a nested table's columns.
    fn row_has_columns(&self) -> bool {
        let filled: Vec<&str> = self.row.iter().map(|cell| cell.text.trim()).filter(|text| !text.is_empty()).collect();
        filled.len() > 1 && !filled.iter().any(|text| text.contains('\t'))
    }

    /// Joins the cells of the current row with tabs, or with line breaks if the table is only a layout frame.
    fn format_row(&self) -> String {
        if self.has_columns {
            self.row.iter().map(|cell| to_tsv_cell(&cell.text)).collect::<Vec<_>>().join("\t")
        } else {
            self.row.iter().map(|cell| cell.text.trim_matches(['\n', ' '])).collect::<Vec<_>>().join("\n")
        }
    }
}

#[derive(Default)]
pub(crate) struct TableTextWriter {
    text: String,
    tables: Vec<Table>,
    row_bytes: usize,
}

impl TableTextWriter {
    /// The text of the open cell, or else that around the cells.
    pub(crate) fn current_text_mut(&mut self) -> &mut String {
        let Some(table) = self.tables.last_mut() else { return &mut self.text };
        table.open.and_then(|at| table.row.get_mut(at)).map_or(&mut table.text, |cell| &mut cell.text)
    }

    pub(crate) fn end_line(&mut self) {
        let text = self.current_text_mut();
        if !text.is_empty() && !text.ends_with('\n') {
            text.push('\n');
        }
    }

    pub(crate) fn begin_table(&mut self) -> Result<()> {
        self.tables.push(Table::default());
        if self.tables.len() > DEPTH_MAX { Err(ExtractionError::TooLarge) } else { Ok(()) }
    }

    pub(crate) fn begin_cell(&mut self, span: CellSpan) -> Result<()> {
        if self.tables.is_empty() {
            self.begin_table()?;
        }
        let Some(table) = self.tables.last_mut() else { return Ok(()) };
        table.repeat_merged_cells();
        if table.row.len() >= COLUMNS_MAX {
            return Err(ExtractionError::TooLarge);
        }

        table.open = Some(table.row.len());
        for _ in 0..span.columns.clamp(1, COLUMNS_MAX / 4) {
            let text = match table.above.get(table.row.len()) {
                Some(above) if span.continues => format!("{}\n", above.text.trim()),
                _ => String::new(),
            };
            table.row.push(Cell { text, rows_below: span.rows.saturating_sub(1) });
        }
        Ok(())
    }

    pub(crate) fn end_row(&mut self) -> Result<()> {
        let Some(table) = self.tables.last_mut().filter(|table| table.open.is_some()) else { return Ok(()) };
        table.repeat_merged_cells();
        self.row_bytes += table.row.iter().map(|cell| cell.text.len() + 1).sum::<usize>();
        if self.row_bytes > TEXT_BYTES_MAX {
            return Err(ExtractionError::TooLarge);
        }

        table.has_columns |= table.row_has_columns();
        let line = table.format_row();
        table.text.extend([&line, "\n"]);
        table.above = std::mem::take(&mut table.row);
        table.open = None;
        Ok(())
    }

    pub(crate) fn end_table(&mut self) -> Result<()> {
        self.end_row()?;
        if let Some(table) = self.tables.pop() {
            self.end_line();
            self.current_text_mut().extend([&table.text, "\n"]);
        }
        Ok(())
    }

    pub(crate) fn finish(mut self) -> Result<String> {
        while !self.tables.is_empty() {
            self.end_table()?;
        }
        Ok(self.text)
    }
}
