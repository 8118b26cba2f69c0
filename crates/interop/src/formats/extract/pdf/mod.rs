//! The text of a PDF: its pages, forms, annotations, properties and attachments, those of earlier revisions included.
//!
//! `lopdf` decodes streams and font encodings. Its loader is not used: it follows `/Length` references recursively, and
//! limits neither the number of objects nor the sum of its object streams.
//!
//! A PDF has no words or lines, only glyphs that its content streams draw at positions (ISO 32000, 9.4).

mod font;
mod objects;

use std::collections::HashMap;
use std::rc::Rc;

use lopdf::{Dictionary, Object, Stream, decode_text_string};

use self::font::{Font, code_from_bytes};
use self::objects::{Lexer, PdfObjects, Token, decode_stream, is_space};
use super::text::has_many_controls;
use super::xml::{self, CellHandling, SharedStrings};
use super::{ExtractionError, Result, TEXT_BYTES_MAX, TextCollector, TextLocation, decode_text, find_bytes};

/// PDF readers search this many leading bytes for the file header.
const HEADER_BYTES_MAX: usize = 1024;

pub(crate) fn is_pdf(file: &[u8]) -> bool {
    let start = file.get(..HEADER_BYTES_MAX).unwrap_or(file);
    find_bytes(start, b"%PDF-").is_some_and(|at| at == 0 || file.trim_ascii_end().ends_with(b"%%EOF"))
}

pub(super) fn collect_document_text(sink: &mut TextCollector, file: &[u8]) -> Result<()> {
    let objects = PdfObjects::read(sink, file)?;
    for object in objects.iter() {
        collect_strings(sink, &objects, b"", object)?;
        let Object::Stream(stream) = object else { continue };
        if stream.dict.has_type(b"Metadata") {
            let bytes = decode_stream(sink, stream)?;
            let place = TextLocation::Property(String::new());
            let outcome = decode_text(&bytes).and_then(|text| {
                xml::collect_part_text(sink, &text, place, CellHandling::Read, &mut SharedStrings::default())
            });
            outcome.unwrap_or_else(|reason| sink.record_first_extraction_error(reason));
        } else if stream.dict.has_type(b"EmbeddedFile") {
            let bytes = decode_stream(sink, stream)?;
            sink.read_embedded_file(&bytes);
        }
    }
    read_all_pages(sink, &objects)
}

/// Emits each text string in an object as a property. Only references to strings are followed, which bounds the recursion.
fn collect_strings(sink: &mut TextCollector, objects: &PdfObjects, key: &[u8], object: &Object) -> Result<()> {
    let members = match object {
        Object::Dictionary(members) => members,
        Object::Stream(stream) => &stream.dict,
        Object::Array(items) => return items.iter().try_for_each(|item| collect_strings(sink, objects, key, item)),
        _ => return collect_string(sink, key, objects.resolve(object)),
    };

    // Dynamic forms, and attachments whose streams declare no type, count as embedded files that were not read.
    let is_untyped =
        |file: &Object| objects.resolve(file).as_stream().is_ok_and(|it| !it.dict.has_type(b"EmbeddedFile"));
    if members.has(b"XFA") || (key == b"EF" && members.iter().any(|(_, file)| is_untyped(file))) {
        sink.record_first_extraction_error(ExtractionError::Embedded);
    }

    members.iter().try_for_each(|(key, value)| collect_strings(sink, objects, key, value))
}

fn collect_string(sink: &mut TextCollector, key: &[u8], object: &Object) -> Result<()> {
    let Ok(bytes) = object.as_str() else { return Ok(()) };
    sink.spend_budget(bytes.len() + key.len())?;

    let text = decode_text_string(object).unwrap_or_default();
    match key {
        // Skip binary strings, such as identifiers, signatures and colour tables.
        _ if !bytes.starts_with(b"\xfe\xff") && has_many_controls(bytes) => Ok(()),
        b"Contents" | b"RC" => sink.push_within_budget(TextLocation::Comment, &text),
        _ => sink.push_within_budget(TextLocation::Property(String::from_utf8_lossy(key).into_owned()), &text),
    }
}

