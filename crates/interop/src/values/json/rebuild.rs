//! Rebuilds a document that was [`cut`](super::cut), or members of one of its arrays, from any subset of its units.

use std::collections::{BTreeSet, HashMap};

use cresset_protocol::object::coarser::CoarserForm;
use cresset_protocol::object::cti::{Attribute, Path, PathStep, Unit};
use cresset_protocol::object::marking::Marking;
use cresset_protocol::object::units::Units;

use crate::values::error::{Loss, RebuildError};
use crate::values::json::document::DocumentBuilder;
use crate::values::json::in_order;
use crate::values::json::units::is_derived;

/// The disclosed part of one array member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RebuiltMember {
    /// The path step that identifies the member in the array.
    pub step: PathStep,
    /// Its text, without generalised values; `{}` if it has nothing else.
    pub json: String,
    /// The strictest marking of its units.
    pub marking: Marking,
    /// Values disclosed only in generalised form: the path inside the member, the most precise form, and its token.
    pub generalised: Vec<(Path, CoarserForm, String)>,
}

/// Inserts all fields except derived and generalised ones. The caller adds whatever a redacted document still needs.
///
/// # Errors
/// The fields do not form a JSON document.
pub fn rebuild(units: &Units) -> Result<DocumentBuilder, RebuildError> {
    let mut document = DocumentBuilder::default();
    for unit in units.iter() {
        original_fields(&unit).try_for_each(|field| document.insert(&field.path, &field.value))?;
    }
    Ok(document)
}

/// Rebuilds the members of the JSON array at the path `list`, such as the objects of a STIX bundle, and passes them
/// to `visit` one at a time, so that the whole document is never built. `units` are the separately shared pieces of
/// the document, and one member can consist of several. A complete copy yields the members in document order.
///
/// # Errors
/// As [`rebuild`]. Also fails if a unit spans several members, or if `visit` fails.
pub fn each_member(
    units: &Units,
    list: &[&str],
    mut visit: impl FnMut(RebuiltMember) -> Result<(), RebuildError>,
) -> Result<(), RebuildError> {
    let list: Path = list.iter().map(|key| PathStep::Key((*key).into())).collect();

    // A copy with withheld parts is sorted by handling rules, so the units of one member can be far apart. Find the
    // last of each first, to know when a member is complete.
    let last_units = find_last_unit_per_member(units, &list)?;

    let mut assembler = MemberAssembler { depth: list.len() + 1, unfinished: HashMap::new() };
    for (number, unit) in units.iter().enumerate() {
        // `step` identifies the member that this unit belongs to. Units outside the array are skipped.
        let Some(step) = find_member_step(&unit, &list)? else { continue };
        let is_last = last_units.get(step) == Some(&number);

        if let Some(member) = assembler.add_unit(&unit, step, is_last)? {
            visit(member)?;
        }
    }
    Ok(())
}

/// Collects the units of an array's members until each member is complete.
struct MemberAssembler {
    /// The number of path steps that lead to a member.
    depth: usize,
    unfinished: HashMap<PathStep, PartialMember>,
}

impl MemberAssembler {
    /// Adds a unit to the member at `step`, and returns that member if the unit is its last.
    fn add_unit(&mut self, unit: &Unit, step: &PathStep, is_last: bool) -> Result<Option<RebuiltMember>, RebuildError> {
        // Fast path: most members are one unit, which can be written without building a tree.
        let is_only_unit = is_last && !self.unfinished.contains_key(step);
        if is_only_unit && let Some(member) = serialise_unit(unit, step, self.depth) {
            return Ok(Some(member));
        }

        let mut member = self.unfinished.remove(step).unwrap_or_else(|| PartialMember::new(unit.marking.clone()));
        member.add_unit(unit, self.depth)?;
        if is_last {
            return Ok(Some(member.finish(step.clone())));
        }
        self.unfinished.insert(step.clone(), member);
        Ok(None)
    }
}

