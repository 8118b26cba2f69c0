//! Maps the character codes in PDF strings to text and glyph widths (ISO 32000, 9.10).

use std::collections::BTreeMap;

use lopdf::{Dictionary, Document, Object};

use super::objects::{Lexer, PdfObjects, Token, decode_stream, to_integer};
use crate::formats::extract::{Result, TextCollector};

/// Budget charged for each entry in a font's tables.
const ENTRY_COST: usize = 256;
const MAP_VALUES_MAX: usize = 1 << 17;
/// Maximum UTF-16 units per character code. A ligature needs three.
const UNITS_MAX: usize = 8;
/// Entries of `/Differences`: a code and a name for each of 256 codes.
const DIFFERENCES_MAX: usize = 512;
/// Longer than the name of any glyph or encoding.
const NAME_BYTES_MAX: usize = 64;
/// The default glyph width, for standard fonts, which need not declare their widths.
const USUAL_WIDTH: f32 = 0.5;

/// Values for ranges of codes, by the first code.
struct CodeRangeMap<T>(BTreeMap<u32, (u32, T)>);

impl<T> CodeRangeMap<T> {
    fn insert_and_spend_budget(&mut self, sink: &mut TextCollector, first: u32, last: u32, value: T) -> Result<()> {
        self.0.insert(first, (last, value));
        sink.spend_budget(ENTRY_COST)
    }

    /// The value for a code, and how far the code is into its range.
    fn get(&self, code: u32) -> Option<(&T, u32)> {
        let (first, (last, value)) = self.0.range(..=code).next_back()?;
        (code <= *last).then_some((value, code - first))
    }
}

pub(super) struct Font {
    pub(super) code_bytes: usize,
    /// `/ToUnicode`.
    mapped: CodeRangeMap<Vec<u16>>,
    /// The `/Encoding` of a single-byte font.
    encoded: Vec<String>,
    /// Glyph widths as fractions of the font size.
    widths: CodeRangeMap<f32>,
    default_width: f32,
}

impl Font {
    pub(super) fn read(sink: &mut TextCollector, objects: &PdfObjects, members: &Dictionary) -> Result<Self> {
        let mapped = CodeRangeMap(BTreeMap::new());
        let widths = CodeRangeMap(BTreeMap::new());
        let mut font = Self { code_bytes: 1, mapped, encoded: Vec::new(), widths, default_width: USUAL_WIDTH };
        let descendant = objects.get_items(members, b"DescendantFonts").first();
        match descendant.and_then(|font| objects.resolve(font).as_dict().ok()) {
            Some(descendant) => font.read_composite_font_widths(sink, objects, descendant)?,
            None => font.read_simple_font(sink, objects, members)?,
        }
        if let Some(Object::Stream(map)) = objects.get_resolved(members, b"ToUnicode") {
            let map = decode_stream(sink, map)?;
            font.read_unicode_map(sink, &map)?;
        }
        Ok(font)
    }

    /// Appends the text for a character code. Returns false if the code is unmapped.
    pub(super) fn append_text_for_code(&self, code: u32, text: &mut String) -> bool {
        let before = text.len();
        match self.mapped.get(code).and_then(|(units, offset)| Some((units.split_last()?, offset))) {
            Some(((last, units), offset)) => {
                let units = units.iter().copied().chain([last.wrapping_add(offset as u16)]);
                let is_text = |c: &char| !matches!(c, '\0' | '\u{e000}'..='\u{f8ff}' | '\u{fffd}');
                text.extend(char::decode_utf16(units).flatten().filter(is_text));
            }
            None => text.push_str(self.encoded.get(code as usize).map_or("", String::as_str)),
        }
        text.len() > before
    }

    pub(super) fn width(&self, code: u32) -> f32 {
        self.widths.get(code).map_or(self.default_width, |(width, _)| *width)
    }

    /// Reads the glyph widths and the encoding of a font with single-byte codes.
    fn read_simple_font(&mut self, sink: &mut TextCollector, objects: &PdfObjects, members: &Dictionary) -> Result<()> {
        self.read_simple_font_widths(sink, objects, members)?;

        // `/Encoding` is either a name, or a dictionary with a base encoding and the differences from it.
        let encoding = objects.get_dictionary(members, b"Encoding");
        let base = match encoding {
            Some(encoding) => objects.get_resolved(encoding, b"BaseEncoding"),
            None => objects.get_resolved(members, b"Encoding"),
        };
        let base = base.and_then(|base| base.as_name().ok()).filter(|base| base.ends_with(b"Encoding"));
        self.encoded =
            build_code_to_text_table(Object::Name(truncate_name(base.unwrap_or(b"StandardEncoding"))), u8::MAX);
        if let Some(encoding) = encoding {
            self.apply_encoding_differences(sink, objects.get_items(encoding, b"Differences"))?;
        }

        sink.spend_budget(64 * ENTRY_COST)
    }

    /// Reads `/Widths`, which has one entry for each code from `/FirstChar` on.
    fn read_simple_font_widths(
        &mut self,
        sink: &mut TextCollector,
        objects: &PdfObjects,
        members: &Dictionary,
    ) -> Result<()> {
        let scale = objects.get_items(members, b"FontMatrix").first().and_then(|scale| scale.as_float().ok());
        let first = objects.get_resolved(members, b"FirstChar").and_then(to_integer).unwrap_or(0);
        for (code, width) in (first..=u32::from(u8::MAX)).zip(objects.get_items(members, b"Widths")) {
            let width = objects.resolve(width).as_float().unwrap_or(0.0) * scale.unwrap_or(0.001);
            self.widths.insert_and_spend_budget(sink, code, code, width)?;
        }
        Ok(())
    }

