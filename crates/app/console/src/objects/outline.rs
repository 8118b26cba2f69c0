//! A format-independent view of an object: its name, its summary and its units (the separately labelled parts).

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use cresset_analysis::find_schema;
use cresset_gateway::{GatewayContext, HubInfo};
use cresset_hub::access::{AuthorisedView, ObjectHandle, ReadGrant, Reader};
use cresset_hub::catalog::extract_short_title;
use cresset_hub::text::{escape_untrusted, title_with_exercise_marker};
use cresset_interop::fields::{is_converter_tag, text};
use cresset_interop::json::keys;
use cresset_interop::observable::values_in;
use cresset_interop::passage::PassageKind;
use cresset_interop::topic::{Topic, TopicKind, topic_passages};
use cresset_policy::render::kind_name;
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::cti::{Attribute, Unit, UnitKind};
use cresset_protocol::object::marking::{IdentifierRole, Marking, Pap, Tlp};
use cresset_protocol::object::schema::{FieldRoles, Schema, ValueKind};
use cresset_protocol::object::units::Units;
use cresset_provenance::StoreError;
use cresset_ui::text::{format_utc_date_time, look_up_country_name};

const DESCRIPTIONS_MAX: usize = 6;
/// Maximum length of the part of a text that is shown before it is expanded.
const LEAD_CHARS_MAX: usize = 900;
const TEXT_CHARS_MAX: usize = 20_000;
/// Number of names of one kind that are shown before the list is expanded.
const NAMES_SHOWN: usize = 12;
const NAMES_MAX: usize = 200;
/// Longer tags appear only in the full unit list.
const TAG_BYTES_MAX: usize = 512;
/// Where to look for descriptions, as `(unit type, field)`, most general first.
const DESCRIBING: [(&str, &str); 11] = [
    ("EventReport", "content"),
    ("file", "text"),
    ("report", "description"),
    ("grouping", "description"),
    ("incident", "description"),
    ("campaign", "description"),
    ("intrusion-set", "description"),
    ("threat-actor", "description"),
    ("note", "content"),
    ("Note", "note"),
    ("malware", "description"),
];

pub(super) struct ObjectPageOutline {
    pub(super) descriptions: Vec<CollapsibleText>,
    /// Topics by kind, then tags.
    pub(super) names: Vec<TopicNameList>,
    /// The positions of the units (separately labelled parts of the object) that the page lists.
    pub(super) listed: Vec<usize>,
}

/// Untrusted free text, prepared for display.
pub(super) struct CollapsibleText {
    pub(super) heading: String,
    pub(super) lead: String,
    /// The text after `lead`, initially collapsed.
    pub(super) rest: String,
    pub(super) is_cut: bool,
    /// Set if the text's TLP differs from the object's.
    pub(super) tlp: Option<Tlp>,
}

pub(super) struct TopicNameList {
    /// `None` for tags.
    pub(super) kind: Option<TopicKind>,
    pub(super) shown: Vec<String>,
    pub(super) folded: Vec<String>,
    pub(super) omitted: usize,
}

impl ObjectPageOutline {
    /// Collects an object's descriptions, topics and tags in one pass over its units.
    ///
    /// `is_listed` selects the units that get a row on the page.
    pub(super) fn new(schema: &dyn Schema, units: &Units, is_listed: impl Fn(&Unit) -> bool) -> Self {
        let mut names = NameCollector::default();
        let mut listed = Vec::new();
        // Keyed by rank and position, so that the least general description is the one that is dropped.
        let mut descriptions = BTreeMap::new();
        let mut first_tlp = None;

        for (position, unit) in units.iter().enumerate() {
            // The first unit's TLP stands for the whole object.
            let object_tlp = *first_tlp.get_or_insert(unit.marking.tlp);
            if schema.is_deleted(&unit) && unit.kind != UnitKind::Container {
                continue;
            }

            if is_listed(&unit) {
                listed.push(position);
            }
            names.add_unit(schema, &unit);
            if let Some((rank, prose)) = find_description(&unit) {
                let tlp = Some(unit.marking.tlp).filter(|tlp| *tlp != object_tlp);
                descriptions.insert((rank, position), CollapsibleText { tlp, ..prose });
            }
            if descriptions.len() > DESCRIPTIONS_MAX {
                descriptions.pop_last();
            }
        }

        Self { descriptions: descriptions.into_values().collect(), names: names.into_lists(), listed }
    }

