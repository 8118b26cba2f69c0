//! What the tokens of a YARA file tell before it is parsed: whether it has rules, where each ends, whether it is within
//! the limits, and what the lexers of YARA and YARA-X would refuse.
//!
//! Tokens have source offsets, which the parser's syntax tree does not keep.

use std::collections::BTreeSet;
use std::ops::Range;

use boreal_parser::rule::Rule;

use super::error::{compile_error, ensure};
use crate::formats::files::document::RuleError;
use crate::values::labelling::escape_for_display;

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

/// Prepares a file for concatenation: closes an open comment, and replaces form feeds, which scanners reject.
pub(in crate::formats::files) fn sanitise_for_concatenation(text: &str) -> String {
    let mut joinable = String::with_capacity(text.len());
    for token in tokenise(text, 0) {
        match (token.kind, token.text.strip_prefix("/*")) {
            (YaraTokenKind::Space, _) => {
                joinable.extend(token.text.chars().map(|c| if c == '\u{c}' { ' ' } else { c }))
            }
            (YaraTokenKind::Comment, Some(inside)) if !inside.ends_with("*/") => joinable.extend([token.text, " */"]),
            _ => joinable.push_str(token.text),
        }
    }
    joinable
}

/// Replaces `character` with a space outside strings and comments.
pub(in crate::formats::files) fn replace_with_spaces(character: &str, text: &str) -> String {
    tokenise(text, 0).map(|token| if token.text == character { " " } else { token.text }).collect()
}

/// Whether a text begins like a YARA file.
pub(in crate::formats::files) fn is_yara(text: &str) -> bool {
    let mut code =
        tokenise(text, 0).filter(Token::is_code).skip_while(|token| ["private", "global"].contains(&token.text));
    match (code.next().map(|token| token.text), code.next(), code.next()) {
        (Some("import" | "include"), Some(name), _) => name.text.starts_with('"'),
        (Some("rule"), Some(_), Some(next)) => ["{", ":"].contains(&next.text),
        _ => false,
    }
}

/// Whether a text has a YARA rule somewhere.
pub(in crate::formats::files) fn has_rule(text: &str) -> bool {
    let begins_rule =
        |line: &str| line.split_whitespace().find(|word| !["private", "global"].contains(word)) == Some("rule");
    text.contains("condition") && text.contains('{') && text.lines().any(begins_rule)
}

/// Maximum operator chain length. The parser builds a chain iteratively, but its tree is dropped recursively.
const CHAIN_MAX: usize = 4_000;
pub(super) const NESTING_MAX: u8 = 24;
/// Maximum range nesting. The parser reads each range twice, so its time doubles with every level.
const RANGES_MAX: usize = 3;
/// Word endings that the parser may read as an operator. It needs no space in `1contains` or `/a/startswith`.
const OPERATOR_ENDINGS: [&str; 10] =
    ["not", "defined", "ontains", "with", "equals", "matches", "at", "in", "of", "for"];

/// The source range of a rule, a directive or unrecognised code.
pub(super) struct ItemExtent<'t> {
    pub(super) code: Range<usize>,
    /// What follows the keyword `rule`.
    pub(super) name: Option<Token<'t>>,
    pub(super) global: Option<Range<usize>>,
    pub(super) is_directive: bool,
    /// Whether it ends with its own brace, and not because the next rule begins.
    pub(super) is_closed: bool,
}

/// Finds the extent of the next rule or directive from the offset `at`, without parsing it.
pub(super) fn find_next_item_extent(text: &str, at: usize) -> Option<ItemExtent<'_>> {
    let mut code = tokenise(text, at).filter(Token::is_code);
    let first = code.clone().next()?;
    let extent = ItemExtent { code: first.range(), name: None, global: None, is_directive: false, is_closed: true };

    // A directive is a keyword and one string.
    if ["import", "include"].contains(&first.text) {
        let end = code.nth(1).unwrap_or(first).range().end;
        return Some(ItemExtent { code: first.start..end, is_directive: true, ..extent });
    }

    Some(scan_rule(code, extent))
}

