//! One YAML document of a Sigma file, with its names and its references to other rules.

use std::ops::Range;

use crate::formats::files::part::FilePart;

/// A part of a Sigma file with the places that [`RuleSet`](crate::files::RuleSet) rewrites.
#[derive(Default)]
pub(in crate::formats::files) struct SigmaItem {
    pub(in crate::formats::files) part: FilePart,
    /// Its `id` and `name`.
    pub(in crate::formats::files) names: Vec<SigmaRuleName>,
    /// The ids and names of the rules that it refers to.
    pub(in crate::formats::files) references: Vec<SigmaRuleName>,
    /// Those of `names` that a template replaces.
    pub(super) overridden: Vec<String>,
    /// Whether the first of `names` is its `id`.
    pub(super) has_id: bool,
    pub(super) is_filter: bool,
}

/// A normalised id or name, and its range in the file.
pub(in crate::formats::files) struct SigmaRuleName {
    pub(in crate::formats::files) text: String,
    pub(in crate::formats::files) range: Range<usize>,
}
