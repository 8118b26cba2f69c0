//! MISP events, objects and attributes as STIX 2.1, in the forms that MISP's own converter gives them.
//!
//! | MISP | STIX |
//! |---|---|
//! | event | report that refers to everything in it |
//! | object | grouping of its attributes |
//! | attribute for detection | indicator; rules for YARA, Sigma, Snort and Suricata as they are |
//! | other attribute that names something observable | observed data with the observable |
//! | any other | `x-misp-attribute` |
//!
//! Each object gets its unit's marking. A reference to a stricter object gets that object's marking, so that anyone who forwards
//! the report can see what to remove.

mod element;
#[cfg(test)]
mod tests;

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::io::{self, Write};

use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::marking::Marking;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use uuid::Uuid;

use self::element::{
    CyberObservable, References, derive_element_uuid, field_as_text, format_stix_id, format_stix_time,
    non_local_descriptive_tags, read_marking_refs, read_time_field,
};
use super::marking_definitions::{TlpVersion, merge_marking_refs, write_labels};
use crate::formats::indicator::RULE_TYPES;
use crate::formats::misp::served::{Fields, Organisation, ServedEvent, is_true, members, to_fields, uuid_of};
use crate::values::observable::plain_value;

/// The STIX objects converted from the search results in one event.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ConvertedResults {
    /// The objects of each result, at least one per result.
    pub results: Vec<Vec<Value>>,
    /// Creator and marking definitions: results out of other events may refer to them, too.
    pub shared: Vec<Value>,
}

/// Converts an event portion by portion, so that only the ids of its objects stay in memory. A note lists whatever STIX
/// cannot express.
#[derive(Debug, Default)]
pub struct EventConverter {
    references: References,
    /// It may begin with losses that occurred before this conversion.
    pub(crate) losses: BTreeSet<String>,
    shared: Vec<Value>,
}

impl EventConverter {
    /// Converts the attributes and objects of the next portion.
    pub fn add(&mut self, portion: &ServedEvent) -> Vec<Value> {
        let mut writer = StixObjectWriter::new(portion);
        members(portion.fields(), "Attribute").for_each(|attribute| writer.write_attribute(attribute));
        portion.objects().for_each(|object| writer.write_grouping(object));
        writer.record_unconvertible_fields(portion.fields());
        let own = writer.add_marking_definitions(portion.container_marking());
        self.references.add(&writer.objects, &own);
        self.losses.append(&mut writer.losses);
        self.add_shared_objects(writer.shared);
        writer.objects
    }

    /// Returns the report as one result, with the shared objects. `event` can be any portion.
    pub fn finish(mut self, event: &ServedEvent) -> ConvertedResults {
        let mut writer = StixObjectWriter::new(event);
        writer.losses.append(&mut self.losses);
        writer.write_report(std::mem::take(&mut self.references));
        self.add_shared_objects(writer.shared);
        ConvertedResults { results: vec![writer.objects], shared: self.shared }
    }

    fn add_shared_objects(&mut self, objects: Vec<Value>) {
        let known: HashSet<String> = self.shared.iter().map(Value::to_string).collect();
        self.shared.extend(objects.into_iter().filter(|object| !known.contains(&object.to_string())));
    }
}

/// Converts MISP objects with their attributes, one result per object.
pub fn convert_objects<'f>(event: &ServedEvent, objects: impl Iterator<Item = &'f Fields>) -> ConvertedResults {
    StixObjectWriter::new(event).convert_each_element(objects, StixObjectWriter::write_grouping)
}

/// Converts attributes, one result per attribute.
pub fn convert_attributes<'f>(event: &ServedEvent, attributes: impl Iterator<Item = &'f Fields>) -> ConvertedResults {
    StixObjectWriter::new(event).convert_each_element(attributes, StixObjectWriter::write_attribute)
}

struct StixObjectWriter<'e> {
    event: &'e ServedEvent,
    /// The STIX id of the creator.
    creator: String,
    objects: Vec<Value>,
    shared: Vec<Value>,
    /// Caches the definition ids of each marking.
    definitions: BTreeMap<Marking, Vec<String>>,
    losses: BTreeSet<String>,
}

impl<'e> StixObjectWriter<'e> {
    fn new(event: &'e ServedEvent) -> Self {
        let mut writer = Self {
            event,
            creator: String::new(),
            objects: Vec::new(),
            shared: Vec::new(),
            definitions: BTreeMap::new(),
            losses: BTreeSet::new(),
        };

        let creator = event.fields().get("Orgc").and_then(Value::as_object);
        let name = creator.map_or_default(|creator| field_as_text(creator, "name"));
        let mut identity = build_identity(&creator.and_then(uuid_of).unwrap_or(*event.uuid()), &name);
        // The creator's name is as confidential as the event.
        identity.insert("object_marking_refs".into(), writer.add_marking_definitions(event.container_marking()).into());
        writer.creator = field_as_text(&identity, "id");
        writer.shared.push(identity.into());
        writer
    }

