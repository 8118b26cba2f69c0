//! Splits Cedar text into statements, so that an error in one policy does not hide errors in the others.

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
pub(crate) fn mask_strings_and_comments(text: &str) -> String {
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
