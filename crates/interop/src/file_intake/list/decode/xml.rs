//! Reads XML as a tree of local names, and the plain indicators of OpenIOC and STIX 1 from it.
//!
//! Entities of a DTD are never expanded.
//!
//! Plain indicators are values that are enough for a match by themselves. XPath is not evaluated. A TLP marking of STIX
//! 1 restricts the whole package, unless it plainly covers only its own indicator.

use std::collections::{HashMap, HashSet};
use std::mem::replace;

use cresset_protocol::object::marking::Tlp;
use quick_xml::Reader;
use quick_xml::escape::resolve_predefined_entity;
use quick_xml::events::Event;

use super::document::RecordTable;
use crate::file_intake::list::cell::sanitise_and_shorten_name;
use crate::file_intake::list::hint::has_word;
use crate::formats::extract::{TextFragment, TextLocation, unescaped_attributes};
use crate::formats::intake::IntakeError;
use crate::formats::signs;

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
    attributes: Vec<(String, String)>,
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
    fn is_disjunction(&self) -> bool {
        let is = |operator| self.attribute("operator").is_some_and(|it| it.eq_ignore_ascii_case(operator));
        is("OR") || is("AND") && self.children.len() == 1
    }

    fn children_named<'e>(&'e self, name: &'e str) -> impl Iterator<Item = &'e Self> {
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
    let mut ancestors = Vec::new();
    // The innermost open element. It starts as a placeholder, which receives the root as its child.
    let mut current = XmlElement::default();
    let mut comments = String::new();
    let mut nodes = 0;

    loop {
        match reader.read_event().map_err(|error| error.to_string())? {
            Event::Start(start) => {
                let owned = unescaped_attributes(&start)
                    .take(NODES_MAX)
                    .map(|(key, value)| (key.to_owned(), value.into_owned()));
                let name = start.local_name().into_inner().to_owned();
                let element = XmlElement { name, attributes: owned.collect(), ..XmlElement::default() };
                nodes += 1 + element.attributes.len();
                if nodes > NODES_MAX || ancestors.len() == DEPTH_MAX {
                    return Err(format!("it has more than {NODES_MAX} elements and attributes, or {DEPTH_MAX} levels"));
                }

                // A malformed or repeated attribute could hide a negation or a TLP level.
                start.attributes().try_for_each(|attribute| attribute.map(drop)).map_err(|error| error.to_string())?;
                ancestors.push(replace(&mut current, element));
            }
            Event::End(_) => {
                let mut child = replace(&mut current, ancestors.pop().ok_or("unexpected end tag")?);
                child.children.shrink_to_fit();
                current.children.push(child);
            }
            Event::Text(text) => current.text.push_str(&text),
            Event::CData(text) => current.text.push_str(&text),
            Event::GeneralRef(name) => match name.resolve_char_ref() {
                Ok(Some(character)) => current.text.push(character),
                _ => current.text.push_str(resolve_predefined_entity(&name).ok_or("it uses an unknown entity")?),
            },
            Event::Comment(text) => comments.extend([&*text, "\n"]),
            Event::PI(text) => comments.extend([&*text, "\n"]),
            Event::Empty(_) | Event::Decl(_) | Event::DocType(_) => {}
            Event::Eof if ancestors.is_empty() => break,
            Event::Eof => return Err("it is cut off".to_owned()),
        }
    }

    // Comments and text outside the root can hold a label, so they become the root's last child.
    let [mut root] =
        <[XmlElement; 1]>::try_from(current.children).map_err(|_| "it must have exactly one root element")?;
    let text = comments + current.text.as_str();
    root.children.push(XmlElement { name: COMMENT.to_owned(), text, ..XmlElement::default() });
    Ok(root)
}

pub(super) const ROOTS: [&str; 2] = ["ioc", "OpenIOC"];
/// The search terms for each indicator type, in lower case.
const TYPES: [(&str, &str); 7] = [
    (
        "hash",
        "fileitem/md5sum fileitem/sha1sum fileitem/sha256sum driveritem/md5sum serviceitem/pathmd5sum \
         serviceitem/servicedllmd5sum processitem/sectionlist/memorysection/md5sum",
    ),
    ("domain", "network/dns dnsentryitem/host dnsentryitem/recordname urlhistoryitem/hostname"),
    (
        "ip",
        "portitem/remoteip processitem/portlist/portitem/remoteip routeentryitem/destination dnsentryitem/recorddata/ipv4address",
    ),
    ("url", "network/uri urlhistoryitem/url filedownloadhistoryitem/sourceurl"),
    ("email", "email/from"),
    ("filename", "fileitem/filename fileitem/fullpath"),
    ("user-agent", "network/useragent"),
];