    fn convert_each_element<'f>(
        mut self,
        elements: impl Iterator<Item = &'f Fields>,
        write: impl Fn(&mut Self, &Fields),
    ) -> ConvertedResults {
        let result = |element| {
            write(&mut self, element);
            std::mem::take(&mut self.objects)
        };
        ConvertedResults { results: elements.map(result).collect(), shared: self.shared }
    }

    fn write_report(&mut self, references: References) {
        let event = self.event;
        let mut report = self.build_common_properties("report", event.fields(), event.container_marking(), &[]);
        report.insert("name".into(), field_as_text(event.fields(), "info").into());
        report.insert(
            "published".into(),
            format_stix_time(read_time_field(event.fields(), "publish_timestamp").unwrap_or_default()),
        );
        references.write_references_or_creator(&mut report, &self.creator);
        let id = field_as_text(&report, "id");
        self.objects.push(report.into());
        self.write_loss_note(&id);
    }

    fn write_grouping(&mut self, element: &Fields) {
        let first_member = self.objects.len();
        members(element, "Attribute").for_each(|attribute| self.write_attribute(attribute));

        let label_keys = ["name", "meta-category"];
        let mut grouping =
            self.build_common_properties("grouping", element, self.event.marking_of(element), &label_keys);
        grouping.insert("name".into(), field_as_text(element, "name").into());
        grouping.insert("context".into(), "unspecified".into());

        let mut references = References::default();
        let own = self.add_marking_definitions(self.event.marking_of(element));
        references.add(self.objects.get(first_member..).unwrap_or_default(), &own);
        references.write_references_or_creator(&mut grouping, &self.creator);
        self.objects.push(grouping.into());
        self.record_unconvertible_fields(element);
    }

    fn write_attribute(&mut self, attribute: &Fields) {
        let type_name = field_as_text(attribute, "type");
        let value = field_as_text(attribute, "value");
        let observed =
            CyberObservable::from_attribute(&type_name, plain_value(&type_name, &value).as_ref().unwrap_or(&value));
        let pattern = match type_name.as_str() {
            rule if RULE_TYPES.contains(&rule) => Some((rule, value)),
            _ => observed.as_ref().map(|observed| ("stix", observed.to_pattern())),
        };

        let detection_pattern = if is_true(attribute.get("to_ids")) { pattern } else { None };
        match (detection_pattern, observed.and_then(CyberObservable::into_object)) {
            (Some((language, pattern)), _) => self.write_indicator(attribute, language, pattern),
            (None, Some(observable)) => self.write_observed_data(attribute, observable),
            (None, None) => self.write_custom_attribute(attribute),
        }
        self.record_unconvertible_fields(attribute);
    }

    fn write_indicator(&mut self, attribute: &Fields, language: &str, pattern: String) {
        let mut indicator = self.build_attribute_properties("indicator", attribute);
        let valid_from = read_first_seen_or_timestamp(attribute);
        // A detection rule's text is not suitable as a name.
        let value = field_as_text(attribute, "value");
        let plain = || plain_value(&field_as_text(attribute, "type"), &value).unwrap_or_else(|| value.clone());
        let name = if language == "stix" { plain() } else { format!("{language} rule") };
        indicator.extend(to_fields([
            ("name", name.into()),
            ("pattern", pattern.into()),
            ("pattern_type", language.into()),
            ("valid_from", format_stix_time(valid_from)),
        ]));
        self.objects.push(indicator.into());
    }

    fn write_observed_data(&mut self, attribute: &Fields, mut observable: Fields) {
        let mut observation = self.build_attribute_properties("observed-data", attribute);

        // Each attribute gets its own observable, because two can have the same value under different markings.
        let own = derive_element_uuid(&uuid_of(attribute).unwrap_or(*self.event.uuid()));
        let id = format!("{}--{own}", field_as_text(&observable, "type"));
        observable.extend(to_fields([
            ("spec_version", SPEC_VERSION.into()),
            ("id", id.as_str().into()),
            ("object_marking_refs", observation.get("object_marking_refs").cloned().unwrap_or_default()),
        ]));

        let first = read_first_seen_or_timestamp(attribute);
        let last = read_time_field(attribute, "last_seen").unwrap_or(first).max(first);
        observation.extend(to_fields([
            ("first_observed", format_stix_time(first)),
            ("last_observed", format_stix_time(last)),
            ("number_observed", 1.into()),
            ("object_refs", json!([id])),
        ]));
        self.objects.extend([observation.into(), observable.into()]);
    }

    /// Writes an `x-misp-attribute`, which MISP's converter understands and other consumers ignore.
    fn write_custom_attribute(&mut self, attribute: &Fields) {
        let mut other = self.build_attribute_properties("x-misp-attribute", attribute);
        if let Some(comment) = other.remove("description") {
            other.insert("x_misp_comment".into(), comment);
        }
        let parts =
            ["type", "category", "value"].map(|key| (format!("x_misp_{key}"), field_as_text(attribute, key).into()));
        other.extend(parts);
        self.objects.push(other.into());
    }

    fn build_attribute_properties(&mut self, type_name: &str, attribute: &Fields) -> Fields {
        let marking = self.event.marking_of(attribute);
        self.build_common_properties(type_name, attribute, marking, &["type", "category", "object_relation"])
    }

    /// The common properties of the STIX object for an element. The fields named in `label_keys` become labels.
    fn build_common_properties(
        &mut self,
        type_name: &str,
        element: &Fields,
        marking: &Marking,
        label_keys: &[&str],
    ) -> Fields {
        let modified = format_stix_time(read_time_field(element, "timestamp").unwrap_or_default());
        let mut properties = to_fields([
            ("type", type_name.into()),
            ("spec_version", SPEC_VERSION.into()),
            ("id", format_stix_id(type_name, &uuid_of(element).unwrap_or(*self.event.uuid())).into()),
            ("created_by_ref", self.creator.as_str().into()),
            ("created", modified.clone()),
            ("modified", modified),
            ("object_marking_refs", self.add_marking_definitions(marking).into()),
        ]);

        // Add `labels`, `description` and `revoked`, where the MISP element has something to put there.
        let stated =
            label_keys.iter().map(|key| (key, field_as_text(element, key))).filter(|(_, value)| !value.is_empty());
        let stated = stated.map(|(key, value)| format!("misp:{key}=\"{value}\""));
        let labels = Vec::from_iter(stated.chain(non_local_descriptive_tags(element)));
        if !labels.is_empty() {
            properties.insert("labels".into(), labels.into());
        }

        let comment = field_as_text(element, "comment");
        if !comment.is_empty() {
            properties.insert("description".into(), comment.into());
        }
        if is_true(element.get("deleted")) {
            properties.insert("revoked".into(), true.into());
        }
        properties
    }

    /// Returns the definition ids for a marking, and adds the definitions to the bundle.
    fn add_marking_definitions(&mut self, marking: &Marking) -> Vec<String> {
        if let Some(known) = self.definitions.get(marking) {
            return known.clone();
        }
        let written = write_labels(marking, TlpVersion::Two);
        self.losses.extend(written.losses.into_iter().map(|loss| loss.what));
        self.shared.extend(written.labels.definitions);
        self.definitions.insert(marking.clone(), written.labels.object_marking_refs.clone());
        written.labels.object_marking_refs
    }
}

