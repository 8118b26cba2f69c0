//! Inputs with several parts. A separator survives insertions and deletions, which a length would not.

#![allow(dead_code, reason = "each target uses a part")]

const SEPARATOR: &[u8] = b"\n~~~\n";

pub fn join(parts: &[&[u8]]) -> Vec<u8> {
    parts.join(SEPARATOR)
}

/// Splits an input into `N` parts. Missing parts are empty, and the last one takes the rest.
pub fn split<const N: usize>(input: &[u8]) -> [&[u8]; N] {
    let mut parts = [&[][..]; N];
    let mut rest = input;
    for (number, part) in parts.iter_mut().enumerate() {
        match rest.windows(SEPARATOR.len()).position(|window| window == SEPARATOR) {
            Some(end) if number + 1 < N => {
                *part = &rest[..end];
                rest = &rest[end + SEPARATOR.len()..];
            }
            _ => *part = std::mem::take(&mut rest),
        }
    }
    parts
}
