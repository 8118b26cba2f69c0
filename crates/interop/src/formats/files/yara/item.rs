//! One rule, import or header of a YARA file, with what it refers to.

use std::collections::BTreeSet;
use std::ops::Range;

use crate::formats::files::part::{FilePart, UnmetRequirement};

/// A part of a YARA file with the places that [`RuleSet`](crate::files::RuleSet) rewrites.
#[derive(Default)]
pub(in crate::formats::files) struct YaraItem {
    pub(in crate::formats::files) part: FilePart,
    /// The name of a rule, or all of an import.
    pub(in crate::formats::files) name: Range<usize>,
    /// The keyword `global`.
    pub(in crate::formats::files) global: Option<Range<usize>>,
    pub(in crate::formats::files) condition: Range<usize>,
    /// Names and wildcards in the condition, with the positions of the rules that they stand for.
    pub(in crate::formats::files) references: Vec<(Range<usize>, Vec<usize>)>,
    /// The variables and modules that it needs and a plain scanner lacks.
    pub(in crate::formats::files) externals: BTreeSet<String>,
}

impl YaraItem {
    pub(super) fn record_external_variable(&mut self, name: &str) {
        self.part.unmet_requirement.get_or_insert_with(|| UnmetRequirement::Name(name.to_owned()));
        self.externals.insert(name.to_owned());
    }
}
