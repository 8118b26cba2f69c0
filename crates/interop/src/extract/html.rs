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

pub(crate) fn read(markup: &str) -> Result<HtmlText> {
    let mut grid = TableTextWriter::default();
    let mut hidden = String::new();
    let mut is_preformatted = false;
    let mut rest = markup;
    while let Some((text, after)) = rest.split_once('<') {
        write(grid.text(), text, is_preformatted);
        if let Some(comment) = after.strip_prefix("!--") {
            let (comment, after) = comment.split_once("-->").unwrap_or((comment, ""));
            hidden.extend([comment, "\n"]);
            rest = after;
            continue;
        }
        if !after.starts_with(|c: char| c.is_ascii_alphabetic() || "/!?".contains(c)) {
            grid.text().push('<');
            rest = after;
            continue;
        }
        let (tag, after) = after.split_once('>').unwrap_or((after, ""));
        rest = after;
        let is_end = tag.starts_with('/');
        let name = tag.trim_start_matches('/').split(|c: char| c == '/' || c.is_whitespace()).next();
        let number = |name| attribute(tag, name).and_then(|value| value.parse().ok()).unwrap_or(1);
        for description in ["alt", "title"].into_iter().filter_map(|name| attribute(tag, name)) {
            write(&mut hidden, description, false);
            hidden.push('\n');
        }
        match (name.unwrap_or_default().to_ascii_lowercase().as_str(), is_end) {
            ("style" | "script", false) => {
                let (code, after) = rest.split_at(rest.find("</").unwrap_or(rest.len()));
                // A style sheet can display a TLP label. Its other lines are skipped, since they cause false matches.
                hidden.extend(code.lines().filter(|line| line.contains("TLP")).flat_map(|line| [line, "\n"]));
                rest = after;
            }
            ("table", false) => grid.begin_table()?,
            ("table", true) => grid.end_table()?,
            ("tr", _) => grid.end_row()?,
            ("td" | "th", false) => {
                grid.begin_cell(CellSpan { columns: number("colspan"), rows: number("rowspan"), continues: false })?;
            }
            ("br", _) => grid.text().push('\n'),
            ("pre", _) => {
                is_preformatted = !is_end;
                grid.end_line();
            }
            (name, _) if INLINE.split(' ').any(|inline| inline == name) => {}
            _ => grid.end_line(),
        }
    }
    write(grid.text(), rest, is_preformatted);
    Ok(HtmlText { text: grid.finish()?, hidden })
}

/// Appends text with its entities resolved and its white space collapsed.
fn write(out: &mut String, text: &str, is_preformatted: bool) {
    let mut resolved = String::new();
    let mut pieces = text.split('&');
    resolved.extend(pieces.next());
    for piece in pieces {
        let end = piece.find(';').filter(|at| *at < ENTITY_BYTES_MAX).map_or(0, |at| at + 1);
        let (entity, rest) = piece.split_at(end);
        add_html_token(&mut resolved, format!("&{entity}").as_bytes(), false);
        resolved.push_str(rest);
    }
    for character in resolved.chars() {
        match character {
            '\u{a0}' => out.push(' '),
            _ if is_preformatted || !character.is_ascii_whitespace() => out.push(character),
            _ if out.is_empty() || out.ends_with([' ', '\n']) => {}
            _ => out.push(' '),
        }
    }
}

fn attribute<'t>(tag: &'t str, name: &str) -> Option<&'t str> {
    let small = tag.to_ascii_lowercase();
    let after_name = |(at, _)| tag.get(at + name.len()..)?.trim_start().strip_prefix('=');
    let value = small.match_indices(name).find_map(after_name)?.trim_start();
    match value.chars().next()? {
        quote @ ('"' | '\'') => value.split(quote).nth(1),
        _ => value.split_whitespace().next(),
    }
}
