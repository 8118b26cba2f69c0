//! The titles of released objects, which an operator may add to a bundle. They are unverifiable, so the manifest omits their file.

use std::collections::BTreeSet;
use std::sync::Arc;

use cresset_api::reading::internal_principal;
use cresset_hub::access::{AccessService, CarriedMarkings, OutputTarget, Reader};
use cresset_hub::text::title_with_exercise_marker;
use cresset_policy::{Client, ClientKind, ExportSurface};
use cresset_protocol::ids::ObjectUuid;
use cresset_provenance::StoreError;
use serde_json::json;

use super::types::TitleSelection;

/// The file's path in a bundle, and the size up to which an auditor reads it (specification, 2.13).
pub(super) const PATH: &str = "titles.jsonl";
const BYTES_MAX: usize = 256 << 20;

#[derive(Default)]
pub(super) struct TitlesFile {
    pub(super) text: String,
    pub(super) count: u64,
    /// Whether titles were left out because the file is full.
    pub(super) is_full: bool,
}

impl TitlesFile {
    /// Reads the current titles with the permissions of a person in the hub's organisation. Withdrawn, erased and embargoed objects
    /// are skipped. TLP:RED reads are recorded in the access log.
    pub(super) fn collect_readable_titles(
        access: &AccessService,
        objects: &BTreeSet<ObjectUuid>,
        selection: TitleSelection,
    ) -> Result<Self, StoreError> {
        let client = Client { cleared: selection == TitleSelection::WithRed, ..Client::new(ClientKind::Person) };
        let output = OutputTarget::for_third_party(ExportSurface::Misp, CarriedMarkings::Exercise);
        let request = Arc::new(());
        let reader = access.reader(internal_principal("export --titles", client), output, Arc::downgrade(&request));
        let reader = if selection == TitleSelection::WithRed { reader.with_red() } else { reader };

        let mut file = Self::default();
        for object in objects {
            let Some(line) = read_title_as_json_line(&reader, object)? else { continue };
            if file.text.len() + line.len() > BYTES_MAX {
                file.is_full = true;
                break;
            }
            file.text.push_str(&line);
            file.count += 1;
        }
        Ok(file)
    }
}

/// Formats an object's title as a line of JSON; `None` if the reader sees no title.
fn read_title_as_json_line(reader: &Reader<'_>, object: &ObjectUuid) -> Result<Option<String>, StoreError> {
    let Some(handle) = reader.current_handle(object)? else { return Ok(None) };
    let Some(grant) = reader.resolve_visibility(&handle)?.grant() else { return Ok(None) };
    let Some(title) = reader.describe_and_log_red_read(&handle, &grant)?.title.filter(|title| !title.is_empty()) else {
        return Ok(None);
    };

    let title = title_with_exercise_marker(title, grant.shows_exercise());
    let line = format!("{}\n", json!({ "object": object.hyphenated(), "title": title }));
    Ok(Some(line))
}
