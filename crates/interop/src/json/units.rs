//! Cuts any JSON document into units, by a format's rule (`protocol-spec/04-object.md`, 4.2).

use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::limits::{OBJECT_PATHS_BYTES_MAX, UNIT_ATTRIBUTES_MAX};
use cresset_protocol::object::cti::{Attribute, Path, PathStep, Unit, UnitKind, path_bytes};
use cresset_protocol::object::marking::Marking;
use cresset_protocol::object::units::Units;

use crate::error::ParseError;
use crate::json::parser::{Kind, Value};
use crate::json::steps::PathStepAllocator;

/// Maximum number of units inside one top-level unit, which is held in memory as a whole.
const OPEN_UNITS_MAX: usize = 1 << 17;
/// Maximum total size of the paths inside one top-level unit.
const OPEN_PATHS_BYTES_MAX: u64 = 128 << 20;
/// The path step under which derived units are stored. It cannot collide with a JSON member's step.
const DERIVED: &str = "derived";
/// The unit type of an ordinary array member that is split off because another member of its array is a unit.
const SIBLING: &str = "member";

/// One step from the root of a document to a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step<'a> {
    /// A member of an object.
    Key(&'a str),
    /// A zero-based array index. Only the rule sees it, because stored paths contain no positions.
    Index(usize),
}

/// Describes a unit that starts at a JSON value.
#[derive(Clone, Debug)]
pub struct UnitSpec {
    /// The kind of unit.
    pub kind: UnitKind,
    /// The format's name for the unit's type. It must not contain a value.
    pub type_name: String,
    /// Identifies the unit in its array. Unlike an ordinal, it leaves no gap if detectors later restrict a sibling.
    pub uuid: Option<ObjectUuid>,
    /// The unit's own marking, which is merged with its parent's.
    pub marking: Marking,
    /// Units derived from this one.
    pub derived: Vec<DerivedUnit>,
}

/// A unit computed from the document, such as a value in a pattern. It is indexed and subject to policy, but never rebuilt.
#[derive(Clone, Debug)]
pub struct DerivedUnit {
    /// The kind of unit.
    pub kind: UnitKind,
    /// The format's name for the unit's type.
    pub type_name: String,
    /// The unit's UUID.
    pub uuid: Option<ObjectUuid>,
    /// The unit's own marking, which is merged with that of the unit it is derived from.
    pub marking: Marking,
    /// Distinct keys, each with the token of a JSON scalar.
    pub fields: Vec<(&'static str, String)>,
}

impl UnitSpec {
    /// A unit without a UUID or derived units.
    pub fn new(kind: UnitKind, type_name: impl Into<String>, marking: Marking) -> Self {
        Self { kind, type_name: type_name.into(), uuid: None, marking, derived: Vec::new() }
    }

    /// Sets the UUID.
    #[must_use]
    pub fn with_uuid(self, uuid: ObjectUuid) -> Self {
        Self { uuid: Some(uuid), ..self }
    }
}

/// Cuts a document into units, the container first.
///
/// `rule` is called at least once for every value below the root. Where it returns `Some`, that value and its descendants form a
/// unit, except for nested units. If an array contains any unit, each of its members becomes a unit, which preserves their order.
///
/// # Errors
/// Any error from `rule`, or [`ParseError::Overfull`] if a unit or the object exceeds its limits.
pub fn cut(
    document: &Value<'_>,
    container: UnitSpec,
    mut rule: impl FnMut(&[Step<'_>], &Value<'_>) -> Result<Option<UnitSpec>, ParseError>,
) -> Result<Units, ParseError> {
    let rule: SplitRule<'_> = &mut rule;
    let mut cutter =
        JsonSplitter { rule, path: Path::new(), open: Vec::new(), done: Units::default(), paths: 0, flushed: 0 };
    let marking = container.marking.clone();
    cutter.unit(container, document, &[], &marking)?;
    cutter.flush();
    Ok(match cutter.open.pop() {
        Some(container) => cutter.done.behind(container),
        None => cutter.done,
    })
}

/// Whether a field belongs to a [`DerivedUnit`].
pub fn is_derived(field: &Attribute) -> bool {
    field.path.iter().any(|step| matches!(step, PathStep::Tag(name) if name == DERIVED))
}

/// The keys in the path of a field, outermost first.
pub fn keys(field: &Attribute) -> impl DoubleEndedIterator<Item = &str> {
    field.path.iter().filter_map(|step| match step {
        PathStep::Key(key) => Some(key.as_str()),
        _ => None,
    })
}

type SplitRule<'r> = &'r mut dyn FnMut(&[Step<'_>], &Value<'_>) -> Result<Option<UnitSpec>, ParseError>;

struct JsonSplitter<'r> {
    rule: SplitRule<'r>,
    path: Path,
    /// The container, followed by the units that may still receive fields.
    open: Vec<Unit>,
    done: Units,
    /// Total size of all paths. `flushed` is its value at the last flush.
    paths: u64,
    flushed: u64,
}

/// The unit that receives the fields at the current position.
#[derive(Clone, Copy)]
struct EnclosingUnit<'m> {
    unit: usize,
    marking: &'m Marking,
}

impl JsonSplitter<'_> {
    /// Opens a unit at the current path; `marking` is its effective one.
    fn unit(
        &mut self,
        part: UnitSpec,
        value: &Value<'_>,
        place: &[Step<'_>],
        marking: &Marking,
    ) -> Result<(), ParseError> {
        let unit = self.open(part.kind, part.type_name, part.uuid, marking.clone());
        self.inside(value, place, EnclosingUnit { unit, marking })?;
        let mut steps = PathStepAllocator::default();
        for DerivedUnit { kind, type_name, uuid, marking: own, fields } in part.derived {
            let own = own.merge(marking);
            let step = steps.next(uuid.map(|uuid| PathStep::Uuid(uuid.0)), &own, Some(marking));
            let unit = self.open(kind, type_name, uuid, own);
            self.path.extend([PathStep::Tag(DERIVED.into()), step]);
            for (key, token) in fields {
                self.path.push(PathStep::Key(key.into()));
                self.put(unit, token)?;
                self.path.pop();
            }
            self.path.truncate(self.path.len() - 2);
        }
        Ok(())
    }

    /// Assigns the contents of `value` to the enclosing unit or to nested units.
    fn inside(&mut self, value: &Value<'_>, place: &[Step<'_>], around: EnclosingUnit<'_>) -> Result<(), ParseError> {
        match &value.kind {
            Kind::Object(members) if !members.is_empty() => {
                let mut place = place.to_vec();
                for (key, member) in members {
                    place.push(Step::Key(key));
                    self.path.push(PathStep::Key(key.as_ref().into()));
                    match (self.rule)(&place, member)? {
                        Some(part) => {
                            let marking = merged(&part.marking, around.marking)?;
                            self.unit(part, member, &place, &marking)?;
                        }
                        None => self.inside(member, &place, around)?,
                    }
                    self.leave(around);
                    place.pop();
                }
                Ok(())
            }
            Kind::Array(_) | Kind::Long(_) if self.opens_any(value, place)? => self.list(value, place, around),
            _ => self.keep(value, around),
        }
    }

