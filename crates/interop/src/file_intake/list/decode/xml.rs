//! An XML document as a tree of local names. Entities of a DTD are never expanded.

use quick_xml::Reader;
use quick_xml::escape::resolve_predefined_entity;
use quick_xml::events::{BytesRef, BytesStart, Event};

use crate::formats::extract::unescaped_attributes;
use crate::formats::intake::IntakeError;

/// Maximum number of elements and attributes. A STIX 1 indicator has about 25.
const NODES_MAX: usize = 3_000_000;
const DEPTH_MAX: usize = 128;
/// The declaration, comments and start tag that a document begins with.
const PROLOG_BYTES_MAX: usize = 64 << 10;
/// The name of the synthetic child of the root that collects comments and processing instructions.
const COMMENT: &str = "#comment";

#[derive(Default)]
pub(super) struct XmlElement {
    pub(super) name: String,
    pub(super) attributes: Vec<(String, String)>,
    pub(super) text: String,
    pub(super) children: Vec<Self>,
}

impl XmlElement {
    pub(super) fn attribute(&self, name: &str) -> Option<&str> {
        self.attributes.iter().find(|(key, _)| key == name).map(|(_, value)| value.trim())
    }

    /// Whether a boolean attribute is present and not false.
    pub(super) fn is_attribute_true(&self, name: &str) -> bool {
        self.attribute(name).is_some_and(|value| value != "0" && !value.eq_ignore_ascii_case("false"))
    }

    /// Whether one child of this logical expression is enough for a match.
    pub(super) fn is_disjunction(&self) -> bool {
        let is = |operator| self.attribute("operator").is_some_and(|it| it.eq_ignore_ascii_case(operator));
        is("OR") || is("AND") && self.children.len() == 1
    }

    pub(super) fn children_named<'e>(&'e self, name: &'e str) -> impl Iterator<Item = &'e Self> {
        self.children.iter().filter(move |child| child.name == name)
    }

    /// The first element at a path such as `Confidence/Value`.
    pub(super) fn find_by_path(&self, path: &str) -> Option<&Self> {
        path.split('/').try_fold(self, |parent, name| parent.children.iter().find(|child| child.name == name))
    }

    pub(super) fn text_at(&self, path: &str) -> &str {
        self.find_by_path(path).map_or("", |element| element.text.trim())
    }

    pub(super) fn self_and_descendants(&self) -> impl Iterator<Item = &Self> {
        let mut pending = vec![self];
        std::iter::from_fn(move || pending.pop().inspect(|element| pending.extend(element.children.iter().rev())))
    }
}

pub(super) fn parse_root_name(file: &[u8]) -> Option<String> {
    let prolog = String::from_utf8_lossy(file.get(..PROLOG_BYTES_MAX).unwrap_or(file));
    let mut reader = Reader::from_str(&prolog);
    loop {
        match reader.read_event().ok()? {
            Event::Start(root) => return Some(root.local_name().into_inner().to_owned()),
            Event::Text(text) if text.trim().is_empty() => {}
            Event::Decl(_) | Event::PI(_) | Event::DocType(_) | Event::Comment(_) => {}
            _ => return None,
        }
    }
}

pub(super) fn parse(xml: &str) -> Result<XmlElement, IntakeError> {
    let mut reader = Reader::from_str(xml);
    reader.config_mut().expand_empty_elements = true;
    build_tree(&mut reader).map_err(|fault| {
        let offset = usize::try_from(reader.buffer_position()).unwrap_or(usize::MAX);
        let fault: String = fault.chars().filter(|c| !c.is_control()).take(200).collect();
        IntakeError::new(format!("the XML cannot be read: {fault}"), "export or copy it again, if necessary in parts")
            .with_position(xml.as_bytes(), offset)
    })
}

/// Builds the tree of a document without recursion, within the limits on nodes and depth.
fn build_tree(reader: &mut Reader<&[u8]>) -> Result<XmlElement, String> {
    let mut tree = TreeBuilder::default();
    loop {
        match reader.read_event().map_err(|error| error.to_string())? {
            Event::Start(start) => tree.open_element(&start)?,
            Event::End(_) => tree.close_element()?,
            Event::Text(text) => tree.current.text.push_str(&text),
            Event::CData(text) => tree.current.text.push_str(&text),
            Event::GeneralRef(name) => tree.append_entity(&name)?,
            Event::Comment(text) => tree.comments.extend([&*text, "\n"]),
            Event::PI(text) => tree.comments.extend([&*text, "\n"]),
            Event::Empty(_) | Event::Decl(_) | Event::DocType(_) => {}
            Event::Eof => return tree.into_root(),
        }
    }
}

#[derive(Default)]
struct TreeBuilder {
    ancestors: Vec<XmlElement>,
    /// The innermost open element. It starts as a placeholder, which receives the root as its child.
    current: XmlElement,
    comments: String,
    nodes: usize,
}

impl TreeBuilder {
    fn open_element(&mut self, start: &BytesStart<'_>) -> Result<(), String> {
        let owned =
            unescaped_attributes(start).take(NODES_MAX).map(|(key, value)| (key.to_owned(), value.into_owned()));
        let name = start.local_name().into_inner().to_owned();
        let element = XmlElement { name, attributes: owned.collect(), ..XmlElement::default() };

        self.nodes += 1 + element.attributes.len();
        if self.nodes > NODES_MAX || self.ancestors.len() == DEPTH_MAX {
            return Err(format!("it has more than {NODES_MAX} elements and attributes, or {DEPTH_MAX} levels"));
        }

        // A malformed or repeated attribute could hide a negation or a TLP level.
        start.attributes().try_for_each(|attribute| attribute.map(drop)).map_err(|error| error.to_string())?;
        self.ancestors.push(std::mem::replace(&mut self.current, element));
        Ok(())
    }

    fn close_element(&mut self) -> Result<(), String> {
        let parent = self.ancestors.pop().ok_or("unexpected end tag")?;
        let mut child = std::mem::replace(&mut self.current, parent);
        child.children.shrink_to_fit();
        self.current.children.push(child);
        Ok(())
    }

    /// Appends the text of a character reference or a predefined entity.
    fn append_entity(&mut self, name: &BytesRef<'_>) -> Result<(), String> {
        match name.resolve_char_ref() {
            Ok(Some(character)) => self.current.text.push(character),
            _ => self.current.text.push_str(resolve_predefined_entity(name).ok_or("it uses an unknown entity")?),
        }
        Ok(())
    }

    fn into_root(self) -> Result<XmlElement, String> {
        if !self.ancestors.is_empty() {
            return Err("it is cut off".to_owned());
        }
        let [mut root] =
            <[XmlElement; 1]>::try_from(self.current.children).map_err(|_| "it must have exactly one root element")?;

        // Comments and text outside the root can hold a label, so they become the root's last child.
        let text = self.comments + self.current.text.as_str();
        root.children.push(XmlElement { name: COMMENT.to_owned(), text, ..XmlElement::default() });
        Ok(root)
    }
}
