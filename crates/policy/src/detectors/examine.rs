//! Runs the detectors over an object: marks each unit (a separately releasable part) by content, splits off more
//! sensitive titles and fields, and adds generalised forms and keyed pseudonyms of its sensitive identifiers.
//!
//! Generalised forms must be added before the attribute tree commits to the object.

use std::collections::BTreeMap;
use std::mem::take;
use std::ops::Range;

use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::coarser::{CoarserForm, address_of};
use cresset_protocol::object::cti::{Attribute, CtiObject, PathStep, Unit, UnitKind};
use cresset_protocol::object::marking::IdentifierRole;
use cresset_protocol::object::schema::{FieldRoles, NoRoles, Schema, UnitRole};
use cresset_protocol::object::units::Units;

use super::field::{
    FileTexts, common_prefix_len, decode_text, find_indicator_or_proposal_value, iter_labels, split_into_fields,
};
use super::findings::classify_object;
use super::repeats::{RestrictedValues, Restriction};
use super::role_detector::{KnownRoles, RoleDetector};
use super::{DetectorError, Detectors, RepeatedValue, RepeatedValueReport, refuse_classified, refuse_classified_file};

impl Detectors {
    /// Scans a newly parsed object for sensitive content, and tightens the restrictions (markings) of its units, the
    /// parts that can be shared separately. For example, a comment that quotes a secret address becomes a unit of its
    /// own, as restricted as that address. Identifiers of anyone but attackers also get coarser forms, such as a network
    /// for an address. Returns the units that were restricted because they repeat a restricted value.
    ///
    /// # Errors
    /// The object contains a classification mark, or too many restricted values.
    pub fn examine_in(
        &self,
        schema: &dyn Schema,
        object: &mut CtiObject,
    ) -> Result<RepeatedValueReport, DetectorError> {
        self.examine_with_files(schema, object, &FileTexts::new())
    }

    /// Like [`Self::examine_in`], and judges each field that carries one of the `files` by the text in it too.
    ///
    /// # Errors
    /// As [`Self::examine_in`].
    pub fn examine_with_files(
        &self,
        schema: &dyn Schema,
        object: &mut CtiObject,
        files: &FileTexts,
    ) -> Result<RepeatedValueReport, DetectorError> {
        // Officially classified material must not be shared at all.
        refuse_classified(&object.units)?;
        files.values().try_for_each(|text| refuse_classified_file(text))?;
        object.kind = classify_object(schema, object, &self.sources);

        // A unit can depend on any other, so first gather what the whole object says about its values:
        // which are restricted, and whose they are (their role: an attacker's or a victim's, say).
        let known = KnownRoles::new(schema, &object.units, &self.assets);
        let restricted =
            RestrictedValues::from_object(schema, object, &known).map_err(|_| DetectorError::TooManyIdentifiers)?;
        let role_tags = RoleTags::from_units(schema, &object.units);

        // Rebuilding units is costly, so skip the leading ones that need no change.
        let detector = RoleDetector { schema, assets: &self.assets, known: &known, files };
        let dry_run = UnitSplitter::new(detector, &restricted, &role_tags);
        let unchanged = object
            .units
            .iter()
            .take_while(|unit| !needs_coarser_forms(unit) && dry_run.needs_no_marking_or_split(unit))
            .count();
        if unchanged == object.units.len() {
            return Ok(RepeatedValueReport::default());
        }

        // Now do it for real. `known` borrows the units, which are about to change, so it needs its own copy.
        let known = known.into_owned();
        let detector = RoleDetector { schema, assets: &self.assets, known: &known, files };
        let splitter = UnitSplitter::new(detector, &restricted, &role_tags);
        Ok(self.split_off_sensitive_fields(schema, object, unchanged, splitter))
    }

    /// The most protected role among the identifiers in the text of a file that no object carries.
    ///
    /// # Errors
    /// The text contains a classification mark.
    pub fn examine_file(&self, text: &str) -> Result<IdentifierRole, DetectorError> {
        refuse_classified_file(text)?;

        let units = Units::default();
        let known = KnownRoles::new(&NoRoles, &units, &self.assets);
        let detector = RoleDetector { schema: &NoRoles, assets: &self.assets, known: &known, files: &FileTexts::new() };
        Ok(detector.detect_role_in_lone_file(text))
    }

