//! The indicators, tags and texts of any object as a MISP event.
//!
//! MISP servers store a copy and may send it back. For them, each element's UUID ends in bytes derived from the event's UUID, so
//! every hub can recognise a copy, even without the source object or the tags. The rest of an attribute's UUID is derived from
//! its type and value, because MISP drops attributes that repeat a value within an event.

use std::collections::{BTreeMap, HashMap, HashSet};

use cresset_protocol::ids::{ObjectUuid, ObjectVersion};
use cresset_protocol::object::attribute_tree::AttributeSeed;
use cresset_protocol::object::cti::{Attribute, PathStep, Unit, UnitKind};
use cresset_protocol::object::marking::Marking;
use cresset_protocol::object::schema::{FieldRoles, Schema, UnitRole};
use cresset_protocol::object::units::Units;
use cresset_protocol::object::view::VerifiedView;
use jiff::Timestamp;
use serde_json::Value;

use crate::formats::format::{Loss, RebuildError, new_intelligence_object, new_unit};
use crate::formats::indicator::{self, Indicator};
use crate::formats::misp::served::portable_uuid;
use crate::formats::misp::{MISP_MEDIA_TYPE, default_category};
use crate::formats::registry::Formats;
use crate::values::fields::texts;
use crate::values::labelling::{Label, escape_for_display, format_condition_tags};
use crate::values::timestamps::in_seconds;
use crate::values::uuids::{derive_name_based_uuid, uuid_from_digest};

/// Maximum number of types named in a loss report.
const TYPES_MAX: usize = 64;

/// An object of another format, to be served as a MISP event.
#[derive(Clone, Debug)]
pub struct MispEvent {
    /// A view with the source's UUID and unit markings. It was never published, so it carries no proof.
    pub view: VerifiedView,
    /// What the conversion dropped. The event also lists this in an event report.
    pub losses: Vec<Loss>,
}

/// Converts the view of an object that is not a MISP event; `None` if it shows no indicator.
///
/// # Errors
/// Fails for an unknown format, or too many values for one event.
pub fn to_misp(formats: &Formats, view: &VerifiedView) -> Result<Option<MispEvent>, RebuildError> {
    convert_to_event(formats, view, ConversionTarget::Reading)
}

/// Like [`to_misp`], for storage on a MISP server: removes duplicate values, adds texts and conditions of use, and assigns UUIDs
/// that [`is_converted_copy`] recognises.
pub fn to_misp_for_server(formats: &Formats, view: &VerifiedView) -> Result<Option<MispEvent>, RebuildError> {
    convert_to_event(formats, view, ConversionTarget::Server)
}