    pub(super) fn memory_bytes(&self) -> usize {
        let names = self.names.iter().flat_map(|names| names.shown.iter().chain(&names.folded));
        let names: usize = names.map(|name| size_of::<String>() + name.len()).sum();
        names
            + size_of_val(self.listed.as_slice())
            + self.descriptions.iter().map(CollapsibleText::memory_bytes).sum::<usize>()
    }
}

/// The distinct topics of an object, and those of its tags that name no topic.
#[derive(Default)]
struct NameCollector {
    topics: BTreeSet<Topic>,
    tags: BTreeSet<String>,
}

impl NameCollector {
    fn add_unit(&mut self, schema: &dyn Schema, unit: &Unit) {
        for passage in topic_passages(schema, unit) {
            let topics = Topic::all_in(&passage);
            if passage.place == PassageKind::Tag && topics.is_empty() && should_display_tag(&passage.text) {
                self.tags.insert(passage.text.into_owned());
            }
            for topic in topics {
                // Prefer the longest spelling, which for a technique includes its name.
                if self.topics.get(&topic).is_none_or(|known| known.name.len() < topic.name.len()) {
                    self.topics.replace(topic);
                }
            }
        }
    }

    /// Returns one list for each kind of topic that occurs, and then the tags.
    fn into_lists(self) -> Vec<TopicNameList> {
        let mut lists = Vec::new();
        for kind in TopicKind::ALL {
            let topics = self.topics.iter().filter(|topic| topic.kind == kind);
            lists.push(TopicNameList::new(Some(kind), topics.map(|topic| topic.name.clone())));
        }
        lists.push(TopicNameList::new(None, self.tags.into_iter()));
        lists.retain(|list| !list.shown.is_empty());
        lists
    }
}

/// Returns the text of a unit's field. Skips STIX external references, whose fields do not describe the unit.
pub(super) fn read_field_text(unit: &Unit, key: &str) -> Option<String> {
    let mut fields = unit.attributes.iter().filter(|field| field.coarser_of().is_none());
    let found = fields.find(|field| {
        let mut path = keys(field).rev();
        path.next() == Some(key) && path.next() != Some("external_references")
    });
    text(found?).filter(|text| !text.trim().is_empty()).map(String::from)
}

/// Whether the page lists this tag. TLP tags are left out: the page shows the effective TLP, which may be stricter than a tag.
fn should_display_tag(tag: &str) -> bool {
    tag.len() <= TAG_BYTES_MAX
        && !is_converter_tag(tag)
        && !tag.trim_start().get(..4).is_some_and(|start| start.eq_ignore_ascii_case("tlp:"))
}

/// Returns the unit's description and its rank in [`DESCRIBING`].
fn find_description(unit: &Unit) -> Option<(usize, CollapsibleText)> {
    let (rank, (_, key)) = DESCRIBING.into_iter().enumerate().find(|(_, (name, _))| unit.type_name == *name)?;
    let body = read_field_text(unit, key)?;
    Some((rank, CollapsibleText::new(&read_field_text(unit, "name").unwrap_or_default(), &body)))
}

impl CollapsibleText {
    pub(super) fn new(heading: &str, text: &str) -> Self {
        let (truncated, is_cut) = truncate_and_escape_text(text.trim(), TEXT_CHARS_MAX);
        let end = match truncated.char_indices().nth(LEAD_CHARS_MAX) {
            Some((at, _)) => truncated.get(..at).and_then(|lead| lead.rfind('\n').or(lead.rfind(' '))).unwrap_or(at),
            None => truncated.len(),
        };
        let (lead, rest) = truncated.split_at(end);
        let heading = shorten_to_line(heading, LEAD_CHARS_MAX);
        Self { heading, lead: lead.trim_end().to_owned(), rest: rest.trim_start().to_owned(), is_cut, tlp: None }
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.heading.len() + self.lead.len() + self.rest.len()
    }
}

