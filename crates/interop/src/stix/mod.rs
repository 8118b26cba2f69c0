//! STIX 2.1 and 2.0: the format, the labels of objects and of their properties, and MISP events as bundles.
//!
//! An object has the markings that `object_marking_refs` names and the TLP tags among its `labels`; a granular marking adds
//! to them for one property and everything inside it, and never takes away. A bundle is transport and has no marking.

mod definition;
mod document;
mod event;
mod format;
mod intake;
mod lattice;
mod pattern;
mod references;
mod schema;
mod selector;
mod shown;
mod survey;
mod units;
mod validate;
mod values;

use std::collections::{BTreeMap, BTreeSet};

use cresset_protocol::object::marking::{Marking, MarkingError};

use crate::format::{ParseError, Warning};
use crate::json::{self, Kind, Value};
use crate::labels::{MarkedDocument, MarkedElement, Reading, Stated, printable};
use crate::stix::definition::Definitions;
pub use crate::stix::definition::{SAYABLE, StixLabels, TlpVersion, write_labels};
pub(crate) use crate::stix::definition::{colour_of, definition_of};
use crate::stix::document::not_stix;
pub use crate::stix::event::{
    BUNDLE_BEGINNING, BundleWriter, Converted, EventConverter, Shared, convert_attributes, convert_event,
    convert_objects,
};
#[cfg(test)]
pub(crate) use crate::stix::format::tests as fixtures;
pub use crate::stix::format::{STIX_MEDIA_TYPE, StixFormat};
use crate::stix::selector::{Selector, Step};
pub(crate) use crate::stix::shown::{Defaults, each_object};
pub(crate) use crate::stix::validate::is_observable;
pub use crate::stix::validate::{Invalid, validate};

/// Reads the labels of a bundle, a TAXII envelope, a list of objects or one object.
///
/// # Errors
/// Not strict JSON, or none of these.
pub fn read_labels(native: &[u8]) -> Result<MarkedDocument, ParseError> {
    read_document(&json::parse(native)?)
}

/// Whether a document looks like STIX.
pub(crate) fn is_stix(document: &Value<'_>) -> bool {
    let first = match &document.kind {
        Kind::Array(members) => members.first().unwrap_or(document),
        _ => document,
    };
    let text = |key: &str| first.get(key).and_then(Value::text).unwrap_or_default();
    text("type") == "bundle" || text("id").contains("--") || text("type").is_empty() && envelope(first).is_some()
}

pub(crate) fn read_document(document: &Value<'_>) -> Result<MarkedDocument, ParseError> {
    let objects = objects_of(document)?;
    let mut warnings = Vec::new();
    let mut definitions = Definitions::of(objects, &mut warnings);
    let alone = matches!(objects, [object] if std::ptr::eq(object, document));
    let mut marked = MarkedDocument {
        format: "STIX",
        name: if alone { object_name(document) } else { format!("bundle of {}", objects.len()) },
        marking: None,
        elements: Vec::new(),
        warnings: Vec::new(),
    };
    for object in objects {
        let name = object_name(object);
        let markings = ObjectMarkings::of(object, &name, &mut definitions, &mut warnings);
        let whole = markings.at(&[])?;
        if alone {
            marked.marking = Some(whole);
        } else {
            marked.elements.push(MarkedElement { name: name.clone(), marking: whole });
        }
        for selector in markings.parts.keys().filter(|selector| !selector.is_empty()) {
            let name = format!("{name} {}", printable(&selector::text(selector)));
            marked.elements.push(MarkedElement { name, marking: markings.at(selector)? });
        }
    }
    marked.warnings = warnings;
    Ok(marked)
}

fn objects_of<'d, 'a>(document: &'d Value<'a>) -> Result<&'d [Value<'a>], ParseError> {
    let objects: &[Value<'a>] = match &document.kind {
        Kind::Array(members) => members,
        Kind::Object(_) => match document.get("type").and_then(Value::text).as_deref() {
            // A bundle may lack objects, and then holds none.
            Some("bundle") => return Ok(envelope(document).unwrap_or_default()),
            Some(_) => std::slice::from_ref(document),
            None => envelope(document).ok_or(not_stix("an object without `type`"))?,
        },
        // `parse` keeps every array.
        Kind::Scalar | Kind::Long(_) => return Err(not_stix("a scalar stands alone")),
    };
    match objects.iter().all(|object| object.get("type").is_some()) {
        true => Ok(objects),
        false => Err(not_stix("an object without `type`")),
    }
}

