//! The body of a Word document as it is shown. Deleted, hidden and struck text is read only for labels.

use super::document::DecodedFile;
use super::xml::XmlElement;
use crate::formats::extract::{CellSpan, ExtractionError, TableTextWriter, TextFragment};

/// `metadata` has the texts of the document's other parts.
pub(super) fn decode_document(root: &XmlElement, metadata: Vec<TextFragment>) -> Result<DecodedFile, ExtractionError> {
    let mut body = WordBody::default();
    body.read_element(root)?;
    let mut document = DecodedFile { metadata, ..DecodedFile::default() };
    document.add_visible_sheet("", body.grid.finish()?);
    document.metadata.push(TextFragment::property("field codes", &body.field_codes));
    document.add_hidden_text(body.hidden);
    Ok(document)
}

#[derive(Default)]
struct WordBody {
    grid: TableTextWriter,
    hidden: String,
    field_codes: String,
}

impl WordBody {
    /// Writes the text of a WordprocessingML element and its children, keeping what Word does not show apart.
    fn read_element(&mut self, element: &XmlElement) -> Result<(), ExtractionError> {
        match element.name.as_str() {
            // A text box floats, so its place in the text says nothing about what its label covers.
            "del" | "moveFrom" | "txbxContent" => self.add_hidden_text(element),
            "r" if is_hidden_or_struck_out(element) => self.add_hidden_text(element),
            "instrText" => self.field_codes.push_str(&element.text),
            "pPr" => {}

            // The content of a run of text.
            "t" => self.grid.current_text_mut().push_str(&element.text),
            "tab" => self.grid.current_text_mut().push_str("  "),
            "br" | "cr" => self.grid.current_text_mut().push('\n'),
            "noBreakHyphen" => self.grid.current_text_mut().push('-'),

            // Elements that contain others.
            "p" => self.read_paragraph(element)?,
            "tbl" => self.read_table(element)?,
            "tr" => self.read_row(element)?,
            "tc" => self.read_cell(element)?,
            _ => self.read_children(element)?,
        }
        Ok(())
    }

    fn read_paragraph(&mut self, paragraph: &XmlElement) -> Result<(), ExtractionError> {
        self.read_children(paragraph)?;
        self.grid.current_text_mut().push('\n');
        self.hidden.push('\n');
        Ok(())
    }

    fn read_table(&mut self, table: &XmlElement) -> Result<(), ExtractionError> {
        self.grid.begin_table()?;
        self.read_children(table)?;
        self.grid.end_table()
    }

    fn read_row(&mut self, row: &XmlElement) -> Result<(), ExtractionError> {
        // A row can begin after some empty columns.
        if let Some(columns @ 1..) = read_numeric_property(row, "trPr/gridBefore") {
            self.grid.begin_cell(CellSpan { columns, ..CellSpan::default() })?;
        }
        self.read_children(row)?;
        self.grid.end_row()
    }

    fn read_cell(&mut self, cell: &XmlElement) -> Result<(), ExtractionError> {
        let continues = cell.find_by_path("tcPr/vMerge").is_some_and(|merge| merge.attribute("val") != Some("restart"));
        let columns = read_numeric_property(cell, "tcPr/gridSpan").unwrap_or(1);
        self.grid.begin_cell(CellSpan { columns, rows: 1, continues })?;
        self.read_children(cell)
    }

    fn read_children(&mut self, element: &XmlElement) -> Result<(), ExtractionError> {
        element.children.iter().try_for_each(|child| self.read_element(child))
    }

    fn add_hidden_text(&mut self, element: &XmlElement) {
        for inner in element.self_and_descendants() {
            match inner.name.as_str() {
                "t" | "delText" => self.hidden.push_str(&inner.text),
                "p" | "br" | "tab" => self.hidden.push('\n'),
                _ => {}
            }
        }
    }
}

/// Reads the value of the numeric property at `path`.
fn read_numeric_property(element: &XmlElement, path: &str) -> Option<usize> {
    element.find_by_path(path)?.attribute("val")?.parse().ok()
}

/// Whether a run of text is invisible or struck out.
fn is_hidden_or_struck_out(run: &XmlElement) -> bool {
    let mut flags = ["rPr/vanish", "rPr/strike", "rPr/dstrike"].into_iter().filter_map(|path| run.find_by_path(path));
    flags.any(|flag| flag.attribute("val").is_none() || flag.is_attribute_true("val"))
}
