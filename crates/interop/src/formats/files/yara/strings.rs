//! Checks the strings of a rule as YARA and YARA-X do when they compile it.

use std::collections::{BTreeMap, BTreeSet};

use boreal_parser::hex_string::Token as HexToken;
use boreal_parser::rule::{VariableDeclaration, VariableDeclarationValue, VariableModifiers};

use super::error::{CORRECT, compile_error, ensure};
use super::regex::{self, CODE_BYTES_MAX, CompiledSize};
use super::tokens::{Token, YaraTokenKind, tokenise};
use crate::formats::files::part::RuleError;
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
            VariableDeclarationValue::Regex(pattern) => regex::check_string_regex(pattern, source),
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
