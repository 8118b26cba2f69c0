//! The objects of a PDF, found in one pass from its first byte to its last. The cross-reference table is not needed for that.

use std::collections::{HashMap, HashSet};

use lopdf::{DecompressError, Dictionary, Object, Stream};

use crate::formats::extract::{ExtractionError, Result, TextCollector, TextLocation, find_bytes};

/// Maximum number of objects and nested values. A tagged report has about 2,000 per page.
const VALUES_MAX: usize = 1_000_000;
/// Maximum decompressed size of a stream.
const STREAM_BYTES_MAX: usize = 32 << 20;

#[derive(Default)]
pub(super) struct PdfObjects {
    all: Vec<Object>,
    /// The position of the latest object with each number.
    latest: HashMap<u32, usize>,
}

impl PdfObjects {
    pub(super) fn read(sink: &mut TextCollector, file: &[u8]) -> Result<Self> {
        let mut lexer = Lexer { rest: file, values_left: VALUES_MAX };
        let mut objects = Self::default();
        for (number, object) in scan_objects(sink, &mut lexer)? {
            match object {
                Object::Stream(stream) if stream.dict.has_type(b"ObjStm") => {
                    let first = stream.dict.get(b"First").ok().and_then(to_integer).ok_or(ExtractionError::Damaged)?;
                    lexer.values_left =
                        objects.unpack_object_stream(&decode_stream(sink, &stream)?, first, lexer.values_left)?;
                }
                object => objects.add(number, object),
            }
        }
        Ok(objects)
    }

    fn add(&mut self, number: u32, object: Object) {
        self.latest.insert(number, self.all.len());
        self.all.push(object);
    }

    /// Adds the objects of an object stream, and returns the remaining value budget.
    fn unpack_object_stream(&mut self, bytes: &[u8], first: usize, values_left: usize) -> Result<usize> {
        let (index, body) = bytes.split_at_checked(first).ok_or(ExtractionError::Damaged)?;
        let mut index = Lexer { rest: index, values_left: 0 };
        let mut lexer = Lexer { rest: body, values_left };
        let mut next_number = || match index.next_token() {
            Ok(Some(Token::Value(number))) => to_integer::<u32>(&number),
            _ => None,
        };

        while let (Some(number), Some(offset)) = (next_number(), next_number()) {
            // Offsets only grow, so no byte is read twice.
            let rest = body.get(offset as usize..).filter(|rest| rest.len() <= lexer.rest.len());
            lexer.rest = rest.ok_or(ExtractionError::Damaged)?;
            lexer.spend_value_budget()?;
            if let Some(Token::Value(object)) = lexer.next_token()? {
                self.add(number, object);
            }
        }
        Ok(lexer.values_left)
    }

    /// All objects, those that a later revision replaced included.
    pub(super) fn iter(&self) -> impl Iterator<Item = &Object> {
        self.all.iter()
    }

    /// The pages of the latest revision, in the order of its page tree.
    pub(super) fn list_current_pages(&self) -> Vec<&Dictionary> {
        let mut pending = Vec::from_iter(self.find_page_tree_root());
        let mut seen = HashSet::new();
        let mut pages = Vec::new();
        while let Some(node) = pending.pop() {
            let kids = self.get_items(node, b"Kids");
            if node.has_type(b"Page") {
                pages.push(node);
            } else if seen.insert(kids.as_ptr()) {
                pending.extend(kids.iter().rev().filter_map(|kid| self.resolve(kid).as_dict().ok()));
            }
        }
        pages
    }

    /// Finds the page tree of the latest catalogue, or else the latest one without a parent.
    fn find_page_tree_root(&self) -> Option<&Dictionary> {
        let latest_first = || self.all.iter().rev().filter_map(|object| object.as_dict().ok());
        latest_first()
            .find(|node| node.has_type(b"Catalog"))
            .and_then(|catalog| self.get_dictionary(catalog, b"Pages"))
            .or_else(|| latest_first().find(|node| node.has_type(b"Pages") && !node.has(b"Parent")))
    }

    pub(super) fn resolve<'o>(&'o self, object: &'o Object) -> &'o Object {
        let Object::Reference((number, _)) = object else { return object };
        self.latest.get(number).and_then(|position| self.all.get(*position)).unwrap_or(object)
    }

    pub(super) fn get_resolved<'o>(&'o self, members: &'o Dictionary, key: &[u8]) -> Option<&'o Object> {
        members.as_hashmap().get(key).map(|value| self.resolve(value))
    }

    pub(super) fn get_dictionary<'o>(&'o self, members: &'o Dictionary, key: &[u8]) -> Option<&'o Dictionary> {
        self.get_resolved(members, key)?.as_dict().ok()
    }

    /// The items of a member that is an array, or else the member itself.
    pub(super) fn get_items<'o>(&'o self, members: &'o Dictionary, key: &[u8]) -> &'o [Object] {
        match self.get_resolved(members, key) {
            Some(Object::Array(items)) => items,
            other => other.map_or(&[], std::slice::from_ref),
        }
    }
}

