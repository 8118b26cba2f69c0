//! Applies restriction hints to a parsed object (`protocol-spec/06-policy.md`, section 10): they tighten markings, and fields
//! without a role are not shared. Only the origin runs this; recipients and auditors see the resulting markings.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use cresset_protocol::object::cti::{Attribute, ObjectKind, PathStep, Unit, UnitKind};
use cresset_protocol::object::marking::{HandlingRules, HeldReason, IdentifierRole, Marking, MarkingError, Pap, Tlp};
use cresset_protocol::object::schema::{FieldRoles, Schema};
use cresset_protocol::object::units::Units;
use sha2::{Digest, Sha256};

use super::RestrictionSigns;
use super::attached::FileTexts;
use super::findings::{RestrictionFinding, RestrictionScanner};
use crate::formats::format::{Format, ParseError, ParsedObject, Warning};
use crate::values::json::keys;
use crate::values::labelling::{escape_for_display, unrestricted_handling_rules};
pub use crate::values::warning::Fingerprint;

/// Maximum number of individual warnings about restriction hints and withheld fields.
const WARNINGS_MAX: usize = 20;
/// The type name of units that hold fields split off by this pass.
pub(crate) const FIELD: &str = "field";

/// A reviewer's decision about the restriction hints in a field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SignVerdict {
    /// The restriction hints mean this label. Any clearly stated level and any named victim still apply.
    Label(Tlp),
    /// The restriction hints do not restrict anything.
    FalseAlarm,
}

/// The fingerprint of a unit. Positions, references and structure, such as labels and times of modification, do not count.
pub fn fingerprint(schema: &dyn Schema, unit: &Unit) -> Fingerprint {
    let counts = |field: &&Attribute| {
        !schema.roles(unit, field).has(FieldRoles::MODIFIED | FieldRoles::STRUCTURE | FieldRoles::REFERENCE)
            && field.coarser_of().is_none()
    };
    let mut digest = Sha256::new();
    for field in unit.attributes.iter().filter(counts) {
        for text in keys(field).chain([field.value.as_str()]) {
            digest.update((text.len() as u64).to_be_bytes());
            digest.update(text);
        }
    }
    digest.finalize().first_chunk().copied().unwrap_or_default()
}

/// The id under which a reviewer's verdict is stored. It includes the element, so the same text elsewhere is reviewed anew.
fn compute_verdict_key(unit_fingerprint: Fingerprint, element: &[PathStep], text: &str) -> Fingerprint {
    let mut digest = Sha256::new_with_prefix(unit_fingerprint);
    for step in element {
        if let PathStep::Uuid(uuid) = step {
            digest.update(uuid);
        }
    }
    digest.chain_update(text).finalize().first_chunk().copied().unwrap_or_default()
}

/// The outermost list element on a path that has no UUID, if any. Its index is not a stable identity.
fn find_element_without_uuid(element: &[PathStep]) -> Option<&[PathStep]> {
    let start = element.iter().rposition(|step| matches!(step, PathStep::Uuid(_))).unwrap_or(0);
    let member = element.iter().skip(start).position(|step| matches!(step, PathStep::Ordinal(_)))?;
    element.get(..=start + member)
}

/// Applies the restriction hints in an object, and adds warnings about them. It never relaxes a marking.
///
/// # Errors
/// Fails if a merged marking exceeds its size limits.
pub fn restrict(
    format: &dyn Format,
    parsed: &mut ParsedObject,
    verdicts: &BTreeMap<Fingerprint, SignVerdict>,
) -> Result<(), ParseError> {
    restrict_and_read_files(format, parsed, verdicts).map(drop)
}

/// Like [`restrict`], and returns the text of the object's files for the detectors.
///
/// # Errors
/// As [`restrict`].
pub fn restrict_and_read_files(
    format: &dyn Format,
    parsed: &mut ParsedObject,
    verdicts: &BTreeMap<Fingerprint, SignVerdict>,
) -> Result<FileTexts, ParseError> {
    let schema = format.schema();
    let mut pass = RestrictionPass::new(verdicts);
    let files = pass.scan_object(format, parsed);
    if pass.findings_by_element.is_empty() && pass.fields_to_split.is_empty() {
        return Ok(files);
    }

    // A hint can apply to units before its own, so markings change only once all are scanned.
    let object = &mut parsed.object;
    pass.hash_content_into_finding_ids(schema, &object.units);
    object.units = pass.restrict_units(std::mem::take(&mut object.units))?;
    if let Some(container) = object.units.first() {
        object.marking = object.marking.merge(&container.marking);
    }

    pass.report_warnings(&mut parsed.warnings);
    Ok(files)
}

