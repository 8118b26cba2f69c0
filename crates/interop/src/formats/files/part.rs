//! A section of a file that is marked and released separately.

use std::ops::Range;

use super::document::FILE_BYTES_MAX;
use crate::formats::intake::IntakeError;
use crate::formats::signs::{self, FieldKind, RestrictionSigns};
use crate::values::labelling::escape_for_display;

/// Maximum rules per file. The largest public collections have about 12,000.
pub(super) const PARTS_MAX: usize = 100_000;
/// Maximum size of a rule. Its parse tree can be fifty times as large.
const RULE_BYTES_MAX: usize = 2 << 20;
/// Maximum references between the rules of a file, after expanding wildcards.
pub(super) const REFERENCES_MAX: usize = 1_000_000;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum PartKind {
    /// Comments at the top of the file: its licence, and its label.
    Header,
    /// A YARA `import`.
    Import,
    /// A Sigma document with `action: global` or `action: reset`.
    Template,
    /// A rule with the comments above it, or all of a file that is not interpreted.
    #[default]
    Content,
}

/// An unmet requirement that keeps a rule out of rule sets.
#[derive(Clone, Debug)]
pub(super) enum UnmetRequirement {
    /// A variable or module that a plain YARA scanner does not have.
    Name(String),
    /// The rules that a Sigma filter applies to.
    Rules,
    /// A converter for the aggregations of Sigma 1. pySigma loads such a rule, and then fails to convert the set.
    Aggregation,
    /// At least one supported tool rejects the rule. It is still shared, since its author's tool may accept it.
    Unloadable(RuleError),
}

/// A section of a file. The parts cover the file without gaps.
#[derive(Clone, Debug, Default)]
pub(super) struct FilePart {
    pub(super) kind: PartKind,
    pub(super) range: Range<usize>,
    /// The range without leading comments and without the file's trailing comments.
    pub(super) body: Range<usize>,
    pub(super) name: String,
    /// What identifies a rule across versions of its file.
    pub(super) identity: String,
    /// What its fields and tags say about handling.
    pub(super) signs: RestrictionSigns,
    /// The value of a TLP field that is not a valid level.
    pub(super) unreadable_label: Option<String>,
    /// Indices of the parts that this part depends on.
    pub(super) needs: Vec<usize>,
    /// The rule's search strings and ids, one per line.
    pub(super) values: String,
    pub(super) unmet_requirement: Option<UnmetRequirement>,
    /// Why the rule is invalid, if it is.
    pub(super) fault: Option<RuleError>,
    /// Whether the rule is invalid only because a dependency is.
    pub(super) has_inherited_fault: bool,
}

impl FilePart {
    pub(super) fn new_header(range: Range<usize>) -> Self {
        Self { kind: PartKind::Header, body: range.clone(), range, ..Self::default() }
    }

    /// Reads a field of its metadata, if the field's name is about handling.
    pub(super) fn record_handling_field(&mut self, name: &str, value: &str) {
        let Some(kind) = signs::field_kind(name) else { return };
        let found = signs::in_field(name, value);
        if kind == FieldKind::Tlp && found.tlp.is_none() && found.suspected.is_some() {
            self.unreadable_label = Some(escape_for_display(value));
        }
        self.signs = self.signs.and(found);
    }

    pub(super) fn set_unloadable(&mut self, fault: RuleError) {
        self.unmet_requirement = Some(UnmetRequirement::Unloadable(fault));
    }

    pub(super) fn add_value(&mut self, value: &str) {
        self.values.extend([value, "\n"]);
    }
}

/// An error in a rule file. The line number is computed only for display, since that requires scanning the file.
#[derive(Clone, Debug)]
pub(super) struct RuleError {
    at: usize,
    pub(super) cause: String,
    hint: &'static str,
    /// If set, the rule is still shared with other hubs, but is left out of exported rule sets.
    pub(super) is_minor: bool,
}

impl RuleError {
    pub(super) fn new(at: usize, cause: impl Into<String>, hint: &'static str) -> Self {
        Self { at, cause: cause.into(), hint, is_minor: false }
    }

    pub(super) fn into_minor(self) -> Self {
        Self { is_minor: true, ..self }
    }

    /// Moves the error's offset by `start`.
    pub(super) fn shift_offset(self, start: usize) -> Self {
        Self { at: start + self.at, ..self }
    }

    pub(super) fn to_intake_error(&self, text: &str) -> IntakeError {
        IntakeError::new(self.cause.clone(), self.hint).with_position(text.as_bytes(), self.at)
    }
}

pub(super) fn check_rule_size(rule: &Range<usize>) -> Result<(), RuleError> {
    if rule.len() <= RULE_BYTES_MAX {
        return Ok(());
    }
    let cause = format!("the rule has more than {} MiB", RULE_BYTES_MAX >> 20);
    Err(RuleError::new(rule.start, cause, "split the rule"))
}

