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
    #[derive(PartialEq)]
    enum LexerState {
        Code,
        Quotes,
        Comment,
    }

    let mut state = LexerState::Code;
    let mut masked = String::with_capacity(text.len());
    let mut characters = text.chars().peekable();
    while let Some(character) = characters.next() {
        let mut bytes_to_mask = character.len_utf8();
        match (&state, character) {
            // A string or a line comment begins. Its delimiters are masked too.
            (LexerState::Code, '"') => state = LexerState::Quotes,
            (LexerState::Code, '/') if characters.peek() == Some(&'/') => state = LexerState::Comment,
            // Only ASCII code is copied. Everything else is masked below.
            (LexerState::Code, _) if character.is_ascii() => {
                masked.push(character);
                continue;
            }
            // Consume the escaped character too, because it may be a quote.
            (LexerState::Quotes, '\\') => {
                if let Some(escaped) = characters.next() {
                    bytes_to_mask += escaped.len_utf8();
                }
            }

            // A string ends at its closing quote, and a comment at the end of the line.
            (LexerState::Quotes, '"') | (LexerState::Comment, '\n') => state = LexerState::Code,
            _ => {}
        }

        masked.extend(std::iter::repeat_n(' ', bytes_to_mask));
    }

    masked
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_semicolon_in_quotes_or_comments_ends_nothing() {
        let first = "@id(\"a\") @words(\"x; \\\"permit\\\" ü\")\nforbid (x);";
        let text = format!("// one; forbid\n{first} // two;\n permit (y)");
        let found: Vec<_> = split_statements(&text).iter().map(|one| (one.text, &text[one.effect..][..10])).collect();
        assert_eq!(found, [(first, "forbid (x)"), ("permit (y)", "permit (y)")]);
        assert!(split_statements("// nothing;\n").is_empty());
    }
}