/// Why a field is split off into a separate unit.
#[derive(Clone, Copy, PartialEq, Eq)]
enum SplitReason {
    Victim,
    Unknown,
}

#[derive(Default)]
struct ElementFindings {
    /// Each finding with its fingerprint and a description of its location.
    findings: Vec<(RestrictionFinding, Fingerprint, String)>,
    /// The combined restriction, computed at the element's first unit.
    limit: Option<Marking>,
}

struct RestrictionPass<'v> {
    verdicts: &'v BTreeMap<Fingerprint, SignVerdict>,
    findings_by_element: HashMap<Vec<PathStep>, ElementFindings>,
    /// The fields to split off, by unit index and field index.
    fields_to_split: HashMap<usize, BTreeMap<usize, SplitReason>>,
    open: BTreeSet<Fingerprint>,
    answered: BTreeSet<Fingerprint>,
    warnings: Vec<Warning>,
}

impl<'v> RestrictionPass<'v> {
    fn new(verdicts: &'v BTreeMap<Fingerprint, SignVerdict>) -> Self {
        Self {
            verdicts,
            findings_by_element: HashMap::new(),
            fields_to_split: HashMap::new(),
            open: BTreeSet::new(),
            answered: BTreeSet::new(),
            warnings: Vec::new(),
        }
    }

    /// Collects the findings in each unit, and the fields that must be split off. Returns the text of the files.
    fn scan_object(&mut self, format: &dyn Format, parsed: &ParsedObject) -> FileTexts {
        let mut scanner = RestrictionScanner::new(format);

        // A victim notification is expected to name victims, and its recipients are already limited.
        let names_victims = parsed.object.kind == ObjectKind::VictimNotification;
        for (number, unit) in parsed.object.units.iter().enumerate() {
            let (findings, victims) = scanner.scan_unit(&unit);
            let is_known_victim = names_victims || unit.marking.identifier_role == Some(IdentifierRole::Victim);
            self.add_findings(format.schema(), &unit, findings, is_known_victim);

            let mut split_fields = BTreeMap::new();
            if !is_known_victim {
                split_fields.extend(victims.into_iter().map(|index| (index, SplitReason::Victim)));
            }
            split_fields.extend(format.unknown_fields(&unit).into_iter().map(|index| (index, SplitReason::Unknown)));
            if !split_fields.is_empty() {
                self.fields_to_split.insert(number, split_fields);
            }
        }
        std::mem::take(&mut scanner.attachments.texts)
    }

    /// Appends the warnings of this pass, and says which signs are open and how many are answered.
    fn report_warnings(mut self, warnings: &mut Vec<Warning>) {
        warnings.append(&mut self.warnings);
        if !self.open.is_empty() {
            warnings.push(Warning::OpenSigns(self.open.into_iter().collect()));
        }
        if !self.answered.is_empty() {
            warnings.push(Warning::AnsweredSigns(self.answered.len()));
        }
    }

    /// Files each finding of a unit under the element that it applies to.
    fn add_findings(
        &mut self,
        schema: &dyn Schema,
        unit: &Unit,
        findings: Vec<RestrictionFinding>,
        is_known_victim: bool,
    ) {
        if findings.is_empty() {
            return;
        }

        let unit_fingerprint = fingerprint(schema, unit);
        for mut finding in findings {
            finding.signs.victim &= !is_known_victim;
            let text = unit.attributes.get(finding.field).map_or("", |field| field.value.as_str());
            let id = compute_verdict_key(unit_fingerprint, &finding.element, text);
            let place = Self::describe_field(&finding.key, unit);
            let element = std::mem::take(&mut finding.element);
            self.findings_by_element.entry(element).or_default().findings.push((finding, id, place));
        }
    }

    /// Says where a field is, in words for a person.
    fn describe_field(key: &str, unit: &Unit) -> String {
        format!("`{}` of a unit of type `{}`", escape_for_display(key), escape_for_display(&unit.type_name))
    }

    /// Hashes the content of elements without a UUID into their sign ids, so that a verdict cannot apply to another element.
    fn hash_content_into_finding_ids(&mut self, schema: &dyn Schema, units: &Units) {
        let elements = self.findings_by_element.keys().filter_map(|element| find_element_without_uuid(element));
        let mut contents: HashMap<Vec<PathStep>, Sha256> =
            elements.map(|element| (element.to_vec(), Sha256::new())).collect();
        if contents.is_empty() {
            return;
        }

        // Hash each unit into the elements that enclose it. Skip tags, because a reviewer's correction may add one.
        for unit in units.iter().skip(1).filter(|unit| unit.kind != UnitKind::Tag) {
            hash_into_enclosing_elements(schema, &unit, &mut contents);
        }

        for (element, governing) in &mut self.findings_by_element {
            let Some(content) = find_element_without_uuid(element).and_then(|element| contents.get(element)) else {
                continue;
            };
            for (_, id, _) in &mut governing.findings {
                *id = content.clone().chain_update(*id).finalize().first_chunk().copied().unwrap_or_default();
            }
        }
    }

