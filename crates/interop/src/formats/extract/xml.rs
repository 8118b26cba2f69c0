//! The text of one XML part of a document. Elements are known by their local names, which the office formats mostly share.

use std::borrow::Cow;

use quick_xml::Reader;
use quick_xml::escape::{resolve_predefined_entity, unescape};
use quick_xml::events::{BytesStart, Event};

use super::{ExtractionError, Result, TEXT_BYTES_MAX, TextCollector, TextLocation};

const DEPTH_MAX: usize = 256;
const SHARED_STRINGS_MAX: usize = 2_000_000;
const NAME_BYTES_MAX: usize = 256;
/// Maximum number of consecutive empty cells written to keep values aligned with their column headings.
const EMPTY_CELLS_MAX: usize = 64;
/// Elements that hold the value of the property around them.
const VALUES: [&str; 10] = ["Alt", "Bag", "Seq", "li", "lpstr", "lpwstr", "bstr", "bool", "i4", "value"];
/// Elements whose text is a number or a formula for the layout.
const LAYOUT: [&str; 7] = ["posOffset", "align", "pctWidth", "pctHeight", "ClientData", "from", "to"];

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum CellHandling {
    Read,
    Skip,
}

/// A workbook's shared strings, each with a flag that is set once a cell uses it.
#[derive(Default)]
pub(super) struct SharedStrings(Vec<(Box<str>, bool)>);

impl SharedStrings {
    pub(super) fn unused(&self) -> impl Iterator<Item = &str> {
        self.0.iter().filter(|(_, is_used)| !is_used).map(|(text, _)| &**text)
    }
}

/// Where an element's text is written.
enum TextDestination {
    Piece(TextLocation),
    /// A header or footer of a worksheet, which has formatting codes.
    SheetMargin,
    SharedString,
    /// A cell that holds the number of a shared string.
    StringNumber,
    Nothing,
}

/// An element whose text is collected separately from its parent's.
struct TextScope {
    depth: usize,
    target: TextDestination,
    text: String,
}

/// Extracts the text of an XML part as `place`. In a properties part, each element becomes a property.
pub(super) fn collect_part_text(
    sink: &mut TextCollector,
    xml: &str,
    place: TextLocation,
    cells: CellHandling,
    strings: &mut SharedStrings,
) -> Result<()> {
    let is_properties = matches!(place, TextLocation::Property(_));
    let scopes = vec![TextScope { depth: 0, target: TextDestination::Piece(place), text: String::new() }];
    let mut walk = XmlTextWalker { sink, strings, cells, is_properties, scopes, depth: 0, column: 0, repeats: 1 };
    let outcome = walk.walk_document(xml);
    // Keep the text that was read before an error.
    while !walk.scopes.is_empty() {
        walk.close_scope()?;
    }
    outcome
}

struct XmlTextWalker<'w> {
    sink: &'w mut TextCollector,
    strings: &'w mut SharedStrings,
    cells: CellHandling,
    is_properties: bool,
    scopes: Vec<TextScope>,
    depth: usize,
    /// Cells so far in this row.
    column: usize,
    /// How many columns the current cell repeats over.
    repeats: usize,
}

