//! One YAML document of a Sigma file, with its names and its references to other rules.

use std::ops::Range;

use crate::files::part::FilePart;

/// A part of a Sigma file with the places that [`RuleSet`](crate::files::RuleSet) rewrites.
#[derive(Default)]
pub(in crate::files) struct SigmaItem {
    pub(in crate::files) part: FilePart,
    /// Its `id` and `name`.
    pub(in crate::files) names: Vec<SigmaRuleName>,
    /// The ids and names of the rules that it refers to.
    pub(in crate::files) references: Vec<SigmaRuleName>,
    /// Those of `names` that a template replaces.
    pub(super) overridden: Vec<String>,
    /// Whether the first of `names` is its `id`.
    pub(super) has_id: bool,
    pub(super) is_filter: bool,
}

/// A normalised id or name, and its range in the file.
pub(in crate::files) struct SigmaRuleName {
    pub(in crate::files) text: String,
    pub(in crate::files) range: Range<usize>,
}
