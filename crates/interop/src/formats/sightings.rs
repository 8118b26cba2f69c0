//! The format in which hubs exchange sightings.
//!
//! A batch is a separate object, because only an event's owner can change the event. It refers to events and attributes by UUID,
//! without their content. Each sighting has its attribute's marking, so it is shared no more widely.
//!
//! ```json
//! {
//!   "uuid": "0b1c6a52-3f0e-4b8b-9d5e-6f1f1a2b3c4d", "timestamp": "1795302750",
//!   "Sighting": [{
//!     "uuid": "95ab6a27-f79f-4d68-a06e-41992e7c1cdf", "event_uuid": "4075a79b-df77-4627-9e48-3a807c357204",
//!     "attribute_uuid": "212a103c-2cbf-48bb-a820-e38f161ffca9", "date_sighting": "1795302749", "type": "0"
//!   }]
//! }
//! ```

use cresset_protocol::domain::NATIVE;
use cresset_protocol::ids::{ObjectUuid, ObjectVersion, UnixSeconds};
use cresset_protocol::object::cti::{Attribute, CtiObject, PathStep, Unit, UnitKind};
use cresset_protocol::object::marking::{HandlingRules, Marking};
use cresset_protocol::object::schema::{MispSchema, Schema};
use cresset_protocol::object::units::Units;
use cresset_protocol::object::view::VerifiedView;

use super::format::{
    Format, FormatCategory, ParseError, ParsedObject, RebuildError, TransferScope, check_media_type,
    new_intelligence_object, new_unit,
};
use crate::values::json::{DocumentBuilder, quote_json_string};
use crate::values::labelling::unrestricted_handling_rules;

/// Media type of batches.
pub const SIGHTINGS_MEDIA_TYPE: &str = "application/vnd.cresset.sightings+json";

/// Maximum number of sightings in a batch.
pub const BATCH_MAX: usize = 1_000;

/// The format of batches. Only hubs make them, with [`batch`].
#[derive(Clone, Copy, Debug, Default)]
pub struct SightingsFormat;

impl Format for SightingsFormat {
    fn media_type(&self) -> &'static str {
        SIGHTINGS_MEDIA_TYPE
    }

    fn category(&self) -> FormatCategory {
        FormatCategory::Reference
    }

    fn transfer_scope(&self) -> TransferScope {
        TransferScope::AirGaps
    }

    fn parse_all(&self, _: &[u8]) -> Result<Vec<ParsedObject>, ParseError> {
        Err(ParseError::NotThisFormat { format: "publishable", reason: "sightings are reported, not published" })
    }

    fn rebuild(&self, view: &VerifiedView) -> Result<Vec<u8>, RebuildError> {
        read(view)?;
        serialise_units(view.units())
    }

    /// A batch uses MISP's keys.
    fn schema(&self) -> &dyn Schema {
        &MispSchema
    }
}

/// A report that an attribute was seen.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sighting {
    /// The sighting's UUID, the same at every hub.
    pub uuid: ObjectUuid,
    /// The event that holds the attribute.
    pub event: ObjectUuid,
    /// The attribute that was seen.
    pub attribute: ObjectUuid,
    /// When it was seen.
    pub seen: UnixSeconds,
    pub kind: SightingKind,
}

/// The kind of a sighting, as numbered in MISP.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SightingKind {
    /// Type 0: the value was observed.
    Seen,
    /// Type 1: the value is a false positive.
    FalsePositive,
    /// Type 2: the value has expired.
    Expired,
}

impl SightingKind {
    /// MISP's number.
    pub const fn number(self) -> u8 {
        match self {
            Self::Seen => 0,
            Self::FalsePositive => 1,
            Self::Expired => 2,
        }
    }

    /// Looks up a kind by MISP's number.
    pub const fn of_number(number: u8) -> Option<Self> {
        match number {
            0 => Some(Self::Seen),
            1 => Some(Self::FalsePositive),
            2 => Some(Self::Expired),
            _ => None,
        }
    }
}

/// A sighting under the marking of its attribute.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MarkedSighting {
    pub sighting: Sighting,
    /// Whether the sender is forwarding another hub's sighting.
    pub is_passed_on: bool,
    /// The strictest marking of the attribute, its MISP object and its event.
    pub marking: Marking,
}