impl XmlTextWalker<'_> {
    /// Extracts the text from one XML file of an office document, in a single pass. Start and end tags decide where
    /// text goes, for example to the body or to a comment, and the text between them is appended to the innermost
    /// such destination. Fails if the XML is malformed.
    fn walk_document(&mut self, xml: &str) -> Result<()> {
        let mut reader = Reader::from_str(xml);
        let config = reader.config_mut();

        // Report `<a/>` as a start and an end, so that it needs no case of its own.
        config.expand_empty_elements = true;
        // Tolerate mismatched tags: Excel's legacy drawing format (VML) has unclosed `<br>`.
        config.check_end_names = false;

        loop {
            match reader.read_event().map_err(|_| ExtractionError::Damaged)? {
                Event::Start(element) => self.start_element(&element)?,
                Event::End(element) => self.end_element(element.local_name().into_inner())?,
                // Line breaks between elements only indent the XML.
                Event::Text(text) if text.contains('\n') && text.trim().is_empty() => {}
                Event::Text(text) => self.append_text(&text)?,
                Event::CData(text) => self.append_text(&text)?,

                // A reference such as `&#228;` or `&amp;` stands for one character.
                Event::GeneralRef(name) => match name.resolve_char_ref() {
                    Ok(Some(character)) => self.append_text(character.encode_utf8(&mut [0; 4]))?,
                    // DTD entities are not expanded, since a few can expand to gigabytes.
                    _ => self.append_text(resolve_predefined_entity(&name).ok_or(ExtractionError::Damaged)?)?,
                },
                Event::Comment(text) => self.sink.push_within_budget(TextLocation::Comment, &text)?,
                Event::Eof => return Ok(()),
                Event::Empty(_) | Event::Decl(_) | Event::PI(_) | Event::DocType(_) => {}
            }
        }
    }

    fn start_element(&mut self, element: &BytesStart<'_>) -> Result<()> {
        self.depth += 1;
        if self.depth > DEPTH_MAX {
            return Err(ExtractionError::TooLarge);
        }

        let name = element.local_name().into_inner();
        self.collect_attribute_texts(name, element)?;
        if let Some(target) = self.prepare_text_destination(name, element)? {
            self.scopes.push(TextScope { depth: self.depth, target, text: String::new() });
        }
        Ok(())
    }

    /// Decides where the text inside an XML element of an office document goes: to a fragment of its own, such as a
    /// comment or page header, to Excel's string table, or nowhere. Returns `None` if the text simply continues
    /// that of the enclosing element. For a spreadsheet cell, it also tracks the column.
    fn prepare_text_destination(&mut self, name: &str, element: &BytesStart<'_>) -> Result<Option<TextDestination>> {
        let skips_cells = self.cells == CellHandling::Skip;
        Ok(match name {
            "encryption-data" => return Err(ExtractionError::Encrypted),

            // In a file of document properties (title, author), an element is a property or wraps its value.
            _ if self.is_properties && VALUES.contains(&name) => None,
            _ if self.is_properties => {
                let property_name = find_attribute(element, "name");
                Some(TextDestination::Piece(property_location(property_name.as_deref().unwrap_or(name))))
            }

            // Text outside the main flow becomes a fragment of its own.
            "oddHeader" | "oddFooter" | "evenHeader" | "evenFooter" | "firstHeader" | "firstFooter" => {
                Some(TextDestination::SheetMargin)
            }
            "annotation" | "notes" => Some(TextDestination::Piece(TextLocation::Comment)),
            "frame" | "custom-shape" => Some(TextDestination::Piece(TextLocation::Body)),

            // Spreadsheets: `sst` is Excel's table of shared strings, `si` one of those strings, and `c` a cell.
            "sst" | "sheetData" | "table-row" if skips_cells => Some(TextDestination::Nothing),
            "si" | "c" if skips_cells => None,
            "si" => Some(TextDestination::SharedString),
            "c" => self.start_excel_cell(element)?,

            // OpenDocument writes a run of equal cells once, with a count.
            "table-cell" | "covered-table-cell" => {
                let repeats = find_attribute(element, "number-columns-repeated").and_then(|count| count.parse().ok());
                self.repeats = repeats.unwrap_or(1);
                None
            }

            // Positions and sizes are not text for people.
            _ if LAYOUT.contains(&name) => Some(TextDestination::Nothing),
            _ => None,
        })
    }

    fn start_excel_cell(&mut self, element: &BytesStart<'_>) -> Result<Option<TextDestination>> {
        // Excel omits empty cells, so pad the row up to this cell's column.
        let column = find_attribute(element, "r").map_or(0, |reference| parse_column_index(&reference));
        self.advance_columns_with_tabs(column.saturating_sub(self.column))?;

        match find_attribute(element, "t").as_deref() {
            Some("s") => Ok(Some(TextDestination::StringNumber)),
            _ => Ok(None),
        }
    }

    /// Collects those attributes of an element that hold text for people.
    fn collect_attribute_texts(&mut self, name: &str, element: &BytesStart<'_>) -> Result<()> {
        let own_name = find_attribute(element, "name").map(|name| property_location(&name));

        for (key, value) in unescaped_attributes(element) {
            if let Some(place) = self.choose_attribute_text_location(name, key, &value, own_name.as_ref()) {
                self.sink.push_within_budget(place, &value)?;
            }
        }
        Ok(())
    }

    /// Decides whether an XML attribute in an office document holds text for people, such as a watermark or a
    /// picture's description. Returns the place under which to file that text, or `None` for mere markup. The
    /// attribute is `key="value"` on the element `name`; `own_name` comes from the element's `name` attribute, if
    /// it has one.
    fn choose_attribute_text_location(
        &self,
        name: &str,
        key: &str,
        value: &str,
        own_name: Option<&TextLocation>,
    ) -> Option<TextLocation> {
        let variable = || own_name.cloned().unwrap_or_else(|| property_location(name));
        Some(match (name, key) {
            // Word draws a watermark as text along a path.
            ("textpath", "string") => TextLocation::Margin,
            ("sheet" | "table", "name") => property_location("sheet"),
            (_, "descr" | "alt" | "label" | "title" | "tooltip" | "prompt" | "author" | "displayName") => {
                property_location(key)
            }

            // A colon tells a URL from a path inside the document.
            ("Relationship", "Target") | ("a", "href") if value.contains(':') => property_location("link"),

            // A variable's value is filed under the variable's name, which is not collected itself.
            ("docVar" | "tag" | "user-field-decl", "val" | "string-value") => variable(),
            (_, "name") => return None,

            // In a file of document properties, every attribute counts, except for URLs such as XML namespaces.
            (_, "val" | "value") if self.is_properties => variable(),
            _ if self.is_properties && !value.starts_with("http") => property_location(key),
            _ => return None,
        })
    }

    /// Closes the element's scope, if it has one, and writes the tab, line break or space that it stands for.
    fn end_element(&mut self, name: &str) -> Result<()> {
        if self.depth > 0 && self.scopes.last().is_some_and(|scope| scope.depth == self.depth) {
            self.close_scope()?;
        }
        self.depth = self.depth.saturating_sub(1);

        match name {
            "c" | "tc" | "table-cell" | "covered-table-cell" => self.close_cell(),

            "row" | "tr" | "table-row" => {
                self.column = 0;
                self.append_text("\n")
            }

            "p" | "h" | "br" | "cr" | "line-break" | "li" | "comment" | "text" | "author" | "creator" | "date"
            | "definedName" | "instrText" | "lpstr" | "lpwstr" => self.append_text("\n"),
            "s" | "f" | "tab" => self.append_text(" "),
            "noBreakHyphen" => self.append_text("-"),
            _ => Ok(()),
        }
    }

    /// Ends a table cell and its repetitions. The cell's last paragraph does not end the row.
    fn close_cell(&mut self) -> Result<()> {
        if let Some(scope) = self.scopes.last_mut()
            && scope.text.ends_with('\n')
            && !scope.text.ends_with("\t\n")
        {
            scope.text.pop();
        }
        let count = std::mem::replace(&mut self.repeats, 1);
        self.advance_columns_with_tabs(count)
    }

    fn advance_columns_with_tabs(&mut self, count: usize) -> Result<()> {
        self.column = self.column.saturating_add(count);
        self.append_text(&"\t".repeat(count.min(EMPTY_CELLS_MAX)))
    }

    fn append_text(&mut self, text: &str) -> Result<()> {
        match self.scopes.last_mut() {
            None | Some(TextScope { target: TextDestination::Nothing, .. }) => Ok(()),
            Some(scope) if scope.text.len() > TEXT_BYTES_MAX => Err(ExtractionError::TooLarge),
            Some(scope) => {
                scope.text.push_str(text);
                // Charge the text to the budget, because a shared string or repeated cell expands beyond the size of its XML.
                self.sink.spend_budget(text.len())
            }
        }
    }

    /// Ends the innermost scope, and sends its text to its destination.
    fn close_scope(&mut self) -> Result<()> {
        let Some(TextScope { target, text, .. }) = self.scopes.pop() else { return Ok(()) };

        match target {
            TextDestination::Piece(place) => self.sink.push_within_budget(place, &text),
            TextDestination::SheetMargin => {
                self.sink.push_within_budget(TextLocation::Margin, &strip_format_codes(&text))
            }
            TextDestination::SharedString if self.strings.0.len() == SHARED_STRINGS_MAX => {
                Err(ExtractionError::TooLarge)
            }
            TextDestination::SharedString => {
                self.strings.0.push((text.into(), false));
                Ok(())
            }
            TextDestination::StringNumber => self.append_shared_string(&text),
            TextDestination::Nothing => Ok(()),
        }
    }

    /// Appends the shared string that a cell refers to, without breaking the row.
    fn append_shared_string(&mut self, number: &str) -> Result<()> {
        let Ok(index) = number.trim().parse::<usize>() else { return Ok(()) };
        let Some((text, is_used)) = self.strings.0.get_mut(index) else { return Ok(()) };
        *is_used = true;
        let one_line = text.replace(['\n', '\t'], " ");
        self.append_text(&one_line)
    }
}

