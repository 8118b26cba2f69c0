//! Extracts text from HTML, so that `<b>TLP:</b>&nbsp;RED` is one label. `mail-parser`'s converter would join table cells.
//!
//! Paragraphs and tables become lines of tab-separated cells, so that each cell stays below its header.

use std::sync::LazyLock;

use html5gum::emitters::callback::{CallbackEmitter, CallbackEvent};
use html5gum::{Span, State, Tokenizer};
use regex::Regex;

use super::{ExtractionError, Result, TEXT_BYTES_MAX};

/// Elements that do not break a line, apart from links.
const INLINE: &str =
    "abbr b big code em font i img ins kbd mark nobr o:p s samp small span strong sub sup text:span tt u wbr";
/// The attributes that are read. A tag can have any number of others, so those are not kept.
const ATTRIBUTES: [&str; 5] = ["alt", "title", "href", "colspan", "rowspan"];
/// The target of a link is cut off here, beyond the length of any value.
const TARGET_BYTES_MAX: usize = 9 << 10;

/// A parameter of a URL that its author did not escape. HTML's rules would turn `&region=` into `®ion=`.
static URL_PARAMETER: LazyLock<Regex> =
    LazyLock::new(|| Regex::new("&([A-Za-z0-9_.-]+=)").expect("the pattern is valid"));

/// Takes the text and the target of a link, and returns the text to write in its place.
type LinkRewriter<'r> = &'r mut dyn FnMut(&str, &str) -> String;

pub(crate) struct HtmlText {
    pub(crate) text: String,
    /// Comments, tooltips and the descriptions of pictures.
    pub(crate) hidden: String,
}

pub(crate) fn is_html(text: &str) -> bool {
    let start: String = text.trim_start().chars().take(20).flat_map(char::to_lowercase).collect();
    ["<!doctype html", "<html", "<body", "<table", "<pre>"].iter().any(|tag| start.starts_with(tag))
}

/// Extracts the visible and the hidden text of an HTML document. Tables become tab-separated rows.
pub(crate) fn extract_text(markup: &str) -> Result<HtmlText> {
    extract_text_rewriting_links(markup, &mut |text, _| text.to_owned())
}