    /// Merges into each unit's marking the limits of all elements around it, and splits off its restricted fields.
    fn restrict_units(&mut self, units: Units) -> Result<Units, MarkingError> {
        let mut restricted = Units::default();
        for (number, mut unit) in units.into_iter().enumerate() {
            let is_container = number == 0;
            self.apply_enclosing_limits(&mut unit, is_container)?;

            let split_units = self.split_off_fields(number, &mut unit)?;
            let remainder = if is_container || !unit.attributes.is_empty() { Some(unit) } else { None };
            restricted.extend(remainder.into_iter().chain(split_units));
        }
        Ok(restricted)
    }

    /// Merges into a unit's marking the limits of the whole object, and of each element on the unit's path.
    fn apply_enclosing_limits(&mut self, unit: &mut Unit, is_container: bool) -> Result<(), MarkingError> {
        let path = match unit.attributes.first() {
            Some(first) if !is_container => first.path.as_slice(),
            _ => &[],
        };

        // Compare with the marking as parsed, so that a parent's pending review does not hide a restriction in this element.
        let stated = unit.marking.clone();
        for element in (0..=path.len()).filter_map(|length| path.get(..length)) {
            if let Some(limit) = self.resolve_findings_into_marking(element, &stated)? {
                unit.marking = unit.marking.merge(&limit);
            }
        }
        Ok(())
    }

    /// The additional marking that restrictions found in text impose on an element.
    fn resolve_findings_into_marking(
        &mut self,
        element: &[PathStep],
        stated: &Marking,
    ) -> Result<Option<Marking>, MarkingError> {
        let Some(governing) = self.findings_by_element.get_mut(element) else { return Ok(None) };
        let mut limit = governing.limit.clone();
        for (finding, id, place) in std::mem::take(&mut governing.findings) {
            let Some(rules) = self.derive_added_restrictions_from_finding(&finding, id, stated) else { continue };
            let own = Marking::stated(rules)?;
            let sign = describe_restriction_signs(finding.signs);
            let is_whole = element.is_empty();
            let is_held = own.held.is_some();
            self.add_unique_warning(Warning::Sign { place, sign, is_whole, is_held });
            limit = Some(limit.map_or(own.clone(), |limit| limit.merge(&own)));
        }

        if let Some(governing) = self.findings_by_element.get_mut(element) {
            governing.limit.clone_from(&limit);
        }
        Ok(limit)
    }

    /// Returns the limits that a finding, such as "TLP:RED" in a comment, adds to an element's `stated` marking, or
    /// `None` if it adds none. `id` identifies the finding in a reviewer's verdicts.
    fn derive_added_restrictions_from_finding(
        &mut self,
        finding: &RestrictionFinding,
        id: Fingerprint,
        stated: &Marking,
    ) -> Option<HandlingRules> {
        let signs = finding.signs;
        // A stricter TLP in the text of a labelled element may be a quotation, so a reviewer must decide.
        let contradicts = signs.tlp > Some(stated.tlp) && !finding.is_label && !stated.tlp_is_default;
        let needs_review = contradicts || signs.holds(Some(stated.tlp)) || signs.victim;

        // Start from what the text says. If that is in doubt, the reviewer's verdict corrects it.
        let mut limit = HandlingRules {
            pap: signs.pap.unwrap_or(Pap::Clear),
            strip_attribution: signs.chatham_house,
            ..HandlingRules::new(signs.tlp.unwrap_or(Tlp::Clear))
        };
        if needs_review {
            self.apply_verdict_or_hold(id, signs, contradicts, &mut limit);
        }

        Self::adds_restriction(&limit, stated).then_some(limit)
    }

    /// Whether `limit` has a stricter TLP or PAP than the `stated` marking, or brings a further condition.
    fn adds_restriction(limit: &HandlingRules, stated: &Marking) -> bool {
        let hides_source = limit.strip_attribution && !stated.strip_attribution;
        let is_new_condition = limit.held.is_some() || limit.identifier_role.is_some() || hides_source;
        limit.tlp > stated.tlp || limit.pap > stated.pap || is_new_condition
    }