/// Truncates a text, keeping line breaks and indentation. Also returns whether anything was cut.
pub(super) fn truncate_and_escape_text(text: &str, chars_max: usize) -> (String, bool) {
    let truncated: String = text.chars().take(chars_max).collect();
    let lines: Vec<String> = truncated.lines().map(|line| escape_untrusted(&line.replace('\t', "    "))).collect();
    (lines.join("\n"), truncated.len() < text.len())
}

pub(super) fn shorten_to_line(text: &str, chars_max: usize) -> String {
    let (truncated, is_cut) = truncate_and_escape_text(text.trim(), chars_max);
    truncated.replace('\n', " ") + if is_cut { "…" } else { "" }
}

impl TopicNameList {
    fn new(kind: Option<TopicKind>, mut all: impl Iterator<Item = String>) -> Self {
        let shown = all.by_ref().take(NAMES_SHOWN).collect();
        let folded = all.by_ref().take(NAMES_MAX - NAMES_SHOWN).collect();
        Self { kind, shown, folded, omitted: all.count() }
    }

    pub(super) fn heading(&self) -> &'static str {
        self.kind.map_or("Tags", TopicKind::heading)
    }
}

pub(crate) const UNITS_PER_PAGE: usize = 100;
/// Longer texts are collapsed.
const LINE_CHARS_MAX: usize = 240;
/// Longer values, such as rules, are collapsed.
const VALUE_BYTES_MAX: usize = 2_000;
/// Longer units are truncated, with a note on the page.
const UNIT_CHARS_MAX: usize = 20_000;
/// The title of an object that has none, or whose title policy hides.
const UNTITLED: &str = "Untitled";

/// A table row, rendered by `objects/unit.html`.
pub(crate) struct UnitRow {
    pub(crate) position: usize,
    pub(crate) uuid: Option<ObjectUuid>,
    /// The unit's type name, or its kind if it has none.
    pub(crate) label: String,
    /// The indicator, not defanged yet.
    pub(crate) value: Option<String>,
    /// Titles, names and prose.
    pub(crate) texts: Vec<String>,
    /// Comments, and fields that have no role in the format's schema.
    pub(crate) remarks: Vec<String>,
    /// Texts too long for one line, initially collapsed.
    pub(crate) folded: Vec<String>,
    pub(crate) is_cut: bool,
    pub(crate) tlp: Tlp,
    pub(crate) role: Option<IdentifierRole>,
    /// Handling restrictions in addition to the TLP and to the whole object's marking.
    pub(crate) limits: Vec<String>,
}

pub(crate) fn build_rows_in_range(
    context: &GatewayContext,
    object: &AuthorisedView,
    range: Range<usize>,
) -> Vec<UnitRow> {
    build_unit_rows_at_positions(
        context,
        object,
        &Vec::from_iter(range.start..range.end.min(object.view().units().len())),
    )
}

/// Builds rows for the units at `positions`, which must be in ascending order.
pub(super) fn build_unit_rows_at_positions(
    context: &GatewayContext,
    object: &AuthorisedView,
    positions: &[usize],
) -> Vec<UnitRow> {
    let schema = find_schema(context, object);
    let units = object.view().units();
    let general = describe_object_restrictions(context, object);
    let row = |position: usize, unit: &Unit| {
        let mut limits = describe_handling_restrictions(context, &unit.marking);
        limits.retain(|limit| !general.contains(limit));
        UnitRow { limits, ..UnitRow::new(schema, position, unit) }
    };
    positions.iter().zip(units.at(positions.iter().copied())).map(|(position, unit)| row(*position, &unit)).collect()
}