/// Maximum depth of nested forms and of the page tree.
const DEPTH_MAX: usize = 32;
const SAVED_STATES_MAX: usize = 1_024;
const OPERANDS_MAX: usize = 64;
const OPERAND_VALUES_MAX: usize = 20_000;
/// Budget charged for each stream lookup.
const VISIT_COST: usize = 64;
/// This many consecutive unmapped glyphs could hide a label. Bullets and icons occur singly.
const UNKNOWN_GLYPHS_MAX: usize = 6;
/// Maximum height of a table's row, in font sizes. Text that goes on higher up is the next column of the page.
const ROW_HEIGHT_MAX: f32 = 10.0;

type Matrix = [f32; 6];
const IDENTITY: Matrix = [1.0, 0.0, 0.0, 1.0, 0.0, 0.0];

#[derive(Clone, Copy, Default)]
struct DrawnContent {
    text: bool,
    image: bool,
}

impl std::ops::BitOrAssign for DrawnContent {
    fn bitor_assign(&mut self, other: Self) {
        *self = Self { text: self.text || other.text, image: self.image || other.image };
    }
}

/// The part of the graphics state that places text.
#[derive(Clone)]
struct GraphicsState {
    transform: Matrix,
    font: Option<Rc<Font>>,
    size: f32,
    character_spacing: f32,
    leading: f32,
}

/// What is carried from one content stream of a page to the next.
struct Canvas<'o> {
    resources: Option<&'o Dictionary>,
    state: GraphicsState,
    saved: Vec<GraphicsState>,
    line: Matrix,
    cursor: Matrix,
    depth: usize,
}

impl<'o> Canvas<'o> {
    fn new(resources: Option<&'o Dictionary>, depth: usize) -> Self {
        let state = GraphicsState { transform: IDENTITY, font: None, size: 1.0, character_spacing: 0.0, leading: 0.0 };
        Self { resources, state, saved: Vec::new(), line: IDENTITY, cursor: IDENTITY, depth }
    }

    fn translate_line_matrix(&mut self, x: f32, y: f32) {
        self.set_line_matrix_and_cursor(multiply_matrices([1.0, 0.0, 0.0, 1.0, x, y], self.line));
    }

    fn set_line_matrix_and_cursor(&mut self, line: Matrix) {
        self.line = line;
        self.cursor = line;
    }

    fn advance_cursor(&mut self, distance: f32) {
        self.cursor = multiply_matrices([1.0, 0.0, 0.0, 1.0, distance, 0.0], self.cursor);
    }

    /// Applies a PDF drawing operator that changes where later text appears. A PDF has only glyphs at positions, so
    /// these must be tracked to tell where words and lines end. Any other operator is ignored.
    fn apply_state_operator(&mut self, operator: &[u8], operands: &[Object]) {
        let number = |index| numeric_operand_or_zero(operands, index);
        match operator {
            // `q` saves the graphics state on a bounded stack, and `Q` restores it.
            b"q" if self.saved.len() < SAVED_STATES_MAX => self.saved.push(self.state.clone()),
            b"Q" => {
                if let Some(state) = self.saved.pop() {
                    self.state = state;
                }
            }

            // Move, scale or rotate the coordinate system. The six operands form a matrix.
            b"cm" => self.state.transform = multiply_matrices(std::array::from_fn(number), self.state.transform),

            // `BT` begins a block of text at the origin, and `Tm` sets an absolute position.
            b"BT" => self.set_line_matrix_and_cursor(IDENTITY),
            b"Tm" => self.set_line_matrix_and_cursor(std::array::from_fn(number)),

            // Set the space between characters, or the distance between lines (the leading).
            b"Tc" => self.state.character_spacing = number(0),
            b"TL" => self.state.leading = number(0),

            // Start a new line at an offset from the current one. `TD` also makes the downward step the leading.
            b"Td" => self.translate_line_matrix(number(0), number(1)),
            b"TD" => {
                self.state.leading = -number(1);
                self.translate_line_matrix(number(0), number(1));
            }
            _ => {}
        }
    }
}

/// Returns an operand as a number, or 0 if it is none.
fn numeric_operand_or_zero(operands: &[Object], index: usize) -> f32 {
    operands.get(index).and_then(|operand| operand.as_float().ok()).unwrap_or(0.0)
}

struct PdfPageReader<'r> {
    sink: &'r mut TextCollector,
    objects: &'r PdfObjects,
    /// Each font and stream is read once, however often it is used.
    fonts: HashMap<*const Dictionary, Rc<Font>>,
    streams: HashMap<*const Stream, DrawnContent>,
    /// The text of the current page.
    text: String,
    /// Where the last glyph ended.
    end: (f32, f32),
    unknown_glyphs: usize,
}

