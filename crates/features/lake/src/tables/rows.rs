//! Builds the table rows of one object, from the parts that policy shows to the account.
//!
//! Markings become tags, so that data derived from rows can be published under the union of the rows' tags.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use cresset_hub::sightings::VisibleSighting;
use cresset_hub::text::format_utc_time;
use cresset_interop::alert::{ALERT_MEDIA_TYPE, Alert};
use cresset_interop::fields::{last_modified, texts};
use cresset_interop::indicator::{Indicator, indicators};
use cresset_interop::intelmq::INTELMQ_MEDIA_TYPE;
use cresset_interop::json::{RebuiltMember, each_member};
use cresset_interop::sightings::SightingKind;
use cresset_interop::topic::topics;
use cresset_interop::{Formats, short_name};
use cresset_protocol::ids::{ObjectVersion, UnixSeconds};
use cresset_protocol::object::cti::{PathStep, UnitKind};
use cresset_protocol::object::marking::{IdentifierRole, Marking};
use cresset_protocol::object::schema::FieldRoles;
use cresset_protocol::object::units::Units;
use cresset_protocol::object::view::VerifiedView;
use parquet::errors::Result;
use serde_json::{Map, Value};

use super::Cell::{Flag, Integer, Text, Time};
use super::{Cell, RowBatch, Table};

/// Longer values, such as detection rules and reports, are truncated.
const VALUE_BYTES_MAX: usize = 8 << 10;

pub(crate) struct VersionProvenance {
    pub(crate) number: ObjectVersion,
    /// When it was stored at this hub.
    pub(crate) stored: UnixSeconds,
    /// The version's log entry. `None` if the publishing hub must stay anonymous, because the entry would reveal it.
    pub(crate) leaf: Option<LeafProvenance>,
}

pub(crate) struct LeafProvenance {
    pub(crate) hub: String,
    pub(crate) country: String,
    pub(crate) log: String,
    pub(crate) index: u64,
    pub(crate) time: UnixSeconds,
    pub(crate) hash: String,
}

pub(crate) struct ObjectRowBuilder<'a> {
    formats: &'a Formats,
    view: &'a VerifiedView,
    uuid: String,
    current: &'a VersionProvenance,
    /// Oldest first.
    earlier: &'a [VersionProvenance],
    /// The marking of the object as a whole, which applies to every row.
    object_marking: Marking,
    /// For each unit's marking, caches its merge with the object's marking, and the resulting tags.
    markings: BTreeMap<Marking, (Marking, String)>,
}

impl VersionProvenance {
    fn shared_at(&self) -> u64 {
        self.leaf.as_ref().map_or(self.stored, |leaf| leaf.time).0
    }
}

impl<'a> ObjectRowBuilder<'a> {
    pub(crate) fn new(
        formats: &'a Formats,
        view: &'a VerifiedView,
        current: &'a VersionProvenance,
        earlier: &'a [VersionProvenance],
    ) -> Self {
        let container = view.units().of_kind(UnitKind::Container).next();
        let outer = container.map_or_else(|| view.share().marking.clone(), |unit| unit.marking.clone());
        Self {
            formats,
            view,
            uuid: view.share().uuid.hyphenated(),
            current,
            earlier,
            object_marking: outer,
            markings: BTreeMap::new(),
        }
    }

    /// Adds the object's rows to every table except `sightings`.
    pub(crate) fn add_rows_except_sightings(&mut self, batch: &mut RowBatch<'_>) -> Result<()> {
        self.add_object_summary_row(batch)?;

        let marking = self.object_marking.clone();
        for version in self.earlier.iter().chain([self.current]) {
            let hash = Text(version.leaf.as_ref().map(|leaf| leaf.hash.as_str()));
            let cells = [Flag(version.number == self.current.number), Time(Some(version.stored.0)), hash];
            self.push_row(batch, Table::Provenance, (version, version.shared_at()), &marking, &cells)?;
        }

        self.add_observable_rows(batch)?;
        self.add_topics(batch)?;
        match self.view.share().media_type.as_str() {
            INTELMQ_MEDIA_TYPE => self.add_intelmq_event_rows(batch),
            ALERT_MEDIA_TYPE => self.add_alert(batch),
            _ => Ok(()),
        }
    }