pub(crate) fn format_heading(context: &GatewayContext, object: &AuthorisedView) -> String {
    let title = extract_short_title(find_schema(context, object), object.view().units());
    title_with_exercise_marker(if title.is_empty() { UNTITLED } else { &title }, object.grant().shows_exercise())
}

/// The whole object's handling restrictions other than TLP.
pub(crate) fn describe_object_restrictions(context: &GatewayContext, object: &AuthorisedView) -> Vec<String> {
    let container = object.view().units().of_kind(UnitKind::Container).next();
    container.map_or_default(|unit| describe_handling_restrictions(context, &unit.marking))
}

/// Describes each handling restriction of a marking other than its TLP, such as "only to DE, FR".
fn describe_handling_restrictions(context: &GatewayContext, marking: &Marking) -> Vec<String> {
    let role = match marking.identifier_role {
        Some(IdentifierRole::Victim) => Some("identifies a victim"),
        Some(IdentifierRole::Bystander) => Some("identifies a bystander"),
        Some(IdentifierRole::Unknown) => Some("may identify a person"),
        _ => None,
    };
    let name_group =
        |id| context.hub.membership().groups.get(id).map_or("another group", |group| &group.name).to_owned();
    let excluded = &marking.not_releasable_to;

    let limits = [
        marking.exercise.then(|| "exercise".to_owned()),
        marking.tlp_is_default.then(|| "no TLP stated".to_owned()),
        (marking.pap != Pap::Amber).then(|| marking.pap.to_string()),
        role.map(str::to_owned),
        marking.releasable_to.as_ref().map(|allowed| format!("only to {}", join_recipients(allowed.iter()))),
        (!excluded.is_empty()).then(|| format!("not to {}", join_recipients(excluded.iter()))),
        marking.groups.as_ref().map(|groups| format!("only to {}", join_recipients(groups.iter().map(name_group)))),
        marking.not_before.map(|time| format!("embargo until {}", format_utc_date_time(time))),
        marking.destroy_by.map(|time| format!("destroy by {}", format_utc_date_time(time))),
    ];
    limits.into_iter().flatten().collect()
}

fn join_recipients(recipients: impl Iterator<Item = impl ToString>) -> String {
    let names = Vec::from_iter(recipients.map(|name| name.to_string()));
    if names.is_empty() { "nobody".to_owned() } else { names.join(", ") }
}

/// Returns the unit's first value, unless it is too long or is prose.
fn find_indicator_value(schema: &dyn Schema, unit: &Unit) -> Option<String> {
    // Defanging would garble the sentences of a free text.
    let is_text = schema.value_type(unit).is_some_and(|value_type| value_type.single() == Some(ValueKind::Text));
    let is_indicator = |value: &String| value.len() <= VALUE_BYTES_MAX && !(is_text && value.contains(' '));
    values_in(schema, unit).next().filter(is_indicator)
}

impl UnitRow {
    /// Builds the table row of a unit: its indicator, if it has one, and the text of its other fields.
    fn new(schema: &dyn Schema, position: usize, unit: &Unit) -> Self {
        let label = if unit.type_name.is_empty() { kind_name(unit.kind) } else { &unit.type_name };
        let mut row = Self {
            position,
            uuid: unit.uuid,
            label: escape_untrusted(label),
            value: find_indicator_value(schema, unit),
            texts: Vec::new(),
            remarks: Vec::new(),
            folded: Vec::new(),
            is_cut: false,
            tlp: unit.marking.tlp,
            role: unit.marking.identifier_role,
            limits: Vec::new(),
        };

        // All fields share one budget, so that a huge unit cannot flood the page.
        let mut chars_left = UNIT_CHARS_MAX;
        for field in &unit.attributes {
            row.add_field(schema.roles(unit, field), field, &mut chars_left);
        }
        row
    }

