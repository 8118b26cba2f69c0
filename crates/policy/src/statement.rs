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
pub(crate) fn statements(text: &str) -> Vec<Statement<'_>> {
    let bare = without_quotes_and_comments(text);
    let mut statements = Vec::new();
    let mut from = 0;
    for end in bare.match_indices(';').map(|(at, _)| at + 1).chain([bare.len()]) {
        let code = bare.get(from..end).unwrap_or_default();
        let start = from + code.len() - code.trim_start().len();
        if let Some(text) = text.get(start..end).filter(|_| !code.trim().is_empty()) {
            let effect = ["permit", "forbid"].into_iter().filter_map(|word| code.find(word)).min();
            statements.push(Statement { text, start, effect: effect.map_or(start, |at| from + at) });
        }
        from = end;
    }
    statements
}

/// The text with a blank for each byte of a comment or of something in quotes.
pub(crate) fn without_quotes_and_comments(text: &str) -> String {
    #[derive(PartialEq)]
    enum LexerState {
        Code,
        Quotes,
        Comment,
    }
    let mut within = LexerState::Code;
    let mut bare = String::with_capacity(text.len());
    let mut characters = text.chars().peekable();
    while let Some(character) = characters.next() {
        let mut blank = character.len_utf8();
        within = match (within, character) {
            (LexerState::Code, '"') => LexerState::Quotes,
            (LexerState::Code, '/') if characters.peek() == Some(&'/') => LexerState::Comment,
            (LexerState::Code, _) if character.is_ascii() => {
                bare.push(character);
                blank = 0;
                LexerState::Code
            }
            (LexerState::Quotes, '\\') => {
                blank += characters.next().map_or(0, char::len_utf8);
                LexerState::Quotes
            }
            (LexerState::Quotes, '"') | (LexerState::Comment, '\n') => LexerState::Code,
            (within, _) => within,
        };
        bare.extend(std::iter::repeat_n(' ', blank));
    }
    bare
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_semicolon_in_quotes_or_comments_ends_nothing() {
        let first = "@id(\"a\") @words(\"x; \\\"permit\\\" ü\")\nforbid (x);";
        let text = format!("// one; forbid\n{first} // two;\n permit (y)");
        let found: Vec<_> = statements(&text).iter().map(|one| (one.text, &text[one.effect..][..10])).collect();
        assert_eq!(found, [(first, "forbid (x)"), ("permit (y)", "permit (y)")]);
        assert!(statements("// nothing;\n").is_empty());
    }
}
