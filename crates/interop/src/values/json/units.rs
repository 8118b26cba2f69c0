//! Cuts any JSON document into units, by a format's rule (`protocol-spec/04-object.md`, 4.2).

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, HashSet};

use cresset_protocol::codec::encode;
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::limits::{OBJECT_PATHS_BYTES_MAX, UNIT_ATTRIBUTES_MAX};
use cresset_protocol::object::cti::{Attribute, Path, PathStep, Unit, UnitKind, path_bytes, path_keys};
use cresset_protocol::object::marking::Marking;
use cresset_protocol::object::units::Units;
use sha2::{Digest, Sha256};

use super::parser::{Kind, Value};
use crate::values::error::ParseError;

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
    pub kind: UnitKind,
    /// The format's name for the unit's type. It must not contain a value.
    pub type_name: String,
    /// Identifies the unit in its array. Unlike an ordinal, it leaves no gap if detectors later restrict a sibling.
    pub uuid: Option<ObjectUuid>,
    /// The unit's own marking, which is merged with its parent's.
    pub marking: Marking,
    pub derived: Vec<DerivedUnit>,
}

/// A unit computed from the document, such as a value in a pattern. It is indexed and subject to policy, but never rebuilt.
#[derive(Clone, Debug)]
pub struct DerivedUnit {
    pub kind: UnitKind,
    /// The format's name for the unit's type.
    pub type_name: String,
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
    let mut cutter = JsonSplitter {
        rule,
        path: Path::new(),
        open: Vec::new(),
        done: Units::default(),
        total_path_bytes: 0,
        flushed: 0,
    };
    let marking = container.marking.clone();
    cutter.add_unit(container, document, &[], &marking)?;
    cutter.flush_completed_units();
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
    path_keys(&field.path)
}

type SplitRule<'r> = &'r mut dyn FnMut(&[Step<'_>], &Value<'_>) -> Result<Option<UnitSpec>, ParseError>;

struct JsonSplitter<'r> {
    rule: SplitRule<'r>,
    path: Path,
    /// The container, followed by the units that may still receive fields.
    open: Vec<Unit>,
    done: Units,
    /// Total size of all paths. `flushed` is its value at the last flush.
    total_path_bytes: u64,
    flushed: u64,
}

/// The unit that receives the fields at the current position.
#[derive(Clone, Copy)]
struct EnclosingUnit<'m> {
    unit: usize,
    marking: &'m Marking,
}

