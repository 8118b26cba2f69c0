//! Checks for errors that the YARA and YARA-X lexers report but our parser does not.

use std::collections::BTreeSet;

use boreal_parser::rule::Rule;

use super::error::{compile_error, ensure};
use super::tokens::{Token, YaraTokenKind};
use crate::formats::files::part::RuleError;
use crate::values::labelling::escape_for_display;

/// YARA's limit on a name. Rule sets repeat a name for each wildcard that matches it.
pub(in crate::formats::files) const NAME_BYTES_MAX: usize = 128;
/// YARA's limit on a string or a regular expression.
const LITERAL_BYTES_MAX: usize = 8_190;
/// The keywords that a condition can have.
pub(super) const OPERATORS: &str = "all and any at contains defined endswith entrypoint false filesize for icontains \
    iendswith iequals in int16 int16be int32 int32be int8 int8be istartswith matches none not of or startswith them true \
    uint16 uint16be uint32 uint32be uint8 uint8be";
const OTHER_KEYWORDS: &str =
    "ascii base64 base64wide condition fullword global import include meta nocase private rule strings wide with xor";

pub(super) fn is_keyword(word: &str) -> bool {
    OPERATORS.split(' ').chain(OTHER_KEYWORDS.split(' ')).any(|keyword| keyword == word)
}

/// Checks the names and literals of a rule. `code` has its tokens, and it begins at `start`.
pub(super) fn check_names_and_literals(rule: &Rule, code: &[Token<'_>], start: usize) -> Result<(), RuleError> {
    let mut modifiers = code.iter().take_while(|token| token.text != "rule").map(|token| token.text);
    let mut seen = BTreeSet::new();
    ensure(modifiers.all(|modifier| seen.insert(modifier)), 0, "`private` or `global` appears twice")?;

    let mut tags = BTreeSet::new();
    ensure(rule.tags.iter().all(|tag| tags.insert(&tag.tag)), rule.name_span.end, "a tag appears twice")?;

    let fields = rule.metadatas.iter().map(|field| &field.name);
    for name in std::iter::once(&rule.name).chain(tags).chain(fields) {
        if is_keyword(name) || name.len() > NAME_BYTES_MAX {
            let cause =
                format!("`{}` is a keyword, or has more than {NAME_BYTES_MAX} characters", escape_for_display(name));
            return Err(compile_error(rule.name_span.start, cause));
        }
    }

    check_literals(code, start)
}

fn check_literals(code: &[Token<'_>], start: usize) -> Result<(), RuleError> {
    for (position, token) in code.iter().enumerate().filter(|(_, token)| token.kind == YaraTokenKind::Literal) {
        let at = token.start - start;
        let is_regex = token.text.starts_with('/');
        if literal_length(token.text, is_regex) > LITERAL_BYTES_MAX {
            return Err(compile_error(
                at,
                format!("YARA reads at most {LITERAL_BYTES_MAX} bytes of a string or expression"),
            ));
        }

        let is_joined_to_word = is_directly_followed_by_word(token, code.get(position + 1));
        ensure(!(is_regex && is_joined_to_word), at, "a regular expression needs a space after it")?;

        let is_escaped_alphabet = is_base64_alphabet(code, position) && token.text.contains('\\');
        ensure(!is_escaped_alphabet, at, "YARA-X does not allow escapes in a Base64 alphabet")?;
    }
    Ok(())
}

fn is_directly_followed_by_word(token: &Token<'_>, next: Option<&Token<'_>>) -> bool {
    next.is_some_and(|next| next.kind == YaraTokenKind::Word && next.start == token.range().end)
}

/// Whether the token at `position` is the argument of `base64(` or `base64wide(`.
fn is_base64_alphabet(code: &[Token<'_>], position: usize) -> bool {
    let before = code.get(position.wrapping_sub(2)..position).unwrap_or_default();
    matches!(before, [word, bracket] if ["base64", "base64wide"].contains(&word.text) && bracket.text == "(")
}

/// The bytes that YARA's lexer keeps of a literal: a string without its escapes, and an expression as it is written.
fn literal_length(literal: &str, is_regex: bool) -> usize {
    if is_regex {
        return literal.rfind('/').unwrap_or(0).saturating_sub(1);
    }
    let mut bytes = literal.bytes();
    let mut length = 0usize;
    while let Some(byte) = bytes.next() {
        if byte == b'\\' && bytes.next() == Some(b'x') {
            bytes.nth(1);
        }
        length += 1;
    }
    length.saturating_sub(2)
}