/// For each part, the positions of the parts that need it.
pub(super) fn index_dependents<'p>(parts: impl ExactSizeIterator<Item = &'p FilePart>) -> Vec<Vec<usize>> {
    let mut users = vec![Vec::new(); parts.len()];
    for (position, part) in parts.enumerate() {
        for needed in &part.needs {
            if let Some(users) = users.get_mut(*needed) {
                users.push(position);
            }
        }
    }
    users
}

/// Marks rules that depend on an invalid rule as invalid. Fails if the file has no rules.
pub(super) fn require_rules_and_propagate_errors(
    mut parts: Vec<&mut FilePart>,
    no_rule_message: &str,
) -> Result<(), IntakeError> {
    if parts.iter().all(|part| part.kind != PartKind::Content) {
        return Err(IntakeError::new(no_rule_message, "publish a file that has one"));
    }

    for part in &mut parts {
        part.needs.sort_unstable();
        part.needs.dedup();
    }

    invalidate_dependents(&mut parts);
    Ok(())
}

/// Gives an error to each part that needs an invalid one. That part is queued in turn, to reach indirect dependents.
fn invalidate_dependents(parts: &mut [&mut FilePart]) {
    let dependents = index_dependents(parts.iter().map(|part| &**part));
    let invalid = parts.iter().enumerate().filter(|(_, part)| part.fault.is_some());
    let mut failed: Vec<usize> = invalid.map(|(position, _)| position).collect();

    while let Some(position) = failed.pop() {
        let name = parts.get(position).map(|part| escape_for_display(&part.name)).unwrap_or_default();
        let Some(direct_dependents) = dependents.get(position) else { continue };
        for dependent in direct_dependents {
            let Some(part) = parts.get_mut(*dependent).filter(|part| part.fault.is_none()) else { continue };
            let cause = format!("it needs the invalid rule `{name}`");
            part.fault = Some(RuleError::new(part.body.start, cause, "correct that rule"));
            part.has_inherited_fault = true;
            failed.push(*dependent);
        }
    }
}

/// Returns the first rule error if the file has no valid rule.
pub(super) fn require_valid_rule(text: &str, parts: &[FilePart]) -> Result<(), IntakeError> {
    let has_valid = parts.iter().any(|part| part.kind == PartKind::Content && part.fault.is_none());
    let first = parts.iter().filter(|part| !part.has_inherited_fault).find_map(|part| part.fault.as_ref());
    match first {
        Some(fault) if !has_valid => Err(fault.to_intake_error(text)),
        _ => Ok(()),
    }
}

/// Finds the end of the file header: the last blank line in the leading comments. Comments directly above a rule belong to it.
pub(super) fn find_header_comments_end(text: &str, gaps: impl Iterator<Item = Range<usize>>) -> usize {
    let blank_line = |gap: Range<usize>| {
        let space = text.get(gap.clone())?;
        let last = space.rfind('\n')?;
        (gap.start > 0 && space.find('\n')? < last).then_some(gap.start + last + 1)
    };
    gaps.filter_map(blank_line).last().unwrap_or(0)
}

/// Rejects text that is too large, or has characters that only some tools treat as the end of a comment.
pub(super) fn check_size_and_characters(text: &str, is_refused: fn(char) -> bool) -> Result<(), IntakeError> {
    // Check the size again: files from other hubs have not passed this hub's import limits.
    if text.len() > FILE_BYTES_MAX {
        return Err(limit_exceeded_error("MiB", FILE_BYTES_MAX >> 20));
    }
    let is_lone_return = |at: usize, c: char| c == '\r' && text.as_bytes().get(at + 1) != Some(&b'\n');
    let refused = text.char_indices().find(|(at, c)| is_lone_return(*at, *c) || is_refused(*c));
    let Some((at, c)) = refused else { return Ok(()) };
    let cause = format!("invalid character U+{:04X}", u32::from(c));
    Err(RuleError::new(at, cause, "remove it, and save the file with Unix or Windows line ends").to_intake_error(text))
}

pub(super) fn limit_exceeded_error(what: &str, limit: usize) -> IntakeError {
    IntakeError::new(format!("it has more than {limit} {what}"), "publish it in parts")
}

/// Appends the range `within` of `text` to `out`, applying `edits`, which must not overlap.
pub(super) fn append_with_edits(
    out: &mut String,
    text: &str,
    within: Range<usize>,
    mut edits: Vec<(Range<usize>, String)>,
) {
    edits.sort_by_key(|(range, _)| (range.start, range.end));
    // A YAML alias repeats its anchor's range.
    edits.dedup_by_key(|(range, _)| range.clone());
    let mut at = within.start;
    for (range, replacement) in edits {
        out.push_str(text.get(at..range.start).unwrap_or_default());
        out.push_str(&replacement);
        at = range.end;
    }
    out.push_str(text.get(at..within.end).unwrap_or_default());
}