    /// Applies a reviewer's verdict on a doubtful hint, such as "TLP:RED" in a comment that may only be a
    /// quotation. `id` identifies the hint, and `signs` is what it says. `limit` is the restriction that it would
    /// add to its element, and is corrected in place. `contradicts` means that the text states a stricter TLP than
    /// the element's label.
    fn apply_verdict_or_hold(
        &mut self,
        id: Fingerprint,
        signs: RestrictionSigns,
        contradicts: bool,
        limit: &mut HandlingRules,
    ) {
        // No verdict yet: record the open question, and keep the element back at the strictest level.
        let Some(verdict) = self.verdicts.get(&id) else {
            self.open.insert(id);
            limit.tlp = Tlp::Red;
            limit.held = Some(HeldReason::UnknownLabel);
            return;
        };

        self.answered.insert(id);
        match verdict {
            // The reviewer has named a level, which can only raise the limit.
            SignVerdict::Label(tlp) => {
                limit.tlp = limit.tlp.max(*tlp);
                // Assigning a label does not dismiss a named victim.
                limit.identifier_role = signs.victim.then_some(IdentifierRole::Victim);
            }
            // The reviewer was not asked about a clearly stated level, so it still applies.
            SignVerdict::FalseAlarm if !contradicts => {}

            // The stated level itself was dismissed. TLP:CLEAR adds no restriction to the element's own label.
            SignVerdict::FalseAlarm => limit.tlp = Tlp::Clear,
        }
    }

    /// Moves victim fields and unknown fields into separate, restricted units.
    fn split_off_fields(&mut self, number: usize, unit: &mut Unit) -> Result<Vec<Unit>, MarkingError> {
        let Some(reasons) = self.fields_to_split.remove(&number) else { return Ok(Vec::new()) };

        let mut victims = Vec::new();
        let mut unknown = Vec::new();
        for (index, field) in std::mem::take(&mut unit.attributes).into_iter().enumerate() {
            let Some(reason) = reasons.get(&index) else {
                unit.attributes.push(field);
                continue;
            };

            let custom = keys(&field).find(|key| key.starts_with("x_"));
            let name = escape_for_display(custom.or(keys(&field).next_back()).unwrap_or_default());
            let is_victim = *reason == SplitReason::Victim;
            self.add_unique_warning(Warning::FieldStaysHome { field: name, is_victim });
            if is_victim { victims.push(field) } else { unknown.push(field) }
        }
        Self::build_restricted_field_units(unit, victims, unknown)
    }

    /// Builds a restricted unit for the victim fields of `unit`, and one for its unknown fields, if it has any.
    fn build_restricted_field_units(
        unit: &Unit,
        victims: Vec<Attribute>,
        unknown: Vec<Attribute>,
    ) -> Result<Vec<Unit>, MarkingError> {
        // With an empty set of sharing groups, the unknown fields reach no other hub.
        let victim_limit =
            HandlingRules { identifier_role: Some(IdentifierRole::Victim), ..unrestricted_handling_rules() };
        let unknown_limit = HandlingRules { groups: Some(BTreeSet::new()), ..unrestricted_handling_rules() };
        let mut units = Vec::new();
        for (attributes, limit) in [(victims, victim_limit), (unknown, unknown_limit)] {
            if !attributes.is_empty() {
                let marking = unit.marking.merge(&Marking::stated(limit)?);
                units.push(Unit {
                    kind: UnitKind::Other,
                    type_name: FIELD.to_owned(),
                    uuid: None,
                    marking,
                    attributes,
                });
            }
        }
        Ok(units)
    }

    fn add_unique_warning(&mut self, warning: Warning) {
        if self.warnings.len() < WARNINGS_MAX && !self.warnings.contains(&warning) {
            self.warnings.push(warning);
        }
    }
}

/// Adds a unit to the hash of each element in `contents` that encloses it.
fn hash_into_enclosing_elements(schema: &dyn Schema, unit: &Unit, contents: &mut HashMap<Vec<PathStep>, Sha256>) {
    let Some(first) = unit.attributes.first() else { return };
    for element in (1..=first.path.len()).filter_map(|length| first.path.get(..length)) {
        if let Some(content) = contents.get_mut(element) {
            content.update(unit.uuid.map_or([0; 16], |uuid| uuid.0));
            content.update(fingerprint(schema, unit));
        }
    }
}

/// Describes the restriction hints without quoting the text, which may be restricted.
fn describe_restriction_signs(signs: RestrictionSigns) -> String {
    match (signs.tlp, signs.pap) {
        _ if signs.has_unread_file => "has a file that cannot be read, and so may have any label".to_owned(),
        _ if signs.holds(None) => "has words that may restrict sharing".to_owned(),
        (Some(tlp), _) if signs.victim && tlp > Tlp::Clear => format!("says {tlp} and seems to name a victim"),
        _ if signs.victim => "seems to name a victim".to_owned(),
        (Some(tlp), _) if tlp > Tlp::Clear => format!("says {tlp}"),
        (_, Some(pap)) => format!("says {pap}"),
        _ => "says that its source must not be named".to_owned(),
    }
}