/// Scans a PDF from start to end, and returns its top-level objects with their numbers. In the file, object 12 is
/// written as `12 0 obj VALUE endobj`, with optional stream data after the value. Comments go to `sink`, which
/// collects the document's text. Fails if the file is encrypted.
fn scan_objects(sink: &mut TextCollector, lexer: &mut Lexer<'_>) -> Result<Vec<(u32, Object)>> {
    let mut objects = Vec::new();

    // An object begins with `number generation obj`, so its number comes two tokens before the keyword.
    let mut last_two_numbers = [None; 2];
    let mut open_object = None;

    while let Some(token) = lexer.next_token()? {
        match token {
            Token::Value(Object::Dictionary(trailer)) if trailer.has(b"Encrypt") => {
                return Err(ExtractionError::Encrypted);
            }
            Token::Value(value) => match open_object.take() {
                // The value follows `obj`, so it is that object's content. The budget limits how many are kept.
                Some(number) => {
                    lexer.spend_value_budget()?;
                    objects.push((number, value));
                }

                // Outside an object, the value may be one of the two numbers before the next `obj`.
                None => last_two_numbers = [last_two_numbers[1], to_integer::<u32>(&value)],
            },
            Token::Keyword(b"obj") => open_object = last_two_numbers[0],

            // Stream data belongs to the object just read.
            Token::Keyword(b"stream") => attach_stream_to_last_object(lexer, &mut objects)?,
            Token::Keyword(_) => open_object = None,
            Token::Comment(text) => {
                sink.push_within_budget(TextLocation::Comment, std::str::from_utf8(text).unwrap_or_default())?
            }
        }
    }

    Ok(objects)
}

/// Reads a stream's content, and joins it with the last object, which must be the dictionary that describes it.
fn attach_stream_to_last_object(lexer: &mut Lexer<'_>, objects: &mut Vec<(u32, Object)>) -> Result<()> {
    let Some((number, Object::Dictionary(members))) = objects.pop() else { return Err(ExtractionError::Damaged) };
    let content = read_stream_content(lexer, members.get(b"Length").ok().and_then(to_integer))?;
    objects.push((number, Object::Stream(Stream::new(members, content.to_vec()))));
    Ok(())
}

/// Reads the bytes after `stream`. If the length is wrong or indirect, reads up to the next `endstream`.
fn read_stream_content<'b>(lexer: &mut Lexer<'b>, length: Option<usize>) -> Result<&'b [u8]> {
    const END: &[u8] = b"endstream";
    for line_end in [b" ", b"\r", b"\n"] {
        lexer.take(usize::from(lexer.rest.starts_with(line_end)));
    }
    let rest = lexer.rest;
    let is_end =
        |at: &usize| (0..=2).any(|gap| rest.get(at.saturating_add(gap)..).is_some_and(|it| it.starts_with(END)));
    let length = length.filter(is_end).or_else(|| find_bytes(rest, END)).ok_or(ExtractionError::Damaged)?;
    Ok(lexer.take(length))
}

/// Ends the parser process, as any failed allocation does, if a stream of this size may have been cut short.
///
/// If `lopdf` cannot double its buffer, it returns what it has inflated so far, and no error. A larger request then fails too.
/// The factor and the margin cover the buffers that the library has freed since. The memory is never touched.
fn abort_if_memory_ran_out(stream_bytes: usize) {
    const FACTOR: usize = 4;
    const MARGIN_BYTES: usize = 256 << 10;
    std::hint::black_box(Vec::<u8>::with_capacity(stream_bytes * FACTOR + MARGIN_BYTES));
}

/// The content of a stream. One that cannot be decoded is empty, and noted as damage.
pub(super) fn decode_stream(sink: &mut TextCollector, stream: &Stream) -> Result<Vec<u8>> {
    let limit = STREAM_BYTES_MAX.min(sink.inflated_left);
    sink.spend_budget(stream.content.len())?;
    // Only the last filter may decompress, or the work between two filters would not be counted.
    let decoded = match stream.filters().unwrap_or_default().as_slice() {
        [] | [_] | [b"ASCII85Decode" | b"ASCIIHexDecode", _] => stream.get_plain_content_with_limit(limit),
        _ => return Err(ExtractionError::TooLarge),
    };
    abort_if_memory_ran_out(stream.content.len() + decoded.as_ref().map_or(0, Vec::len));

    match decoded {
        Err(lopdf::Error::Decompress(DecompressError::MemoryLimitExceeded { .. })) => Err(ExtractionError::TooLarge),
        // The library gives nothing, and no error, for invalid Flate data.
        Ok(bytes) if !bytes.is_empty() || stream.content.len() < 32 => sink.spend_budget(bytes.len()).map(|()| bytes),
        failed => {
            sink.record_first_extraction_error(ExtractionError::Damaged);
            sink.spend_budget(if failed.is_err() { limit / 2 + 1 } else { 0 }).map(|()| Vec::new())
        }
    }
}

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

    fn spend_value_budget(&mut self) -> Result<()> {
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

    fn read_dictionary(&mut self, depth: usize) -> Result<Dictionary> {
        let mut items = self.read_items(b">>", depth)?.into_iter();
        let mut members = Dictionary::new();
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
