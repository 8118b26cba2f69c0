//! Checks the strings of a rule as YARA and YARA-X do when they compile it.
//!
//! A regular expression is checked against both dialects. Our parser follows YARA's; YARA-X uses the `regex-syntax`
//! crate.

use std::collections::{BTreeMap, BTreeSet};

use boreal_parser::hex_string::Token as HexToken;
use boreal_parser::regex::{Node, Regex, RepetitionKind, RepetitionRange};
use boreal_parser::rule::{VariableDeclaration, VariableDeclarationValue, VariableModifiers};
use regex_syntax::ast::parse::ParserBuilder;
use regex_syntax::hir::translate::TranslatorBuilder;

use super::error::{CORRECT, compile_error, ensure};
use super::tokens::{Token, YaraTokenKind, tokenise};
use crate::formats::files::document::RuleError;
use crate::values::labelling::escape_for_display;

/// YARA's default limit on the strings of a rule.
const STRINGS_MAX: usize = 10_000;

pub(super) fn check_string_declarations(strings: &[VariableDeclaration], source: &str) -> Result<(), RuleError> {
    if strings.len() > STRINGS_MAX {
        return Err(compile_error(0, format!("the rule has more than {STRINGS_MAX} strings")));
    }
    strings.iter().try_for_each(|string| {
        let at = string.span.start;
        match &string.value {
            VariableDeclarationValue::Bytes(bytes) => check_text_string(bytes.len(), &string.modifiers, at),
            VariableDeclarationValue::Regex(pattern) => check_string_regex(pattern, source),
            VariableDeclarationValue::HexString(hex) => {
                check_jumps(source.get(string.span.clone()).unwrap_or_default())
                    .map_err(|cause| compile_error(at, cause))?;
                compiled_hex_string_size(hex).check_limits(at)
            }
        }
    })
}

/// Checks that the strings which a YARA rule declares, such as `$a = "evil"`, match those that its `condition` uses.
/// Like the scanners, it refuses a string that is undefined, defined twice or unused (unless its name begins with
/// `_`). `start` is the rule's offset in the file, for error messages.
pub(super) fn check_references(
    strings: &[VariableDeclaration],
    start: usize,
    condition: &[Token<'_>],
) -> Result<(), RuleError> {
    // Building the index fails if a name is declared twice.
    let defined = index_by_name(strings, start)?;
    let mut unused = defined.clone();
    let mut seen = BTreeSet::new();

    // Tick off the strings that each distinct name or wildcard in the condition refers to.
    for token in condition {
        let Some(name) = parse_string_reference(token) else { continue };
        if !seen.insert(name) {
            continue;
        }

        // `$a` matches one string, and `$a*` all whose names begin that way.
        let matching = find_matching_names(&defined, name);
        if matching.is_empty() {
            let cause = format!("`{}` names no string of the rule", escape_for_display(token.text));
            return Err(RuleError::new(token.start, cause, CORRECT));
        }
        for used in matching {
            unused.remove(used);
        }
    }

    refuse_unused_strings(unused)
}

/// Returns the name or wildcard of the strings that a token refers to. A bare `$` means the current one of a loop.
fn parse_string_reference<'t>(token: &Token<'t>) -> Option<&'t str> {
    match token.kind {
        YaraTokenKind::Pattern => token.text.get(1..).filter(|name| !name.is_empty()),
        _ if token.text == "them" => Some("*"),
        _ => None,
    }
}

/// Refuses the first unused string. A leading underscore allows a string to stay unused.
fn refuse_unused_strings(unused: BTreeMap<&str, usize>) -> Result<(), RuleError> {
    let Some((name, offset)) = unused.into_iter().find(|(name, _)| !name.starts_with('_')) else { return Ok(()) };
    Err(RuleError::new(
        offset,
        format!("the condition does not use `${}`", escape_for_display(name)),
        "use or remove it",
    ))
}

/// Maps the name of each string to its offset in the file. Only the empty name may repeat.
fn index_by_name(strings: &[VariableDeclaration], start: usize) -> Result<BTreeMap<&str, usize>, RuleError> {
    let mut offsets = BTreeMap::new();
    for string in strings {
        let offset = start + string.span.start;
        if offsets.insert(string.name.as_str(), offset).is_some() && !string.name.is_empty() {
            let cause = format!("there are two strings named `${}`", escape_for_display(&string.name));
            return Err(RuleError::new(offset, cause, "rename one"));
        }
    }
    Ok(offsets)
}

