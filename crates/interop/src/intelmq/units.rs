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

use super::batch::{Batch, EVENTS, SKIPPED};
use super::events::{check, feed_of, victim_country};
use super::harmonization::{FieldType, HostRole, TAGS, is_empty};
use super::labels::{not_intelmq, stated_by};
use super::schema::{INTELMQ_MEDIA_TYPE, NATIONAL, TARGET, hash_type};
use crate::format::{ParseError, ParsedObject, Warning, new_object, new_unit};
use crate::json::{Kind, Value};
use crate::labelling::{no_limits, printable};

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
    pub(super) warnings: Vec<Warning>,
}

impl<'b> EventLabeller<'b> {
    pub(super) fn new(batch: &'b Batch) -> Result<Self, ParseError> {
        // Policy never releases victim data, so a notification is marked TLP:AMBER and PAP:RED for one country instead.
        let to = |country| HandlingRules {
            pap: Pap::Red,
            releasable_to: Some([country].into()),
            ..HandlingRules::new(Tlp::Amber)
        };
        let notification = batch.notify.map(|country| Marking::stated(to(country))).transpose()?;
        Ok(Self { batch, classes: BTreeMap::new(), notification, warnings: Vec::new() })
    }

    pub(super) fn next(&mut self, event: &Value<'_>) -> Result<(ObjectUuid, Marking), ParseError> {
        let mut stated = stated_by(event, &mut self.warnings);
        self.warnings.dedup();
        self.warnings.truncate(WARNINGS_MAX);
        stated.tlp = stated.tlp.or(self.batch.default_tlp);
        let is_notified = self.batch.notify.is_some() && victim_country(event) == self.batch.notify;
        let classified = if is_notified { IdentifierRole::Attacker } else { HostRole::of_event(event).role() };
        let role = match stated.role {
            Some(tagged) if classified == IdentifierRole::Unknown => tagged,
            tagged => classified.max(tagged.unwrap_or(classified)),
        };
        stated.role = (role != IdentifierRole::Attacker).then_some(role);
        let marking = stated.marking()?;
        let marking = self.notification.as_ref().map_or_else(|| marking.clone(), |all| marking.merge(all));
        let namespace = |marking: &Marking| Uuid::new_v5(&Uuid::from_bytes(self.batch.uuid.0), &codec::encode(marking));
        let (namespace, count) = self.classes.entry(marking.clone()).or_insert_with_key(|it| (namespace(it), 0));
        *count += 1;
        Ok((ObjectUuid(Uuid::new_v5(namespace, &count.to_be_bytes()).into_bytes()), marking))
    }

    /// The container gets the least restrictive label of the events, because every recipient of an event needs it.
    fn container(&self) -> Result<Marking, ParseError> {
        let widest = self.classes.keys().map(|marking| (marking.tlp, !marking.tlp_is_default)).min();
        let (tlp, is_stated) = widest.unwrap_or((Tlp::AmberStrict, false));
        let pap = self.classes.keys().map(|marking| marking.pap).min().unwrap_or(Pap::Amber);
        let marking = Marking::stated(HandlingRules { pap, tlp_is_default: !is_stated, ..HandlingRules::new(tlp) })?;
        Ok(self.notification.as_ref().map_or_else(|| marking.clone(), |all| marking.merge(all)))
    }
}

pub(super) fn object_of(document: &Value<'_>) -> Result<ParsedObject, ParseError> {
    let (batch, events) = Batch::read(document)?;
    let mut marker = EventLabeller::new(&batch)?;
    let mut units = Units::default();
    let victim = Marking::stated(HandlingRules { identifier_role: Some(IdentifierRole::Victim), ..no_limits() })?;
    for event in events.members() {
        check(&event).map_err(|_| not_intelmq("an event is invalid"))?;
        // A batch must have one feed, because per-source defaults and limits apply to whole objects.
        if feed_of(&event).is_some_and(|feed| Some(feed.as_ref()) != batch.feed.as_deref()) {
            return Err(not_intelmq("an event's feed differs from the batch's `feed`"));
        }
        let (uuid, marking) = marker.next(&event)?;
        units.extend(units_of_event(&event, uuid, &marking, &victim)?);
    }
    let marking = marker.container()?;
    let mut container = new_unit(UnitKind::Container, "batch", &marking);
    container.uuid = Some(batch.uuid);
    for (key, value) in document.fields().filter(|(key, _)| ![EVENTS, SKIPPED].contains(key)) {
        let mut path = vec![PathStep::Key(key.into())];
        match key {
            "tags" => units.extend(tag_units(&mut path, value, &marking)?),
            _ => add_leaves(&mut container, &mut path, value, &mut 0)?,
        }
    }
    let mut warnings = marker.warnings;
    warnings.extend(document.get(SKIPPED).into_iter().flat_map(Value::members).map(|skipped| Warning::InvalidEvent {
        line: skipped.get("line").and_then(|line| line.raw.parse().ok()).unwrap_or_default(),
        cause: printable(&skipped.text_at("cause").unwrap_or_default()),
    }));
    warnings.extend(batch.timestamp.is_none().then_some(Warning::NoVersion));
    let version = ObjectVersion(batch.timestamp.unwrap_or_default());
    let object = CtiObject {
        kind: if batch.notify.is_some() { ObjectKind::VictimNotification } else { ObjectKind::Intelligence },
        // A notification names no source, so that the feed's default TLP cannot relax its marking.
        source: batch.feed.clone().filter(|_| batch.notify.is_none()),
        ..new_object(INTELMQ_MEDIA_TYPE, batch.uuid, version, marking, units.behind(container), document.raw.as_bytes())
    };
    Ok(ParsedObject { object, warnings })
}

