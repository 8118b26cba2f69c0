//! What a wrapped file and each of its parts state about handling.

use std::collections::BTreeSet;
use std::ops::Range;

use cresset_protocol::object::marking::{HeldReason, Marking, MarkingError, Pap, Tlp};

use super::document::{FileKind, WrappedFile};
use super::part::{FilePart, PartKind, UnmetRequirement, index_dependents, require_valid_rule};
use super::{sigma, yara};
use crate::formats::extract;
use crate::formats::format::Warning;
use crate::formats::intake::IntakeError;
use crate::formats::signs::{self, RestrictionSigns};
use crate::values::labelling::{Label, LabelCollector, StatedHandling, escape_for_display};

/// Maximum number of invalid rules reported individually per file.
const FAULTS_LISTED_MAX: usize = 20;

/// A file split into parts, with the handling labels of each.
pub(super) struct MarkedFile {
    pub(super) parts: Vec<FilePart>,
    pub(super) container: StatedHandling,
    /// The labels of each part.
    pub(super) stated: Vec<StatedHandling>,
    /// Whether the file needs review, because it is unreadable or has an ambiguous restriction hint.
    pub(super) needs_review: bool,
    pub(super) warnings: Vec<Warning>,
}

/// Lints a file and splits it into parts.
pub(super) fn lint_and_split_file(document: &WrappedFile) -> Result<Vec<FilePart>, IntakeError> {
    let text = document.text.as_deref().unwrap_or_default();
    let parts: Vec<FilePart> = match document.kind {
        FileKind::Sigma => sigma::parse_items(text)?.into_iter().map(|item| item.part).collect(),
        FileKind::Yara => yara::parse_items(text)?.into_iter().map(|item| item.part).collect(),
        FileKind::File => vec![FilePart { range: 0..text.len(), body: 0..text.len(), ..FilePart::default() }],
    };
    require_valid_rule(text, &parts)?;
    Ok(parts)
}

impl MarkedFile {
    /// Lints a file and reads its labels.
    pub(super) fn from_document(document: &WrappedFile) -> Result<Self, IntakeError> {
        let floor = document.title.as_deref().and_then(|title| signs::in_text(title).tlp);
        let parts = lint_and_split_file(document)?;
        let container = StatedHandling { floor, ..StatedHandling::default() };
        let mut marked = Self { parts, container, stated: Vec::new(), needs_review: false, warnings: Vec::new() };

        if let Some(label) = &document.tlp {
            let mut reading = LabelCollector::new("file", &mut marked.warnings);
            reading.add_label(signs::colour(label).map_or(Label::Held(HeldReason::UnknownLabel), Label::Tlp), label);
            marked.container = marked.container.merge(&reading.finish());
        }
        match (&document.text, document.kind) {
            (Some(text), FileKind::Sigma | FileKind::Yara) => marked.resolve_rule_part_handling(text),
            _ => marked.record_opaque_file_restrictions(document),
        }

        if let Some(name) = &document.file_name {
            marked.apply_file_name(name, document.reviewed);
        }

        marked.restrict_by_dependencies();
        marked.derive_container_label_from_rules();
        Ok(marked)
    }

    /// Combines a part's labels with the file's into a marking.
    pub(super) fn compute_part_marking(&self, stated: &StatedHandling) -> Result<Marking, MarkingError> {
        let held = self.needs_review.then_some(HeldReason::UnknownLabel);
        stated.merge(&self.container).merge(&StatedHandling { held, ..StatedHandling::default() }).to_marking()
    }

    /// Applies the restrictions in a file's name. It is in no unit, so no later scan sees it.
    fn apply_file_name(&mut self, name: &str, is_reviewed: bool) {
        let found = keep_only_restrictions(signs::in_text(name));
        self.container = self.container.merge(&handling_from_signs("file name", &mut self.warnings, found));
        if !is_reviewed && found.holds(strictest_tlp(&self.container)) {
            self.warnings.push(Warning::UnclearSignInFile);
            self.needs_review = true;
        }
    }

    fn record_opaque_file_restrictions(&mut self, document: &WrappedFile) {
        let extracted = extract::read(&document.decode_file_bytes().unwrap_or_default());
        let found = signs::find_signs_in_file(&extracted, document.text.is_some());
        let unread = extracted.unread;
        self.stated.push(handling_from_signs("file", &mut self.warnings, keep_only_restrictions(found)));

        let is_accepted = document.not_inspected || document.reviewed;
        let is_unclear = !document.reviewed && found.holds(strictest_tlp(&self.container));
        self.warnings.extend(unread.map(|reason| Warning::NotInspected { reason, is_accepted }));
        if is_unclear {
            self.warnings.push(Warning::UnclearSignInFile);
        }
        self.needs_review = is_unclear || (unread.is_some() && !is_accepted);
    }