/// Collects into `sink` all text that a PDF draws, beginning with the current pages in their order. An edited PDF
/// can still contain the pages of earlier revisions, so those are read too. If some content seems to be only an
/// image, `sink` is told that the document was not read completely.
fn read_all_pages(sink: &mut TextCollector, objects: &PdfObjects) -> Result<()> {
    let mut reader = PdfPageReader::new(sink, objects);
    let first_piece = reader.sink.found.pieces.len();
    let mut has_text = false;

    // Only the pages of the latest revision are the document's body.
    let current = objects.list_current_pages();
    for page in &current {
        has_text |= reader.read_page_flagging_image_only(page)?.text;
        reader.sink.mark_fragments_as_body(first_piece);
    }

    // A second visit adds no text, because each stream is read once.
    for page in list_all_pages(objects) {
        has_text |= reader.read_page_flagging_image_only(page)?.text;
    }
    if !has_text {
        reader.sink.record_first_extraction_error(ExtractionError::Image);
    }

    // Read the remaining streams: stamps, form fields, patterns, and the pages of earlier revisions.
    // They are given the fonts and other resources of the last page.
    let last_page = list_all_pages(objects).last().or(current.last().copied());
    let resources = last_page.and_then(|page| find_page_resources(objects, page));
    for object in objects.iter() {
        reader.read_stream_as_page(object, resources)?;
    }
    Ok(())
}

/// Lists the pages of all revisions.
fn list_all_pages(objects: &PdfObjects) -> impl Iterator<Item = &Dictionary> {
    objects.iter().filter_map(|object| object.as_dict().ok()).filter(|page| page.has_type(b"Page"))
}

/// Returns a page's resources, or those of the nearest ancestor that has any.
fn find_page_resources<'o>(objects: &'o PdfObjects, page: &'o Dictionary) -> Option<&'o Dictionary> {
    let ancestors = std::iter::successors(Some(page), |node| objects.get_dictionary(node, b"Parent"));
    ancestors.take(DEPTH_MAX).find_map(|node| objects.get_dictionary(node, b"Resources"))
}

impl<'r> PdfPageReader<'r> {
    fn new(sink: &'r mut TextCollector, objects: &'r PdfObjects) -> Self {
        Self {
            sink,
            objects,
            fonts: HashMap::new(),
            streams: HashMap::new(),
            text: String::new(),
            end: (0.0, 0.0),
            unknown_glyphs: 0,
        }
    }

    /// Reads a page. One with only images may be a scan, and is recorded as unread.
    fn read_page_flagging_image_only(&mut self, page: &'r Dictionary) -> Result<DrawnContent> {
        let resources = find_page_resources(self.objects, page);
        let drawn = self.collect_page_text(self.objects.get_items(page, b"Contents"), resources)?;
        if drawn.image && !drawn.text {
            self.sink.record_first_extraction_error(ExtractionError::Image);
        }
        Ok(drawn)
    }

    /// Reads an object as if it were a page, if it is a form or a stream that could be page content.
    fn read_stream_as_page(&mut self, object: &'r Object, resources: Option<&'r Dictionary>) -> Result<()> {
        let Object::Stream(Stream { dict, .. }) = object else { return Ok(()) };
        let contents = std::slice::from_ref(object);

        if dict.has(b"BBox") {
            self.collect_page_text(contents, self.objects.get_dictionary(dict, b"Resources").or(resources))?;
        } else if dict.iter().all(|(key, _)| key == b"Length" || key == b"Filter") {
            // The stream may not be page content (a colour table, say), so only size errors count.
            let unread_before = self.sink.found.unread;
            match self.collect_page_text(contents, resources) {
                Err(ExtractionError::TooLarge) if self.sink.inflated_left == 0 => {
                    return Err(ExtractionError::TooLarge);
                }
                Err(ExtractionError::TooLarge) => self.sink.record_first_extraction_error(ExtractionError::TooLarge),
                _ => self.sink.found.unread = unread_before,
            }
        }
        Ok(())
    }

