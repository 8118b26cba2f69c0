//! Reads the files that an object carries: for restrictions here, and for the detectors afterwards.

use std::collections::BTreeMap;

use cresset_protocol::object::cti::{Attribute, PathStep, Unit};
use cresset_protocol::object::marking::Tlp;
use data_encoding::BASE64_MIME_PERMISSIVE;

use super::RestrictionSigns;
use super::file::find_signs_in_file;
use super::text::in_text;
use crate::formats::extract::{AttachmentExtractor, ExtractionError};
use crate::values::json::keys;
use crate::values::observable::{self, Observable};

/// The text of each file in an object, by the path of the field that carries it.
pub type FileTexts = BTreeMap<Vec<PathStep>, String>;

/// Windows and Linux programs.
const PROGRAMS: [&[u8]; 2] = [b"MZ", b"\x7fELF"];

/// Searches the attached files of one object for restrictions, within a budget that they share.
#[derive(Default)]
pub struct AttachmentScanner {
    extractor: AttachmentExtractor,
    pub(super) texts: FileTexts,
}

/// What the hub could read of a file.
pub struct ScannedFile {
    pub signs: RestrictionSigns,
    pub text: String,
    pub unread: Option<ExtractionError>,
}

impl AttachmentScanner {
    /// Reads the next file. One that cannot be read could have any label.
    pub fn scan(&mut self, file: &[u8]) -> ScannedFile {
        self.read_file(file, false)
    }

    /// The signs in a malware sample that is about to be encrypted. The later checks for victims and erased
    /// values cannot read it, so any host or mailbox in its text counts as a possible victim.
    pub fn find_signs_before_encryption(&mut self, file: &[u8]) -> RestrictionSigns {
        let ScannedFile { signs, text, .. } = self.read_file(file, true);
        let names_somebody = observable::in_text(&text.replace('=', " "))
            .any(|value| matches!(value, Observable::Address(_) | Observable::Domain(_) | Observable::Mailbox(_)));
        RestrictionSigns { victim: signs.victim || names_somebody, ..signs }
    }

    /// The signs in the file that a field has in Base64. Keeps its text for the detectors.
    pub(super) fn find_signs_in_field(&mut self, unit: &Unit, field: &Attribute, encoded: &str) -> RestrictionSigns {
        let stays_home = unit.marking.groups.as_ref().is_some_and(|groups| groups.is_empty());
        let may_stay_unread = stays_home || is_malware_sample(unit);
        let Ok(file) = BASE64_MIME_PERMISSIVE.decode(encoded.as_bytes()) else {
            return if may_stay_unread { in_text(encoded) } else { signs_of_unread_file() };
        };

        let ScannedFile { signs, text, .. } = self.read_file(&file, may_stay_unread);
        if !stays_home {
            self.texts.insert(field.path.clone(), text);
        }
        signs
    }

    /// The signs in the running text of a file that is shared unchanged. Keeps that text for the detectors. The file's own
    /// parser has read its structure, and has decided what becomes of it if it cannot be read.
    pub(super) fn find_signs_in_signed_file(&mut self, field: &Attribute, file: &[u8]) -> RestrictionSigns {
        let extracted = self.extractor.extract_text(file);
        self.texts.insert(field.path.clone(), extracted.text_without_noise());
        if extracted.unread.is_some_and(ExtractionError::is_parser_fault) {
            return signs_of_unread_file();
        }
        in_text(&extracted.text())
    }

    fn read_file(&mut self, file: &[u8], may_stay_unread: bool) -> ScannedFile {
        let extracted = self.extractor.extract_text(file);
        let signs = in_text(&extracted.text()).and(find_signs_in_file(&extracted, false));

        let needs_review = match extracted.unread {
            None | Some(ExtractionError::Image) => false,
            // Text that the hub could have read with more time or memory is not excused.
            Some(ExtractionError::TooLarge | ExtractionError::ParserFailed | ExtractionError::ParserUnavailable) => {
                true
            }
            Some(_) => !may_stay_unread && !PROGRAMS.iter().any(|signature| file.starts_with(signature)),
        };
        let signs = if needs_review { signs.and(signs_of_unread_file()) } else { signs };
        ScannedFile { signs, text: extracted.text_without_noise(), unread: extracted.unread }
    }
}

fn signs_of_unread_file() -> RestrictionSigns {
    RestrictionSigns { has_unread_file: true, ..RestrictionSigns::from_suspected_tlp(Tlp::Red) }
}

/// Whether a unit is MISP's `malware-sample`, or a STIX artifact with the customary password of one.
fn is_malware_sample(unit: &Unit) -> bool {
    let is_password =
        |field: &Attribute| keys(field).next_back() == Some("decryption_key") && field.value == "\"infected\"";
    unit.type_name == "malware-sample" || unit.attributes.iter().any(is_password)
}