fn envelope<'d, 'a>(document: &'d Value<'a>) -> Option<&'d [Value<'a>]> {
    match document.get("objects") {
        Some(Value { kind: Kind::Array(objects), .. }) => Some(objects),
        _ => None,
    }
}

fn object_name(object: &Value<'_>) -> String {
    let text = |key: &str| object.get(key).and_then(Value::text);
    printable(&text("id").or_else(|| text("type")).unwrap_or_default())
}

/// The markings of one object and of its properties.
struct ObjectMarkings {
    whole: Stated,
    parts: BTreeMap<Selector, Stated>,
}

impl ObjectMarkings {
    fn of(object: &Value<'_>, name: &str, definitions: &mut Definitions, warnings: &mut Vec<Warning>) -> Self {
        let named = named_markings(object, definitions, warnings);
        let granular = granular_markings(object, definitions, warnings);
        let mut parts: BTreeMap<Selector, Stated> = BTreeMap::new();
        for (stated, text) in granular.iter().flatten() {
            let selector = selector::parse(text).filter(|selector| selector::points_into(object, selector));
            if selector.is_none() {
                let (selector, place) = (printable(text), name.to_owned());
                warnings.push(Warning::SelectorWithoutTarget { selector, place });
            }
            let part = parts.entry(selector.unwrap_or_default()).or_default();
            *part = part.and(stated);
        }
        let mut reading = Reading::new(name, warnings);
        named.iter().flatten().for_each(|stated| reading.add(stated));
        match object.get("labels").map(texts) {
            Some(Some(labels)) => labels.iter().for_each(|label| reading.tag(label)),
            Some(None) => reading.malformed("labels"),
            None => {}
        }
        if named.is_none() {
            reading.malformed("object_marking_refs");
        }
        if granular.is_none() {
            reading.malformed("granular_markings");
        }
        Self { whole: reading.finish(), parts }
    }

    /// Effective marking of what stands at a path: the object's and those of all granular markings on the way.
    fn at(&self, path: &[Step]) -> Result<Marking, MarkingError> {
        let on_the_way = (0..=path.len()).filter_map(|depth| self.parts.get(path.get(..depth)?));
        on_the_way.fold(self.whole.clone(), |stated, part| stated.and(part)).marking()
    }
}

/// What `object_marking_refs` names; `None` if it is no list of ids.
fn named_markings(
    object: &Value<'_>,
    definitions: &mut Definitions,
    warnings: &mut Vec<Warning>,
) -> Option<Vec<Stated>> {
    let Some(refs) = object.get("object_marking_refs") else { return Some(Vec::new()) };
    let ids: BTreeSet<String> = texts(refs)?.into_iter().collect();
    Some(ids.iter().map(|id| definitions.resolve(id, warnings)).collect())
}

/// What `granular_markings` states of each selector; `None` if it is not shaped as such, or beyond its limit.
fn granular_markings(
    object: &Value<'_>,
    definitions: &mut Definitions,
    warnings: &mut Vec<Warning>,
) -> Option<Vec<(Stated, String)>> {
    let mut selected = Vec::new();
    let Some(list) = object.get("granular_markings") else { return Some(selected) };
    let Kind::Array(markings) = &list.kind else { return None };
    for marking in markings {
        let selectors = texts(marking.get("selectors")?)?;
        if selectors.is_empty() || selected.len() + selectors.len() > SELECTORS_MAX {
            return None;
        }
        let stated = match marking.get("marking_ref") {
            Some(id) => definitions.resolve(&id.text()?, warnings),
            // A granular marking of language alone.
            None => marking.get("lang").map(|_| Stated::default())?,
        };
        selected.extend(selectors.into_iter().map(|selector| (stated.clone(), selector)));
    }
    Some(selected)
}

/// Selectors of one object. Each is looked up among all its properties, so that their number must not grow with them.
const SELECTORS_MAX: usize = 1024;

/// The members of a list of texts.
fn texts(list: &Value<'_>) -> Option<Vec<String>> {
    let Kind::Array(members) = &list.kind else { return None };
    members.iter().map(|member| Some(member.text()?.into_owned())).collect()
}

#[cfg(test)]
mod tests;