/// Finds the number of the last unit of each member of the array at `list`.
fn find_last_unit_per_member(units: &Units, list: &[PathStep]) -> Result<HashMap<PathStep, usize>, RebuildError> {
    let mut last_units = HashMap::new();
    for (number, unit) in units.iter().enumerate() {
        if let Some(step) = find_member_step(&unit, list)? {
            last_units.insert(step.clone(), number);
        }
    }
    Ok(last_units)
}

/// Writes a member straight from its only unit, if that has just original fields in document order.
fn serialise_unit(unit: &Unit, step: &PathStep, depth: usize) -> Option<RebuiltMember> {
    if unit.attributes.iter().any(is_derived) {
        return None;
    }
    let json = in_order::serialise_fields(&unit.attributes, depth)?;
    Some(RebuiltMember { step: step.clone(), json, marking: unit.marking.clone(), generalised: Vec::new() })
}

/// An array member whose units have not all been seen yet.
struct PartialMember {
    document: DocumentBuilder,
    marking: Marking,
    generalised: Vec<(Path, CoarserForm, String)>,
}

impl PartialMember {
    fn new(marking: Marking) -> Self {
        Self { document: DocumentBuilder::default(), marking, generalised: Vec::new() }
    }

    /// Adds the fields of a unit. The first `depth` steps of their paths lead to the member, and are dropped.
    fn add_unit(&mut self, unit: &Unit, depth: usize) -> Result<(), RebuildError> {
        for field in original_fields(unit) {
            self.document.insert(field.path.get(depth..).unwrap_or_default(), &field.value)?;
        }

        self.marking = self.marking.merge(&unit.marking);
        for (path, form, field) in find_generalised_values(unit) {
            self.generalised.push((path.get(depth..).unwrap_or_default().to_vec(), form, field.value.clone()));
        }
        Ok(())
    }

    fn finish(self, step: PathStep) -> RebuiltMember {
        let text = self.document.finish().and_then(|bytes| String::from_utf8(bytes).ok());
        let json = text.unwrap_or_else(|| "{}".to_owned());
        RebuiltMember { step, json, marking: self.marking, generalised: self.generalised }
    }
}

/// The values that [`rebuild`] leaves out because only a generalised form is shown, once for each field, type and form.
pub fn generalised_losses(units: &Units) -> Vec<Loss> {
    let mut losses = BTreeSet::new();
    for unit in units.iter() {
        for (_, form, field) in find_generalised_values(&unit) {
            let key = super::keys(field).next_back().unwrap_or("value");
            losses.insert(format!("`{key}` of `{}`: only its {}", unit.type_name, form.name()));
        }
    }
    losses.into_iter().map(|what| Loss { what }).collect()
}

fn original_fields(unit: &Unit) -> impl Iterator<Item = &Attribute> {
    unit.attributes.iter().filter(|field| !is_derived(field))
}

/// The most precise generalised form of each withheld value. Forms directly follow their value, most precise first.
fn find_generalised_values(unit: &Unit) -> impl Iterator<Item = (&[PathStep], CoarserForm, &Attribute)> {
    let mut before: Option<&[PathStep]> = None;
    original_fields(unit).filter_map(move |field| {
        let Some((path, form)) = field.coarser_of() else {
            before = Some(&field.path);
            return None;
        };
        (before.replace(path) != Some(path)).then_some((path, form, field))
    })
}

fn find_member_step<'u>(unit: &'u Unit, list: &[PathStep]) -> Result<Option<&'u PathStep>, RebuildError> {
    let mut steps = original_fields(unit).map(|field| {
        let step = field.path.strip_prefix(list)?.first()?;
        matches!(step, PathStep::Uuid(_) | PathStep::Ordinal(_)).then_some(step)
    });
    let first = steps.next().flatten();
    if steps.all(|step| step == first) { Ok(first) } else { Err(RebuildError::Astride) }
}
