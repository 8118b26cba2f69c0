//! Finds and renders the matching attributes or objects in one portion (a subset of the elements) of an event.

use cresset_interop::indicator::Indicator;
use cresset_interop::misp::server::{Fields, RestSearchScope, SearchCriteria, ServedEvent, SortKey, suricata_rules};
use cresset_interop::misp::warninglist::WarningLists;
use cresset_interop::observable::{Observable, plain_value};
use cresset_interop::stix::{ConvertedResults, convert_attributes, convert_objects};
use serde_json::Value;

use super::form::{ReturnFormat, SearchOutputOptions};
use crate::api::params::members;

pub(super) struct PortionMatches<'e> {
    /// Sort key and rendered text of each match (`None` if the format cannot express it). Lazy, as each may repeat a long title.
    pub(super) results: Box<dyn Iterator<Item = (SortKey, Option<String>)> + 'e>,
    /// STIX objects that results of other events may refer to as well.
    pub(super) shared: Vec<Value>,
}

/// An attribute with its enclosing object. For an object match, both fields are the object.
type ElementMatch<'e> = (Option<&'e Fields>, &'e Fields);

pub(super) fn find<'e>(
    event: &'e ServedEvent,
    criteria: &'e SearchCriteria,
    form: &'e SearchOutputOptions,
    lists: &'e WarningLists,
) -> PortionMatches<'e> {
    let accepts = |object: Option<&Fields>, attribute: &Fields| match form.scope {
        RestSearchScope::Events => !criteria.metadata && criteria.keeps(attribute) && criteria.accept_type(attribute),
        RestSearchScope::Attributes | RestSearchScope::Objects => criteria.accept_attribute(event, object, attribute),
    };
    let of_objects =
        form.scope == RestSearchScope::Objects && matches!(form.format, ReturnFormat::Json | ReturnFormat::Stix);
    let found: Vec<ElementMatch<'e>> = if of_objects {
        let is_found = |object: &&Fields| {
            members(object, "Attribute").filter_map(Value::as_object).any(|attribute| accepts(Some(object), attribute))
        };
        event.objects().filter(is_found).map(|object| (Some(object), object)).collect()
    } else {
        event.attributes().filter(|(object, attribute)| accepts(*object, attribute)).collect()
    };
    let fields = event.fields();
    let key = |(object, element): &ElementMatch<'_>| {
        let element = object.filter(|_| form.scope == RestSearchScope::Objects).unwrap_or(element);
        criteria.order.as_ref().map(|order| order.key(fields, element)).unwrap_or_default()
    };
    let keys: Vec<SortKey> = found.iter().map(key).collect();
    let (texts, shared) = match form.format {
        ReturnFormat::Stix if of_objects => {
            let objects: Vec<Fields> = found.iter().map(|(_, object)| narrowed(object, criteria)).collect();
            stix(convert_objects(event, objects.iter()))
        }
        ReturnFormat::Stix => stix(convert_attributes(event, found.iter().map(|(_, attribute)| *attribute))),
        ReturnFormat::Json if of_objects => each(found, move |(_, object)| {
            Some(form.detail.object(fields, narrowed(object, criteria), lists).to_string())
        }),
        ReturnFormat::Json => each(found, move |(object, attribute)| {
            Some(form.detail.attribute(fields, object, attribute, lists).to_string())
        }),
        ReturnFormat::Csv => each(found, move |(object, attribute)| Some(form.table.row(fields, object, attribute))),
        ReturnFormat::Text => each(found, |(_, attribute)| {
            value_line(attribute.get("type")?.as_str()?, attribute.get("value")?.as_str()?)
        }),
        ReturnFormat::Suricata => each(found, move |(_, attribute)| suricata_rules(fields, attribute)),
    };
    PortionMatches { results: Box::new(keys.into_iter().zip(texts)), shared }
}

/// The lines of a block list.
pub(super) fn lines(found: Vec<Indicator>) -> PortionMatches<'static> {
    let line = |indicator: Indicator| {
        let text = if is_canonical(&indicator) {
            Some(indicator.value + "\n")
        } else {
            value_line(&indicator.type_name, &indicator.value)
        };
        (SortKey::default(), text)
    };
    PortionMatches { results: Box::new(found.into_iter().map(line)), shared: Vec::new() }
}

/// Whether a value is known to be written as it is exported, so that it need not be parsed a second time.
fn is_canonical(indicator: &Indicator) -> bool {
    match (indicator.type_name.as_str(), indicator.observables.as_slice()) {
        ("domain" | "hostname", [parsed @ Observable::Domain(_)])
        | ("ip-src" | "ip-dst", [parsed @ Observable::Address(_)])
        | ("md5" | "sha1" | "sha256", [parsed @ Observable::Digest(_)]) => parsed.to_string() == indicator.value,
        _ => false,
    }
}

/// The rendered results, and the STIX objects that they share.
type RenderedMatches<'e> = (Box<dyn Iterator<Item = Option<String>> + 'e>, Vec<Value>);

fn each<'e>(
    found: Vec<ElementMatch<'e>>,
    text: impl Fn(ElementMatch<'e>) -> Option<String> + 'e,
) -> RenderedMatches<'e> {
    (Box::new(found.into_iter().map(text)), Vec::new())
}

fn stix(ConvertedResults { results, shared }: ConvertedResults) -> RenderedMatches<'static> {
    let text = |objects: Vec<Value>| Some(objects.iter().map(Value::to_string).collect::<Vec<_>>().join(","));
    (Box::new(results.into_iter().map(text)), shared)
}

fn narrowed(object: &Fields, criteria: &SearchCriteria) -> Fields {
    let mut object = object.clone();
    if criteria.metadata {
        object.remove("Attribute");
    }
    if let Some(Value::Array(attributes)) = object.get_mut("Attribute") {
        attributes.retain(|attribute| attribute.as_object().is_some_and(|attribute| criteria.keeps(attribute)));
    }
    object
}

/// A line of a block list. A value with a line break would become two, so it is skipped.
fn value_line(type_name: &str, value: &str) -> Option<String> {
    let value = plain_value(type_name, value)?;
    (!value.contains(['\n', '\r'])).then(|| format!("{value}\n"))
}