    /// Rebuilds the units of `object`, the parts that can be shared separately, so that each sensitive field gets a
    /// more restricted unit of its own. An indicator can then be shared even if its comment names a victim. The
    /// first `unchanged` units are known to need no change. Reports the units that repeat a value from a more
    /// restricted one.
    fn split_off_sensitive_fields(
        &self,
        schema: &dyn Schema,
        object: &mut CtiObject,
        unchanged: usize,
        mut splitter: UnitSplitter<'_>,
    ) -> RepeatedValueReport {
        let mut report = RepeatedValueReport::default();

        // Take all units out, and put the unchanged ones straight back. `new_positions` maps old indices to new
        // ones.
        let mut new_positions = Vec::from_iter(0..unchanged as u32);
        let mut old_units = take(&mut object.units).into_iter();
        object.units.extend(old_units.by_ref().take(unchanged));

        // One unit may become several, so remember where each old one now starts.
        for old_unit in old_units {
            new_positions.push(object.units.len() as u32);
            for marked in splitter.mark_and_split(old_unit) {
                self.append_and_report_unit(schema, object, marked, &mut report);
            }
        }

        // Splitting has shifted the units, and `source` still holds an old index.
        for repeat in &mut report.listed {
            repeat.source = new_positions.get(repeat.source as usize).copied().unwrap_or_default();
        }
        report
    }

    /// Appends a unit to `object`, with any coarser forms that it needs. Reports it if it repeats a restricted value.
    fn append_and_report_unit(
        &self,
        schema: &dyn Schema,
        object: &mut CtiObject,
        marked: MarkedUnit,
        report: &mut RepeatedValueReport,
    ) {
        let MarkedUnit { mut unit, repeats } = marked;
        if let Some((source, restriction)) = repeats {
            record_repeated_value(report, &unit, object.units.len() as u32, source, &restriction);
        }

        // Add less precise forms that can be shared instead, such as the network of a victim's address.
        if needs_coarser_forms(&unit) {
            add_coarser_forms(schema, &mut unit, &object.uuid, self);
        }
        object.units.push(unit);
    }
}

/// Reports that `unit`, at `position`, repeats a value of the unit at `source`. Only counts it if the list is full.
fn record_repeated_value(
    report: &mut RepeatedValueReport,
    unit: &Unit,
    position: u32,
    source: u32,
    restriction: &Restriction,
) {
    if report.listed.len() >= REPEATS_LISTED_MAX {
        report.further += 1;
        return;
    }

    let type_name = unit.type_name.clone();
    report.listed.push(RepeatedValue { unit: position, type_name, source, restriction: restriction.describe() });
}

fn needs_coarser_forms(unit: &Unit) -> bool {
    unit.marking.identifier_role > Some(IdentifierRole::Attacker)
}

const REPEATS_LISTED_MAX: usize = 20;

/// Adds generalised values to a unit: a network, mail domain or pseudonym for its main value, and the hour and day of each time.
fn add_coarser_forms(schema: &dyn Schema, unit: &mut Unit, object: &ObjectUuid, detectors: &Detectors) {
    let subject = find_indicator_or_proposal_value(schema, unit).map(|attribute| attribute.path.clone());
    let is_proposal = schema.unit_role(unit) == UnitRole::Proposal;

    for attribute in take(&mut unit.attributes) {
        let is_subject = subject.as_ref() == Some(&attribute.path);
        let mut forms = Vec::new();
        for form in CoarserForm::ALL {
            if is_form_suited_to_field(form, is_subject)
                // Proposals get no pseudonym: anyone could propose guesses and see which one matches the victim's.
                && !(form == CoarserForm::Pseudonym && is_proposal)
                && let Some(value) = generalise_value(form, &attribute, object, detectors)
            {
                forms.push(build_coarser_attribute(&attribute, form, value));
            }
        }

        unit.attributes.push(attribute);
        unit.attributes.extend(forms);
    }
}