fn read_first_seen_or_timestamp(attribute: &Fields) -> jiff::Timestamp {
    read_time_field(attribute, "first_seen").or_else(|| read_time_field(attribute, "timestamp")).unwrap_or_default()
}

/// The MISP keys that have no STIX equivalent here, with their descriptions.
const WITHOUT_PLACE: [(&str, &str); 9] = [
    ("EventReport", "event reports"),
    ("Galaxy", "galaxy clusters (only their tags are kept)"),
    ("ObjectReference", "references between objects"),
    ("ShadowAttribute", "proposals"),
    ("Note", "notes"),
    ("Opinion", "opinions"),
    ("Relationship", "relationships"),
    ("CryptographicKey", "signatures"),
    ("data", "attachments"),
];

impl StixObjectWriter<'_> {
    fn record_unconvertible_fields(&mut self, element: &Fields) {
        let is_there = |key: &str| match element.get(key) {
            Some(Value::Array(members)) => !members.is_empty(),
            Some(Value::String(text)) => !text.is_empty(),
            _ => false,
        };
        let lost = WITHOUT_PLACE.into_iter().filter(|(key, _)| is_there(key));
        self.losses.extend(lost.map(|(_, words)| words.to_owned()));
    }

    /// Adds a note that lists the losses. It can mention any part of the event, so it gets the strictest marking.
    fn write_loss_note(&mut self, report: &str) {
        if self.losses.is_empty() {
            return;
        }

        let marking = self.add_marking_definitions(&self.event.merge_element_markings());
        let lost: Vec<&str> = self.losses.iter().map(String::as_str).collect();
        let changed = self.objects.last().and_then(|report| report.get("modified")).cloned().unwrap_or_default();

        let note = to_fields([
            ("type", "note".into()),
            ("spec_version", SPEC_VERSION.into()),
            ("id", report.replacen("report", "note", 1).into()),
            ("created_by_ref", self.creator.as_str().into()),
            ("created", changed.clone()),
            ("modified", changed),
            ("object_marking_refs", marking.into()),
            ("abstract", "Parts of the MISP event that this STIX bundle omits".into()),
            ("content", format!("STIX cannot express: {}.", lost.join("; ")).into()),
            ("object_refs", json!([report])),
        ]);
        self.objects.push(note.into());
    }
}