/// Creates a batch. `exercise` applies to all of it, since exercise data is never mixed with real data.
pub fn batch(uuid: ObjectUuid, created_at: UnixSeconds, exercise: bool, sightings: &[MarkedSighting]) -> CtiObject {
    // The container reveals only that a batch exists.
    let empty = HandlingRules { exercise, ..unrestricted_handling_rules() };
    let marking = Marking::stated(empty).expect("a marking without lists or texts is within the limits");

    let attributes = vec![
        build_quoted_attribute(vec![PathStep::Key("uuid".into())], &uuid.hyphenated()),
        build_quoted_attribute(vec![PathStep::Key("timestamp".into())], &created_at.0.to_string()),
    ];
    let container = Unit { uuid: Some(uuid), attributes, ..new_unit(UnitKind::Container, "sightings", &marking) };

    let units: Units = std::iter::once(container).chain(sightings.iter().map(build_sighting_unit)).collect();
    let native = serialise_units(&units).unwrap_or_default();
    new_intelligence_object(SIGHTINGS_MEDIA_TYPE, uuid, ObjectVersion(created_at.0), marking, units, &native)
}

fn build_sighting_unit(marked: &MarkedSighting) -> Unit {
    let MarkedSighting { sighting, is_passed_on, marking } = marked;
    let passed_on = is_passed_on.then(|| (PASSED_ON, "1".to_owned()));

    let mut attributes = Vec::new();
    for (name, value) in encode_fields(sighting).into_iter().chain(passed_on) {
        let path = vec![PathStep::Key(LIST.into()), PathStep::Uuid(sighting.uuid.0), PathStep::Key(name.into())];
        attributes.push(build_quoted_attribute(path, &value));
    }
    Unit { uuid: Some(sighting.uuid), attributes, ..new_unit(UnitKind::Other, "sighting", marking) }
}

/// `text` must not need JSON escapes.
fn build_quoted_attribute(path: Vec<PathStep>, text: &str) -> Attribute {
    Attribute { path, value: format!("\"{text}\"") }
}

/// Makes a batch without sightings, whose container has a title and these further text fields. Hubs that do not know them ignore them.
pub fn notice(uuid: ObjectUuid, created_at: UnixSeconds, title: &str, fields: &[(&str, &str)]) -> CtiObject {
    let empty = batch(uuid, created_at, false, &[]);
    let field = |&(key, text): &(&str, &str)| Attribute {
        path: vec![PathStep::Key(key.into())],
        value: quote_json_string(text),
    };
    let extend = |mut container: Unit| {
        container.attributes.extend([("info", title)].iter().chain(fields).map(field));
        container
    };

    let units: Units = empty.units.into_iter().map(extend).collect();
    let native = serialise_units(&units).unwrap_or_default();
    CtiObject { units, native_digest: NATIVE.digest(&[&native]), ..empty }
}

const LIST: &str = "Sighting";
const PASSED_ON: &str = "passed_on";

