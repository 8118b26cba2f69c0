//! Cuts a batch into units: one for each event, and further ones for its parts that are handled differently.
//!
//! The keys of an event are flat, so a unit is a group of sibling fields rather than a subtree.

use std::collections::BTreeMap;

use cresset_protocol::codec;
use cresset_protocol::ids::{ObjectUuid, ObjectVersion};
use cresset_protocol::limits::UNIT_ATTRIBUTES_MAX;
use cresset_protocol::object::cti::{Attribute, CtiObject, ObjectKind, Path, PathStep, Unit, UnitKind, path_bytes};
use cresset_protocol::object::marking::{HandlingRules, IdentifierRole, Marking, Pap, Tlp};
use cresset_protocol::object::units::Units;
use uuid::Uuid;

use super::batch::{Batch, EVENTS, SKIPPED, check_event, read_feed_name, read_victim_country};
use super::harmonization::{FieldType, HostRole, TAGS, is_empty_or_placeholder};
use super::labels::{not_intelmq_error, read_event_labels};
use super::schema::{INTELMQ_MEDIA_TYPE, NATIONAL, TARGET, parse_hash_type_from_key};
use crate::formats::format::{ParseError, ParsedObject, Warning, new_intelligence_object, new_unit};
use crate::values::json::{Kind, Value};
use crate::values::labelling::{escape_for_display, unrestricted_handling_rules};

const WARNINGS_MAX: usize = 20;
/// Maximum total size of an event's keys, counting a key once for each value below it.
const KEY_BYTES_MAX: usize = 4 << 20;

/// Fields below `extra` whose meaning is known. Feeds put anything into the others, such as the target of an attack.
const SHARED_EXTRAS: [&str; 6] =
    [TAGS, "extra.tags", "extra.first_seen", "extra.last_seen", "extra.valid_until", "extra.confidence"];

pub(super) struct EventLabeller<'b> {
    batch: &'b Batch,
    /// A UUID namespace and event count per marking, so that withheld events leave no gaps in the numbering.
    classes: BTreeMap<Marking, (Uuid, u32)>,
    /// The marking that applies to all units of a victim notification.
    notification: Option<Marking>,
    warnings: Vec<Warning>,
}

impl<'b> EventLabeller<'b> {
    pub(super) fn new(batch: &'b Batch) -> Result<Self, ParseError> {
        // Policy never releases victim data, so a notification is marked TLP:AMBER and PAP:RED for one country instead.
        let mut notification = None;
        if let Some(country) = batch.notify {
            let rules = HandlingRules {
                pap: Pap::Red,
                releasable_to: Some([country].into()),
                ..HandlingRules::new(Tlp::Amber)
            };
            notification = Some(Marking::stated(rules)?);
        }
        Ok(Self { batch, classes: BTreeMap::new(), notification, warnings: Vec::new() })
    }

    /// Derives the UUID and the marking of the batch's next event.
    pub(super) fn derive_next_uuid_and_marking(
        &mut self,
        event: &Value<'_>,
    ) -> Result<(ObjectUuid, Marking), ParseError> {
        let mut handling = read_event_labels(event, &mut self.warnings);
        self.warnings.dedup();
        self.warnings.truncate(WARNINGS_MAX);
        handling.tlp = handling.tlp.or(self.batch.default_tlp);

        handling.role = self.choose_protected_role(event, handling.role);
        let marking = self.restrict_if_notification(handling.to_marking()?);
        Ok((self.allocate_uuid(&marking), marking))
    }

    /// Combines the role that an event's classification implies with its tagged role. Returns `None` for an attacker.
    fn choose_protected_role(&self, event: &Value<'_>, tagged: Option<IdentifierRole>) -> Option<IdentifierRole> {
        let is_notified = self.batch.notify.is_some() && read_victim_country(event) == self.batch.notify;
        let classified =
            if is_notified { IdentifierRole::Attacker } else { HostRole::from_event(event).to_identifier_role() };

        let role = match tagged {
            Some(tagged) if classified == IdentifierRole::Unknown => tagged,
            Some(tagged) => classified.max(tagged),
            None => classified,
        };
        (role != IdentifierRole::Attacker).then_some(role)
    }

