//! Detectors: whose identifiers an object holds, and where. They run before anything is decided or committed.
//!
//! Values are seen here only. What is found goes into the markings of the object's units: a field that tells of somebody who
//! needs protecting leaves its unit and becomes one of its own, so that a victim in a title keeps back the title and not the
//! event. What decides is the role: an attacker's identifier may stand anywhere, a victim's nowhere that travels, and one
//! whose role nobody stated waits for a person.
//!
//! Pure and bounded: the work grows with the size of the object alone, whatever it says.

mod answers;
mod classified;
mod coarser;
mod field;
mod findings;
mod information;
mod internal;
mod ipv6;
mod known;
mod look;
mod mailbox;
mod names;
mod networks;
mod pseudonym;
mod text;
mod victims;

use std::mem::take;
use std::ops::Range;

use cresset_protocol::object::cti::{Attribute, CtiObject, PathStep, Unit, UnitKind};
use cresset_protocol::object::marking::{Handling, IdentifierRole, Marking, Pap, Tlp};
use cresset_protocol::object::units::Units;
use thiserror::Error;

pub use classified::Authority;
pub use findings::findings;
pub use information::{NationalSources, stated_kind};
pub use internal::{Internal, InternalError};
pub use networks::{NetworkTable, NetworkTableError};
pub use pseudonym::PseudonymKey;
pub use victims::Victims;

use answers::{Answers, settled};
use field::{common_steps, fields, identifier, name};
use known::Known;
use look::Look;

/// Name and version of the detectors, as recorded with each release. What they found is claimed: only who has the values can repeat it.
pub const DETECTORS_VERSION: &str = "cresset-detectors/1";

/// The detectors of one hub.
#[derive(Clone, Debug, Default)]
pub struct Detectors {
    /// What is on the hub's own side.
    pub internal: Internal,
    /// Whose networks are whose, for coarser forms of addresses.
    pub networks: NetworkTable,
    /// The hub's key for pseudonyms; without one nothing has any.
    pub pseudonyms: Option<PseudonymKey>,
    /// Whose objects stay national by default.
    pub sources: NationalSources,
}

impl Detectors {
    /// Marks what an object that was just parsed holds of others, moves fields that need another marking out of their units,
    /// and puts coarser forms beside the identifiers of whoever is not an attacker.
    ///
    /// # Errors
    /// A classification mark anywhere in the object; more identifiers than one search can hold.
    pub fn examine(&self, object: &mut CtiObject) -> Result<(), DetectorError> {
        refuse_classified(&object.units)?;
        object.kind = information::kind_of(object, &self.sources);
        let known = Known::of(&object.units).map_err(|_| DetectorError::TooManyIdentifiers)?;
        let look = Look { internal: &self.internal, known: &known };
        let answers = Answers::of(&object.units);
        let mut examined = Examined::default();
        for unit in take(&mut object.units) {
            for mut unit in examined.cut(unit, &look, &answers) {
                if unit.marking.identifier_role > Some(IdentifierRole::Attacker) {
                    coarser::add(&mut unit, &object.uuid, self);
                }
                object.units.push(unit);
            }
        }
        Ok(())
    }
}

#[derive(Default)]
struct Examined {
    /// Elements around the last unit that turned out to be somebody's, outermost first, and whose: units inside them are too.
    around: Vec<(Vec<PathStep>, IdentifierRole)>,
}