fn encode_fields(sighting: &Sighting) -> [(&'static str, String); 5] {
    [
        ("uuid", sighting.uuid.hyphenated()),
        ("event_uuid", sighting.event.hyphenated()),
        ("attribute_uuid", sighting.attribute.hyphenated()),
        ("date_sighting", sighting.seen.0.to_string()),
        ("type", sighting.kind.number().to_string()),
    ]
}

/// The sightings of a view.
///
/// # Errors
/// Fails for another format, more than [`BATCH_MAX`] sightings, or a unit that is not a sighting.
pub fn read(view: &VerifiedView) -> Result<Vec<MarkedSighting>, RebuildError> {
    check_media_type(view, SIGHTINGS_MEDIA_TYPE)?;
    let units = view.units().iter().filter(|unit| unit.kind != UnitKind::Container);
    let sightings: Option<Vec<MarkedSighting>> = units.take(BATCH_MAX + 1).map(|unit| parse_sighting(&unit)).collect();
    sightings.filter(|sightings| sightings.len() <= BATCH_MAX).ok_or(RebuildError::NoSighting)
}

fn parse_sighting(unit: &Unit) -> Option<MarkedSighting> {
    let text = |name: &str| {
        let has_name =
            |attribute: &&Attribute| matches!(attribute.path.last(), Some(PathStep::Key(key)) if key == name);
        let token = &unit.attributes.iter().find(has_name)?.value;
        token.strip_prefix('"')?.strip_suffix('"')
    };
    let uuid = |name: &str| ObjectUuid::parse_hyphenated(text(name)?).ok();

    let sighting = Sighting {
        uuid: uuid("uuid").filter(|uuid| Some(*uuid) == unit.uuid)?,
        event: uuid("event_uuid")?,
        attribute: uuid("attribute_uuid")?,
        seen: UnixSeconds(text("date_sighting")?.parse().ok()?),
        kind: SightingKind::of_number(text("type")?.parse().ok()?)?,
    };
    Some(MarkedSighting { sighting, is_passed_on: text(PASSED_ON).is_some(), marking: unit.marking.clone() })
}

fn serialise_units(units: &Units) -> Result<Vec<u8>, RebuildError> {
    let mut document = DocumentBuilder::default();
    for unit in units.iter() {
        for attribute in &unit.attributes {
            document.insert(&attribute.path, &attribute.value)?;
        }
    }
    Ok(document.finish_or_empty())
}

#[cfg(test)]
mod tests {

    use cresset_protocol::object::attribute_tree::{AttributeSeed, AttributeTree};
    use cresset_protocol::object::marking::Tlp;
    use cresset_protocol::object::publish_share::{PublishShare, PublishedObject};
    use cresset_protocol::object::view;
    use cresset_protocol::suite::Suite;

    use super::*;

    fn seen(number: u8, tlp: Tlp) -> MarkedSighting {
        let sighting = Sighting {
            uuid: ObjectUuid([number; 16]),
            event: ObjectUuid([1; 16]),
            attribute: ObjectUuid([2; 16]),
            seen: UnixSeconds(1_795_302_750),
            kind: SightingKind::FalsePositive,
        };
        MarkedSighting { sighting, is_passed_on: number == 4, marking: Marking::new(tlp) }
    }

    fn view_of(object: &CtiObject, keep: impl Fn(usize) -> bool) -> VerifiedView {
        let tree = AttributeTree::build(object, AttributeSeed::new([7; 32])).unwrap();
        let published = PublishedObject::new(object, &tree);
        let strictest = object.strictest_marking();
        let share = PublishShare::new(Suite::Hybrid2026, published, strictest);
        view::verify(&tree.view(&|unit, _| keep(unit)).unwrap().to_bytes(), &share).unwrap()
    }

    #[test]
    fn a_hub_reads_the_sightings_that_it_was_given_under_their_markings() {
        let all = [seen(3, Tlp::Clear), seen(4, Tlp::Amber), seen(5, Tlp::Green)];
        let batch = batch(ObjectUuid([9; 16]), UnixSeconds(7), false, &all);
        assert_eq!(read(&view_of(&batch, |_| true)).unwrap(), all);
        let part = view_of(&batch, |unit| unit != 2);
        assert_eq!(read(&part).unwrap().len(), 2);
        let document: serde_json::Value = serde_json::from_slice(&SightingsFormat.rebuild(&part).unwrap()).unwrap();
        assert_eq!(document["timestamp"], "7");
        assert_eq!(document["Sighting"].as_array().unwrap().len(), 2);
        assert_eq!(document["Sighting"][0]["type"], "1");
    }

    #[test]
    fn the_container_tells_nothing_and_weakens_nothing() {
        let batch = batch(ObjectUuid([9; 16]), UnixSeconds(7), true, &[seen(3, Tlp::Amber)]);
        assert_eq!((batch.marking.tlp, batch.marking.exercise), (Tlp::Clear, true));
        let units: Vec<Unit> = batch.units.into_iter().collect();
        assert_eq!(units[1].marking, Marking::new(Tlp::Amber));
        let told: String = units[0].attributes.iter().map(|attribute| attribute.value.as_str()).collect();
        assert_eq!(told, format!("\"{}\"\"7\"", ObjectUuid([9; 16]).hyphenated()));
    }

    #[test]
    fn what_is_no_sighting_is_refused() {
        let whole = batch(ObjectUuid([9; 16]), UnixSeconds(7), false, &[seen(3, Tlp::Clear)]);
        let refused = |other: &CtiObject| assert!(read(&view_of(other, |_| true)).is_err(), "{other:?}");
        refused(&CtiObject { media_type: "application/json".to_owned(), ..whole.clone() });
        let changed = |change: &dyn Fn(&mut Unit)| {
            let mut units: Vec<Unit> = whole.units.iter().map(|unit| unit.into_owned()).collect();
            change(&mut units[1]);
            refused(&CtiObject { units: units.into(), ..whole.clone() });
        };
        changed(&|sighting| sighting.uuid = None);
        changed(&|sighting| drop(sighting.attributes.remove(2)));
        changed(&|sighting| sighting.attributes[4].value = "\"3\"".to_owned());
        changed(&|sighting| sighting.attributes[3].value = "\"-1\"".to_owned());
        changed(&|sighting| sighting.attributes[1].value = "\"../..\"".to_owned());
    }
}
