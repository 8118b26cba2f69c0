//! Where pySigma's YAML parser departs from the standard, which ours follows.

use std::ops::Range;

/// Joins the under-indented lines of the quoted string or `[…]` at `at`. Line breaks become spaces, so offsets are preserved.
pub(super) fn join_underindented_lines(source: &str, at: usize, is_quoted: bool) -> Option<String> {
    let (before, rest) = source.split_at_checked(at)?;
    let range = if is_quoted {
        at..at + closing_quote_offset(rest)?
    } else {
        let start = before.trim_end().len();
        let end = at + rest.find([']', '}'])?;
        // A comment would swallow the next line.
        let line = before.get(..start)?.rfind('\n').unwrap_or(0);
        if source.get(line..end)?.contains('#') {
            return None;
        }
        start..end
    };

    let mut joined = source.to_owned();
    joined.replace_range(range.clone(), &source.get(range)?.replace("\\\n", "  ").replace(['\r', '\n'], " "));
    Some(joined).filter(|joined| joined != source)
}

/// The offset of the closing quote of the string at the start of `text`.
fn closing_quote_offset(text: &str) -> Option<usize> {
    let mut bytes = text.bytes().enumerate().peekable();
    let (_, quote) = bytes.next()?;
    loop {
        match bytes.next()? {
            (_, b'\\') if quote == b'"' => drop(bytes.next()),
            (_, b'\'') if quote == b'\'' && bytes.next_if(|(_, next)| *next == quote).is_some() => {}
            (at, byte) if byte == quote => return Some(at),
            _ => {}
        }
    }
}

/// The offset of a tab outside comments and the given quoted and block scalars, which are in order. pySigma refuses it.
pub(super) fn find_stray_tab(source: &str, scalars: &[Range<usize>]) -> Option<usize> {
    let mut scalars = scalars.iter().peekable();
    let mut is_comment = false;
    let mut previous = b'\n';
    source.bytes().enumerate().position(|(at, byte)| {
        while scalars.next_if(|scalar| scalar.end <= at).is_some() {}
        let is_text = scalars.peek().is_some_and(|scalar| scalar.contains(&at));
        is_comment = byte != b'\n' && (is_comment || (byte == b'#' && !is_text && previous.is_ascii_whitespace()));
        previous = byte;
        byte == b'\t' && !is_text && !is_comment
    })
}

/// Whether pySigma would parse part of this unquoted scalar as a key when it is inside brackets.
pub(super) fn needs_quotes_in_flow(text: &str) -> bool {
    text.contains('?') || text.starts_with(':')
}

/// The name of the anchor of the value at an offset. The parser's events have only its number.
pub(super) fn find_anchor_name(source: &str, at: usize) -> &str {
    let after = source.get(at..).and_then(|value| value.split_once('&')).map_or("", |(_, after)| after);
    after.split([' ', '\t', '\r', '\n', ',', '[', ']', '{', '}']).next().unwrap_or_default()
}

pub(super) fn is_anchor_name(name: &str) -> bool {
    name.chars().all(|c| c.is_ascii_alphanumeric() || "_-".contains(c))
}
