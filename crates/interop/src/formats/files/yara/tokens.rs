//! Tokenises a YARA file with source offsets, which the parser's syntax tree does not keep.

use std::ops::Range;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum YaraTokenKind {
    Space,
    Comment,
    /// A keyword, a name or a number.
    Word,
    /// `$a`, `$a*`, `#a`, `@a`, `!a`.
    Pattern,
    /// A string or a regular expression.
    Literal,
    Mark,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Token<'t> {
    pub(super) kind: YaraTokenKind,
    pub(super) text: &'t str,
    pub(super) start: usize,
}

impl Token<'_> {
    pub(super) const fn range(&self) -> Range<usize> {
        self.start..self.start + self.text.len()
    }

    pub(super) fn is_code(&self) -> bool {
        !matches!(self.kind, YaraTokenKind::Space | YaraTokenKind::Comment)
    }
}

/// Tokenises from `start`. Invalid text also yields tokens; the parser reports the error.
pub(super) fn tokenise(text: &str, mut start: usize) -> impl Iterator<Item = Token<'_>> + Clone {
    std::iter::from_fn(move || {
        let rest = text.get(start..)?;
        let (kind, length) = scan_token(rest)?;
        let token = Token { kind, text: rest.get(..length)?, start };
        start += length;
        Some(token)
    })
}

fn scan_token(rest: &str) -> Option<(YaraTokenKind, usize)> {
    let run = |from: usize, is_part: fn(&u8) -> bool| from + rest.bytes().skip(from).take_while(is_part).count();
    let is_word = |byte: &u8| byte.is_ascii_alphanumeric() || *byte == b'_';
    Some(match rest.as_bytes() {
        [] => return None,
        [b'/', b'/', ..] => (YaraTokenKind::Comment, run(2, |byte| !b"\r\n".contains(byte))),
        [b'/', b'*', ..] => (YaraTokenKind::Comment, rest.get(2..)?.find("*/").map_or(rest.len(), |end| end + 4)),
        [b'"', ..] => (YaraTokenKind::Literal, measure_quoted_literal(rest, b'"')),
        // YARA divides with a backslash, so any other slash begins a regular expression.
        [b'/', ..] => (YaraTokenKind::Literal, run(measure_quoted_literal(rest, b'/'), |flag| b"is".contains(flag))),
        [b'!', b'=', ..] | [b'.', b'.', ..] => (YaraTokenKind::Mark, 2),
        [b'$', ..] => {
            let name = run(1, is_word);
            (YaraTokenKind::Pattern, name + usize::from(rest.as_bytes().get(name) == Some(&b'*')))
        }
        [b'#' | b'@' | b'!', ..] => (YaraTokenKind::Pattern, run(1, is_word)),
        [first, ..] if is_word(first) => (YaraTokenKind::Word, run(1, is_word)),
        [first, ..] if first.is_ascii_whitespace() => (YaraTokenKind::Space, run(1, u8::is_ascii_whitespace)),
        _ => (YaraTokenKind::Mark, rest.chars().next()?.len_utf8()),
    })
}

/// The length up to the closing quote, or to the end of the line if there is none.
fn measure_quoted_literal(rest: &str, quote: u8) -> usize {
    let mut is_escaped = false;
    let end = rest.bytes().skip(1).position(|byte| {
        let is_end = byte == b'\n' || (byte == quote && !is_escaped);
        is_escaped = byte == b'\\' && !is_escaped;
        is_end
    });
    end.map_or(rest.len(), |end| end + 2)
}

/// Returns the offsets from the start of the first token to the end of the last.
pub(super) fn find_token_span(tokens: &[Token<'_>]) -> Range<usize> {
    tokens.first().map_or(0, |first| first.start)..tokens.last().map_or(0, |last| last.range().end)
}

pub(super) fn tokens_after_condition_keyword<'c, 't>(code: &'c [Token<'t>]) -> &'c [Token<'t>] {
    let keyword = code.windows(2).position(|pair| matches!(pair, [a, b] if a.text == "condition" && b.text == ":"));
    keyword.and_then(|keyword| code.get(keyword + 2..)).unwrap_or_default()
}

pub(super) fn code_tokens<'t>(text: &'t str, within: &Range<usize>) -> impl Iterator<Item = Token<'t>> + use<'t> {
    tokenise(text.get(..within.end).unwrap_or_default(), within.start).filter(Token::is_code)
}