    fn collect_page_text(&mut self, contents: &'r [Object], resources: Option<&'r Dictionary>) -> Result<DrawnContent> {
        let objects = self.objects;
        let mut canvas = Canvas::new(resources, 0);
        let mut drawn = DrawnContent::default();
        let outcome = contents.iter().try_for_each(|content| {
            self.sink.spend_budget(VISIT_COST)?;
            let Object::Stream(stream) = objects.resolve(content) else { return Err(ExtractionError::Damaged) };
            drawn |= self.interpret_stream_once(stream, &mut canvas)?;
            Ok(())
        });
        self.sink.push_within_budget(TextLocation::Body, std::mem::take(&mut self.text).trim_start())?;
        match outcome {
            Err(ExtractionError::Damaged) => self.sink.record_first_extraction_error(ExtractionError::Damaged),
            outcome => outcome?,
        }
        Ok(drawn)
    }

    /// Runs the operators of a content stream, unless it was read before. Returns whether it draws text or images.
    fn interpret_stream_once(&mut self, stream: &'r Stream, canvas: &mut Canvas<'r>) -> Result<DrawnContent> {
        let key = std::ptr::from_ref(stream);
        if let Some(drawn) = self.streams.get(&key) {
            return Ok(*drawn);
        }

        // Mark the stream as read first, so that a form that draws itself does not recurse.
        self.streams.insert(key, DrawnContent::default());
        let content = decode_stream(self.sink, stream)?;
        let drawn = self.run_operators(&content, canvas)?;
        self.streams.insert(key, drawn);
        Ok(drawn)
    }

    /// Runs each operator of a decoded stream with the operands that come before it.
    fn run_operators(&mut self, content: &[u8], canvas: &mut Canvas<'r>) -> Result<DrawnContent> {
        let mut drawn = DrawnContent::default();
        let mut lexer = Lexer { rest: content, values_left: OPERAND_VALUES_MAX };
        let mut operands = Vec::new();
        while let Some(token) = lexer.next_token()? {
            match token {
                Token::Value(value) if operands.len() < OPERANDS_MAX => operands.push(value),
                Token::Value(_) | Token::Comment(_) => {}
                Token::Keyword(operator) => {
                    if operator == b"ID" {
                        skip_inline_image(&mut lexer);
                        drawn.image = true;
                    }

                    drawn |= self.apply_operator(operator, &operands, canvas)?;
                    operands.clear();
                    lexer.values_left = OPERAND_VALUES_MAX;
                }
            }
        }
        Ok(drawn)
    }

    /// Applies one operator of a content stream. Operators that neither place text nor draw an object are ignored.
    fn apply_operator(
        &mut self,
        operator: &[u8],
        operands: &[Object],
        canvas: &mut Canvas<'r>,
    ) -> Result<DrawnContent> {
        match operator {
            b"Tf" => self.select_font(operands, canvas)?,
            // Draw text on this line, text on the next line, or a form or image.
            b"Tj" | b"TJ" => return self.append_text_array(last_operand_items(operands), canvas),
            b"T*" | b"'" | b"\"" => {
                canvas.translate_line_matrix(0.0, -canvas.state.leading);
                return self.append_text_array(last_operand_items(operands), canvas);
            }
            b"Do" => return self.read_form_or_image(self.find_resource(b"XObject", operands, canvas), canvas),
            _ => canvas.apply_state_operator(operator, operands),
        }
        Ok(DrawnContent::default())
    }