    /// Adds sightings. Each comes with the reporting hub (if it may be named) and that hub's marking.
    pub(crate) fn add_sightings<'s>(
        &mut self,
        batch: &mut RowBatch<'_>,
        sightings: impl Iterator<Item = (&'s VisibleSighting, Option<&'s str>, Option<&'s Marking>)>,
    ) -> Result<()> {
        let attributes = self.view.units().of_kind(UnitKind::Attribute);
        let markings: HashMap<_, _> = attributes.filter_map(|unit| Some((unit.uuid?, unit.marking.clone()))).collect();

        for (visible, reporter, reporter_marking) in sightings {
            let sighting = &visible.reported.sighting;

            // A sighting is at least as restricted as its attribute, and is left out if that is hidden.
            let Some(attribute_marking) = markings.get(&sighting.attribute) else { continue };
            let marking = attribute_marking.merge(reporter_marking.unwrap_or(attribute_marking));

            let kind = match sighting.kind {
                SightingKind::Seen => "seen",
                SightingKind::FalsePositive => "false-positive",
                SightingKind::Expired => "expired",
            };
            let uuid = sighting.uuid.hyphenated();
            let attribute = sighting.attribute.hyphenated();
            let cells =
                [text_cell(&uuid), text_cell(&attribute), text_cell(kind), Time(Some(sighting.seen.0)), Text(reporter)];
            self.push_row(batch, Table::Sightings, (self.current, visible.reported.stored.0), &marking, &cells)?;
        }
        Ok(())
    }

    /// Adds the object's row to the table `objects`. The row gets the strictest marking of the title, creator and tags in it.
    fn add_object_summary_row(&mut self, batch: &mut RowBatch<'_>) -> Result<()> {
        let mut marking = self.object_marking.clone();
        let header_kinds = [UnitKind::Container, UnitKind::Other];
        let title = self.collect_texts_and_merge_markings(&header_kinds, FieldRoles::TITLE, 1, &mut marking).pop();
        let creator =
            self.collect_texts_and_merge_markings(&header_kinds, FieldRoles::CREATOR_NAME, 1, &mut marking).pop();
        let labels =
            self.collect_texts_and_merge_markings(&[UnitKind::Tag], FieldRoles::OBJECT_LABEL, usize::MAX, &mut marking);
        let tags = Value::from(labels).to_string();

        let media_type = &self.view.share().media_type;
        let cells =
            [text_cell(short_name(media_type)), Text(title.as_deref()), Text(creator.as_deref()), text_cell(&tags)];
        let first = self.earlier.first().unwrap_or(self.current);
        self.push_row(batch, Table::Objects, (self.current, first.shared_at()), &marking, &cells)
    }

    /// Returns up to `limit` texts with this role, and tightens `marking` by that of each unit that supplies one.
    fn collect_texts_and_merge_markings(
        &self,
        kinds: &[UnitKind],
        role: FieldRoles,
        limit: usize,
        marking: &mut Marking,
    ) -> Vec<String> {
        let units = self.view.units();
        let schema = self.formats.schema(&self.view.share().media_type);

        let mut found = Vec::new();
        for unit in kinds.iter().flat_map(|kind| units.of_kind(*kind)) {
            for value in texts(schema, &unit, role).take(limit - found.len()) {
                *marking = marking.merge(&unit.marking);
                found.push(truncate_value(&value).to_owned());
            }
        }
        found
    }