fn convert_to_event(
    formats: &Formats,
    view: &VerifiedView,
    target: ConversionTarget,
) -> Result<Option<MispEvent>, RebuildError> {
    let Some(EventUnits { mut units, losses }) = EventUnits::from_view(formats, view, target)? else {
        return Ok(None);
    };

    let share = view.share();
    let format = formats.get(&view.share().media_type)?.name();
    let uuid = match target {
        ConversionTarget::Reading => derive_name_based_uuid(&share.uuid, "losses"),
        ConversionTarget::Server => derive_element_uuid(&share.uuid, "losses"),
    };

    let lines: String = losses.iter().map(|loss| format!("\n* {}", loss.what)).collect();
    let content = format!("Converted from the format `{format}`. Not carried over:\n{lines}");
    units.push(build_event_report(view, uuid, "Loss report".to_owned(), content, &strictest_marking(view.units())));
    Ok(Some(MispEvent { view: build_event_view(view, units)?, losses }))
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ConversionTarget {
    /// The event is served to API readers. Attributes keep the UUIDs of their source units.
    Reading,
    /// See [`to_misp_for_server`].
    Server,
}

impl ConversionTarget {
    /// The UUID that an indicator gets as an attribute of `event`.
    fn choose_attribute_uuid(self, event: &ObjectUuid, indicator: &Indicator) -> ObjectUuid {
        match self {
            Self::Reading => indicator.uuid,
            Self::Server => derive_element_uuid(event, &format!("{} {}", indicator.type_name, indicator.value)),
        }
    }

    /// The tags that state a marking's conditions of use. Only a server's copy gets them.
    fn condition_tags_if_server(self, marking: &Marking) -> Vec<String> {
        match self {
            Self::Reading => Vec::new(),
            Self::Server => format_condition_tags(marking),
        }
    }
}

pub(super) struct EventUnits {
    pub(super) units: Units,
    pub(super) losses: Vec<Loss>,
}

impl EventUnits {
    /// Converts the indicators of a document in another format, such as STIX, to a MISP event, and lists what is
    /// lost on the way. `view` is the visible part of the document. It and the result consist of units, small parts
    /// that each carry their own handling rules (a marking). Returns `None` if the view has no indicator.
    pub(super) fn from_view(
        formats: &Formats,
        view: &VerifiedView,
        target: ConversionTarget,
    ) -> Result<Option<Self>, RebuildError> {
        let format = formats.get(&view.share().media_type)?;
        let schema = format.schema();

        // The container is the unit with the document's title and other general fields.
        let Some(container) = view.units().of_kind(UnitKind::Container).next() else { return Ok(None) };
        let is_for_server = target == ConversionTarget::Server;

        // The event starts with its header, and has the marking of the source as a whole.
        let mut builder = EventBuilder {
            schema,
            view,
            target,
            event_marking: &container.marking,
            units: build_header_units(schema, view, &container.marking, format.name()),
            tags: DescriptiveTags::from_view(schema, view),
            event_conditions: target.condition_tags_if_server(&container.marking),
            losses: LossCounter { has_texts: is_for_server, ..LossCounter::default() },
        };

        // Each distinct indicator becomes an attribute. Without any, there is nothing to convert.
        let attribute_count = builder.add_attributes();
        if attribute_count == 0 {
            return Ok(None);
        }

        // A MISP server also gets tags of its own, and the source's texts as event reports.
        let event = [key_step("Event")];
        builder
            .units
            .extend(builder.tags.of_object.iter().map(|(name, marking)| build_tag_unit(name, marking, &event)));
        if is_for_server {
            // Releases without `is_converted_copy` read this tag as invalid, and so hold the copy back.
            let origin = format!("cresset:converted-from=\"{}\"", format.name());
            let names = builder.event_conditions.iter().chain([&origin]);
            builder.units.extend(names.map(|name| build_tag_unit(name, &container.marking, &event)));
            builder.add_text_reports();
        }
        Ok(Some(Self { units: builder.units, losses: builder.losses.into_losses() }))
    }
}

/// Collects the units of the event that a view is converted to.
struct EventBuilder<'a> {
    schema: &'a dyn Schema,
    view: &'a VerifiedView,
    target: ConversionTarget,
    event_marking: &'a Marking,
    units: Units,
    tags: DescriptiveTags,
    /// The tags with the event's conditions of use, which its attributes do not repeat.
    event_conditions: Vec<String>,
    losses: LossCounter,
}

impl EventBuilder<'_> {
    /// Adds a MISP attribute for each distinct indicator in the source document, and returns their number. The
    /// source's other parts (units) are counted for the loss report, which tells the reader what the conversion
    /// left out.
    fn add_attributes(&mut self) -> usize {
        let view = self.view;
        let event_uuid = view.share().uuid;

        // Look ahead for the values that are marked for detection, since a duplicate may come before them.
        let mut detection_uuids = HashSet::new();
        if self.target == ConversionTarget::Server {
            let detected = indicator::indicators(self.schema, view).filter(|indicator| indicator.to_detect);
            detection_uuids
                .extend(detected.map(|indicator| self.target.choose_attribute_uuid(&event_uuid, &indicator)));
        }

        let mut added_uuids = HashSet::new();
        for source in view.units().iter() {
            let Some(mut indicator) = indicator::read_unit_indicator(self.schema, view, &source) else {
                self.losses.count_unit_losses(self.schema, &source);
                continue;
            };
            self.losses.has_expiry |= indicator.valid_until.is_some();

            // Where a value is both merely observed and marked for detection, a server gets only the latter.
            indicator.uuid = self.target.choose_attribute_uuid(&event_uuid, &indicator);
            if !indicator.to_detect && detection_uuids.contains(&indicator.uuid) {
                continue;
            }

            // Units without a UUID of their own may repeat a value.
            if added_uuids.insert(indicator.uuid) {
                self.add_attribute(indicator, &source);
            }
        }
        added_uuids.len()
    }

    /// Adds one attribute, with the tags of its source element and its own conditions of use.
    fn add_attribute(&mut self, mut indicator: Indicator, source: &Unit) {
        let path = event_member_path("Attribute", &indicator.uuid);
        let marking = indicator.marking.merge(self.event_marking);
        indicator.marking = marking.clone();
        self.units.push(build_attribute_unit(indicator, &path, self.target));

        self.units.extend(self.tags.find_for_unit(source).map(|(name, marking)| build_tag_unit(name, marking, &path)));

        let conditions = self.target.condition_tags_if_server(&marking);
        let own_conditions = conditions.iter().filter(|name| !self.event_conditions.contains(name));
        self.units.extend(own_conditions.map(|name| build_tag_unit(name, &marking, &path)));
    }

    /// Adds the object's descriptions and notes, as one event report for each marking, so that a stricter text does not
    /// restrict the others.
    fn add_text_reports(&mut self) {
        let mut by_marking = BTreeMap::<Marking, String>::new();
        let mut bytes = 0;
        for unit in self.view.units().iter().filter(|unit| may_have_report_text(self.schema, unit)) {
            let prose = texts(self.schema, &unit, FieldRoles::BODY | FieldRoles::COMMENT);
            for text in prose.filter(|text| !text.trim().is_empty()) {
                let section = format_section(self.schema, &unit, &text);
                if bytes + section.len() > TEXTS_BYTES_MAX {
                    self.losses.omitted_texts += 1;
                    continue;
                }

                bytes += section.len();
                by_marking.entry(unit.marking.merge(self.event_marking)).or_default().push_str(&section);
            }
        }
        for (number, (marking, content)) in by_marking.into_iter().enumerate() {
            // MISP has no tags on reports, so the name states the TLP.
            let name = format!("Texts ({})", marking.tlp.label());
            let uuid = derive_element_uuid(&self.view.share().uuid, &format!("texts {number}"));
            self.units.push(build_event_report(self.view, uuid, name, content, &marking));
        }
    }
}

