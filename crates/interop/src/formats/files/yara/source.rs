//! Recognises and tidies YARA source text without parsing it.

use super::tokens::{Token, YaraTokenKind, tokenise};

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