impl JsonSplitter<'_> {
    /// Makes the JSON `value` a unit, a part of its document that can be shared or withheld separately. `spec`
    /// describes the unit, `place` is where the value stands, and `marking` has its handling rules, including
    /// inherited ones. Also adds the units that the format derives from it, such as one for each address in a STIX
    /// pattern.
    fn add_unit(
        &mut self,
        spec: UnitSpec,
        value: &Value<'_>,
        place: &[Step<'_>],
        marking: &Marking,
    ) -> Result<(), ParseError> {
        let unit = self.open_unit(spec.kind, spec.type_name, spec.uuid, marking.clone());
        self.split_value(value, place, EnclosingUnit { unit, marking })?;
        self.add_derived_units(spec.derived, marking)
    }

    fn open_unit(&mut self, kind: UnitKind, type_name: String, uuid: Option<ObjectUuid>, marking: Marking) -> usize {
        self.open.push(Unit { kind, type_name, uuid, marking, attributes: Vec::new() });
        self.open.len() - 1
    }

    /// Adds the units derived from the one at the current path, whose marking is `marking`. They are not in the
    /// document, so they go below a reserved step that no JSON member can have.
    fn add_derived_units(&mut self, derived_units: Vec<DerivedUnit>, marking: &Marking) -> Result<(), ParseError> {
        let mut steps = PathStepAllocator::default();
        for derived in derived_units {
            // A derived unit is at least as restricted as its source. Its path names it by its UUID if possible.
            let derived_marking = derived.marking.merge(marking);
            let uuid_step = derived.uuid.map(|uuid| PathStep::Uuid(uuid.0));
            let step = steps.allocate(uuid_step, &derived_marking, Some(marking));
            let derived_unit = self.open_unit(derived.kind, derived.type_name, derived.uuid, derived_marking);

            // Go down these two steps, add the fields there, and come back up.
            self.path.extend([PathStep::Tag(DERIVED.into()), step]);
            for (key, token) in derived.fields {
                self.path.push(PathStep::Key(key.into()));
                self.add_field(derived_unit, token)?;
                self.path.pop();
            }
            self.path.truncate(self.path.len() - 2);
        }
        Ok(())
    }

    /// Distributes the contents of a JSON `value` among units, the parts of a document that can be shared
    /// separately. A member for which the format asks gets a unit of its own, and everything else joins the
    /// `enclosing` one.
    fn split_value(
        &mut self,
        value: &Value<'_>,
        place: &[Step<'_>],
        enclosing: EnclosingUnit<'_>,
    ) -> Result<(), ParseError> {
        match &value.kind {
            Kind::Object(members) if !members.is_empty() => self.split_object(value, place, enclosing),

            // If a unit starts anywhere in an array, each member becomes a unit, which preserves their order.
            Kind::Array(_) | Kind::Long(_) if self.contains_unit(value, place)? => {
                self.split_array(value, place, enclosing)
            }

            // No unit starts in here, so add the value's leaves to the enclosing unit.
            _ => self.flatten_value(value, enclosing),
        }
    }

    /// Distributes each member of an object among units.
    fn split_object(
        &mut self,
        object: &Value<'_>,
        place: &[Step<'_>],
        enclosing: EnclosingUnit<'_>,
    ) -> Result<(), ParseError> {
        // Keep two paths in step: `place` is shown to the format, and `self.path` is stored with each field.
        let mut place = place.to_vec();
        for (key, member) in object.fields() {
            place.push(Step::Key(key));
            self.path.push(PathStep::Key(key.into()));
            match (self.rule)(&place, member)? {
                Some(spec) => {
                    let marking = merge_markings(&spec.marking, enclosing.marking)?;
                    self.add_unit(spec, member, &place, &marking)?;
                }
                None => self.split_value(member, &place, enclosing)?,
            }
            self.leave_member_and_maybe_flush(enclosing);
            place.pop();
        }
        Ok(())
    }

    /// Makes each member of an array a unit. One that the format's rule passes over gets the enclosing marking.
    fn split_array(
        &mut self,
        list: &Value<'_>,
        place: &[Step<'_>],
        enclosing: EnclosingUnit<'_>,
    ) -> Result<(), ParseError> {
        let mut place = place.to_vec();
        let mut steps = PathStepAllocator::default();
        for (index, member) in list.members().enumerate() {
            place.push(Step::Index(index));
            let spec = (self.rule)(&place, &member)?;
            let spec = spec.unwrap_or_else(|| UnitSpec::new(UnitKind::Other, SIBLING, enclosing.marking.clone()));
            let marking = merge_markings(&spec.marking, enclosing.marking)?;

            let uuid_step = spec.uuid.map(|uuid| PathStep::Uuid(uuid.0));
            self.path.push(steps.allocate(uuid_step, &marking, Some(enclosing.marking)));
            self.add_unit(spec, &member, &place, &marking)?;
            self.leave_member_and_maybe_flush(enclosing);
            place.pop();
        }
        Ok(())
    }

    /// Whether the format's rule starts a unit anywhere inside `value`.
    fn contains_unit(&mut self, value: &Value<'_>, place: &[Step<'_>]) -> Result<bool, ParseError> {
        if value.kind == Kind::Scalar {
            return Ok(false);
        }

        let mut place = place.to_vec();
        for (key, member) in value.fields() {
            place.push(Step::Key(key));
            if self.is_or_contains_unit(member, &place)? {
                return Ok(true);
            }
            place.pop();
        }

        for (index, member) in value.members().enumerate() {
            place.push(Step::Index(index));
            if self.is_or_contains_unit(&member, &place)? {
                return Ok(true);
            }
            place.pop();
        }
        Ok(false)
    }

    fn is_or_contains_unit(&mut self, value: &Value<'_>, place: &[Step<'_>]) -> Result<bool, ParseError> {
        Ok((self.rule)(place, value)?.is_some() || self.contains_unit(value, place)?)
    }

    fn flatten_value(&mut self, value: &Value<'_>, enclosing: EnclosingUnit<'_>) -> Result<(), ParseError> {
        match &value.kind {
            Kind::Scalar => self.add_field(enclosing.unit, value.raw.to_owned()),
            Kind::Object(members) if members.is_empty() => self.add_field(enclosing.unit, "{}".to_owned()),
            Kind::Array(members) if members.is_empty() => self.add_field(enclosing.unit, "[]".to_owned()),
            Kind::Object(members) => members.iter().try_for_each(|(key, member)| {
                self.flatten_member(PathStep::Key(key.as_ref().into()), member, enclosing)
            }),
            Kind::Array(_) | Kind::Long(_) => (0..)
                .zip(value.members())
                .try_for_each(|(ordinal, member)| self.flatten_member(PathStep::Ordinal(ordinal), &member, enclosing)),
        }
    }

    fn flatten_member(
        &mut self,
        step: PathStep,
        value: &Value<'_>,
        enclosing: EnclosingUnit<'_>,
    ) -> Result<(), ParseError> {
        self.path.push(step);
        self.flatten_value(value, enclosing)?;
        self.path.pop();
        Ok(())
    }

    fn add_field(&mut self, unit: usize, value: String) -> Result<(), ParseError> {
        let Some(unit) = self.open.get_mut(unit) else { return Ok(()) };
        unit.attributes.push(Attribute { path: self.path.clone(), value });
        self.total_path_bytes += path_bytes(&self.path);
        let is_overfull = unit.attributes.len() > UNIT_ATTRIBUTES_MAX
            || self.open.len() > OPEN_UNITS_MAX
            || self.total_path_bytes - self.flushed > OPEN_PATHS_BYTES_MAX
            || self.total_path_bytes > OBJECT_PATHS_BYTES_MAX;
        if is_overfull { Err(ParseError::Overfull) } else { Ok(()) }
    }

    /// Leaves a member. On returning to the container, flushes the completed units.
    fn leave_member_and_maybe_flush(&mut self, enclosing: EnclosingUnit<'_>) {
        self.path.pop();
        if enclosing.unit == 0 {
            self.flush_completed_units();
        }
    }

    fn flush_completed_units(&mut self) {
        self.done.extend(self.open.drain(1..).filter(|unit| !unit.attributes.is_empty()));
        self.flushed = self.total_path_bytes;
    }
}

fn merge_markings(own: &Marking, enclosing: &Marking) -> Result<Marking, ParseError> {
    let marking = own.merge(enclosing);
    if marking != *own {
        marking.check_limits()?;
    }
    Ok(marking)
}

/// Assigns path steps to the members of an array, so that withheld members leave no visible gaps.
#[derive(Default)]
pub(crate) struct PathStepAllocator {
    used: HashSet<PathStep>,
    next_ordinal: u32,
    /// The next ordinal for each marking other than the container's, keyed by that marking's first ordinal.
    next_ordinal_by_marking: BTreeMap<u32, u32>,
}

impl PathStepAllocator {
    /// Returns `named` if it is unused, otherwise the next ordinal for `marking`. If the member is a unit, `outer` is the marking
    /// of the unit that contains the array.
    pub(crate) fn allocate(&mut self, named: Option<PathStep>, marking: &Marking, outer: Option<&Marking>) -> PathStep {
        let mut step = match named {
            Some(step) if self.used.insert(step.clone()) => return step,
            _ if outer.is_none_or(|outer| outer == marking) => {
                self.next_ordinal += 1;
                PathStep::Ordinal(self.next_ordinal - 1)
            }
            // A member with another marking is numbered apart, so that withholding it leaves no gap.
            _ => PathStep::Ordinal(self.allocate_ordinal_for_marking(marking)),
        };

        while self.used.contains(&step)
            && let PathStep::Ordinal(ordinal) = &mut step
        {
            *ordinal = ordinal.wrapping_add(1);
        }

        self.used.insert(step.clone());
        step
    }

    fn allocate_ordinal_for_marking(&mut self, marking: &Marking) -> u32 {
        let first = first_ordinal_for_marking(marking);
        let mut ordinal = self.next_ordinal_by_marking.get(&first).copied().unwrap_or(first);
        while self.used.contains(&PathStep::Ordinal(ordinal)) {
            ordinal = ordinal.wrapping_add(1);
        }

        self.next_ordinal_by_marking.insert(first, ordinal.wrapping_add(1));
        ordinal
    }
}

/// The first ordinal for a marking. Ranges are far apart, so that one reveals nothing about the size of another.
fn first_ordinal_for_marking(marking: &Marking) -> u32 {
    let digest: [u8; 32] = Sha256::digest(encode(marking)).into();
    let [a, b, c, d, ..] = digest;
    u32::from_be_bytes([a, b, c, d]) >> 1 | 1 << 31
}