    /// Adds a field's text to the row, in the place that its roles and length call for.
    ///
    /// Takes at most `chars_left` characters, and subtracts those that it took.
    fn add_field(&mut self, roles: FieldRoles, field: &Attribute, chars_left: &mut usize) {
        // The indicator itself already has its own cell.
        let Some(text) = text(field) else { return };
        if text.is_empty() || self.value.as_deref() == Some(&text) {
            return;
        }
        if roles.has(FieldRoles::ATTACHMENT) {
            self.remarks.push("with an attachment".to_owned());
            return;
        }

        // Show a generalised value, such as the network of an address, only if policy has removed the exact one.
        let has_exact_value = self.value.is_some() || !self.texts.is_empty();
        if field.coarser_of().is_some() && has_exact_value {
            return;
        }

        let main_roles =
            FieldRoles::VALUE | FieldRoles::TITLE | FieldRoles::LABEL | FieldRoles::NAME | FieldRoles::BODY;
        let remark_roles = FieldRoles::PROSE | FieldRoles::COMMENT | FieldRoles::DESCRIPTION;
        let is_shown = roles.has(main_roles | remark_roles) || roles.is_empty();
        if !is_shown {
            return;
        }

        let excerpt: String = text.chars().take(*chars_left).collect();
        let length = excerpt.chars().count();
        self.is_cut |= excerpt.len() < text.len();
        *chars_left -= length;

        let lines = Vec::from_iter(excerpt.lines().map(|line| escape_untrusted(&line.replace('\t', " "))));
        match length {
            0 => {}
            1..=LINE_CHARS_MAX if roles.has(main_roles) => self.texts.push(lines.join(" ")),
            1..=LINE_CHARS_MAX => self.remarks.push(lines.join(" ")),
            _ => self.folded.push(lines.join("\n")),
        }
    }
}

/// The placeholder title of an object that is entirely TLP:RED.
pub(super) const CLOSED: &str = "Opens on request";

/// The newest version of an object, withdrawn or not, with its title and TLP.
pub(super) struct TitledObject {
    pub(super) handle: ObjectHandle,
    pub(super) title: String,
    pub(super) tlp: Tlp,
}

impl TitledObject {
    /// Returns `None` if the object is absent, hidden or destroyed. Never reads TLP:RED content.
    pub(super) fn new(reader: &Reader<'_>, id: &ObjectUuid) -> Result<Option<Self>, StoreError> {
        let Some(handle) = reader.list_version_handles(id)?.pop() else { return Ok(None) };
        let Some(grant) = reader.decide_grant_uncached(&handle)? else { return Ok(None) };
        let tlp = grant.strictest_tlp();
        let reader_without_red = reader.without_red_or_authorship();
        let title_grant =
            if tlp == Tlp::Red { reader_without_red.decide_grant_uncached(&handle)? } else { Some(grant) };
        let title = match &title_grant {
            Some(title_grant) => reader_without_red
                .describe_and_log_red_read(&handle, title_grant)?
                .title
                .filter(|title| !title.is_empty())
                .unwrap_or(UNTITLED),
            None if handle.is_withdrawn => "TLP:RED object",
            None => CLOSED,
        };
        let title = title_with_exercise_marker(title, title_grant.as_ref().is_some_and(ReadGrant::shows_exercise));
        Ok(Some(Self { title, handle, tlp }))
    }
}

/// The country of the hub that published an object, unless policy withholds it.
pub(super) fn format_origin(hub: &HubInfo, handle: &ObjectHandle, grant: &ReadGrant) -> String {
    let snapshot = hub.membership();
    match snapshot.roster.hub(&handle.origin) {
        Some(origin) if !grant.is_anonymous() => look_up_country_name(origin.country),
        _ => "Not named".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_text_is_folded_between_words_and_then_cut() {
        let prose = CollapsibleText::new("", &"äther ".repeat(TEXT_CHARS_MAX));
        assert!(prose.lead.ends_with("äther") && prose.rest.starts_with("äther") && prose.is_cut);
        assert!(prose.lead.chars().count() <= LEAD_CHARS_MAX);
        let prose = CollapsibleText::new("", "one\r\n\ttwo\u{1b}");
        assert_eq!((prose.lead.as_str(), prose.rest.as_str(), prose.is_cut), ("one\n    two\\u{1b}", "", false));
    }
}
