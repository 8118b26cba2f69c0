//! Undoes the escapes with which logs write values, or attach characters to them.

use memchr::memchr3;

/// Each escape, and what it stands for. A backslash in a path is not an escape, so a pair of them is kept apart.
const ESCAPES: [(&[u8], &[u8]); 9] = [
    (b"\\\\", b"\\ "),
    (b"\\/", b"/"),
    (b"\\u0026", b"&"),
    (b"\\u003d", b"="),
    (b"[.]", b"."),
    (b"[:]", b":"),
    // Syslog's tab, line feed and carriage return.
    (b"#011", b"\t"),
    (b"#012", b" "),
    (b"#015", b" "),
];

/// Returns `line` without escapes. `buffer` holds the result, unless the line has none.
pub(crate) fn unescape<'a>(line: &'a [u8], buffer: &'a mut Vec<u8>) -> &'a [u8] {
    buffer.clear();
    let mut rest = line;
    while let Some((before, from)) = memchr3(b'\\', b'[', b'#', rest).and_then(|at| rest.split_at_checked(at)) {
        let found = ESCAPES.iter().find_map(|(escape, plain)| Some((*plain, from.strip_prefix(*escape)?)));
        let (plain, after) = found.or_else(|| from.split_at_checked(1)).unwrap_or_default();
        buffer.extend_from_slice(before);
        buffer.extend_from_slice(plain);
        rest = after;
    }

    if rest.len() == line.len() {
        return line;
    }
    buffer.extend_from_slice(rest);
    buffer
}

/// Reads a name as Windows' DNS server logs it, such as `(3)www(7)example(3)org(0)`, at the start of `text`. Returns it with
/// the rest of the text.
pub(crate) fn read_counted_name(text: &[u8]) -> Option<(Vec<u8>, &[u8])> {
    let mut name = Vec::new();
    let mut rest = text;
    loop {
        let (length, after) = match rest {
            [b'(', b'0', b')', after @ ..] => return name.pop().map(|_| (name, after)),
            [b'(', one @ b'1'..=b'9', b')', after @ ..] => (one - b'0', after),
            [b'(', ten @ b'1'..=b'6', one @ b'0'..=b'9', b')', after @ ..] => (10 * (ten - b'0') + (one - b'0'), after),
            _ => return None,
        };

        let (label, after) = after.split_at_checked(length.into())?;
        name.extend_from_slice(label);
        name.push(b'.');
        rest = after;
        if name.len() > NAME_BYTES_MAX + 1 {
            return None;
        }
    }
}

/// The longest domain name (RFC 1035 section 2.3.4).
pub(crate) const NAME_BYTES_MAX: usize = 253;