/// Converts the terms of an OpenIOC document that match by themselves to a table, and counts the others in a note.
pub(super) fn convert_terms_to_table(root: &XmlElement) -> Result<RecordTable<5>, IntakeError> {
    let mut records = RecordTable::new(["type", "value", "comment", "time", "to_ids"]);
    let time = root.attribute("last-modified").unwrap_or_default();

    let mut left_out = root.self_and_descendants().filter(|element| element.name == "IndicatorItem").count();
    let mut substrings = 0;
    let mut terms = Vec::new();
    for definition in root.children_named("definition").chain(root.children_named("criteria")) {
        collect_standalone_match_terms(definition, &mut terms);
    }

    for term in terms {
        let Some(kind) = find_indicator_type(term) else { continue };
        let is_exact = match term.attribute("condition").unwrap_or_default().to_ascii_lowercase().as_str() {
            "is" => true,
            "contains" => kind == "hash",
            _ => continue,
        };
        left_out -= 1;
        substrings += usize::from(!is_exact);

        let to_ids = if is_exact { "" } else { "false" };
        records.add_row([kind, read_term_value(term), term.text_at("Comment"), time, to_ids])?;
    }

    records.add_count_note("OpenIOC terms that are not plain indicators, and not shared", left_out);
    records.add_count_note("OpenIOC terms with `contains`, which are not for detection", substrings);
    collect_metadata(root, &mut records.metadata);
    Ok(records)
}

/// Returns a term's value. MISP's export may leave the content empty and write the value as the id.
fn read_term_value(term: &XmlElement) -> &str {
    match term.text_at("Content") {
        "" => term.attribute("id").unwrap_or_default(),
        content => content,
    }
}

fn find_indicator_type(term: &XmlElement) -> Option<&'static str> {
    let search = term.find_by_path("Context")?.attribute("search")?.to_ascii_lowercase();
    TYPES.iter().find(|(_, searches)| has_word(searches, &search)).map(|(kind, _)| *kind)
}

/// Collects the texts around the values, which may hold labels.
fn collect_metadata(root: &XmlElement, metadata: &mut Vec<TextFragment>) {
    metadata.extend(root.attributes.iter().map(|(name, value)| TextFragment::property(name, value)));
    for element in root.self_and_descendants().filter(|element| element.name != "Content") {
        let name = element.attribute("rel").or_else(|| element.attribute("name")).unwrap_or(&element.name);
        let text = if element.name == "param" { element.text_at("value") } else { element.text.trim() };
        if !text.is_empty() {
            metadata.push(TextFragment::property(name, text));
        }
    }
}

/// Collects the terms that are enough for a match by themselves.
fn collect_standalone_match_terms<'e>(parent: &'e XmlElement, terms: &mut Vec<&'e XmlElement>) {
    for child in parent.children.iter().filter(|child| !child.is_attribute_true("negate")) {
        match child.name.as_str() {
            "IndicatorItem" => terms.push(child),
            "Indicator" if child.is_disjunction() => collect_standalone_match_terms(child, terms),
            _ => {}
        }
    }
}

pub(super) const ROOT: &str = "STIX_Package";
/// Maximum bytes visited through references, which can repeat an observable any number of times.
const VISITED_BYTES_MAX: usize = 256 << 20;
/// A CybOX object type, the path of a field in it, and the list's type for that field.
const FIELDS: [(&str, &str, &str); 14] = [
    ("AddressObjectType", "Address_Value", "indicator"),
    ("DomainNameObjectType", "Value", "domain"),
    ("HostnameObjectType", "Hostname_Value", "domain"),
    ("URIObjectType", "Value", "url"),
    ("LinkObjectType", "Value", "url"),
    ("FileObjectType", "File_Name", "filename"),
    ("MutexObjectType", "Name", "mutex"),
    ("EmailMessageObjectType", "Header/From/Address_Value", "email"),
    ("EmailMessageObjectType", "Header/Sender/Address_Value", "email"),
    ("EmailMessageObjectType", "Header/Subject", "email-subject"),
    ("SocketAddressObjectType", "IP_Address/Address_Value", "ip"),
    ("NetworkConnectionObjectType", "Destination_Socket_Address/IP_Address/Address_Value", "ip"),
    ("DNSQueryObjectType", "Question/QName/Value", "domain"),
    ("DNSRecordObjectType", "Domain_Name/Value", "domain"),
];