    /// Adds one row per observable in each value, or a single row with a null observable if the value has none.
    fn add_observable_rows(&mut self, batch: &mut RowBatch<'_>) -> Result<()> {
        let schema = self.formats.schema(&self.view.share().media_type);
        let mut earlier_times = Vec::new();
        for version in self.earlier {
            let modified = last_modified(schema, version.number, &Units::default());
            earlier_times.push((modified, version.shared_at()));
        }

        for indicator in indicators(schema, self.view) {
            // An unchanged value keeps the time at which it was first shared.
            let shared_at = match earlier_times.iter().find(|(modified, _)| *modified >= indicator.modified) {
                Some((_, shared_at)) => *shared_at,
                None => self.current.shared_at(),
            };

            self.add_indicator(batch, &indicator, shared_at)?;
        }

        Ok(())
    }

    /// Adds the rows of one indicator to the table of observables.
    fn add_indicator(&mut self, batch: &mut RowBatch<'_>, indicator: &Indicator, shared_at: u64) -> Result<()> {
        let uuid = indicator.uuid.hyphenated();
        let row_count = indicator.observables.len().max(1);
        for row in 0..row_count {
            let observable = indicator.observables.get(row);
            let canonical = observable.map(ToString::to_string);
            let cells = [
                text_cell(&uuid),
                text_cell(&indicator.type_name),
                text_cell(truncate_value(&indicator.value)),
                Text(canonical.as_deref().map(truncate_value)),
                Text(observable.map(|observable| observable.kind())),
                Flag(indicator.to_detect),
                Time(indicator.first_seen),
                Time(indicator.last_seen),
                Time(Some(indicator.modified)),
                Time(indicator.valid_until),
            ];
            self.push_row(batch, Table::Observables, (self.current, shared_at), &indicator.marking, &cells)?;
        }
        Ok(())
    }

    /// Adds one row per topic and marking: an actor named in both a GREEN and an AMBER part of the object gets two rows.
    fn add_topics(&mut self, batch: &mut RowBatch<'_>) -> Result<()> {
        let schema = self.formats.schema(&self.view.share().media_type);
        let mut named = BTreeSet::new();
        for unit in self.view.units().iter() {
            named.extend(
                topics(schema, &unit).into_iter().map(|topic| (topic, unit.marking.merge(&self.object_marking))),
            );
        }
        let shared_at = self.earlier.first().unwrap_or(self.current).shared_at();
        for (topic, marking) in &named {
            let cells = [text_cell(topic.kind.name()), text_cell(topic.key()), text_cell(&topic.name)];
            self.push_row(batch, Table::Topics, (self.current, shared_at), marking, &cells)?;
        }
        Ok(())
    }

    fn add_intelmq_event_rows(&mut self, batch: &mut RowBatch<'_>) -> Result<()> {
        let mut encoded = Ok(());
        let read = each_member(self.view.units(), &["events"], |member| {
            if encoded.is_ok() {
                encoded = self.add_event(batch, &member);
            }
            Ok(())
        });
        // One malformed object must not stop the export.
        if let Err(error) = read {
            tracing::warn!(object = self.uuid, %error, "cannot read the rest of an IntelMQ batch");
        }
        encoded
    }

    /// Adds the row of one IntelMQ event: its most used fields as columns, and the whole event as JSON.
    fn add_event(&mut self, batch: &mut RowBatch<'_>, member: &RebuiltMember) -> Result<()> {
        let event = parse_event(member);
        let json =
            if member.generalised.is_empty() { member.json.clone() } else { Value::from(event.clone()).to_string() };

        let string = |key: &str| event.get(key).and_then(Value::as_str);
        let time = string("time.source").and_then(|time| time.parse::<jiff::Timestamp>().ok());
        let cells = [
            Time(time.and_then(|time| time.as_second().try_into().ok())),
            Text(string("feed.name")),
            Text(string("classification.type")),
            Text(string("malware.name")),
            Text(string("source.ip")),
            Text(string("source.fqdn")),
            Text(string("source.url")),
            Text(string("source.geolocation.cc")),
            Integer(event.get("source.asn").and_then(Value::as_u64)),
            text_cell(&json),
        ];

        self.push_row(batch, Table::IntelmqEvents, (self.current, self.current.shared_at()), &member.marking, &cells)
    }