/// Whether `form` suits a unit's main value (its subject), or one of its other fields.
fn is_form_suited_to_field(form: CoarserForm, is_subject: bool) -> bool {
    match form {
        // A date that is a unit's main value is a date of birth, which rounding to the hour or day would not hide.
        CoarserForm::Hour | CoarserForm::Day => !is_subject,
        _ => is_subject,
    }
}

fn generalise_value(
    form: CoarserForm,
    attribute: &Attribute,
    object: &ObjectUuid,
    detectors: &Detectors,
) -> Option<String> {
    let holder = || detectors.networks.holder(address_of(&attribute.value)?);
    match form {
        CoarserForm::AutonomousSystem => Some(format!("\"AS{}\"", holder()?.autonomous_system)),
        CoarserForm::Country => Some(format!("\"{}\"", holder()?.country)),
        CoarserForm::Pseudonym => {
            let identifier = decode_text(attribute).filter(|text| !text.is_empty())?;
            Some(format!("\"{}\"", detectors.pseudonyms.as_ref()?.derive_pseudonym(object, &identifier)))
        }
        _ => form.of(&attribute.value),
    }
}

fn build_coarser_attribute(attribute: &Attribute, form: CoarserForm, value: String) -> Attribute {
    Attribute { path: [attribute.path.as_slice(), &[PathStep::Coarser(form)]].concat(), value }
}

/// Longest key that becomes the type of a unit.
const FIELD_BYTES_MAX: usize = 64;

struct MarkedUnit {
    unit: Unit,
    /// Set if this unit repeats a restricted value: the source unit's index before splitting, and the inherited restriction.
    repeats: Option<(u32, Restriction)>,
}

#[derive(Default)]
struct FieldFinding {
    restriction: Restriction,
    repeats: Option<(u32, Restriction)>,
}

/// Marks and splits an object's units, which must be passed in document order.
struct UnitSplitter<'a> {
    role_detector: RoleDetector<'a>,
    restricted: &'a RestrictedValues,
    role_tags: &'a RoleTags,
    /// The restricted elements enclosing the previous unit, outermost first. Nested units inherit their restrictions.
    enclosing: Vec<(Vec<PathStep>, Restriction)>,
}

impl<'a> UnitSplitter<'a> {
    const fn new(role_detector: RoleDetector<'a>, restricted: &'a RestrictedValues, role_tags: &'a RoleTags) -> Self {
        Self { role_detector, restricted, role_tags, enclosing: Vec::new() }
    }

    /// Whether a unit needs neither a stricter marking nor splitting. Valid only if the same was true of all earlier units.
    fn needs_no_marking_or_split(&self, unit: &Unit) -> bool {
        let (unit_finding, separable) = self.find_restrictions(unit, common_prefix_len(&unit.attributes));
        unit_finding.restriction.is_empty() && separable.is_empty()
    }

    /// Marks the next unit. Yields it, followed by a new unit for each field that was split off.
    fn mark_and_split(&mut self, mut unit: Unit) -> impl Iterator<Item = MarkedUnit> + use<> {
        let inherited = self.unwind_to_enclosing_restriction(&unit);
        unit.marking = inherited.apply_to(&unit.marking);

        let depth = common_prefix_len(&unit.attributes);
        let (unit_finding, mut separable) = self.find_restrictions(&unit, depth);
        if !unit_finding.restriction.is_empty() {
            if let Some(element) = find_list_member_path(&unit, depth) {
                self.enclosing.push((element.to_vec(), inherited.merge(&unit_finding.restriction)));
            }
            unit.marking = unit_finding.restriction.apply_to(&unit.marking);
        }

        // Split off only the fields that are still more sensitive than the unit.
        separable.retain(|(_, finding)| finding.restriction.tightens(&unit.marking));
        let split_units = split_off_fields(&mut unit, depth, separable);
        std::iter::once(MarkedUnit { unit, repeats: unit_finding.repeats }).chain(split_units)
    }

    /// Leaves the elements that end before `unit`, and returns the restriction of the innermost one that remains.
    fn unwind_to_enclosing_restriction(&mut self, unit: &Unit) -> Restriction {
        if let Some(first) = unit.attributes.first() {
            // An element's units are contiguous, so the first unit outside it ends the element.
            while self.enclosing.pop_if(|(element, _)| !first.path.starts_with(element)).is_some() {}
        }
        self.enclosing.last().map_or_default(|(_, restriction)| restriction.clone())
    }