/// Adds a reason to `holds` for a marking that is not TLP.
pub(super) fn convert_package_to_table(
    root: &XmlElement,
    holds: &mut Vec<String>,
) -> Result<RecordTable<7>, IntakeError> {
    let mut package = Stix1PackageReader {
        records: RecordTable::new(["type", "value", "comment", "tlp", "time", "valid_until", "to_ids"]),
        by_id: root.self_and_descendants().filter_map(|element| Some((element.attribute("id")?, element))).collect(),
        operands: HashSet::new(),
        holds,
        visited_bytes: 0,
        used: HashSet::new(),
    };
    package.record_expression_operands(root);
    package.read_element(root, None)?;
    let objects = root.self_and_descendants().filter(|element| element.name == "Properties").count();
    let left_out = objects.saturating_sub(package.used.len());
    package.records.add_count_note("STIX observables that are not plain indicators, and not shared", left_out);
    Ok(package.records)
}

struct Stix1PackageReader<'e> {
    records: RecordTable<7>,
    by_id: HashMap<&'e str, &'e XmlElement>,
    /// Elements that are negated, or only a part of a composite indicator.
    operands: HashSet<*const XmlElement>,
    holds: &'e mut Vec<String>,
    visited_bytes: usize,
    /// The objects from which a value was extracted.
    used: HashSet<*const XmlElement>,
}

