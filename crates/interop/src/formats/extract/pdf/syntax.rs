//! The syntax that PDF files, content streams and character maps share (ISO 32000, 7.2 and 7.3).

use lopdf::Object;

use crate::formats::extract::{ExtractionError, Result};

/// Maximum nesting of arrays and dictionaries.
const DEPTH_MAX: usize = 32;

pub(super) enum Token<'b> {
    Value(Object),
    /// An operator, or a closing bracket.
    Keyword(&'b [u8]),
    Comment(&'b [u8]),
}

pub(super) struct Lexer<'b> {
    pub(super) rest: &'b [u8],
    /// How many more values arrays and dictionaries may hold.
    pub(super) values_left: usize,
}

impl<'b> Lexer<'b> {
    pub(super) fn next_token(&mut self) -> Result<Option<Token<'b>>> {
        self.next_token_at_depth(0)
    }

    pub(super) fn spend_value_budget(&mut self) -> Result<()> {
        self.values_left = self.values_left.checked_sub(1).ok_or(ExtractionError::TooLarge)?;
        Ok(())
    }

    pub(super) fn take(&mut self, length: usize) -> &'b [u8] {
        let (taken, rest) = self.rest.split_at(length.min(self.rest.len()));
        self.rest = rest;
        taken
    }

    fn take_while(&mut self, is_part: impl Fn(u8) -> bool) -> &'b [u8] {
        self.take(self.rest.iter().take_while(|byte| is_part(**byte)).count())
    }

    /// Reads the next token, inside `depth` arrays and dictionaries. A whole array or dictionary is one token.
    fn next_token_at_depth(&mut self, depth: usize) -> Result<Option<Token<'b>>> {
        self.take_while(is_space);
        let word = self.take_while(is_regular_character);
        if !word.is_empty() {
            return Ok(Some(parse_number(word).map_or(Token::Keyword(word), Token::Value)));
        }

        // Anything but a number or a keyword begins with a delimiter, which gives its type.
        let length = if self.rest.starts_with(b"<<") || self.rest.starts_with(b">>") { 2 } else { 1 };
        let value = match self.take(length) {
            b"" => return Ok(None),
            b"%" => return Ok(Some(Token::Comment(self.take_while(|byte| !b"\r\n".contains(&byte))))),
            b"/" => Object::Name(decode_name(self.take_while(is_regular_character))),
            b"(" => Object::string_literal(self.read_string_literal()?),
            b"<" => Object::string_literal(self.read_hex_string()),
            b"[" => Object::Array(self.read_items(b"]", depth)?),
            b"<<" => Object::Dictionary(self.read_dictionary(depth)?),
            other => return Ok(Some(Token::Keyword(other))),
        };
        Ok(Some(Token::Value(value)))
    }

    /// Reads and decodes a hexadecimal string, up to and including its closing `>`.
    fn read_hex_string(&mut self) -> Vec<u8> {
        let digits = self.take_while(|byte| byte != b'>');
        self.take(1);
        decode_hex(digits)
    }

    fn read_dictionary(&mut self, depth: usize) -> Result<lopdf::Dictionary> {
        let mut items = self.read_items(b">>", depth)?.into_iter();
        let mut members = lopdf::Dictionary::new();
        while let Some(key) = items.next() {
            if let (Object::Name(key), Some(value)) = (key, items.next()) {
                members.set(key, value);
            }
        }
        Ok(members)
    }

    /// Reads the values of a PDF array or dictionary whose opening bracket has been consumed, up to the closing
    /// bracket `end`. A dictionary's keys and values are returned in turn, as one flat list. `depth` counts the
    /// enclosing brackets, and is limited so that a hostile file cannot overflow the stack.
    fn read_items(&mut self, end: &[u8], depth: usize) -> Result<Vec<Object>> {
        if depth == DEPTH_MAX {
            return Err(ExtractionError::TooLarge);
        }

        let mut items = Vec::new();
        loop {
            let item = match self.next_token_at_depth(depth + 1)?.ok_or(ExtractionError::Damaged)? {
                Token::Keyword(word) if word == end => break,
                // The object ends before its bracket is closed.
                Token::Keyword(b"endobj") => return Err(ExtractionError::Damaged),
                // In `12 0 R`, the two numbers just read are a reference to another object.
                Token::Keyword(b"R") => {
                    combine_last_items_into_reference(&mut items)?;
                    continue;
                }
                // `true`, `false` and `null` hold no text, but must keep their place in the list.
                Token::Keyword(_) => Object::Null,
                Token::Comment(_) => continue,
                Token::Value(value) => value,
            };

            // Limit the number of values, so that a hostile file cannot exhaust memory.
            self.spend_value_budget()?;
            items.push(item);
        }

        items.shrink_to_fit();
        Ok(items)
    }

    /// A string after its opening parenthesis.
    fn read_string_literal(&mut self) -> Result<Vec<u8>> {
        let mut bytes = Vec::new();
        let mut open = 0usize;
        loop {
            let byte = *self.take(1).first().ok_or(ExtractionError::Damaged)?;
            match byte {
                b')' if open == 0 => return Ok(bytes),
                b')' => open -= 1,
                b'(' => open += 1,
                b'\\' => {
                    bytes.extend(self.read_escape());
                    continue;
                }
                _ => {}
            }
            bytes.push(byte);
        }
    }

    fn read_escape(&mut self) -> Option<u8> {
        let digits = self.rest.iter().take(3).take_while(|byte| matches!(byte, b'0'..=b'7')).count();
        if digits > 0 {
            return Some(self.take(digits).iter().fold(0u8, |value, digit| (value << 3) | (digit - b'0')));
        }
        match self.take(if self.rest.starts_with(b"\r\n") { 2 } else { 1 }).first()? {
            b'\r' | b'\n' => None,
            b'n' => Some(b'\n'),
            b'r' => Some(b'\r'),
            b't' => Some(b'\t'),
            b'b' => Some(8),
            b'f' => Some(12),
            other => Some(*other),
        }
    }
}

