//! Parses and lints the rules of a file that a reader may see, before they are added to a rule set.

use cresset_protocol::object::marking::Tlp;
use cresset_protocol::object::units::Units;

use super::document::{FileKind, hash_length_prefixed_fields};
use super::part::FilePart;
use super::{sigma, units, yara};

/// Estimated memory of one name or reference beside its text.
const ENTRY_BYTES: usize = 96;

/// A parsed and linted rule file, ready to add to a [`RuleSet`](super::RuleSet). Servers can cache it, as checking is costly.
///
/// Every hub checks each file itself: its origin may run a release that checks less.
pub struct CheckedFile {
    pub(super) text: String,
    pub(super) digest: [u8; 32],
    /// The parsed rules, or the parse error.
    pub(super) rules: Result<ParsedRules, String>,
    tlp: Tlp,
}

pub(super) enum ParsedRules {
    Sigma(Vec<sigma::SigmaItem>),
    Yara(Vec<yara::YaraItem>),
    None,
}

impl CheckedFile {
    /// Rebuilds a file from its units and checks it.
    pub fn new(kind: FileKind, units: &Units) -> Self {
        let text =
            units::rebuild_wrapped_file(kind, units).ok().and_then(|(document, _)| document.text).unwrap_or_default();
        let text = if kind == FileKind::Yara { yara::sanitise_for_concatenation(&text) } else { text };
        let rules = match kind {
            FileKind::Sigma => sigma::parse_items(&text).map(|mut items| {
                items.iter_mut().for_each(|item| item.part.values = String::new());
                ParsedRules::Sigma(items)
            }),
            FileKind::Yara => yara::parse_items(&text).map(|mut items| {
                items.iter_mut().for_each(|item| item.part.values = String::new());
                ParsedRules::Yara(items)
            }),
            FileKind::File => Ok(ParsedRules::None),
        };
        let tlp = units.markings().map(|marking| marking.tlp).max().unwrap_or(Tlp::Red);
        Self {
            digest: hash_length_prefixed_fields(&[text.as_bytes()]),
            text,
            rules: rules.map_err(|error| error.cause),
            tlp,
        }
    }

    /// The strictest label of its units.
    pub const fn tlp(&self) -> Tlp {
        self.tlp
    }

    /// A digest of the text, by which rule sets skip duplicate files.
    pub const fn digest(&self) -> [u8; 32] {
        self.digest
    }

    /// Approximate heap memory use.
    pub fn bytes(&self) -> usize {
        let of_part = |part: &FilePart, entries: usize| {
            let needs = 2 * size_of_val(part.needs.as_slice());
            size_of::<yara::YaraItem>() + 2 * part.name.len() + needs + ENTRY_BYTES * (entries + 1)
        };
        let parts: usize = match &self.rules {
            Ok(ParsedRules::Sigma(items)) => {
                items.iter().map(|item| of_part(&item.part, item.names.len() + item.references.len())).sum()
            }
            Ok(ParsedRules::Yara(items)) => {
                items.iter().map(|item| of_part(&item.part, item.externals.len() + item.references.len())).sum()
            }
            Ok(ParsedRules::None) | Err(_) => 0,
        };
        self.text.capacity() + parts
    }
}