impl<'e> Stix1PackageReader<'e> {
    fn resolve_idref(&self, element: &XmlElement) -> Option<&'e XmlElement> {
        self.by_id.get(element.attribute("idref")?).copied()
    }

    fn record_expression_operands(&mut self, root: &'e XmlElement) {
        let is_expression = |element: &XmlElement| element.name == "Composite_Indicator_Expression";
        let is_indicator = |element: &XmlElement| element.name == "Indicator";
        let mut pending: Vec<&XmlElement> = root
            .self_and_descendants()
            .filter(|it| {
                is_expression(it) && !it.is_disjunction() || is_indicator(it) && it.is_attribute_true("negate")
            })
            .collect();
        while let Some(element) = pending.pop() {
            if self.operands.insert(element) {
                pending.extend(element.children.iter().filter(|it| is_expression(it) || is_indicator(it)));
                pending.extend(self.resolve_idref(element));
            }
        }
    }

    /// Reads the markings, indicators and texts in an element. `inherited` is the label of the elements around it.
    fn read_element(&mut self, element: &'e XmlElement, inherited: Option<Tlp>) -> Result<(), IntakeError> {
        let text = element.text.trim();
        if !text.is_empty() {
            self.records.metadata.push(TextFragment::property(&element.name, text));
        }

        // The header's markings are those of its package, so its children count as the package's own.
        let header = element.children_named("STIX_Header").flat_map(|header| &header.children);
        let content = element.children.iter().filter(|child| child.name != "STIX_Header");
        let children: Vec<&XmlElement> = header.chain(content).collect();

        let label = inherited.max(self.apply_markings(element, &children));
        if element.name == "Indicator" && !self.operands.contains(&std::ptr::from_ref(element)) {
            self.add_indicator_rows(element, label)?;
        }

        for child in children {
            match child.name.as_str() {
                "Handling" if child.text.trim().is_empty() => {}
                // Not scanned for labels: these are the attacker's own words, such as a lure's subject.
                "Properties" => {}
                "Marking_Structure" => {
                    let colour = self.read_tlp_or_hold_list(child);
                    self.add_package_tlp_metadata(colour);
                }
                _ => self.read_element(child, label)?,
            }
        }
        Ok(())
    }

    /// Applies the markings among an element's children, and returns the strictest that covers the whole element.
    fn apply_markings(&mut self, element: &XmlElement, children: &[&XmlElement]) -> Option<Tlp> {
        let is_self_contained = is_self_contained_indicator(element);
        let markings = children.iter().filter(|child| child.name == "Handling").flat_map(|handling| &handling.children);

        let mut label = None;
        for marking in markings {
            let Some(colour) = self.read_marking_tlp(marking) else { continue };
            let path = marking.text_at("Controlled_Structure");
            let covers_element = is_covered_by_xpath(element, path);
            if covers_element {
                label = label.max(Some(colour));
            }

            // Unless a marking plainly covers only its own indicator, it applies to the whole package.
            if covers_element && element.name == ROOT {
                let package_label = TextFragment { place: TextLocation::Margin, text: colour.label().to_owned() };
                self.records.metadata.push(package_label);
            } else if !(is_local_xpath(path) && is_self_contained) {
                self.add_package_tlp_metadata(Some(colour));
            }
        }
        label
    }

    fn add_package_tlp_metadata(&mut self, colour: Option<Tlp>) {
        self.records.metadata.extend(colour.map(|colour| TextFragment::property("TLP", colour.label())));
    }

    fn read_marking_tlp(&mut self, marking: &XmlElement) -> Option<Tlp> {
        if marking.find_by_path("Marking_Structure").is_none() {
            return self.read_tlp_or_hold_list(marking);
        }
        marking.children_named("Marking_Structure").filter_map(|structure| self.read_tlp_or_hold_list(structure)).max()
    }

    fn read_tlp_or_hold_list(&mut self, structure: &XmlElement) -> Option<Tlp> {
        let stated = structure.self_and_descendants().find_map(|element| element.attribute("color"));
        let text =
            structure.self_and_descendants().flat_map(|it| it.text.split_whitespace()).collect::<Vec<_>>().join(" ");
        let colour = signs::colour(stated.unwrap_or(&text));
        if colour.is_none() || stated.is_some() && !structure.children.is_empty() {
            let name = structure.attribute("color").or(structure.attribute("type")).unwrap_or(&structure.name);
            let shown = sanitise_and_shorten_name(if text.is_empty() { name } else { text.as_str() });
            self.holds.push(format!("the STIX marking `{shown}` is not a TLP label"));
            self.records.metadata.push(TextFragment::property("statement", &text));
        }
        colour
    }

    /// Adds a row for each value that is enough for a match of the indicator.
    fn add_indicator_rows(&mut self, indicator: &'e XmlElement, label: Option<Tlp>) -> Result<(), IntakeError> {
        let details = read_indicator_details(indicator, label);

        // References can form a cycle, so each element is visited once.
        let mut pending: Vec<&XmlElement> = indicator.children_named("Observable").collect();
        let mut seen = HashSet::new();
        while let Some(element) = pending.pop() {
            if !seen.insert(std::ptr::from_ref(element)) {
                continue;
            }
            self.count_element_against_limit(element)?;

            // Negations and conjunctions are skipped, since their values do not match by themselves.
            match element.name.as_str() {
                _ if element.is_attribute_true("negate") => {}
                "Observable" | "Object" => pending.extend(element.children.iter().chain(self.resolve_idref(element))),
                "Observable_Composition" if element.is_disjunction() => pending.extend(element.children.iter().rev()),
                "Properties" => self.add_object_rows(element, details)?,
                _ => {}
            }
        }
        Ok(())
    }

    /// Adds a row for each value in an object's properties that is enough for a match.
    fn add_object_rows(&mut self, properties: &XmlElement, details: [&str; 5]) -> Result<(), IntakeError> {
        properties.self_and_descendants().try_for_each(|field| self.count_element_against_limit(field))?;

        let [title, tlp, time, valid_until, to_ids] = details;
        for (kind, field) in find_standalone_indicator_fields(properties) {
            for value in list_exact_match_values(field) {
                self.used.insert(properties);
                self.records.add_row([kind, value, title, tlp, time, valid_until, to_ids])?;
            }
        }
        Ok(())
    }

    fn count_element_against_limit(&mut self, element: &XmlElement) -> Result<(), IntakeError> {
        let attributes: usize = element.attributes.iter().map(|(name, value)| name.len() + value.len()).sum();
        self.visited_bytes += size_of::<XmlElement>() + element.text.len() + attributes;
        if self.visited_bytes > VISITED_BYTES_MAX {
            let cause = format!("its references expand to more than {} MiB", VISITED_BYTES_MAX >> 20);
            return Err(IntakeError::new(cause, "publish it in parts"));
        }
        Ok(())
    }
}

/// Reads the cells that all rows of an indicator have in common.
fn read_indicator_details(indicator: &XmlElement, label: Option<Tlp>) -> [&str; 5] {
    // MISP writes the confidence `None` for an attribute that is not for detection.
    let is_context = indicator.text_at("Confidence/Value") == "None"
        || indicator.children_named("Type").any(|kind| kind.text.trim().eq_ignore_ascii_case("benign"));
    let to_ids = if is_context { "false" } else { "" };

    let tlp = label.map_or("", |label| label.label());
    let title = indicator.text_at("Title");
    let time = indicator.attribute("timestamp").unwrap_or_default();
    let valid_until = indicator.text_at("Valid_Time_Position/End_Time");
    [title, tlp, time, valid_until, to_ids]
}