impl Examined {
    /// The next unit as it has to be marked, and behind it the fields that left it.
    fn cut(&mut self, mut unit: Unit, look: &Look<'_>, answers: &Answers) -> impl Iterator<Item = Unit> + use<> {
        if let Some(first) = unit.attributes.first() {
            // An element ends where something outside it begins: the units inside follow each other.
            while self.around.pop_if(|(element, _)| !first.path.starts_with(element)).is_some() {}
        }
        if let Some((_, role)) = self.around.last() {
            unit.marking = unit.marking.merge(&told_of(*role));
        }
        let stated = unit.marking.identifier_role.unwrap_or_default();
        let subject = identifier(&unit);
        let fields = fields(&unit);
        let answer = answers.on(&unit);
        let (mut own, mut apart) = (stated, Vec::new());
        for field in &fields {
            let attributes = unit.attributes.get(field.clone()).unwrap_or_default();
            let role = attributes.iter().map(|attribute| look.at(&unit, attribute, subject)).max().unwrap_or_default();
            let role = settled(role, answer);
            let holds_subject = subject.is_some_and(|s| attributes.iter().any(|attribute| std::ptr::eq(attribute, s)));
            if holds_subject || fields.len() == 1 || unit.kind == UnitKind::Tag {
                own = own.max(role);
            } else if role > stated {
                apart.push((field.clone(), role));
            }
        }
        if own > stated {
            let element = unit.attributes.first().and_then(|first| first.path.get(..common_steps(&unit.attributes)));
            // Only members of lists have others inside; a single field stands in its element beside them.
            let member = element.filter(|element| !matches!(element.last(), None | Some(PathStep::Key(_))));
            self.around.extend(member.map(|element| (element.to_vec(), own)));
            unit.marking = unit.marking.merge(&told_of(own));
        }
        apart.retain(|(_, role)| *role > own);
        let moved = take_fields(&mut unit, apart);
        std::iter::once(unit).chain(moved)
    }
}

/// A marking that says nothing else, to be merged.
fn told_of(role: IdentifierRole) -> Marking {
    let handling = Handling { pap: Pap::Clear, identifier_role: Some(role), ..Handling::new(Tlp::Clear) };
    Marking::stated(handling).expect("it has no list or text that could be too long")
}

/// Moves fields, in ascending order, into units of their own.
fn take_fields(unit: &mut Unit, fields: Vec<(Range<usize>, IdentifierRole)>) -> Vec<Unit> {
    if fields.is_empty() {
        return Vec::new();
    }
    let mut attributes = take(&mut unit.attributes).into_iter();
    let mut taken = 0;
    let mut moved = Vec::with_capacity(fields.len());
    for (field, role) in fields {
        unit.attributes.extend(attributes.by_ref().take(field.start - taken));
        let of_field: Vec<Attribute> = attributes.by_ref().take(field.len()).collect();
        taken = field.end;
        let name = of_field.first().map(name).filter(|name| name.len() <= FIELD_BYTES_MAX && name.is_ascii());
        moved.push(Unit {
            kind: UnitKind::Other,
            type_name: name.unwrap_or("text").to_owned(),
            uuid: None,
            marking: unit.marking.merge(&told_of(role)),
            attributes: of_field,
        });
    }
    unit.attributes.extend(attributes);
    moved
}

/// Longest key that becomes the type of a unit.
const FIELD_BYTES_MAX: usize = 64;

/// Looks for classification marks. Whoever gets an error keeps no copy of the object: not in store, queues or logs.
///
/// # Errors
/// The first mark.
pub fn refuse_classified(units: &Units) -> Result<(), DetectorError> {
    for unit in units.iter() {
        // A label may say it in a code that no text search knows: `nato:classification="NS"`.
        if let Some(scheme) = unit.marking.classifications.first() {
            let place = format!("a label of a unit of type `{}`", unit.type_name);
            return Err(DetectorError::classified(Authority::of_scheme(scheme), &place));
        }
        for attribute in &unit.attributes {
            if let Some(authority) = field::text(attribute).and_then(|text| classified::mark_in(&text)) {
                let place = format!("`{}` of a unit of type `{}`", name(attribute), unit.type_name);
                return Err(DetectorError::classified(authority, &place));
            }
        }
    }
    Ok(())
}

/// Longest place that an error names.
const PLACE_CHARS_MAX: usize = 120;

/// Why an object cannot be taken in.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum DetectorError {
    /// It carries a classification mark.
    #[error("{authority} classification mark in {place}: this network is not approved for classified information")]
    Classified {
        /// Whose mark.
        authority: Authority,
        /// Field and type, never a value.
        place: String,
    },
    /// More identifiers than can be looked for at once.
    #[error("more identifiers of victims than can be looked for; hint: publish the object in parts")]
    TooManyIdentifiers,
}

impl DetectorError {
    fn classified(authority: Authority, place: &str) -> Self {
        Self::Classified { authority, place: place.chars().filter(|c| !c.is_control()).take(PLACE_CHARS_MAX).collect() }
    }
}