fn property_location(name: &str) -> TextLocation {
    TextLocation::Property(name.split_at(name.floor_char_boundary(NAME_BYTES_MAX)).0.to_owned())
}

pub(crate) fn unescaped_attributes<'e>(element: &'e BytesStart<'_>) -> impl Iterator<Item = (&'e str, Cow<'e, str>)> {
    let mut all = element.attributes();
    // Disable the duplicate attribute check, which would keep every name in memory.
    all.with_checks(false);
    all.map_while(Result::ok).filter(|attribute| attribute.key.as_namespace_binding().is_none()).map(|attribute| {
        let key = attribute.key.local_name().into_inner();
        if attribute.value.contains('&')
            && let Ok(unescaped) = unescape(&attribute.value)
        {
            return (key, Cow::Owned(unescaped.into_owned()));
        }
        (key, attribute.value)
    })
}

fn find_attribute<'e>(element: &'e BytesStart<'_>, name: &str) -> Option<Cow<'e, str>> {
    unescaped_attributes(element).find(|(key, _)| *key == name).map(|(_, value)| value)
}

/// 0 for `A7`, 27 for `AB7`.
fn parse_column_index(reference: &str) -> usize {
    let letters = reference.bytes().take_while(u8::is_ascii_uppercase).take(3);
    letters.fold(0, |column, letter| column * 26 + usize::from(letter - b'A') + 1).saturating_sub(1)
}

/// `&C&"Arial,Bold"&12&KFF0000TLP:RED` reads `TLP:RED`.
fn strip_format_codes(margin: &str) -> String {
    let mut text = String::new();
    let mut rest = margin.chars().peekable();
    while let Some(character) = rest.next() {
        let code = if character == '&' { rest.next() } else { None };
        match (character, code) {
            (_, Some('"')) => while rest.next().is_some_and(|next| next != '"') {},
            (_, Some('0'..='9')) => while rest.next_if(char::is_ascii_digit).is_some() {},
            (_, Some('K')) => drop(rest.nth(5)),
            (_, Some('L' | 'C' | 'R')) => text.push('\n'),
            (_, Some('B' | 'I' | 'U' | 'E' | 'S' | 'X' | 'Y')) => {}
            (character, None | Some('&')) => text.push(character),
            (_, Some(_)) => text.push(' '),
        }
    }
    text.replace("_x000D_", "").trim().to_owned()
}
