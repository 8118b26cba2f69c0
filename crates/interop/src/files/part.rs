//! A stretch of a file that is marked and released by itself.

use std::ops::Range;

use crate::intake::IntakeError;

/// Rules of one file. The largest public collections have about 12,000.
pub(super) const PARTS_MAX: usize = 100_000;
/// References between the rules of one file, with wildcards expanded.
pub(super) const REFERENCES_MAX: usize = 1_000_000;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum PartKind {
    /// Comments at the top of the file: its licence, and its label.
    Header,
    /// A YARA `import`.
    Import,
    /// A rule with the comments above it, or all of a file that is not interpreted.
    #[default]
    Content,
}

/// The parts of a file follow each other without a gap.
#[derive(Clone, Debug, Default)]
pub(super) struct Part {
    pub(super) kind: PartKind,
    pub(super) range: Range<usize>,
    /// Where the comments above it end and those after the last rule of the file begin.
    pub(super) body: Range<usize>,
    pub(super) name: String,
    /// What identifies a rule across versions of its file.
    pub(super) identity: String,
    /// The values of its TLP fields and tags.
    pub(super) labels: Vec<String>,
    /// Positions of the parts that it does not work without.
    pub(super) needs: Vec<usize>,
    /// The texts that it looks for, and the ids that other rules know it by.
    pub(super) values: Vec<String>,
    /// A variable or module that a plain scanner does not have.
    pub(super) external: Option<String>,
}

impl Part {
    pub(super) fn header(range: Range<usize>) -> Self {
        Self { kind: PartKind::Header, body: range.clone(), range, ..Self::default() }
    }
}

/// Where a file's header ends: after the last blank line among its first comments, given the white space between them. What stands directly above a rule is
/// about that rule.
pub(super) fn header_end(text: &str, gaps: impl Iterator<Item = Range<usize>>) -> usize {
    let blank_line = |gap: Range<usize>| {
        let space = text.get(gap.clone())?;
        let last = space.rfind('\n')?;
        (gap.start > 0 && space.find('\n')? < last).then_some(gap.start + last + 1)
    };
    gaps.filter_map(blank_line).last().unwrap_or(0)
}

/// A fault in a rule file.
pub(super) fn fault(text: &str, offset: usize, cause: impl Into<String>, hint: &'static str) -> IntakeError {
    IntakeError::new(cause, hint).at(text.as_bytes(), offset)
}

/// Refuses characters that tools disagree about: what one takes for the end of a comment, another does not.
pub(super) fn check_characters(text: &str, is_refused: fn(char) -> bool) -> Result<(), IntakeError> {
    let is_lone_return = |at: usize, c: char| c == '\r' && text.as_bytes().get(at + 1) != Some(&b'\n');
    match text.char_indices().find(|(at, c)| is_lone_return(*at, *c) || is_refused(*c)) {
        Some((at, c)) => {
            let cause = format!("invalid character U+{:04X}", u32::from(c));
            Err(fault(text, at, cause, "remove it, and save the file with Unix or Windows line ends"))
        }
        None => Ok(()),
    }
}

pub(super) fn too_many(what: &str, limit: usize) -> IntakeError {
    IntakeError::new(format!("it has more than {limit} {what}"), "publish it in parts")
}

/// Replaces ranges of a text, which must not overlap, and appends the stretch `within` to `out`.
pub(super) fn splice(out: &mut String, text: &str, within: Range<usize>, mut edits: Vec<(Range<usize>, String)>) {
    edits.sort_by_key(|(range, _)| (range.start, range.end));
    let mut at = within.start;
    for (range, replacement) in edits {
        out.push_str(text.get(at..range.start).unwrap_or_default());
        out.push_str(&replacement);
        at = range.end;
    }
    out.push_str(text.get(at..within.end).unwrap_or_default());
}