    /// Counts one more event with this marking, and derives its UUID from the count.
    fn allocate_uuid(&mut self, marking: &Marking) -> ObjectUuid {
        let new_class = || (Uuid::new_v5(&Uuid::from_bytes(self.batch.uuid.0), &codec::encode(marking)), 0);
        let (namespace, count) = self.classes.entry(marking.clone()).or_insert_with(new_class);
        *count += 1;
        ObjectUuid(Uuid::new_v5(namespace, &count.to_be_bytes()).into_bytes())
    }

    /// The container gets the least restrictive label of the events, because every recipient of an event needs it.
    fn derive_container_marking(&self) -> Result<Marking, ParseError> {
        let widest = self.classes.keys().map(|marking| (marking.tlp, !marking.tlp_is_default)).min();
        let (tlp, is_stated) = widest.unwrap_or((Tlp::AmberStrict, false));
        let pap = self.classes.keys().map(|marking| marking.pap).min().unwrap_or(Pap::Amber);
        let marking = Marking::stated(HandlingRules { pap, tlp_is_default: !is_stated, ..HandlingRules::new(tlp) })?;
        Ok(self.restrict_if_notification(marking))
    }

    fn restrict_if_notification(&self, marking: Marking) -> Marking {
        match &self.notification {
            Some(notification) => marking.merge(notification),
            None => marking,
        }
    }
}

/// Converts a JSON batch of IntelMQ events into the form in which the hub shares it, with warnings for the
/// publisher. Each event becomes one or more units: pieces with their own handling rules (a marking), which can be
/// withheld separately. One more unit, the container, holds the fields of the batch itself.
pub(super) fn parse_batch(document: &Value<'_>) -> Result<ParsedObject, ParseError> {
    let (batch, events) = Batch::read(document)?;

    let mut labeller = EventLabeller::new(&batch)?;
    let mut units = build_event_units(events, &mut labeller)?;

    // The container is built last, because its marking depends on those of all events.
    let marking = labeller.derive_container_marking()?;
    let container = build_container_and_tag_units(document, batch.uuid, &marking, &mut units)?;

    let mut warnings = labeller.warnings;
    warnings.extend(document.members_at(SKIPPED).map(|entry| skipped_event_warning(&entry)));
    warnings.extend(batch.timestamp.is_none().then_some(Warning::NoVersion));

    // A batch is either a notification to a country about its victims, or ordinary intelligence from a feed.
    let (kind, source) = match batch.notify {
        // A notification names no source, so that the feed's default TLP cannot relax its marking.
        Some(_) => (ObjectKind::VictimNotification, None),
        None => (ObjectKind::Intelligence, batch.feed.clone()),
    };

    // Assemble the object, with the container as its first unit and the batch's time as its version.
    let version = ObjectVersion(batch.timestamp.unwrap_or_default());
    let object = CtiObject {
        kind,
        source,
        ..new_intelligence_object(
            INTELMQ_MEDIA_TYPE,
            batch.uuid,
            version,
            marking,
            units.behind(container),
            document.raw.as_bytes(),
        )
    };
    Ok(ParsedObject { object, warnings })
}

/// Checks and labels each event of a batch, and splits it into units.
fn build_event_units(events: &Value<'_>, labeller: &mut EventLabeller<'_>) -> Result<Units, ParseError> {
    let mut units = Units::default();
    let victim_marking = Marking::stated(HandlingRules {
        identifier_role: Some(IdentifierRole::Victim),
        ..unrestricted_handling_rules()
    })?;

    for event in events.members() {
        check_event(&event).map_err(|_| not_intelmq_error("an event is invalid"))?;
        // A batch must have one feed, because per-source defaults and limits apply to whole objects.
        if read_feed_name(&event).is_some_and(|feed| Some(feed.as_ref()) != labeller.batch.feed.as_deref()) {
            return Err(not_intelmq_error("an event's feed differs from the batch's `feed`"));
        }

        let (uuid, marking) = labeller.derive_next_uuid_and_marking(&event)?;
        units.extend(split_event(&event, uuid, &marking, &victim_marking)?);
    }
    Ok(units)
}

