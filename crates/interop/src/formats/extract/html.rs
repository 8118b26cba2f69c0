//! Extracts text from HTML, so that `<b>TLP:</b>&nbsp;RED` is one label. `mail-parser`'s converter would join table cells.

use mail_parser::decoders::html::add_html_token;

use super::Result;
use super::grid::{CellSpan, TableTextWriter};

/// Elements that do not break a line.
const INLINE: &str =
    "a abbr b big code em font i img ins kbd mark nobr o:p s samp small span strong sub sup text:span tt u wbr";
const ENTITY_BYTES_MAX: usize = 34;

pub(crate) struct HtmlText {
    pub(crate) text: String,
    /// Comments, tooltips and the descriptions of pictures.
    pub(crate) hidden: String,
}

pub(crate) fn is_html(text: &str) -> bool {
    let start: String = text.trim_start().chars().take(20).flat_map(char::to_lowercase).collect();
    ["<!doctype html", "<html", "<body", "<table"].iter().any(|tag| start.starts_with(tag))
}

/// Extracts the visible and the hidden text of an HTML document. Tables become tab-separated rows.
pub(crate) fn extract_text(markup: &str) -> Result<HtmlText> {
    let mut reader = HtmlReader::default();
    let mut rest = markup;

    while let Some((text, after_bracket)) = rest.split_once('<') {
        append_decoded_text(reader.grid.current_text_mut(), text, reader.is_preformatted);
        rest = reader.consume_tag_or_comment(after_bracket)?;
    }

    append_decoded_text(reader.grid.current_text_mut(), rest, reader.is_preformatted);
    Ok(HtmlText { text: reader.grid.finish()?, hidden: reader.hidden })
}

#[derive(Default)]
struct HtmlReader {
    grid: TableTextWriter,
    hidden: String,
    is_preformatted: bool,
}

impl HtmlReader {
    /// Reads the comment or tag that follows a `<`, and returns the text after it.
    fn consume_tag_or_comment<'t>(&mut self, after_bracket: &'t str) -> Result<&'t str> {
        if let Some(comment) = after_bracket.strip_prefix("!--") {
            let (comment, rest) = comment.split_once("-->").unwrap_or((comment, ""));
            self.hidden.extend([comment, "\n"]);
            return Ok(rest);
        }

        if after_bracket.starts_with(|c: char| c.is_ascii_alphabetic() || "/!?".contains(c)) {
            let (tag, mut rest) = after_bracket.split_once('>').unwrap_or((after_bracket, ""));
            self.apply_tag(tag, &mut rest)?;
            return Ok(rest);
        }

        // A bracket that opens no tag is text, as in `a < b`.
        self.grid.current_text_mut().push('<');
        Ok(after_bracket)
    }

    /// Applies a start or end tag to the layout of the text.
    ///
    /// `tag` is what stands between the angle brackets. `rest` follows it, and is advanced past a script or style sheet.
    fn apply_tag(&mut self, tag: &str, rest: &mut &str) -> Result<()> {
        // Tooltips and the descriptions of pictures can hold a label too.
        for description in ["alt", "title"].into_iter().filter_map(|name| find_attribute(tag, name)) {
            append_decoded_text(&mut self.hidden, description, false);
            self.hidden.push('\n');
        }

        let is_end = tag.starts_with('/');
        match lowercase_tag_name(tag).as_str() {
            "style" | "script" if !is_end => self.skip_code_keeping_tlp_lines(rest),
            "table" if is_end => self.grid.end_table()?,
            "table" => self.grid.begin_table()?,
            "tr" => self.grid.end_row()?,
            "td" | "th" if !is_end => self.grid.begin_cell(parse_cell_span(tag))?,
            "br" => self.grid.current_text_mut().push('\n'),
            "pre" => {
                self.is_preformatted = !is_end;
                self.grid.end_line();
            }
            name if INLINE.split(' ').any(|inline| inline == name) => {}
            _ => self.grid.end_line(),
        }
        Ok(())
    }

    fn skip_code_keeping_tlp_lines(&mut self, rest: &mut &str) {
        let (code, after) = rest.split_at(rest.find("</").unwrap_or(rest.len()));
        // A style sheet can display a TLP label. Its other lines are skipped, since they cause false matches.
        for line in code.lines().filter(|line| line.contains("TLP")) {
            self.hidden.extend([line, "\n"]);
        }
        *rest = after;
    }
}

fn lowercase_tag_name(tag: &str) -> String {
    let name = tag.trim_start_matches('/').split(|c: char| c == '/' || c.is_whitespace()).next();
    name.unwrap_or_default().to_ascii_lowercase()
}

fn parse_cell_span(tag: &str) -> CellSpan {
    let number = |name| find_attribute(tag, name).and_then(|value| value.parse().ok()).unwrap_or(1);
    CellSpan { columns: number("colspan"), rows: number("rowspan"), continues: false }
}

/// Appends text with its entities resolved and its white space collapsed.
fn append_decoded_text(out: &mut String, text: &str, is_preformatted: bool) {
    for character in resolve_entities(text).chars() {
        match character {
            '\u{a0}' => out.push(' '),
            _ if is_preformatted || !character.is_ascii_whitespace() => out.push(character),
            _ if out.is_empty() || out.ends_with([' ', '\n']) => {}
            _ => out.push(' '),
        }
    }
}

fn resolve_entities(text: &str) -> String {
    let mut resolved = String::new();
    let mut pieces = text.split('&');
    resolved.extend(pieces.next());
    for piece in pieces {
        let end = piece.find(';').filter(|at| *at < ENTITY_BYTES_MAX).map_or(0, |at| at + 1);
        let (entity, rest) = piece.split_at(end);
        add_html_token(&mut resolved, format!("&{entity}").as_bytes(), false);
        resolved.push_str(rest);
    }
    resolved
}

fn find_attribute<'t>(tag: &'t str, name: &str) -> Option<&'t str> {
    let lowercase = tag.to_ascii_lowercase();
    let after_name = |(at, _)| tag.get(at + name.len()..)?.trim_start().strip_prefix('=');
    let value = lowercase.match_indices(name).find_map(after_name)?.trim_start();
    match value.chars().next()? {
        quote @ ('"' | '\'') => value.split(quote).nth(1),
        _ => value.split_whitespace().next(),
    }
}