/// The start of a bundle. Append the comma-separated objects, then call [`BundleWriter::finish`].
pub const BUNDLE_BEGINNING: &str = "{\"type\":\"bundle\",\"objects\":[";

const SPEC_VERSION: &str = "2.1";

/// The deduplicated objects that several results in a bundle refer to.
#[derive(Clone, Debug, Default)]
pub struct SharedStixObjects {
    by_id: BTreeMap<String, Value>,
    len: usize,
}

impl SharedStixObjects {
    /// Adds an object. If it was already added with another marking, both markings apply.
    pub fn add(&mut self, object: Value) {
        let Some(fields) = object.as_object() else { return };
        match self.by_id.entry(field_as_text(fields, "id")) {
            Entry::Vacant(place) => {
                self.len += object.to_string().len();
                place.insert(object);
            }
            Entry::Occupied(mut known) => {
                let Some(known) = known.get_mut().as_object_mut() else { return };
                let all = merge_marking_refs(read_marking_refs(known).chain(read_marking_refs(fields)));
                if !all.is_empty() {
                    known.insert("object_marking_refs".into(), all.into());
                }
            }
        }
    }

    /// The approximate size of the objects in the bundle, in bytes.
    pub fn len(&self) -> usize {
        self.len
    }

    /// Whether no object was added.
    pub fn is_empty(&self) -> bool {
        self.by_id.is_empty()
    }
}

/// Streams a bundle of any size. Write [`BUNDLE_BEGINNING`] and the results to it, then call [`Self::finish`].
#[derive(Debug)]
pub struct BundleWriter<W> {
    out: W,
    digest: Sha256,
    len: usize,
}

impl<W: Write> BundleWriter<W> {
    /// Wraps `out` without writing anything.
    pub fn new(out: W) -> Self {
        Self { out, digest: Sha256::new(), len: 0 }
    }

    /// Writes the shared objects and closes the bundle. The server's identity is always included, as STIX forbids empty lists.
    pub fn finish(mut self, mut shared: SharedStixObjects, server: &Organisation) -> io::Result<()> {
        // The server's identity needs no marking, because the caller already knows it.
        let server = build_identity(&server.uuid, &server.name);
        shared.by_id.insert(field_as_text(&server, "id"), server.into());
        let objects = shared.by_id.values().map(Value::to_string).collect::<Vec<_>>().join(",");
        // Identical responses get the same id.
        let id = Uuid::new_v5(&BUNDLES, &self.digest.chain_update(&objects).finalize());
        let separator = if self.len > BUNDLE_BEGINNING.len() { "," } else { "" };
        self.out.write_all(format!("{separator}{objects}],\"id\":\"bundle--{id}\"}}").as_bytes())
    }
}

impl<W: Write> Write for BundleWriter<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.out.write(bytes)?;
        self.digest.update(bytes.get(..written).unwrap_or(bytes));
        self.len += written;
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}

/// Namespace of the ids of bundles: UUIDv5 of `cresset/stix-bundle` in the namespace for URLs.
const BUNDLES: Uuid = Uuid::from_u128(0xa149_5a2a_622f_5451_a16f_a4fb_04fc_c2b5);

/// The STIX identity of an organisation. Its dates are fixed, so that every hub produces the same object.
fn build_identity(uuid: &ObjectUuid, name: &str) -> Fields {
    const CREATED: &str = "2026-01-01T00:00:00.000Z";
    to_fields([
        ("type", "identity".into()),
        ("spec_version", SPEC_VERSION.into()),
        ("id", format_stix_id("identity", uuid).into()),
        ("created", CREATED.into()),
        ("modified", CREATED.into()),
        ("name", name.into()),
        ("identity_class", "organization".into()),
    ])
}