    fn add_alert(&mut self, batch: &mut RowBatch<'_>) -> Result<()> {
        let document = self.formats.rebuild(self.view).ok().and_then(|bytes| String::from_utf8(bytes).ok());
        let document = document.unwrap_or_default();
        let Ok(alert) = serde_json::from_str::<Alert>(&document) else {
            tracing::warn!(object = self.uuid, "skipping an unreadable alert");
            return Ok(());
        };

        let marking =
            self.view.units().markings().fold(self.object_marking.clone(), |strictest, one| strictest.merge(one));
        let cells = [
            text_cell(alert.kind.name()),
            text_cell(alert.severity.name()),
            text_cell(&alert.title),
            Flag(alert.cleared),
            Flag(alert.exercise),
            Time(alert.aware_at),
            text_cell(&document),
        ];
        let first = self.earlier.first().unwrap_or(self.current);
        self.push_row(batch, Table::Alerts, (self.current, first.shared_at()), &marking, &cells)
    }

    /// Adds one row about this object to an exported `table`. Every row starts with the same columns, which say
    /// where it came from and how it may be handled; `table_cells` are the table's own. `marking` has the handling
    /// rules of the row's content, such as who may see it (TLP) and what they may do with it (PAP).
    fn push_row(
        &mut self,
        batch: &mut RowBatch<'_>,
        table: Table,
        (version, shared_at): (&VersionProvenance, u64),
        marking: &Marking,
        table_cells: &[Cell<'_>],
    ) -> Result<()> {
        // A row is at least as restricted as its object, so merge the two markings. Most rows share a marking, so
        // the result and its text form (tags) are cached.
        let (marking, tags) = self.markings.entry(marking.clone()).or_insert_with(|| {
            let merged = marking.merge(&self.object_marking);
            let tags = encode_as_tags(&merged);
            (merged, tags)
        });

        // The leaf is the version's entry in its publisher's log. If the publisher must stay anonymous there is
        // none, and those columns are null.
        let leaf = version.leaf.as_ref();
        let common_cells = [
            text_cell(&self.uuid),
            Integer(Some(version.number.0)),
            Text(leaf.map(|leaf| leaf.hub.as_str())),
            Text(leaf.map(|leaf| leaf.country.as_str())),
            Text(leaf.map(|leaf| leaf.log.as_str())),
            Integer(leaf.map(|leaf| leaf.index)),
            Time(Some(shared_at)),
            text_cell(marking.tlp.label()),
            text_cell(marking.pap.label()),
            text_cell(tags),
        ];

        batch.push(table, common_cells.iter().chain(table_cells).copied())
    }
}

/// Parses an IntelMQ event. Values that policy has generalised get their own keys, so that nobody takes them for exact.
fn parse_event(member: &RebuiltMember) -> Map<String, Value> {
    let mut event: Map<String, Value> = serde_json::from_str(&member.json).unwrap_or_default();
    for (path, _, token) in &member.generalised {
        if let (Some(PathStep::Key(key)), Ok(value)) = (path.first(), serde_json::from_str(token)) {
            event.insert(format!("extra.generalised.{key}"), value);
        }
    }
    event
}

fn text_cell(text: &str) -> Cell<'_> {
    Text(Some(text))
}

fn truncate_value(text: &str) -> &str {
    text.get(..text.floor_char_boundary(VALUE_BYTES_MAX)).unwrap_or_default()
}