    /// Works out how widely each part of a YARA or Sigma file (its header, an import, a rule) may be shared.
    /// Authors say so in a rule's fields or in comments, with "signs" such as `TLP:AMBER` or "do not share".
    /// Appends each part's result to `self.stated`, and merges what concerns the whole file into `self.container`.
    fn resolve_rule_part_handling(&mut self, text: &str) {
        // `inherited` gathers restrictions from comments. One at the end of the file applies to all rules without a
        // label of their own.
        let footer =
            self.parts.last().map(|last| find_signs_in_range(text, last.body.end..last.range.end)).unwrap_or_default();
        let mut inherited = handling_from_signs("file", &mut self.warnings, keep_only_restrictions(footer));

        for part in &self.parts {
            let PartSigns { above, found } = PartSigns::find(text, part);
            let handling = derive_part_handling_from_signs(part, found, &mut self.warnings);

            // Signs cover the whole file if they say so, or are in one of its first two parts and that is not a rule.
            if found.is_about_document || (part.kind != PartKind::Content && self.stated.len() < 2) {
                self.container = self.container.merge(&handling);
            }

            // A restriction above this part also covers all later ones, except those with a label of their own.
            inherited = inherited.merge(&handling_from_signs("file", &mut Vec::new(), keep_only_restrictions(above)));
            self.stated.push(inherit_restrictions_and_confine_invalid(part, handling, &inherited));
        }

        self.warn_of_invalid_rules(text);
        self.warn_of_omitted_rules(text);
    }

    /// Adds warnings for invalid rules, which are not shared.
    fn warn_of_invalid_rules(&mut self, text: &str) {
        let mut faults =
            self.parts.iter().filter_map(|part| Some((escape_for_display(&part.name), part.fault.as_ref()?)));
        for (rule, fault) in faults.by_ref().take(FAULTS_LISTED_MAX) {
            self.warnings.push(Warning::InvalidRule { rule, fault: fault.to_intake_error(text) });
        }

        let unlisted = faults.count();
        if unlisted > 0 {
            self.warnings.push(Warning::MoreInvalidRules(unlisted));
        }
    }

    /// Adds warnings for valid rules that rule sets omit.
    fn warn_of_omitted_rules(&mut self, text: &str) {
        let mut unloadable = 0;
        for part in self.parts.iter().filter(|part| part.kind == PartKind::Content && part.fault.is_none()) {
            let Some(external) = &part.unmet_requirement else { continue };
            let rule = escape_for_display(&part.name);
            unloadable += usize::from(matches!(external, UnmetRequirement::Unloadable(_)));
            self.warnings.push(match external {
                UnmetRequirement::Name(name) => Warning::ExternalVariable { rule, name: escape_for_display(name) },
                UnmetRequirement::Aggregation => Warning::SigmaAggregation { rule },
                UnmetRequirement::Rules => Warning::FilterOfOtherFiles { rule },
                UnmetRequirement::Unloadable(_) if unloadable > FAULTS_LISTED_MAX => continue,
                UnmetRequirement::Unloadable(fault) => {
                    Warning::UnloadableRule { rule, fault: fault.to_intake_error(text) }
                }
            });
        }

        if unloadable > FAULTS_LISTED_MAX {
            self.warnings.push(Warning::MoreUnloadableRules(unloadable - FAULTS_LISTED_MAX));
        }
    }

    /// Makes each rule at least as restricted as its transitive dependencies.
    fn restrict_by_dependencies(&mut self) {
        let users = index_dependents(self.parts.iter());
        let mut changed: BTreeSet<usize> = (0..self.parts.len()).collect();
        while let Some(position) = changed.pop_first() {
            let Some(needed) = self.stated.get(position) else { continue };
            // Only restrictions pass on: a rule without a label does not get one from the rules that it uses.
            let limits = StatedHandling { tlp: None, floor: needed.tlp.max(needed.floor), ..needed.clone() };
            for user in users.get(position).into_iter().flatten() {
                let Some(stated) = self.stated.get_mut(*user) else { continue };
                let before = (stated.floor, stated.to_marking().ok());
                *stated = stated.merge(&limits);
                if (stated.floor, stated.to_marking().ok()) != before {
                    changed.insert(*user);
                }
            }
        }
    }