/// Like [`extract_text`]. A link that spans several lines or cells is passed to `rewrite_link` once for each.
pub(crate) fn extract_text_rewriting_links(markup: &str, rewrite_link: LinkRewriter<'_>) -> Result<HtmlText> {
    let mut reader = HtmlReader {
        grid: TableTextWriter::default(),
        hidden: String::new(),
        tag: Tag::default(),
        is_preformatted: false,
        is_code: false,
        link_target: None,
        link_start: 0,
        rewrite_link,
    };

    let markup = URL_PARAMETER.replace_all(markup, "&amp;$1");
    let emitter = CallbackEmitter::new(|event: CallbackEvent<'_>, _: Span<()>| reader.read_event(event).transpose());
    let mut tokenizer = Tokenizer::new_with_emitter(&*markup, emitter);
    while let Some(Ok(state)) = tokenizer.next() {
        tokenizer.set_state(state?);
    }
    drop(tokenizer);

    reader.rewrite_link_text();
    Ok(HtmlText { text: reader.grid.finish()?, hidden: reader.hidden })
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum TagKind {
    Start,
    End,
}

#[derive(Default)]
struct Tag {
    name: String,
    attributes: Vec<(&'static str, String)>,
    /// Whether the next value belongs to the last of `attributes`.
    awaits_value: bool,
}

impl Tag {
    fn new(name: &[u8]) -> Self {
        Self { name: String::from_utf8_lossy(name).into_owned(), ..Self::default() }
    }

    /// Of two attributes with one name, the first counts, as in a browser.
    fn begin_attribute(&mut self, name: &[u8]) {
        let wanted = ATTRIBUTES.into_iter().find(|known| known.as_bytes() == name && self.attribute(known).is_none());
        self.awaits_value = wanted.is_some();
        self.attributes.extend(wanted.map(|name| (name, String::new())));
    }

    fn set_value(&mut self, value: &[u8]) {
        if self.awaits_value
            && let Some((_, kept)) = self.attributes.last_mut()
        {
            *kept = String::from_utf8_lossy(value).into_owned();
        }
    }

    fn attribute(&self, name: &str) -> Option<&str> {
        self.attributes.iter().find(|(known, _)| *known == name).map(|(_, value)| value.as_str())
    }

    fn link_target(&self) -> Option<String> {
        let target = self.attribute("href")?.trim();
        target.get(..target.floor_char_boundary(TARGET_BYTES_MAX)).map(str::to_owned)
    }

    fn cell_span(&self) -> CellSpan {
        let number = |name| self.attribute(name).and_then(|value| value.parse().ok()).unwrap_or(1);
        CellSpan { columns: number("colspan"), rows: number("rowspan"), continues: false }
    }
}

struct HtmlReader<'r> {
    grid: TableTextWriter,
    hidden: String,
    /// The start tag that is being read.
    tag: Tag,
    is_preformatted: bool,
    /// Whether a script or a style sheet is open.
    is_code: bool,
    link_target: Option<String>,
    /// Where the open link begins in the current text.
    link_start: usize,
    rewrite_link: LinkRewriter<'r>,
}

impl HtmlReader<'_> {
    /// Returns the state in which the tokenizer must go on, if the event changes it.
    fn read_event(&mut self, event: CallbackEvent<'_>) -> Result<Option<State>> {
        match event {
            CallbackEvent::String { value } => self.add_text(&String::from_utf8_lossy(value)),
            CallbackEvent::Comment { value } => self.hidden.extend([&*String::from_utf8_lossy(value), "\n"]),
            CallbackEvent::OpenStartTag { name } => self.tag = Tag::new(name),
            CallbackEvent::AttributeName { name } => self.tag.begin_attribute(name),
            CallbackEvent::AttributeValue { value } => self.tag.set_value(value),
            CallbackEvent::CloseStartTag { self_closing } => {
                let tag = std::mem::take(&mut self.tag);
                self.apply_tag(&tag, TagKind::Start)?;
                self.is_code = !self_closing && ["script", "style"].contains(&tag.name.as_str());
                return Ok(self.is_code.then_some(State::RawText));
            }
            CallbackEvent::EndTag { name } => {
                self.apply_tag(&Tag::new(name), TagKind::End)?;
                self.is_code = false;
            }
            _ => {}
        }
        Ok(None)
    }

    fn add_text(&mut self, text: &str) {
        if !self.is_code {
            return append_collapsed_text(self.grid.current_text_mut(), text, self.is_preformatted);
        }

        // A style sheet can display a TLP label. Its other lines are skipped, since they cause false matches.
        for line in text.lines().filter(|line| line.contains("TLP")) {
            self.hidden.extend([line, "\n"]);
        }
    }

    /// Applies a tag to the layout of the text.
    fn apply_tag(&mut self, tag: &Tag, kind: TagKind) -> Result<()> {
        // Tooltips and the descriptions of pictures can hold a label too.
        for description in ["alt", "title"].into_iter().filter_map(|name| tag.attribute(name)) {
            append_collapsed_text(&mut self.hidden, description, false);
            self.hidden.push('\n');
        }

        if INLINE.split(' ').any(|inline| inline == tag.name) {
            return Ok(());
        }

        self.rewrite_link_text();
        match (tag.name.as_str(), kind) {
            ("a", _) => self.link_target = tag.link_target(),
            ("style" | "script", TagKind::Start) => {}
            ("table", TagKind::Start) => self.grid.begin_table()?,
            ("table", TagKind::End) => self.grid.end_table()?,
            ("tr", _) => self.grid.end_row()?,
            ("td" | "th", TagKind::Start) => self.grid.begin_cell(tag.cell_span())?,
            ("br", _) => self.grid.current_text_mut().push('\n'),
            ("pre", _) => {
                self.is_preformatted = kind == TagKind::Start;
                self.grid.end_line();
            }
            _ => self.grid.end_line(),
        }
        self.link_start = self.grid.current_text_mut().len();
        Ok(())
    }

    fn rewrite_link_text(&mut self) {
        let Some(target) = &self.link_target else { return };
        let text = self.grid.current_text_mut();
        if let Some(shown) = text.get(self.link_start..) {
            let rewritten = (self.rewrite_link)(shown, target);
            text.replace_range(self.link_start.., &rewritten);
        }
    }
}

fn append_collapsed_text(out: &mut String, text: &str, is_preformatted: bool) {
    for character in text.chars() {
        match character {
            '\u{a0}' => out.push(' '),
            _ if is_preformatted || !character.is_ascii_whitespace() => out.push(character),
            _ if out.is_empty() || out.ends_with([' ', '\n']) => {}
            _ => out.push(' '),
        }
    }
}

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

    fn end_line(&mut self) {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_is_what_a_browser_shows_and_urls_stay_whole() {
        for (markup, shown) in [
            ("<p title='a > b'>TLP&colon;RED", "TLP:RED"),
            ("TLP&#58RED", "TLP:RED"),
            ("<script>if (a<b) write('</p>a.example')</script>b.example", "b.example"),
            ("<script src='a.js'/>b.example", "b.example"),
            ("<pre>http://a.example/?a=1&region=2&amp;copy=3</pre>", "http://a.example/?a=1&region=2&copy=3"),
        ] {
            assert_eq!(extract_text(markup).unwrap().text.trim(), shown, "{markup}");
        }
    }
}
