//! Splits Rust source into words and punctuation.

pub(super) fn is_word(token: &str) -> bool {
    token.starts_with(|c: char| c.is_alphanumeric() || c == '_')
}

/// Leaves out white space, comments, and string and character literals. `::` and `..` are one token each.
pub(super) fn tokenize(mut source: &str) -> Vec<&str> {
    let mut tokens = Vec::new();
    loop {
        source = source.trim_ascii_start();
        let Some(first) = source.chars().next() else { return tokens };
        if let Some(rest) = skip_comment_or_literal(source) {
            source = rest;
            continue;
        }
        let length = match source.as_bytes() {
            [b':', b':', ..] | [b'.', b'.', ..] => 2,
            bytes => {
                bytes.iter().position(|byte| !byte.is_ascii_alphanumeric() && *byte != b'_').unwrap_or(bytes.len())
            }
        };
        let (token, rest) = source.split_at(length.max(first.len_utf8()));
        tokens.push(token);
        source = rest;
    }
}

fn skip_comment_or_literal(source: &str) -> Option<&str> {
    match source.as_bytes() {
        [b'/', b'/', ..] => Some(source.split_once('\n').unwrap_or_default().1),
        [b'/', b'*', ..] => Some(source.split_once("*/")?.1),
        [b'r', b'"' | b'#', ..] | [b'b' | b'c', b'r', b'"' | b'#', ..] => {
            let rest = source.split_once('r')?.1;
            let (hashes, quoted) = rest.split_at(rest.find(|c| c != '#')?);
            Some(quoted.strip_prefix('"')?.split_once(&format!("\"{hashes}"))?.1)
        }
        bytes @ ([b'"', ..] | [b'\'', b'\\', ..]) => {
            let mut end = 1;
            while bytes[end] != bytes[0] {
                end += if bytes[end] == b'\\' { 2 } else { 1 };
            }
            Some(&source[end + 1..])
        }
        // A lifetime has no closing quote.
        [b'\'', ..] => source[1..].strip_prefix(|_: char| true)?.strip_prefix('\''),
        _ => None,
    }
}

/// The number of tokens in the item, statement or field that `tokens` starts with.
pub(super) fn item_length(tokens: &[&str]) -> usize {
    let mut depth = 0;
    let mut is_field = true;
    for (index, token) in tokens.iter().enumerate() {
        match (*token, depth) {
            (")" | "]" | "}", 0) => return index,
            (";", 0) | ("}", 1) => return index + 1,
            (",", 0) if is_field => return index + 1,
            ("fn" | "impl" | "struct" | "enum" | "trait" | "type" | "const" | "static" | "let", 0) => is_field = false,
            ("(" | "[" | "{", _) => depth += 1,
            (")" | "]" | "}", _) => depth -= 1,
            _ => {}
        }
    }
    tokens.len()
}
