//! Keeps a client's next full push, or a poll from the start, from publishing again what somebody has withdrawn.

use std::collections::HashSet;

use cresset_protocol::ids::ObjectUuid;
use cresset_provenance::StoreError;
use uuid::Uuid;

use super::Writer;

/// Stands for a version of an object without telling anything about it.
pub(super) type Fingerprint = [u8; 16];

/// Of an object's `id` and `modified`.
pub(super) fn fingerprint(json: &str) -> Fingerprint {
    #[derive(Default, serde::Deserialize)]
    struct Name {
        id: String,
        modified: Option<String>,
    }
    let Name { id, modified } = serde_json::from_str(json).unwrap_or_default();
    Uuid::new_v5(&Uuid::NAMESPACE_URL, (id + &modified.unwrap_or_default()).as_bytes()).into_bytes()
}

impl Writer {
    /// The versions in withdrawn documents, apart from those that this gateway has replaced itself.
    pub(super) fn withdrawn_versions(&self) -> Result<HashSet<Fingerprint>, StoreError> {
        let mut all = HashSet::new();
        for recall in self.withdrawals.recalls()? {
            let row = self.contents.get(&recall.uuid.hyphenated())?.unwrap_or_default();
            all.extend(row.as_chunks().0.iter().copied::<Fingerprint>());
        }
        Ok(all)
    }

    pub(super) fn record_contents(&self, document: &ObjectUuid, versions: &[Fingerprint]) -> Result<(), StoreError> {
        let row = (!versions.is_empty()).then(|| versions.as_flattened().to_vec());
        self.contents.apply([(document.hyphenated(), row)])
    }
}