fn build_event_report(
    source: &VerifiedView,
    uuid: ObjectUuid,
    name: String,
    content: String,
    marking: &Marking,
) -> Unit {
    let fields = [
        ("uuid", uuid.hyphenated().into()),
        ("name", name.into()),
        ("content", content.into()),
        ("timestamp", in_seconds(source.share().version.0).to_string().into()),
        ("deleted", false.into()),
    ];
    Unit {
        uuid: Some(uuid),
        ..build_unit(UnitKind::Other, "EventReport", marking, &event_member_path("EventReport", &uuid), fields)
    }
}

/// The view that a MISP event with these units would have.
pub(super) fn build_event_view(source: &VerifiedView, units: Units) -> Result<VerifiedView, RebuildError> {
    let share = source.share();
    let version = ObjectVersion(in_seconds(share.version.0));
    let marking = units.first().map_or_else(Marking::unlabelled, |container| container.marking.clone());
    let mut object = new_intelligence_object(MISP_MEDIA_TYPE, share.uuid, version, marking, units, &[]);
    object.native_digest = [0; 32];
    // A zero seed is safe here, because the salted commitment tree never leaves this process.
    VerifiedView::of_own(object, share.suite, AttributeSeed::new([0; 32])).map_err(|_| RebuildError::Overfull)
}

/// The strictest marking of the units. The share's marking is not used, because it also covers hidden units.
pub(super) fn strictest_marking(units: &Units) -> Marking {
    units.markings().cloned().reduce(|all, marking| all.merge(&marking)).unwrap_or_else(Marking::unlabelled)
}

/// The container, the title and the creator, each under the marking that it had.
fn build_header_units(schema: &dyn Schema, view: &VerifiedView, container: &Marking, format: &str) -> Units {
    let uuid = view.share().uuid;
    let event = [key_step("Event")];
    let fields = [("uuid", uuid.hyphenated().into()), ("analysis", "2".into())];
    let mut units =
        vec![Unit { uuid: Some(uuid), ..build_unit(UnitKind::Container, "event", container, &event, fields) }];

    let (title, marking) = find_header_text(schema, view, FieldRoles::TITLE)
        .unwrap_or_else(|| (format!("Indicators ({format})"), container.clone()));
    units.push(build_unit(UnitKind::Other, "info", &marking, &event, [("info", title.into())]));

    units.extend(build_creator_unit(schema, view));
    units.into()
}

/// Builds the event's `Orgc`, if the source names its creator. Its marking covers both the name and the UUID.
fn build_creator_unit(schema: &dyn Schema, view: &VerifiedView) -> Option<Unit> {
    let (name, mut marking) = find_header_text(schema, view, FieldRoles::CREATOR_NAME)?;
    let mut fields = vec![("name", Value::from(name))];

    if let Some((id, id_marking)) = find_header_text(schema, view, FieldRoles::CREATOR_ID)
        && ObjectUuid::parse_hyphenated(&id).is_ok()
    {
        marking = marking.merge(&id_marking);
        fields.push(("uuid", id.into()));
    }
    Some(build_unit(UnitKind::Other, "Orgc", &marking, &[key_step("Event"), key_step("Orgc")], fields))
}