    fn list(&mut self, list: &Value<'_>, place: &[Step<'_>], around: EnclosingUnit<'_>) -> Result<(), ParseError> {
        let mut place = place.to_vec();
        let mut steps = PathStepAllocator::default();
        for (index, member) in list.members().enumerate() {
            place.push(Step::Index(index));
            let part = (self.rule)(&place, &member)?;
            let part = part.unwrap_or_else(|| UnitSpec::new(UnitKind::Other, SIBLING, around.marking.clone()));
            let marking = merged(&part.marking, around.marking)?;
            self.path.push(steps.next(part.uuid.map(|uuid| PathStep::Uuid(uuid.0)), &marking, Some(around.marking)));
            self.unit(part, &member, &place, &marking)?;
            self.leave(around);
            place.pop();
        }
        Ok(())
    }

    fn opens_any(&mut self, value: &Value<'_>, place: &[Step<'_>]) -> Result<bool, ParseError> {
        if value.kind == Kind::Scalar {
            return Ok(false);
        }
        let mut place = place.to_vec();
        let mut opens = |step, member: &Value<'_>| {
            place.push(step);
            let opens = (self.rule)(&place, member)?.is_some() || self.opens_any(member, &place)?;
            place.pop();
            Ok::<_, ParseError>(opens)
        };
        for (key, member) in value.fields() {
            if opens(Step::Key(key), member)? {
                return Ok(true);
            }
        }
        for (index, member) in value.members().enumerate() {
            if opens(Step::Index(index), &member)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn keep(&mut self, value: &Value<'_>, around: EnclosingUnit<'_>) -> Result<(), ParseError> {
        match &value.kind {
            Kind::Scalar => self.put(around.unit, value.raw.to_owned()),
            Kind::Object(members) if members.is_empty() => self.put(around.unit, "{}".to_owned()),
            Kind::Array(members) if members.is_empty() => self.put(around.unit, "[]".to_owned()),
            Kind::Object(members) => members
                .iter()
                .try_for_each(|(key, member)| self.keep_at(PathStep::Key(key.as_ref().into()), member, around)),
            Kind::Array(_) | Kind::Long(_) => (0..)
                .zip(value.members())
                .try_for_each(|(ordinal, member)| self.keep_at(PathStep::Ordinal(ordinal), &member, around)),
        }
    }

    fn keep_at(&mut self, step: PathStep, value: &Value<'_>, around: EnclosingUnit<'_>) -> Result<(), ParseError> {
        self.path.push(step);
        self.keep(value, around)?;
        self.path.pop();
        Ok(())
    }

    fn open(&mut self, kind: UnitKind, type_name: String, uuid: Option<ObjectUuid>, marking: Marking) -> usize {
        self.open.push(Unit { kind, type_name, uuid, marking, attributes: Vec::new() });
        self.open.len() - 1
    }

    fn put(&mut self, unit: usize, value: String) -> Result<(), ParseError> {
        let Some(unit) = self.open.get_mut(unit) else { return Ok(()) };
        unit.attributes.push(Attribute { path: self.path.clone(), value });
        self.paths += path_bytes(&self.path);
        let is_overfull = unit.attributes.len() > UNIT_ATTRIBUTES_MAX
            || self.open.len() > OPEN_UNITS_MAX
            || self.paths - self.flushed > OPEN_PATHS_BYTES_MAX
            || self.paths > OBJECT_PATHS_BYTES_MAX;
        if is_overfull { Err(ParseError::Overfull) } else { Ok(()) }
    }

    /// Leaves a member. On returning to the container, flushes the completed units.
    fn leave(&mut self, around: EnclosingUnit<'_>) {
        self.path.pop();
        if around.unit == 0 {
            self.flush();
        }
    }

    fn flush(&mut self) {
        self.done.extend(self.open.drain(1..).filter(|unit| !unit.attributes.is_empty()));
        self.flushed = self.paths;
    }
}

fn merged(own: &Marking, around: &Marking) -> Result<Marking, ParseError> {
    let marking = own.merge(around);
    if marking != *own {
        marking.check_limits()?;
    }
    Ok(marking)
}

#[cfg(test)]
mod tests;