fn find_matching_names<'n>(defined: &BTreeMap<&'n str, usize>, pattern: &'n str) -> Vec<&'n str> {
    match pattern.strip_suffix('*') {
        Some(prefix) => {
            defined.range(prefix..).map(|(name, _)| *name).take_while(|name| name.starts_with(prefix)).collect()
        }
        None if defined.contains_key(pattern) => vec![pattern],
        None => Vec::new(),
    }
}

fn check_text_string(length: usize, modifiers: &VariableModifiers, at: usize) -> Result<(), RuleError> {
    ensure(length > 0, at, "the string is empty")?;
    let Some(base64) = &modifiers.base64 else { return Ok(()) };
    ensure(length >= 3, at, "YARA-X needs at least 3 bytes for `base64`")?;

    let is_usable = |alphabet: &[u8; 64]| {
        let usable = alphabet.iter().filter(|byte| (b' '..=b'~').contains(*byte) && **byte != b'=');
        usable.collect::<BTreeSet<_>>().len() == alphabet.len()
    };
    let cause = "YARA-X needs 64 different printable characters, without `=`, as a Base64 alphabet";
    ensure(base64.alphabet.as_ref().is_none_or(is_usable), at, cause)?;

    // YARA searches for three encodings of each form as one expression, with two bytes of code for each character.
    let forms = |ascii: bool, wide: bool| usize::from(ascii || !wide) + 2 * usize::from(wide);
    let code = 8 * (length + 3) * forms(modifiers.ascii, modifiers.wide) * forms(base64.ascii, base64.wide);
    ensure(code <= CODE_BYTES_MAX, at, "the string is too long for `base64`")
}

/// Checks the jumps of a hex string in the source text, because the syntax tree does not keep their notation.
fn check_jumps(declaration: &str) -> Result<(), &'static str> {
    let code: Vec<Token<'_>> = tokenise(declaration, 0).filter(Token::is_code).collect();
    if code.windows(2).any(|pair| matches!(pair, [a, b] if is_jump_at_edge(a.text, b.text))) {
        return Err("a hex string or an alternative begins or ends with a jump");
    }

    let mut total = 0u64;
    for open in code.iter().filter(|token| token.text == "[") {
        let bounds =
            declaration.get(open.start + 1..).and_then(|rest| rest.split(']').next()).unwrap_or_default().trim();
        if bounds.contains('/') || (bounds.starts_with('-') && bounds.len() > 1) {
            return Err("a jump has a comment in it, or an upper bound without a lower one");
        }
        total += bounds.split('-').filter_map(|bound| bound.trim().parse::<u32>().ok()).max().map_or(0, u64::from);
    }
    if i32::try_from(total).is_ok() { Ok(()) } else { Err("the jumps are too long") }
}

fn is_jump_at_edge(first: &str, second: &str) -> bool {
    matches!((first, second), ("{" | "(" | "|", "[") | ("]", "}" | ")" | "|"))
}

fn compiled_hex_string_size(hex: &[HexToken]) -> CompiledSize {
    let size = |token: &HexToken| match token {
        HexToken::Byte(_) | HexToken::NotByte(_) => CompiledSize::from_code_bytes(2),
        HexToken::MaskedByte(..) | HexToken::NotMaskedByte(..) => CompiledSize::from_code_bytes(3),
        HexToken::Jump(_) => CompiledSize::from_code_bytes(5),
        HexToken::Alternatives(all) => {
            CompiledSize::from_alternatives(all.iter().map(|one| compiled_hex_string_size(one)))
        }
    };
    hex.iter().map(size).fold(CompiledSize::default(), CompiledSize::concat)
}

/// The longest jump in YARA's regular expression bytecode.
const CODE_BYTES_MAX: usize = 32_000;
/// YARA's limits on the branches of an expression, and on a count.
const BRANCHES_MAX: usize = 128;
const COUNT_MAX: u32 = 32_767;
/// Maximum items after expanding repetitions, as YARA-X does.
const EXPANDED_MAX: usize = 200_000;

/// The compiled size of a regular expression or hex string.
#[derive(Clone, Copy, Default)]
struct CompiledSize {
    /// Bytes of YARA's code, and of the longest part of it that a jump spans.
    code: usize,
    jump: usize,
    branches: usize,
    expanded: usize,
}

impl CompiledSize {
    const fn from_code_bytes(code: usize) -> Self {
        Self { code, jump: 0, branches: 0, expanded: 1 }
    }