/// Finds the first text with a role among the source's general fields, with the marking of its unit.
fn find_header_text(schema: &dyn Schema, view: &VerifiedView, role: FieldRoles) -> Option<(String, Marking)> {
    let mut candidates = view.units().of_kind(UnitKind::Container).chain(view.units().of_kind(UnitKind::Other));
    candidates.find_map(|unit| Some((texts(schema, &unit, role).next()?.into_owned(), unit.marking.clone())))
}

/// Converts an indicator to a MISP attribute. The result is a unit: the attribute's fields, placed at `path` in the
/// event's JSON, together with the indicator's handling rules. `target` says whether the event is for a client that
/// reads it or for a MISP server that stores it.
fn build_attribute_unit(indicator: Indicator, path: &[PathStep], target: ConversionTarget) -> Unit {
    let Indicator { uuid, type_name, value, marking, .. } = indicator;

    // Every attribute has these fields. `to_ids` tells detection systems to act on the value.
    let mut fields: Vec<(&str, Value)> = vec![
        ("uuid", uuid.hyphenated().into()),
        ("type", type_name.as_str().into()),
        ("category", default_category(&type_name).unwrap_or("Other").into()),
        ("value", value.into()),
        ("to_ids", indicator.to_detect.into()),
        ("timestamp", indicator.modified.to_string().into()),
    ];

    // Add the optional fields that are set. The expiry is for readers only, and is not sent to a MISP server.
    let valid_until = if target == ConversionTarget::Reading { indicator.valid_until } else { None };
    let optional_fields = [
        ("first_seen", indicator.first_seen.and_then(format_time)),
        ("last_seen", indicator.last_seen.and_then(format_time)),
        ("comment", indicator.comment),
        ("valid_until", valid_until.and_then(format_time)),
    ];
    fields.extend(optional_fields.into_iter().filter_map(|(name, text)| Some((name, text?.into()))));

    // MISP links events that share a value. Vendor and product names would link every advisory to every other.
    if target == ConversionTarget::Server && type_name == "text" {
        fields.push(("disable_correlation", true.into()));
    }

    Unit { uuid: Some(uuid), ..build_unit(UnitKind::Attribute, &type_name, &marking, path, fields) }
}

/// Formats POSIX seconds as RFC 3339, if they are in range.
fn format_time(seconds: u64) -> Option<String> {
    Some(Timestamp::from_second(seconds.try_into().ok()?).ok()?.to_string())
}

fn build_tag_unit(name: &str, marking: &Marking, owner: &[PathStep]) -> Unit {
    let place = [owner, &[key_step("Tag"), PathStep::Tag(name.into())]].concat();
    build_unit(UnitKind::Tag, "tag", marking, &place, [("name", name.into())])
}

fn build_unit<'k>(
    kind: UnitKind,
    type_name: &str,
    marking: &Marking,
    place: &[PathStep],
    fields: impl IntoIterator<Item = (&'k str, Value)>,
) -> Unit {
    let field = |(name, value): (&str, Value)| Attribute {
        path: [place, &[key_step(name)]].concat(),
        value: value.to_string(),
    };
    Unit { attributes: fields.into_iter().map(field).collect(), ..new_unit(kind, type_name, marking) }
}

fn event_member_path(list: &str, uuid: &ObjectUuid) -> [PathStep; 3] {
    [key_step("Event"), key_step(list), PathStep::Uuid(uuid.0)]
}

fn key_step(name: &str) -> PathStep {
    PathStep::Key(name.into())
}

#[derive(Default)]
struct LossCounter {
    by_type: BTreeMap<String, usize>,
    skipped_values: usize,
    has_expiry: bool,
    /// Whether descriptions and notes are carried over into the event.
    has_texts: bool,
    omitted_texts: usize,
}

impl LossCounter {
    fn count_unit_losses(&mut self, schema: &dyn Schema, unit: &Unit) {
        match unit.kind {
            UnitKind::Attribute => self.skipped_values += 1,
            UnitKind::Container | UnitKind::Tag => {}
            _ if texts(schema, unit, FieldRoles::TITLE | FieldRoles::CREATOR_NAME).next().is_some() => {}
            // A unit that is only a property of an element is not counted as a separate loss.
            UnitKind::Other if unit.uuid.is_none() || schema.unit_role(unit) == UnitRole::Derived => {}
            _ => {
                let is_named = self.by_type.len() < TYPES_MAX || self.by_type.contains_key(&unit.type_name);
                *self.by_type.entry(if is_named { unit.type_name.clone() } else { "other".into() }).or_default() += 1;
            }
        }
    }

