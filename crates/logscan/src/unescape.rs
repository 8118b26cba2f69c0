//! Decodes the escapes in one line by their form, without knowing which program wrote it.

use memchr::{memchr_iter, memchr3_iter};

use crate::values::{PlainLine, is_word_character, take_word};

/// The longest entity of XML.
const ENTITY_BYTES_MAX: usize = "&#x0010FFFF;".len();
/// Begins a terminal's colour code.
const ESCAPE: u8 = 0x1b;

pub(crate) fn unescape(line: &str) -> PlainLine<'_> {
    let bytes = line.as_bytes();
    let mut marks = Vec::from_iter(memchr3_iter(b'\\', b'[', b'#', bytes).chain(memchr_iter(b'&', bytes)));
    marks.sort();

    let mut plain = Vec::new();
    let mut path_names = Vec::new();
    let mut done = 0;
    for at in marks {
        // A mark can be inside the last escape.
        let Some(before) = bytes.get(done..at) else { continue };
        plain.extend(before);
        done = at;

        let escape = line.split_at(at).1;
        let Some(rest) = decode_escape(escape, &mut plain) else { continue };
        done = line.len() - rest.len();
        if let Some(name) = escape.strip_prefix(['\\']).map(take_word)
            && name.len() > 1
            && !name.starts_with(['u'])
        {
            path_names.push((plain.len(), name));
        }
    }

    // Each escape is longer than what it stands for.
    if plain.len() == done {
        return PlainLine { text: line.into(), path_names };
    }
    plain.extend(line.split_at(done).1.as_bytes());
    PlainLine { text: String::from_utf8_lossy_owned(plain).into(), path_names }
}

/// Appends what the escape at the start of `text` stands for, if there is one, and returns the text after it.
fn decode_escape<'a>(text: &'a str, plain: &mut Vec<u8>) -> Option<&'a str> {
    let (byte, length) = match *text.as_bytes() {
        // JSON inside JSON has several backslashes for one. An even number before a letter is part of a path.
        [b'\\', b'\\', b'\\', ..] => return text.get(2..),
        [b'\\', b'\\', b'n' | b'r' | b't', ..] => (b'\\', 2),
        [b'\\', b'n' | b'r' | b't', ..] => (b' ', 2),
        [b'\\', next, ..] if next.is_ascii_punctuation() && !is_word_character(next.into()) => return text.get(1..),
        [b'\\', b'u', ..] => {
            let code = u32::from_str_radix(text.get(2..6)?, 16).ok()?;
            plain.extend(char::from_u32(code).unwrap_or(' ').encode_utf8(&mut [0; 4]).bytes());
            return text.get(6..);
        }
        // No program escapes a letter or digit in this way, so `\x64` is a folder.
        [b'\\', b'x', ..] => {
            (u8::from_str_radix(text.get(2..4)?, 16).ok().filter(|byte| !byte.is_ascii_alphanumeric())?, 4)
        }
        // Syslog and C write control characters in octal.
        [b'\\' | b'#', b'0', b'0'..=b'4', ..] => (u8::from_str_radix(text.get(1..4)?, 8).ok()?, 4),
        [b'[', mark @ (b'.' | b':'), b']', ..] => (mark, 3),
        [b'[', ..] => {
            plain.pop_if(|last| *last == ESCAPE)?;
            return text.get(1..)?.trim_start_matches(|c| matches!(c, '0'..='?')).strip_prefix(char::is_alphabetic);
        }
        [b'&', ..] => {
            let (entity, rest) = text.split_at(text.bytes().take(ENTITY_BYTES_MAX).position(|byte| byte == b';')? + 1);
            plain.extend(quick_xml::escape::unescape(entity).ok()?.bytes());
            return Some(rest);
        }
        _ => return None,
    };

    plain.push(byte);
    text.get(length..)
}