    fn concat(self, next: Self) -> Self {
        Self {
            code: self.code.saturating_add(next.code),
            jump: self.jump.max(next.jump),
            branches: self.branches.saturating_add(next.branches),
            expanded: self.expanded.saturating_add(next.expanded),
        }
    }

    fn from_alternatives(alternatives: impl Iterator<Item = Self>) -> Self {
        alternatives.reduce(|first, second| first.concat(second).add_branch()).unwrap_or_default()
    }

    fn add_branch(self) -> Self {
        let code = self.code.saturating_add(7);
        Self { code, jump: code, branches: self.branches.saturating_add(1), ..self }
    }

    fn from_node(node: &Node) -> Self {
        match node {
            Node::Empty => Self::default(),
            Node::Class(_) => Self::from_code_bytes(34),
            Node::Char(_) => Self::from_code_bytes(8),
            Node::Literal(_) | Node::Dot | Node::Assertion(_) => Self::from_code_bytes(2),
            Node::Group(inner) => Self::from_node(inner),
            Node::Concat(nodes) => nodes.iter().map(Self::from_node).fold(Self::default(), Self::concat),
            Node::Alternation(nodes) => Self::from_alternatives(nodes.iter().map(Self::from_node)),
            Node::Repetition { node, kind: RepetitionKind::ZeroOrMore | RepetitionKind::OneOrMore, .. } => {
                Self::from_node(node).add_branch()
            }
            Node::Repetition { node, kind, .. } => Self::from_counted_repetition(node, kind),
        }
    }

    fn from_counted_repetition(node: &Node, kind: &RepetitionKind) -> Self {
        let (least, most) = repetition_bounds(kind);
        let once = Self::from_node(node);
        let expanded = once.expanded.saturating_mul(most.unwrap_or(least).max(1) as usize);
        if matches!(node, Node::Dot) {
            return Self { expanded, ..Self::from_code_bytes(5) };
        }

        let most = most.unwrap_or(COUNT_MAX);
        let copies = std::iter::repeat_n(once, count_emitted_copies(least, most));
        let total = copies.fold(Self::default(), Self::concat);
        let total = if most > least { total.add_branch() } else { total };
        Self { expanded, ..total }
    }

    fn check_limits(self, at: usize) -> Result<(), RuleError> {
        if self.branches > BRANCHES_MAX {
            let cause = format!("YARA allows at most {BRANCHES_MAX} alternatives and repetitions in a pattern");
            return Err(compile_error(at, cause));
        }
        ensure(self.jump <= CODE_BYTES_MAX && self.expanded <= EXPANDED_MAX, at, "the pattern is too large")
    }
}

/// YARA emits the item of `{least,most}` up to three times: before, inside and after its loop.
fn count_emitted_copies(least: u32, most: u32) -> usize {
    let is_before_loop = least > 0;
    let is_inside_loop = most > least.saturating_add(1) || most > 2;
    let is_after_loop = most > least || most > 1;
    usize::from(is_before_loop) + usize::from(is_inside_loop) + usize::from(is_after_loop)
}

/// Checks an expression in a condition. `source` is the text of the rule.
pub(super) fn check_condition_regex(regex: &Regex, source: &str) -> Result<(), RuleError> {
    let at = regex.span.start;
    let literal = source.get(regex.span.clone()).unwrap_or_default();
    let pattern = literal.get(1..literal.rfind('/').unwrap_or(0)).unwrap_or_default();
    check_yara_x_syntax(pattern, at + 1)?;

    ensure(!contains_node(&regex.ast, &is_unescaped_brace), at, "a literal `{` needs a backslash")?;
    ensure(
        !contains_node(&regex.ast, &has_empty_first_branch),
        at,
        "YARA rejects an empty group or an empty first alternative",
    )?;
    if contains_node(&regex.ast, &exceeds_repetition_limit) {
        return Err(compile_error(at, format!("YARA counts repetitions only up to {COUNT_MAX}")));
    }

    let has_open_start = regex.dot_all && classify_pattern_start(&regex.ast) == PatternStart::AnyLength;
    ensure(!has_open_start, at, "YARA-X rejects an expression that begins with any number of any bytes")?;
    CompiledSize::from_node(&regex.ast).check_limits(at)
}