    /// Finds the resource of the given kind that the first operand names.
    fn find_resource(&self, kind: &[u8], operands: &[Object], canvas: &Canvas<'r>) -> Option<&'r Object> {
        let resources = self.objects.get_dictionary(canvas.resources?, kind)?;
        self.objects.get_resolved(resources, operands.first()?.as_name().ok()?)
    }

    /// Sets the font and size of the text that follows.
    fn select_font(&mut self, operands: &[Object], canvas: &mut Canvas<'r>) -> Result<()> {
        canvas.state.font = match self.find_resource(b"Font", operands, canvas) {
            Some(Object::Dictionary(font)) => Some(self.load_font(font)?),
            _ => None,
        };
        canvas.state.size = numeric_operand_or_zero(operands, 1);
        Ok(())
    }

    /// Reads the text of a form. Any other external object counts as an image.
    fn read_form_or_image(&mut self, object: Option<&'r Object>, canvas: &Canvas<'r>) -> Result<DrawnContent> {
        match object {
            Some(Object::Stream(_)) if canvas.depth == DEPTH_MAX => Err(ExtractionError::TooLarge),
            Some(Object::Stream(form)) if form.dict.has(b"BBox") => {
                let resources = self.objects.get_dictionary(&form.dict, b"Resources").or(canvas.resources);
                let mut inner = Canvas { state: canvas.state.clone(), ..Canvas::new(resources, canvas.depth + 1) };
                self.interpret_stream_once(form, &mut inner)
            }
            _ => Ok(DrawnContent { text: false, image: true }),
        }
    }

    fn load_font(&mut self, members: &Dictionary) -> Result<Rc<Font>> {
        let key = std::ptr::from_ref(members);
        if let Some(font) = self.fonts.get(&key) {
            return Ok(font.clone());
        }
        let font = Rc::new(Font::read(self.sink, self.objects, members)?);
        self.fonts.insert(key, font.clone());
        Ok(font)
    }

    /// Draws a text array, which alternates strings with numbers that move the cursor back.
    fn append_text_array(&mut self, items: &[Object], canvas: &mut Canvas<'_>) -> Result<DrawnContent> {
        let GraphicsState { font, size, .. } = canvas.state.clone();
        let before = self.text.len();

        for item in items {
            let Object::String(codes, _) = item else {
                // The distance is in thousandths of the font size.
                canvas.advance_cursor(-item.as_float().unwrap_or(0.0) / 1000.0 * size);
                continue;
            };
            let Some(font) = &font else {
                self.sink.record_first_extraction_error(ExtractionError::Font);
                break;
            };
            self.append_glyphs_and_advance(codes, font, canvas)?;
        }

        let added_text = self.text.get(before..).unwrap_or_default();
        Ok(DrawnContent { text: !added_text.trim().is_empty(), image: false })
    }

    /// Appends the text of a string's glyphs, and moves the cursor past them.
    fn append_glyphs_and_advance(&mut self, codes: &[u8], font: &Font, canvas: &mut Canvas<'_>) -> Result<()> {
        let GraphicsState { size, character_spacing, transform, .. } = canvas.state;

        // A PDF need not contain spaces or line breaks, so infer them from the gap to the previous glyph.
        self.text.extend(infer_separator(self.end, multiply_matrices(canvas.cursor, transform), size));
        for code in codes.chunks(font.code_bytes).map(code_from_bytes) {
            // A run of glyphs without text could hide a label.
            let is_mapped = font.append_text_for_code(code, &mut self.text);
            self.unknown_glyphs = if is_mapped { 0 } else { self.unknown_glyphs + 1 };
            if self.unknown_glyphs == UNKNOWN_GLYPHS_MAX {
                self.sink.record_first_extraction_error(ExtractionError::Font);
            }
            if self.text.len() > TEXT_BYTES_MAX {
                return Err(ExtractionError::TooLarge);
            }
            canvas.advance_cursor(font.width(code) * size + character_spacing);
        }

        let [.., x, y] = multiply_matrices(canvas.cursor, transform);
        self.end = (x, y);
        Ok(())
    }
}

/// Skips the binary data of an inline image, which ends at the keyword `EI`.
fn skip_inline_image(lexer: &mut Lexer<'_>) {
    let is_end = |bytes: &[u8]| matches!(bytes, [a, b'E', b'I', b] if is_space(*a) && is_space(*b));
    lexer.take(lexer.rest.windows(4).position(is_end).unwrap_or(usize::MAX));
}

/// What a text operator draws: the items of its last operand, or that operand itself.
fn last_operand_items(operands: &[Object]) -> &[Object] {
    match operands.last() {
        Some(Object::Array(items)) => items,
        Some(item) => std::slice::from_ref(item),
        None => &[],
    }
}

/// Infers a space, tab or line break from the distance between two glyphs, relative to the font size.
fn infer_separator(end: (f32, f32), [a, b, _, _, x, y]: Matrix, size: f32) -> Option<char> {
    let dx = x - end.0;
    let dy = y - end.1;
    let unit = (a * a + b * b) * size;
    let along = (dx * a + dy * b) / unit;
    let across = (dy * a - dx * b) / unit;
    match along {
        // However a row's cells are aligned, each begins to the right of the last, and no lower than that ends.
        0.5.. if across > 0.5 && across < ROW_HEIGHT_MAX => Some('\t'),
        _ if !across.is_finite() || across.abs() > 0.5 => Some('\n'),
        -1.0..0.15 => None,
        0.15..1.5 => Some(' '),
        _ => Some('\t'),
    }
}

fn multiply_matrices([a, b, c, d, e, f]: Matrix, [g, h, i, j, k, l]: Matrix) -> Matrix {
    [a * g + b * i, a * h + b * j, c * g + d * i, c * h + d * j, e * g + f * i + k, e * h + f * j + l]
}
