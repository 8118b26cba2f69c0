//! Extracts text from HTML, so that `<b>TLP:</b>&nbsp;RED` is one label. `mail-parser`'s converter would join table cells.

use mail_parser::decoders::html::add_html_token;

use super::Result;
use super::grid::{CellSpan, TableTextWriter};

/// Elements that do not break a line, apart from links.
const INLINE: &str =
    "abbr b big code em font i img ins kbd mark nobr o:p s samp small span strong sub sup text:span tt u wbr";
const ENTITY_BYTES_MAX: usize = 34;
/// The target of a link is cut off here, beyond the length of any value.
const TARGET_BYTES_MAX: usize = 9 << 10;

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
        is_preformatted: false,
        link_target: None,
        link_start: 0,
        rewrite_link,
    };
    let mut rest = markup;

    while let Some((text, after_bracket)) = rest.split_once('<') {
        append_decoded_text(reader.grid.current_text_mut(), text, reader.is_preformatted);
        rest = reader.consume_tag_or_comment(after_bracket)?;
    }

    append_decoded_text(reader.grid.current_text_mut(), rest, reader.is_preformatted);
    reader.rewrite_link_text();
    Ok(HtmlText { text: reader.grid.finish()?, hidden: reader.hidden })
}

struct HtmlReader<'r> {
    grid: TableTextWriter,
    hidden: String,
    is_preformatted: bool,
    link_target: Option<String>,
    /// Where the open link begins in the current text.
    link_start: usize,
    rewrite_link: LinkRewriter<'r>,
}

impl HtmlReader<'_> {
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

        let name = lowercase_tag_name(tag);
        if INLINE.split(' ').any(|inline| inline == name) {
            return Ok(());
        }

        self.rewrite_link_text();
        let is_end = tag.starts_with('/');
        match name.as_str() {
            "a" => self.link_target = find_link_target(tag),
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

/// The first `href` of a tag. The attributes are read in order, so that `data-href` or a title cannot pose as it.
fn find_link_target(tag: &str) -> Option<String> {
    let mut rest = tag;
    loop {
        let (names, after) = rest.split_once('=')?;
        let after = after.trim_start();
        let (value, next) = match after.split_at_checked(1) {
            Some((quote @ ("\"" | "'"), inside)) => inside.split_once(quote).unwrap_or((inside, "")),
            _ => after.split_once(char::is_whitespace).unwrap_or((after, "")),
        };

        let name = names.trim_end().rsplit(|c: char| c.is_whitespace() || c == '/').next()?;
        if name.eq_ignore_ascii_case("href") {
            let value = value.trim();
            return value.get(..value.floor_char_boundary(TARGET_BYTES_MAX)).map(resolve_entities);
        }
        rest = next;
    }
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