    fn into_losses(self) -> Vec<Loss> {
        let elements =
            self.by_type.iter().map(|(type_name, count)| format!("`{}` ({count})", escape_for_display(type_name)));
        let elements = Vec::from_iter(elements).join(", ");
        let texts = if self.has_texts { "texts and " } else { "" };
        let rest = format!("everything but {texts}values, their times, comments and tags");
        let lines = [
            Some(if elements.is_empty() { rest } else { format!("{rest}, of {elements}") }),
            (self.omitted_texts > 0).then(|| format!("texts beyond the size limit ({})", self.omitted_texts)),
            (self.skipped_values > 0).then(|| format!("revoked or generalised values ({})", self.skipped_values)),
            self.has_expiry.then(|| "the expiry times of indicators".to_owned()),
        ];
        lines.into_iter().flatten().map(|what| Loss { what }).collect()
    }
}

/// Maximum number of tags that values inherit from their element.
const TAGS_MAX: usize = 32;

/// Descriptive tags. Handling tags are left out, because markings carry that information.
#[derive(Default)]
struct DescriptiveTags {
    of_object: BTreeMap<String, Marking>,
    /// Keyed by the path of the outermost list element that contains the tag.
    of_elements: HashMap<Vec<PathStep>, BTreeMap<String, Marking>>,
}

impl DescriptiveTags {
    fn from_view(schema: &dyn Schema, view: &VerifiedView) -> Self {
        let mut tags = Self::default();
        for unit in view.units().of_kind(UnitKind::Tag) {
            let is_of_object = texts(schema, &unit, FieldRoles::OBJECT_LABEL).next().is_some();
            let known = match outermost_element_path(&unit) {
                Some(element) if !is_of_object => tags.of_elements.entry(element.to_vec()).or_default(),
                _ => &mut tags.of_object,
            };
            for name in texts(schema, &unit, FieldRoles::LABEL).filter(|name| Label::from_tag(name) == Label::Other) {
                if is_of_object || known.len() < TAGS_MAX {
                    known.entry(name.into_owned()).or_insert_with(|| unit.marking.clone());
                }
            }
        }
        tags
    }

    fn find_for_unit(&self, unit: &Unit) -> impl Iterator<Item = (&String, &Marking)> + use<'_> {
        outermost_element_path(unit).and_then(|element| self.of_elements.get(element)).into_iter().flatten()
    }
}

fn outermost_element_path(unit: &Unit) -> Option<&[PathStep]> {
    let path = &unit.attributes.first()?.path;
    path.get(..=path.iter().position(|step| matches!(step, PathStep::Uuid(_) | PathStep::Ordinal(_)))?)
}

/// Maximum total size of an event's reports. MISP renders each report as one page.
const TEXTS_BYTES_MAX: usize = 1 << 20;

fn may_have_report_text(schema: &dyn Schema, unit: &Unit) -> bool {
    matches!(unit.kind, UnitKind::Object | UnitKind::Other) && schema.unit_role(unit) != UnitRole::Derived
}

/// Formats a text as a Markdown section, headed by the type and name of its unit.
fn format_section(schema: &dyn Schema, unit: &Unit, text: &str) -> String {
    let name = texts(schema, unit, FieldRoles::NAME).next().map(|name| format!(": {}", escape_for_display(&name)));
    format!("## {}{}\n\n{text}\n\n", escape_for_display(&unit.type_name), name.unwrap_or_default())
}

/// Whether a conversion generated this element of the event.
pub fn is_converted_element(event: &ObjectUuid, element: &ObjectUuid) -> bool {
    element.0.ends_with(&derive_uuid_suffix(event))
}

/// Whether a MISP document is a server's copy of an object of another format. Publishing it would share that object a second time.
pub fn is_converted_copy(event: &ObjectUuid, document: &[u8]) -> bool {
    let digits = data_encoding::HEXLOWER.encode(&derive_uuid_suffix(event));
    String::from_utf8_lossy(document).contains(&format!("-{digits}\""))
}

/// Derives an element's UUID. It can confirm a guess of `name`, so only readers who may see `name` may get it.
fn derive_element_uuid(event: &ObjectUuid, name: &str) -> ObjectUuid {
    let mut bytes = derive_name_based_uuid(event, name).0;
    bytes.iter_mut().rev().zip(derive_uuid_suffix(event).iter().rev()).for_each(|(byte, own)| *byte = *own);
    uuid_from_digest(&bytes)
}

/// The last six bytes of every element's UUID in a converted event. MISP servers store them, so they must never change.
fn derive_uuid_suffix(event: &ObjectUuid) -> [u8; 6] {
    derive_name_based_uuid(&portable_uuid(event), "converted event").0.last_chunk().copied().unwrap_or_default()
}