/// Whether the element is an indicator that neither refers to nor combines others.
fn is_self_contained_indicator(element: &XmlElement) -> bool {
    element.name == "Indicator"
        && element.attribute("idref").is_none()
        && element.find_by_path("Composite_Indicator_Expression").is_none()
}

/// Whether a marking's XPath covers all of its element. It is not evaluated, only compared with the usual forms.
fn is_covered_by_xpath(element: &XmlElement, path: &str) -> bool {
    (is_local_xpath(path) && !element.name.ends_with("Package"))
        || is_xpath_for(path, "../../../../descendant-or-self::node()")
        || is_xpath_for(path, "//node()")
}

/// Whether a marking's XPath selects the element that holds the marking.
fn is_local_xpath(path: &str) -> bool {
    is_xpath_for(path, "../../../descendant-or-self::node()")
}

/// Whether an XPath selects exactly these nodes, with or without their attributes.
fn is_xpath_for(path: &str, nodes: &str) -> bool {
    let mut alternatives = path.split('|').map(str::trim);
    let is_attributes = |it: &str| it.strip_suffix("/@*") == Some(nodes) || nodes == "//node()" && it == "//@*";
    alternatives.next() == Some(nodes) && alternatives.all(is_attributes)
}

/// Returns the fields of a STIX 1 object that can serve as indicators by themselves, each with the name of its
/// type. An object matches only if all of its fields do: from "a file named `a.exe` of 512 bytes", the name alone
/// would match too much. So a field counts only if it is the only one, or is a hash that identifies the file.
fn find_standalone_indicator_fields(object: &XmlElement) -> Vec<(&'static str, &XmlElement)> {
    let is_type = |name: &str| object.attributes.iter().any(|(key, value)| key == "type" && value.ends_with(name));

    // A hash identifies a file, whatever else the object says about it.
    if let Some(hashes) = object.find_by_path("Hashes")
        && is_type("FileObjectType")
    {
        return find_file_hashes(hashes);
    }

    let is_mailbox = object.attribute("category") == Some("e-mail");
    let is_recipient = is_mailbox && object.is_attribute_true("is_destination");
    if has_several_conditions(object) || is_recipient || object.is_attribute_true("is_spoofed") {
        return Vec::new();
    }

    // Look up where this type of object keeps its value. An address marked as the source becomes `ip-src`.
    let is_source_address = object.is_attribute_true("is_source") && !is_mailbox;
    let mut fields = Vec::new();
    for (object_type, path, kind) in FIELDS {
        if is_type(object_type)
            && let Some(field) = object.find_by_path(path)
        {
            fields.push((if is_source_address { "ip-src" } else { kind }, field));
        }
    }
    fields
}

/// Whether more than one field of an object has a value or a reference, each of which a match must satisfy.
fn has_several_conditions(object: &XmlElement) -> bool {
    let is_condition =
        |field: &&XmlElement| !field.text.trim().is_empty() || field.attribute("object_reference").is_some();
    object.self_and_descendants().filter(is_condition).nth(1).is_some()
}

/// The hashes of a whole file. Others, such as an import hash, do not identify it.
fn find_file_hashes(hashes: &XmlElement) -> Vec<(&'static str, &XmlElement)> {
    let is_of_file = |hash: &&XmlElement| {
        let algorithm = hash.text_at("Type").to_ascii_uppercase();
        ["", "MD5", "SSDEEP"].contains(&algorithm.as_str()) || algorithm.starts_with("SHA")
    };
    let fields = hashes.children.iter().filter(is_of_file).flat_map(|hash| &hash.children);
    fields.filter(|field| field.name.ends_with("_Hash_Value")).map(|field| ("hash", field)).collect()
}

/// The values of which a field must equal one.
fn list_exact_match_values(field: &XmlElement) -> impl Iterator<Item = &str> {
    let delimiter = field.attribute("delimiter").filter(|it| !it.is_empty()).unwrap_or("##comma##");
    let is_any = match field.attribute("apply_condition") {
        None | Some("ANY") => true,
        Some("ALL") => !field.text.contains(delimiter),
        Some(_) => false,
    };
    let is_exact = is_any
        && field.attribute("condition").is_none_or(|it| it.eq_ignore_ascii_case("Equals"))
        && field.attribute("pattern_type").is_none();
    field.text.split(delimiter).map(str::trim).filter(move |value| is_exact && !value.is_empty())
}