    /// Returns the restriction on the whole unit, and the restricted fields that can be split off.
    fn find_restrictions(&self, unit: &Unit, depth: usize) -> (FieldFinding, Vec<(Range<usize>, FieldFinding)>) {
        let subject = find_indicator_or_proposal_value(self.role_detector.schema, unit);
        let tagged_role = self.role_tags.find_role(unit);
        let fields = split_into_fields(unit);

        let mut unit_finding = FieldFinding::default();
        let mut separable = Vec::new();
        for field in &fields {
            let attributes = unit.attributes.get(field.clone()).unwrap_or_default();
            let finding = self.find_field_restriction(unit, attributes, subject, tagged_role);
            if !finding.restriction.tightens(&unit.marking) {
                continue;
            }

            if fields.len() > 1 && self.can_split_off(unit, attributes, depth) {
                separable.push((field.clone(), finding));
            } else {
                unit_finding.restriction = unit_finding.restriction.merge(&finding.restriction);
                unit_finding.repeats = unit_finding.repeats.or(finding.repeats);
            }
        }

        (unit_finding, separable)
    }

    /// Returns whether the unit is useful without `field`: true of comments, and of container fields such as the title.
    fn can_split_off(&self, unit: &Unit, field: &[Attribute], depth: usize) -> bool {
        let schema = self.role_detector.schema;
        let is_comment = field
            .first()
            .is_some_and(|first| first.path.len() == depth + 1 && schema.roles(unit, first).has(FieldRoles::COMMENT));
        unit.kind == UnitKind::Container || is_comment
    }

    /// Returns the restriction that one field needs, for the identifiers in it and for any restricted value that it repeats.
    fn find_field_restriction(
        &self,
        unit: &Unit,
        attributes: &[Attribute],
        subject: Option<&Attribute>,
        tagged_role: Option<IdentifierRole>,
    ) -> FieldFinding {
        let detected_role =
            attributes.iter().map(|attribute| self.role_detector.detect_role(unit, attribute, subject)).max();

        let mut finding = FieldFinding::default();
        let RoleDetector { schema, files, .. } = self.role_detector;
        if let Some(source) = self.restricted.find_inherited_restriction(schema, unit, attributes, files) {
            let role = resolve_unknown_role(source.restriction.role, tagged_role);
            finding.restriction = Restriction { limits: source.restriction.limits.clone(), role };
            if !finding.restriction.is_empty() {
                finding.repeats = Some((source.unit, finding.restriction.clone()));
            }
        }

        // The more protective of the two roles wins.
        let own_role = resolve_unknown_role(detected_role.unwrap_or_default(), tagged_role);
        finding.restriction.role = finding.restriction.role.max(own_role);
        finding
    }
}

/// The path of the unit's element if it is a member of a list. Only those contain other units.
fn find_list_member_path(unit: &Unit, depth: usize) -> Option<&[PathStep]> {
    let element = unit.attributes.first()?.path.get(..depth)?;

    // A single field must not restrict its siblings.
    let is_field = unit.kind == UnitKind::Other && unit.uuid.is_none() && split_into_fields(unit).len() == 1;
    if is_field || matches!(element.last(), None | Some(PathStep::Key(_))) {
        return None;
    }
    Some(element)
}

fn key_at(attribute: &Attribute, depth: usize) -> Option<&str> {
    match attribute.path.get(depth) {
        Some(PathStep::Key(key)) => Some(key),
        _ => None,
    }
}

