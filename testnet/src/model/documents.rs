//! Writes a version of the model as a MISP event, a STIX bundle or a list.

use anyhow::Result;
use jiff::Timestamp;
use serde_json::{Value, json};

use super::marker::Marker;
use super::reference::{Indicator, Label, Version};
use super::step::{Channel, Format, Object, Size, to_word};
use crate::fixture::uuid_of;

/// Values with long comments, which are together above the 16 KiB from which views travel as patches.
const PADDING_VALUES: usize = 5;
const PADDING_CHARACTERS: usize = 3_000;
/// The time of everything that never changes.
const CREATED: i64 = 1_780_000_000;
const STIX_PAP_GREEN: &str = "marking-definition--c43594d1-4b11-4c59-93ab-1c9b14d53ce9";

pub(super) fn render(object: Object, version: &Version) -> Result<String> {
    match object.format {
        Format::Misp | Format::MispObjects => Ok(build_misp_event(object, version)?.to_string()),
        Format::Stix => Ok(build_stix_bundle(object, version)?.to_string()),
        Format::List => Ok(render_list(object, version)),
    }
}

fn render_list(object: Object, version: &Version) -> String {
    let mut table = "domain,comment\n".to_owned();
    table.extend(version.values.keys().map(|marker| format!("{},\n", marker.to_domain())));
    table.extend(generate_padding(object).map(|(domain, comment)| format!("{domain},{comment}\n")));
    table
}

pub(super) fn format_title(object: Object) -> String {
    format!("Campaign {}", object.number)
}

pub(super) fn derive_attribute_uuid(marker: Marker) -> String {
    uuid_of(&marker.to_domain())
}

pub(super) fn format_rfc_3339(time: i64) -> Result<String> {
    Ok(format!("{:.3}", Timestamp::from_second(time)?))
}

/// A TLP:GREEN advisory with a marker in its title.
pub(super) fn render_advisory(title: Marker, embargo_until: i64) -> Result<String> {
    let created = format_rfc_3339(CREATED)?;
    let distribution = json!({ "tlp": { "label": "GREEN" }, "text": format_embargo_tag(embargo_until)? });
    let tracking = json!({
        "id": uuid_of(&title.to_domain()), "status": "final", "version": "1",
        "initial_release_date": created, "current_release_date": created,
        "revision_history": [{ "date": created, "number": "1", "summary": "First release." }],
    });
    let publisher = json!({ "category": "coordinator", "name": "Example CERT", "namespace": "https://cert.example" });

    let document = json!({
        "category": "csaf_base", "csaf_version": "2.0", "title": format!("Flaw in {title}"),
        "distribution": distribution, "publisher": publisher, "tracking": tracking,
    });
    Ok(json!({ "document": document }).to_string())
}

fn format_embargo_tag(end: i64) -> Result<String> {
    Ok(format!("cresset:not-before=\"{}\"", Timestamp::from_second(end)?))
}

/// The tags of an event besides its TLP.
pub(super) fn build_handling_tags(version: &Version) -> Result<Vec<String>> {
    let mut tags = vec!["PAP:GREEN".to_owned()];
    if let Some(end) = version.embargo_until {
        tags.push(format_embargo_tag(end)?);
    }
    Ok(tags)
}

/// Domains with their comments. One long word costs the least to scan.
fn generate_padding(object: Object) -> impl Iterator<Item = (String, String)> {
    let count = if object.size == Size::Patched { PADDING_VALUES } else { 0 };
    (0..count).map(move |n| (format!("padding-{}-{n}.example", object.number), "p".repeat(PADDING_CHARACTERS) + "!"))
}

