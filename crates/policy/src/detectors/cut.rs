//! Marks each unit (a separately releasable part of an object) by content, and splits off more sensitive titles and comments.

use std::mem::take;
use std::ops::Range;

use cresset_protocol::object::cti::{Attribute, PathStep, Unit, UnitKind};
use cresset_protocol::object::schema::FieldRoles;

use super::answers::{RoleTags, settled};
use super::field::{common_steps, fields, identifier};
use super::look::RoleDetector;
use super::repeats::RestrictedValues;
use super::restriction::Restriction;

/// Longest key that becomes the type of a unit.
const FIELD_BYTES_MAX: usize = 64;

pub(super) struct MarkedUnit {
    pub(super) unit: Unit,
    /// Set if this unit repeats a restricted value: the source unit's index before splitting, and the inherited restriction.
    pub(super) repeats: Option<(u32, Restriction)>,
}

#[derive(Default)]
struct FieldFinding {
    restriction: Restriction,
    repeats: Option<(u32, Restriction)>,
}

/// Marks and splits an object's units, which must be passed in document order.
pub(super) struct UnitSplitter<'a> {
    look: RoleDetector<'a>,
    restricted: &'a RestrictedValues,
    answers: &'a RoleTags,
    /// The restricted elements enclosing the previous unit, outermost first. Nested units inherit their restrictions.
    around: Vec<(Vec<PathStep>, Restriction)>,
}

impl<'a> UnitSplitter<'a> {
    pub(super) const fn new(look: RoleDetector<'a>, restricted: &'a RestrictedValues, answers: &'a RoleTags) -> Self {
        Self { look, restricted, answers, around: Vec::new() }
    }

    /// Whether a unit needs neither a stricter marking nor splitting. Valid only if the same was true of all earlier units.
    pub(super) fn leaves_unchanged(&self, unit: &Unit) -> bool {
        let (own, apart) = self.examine(unit, common_steps(&unit.attributes));
        own.restriction.is_none() && apart.is_empty()
    }

    /// Marks the next unit. Yields it, followed by a new unit for each field that was split off.
    pub(super) fn cut(&mut self, mut unit: Unit) -> impl Iterator<Item = MarkedUnit> + use<> {
        if let Some(first) = unit.attributes.first() {
            // An element's units are contiguous, so the first unit outside it ends the element.
            while self.around.pop_if(|(element, _)| !first.path.starts_with(element)).is_some() {}
        }
        let inherited = self.around.last().map(|(_, restriction)| restriction.clone()).unwrap_or_default();
        unit.marking = inherited.applied_to(&unit.marking);
        let depth = common_steps(&unit.attributes);
        let (own, mut apart) = self.examine(&unit, depth);
        if !own.restriction.is_none() {
            let element = unit.attributes.first().and_then(|first| first.path.get(..depth));
            // Only list members contain other units; a single field must not restrict its siblings.
            let is_field = unit.kind == UnitKind::Other && unit.uuid.is_none() && fields(&unit).len() == 1;
            let member =
                element.filter(|element| !is_field && !matches!(element.last(), None | Some(PathStep::Key(_))));
            self.around.extend(member.map(|element| (element.to_vec(), inherited.and(&own.restriction))));
            unit.marking = own.restriction.applied_to(&unit.marking);
        }
        apart.retain(|(_, finding)| finding.restriction.tightens(&unit.marking));
        let moved = take_fields(&mut unit, depth, apart);
        std::iter::once(MarkedUnit { unit, repeats: own.repeats }).chain(moved)
    }

    /// Returns the restriction on the whole unit, and the restricted fields that can be split off.
    fn examine(&self, unit: &Unit, depth: usize) -> (FieldFinding, Vec<(Range<usize>, FieldFinding)>) {
        let schema = self.look.schema;
        let subject = identifier(schema, unit);
        let answer = self.answers.on(unit);
        let fields = fields(unit);
        let mut own = FieldFinding::default();
        let mut apart = Vec::new();
        for field in &fields {
            let attributes = unit.attributes.get(field.clone()).unwrap_or_default();
            let seen = attributes.iter().map(|attribute| self.look.at(unit, attribute, subject)).max();
            let mut finding = FieldFinding::default();
            if let Some(source) = self.restricted.repeated_in(schema, unit, attributes) {
                let role = settled(source.restriction.role, answer);
                finding.restriction = Restriction { limits: source.restriction.limits.clone(), role };
                finding.repeats = (!finding.restriction.is_none()).then(|| (source.unit, finding.restriction.clone()));
            }
            finding.restriction.role = finding.restriction.role.max(settled(seen.unwrap_or_default(), answer));
            if !finding.restriction.tightens(&unit.marking) {
                continue;
            }
            // Comments and container fields such as the title can be split off, because the rest is useful without them.
            let is_comment = attributes.first().is_some_and(|first| {
                first.path.len() == depth + 1 && schema.roles(unit, first).has(FieldRoles::COMMENT)
            });
            if fields.len() > 1 && (unit.kind == UnitKind::Container || is_comment) {
                apart.push((field.clone(), finding));
            } else {
                own.restriction = own.restriction.and(&finding.restriction);
                own.repeats = own.repeats.or(finding.repeats);
            }
        }
        (own, apart)
    }
}

fn key_at(attribute: &Attribute, depth: usize) -> Option<&str> {
    match attribute.path.get(depth) {
        Some(PathStep::Key(key)) => Some(key),
        _ => None,
    }
}

/// Moves fields, in ascending order, into units of their own.
fn take_fields(unit: &mut Unit, depth: usize, fields: Vec<(Range<usize>, FieldFinding)>) -> Vec<MarkedUnit> {
    if fields.is_empty() {
        return Vec::new();
    }
    let mut attributes = take(&mut unit.attributes).into_iter();
    let mut taken = 0;
    let mut moved = Vec::with_capacity(fields.len());
    for (field, FieldFinding { restriction, repeats }) in fields {
        unit.attributes.extend(attributes.by_ref().take(field.start - taken));
        let of_field: Vec<Attribute> = attributes.by_ref().take(field.len()).collect();
        taken = field.end;
        let key = of_field.first().and_then(|first| key_at(first, depth));
        let unit = Unit {
            kind: UnitKind::Other,
            type_name: key.filter(|key| key.len() <= FIELD_BYTES_MAX && key.is_ascii()).unwrap_or("text").to_owned(),
            uuid: None,
            marking: restriction.applied_to(&unit.marking),
            attributes: of_field,
        };
        moved.push(MarkedUnit { unit, repeats });
    }
    unit.attributes.extend(attributes);
    moved
}