/// Moves sensitive fields out of `unit`, a separately shareable part of a document, and returns a new unit for
/// each. A comment that names a victim can then be withheld while the rest is shared. Each of `fields` is a range
/// of the unit's attributes with the restriction that it needs; the ranges must ascend. `depth` is where a field's
/// name stands in its attributes' paths.
fn split_off_fields(unit: &mut Unit, depth: usize, fields: Vec<(Range<usize>, FieldFinding)>) -> Vec<MarkedUnit> {
    if fields.is_empty() {
        return Vec::new();
    }

    // Take all attributes out, and deal them in one pass to the old unit or a new one. `position` counts those
    // already dealt.
    let mut attributes = take(&mut unit.attributes).into_iter();
    let mut position = 0;
    let mut new_units = Vec::with_capacity(fields.len());
    for (field, FieldFinding { restriction, repeats }) in fields {
        // The attributes before this field stay where they were.
        unit.attributes.extend(attributes.by_ref().take(field.start - position));
        let field_attributes: Vec<Attribute> = attributes.by_ref().take(field.len()).collect();
        position = field.end;

        // The new unit has the old one's handling rules (marking), tightened by the field's restriction.
        let new_unit = Unit {
            kind: UnitKind::Other,
            type_name: choose_type_name(&field_attributes, depth).to_owned(),
            uuid: None,
            marking: restriction.apply_to(&unit.marking),
            attributes: field_attributes,
        };
        new_units.push(MarkedUnit { unit: new_unit, repeats });
    }

    // The attributes after the last field stay too.
    unit.attributes.extend(attributes);
    new_units
}

/// Names the type of a split-off field after its key, if that is short and plain.
fn choose_type_name(field: &[Attribute], depth: usize) -> &str {
    match field.first().and_then(|first| key_at(first, depth)) {
        Some(key) if key.len() <= FIELD_BYTES_MAX && key.is_ascii() => key,
        _ => "text",
    }
}

/// The role that each tagged element states, by element path.
struct RoleTags(BTreeMap<Vec<PathStep>, IdentifierRole>);

impl RoleTags {
    fn from_units(schema: &dyn Schema, units: &Units) -> Self {
        let mut roles: BTreeMap<Vec<PathStep>, IdentifierRole> = BTreeMap::new();
        for unit in units.of_kind(UnitKind::Tag) {
            for (tag, text) in iter_labels(schema, &unit) {
                let role = IdentifierRole::of_tag(&text.replace(char::is_whitespace, "").to_ascii_lowercase());
                if let (Some(role), Some(element)) = (role, find_tagged_element(&tag.path)) {
                    let element_role = roles.entry(element.to_vec()).or_default();
                    *element_role = role.max(*element_role);
                }
            }
        }
        Self(roles)
    }

    /// The role tagged on the unit's element, if any.
    fn find_role(&self, unit: &Unit) -> Option<IdentifierRole> {
        if self.0.is_empty() {
            return None;
        }

        let first = unit.attributes.first()?;
        let element = answering_element(unit);
        if let Some(role) = self.0.get(element) {
            return Some(*role);
        }
        if !element.is_empty() {
            return None;
        }

        // A wrapped event, such as `{"Event": ...}`, has the wrapper's key as its path.
        let wrapper = first.path.get(..1)?;
        self.0.get(wrapper).copied()
    }
}

/// The path of the element, such as a MISP attribute, whose role tags apply to a unit. Empty if that is the whole object.
pub fn answering_element(unit: &Unit) -> &[PathStep] {
    let shared = unit.attributes.first().and_then(|first| first.path.get(..common_prefix_len(&unit.attributes)));
    let shared = shared.unwrap_or_default();
    // Data derived from an element is stored below a `PathStep::Tag` of that element.
    let shared = shared.split(|step| matches!(step, PathStep::Tag(_))).next().unwrap_or_default();
    let member = shared.iter().rposition(|step| matches!(step, PathStep::Uuid(_) | PathStep::Ordinal(_)));
    member.and_then(|member| shared.get(..=member)).unwrap_or_default()
}

/// Replaces an unknown role with the tagged one, if any.
fn resolve_unknown_role(role: IdentifierRole, tagged_role: Option<IdentifierRole>) -> IdentifierRole {
    if role == IdentifierRole::Unknown { tagged_role.unwrap_or(role) } else { role }
}

/// The path of the element that carries a tag: the parent of the tag's list.
fn find_tagged_element(tag: &[PathStep]) -> Option<&[PathStep]> {
    let member = tag.iter().rposition(|step| !matches!(step, PathStep::Key(_)))?;
    tag.get(..member.checked_sub(1)?)
}