    /// Applies `/Differences`, in which a code is followed by the names of the glyphs from that code on.
    fn apply_encoding_differences(&mut self, sink: &mut TextCollector, differences: &[Object]) -> Result<()> {
        let mut code = 0usize;
        for item in differences.iter().take(DIFFERENCES_MAX) {
            match item {
                Object::Name(name) => {
                    if let Some(text) = self.encoded.get_mut(code) {
                        *text = glyph_name_to_text(name);
                    }
                    code += 1;
                }
                number => code = to_integer::<u8>(number).map_or(code, usize::from),
            }
            sink.spend_budget(ENTRY_COST)?;
        }
        Ok(())
    }

    /// `/W` has entries `first [width …]` and `first last width`.
    fn read_composite_font_widths(
        &mut self,
        sink: &mut TextCollector,
        objects: &PdfObjects,
        members: &Dictionary,
    ) -> Result<()> {
        let width = |object: Option<&Object>| object.and_then(|it| it.as_float().ok()).unwrap_or(1000.0) / 1000.0;
        self.code_bytes = 2;
        self.default_width = width(objects.get_resolved(members, b"DW"));

        let mut items = objects.get_items(members, b"W").iter().map(|item| objects.resolve(item));
        while let (Some(first), Some(next)) = (items.next().and_then(to_integer), items.next()) {
            sink.spend_budget(ENTRY_COST)?;
            match next {
                Object::Array(widths) => (first..=u32::MAX).zip(widths).try_for_each(|(code, each)| {
                    self.widths.insert_and_spend_budget(sink, code, code, width(Some(each)))
                })?,
                last => self.widths.insert_and_spend_budget(
                    sink,
                    first,
                    to_integer(last).unwrap_or(first),
                    width(items.next()),
                )?,
            }
        }
        Ok(())
    }

    /// Reads a `/ToUnicode` map. An entry has two values in a `bfchar` section, and three in a `bfrange` section.
    fn read_unicode_map(&mut self, sink: &mut TextCollector, map: &[u8]) -> Result<()> {
        let mut lexer = Lexer { rest: map, values_left: MAP_VALUES_MAX };
        let mut entry = Vec::new();
        let mut entry_length = 0;

        while let Some(token) = lexer.next_token()? {
            match token {
                Token::Keyword(b"beginbfchar") => entry_length = 2,
                Token::Keyword(b"beginbfrange") => entry_length = 3,
                Token::Keyword(_) => {
                    entry.clear();
                    entry_length = 0;
                }
                Token::Value(value) if entry_length > 0 => entry.push(value),
                Token::Value(_) | Token::Comment(_) => {}
            }

            if entry.len() >= entry_length {
                self.add_map_entry(sink, &entry)?;
                entry.clear();
            }
        }
        Ok(())
    }

    /// Adds `first last [text …]`, `first last text` or `code text`.
    fn add_map_entry(&mut self, sink: &mut TextCollector, entry: &[Object]) -> Result<()> {
        let to_code = |object: &Object| code_from_bytes(object.as_str().unwrap_or_default());
        match entry {
            [first, last, Object::Array(texts)] => {
                for (code, text) in (to_code(first)..=to_code(last)).zip(texts) {
                    self.mapped.insert_and_spend_budget(sink, code, code, to_utf16_units(text))?;
                }
            }
            [first, last, text] | [first @ last, text] => {
                self.mapped.insert_and_spend_budget(sink, to_code(first), to_code(last), to_utf16_units(text))?;
            }
            _ => {}
        }
        Ok(())
    }
}

/// Decodes the codes `0..=last`. `lopdf` gets only the encoding, so that it cannot follow references.
fn build_code_to_text_table(encoding: Object, last: u8) -> Vec<String> {
    let mut font = Dictionary::new();
    let document = Document::new();
    font.set("Type", "Font");
    font.set("Encoding", encoding);
    let Ok(encoding) = font.get_font_encoding(&document) else { return Vec::new() };
    (0..=last).map(|code| encoding.bytes_to_string(&[code]).unwrap_or_default()).collect()
}

/// The character of a glyph's name. Names are looked up one by one: the library drops an encoding that has an unknown one.
fn glyph_name_to_text(name: &[u8]) -> String {
    if let Some(digits @ [_, _, _, _]) = name.strip_prefix(b"uni") {
        let code = std::str::from_utf8(digits).ok().and_then(|digits| u32::from_str_radix(digits, 16).ok());
        return code.and_then(char::from_u32).into_iter().collect();
    }
    let mut encoding = Dictionary::new();
    encoding.set("Differences", vec![Object::Integer(0), Object::Name(truncate_name(name))]);
    build_code_to_text_table(Object::Dictionary(encoding), 0).concat()
}

fn truncate_name(name: &[u8]) -> Vec<u8> {
    name.iter().copied().take(NAME_BYTES_MAX).collect()
}

pub(super) fn code_from_bytes(bytes: &[u8]) -> u32 {
    bytes.iter().take(4).fold(0, |code, byte| (code << 8) | u32::from(*byte))
}

fn to_utf16_units(text: &Object) -> Vec<u16> {
    text.as_str().unwrap_or_default().chunks(2).take(UNITS_MAX).map(|unit| code_from_bytes(unit) as u16).collect()
}
