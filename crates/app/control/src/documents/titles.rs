//! The titles that `cresset publish` prints. The hub's response has none, and a dry run stores nothing to ask about.

use cresset_hub::catalog::extract_short_title;
use cresset_interop::Format;
use cresset_interop::intake::IntakeContext;

/// A larger document is not parsed once more only for its title.
const DOCUMENT_BYTES_MAX: usize = 8 << 20;

/// The title of each object of a document, as `cresset list` shows it. `None` if only the hub can parse the document.
pub(super) fn extract_titles(format: &dyn Format, document: &[u8]) -> Option<Vec<String>> {
    if document.len() > DOCUMENT_BYTES_MAX {
        return None;
    }

    // The normalised document is never sent, so a dummy secret and no groups will do.
    let normalised = format.normalise(document.to_vec(), &IntakeContext { secret: &[0; 32], groups: &[] }).ok()?;
    let objects = format.parse_all(&normalised.document).ok()?;
    Some(objects.iter().map(|parsed| extract_short_title(format.schema(), &parsed.object.units)).collect())
}

#[cfg(test)]
mod tests {
    use cresset_interop::Formats;

    use super::*;

    #[test]
    fn each_event_of_a_file_has_its_title() {
        let events =
            br#"[{"Event": {"info": "First", "timestamp": "1"}}, {"Event": {"info": "Second", "timestamp": "1"}}]"#;
        assert_eq!(extract_titles(Formats::default().for_document(None), events).unwrap(), ["First", "Second"]);
    }
}