/// Parses a pattern with the library that YARA-X uses. `start` is its offset in the rule.
fn check_yara_x_syntax(pattern: &str, start: usize) -> Result<(), RuleError> {
    let syntax_error = |offset: usize, cause: String| {
        compile_error(start + offset, format!("YARA-X refuses the regular expression: {cause}"))
    };
    let parsed = ParserBuilder::new().empty_min_range(true).build().parse(pattern);
    let tree = parsed.map_err(|error| syntax_error(error.span().start.offset, error.kind().to_string()))?;
    let translated = TranslatorBuilder::new().unicode(false).utf8(false).build().translate(pattern, &tree);
    translated.map_err(|error| syntax_error(error.span().start.offset, error.kind().to_string()))?;
    Ok(())
}

fn is_unescaped_brace(node: &Node) -> bool {
    matches!(node, Node::Literal(literal) if literal.byte == b'{' && literal.span.len() == 1)
}

fn has_empty_first_branch(node: &Node) -> bool {
    match node {
        Node::Group(inner) => matches!(**inner, Node::Empty),
        Node::Alternation(nodes) => matches!(nodes.first(), Some(Node::Empty)),
        _ => false,
    }
}

fn exceeds_repetition_limit(node: &Node) -> bool {
    let Node::Repetition { kind, .. } = node else { return false };
    let (least, most) = repetition_bounds(kind);
    most.unwrap_or(least) > COUNT_MAX
}

/// Checks an expression among the strings of a rule.
fn check_string_regex(regex: &Regex, source: &str) -> Result<(), RuleError> {
    check_condition_regex(regex, source)?;
    let has = |wanted: bool| {
        contains_node(&regex.ast, &|node: &Node| matches!(node, Node::Repetition { greedy, .. } if *greedy == wanted))
    };
    ensure(!(has(true) && has(false)), regex.span.start, "greedy and lazy quantifiers are mixed")?;
    ensure(!matches_empty(&regex.ast), regex.span.start, "YARA-X rejects an expression that matches the empty string")
}

fn repetition_bounds(kind: &RepetitionKind) -> (u32, Option<u32>) {
    match kind {
        RepetitionKind::ZeroOrOne => (0, Some(1)),
        RepetitionKind::ZeroOrMore => (0, None),
        RepetitionKind::OneOrMore => (1, None),
        RepetitionKind::Range(RepetitionRange::Exactly(count)) => (*count, Some(*count)),
        RepetitionKind::Range(RepetitionRange::AtLeast(least)) => (*least, None),
        RepetitionKind::Range(RepetitionRange::Bounded(least, most)) => (*least, Some(*most)),
    }
}

fn contains_node(node: &Node, holds: &dyn Fn(&Node) -> bool) -> bool {
    holds(node)
        || match node {
            Node::Group(inner) | Node::Repetition { node: inner, .. } => contains_node(inner, holds),
            Node::Concat(nodes) | Node::Alternation(nodes) => nodes.iter().any(|inner| contains_node(inner, holds)),
            _ => false,
        }
}

fn matches_empty(node: &Node) -> bool {
    match node {
        Node::Empty | Node::Assertion(_) => true,
        // YARA-X reads these as assertions.
        Node::Literal(literal) => literal.escaped && b"Az".contains(&literal.byte),
        Node::Class(_) | Node::Dot | Node::Char(_) => false,
        Node::Group(inner) => matches_empty(inner),
        Node::Concat(nodes) => nodes.iter().all(matches_empty),
        Node::Alternation(nodes) => nodes.iter().any(matches_empty),
        Node::Repetition { node, kind, .. } => repetition_bounds(kind).0 == 0 || matches_empty(node),
    }
}

/// What an expression can begin with.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum PatternStart {
    Particular,
    AnyByte,
    AnyLength,
}

fn classify_pattern_start(node: &Node) -> PatternStart {
    let widest = match node {
        Node::Dot => Some(PatternStart::AnyByte),
        Node::Group(inner) => Some(classify_pattern_start(inner)),
        Node::Concat(nodes) => {
            nodes.iter().map(classify_pattern_start).take_while(|it| *it != PatternStart::Particular).max()
        }
        Node::Alternation(nodes) => nodes.iter().map(classify_pattern_start).max(),
        Node::Repetition { node, kind, .. } => Some(match classify_pattern_start(node) {
            PatternStart::AnyByte if repetition_bounds(kind).1.is_none() => PatternStart::AnyLength,
            other => other,
        }),
        _ => None,
    };
    widest.unwrap_or(PatternStart::Particular)
}