/// Returns a JSON array of tags. Hubs do not parse the tags for sharing groups and classifications, and hold an object with such a
/// tag for review.
fn encode_as_tags(marking: &Marking) -> String {
    let mut tags = vec![marking.tlp.label().to_lowercase(), marking.pap.label().to_owned()];
    if marking.strip_attribution {
        tags.push("tlp:ex:chr".to_owned());
    }
    if marking.exercise {
        tags.push("exercise:cresset".to_owned());
    }
    let role = marking.identifier_role.filter(|role| *role != IdentifierRole::Attacker);
    if let Some(tag) = role.and_then(IdentifierRole::tag) {
        tags.push(tag.to_owned());
    }

    // An empty list of recipients allows nobody and gets a tag. An empty list of exclusions means nothing.
    let restrictions = [
        ("releasable-to", marking.releasable_to.as_ref().map(join_with_commas)),
        ("not-releasable-to", Some(join_with_commas(&marking.not_releasable_to)).filter(|text| !text.is_empty())),
        ("releasable-to-hubs", marking.releasable_to_hubs.as_ref().map(join_with_commas)),
        (
            "not-releasable-to-hubs",
            Some(join_with_commas(&marking.not_releasable_to_hubs)).filter(|text| !text.is_empty()),
        ),
        ("sharing-groups", marking.groups.as_ref().map(join_with_commas)),
        ("not-before", marking.not_before.map(|at| format_utc_time(at.0))),
        ("destroy-by", marking.destroy_by.map(|at| format_utc_time(at.0))),
    ];
    for (predicate, value) in restrictions {
        if let Some(value) = value {
            tags.push(format_tag(predicate, &value));
        }
    }

    for (predicate, values) in [
        ("purpose", &marking.purposes),
        ("lawful-basis", &marking.lawful_bases),
        ("licence", &marking.licences),
        ("classification", &marking.classifications),
    ] {
        tags.extend(values.iter().map(|value| format_tag(predicate, value)));
    }
    Value::from(tags).to_string()
}

fn format_tag(predicate: &str, value: &str) -> String {
    format!("cresset:{predicate}=\"{value}\"")
}

fn join_with_commas(items: &BTreeSet<impl ToString>) -> String {
    items.iter().map(ToString::to_string).collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests {
    use cresset_interop::Format;
    use cresset_interop::misp::MispFormat;
    use cresset_protocol::ids::{Country, GroupId, HubId, UnixSeconds};
    use cresset_protocol::object::marking::{HandlingRules, Pap, Tlp};
    use serde_json::{Value, json};

    use super::*;

    /// Converts a marking to tags, and parses them back from an event.
    fn read_back(handling: HandlingRules) -> Marking {
        let tags: Vec<String> = serde_json::from_str(&encode_as_tags(&Marking::stated(handling).unwrap())).unwrap();
        let tags: Value = tags.iter().map(|name| json!({ "name": name })).collect();
        let uuid = "0b1c2d3e-0000-4000-8000-000000000001";
        let event = json!({ "Event": { "uuid": uuid, "timestamp": "1790000000", "info": "x", "Tag": tags } });
        MispFormat.parse(event.to_string().as_bytes()).unwrap().marking
    }

    #[test]
    fn the_tags_of_a_marking_state_it_again() {
        let countries = |codes: &[&str]| codes.iter().map(|code| Country::parse(code).unwrap()).collect();
        let handling = || HandlingRules {
            pap: Pap::Red,
            releasable_to: Some(countries(&["AT", "LU"])),
            not_releasable_to: countries(&["CH"]),
            releasable_to_hubs: Some([HubId([1; HubId::LEN])].into()),
            not_releasable_to_hubs: [HubId([2; HubId::LEN])].into(),
            purposes: ["defence".to_owned()].into(),
            lawful_bases: ["gdpr-6-1-e".to_owned()].into(),
            licences: ["internal-use".to_owned()].into(),
            not_before: Some(UnixSeconds(1_799_971_201)),
            destroy_by: Some(UnixSeconds(1_799_974_802)),
            exercise: true,
            strip_attribution: true,
            ..HandlingRules::new(Tlp::AmberStrict)
        };
        assert_eq!(*read_back(handling()), handling());
    }

    #[test]
    fn a_sharing_group_is_not_lost_silently() {
        let groups = Some([GroupId([3; GroupId::LEN])].into());
        assert!(read_back(HandlingRules { groups, ..HandlingRules::new(Tlp::Green) }).held.is_some());
    }
}
