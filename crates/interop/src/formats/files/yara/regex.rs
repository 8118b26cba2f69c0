//! Checks a regular expression against both dialects. Our parser follows YARA's; YARA-X uses the `regex-syntax` crate.

use boreal_parser::regex::{Node, Regex, RepetitionKind, RepetitionRange};
use regex_syntax::ast::parse::ParserBuilder;
use regex_syntax::hir::translate::TranslatorBuilder;

use super::error::{compile_error, ensure};
use crate::formats::files::part::RuleError;

/// The longest jump in YARA's regular expression bytecode.
pub(super) const CODE_BYTES_MAX: usize = 32_000;
/// YARA's limits on the branches of an expression, and on a count.
const BRANCHES_MAX: usize = 128;
const COUNT_MAX: u32 = 32_767;
/// Maximum items after expanding repetitions, as YARA-X does.
const EXPANDED_MAX: usize = 200_000;

/// The compiled size of a regular expression or hex string.
#[derive(Clone, Copy, Default)]
pub(super) struct CompiledSize {
    /// Bytes of YARA's code, and of the longest part of it that a jump spans.
    code: usize,
    jump: usize,
    branches: usize,
    expanded: usize,
}

impl CompiledSize {
    pub(super) const fn from_code_bytes(code: usize) -> Self {
        Self { code, jump: 0, branches: 0, expanded: 1 }
    }

    pub(super) fn concat(self, next: Self) -> Self {
        Self {
            code: self.code.saturating_add(next.code),
            jump: self.jump.max(next.jump),
            branches: self.branches.saturating_add(next.branches),
            expanded: self.expanded.saturating_add(next.expanded),
        }
    }

    pub(super) fn from_alternatives(alternatives: impl Iterator<Item = Self>) -> Self {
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

    pub(super) fn check_limits(self, at: usize) -> Result<(), RuleError> {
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
pub(super) fn check_string_regex(regex: &Regex, source: &str) -> Result<(), RuleError> {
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
