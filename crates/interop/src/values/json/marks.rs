//! Scans JSON punctuation, so that memory use can be estimated before parsing.

/// The brackets, commas and colons outside the strings of a JSON text. Does not validate the text.
pub fn marks(json: &[u8]) -> impl Iterator<Item = u8> {
    let mut is_text = false;
    let mut is_escaped = false;
    json.iter().copied().filter(move |byte| {
        match byte {
            _ if is_escaped => is_escaped = false,
            b'\\' => is_escaped = is_text,
            b'"' => is_text = !is_text,
            _ => return !is_text && b"[]{},:".contains(byte),
        }
        false
    })
}