/// Builds the unit with the batch's own fields. The batch's tags are appended to `units`.
fn build_container_and_tag_units(
    document: &Value<'_>,
    uuid: ObjectUuid,
    marking: &Marking,
    units: &mut Units,
) -> Result<Unit, ParseError> {
    let mut container = new_unit(UnitKind::Container, "batch", marking);
    container.uuid = Some(uuid);

    for (key, value) in document.fields().filter(|(key, _)| ![EVENTS, SKIPPED].contains(key)) {
        let mut path = vec![PathStep::Key(key.into())];
        match key {
            "tags" => units.extend(build_tag_units(&mut path, value, marking)?),
            _ => flatten_into_attributes(&mut container, &mut path, value, &mut 0)?,
        }
    }
    Ok(container)
}

fn skipped_event_warning(entry: &Value<'_>) -> Warning {
    Warning::InvalidEvent {
        line: entry.get("line").and_then(|line| line.raw.parse().ok()).unwrap_or_default(),
        cause: escape_for_display(&entry.text_at("cause").unwrap_or_default()),
    }
}

/// Splits an event into units. The main unit comes first, so that detector findings in it also restrict the others.
fn split_event(
    event: &Value<'_>,
    uuid: ObjectUuid,
    marking: &Marking,
    victim_marking: &Marking,
) -> Result<Vec<Unit>, ParseError> {
    let source = HostRole::from_event(event);
    let is_victim_data = marking.identifier_role == Some(IdentifierRole::Victim);
    let mut main =
        Unit { uuid: Some(uuid), ..new_unit(UnitKind::Attribute, find_main_value_type(event, source), marking) };
    let mut national = new_unit(UnitKind::Other, NATIONAL, marking);
    let mut units = Vec::new();
    let mut key_bytes = 0;

    for (key, value) in event.fields() {
        let path = &mut vec![PathStep::Key(EVENTS.into()), PathStep::Uuid(uuid.0), PathStep::Key(key.into())];
        let is_filled = !is_empty_or_placeholder(value);
        if let Some(type_name) = misp_type_of_field(key, source)
            && type_name != main.type_name
            && source != HostRole::Victim
            && is_filled
        {
            // A separate indicator, so that a victim event naming the same server does not hold this value back.
            let mut indicator = new_unit(UnitKind::Attribute, type_name, marking);
            flatten_into_attributes(&mut indicator, path, value, &mut key_bytes)?;
            units.push(indicator);
        } else if key == TAGS && value.members().next().is_some() {
            units.extend(build_tag_units(path, value, marking)?);
        } else if !is_victim_data && must_stay_in_country(key, source) {
            if key == "destination.ip" && is_filled {
                national.kind = UnitKind::Attribute;
                national.type_name = TARGET.to_owned();
            }
            flatten_into_attributes(&mut national, path, value, &mut key_bytes)?;
        } else {
            flatten_into_attributes(&mut main, path, value, &mut key_bytes)?;
        }
    }

    if !national.attributes.is_empty() {
        units.push(Unit { marking: marking.merge(victim_marking), ..national });
    }
    if !main.attributes.is_empty() {
        units.insert(0, main);
    }
    Ok(units)
}

/// Whether a field stays in the country even if its event is shared: attack targets, internal hosts, the raw record and its hash,
/// the feed URL (which may contain a key), and unknown fields. A victim event leaves only as a notification, which needs its
/// details.
fn must_stay_in_country(key: &str, source: HostRole) -> bool {
    let is_unknown_extra = key.starts_with("extra.") && !SHARED_EXTRAS.contains(&key);
    let may_name_target = key.starts_with("destination.") || key == "event_description.target" || is_unknown_extra;
    matches!(key, "raw" | "output" | "event_hash" | "feed.url")
        || key.ends_with(".local_ip")
        || key.ends_with(".local_hostname")
        || (may_name_target && source != HostRole::Victim)
        || FieldType::from_key(key).is_none()
}

