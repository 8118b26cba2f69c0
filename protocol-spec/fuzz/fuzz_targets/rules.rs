//! The check shared by the `yara` and `sigma` fuzz targets.

use cresset_interop::Format;
use cresset_interop::files::{FileFormat, FileKind, RuleSet, file_of};
use cresset_interop::intake::IntakeContext;

/// An accepted file must split into units without losing bytes, and must be usable in a rule set.
pub fn check(kind: FileKind, data: &[u8]) {
    let format = FileFormat(kind);
    let Ok((wrapped, true)) = format.wrap(data.to_vec(), "fuzz") else { return };
    let Ok(normalised) = format.normalise(wrapped, &IntakeContext { secret: &[0; 32], groups: &[] }) else { return };
    let object = format.parse(&normalised.document).expect("what passes intake parses");
    let file = file_of(kind, &object.units).expect("a full copy has the file");
    let is_tidied = std::str::from_utf8(data).ok().is_none_or(|text| text.contains(['\r', '`', '\u{1a}', '\u{a0}']));
    assert!(is_tidied || file == data, "the reassembled units differ from the file");
    assert!(!RuleSet::new(kind, true).add(object.uuid, "AT", &object.units).is_empty());
}
