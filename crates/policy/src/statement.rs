//! Cedar text before Cedar parses it: limits on its size and depth, and its division into statements, so that an error
//! in one policy does not hide errors in the others.
//!
//! Cedar is recursive. When it runs out of stack it crashes, skips validating a rule, or fails to evaluate one, so without these
//! limits a decision could depend on the calling thread's stack size.

use std::thread;

use crate::bundle::BUNDLE_BYTES_MAX;
use crate::engine::EngineError;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Statement<'a> {
    /// From its first annotation to its `;`.
    pub(crate) text: &'a str,
    /// The byte offset of the statement.
    pub(crate) start: usize,
    /// The byte offset of the `permit` or `forbid` keyword.
    pub(crate) effect: usize,
}

/// Returns each statement, and any text after the last `;`.
pub(crate) fn split_statements(text: &str) -> Vec<Statement<'_>> {
    let bare = mask_strings_and_comments(text);
    let mut statements = Vec::new();
    let mut from = 0;
    for end in bare.match_indices(';').map(|(at, _)| at + 1).chain([bare.len()]) {
        let code = bare.get(from..end).unwrap_or_default();
        let start = from + code.len() - code.trim_start().len();
        if !code.trim().is_empty()
            && let Some(text) = text.get(start..end)
        {
            let effect = ["permit", "forbid"].into_iter().filter_map(|word| code.find(word)).min();
            statements.push(Statement { text, start, effect: effect.map_or(start, |at| from + at) });
        }
        from = end;
    }
    statements
}

/// Blanks out the comments and string literals of Cedar policy text, so that callers can search for syntax without
/// being misled, for example by a semicolon in a string. Each byte becomes one space, so an offset into the result
/// is also valid in `text`.
fn mask_strings_and_comments(text: &str) -> String {
    let mut masked = String::with_capacity(text.len());
    let mut rest = text;
    while let Some(first) = rest.chars().next() {
        match measure_maskable_prefix(rest) {
            Some(bytes) => masked.extend(std::iter::repeat_n(' ', bytes)),
            None => masked.push(first),
        }
        rest = text.get(masked.len()..).unwrap_or_default();
    }
    masked
}

/// The length in bytes of the string literal, comment line or non-ASCII character with which `text` begins, if any.
fn measure_maskable_prefix(text: &str) -> Option<usize> {
    match text.chars().next()? {
        '"' => Some(measure_string_literal(text)),
        '/' if text.starts_with("//") => Some(text.find(['\n', '\r']).map_or(text.len(), |newline| newline + 1)),
        first if first.is_ascii() => None,
        first => Some(first.len_utf8()),
    }
}

/// The length in bytes of the string literal with which `text` begins, with its quotes. An open one runs to the end.
fn measure_string_literal(text: &str) -> usize {
    let mut characters = text.char_indices().skip(1);
    while let Some((at, character)) = characters.next() {
        if character == '"' {
            return at + 1;
        }
        if character == '\\' {
            // Skip the escaped character, because it may be a quote.
            characters.next();
        }
    }
    text.len()
}

/// Maximum number of operators and brackets in a policy, which bounds its nesting depth.
pub(crate) const OPERATORS_MAX: usize = 128;
/// Stack size of the loader thread: more than the deepest policy needs. Unused pages cost no memory.
const STACK_BYTES: usize = 64 << 20;

/// Returns an error message if the text exceeds a limit.
pub(crate) fn find_exceeded_limit(policies: &str) -> Option<String> {
    if policies.len() > BUNDLE_BYTES_MAX {
        return Some(format!("the policies are {} bytes long, but the limit is {BUNDLE_BYTES_MAX}", policies.len()));
    }

    let most = mask_strings_and_comments(policies).split(';').map(count_nesting_tokens).max().unwrap_or(0);
    if most > OPERATORS_MAX {
        return Some(format!("a policy has {most} operators and brackets, but the limit is {OPERATORS_MAX}"));
    }
    None
}

/// Counts the tokens that can nest expressions: brackets, operators, `.` and `if`.
fn count_nesting_tokens(policy: &str) -> usize {
    let mut count = 0;
    let mut previous = ' ';
    for symbol in policy.chars() {
        // `&&`, `||`, `==`, `<=` and the like are one each.
        let is_second_half = matches!((previous, symbol), ('&', '&') | ('|', '|') | ('=' | '!' | '<' | '>', '='));
        previous = if is_second_half { ' ' } else { symbol };
        if !is_second_half && "([{.!-+*<>=&|".contains(symbol) {
            count += 1;
        }
    }

    let words = policy.split(|c: char| !c.is_alphanumeric() && c != '_');
    count + words.filter(|word| *word == "if").count()
}

/// Runs `work` on a thread with a large stack.
pub(crate) fn run_with_large_stack<T: Send>(
    work: impl FnOnce() -> Result<T, EngineError> + Send,
) -> Result<T, EngineError> {
    thread::scope(|scope| {
        let thread = thread::Builder::new().name("policy-load".to_owned()).stack_size(STACK_BYTES);
        let running = thread.spawn_scoped(scope, work).map_err(EngineError::Thread)?;
        running.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_carriage_return_ends_a_comment_as_in_cedar() {
        let statements = split_statements("// one\rforbid (x); // two\r\npermit (y);");
        let found: Vec<_> = statements.iter().map(|one| one.text).collect();
        assert_eq!(found, ["forbid (x);", "permit (y);"]);
    }

    #[test]
    fn a_semicolon_in_quotes_or_comments_ends_nothing() {
        let first = "@id(\"a\") @words(\"x; \\\"permit\\\" ü\")\nforbid (x);";
        let text = format!("// one; forbid\n{first} // two;\n permit (y)");
        let found: Vec<_> = split_statements(&text).iter().map(|one| (one.text, &text[one.effect..][..10])).collect();
        assert_eq!(found, [(first, "forbid (x)"), ("permit (y)", "permit (y)")]);
        assert!(split_statements("// nothing;\n").is_empty());
    }
}