/// The MISP type of a field that names the source or a file.
fn misp_type_of_field(key: &str, source: HostRole) -> Option<&'static str> {
    match key {
        "source.ip" if source.concerns_source_ip_host() => Some("ip-src"),
        "source.ip" => Some("ip-dst"),
        "source.fqdn" => Some("domain"),
        "source.url" => Some("url"),
        _ => parse_hash_type_from_key(key),
    }
}

/// The type of an event's main value. A URL's host and address are only context, because others may share them.
fn find_main_value_type(event: &Value<'_>, source: HostRole) -> &'static str {
    const HASHES: [&str; 3] = ["malware.hash.sha256", "malware.hash.sha1", "malware.hash.md5"];
    let keys = source.concerns_source_ip_host().then_some("source.ip").into_iter();
    let mut keys =
        keys.chain(["source.url", "source.fqdn", "source.ip", "source.network", "source.account"]).chain(HASHES);
    match keys.find(|key| event.get(key).is_some_and(|value| !is_empty_or_placeholder(value))) {
        Some("source.account") => Some("account"),
        Some("source.network") => misp_type_of_field("source.ip", source),
        key => key.and_then(|key| misp_type_of_field(key, source)),
    }
    .unwrap_or("event")
}

fn build_tag_units(path: &mut Path, tags: &Value<'_>, marking: &Marking) -> Result<Vec<Unit>, ParseError> {
    let mut units = Vec::new();
    let mut key_bytes = 0;
    for (ordinal, tag) in (0..).zip(tags.members()) {
        let mut unit = new_unit(UnitKind::Tag, "tag", marking);
        path.push(PathStep::Ordinal(ordinal));
        flatten_into_attributes(&mut unit, path, &tag, &mut key_bytes)?;
        path.pop();
        units.push(unit);
    }
    Ok(units)
}

/// Flattens a JSON value into pairs of path and value, and adds them to `unit` as attributes. For example, `{"a":
/// [1, {}]}` gives `a/0 = 1` and `a/1 = {}`: empty objects and arrays count as leaves, like scalars. `path` leads
/// to `value`, and `key_bytes` sums the sizes of all added paths. Fails if that sum or the unit grows beyond its
/// limit.
fn flatten_into_attributes(
    unit: &mut Unit,
    path: &mut Path,
    value: &Value<'_>,
    key_bytes: &mut usize,
) -> Result<(), ParseError> {
    let count_before = unit.attributes.len();

    // Descend into the children. `leaf` is the text to store if there turn out to be none.
    let leaf = match &value.kind {
        Kind::Scalar => value.raw,
        Kind::Object(members) => {
            for (key, member) in members {
                path.push(PathStep::Key(key.as_ref().into()));
                flatten_into_attributes(unit, path, member, key_bytes)?;
                path.pop();
            }
            "{}"
        }
        Kind::Array(_) | Kind::Long(_) => {
            for (ordinal, member) in (0..).zip(value.members()) {
                path.push(PathStep::Ordinal(ordinal));
                flatten_into_attributes(unit, path, &member, key_bytes)?;
                path.pop();
            }
            "[]"
        }
    };

    // If nothing was added below this value, it is a leaf itself.
    if unit.attributes.len() == count_before {
        *key_bytes += path_bytes(path) as usize;
        unit.attributes.push(Attribute { path: path.clone(), value: leaf.to_owned() });
    }

    // Every leaf repeats its whole path, so a small document could otherwise take a lot of memory.
    if unit.attributes.len() > UNIT_ATTRIBUTES_MAX || *key_bytes > KEY_BYTES_MAX {
        return Err(ParseError::Overfull);
    }
    Ok(())
}