/// Writes a version as a MISP event, with its values as attributes or inside MISP objects, as the object's format
/// says.
fn build_misp_event(object: Object, version: &Version) -> Result<Value> {
    let elements = Vec::from_iter(
        version
            .values
            .iter()
            .map(|(marker, indicator)| build_misp_element(object.format, *marker, indicator, version.label)),
    );
    let (mut attributes, objects) =
        if object.format == Format::MispObjects { (Vec::new(), elements) } else { (elements, Vec::new()) };
    attributes.extend(generate_padding(object).map(build_padding_attribute));

    // MISP's API keeps what an edit omits.
    if object.channel == Channel::Api {
        attributes.extend(version.dropped.keys().map(|marker| build_deleted_attribute(*marker, version.time)));
    }

    let mut tags = vec![build_tlp_tag(version.label)];
    tags.extend(build_handling_tags(version)?.iter().map(|name| json!({ "name": name })));
    Ok(json!({ "Event": {
        "uuid": uuid_of(&format_title(object)), "info": format_title(object), "timestamp": version.time.to_string(),
        "distribution": "3", "published": true, "Tag": tags, "Attribute": attributes, "Object": objects,
    }}))
}

/// Writes one value as a MISP object or an attribute. It needs a tag only if it is stricter than its event.
fn build_misp_element(format: Format, marker: Marker, indicator: &Indicator, event_label: Label) -> Value {
    let mut element = if format == Format::MispObjects {
        build_misp_object(marker, indicator.modified)
    } else {
        build_misp_attribute(&marker.to_domain(), indicator.modified)
    };
    if indicator.label > event_label {
        element["Tag"] = json!([build_tlp_tag(indicator.label)]);
    }
    element
}

fn build_padding_attribute((domain, comment): (String, String)) -> Value {
    let mut attribute = build_misp_attribute(&domain, CREATED);
    attribute["comment"] = json!(comment);
    attribute
}

fn build_deleted_attribute(marker: Marker, time: i64) -> Value {
    let mut attribute = build_misp_attribute(&marker.to_domain(), time);
    attribute["deleted"] = json!(true);
    attribute
}

fn build_tlp_tag(label: Label) -> Value {
    json!({ "name": format!("tlp:{}", to_word(&label)) })
}

fn build_misp_object(marker: Marker, modified: i64) -> Value {
    let mut attribute = build_misp_attribute(&marker.to_domain(), modified);
    attribute["object_relation"] = json!("domain");
    json!({
        "uuid": uuid_of(&format!("object {marker}")), "name": "domain-ip", "meta-category": "network",
        "timestamp": modified.to_string(), "Attribute": [attribute],
    })
}

fn build_misp_attribute(value: &str, modified: i64) -> Value {
    json!({
        "uuid": uuid_of(value), "type": "domain", "category": "Network activity", "value": value, "to_ids": true,
        "timestamp": modified.to_string(),
    })
}

fn build_stix_bundle(object: Object, version: &Version) -> Result<Value> {
    let mut objects = Vec::new();
    for (marker, value) in &version.values {
        objects.push(build_stix_indicator(&marker.to_domain(), *value)?);
    }
    for (domain, comment) in generate_padding(object) {
        // A new marking needs a new version of the indicator.
        let value = Indicator { label: version.label, modified: CREATED + version.label as i64 };
        let mut indicator = build_stix_indicator(&domain, value)?;
        indicator["description"] = json!(comment);
        objects.push(indicator);
    }
    Ok(json!({ "type": "bundle", "id": format!("bundle--{}", uuid_of(&format_title(object))), "objects": objects }))
}

fn build_stix_indicator(value: &str, Indicator { label, modified }: Indicator) -> Result<Value> {
    let tlp = match label {
        Label::Green => "marking-definition--bab4a63c-aed9-4cf5-a766-dfca5abac2bb",
        Label::Amber => "marking-definition--55d920b0-5e8b-4f79-9ee9-91f868d9b421",
        Label::Red => "marking-definition--e828b379-4e03-4974-9ac4-e53a884c97c1",
    };
    Ok(json!({
        "type": "indicator", "spec_version": "2.1", "id": format!("indicator--{}", uuid_of(value)),
        "created": format_rfc_3339(CREATED)?, "valid_from": format_rfc_3339(CREATED)?, "modified": format_rfc_3339(modified)?,
        "pattern_type": "stix", "pattern": format!("[domain-name:value = '{value}']"),
        "object_marking_refs": [tlp, STIX_PAP_GREEN],
    }))
}