    /// Gives the container the level of its least restricted valid rule. It counts as labelled only if all valid rules are.
    fn derive_container_label_from_rules(&mut self) {
        let is_rule = |part: &FilePart| part.kind == PartKind::Content && part.fault.is_none();
        let rules = || self.parts.iter().zip(&self.stated).filter(|(part, _)| is_rule(part)).map(|(_, stated)| stated);

        let tlp = if self.container.tlp.is_none() {
            rules().map(|rule| rule.tlp.and(strictest_tlp(rule))).min().flatten()
        } else {
            None
        };
        let widest = StatedHandling {
            tlp,
            floor: rules().map(strictest_tlp).min().flatten(),
            held: rules().map(|rule| rule.held).min().flatten(),
            ..StatedHandling::default()
        };
        self.container = self.container.merge(&widest);
    }
}

/// The signs of restriction in one part of a rule file.
struct PartSigns {
    /// Those in the comments above its code.
    above: RestrictionSigns,
    /// All of them: in those comments, its fields and its code.
    found: RestrictionSigns,
}

impl PartSigns {
    fn find(text: &str, part: &FilePart) -> Self {
        // A header consists only of comments.
        let code_start = if part.kind == PartKind::Header { part.range.end } else { part.body.start };
        let above = find_signs_in_range(text, part.range.start..code_start);

        // Text inside a rule can restrict it, but cannot give it a label.
        let inside = keep_only_restrictions(find_signs_in_range(text, code_start..part.range.end));
        Self { above, found: part.signs.and(above).and(inside) }
    }
}

fn find_signs_in_range(text: &str, range: Range<usize>) -> RestrictionSigns {
    signs::in_text(text.get(range).unwrap_or_default())
}

/// Converts the signs found in a part to its handling. An unreadable label holds the part for review.
fn derive_part_handling_from_signs(
    part: &FilePart,
    found: RestrictionSigns,
    warnings: &mut Vec<Warning>,
) -> StatedHandling {
    let place = match part.kind {
        PartKind::Header => "file".to_owned(),
        _ => format!("rule `{}`", escape_for_display(&part.name)),
    };
    let handling = handling_from_signs(&place, warnings, found);

    let Some(label) = part.unreadable_label.clone() else { return handling };
    warnings.push(Warning::HeldLabel { label, place });
    handling.merge(&StatedHandling::held_for_review())
}

/// Adds the inherited restrictions to an unlabelled part, and keeps an invalid one within its organisation.
fn inherit_restrictions_and_confine_invalid(
    part: &FilePart,
    own: StatedHandling,
    inherited: &StatedHandling,
) -> StatedHandling {
    let handling = if part.signs.label.is_none() { own.merge(inherited) } else { own };
    if part.fault.is_some() { handling.limit_to_own_organisation() } else { handling }
}

/// The strictest stated TLP level.
pub(super) fn strictest_tlp(stated: &StatedHandling) -> Option<Tlp> {
    stated.held.map(|_| Tlp::Red).max(stated.tlp).max(stated.floor)
}

/// Whether the comments around a rule have an ambiguous restriction hint, which may also apply to other rules.
pub(super) fn has_ambiguous_restriction_comment(kind: FileKind, text: &str) -> bool {
    let comments = match kind {
        FileKind::Sigma => text.split_inclusive('\n').filter(|line| line.starts_with('#')).collect(),
        FileKind::Yara => yara::extract_text_around_rule(text),
        FileKind::File => String::new(),
    };
    signs::in_text(&comments).holds(Some(Tlp::Green))
}

/// Keeps only what restricts sharing. For example, `TLP:CLEAR` in running text must not become the file's label.
fn keep_only_restrictions(found: RestrictionSigns) -> RestrictionSigns {
    RestrictionSigns { label: None, pap: found.pap.filter(|pap| *pap > Pap::Green), ..found }
}

fn handling_from_signs(place: &str, warnings: &mut Vec<Warning>, found: RestrictionSigns) -> StatedHandling {
    let mut reading = LabelCollector::new(place, warnings);
    found.to_labels().into_iter().for_each(|label| reading.add_label(label, found.tlp.map_or("", Tlp::label)));
    reading.finish()
}