/// Extends `extent` to the rule's closing brace. If that is missing, the rule ends where the next one begins.
fn scan_rule<'t>(mut code: impl Iterator<Item = Token<'t>> + Clone, mut extent: ItemExtent<'t>) -> ItemExtent<'t> {
    let mut depth = 0usize;
    let mut has_begun = false;
    while let Some(token) = code.next() {
        match token.text {
            "global" if !has_begun => extent.global = Some(token.range()),
            "rule" if !has_begun => extent.name = code.clone().next(),
            "rule" if begins_rule(code.clone()) => break,
            "{" => depth += 1,
            "}" if depth <= 1 => return ItemExtent { code: extent.code.start..token.range().end, ..extent },
            "}" => depth -= 1,
            _ => {}
        }

        // `private` and `global` may be modifiers of the next rule.
        if !["private", "global"].contains(&token.text) {
            extent.code.end = token.range().end;
            has_begun = true;
        }
    }
    ItemExtent { is_closed: false, ..extent }
}

/// Whether the code after a word `rule` is a name, and then tags or a body.
fn begins_rule<'t>(mut code: impl Iterator<Item = Token<'t>>) -> bool {
    code.next().is_some_and(|name| name.kind == YaraTokenKind::Word)
        && code.next().is_some_and(|it| ["{", ":"].contains(&it.text))
}

/// An open bracket.
#[derive(Default)]
struct BracketLevel {
    is_range: bool,
    /// The operator count and deepest bracket of the current operand of `and`, `or` or a comma.
    operators: usize,
    inner: usize,
    /// The greatest depth among the earlier operands.
    deepest: usize,
}

impl BracketLevel {
    fn depth(&self) -> usize {
        self.deepest.max(self.operators + self.inner)
    }
}

/// Bounds the depth of the tree that the parser would build for a condition.
pub(super) fn check_condition_depth(condition: &[Token<'_>]) -> Result<(), RuleError> {
    let mut brackets = BracketStack::default();
    let mut previous = None;
    for token in condition {
        brackets.add_token(token, previous).map_err(|cause| RuleError::new(token.start, cause, "split the rule"))?;
        previous = Some(token);
    }
    Ok(())
}

/// The innermost open bracket of a condition, and those around it.
#[derive(Default)]
struct BracketStack {
    level: BracketLevel,
    outer: Vec<BracketLevel>,
}

impl BracketStack {
    /// Counts a token towards the depth. The error names the limit that it exceeds.
    fn add_token(&mut self, token: &Token<'_>, previous: Option<&Token<'_>>) -> Result<(), String> {
        match token.text {
            "(" | "[" => self.open_bracket(previous)?,
            ")" | "]" => self.close_bracket(),
            "," => self.begin_operand(),
            // Directly after an operator, the parser treats `and` and `or` as names instead.
            "and" | "or" if previous.is_some_and(ends_operand) => self.begin_operand(),
            "." | "}" => {}
            _ if ends_operand(token) => {}
            _ => self.level.operators += 1,
        }

        if self.level.depth() > CHAIN_MAX {
            return Err(format!("the condition has more than {CHAIN_MAX} operators in a row"));
        }
        Ok(())
    }

    fn open_bracket(&mut self, previous: Option<&Token<'_>>) -> Result<(), String> {
        let is_range = previous.is_some_and(|word| word.text == "in");
        self.outer.push(std::mem::replace(&mut self.level, BracketLevel { is_range, ..BracketLevel::default() }));

        if self.outer.len() > usize::from(NESTING_MAX) {
            return Err(format!("the condition has more than {NESTING_MAX} nested brackets"));
        }
        if is_range && self.outer.iter().filter(|level| level.is_range).count() >= RANGES_MAX {
            return Err(format!("the condition has more than {RANGES_MAX} nested ranges"));
        }
        Ok(())
    }

    /// The closed bracket becomes an operand of the level around it.
    fn close_bracket(&mut self) {
        let depth = self.level.depth() + 1;
        if let Some(outer) = self.outer.pop() {
            self.level = outer;
        }
        self.level.inner = self.level.inner.max(depth);
    }

    fn begin_operand(&mut self) {
        self.level =
            BracketLevel { is_range: self.level.is_range, deepest: self.level.depth(), ..BracketLevel::default() };
    }
}

fn ends_operand(token: &Token<'_>) -> bool {
    match token.kind {
        YaraTokenKind::Mark => [")", "]"].contains(&token.text),
        YaraTokenKind::Word => !OPERATOR_ENDINGS.iter().any(|ending| token.text.ends_with(ending)),
        _ => true,
    }
}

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
