//! Finds posted objects on the suppression list (content barred from republishing), so they can be rejected individually.

use std::collections::HashSet;

use cresset_interop::Format;
use cresset_interop::stix::StixFormat;
use cresset_provenance::StoreError;
use uuid::Uuid;

use super::add::is_marking_or_extension_definition;
use super::envelope::PostedObject;
use super::{StixVersionHash, TaxiiWriter};

const DESTROYED: &str = "this version was withdrawn; send one with a later `modified` if it is to be shared again";

impl TaxiiWriter {
    /// For each object, why it must not be published again.
    pub(super) fn find_suppression_causes(
        &self,
        objects: &[PostedObject<'_>],
    ) -> Result<Vec<Option<String>>, StoreError> {
        let mut screening = self.publisher.suppressions().create_screener_unless_list_empty()?;
        let destroyed = self.load_legacy_fingerprints()?;
        let cause = |object: &PostedObject<'_>| {
            // Never suppress definition objects, because every producer uses the same ones.
            if is_marking_or_extension_definition(&object.detail.id) {
                return Ok(None);
            }
            if !destroyed.is_empty() && destroyed.contains(&hash_stix_version(object.json)) {
                return Ok(Some(DESTROYED.to_owned()));
            }

            let Some(screening) = screening.as_mut() else { return Ok(None) };
            // An invalid object fails later, with its own message.
            let Ok(part) = StixFormat.parse(object.json.as_bytes()) else { return Ok(None) };
            Ok(screening.find_part_suppression_cause(&part)?.map(|cause| cause.format_with_remedy()))
        };
        objects.iter().map(cause).collect()
    }

    /// Fingerprints that release 0.2.0 recorded for documents since destroyed, which the suppression list cannot read.
    fn load_legacy_fingerprints(&self) -> Result<&HashSet<StixVersionHash>, StoreError> {
        if let Some(known) = self.destroyed.get() {
            return Ok(known);
        }

        let mut all = HashSet::new();
        for case in self.withdrawals.list_cases()?.into_iter().filter(|case| case.destroyed.is_some()) {
            let Some(object) = case.object else { continue };
            let row = self.contents.get(&object.uuid.hyphenated())?;
            all.extend(row.unwrap_or_default().as_chunks().0.iter().copied::<StixVersionHash>());
        }
        Ok(self.destroyed.get_or_init(|| all))
    }
}

fn hash_stix_version(json: &str) -> StixVersionHash {
    #[derive(Default, serde::Deserialize)]
    struct StixIdAndModified {
        id: String,
        modified: Option<String>,
    }
    let StixIdAndModified { id, modified } = serde_json::from_str(json).unwrap_or_default();
    Uuid::new_v5(&Uuid::NAMESPACE_URL, (id + &modified.unwrap_or_default()).as_bytes()).into_bytes()
}