/// Replaces the last two items by a reference, which is written as `number generation R`.
fn combine_last_items_into_reference(items: &mut Vec<Object>) -> Result<()> {
    let _generation = items.pop();
    let number = items.pop().as_ref().and_then(to_integer).ok_or(ExtractionError::Damaged)?;
    items.push(Object::Reference((number, 0)));
    Ok(())
}

pub(super) fn is_space(byte: u8) -> bool {
    byte == 0 || byte.is_ascii_whitespace()
}

fn is_regular_character(byte: u8) -> bool {
    !is_space(byte) && !matches!(byte, b'(' | b')' | b'<' | b'>' | b'[' | b']' | b'{' | b'}' | b'/' | b'%')
}

pub(super) fn to_integer<T: TryFrom<i64>>(object: &Object) -> Option<T> {
    object.as_i64().ok()?.try_into().ok()
}

fn parse_number(word: &[u8]) -> Option<Object> {
    if !matches!(word, [b'0'..=b'9' | b'+' | b'-' | b'.', ..]) {
        return None;
    }

    let text = std::str::from_utf8(word).ok()?;
    text.parse().map(Object::Integer).ok().or_else(|| text.parse().map(Object::Real).ok())
}

fn decode_hex(digits: &[u8]) -> Vec<u8> {
    let mut values = digits.iter().filter_map(|digit| char::from(*digit).to_digit(16));
    std::iter::from_fn(|| Some((values.next()? * 16 + values.next().unwrap_or(0)) as u8)).collect()
}

/// `Traffic#20Light` is `Traffic Light`.
fn decode_name(written: &[u8]) -> Vec<u8> {
    let mut pieces = written.split(|byte| *byte == b'#');
    let mut name = pieces.next().unwrap_or_default().to_vec();
    for (digits, rest) in pieces.filter_map(|piece| piece.split_at_checked(2)) {
        name.extend(decode_hex(digits).iter().chain(rest));
    }
    name
}