/// Splits an event into units. The main unit comes first, so that detector findings in it also restrict the others.
fn units_of_event(
    event: &Value<'_>,
    uuid: ObjectUuid,
    marking: &Marking,
    victim: &Marking,
) -> Result<Vec<Unit>, ParseError> {
    let source = HostRole::of_event(event);
    let subject = subject_type(event, source);
    let mut own = new_unit(UnitKind::Attribute, subject, marking);
    own.uuid = Some(uuid);
    let mut national = new_unit(UnitKind::Other, NATIONAL, marking);
    let mut others = Vec::new();
    let stays_whole = marking.identifier_role == Some(IdentifierRole::Victim);
    let mut path = vec![PathStep::Key(EVENTS.into()), PathStep::Uuid(uuid.0)];
    let mut key_bytes = 0;
    for (key, value) in event.fields() {
        path.push(PathStep::Key(key.into()));
        // Make the value an indicator of its own, so that a victim event naming the same server does not hold it back.
        let further =
            type_of(key, source).filter(|it| *it != subject && source != HostRole::Victim && !is_empty(value));
        if let Some(type_name) = further {
            let mut further = new_unit(UnitKind::Attribute, type_name, marking);
            add_leaves(&mut further, &mut path, value, &mut key_bytes)?;
            others.push(further);
        } else if key == TAGS && value.members().next().is_some() {
            others.extend(tag_units(&mut path, value, marking)?);
        } else if !stays_whole && is_national(key, source) {
            if key == "destination.ip" && !is_empty(value) {
                (national.kind, national.type_name) = (UnitKind::Attribute, TARGET.to_owned());
            }
            add_leaves(&mut national, &mut path, value, &mut key_bytes)?;
        } else {
            add_leaves(&mut own, &mut path, value, &mut key_bytes)?;
        }
        path.pop();
    }
    if !national.attributes.is_empty() {
        others.push(Unit { marking: marking.merge(victim), ..national });
    }
    Ok([own].into_iter().filter(|own| !own.attributes.is_empty()).chain(others).collect())
}

/// Whether a field stays in the country even if its event is shared: attack targets, internal hosts, the raw record and its hash,
/// the feed URL (which may contain a key), and unknown fields. A victim event leaves only as a notification, which needs its
/// details.
fn is_national(key: &str, source: HostRole) -> bool {
    let is_unknown_extra = key.starts_with("extra.") && !SHARED_EXTRAS.contains(&key);
    let may_name_target = key.starts_with("destination.") || key == "event_description.target" || is_unknown_extra;
    matches!(key, "raw" | "output" | "event_hash" | "feed.url")
        || key.ends_with(".local_ip")
        || key.ends_with(".local_hostname")
        || (may_name_target && source != HostRole::Victim)
        || FieldType::of(key).is_none()
}

/// The MISP type of a field that names the source or a file.
fn type_of(key: &str, source: HostRole) -> Option<&'static str> {
    match key {
        "source.ip" if source.is_machine() => Some("ip-src"),
        "source.ip" => Some("ip-dst"),
        "source.fqdn" => Some("domain"),
        "source.url" => Some("url"),
        _ => hash_type(key),
    }
}

/// The type of an event's main value. A URL's host and address are only context, because others may share them.
fn subject_type(event: &Value<'_>, source: HostRole) -> &'static str {
    const HASHES: [&str; 3] = ["malware.hash.sha256", "malware.hash.sha1", "malware.hash.md5"];
    let keys = source.is_machine().then_some("source.ip").into_iter();
    let mut keys =
        keys.chain(["source.url", "source.fqdn", "source.ip", "source.network", "source.account"]).chain(HASHES);
    match keys.find(|key| event.get(key).is_some_and(|value| !is_empty(value))) {
        Some("source.account") => Some("account"),
        Some("source.network") => type_of("source.ip", source),
        key => key.and_then(|key| type_of(key, source)),
    }
    .unwrap_or("event")
}

fn tag_units(path: &mut Path, tags: &Value<'_>, marking: &Marking) -> Result<Vec<Unit>, ParseError> {
    let mut units = Vec::new();
    let mut key_bytes = 0;
    for (ordinal, tag) in (0..).zip(tags.members()) {
        let mut unit = new_unit(UnitKind::Tag, "tag", marking);
        path.push(PathStep::Ordinal(ordinal));
        add_leaves(&mut unit, path, &tag, &mut key_bytes)?;
        path.pop();
        units.push(unit);
    }
    Ok(units)
}

fn add_leaves(unit: &mut Unit, path: &mut Path, value: &Value<'_>, key_bytes: &mut usize) -> Result<(), ParseError> {
    let before = unit.attributes.len();
    let mut below = |step, member: &Value<'_>| {
        path.push(step);
        add_leaves(unit, path, member, key_bytes)?;
        path.pop();
        Ok::<_, ParseError>(())
    };
    let leaf = match &value.kind {
        Kind::Scalar => value.raw,
        Kind::Object(members) => {
            members.iter().try_for_each(|(key, member)| below(PathStep::Key(key.as_ref().into()), member))?;
            "{}"
        }
        Kind::Array(_) | Kind::Long(_) => {
            (0..).zip(value.members()).try_for_each(|(ordinal, member)| below(PathStep::Ordinal(ordinal), &member))?;
            "[]"
        }
    };
    if unit.attributes.len() == before {
        *key_bytes += path_bytes(path) as usize;
        unit.attributes.push(Attribute { path: path.clone(), value: leaf.to_owned() });
    }
    if unit.attributes.len() > UNIT_ATTRIBUTES_MAX || *key_bytes > KEY_BYTES_MAX {
        return Err(ParseError::Overfull);
    }
    Ok(())
}
