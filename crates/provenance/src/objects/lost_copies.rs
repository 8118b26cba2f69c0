//! Detects objects whose payload was lost to disk damage rather than erased, and replaces them with new copies.

use crate::db::Batch;
use crate::error::{Result, StoreError};
use crate::objects::{Objects, delete_record_and_derived_rows};
use crate::record::{EncryptedItem, ObjectRecord, ObjectRef};
use crate::schema::Cf;

impl Objects {
    /// Whether an object's payload or data key was lost to damage. `false` for an erased object.
    pub fn has_lost_payload(&self, record: &ObjectRecord) -> Result<bool> {
        if record.data_key.is_none() {
            return Ok(false);
        }
        let has_lost_key = || {
            self.keys.data_keys().is_ok()
                && matches!(self.read_payload(&record.object), Err(StoreError::DataKeys { .. }))
        };
        Ok(!self.db.has_stored_bytes(Cf::Payload, self.logs.object_key(&record.object)?)? || has_lost_key())
    }

    /// Deletes the records that a new copy replaces: one from the same leaf, and those whose payload is lost.
    pub(crate) fn delete_replaced_records(&self, batch: &mut Batch<'_>, object: &ObjectRef) -> Result<()> {
        for record in self.catalog.object_records(&object.uuid)? {
            let is_same_version = record.object.log == object.log && record.object.version == object.version;
            let is_same_leaf = record.object.index == object.index;
            let is_replaced = is_same_version && (is_same_leaf || self.has_lost_payload(&record)?);
            if !is_replaced {
                continue;
            }

            // A payload outlasts its lost key, and the new copy overwrites only the one at its own leaf.
            let key = self.logs.object_key(&record.object)?;
            if !is_same_leaf {
                batch.delete_stored_bytes(Cf::Payload, &key)?;
            }
            delete_record_and_derived_rows(batch, &key, &record)?;
            self.keys.record_read_outcome(EncryptedItem::Object(record.object), &Ok(()));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use cresset_protocol::ids::{
        Binding, Commitment, ConsortiumId, HubId, LeafIndex, LogId, ObjectRoot, ObjectUuid, ObjectVersion, UnixSeconds,
    };
    use cresset_protocol::log::entry::Entry;
    use cresset_protocol::log::leaf::{Leaf, LeafFlags, LeafKind};
    use cresset_protocol::log::record::{Blinding, Opening, empty_audit};
    use cresset_token::{FileKeyStore, KeyName, KeyStore};
    use zeroize::Zeroizing;

    use super::*;
    use crate::fsck::{FsckOptions, RepairAction, StorePart};
    use crate::objects::{NewObject, ObjectStatus};
    use crate::reception::ProcessedLeaf;
    use crate::store::Store;

    const OWN: LogId = LogId([2; 32]);

    fn leaf(kind: LeafKind) -> Entry {
        let flags = LeafFlags { header_follows: kind.has_header(), ..LeafFlags::default() };
        let audit = empty_audit(Blinding::new([9; 32]));
        let opening = Opening { r: Blinding::new([1; 32]), share: vec![1], inner_mac: audit.inner_mac() };
        Entry {
            leaf: Leaf {
                kind,
                flags,
                time: UnixSeconds(1),
                commitment: Commitment([3; 32]),
                binding: Binding([kind.code(); 32]),
            },
            header: kind.has_header().then(|| vec![kind.code(); 150]),
            opening: kind.opening_is_public().then_some(opening),
        }
    }

    fn own_object(index: u64) -> ProcessedLeaf {
        let object =
            ObjectRef { uuid: ObjectUuid([5; 16]), version: ObjectVersion(1), log: OWN, index: LeafIndex(index) };
        let record = ObjectRecord {
            object,
            origin: HubId([6; 16]),
            standing: ObjectStatus::Own,
            stored: UnixSeconds(1),
            object_root: ObjectRoot([7; 32]),
            header: None,
            format: "misp".into(),
            title: "title".into(),
            marking: Vec::new(),
            units: 1,
            data_key: None,
            observables: Vec::new(),
            retain_until: None,
        };
        let object =
            NewObject { record, payload: Zeroizing::new(vec![8; 100]).into(), observables: vec!["192.0.2.1".into()] };
        ProcessedLeaf { object: Some(object), ..ProcessedLeaf::nothing(OWN, LeafIndex(index)) }
    }

    /// The remedy that `fsck` reports for this hub's object with a lost payload, if `behind` follows its RELEASE leaf.
    fn remedy(behind: &[LeafKind]) -> (tempfile::TempDir, Store, RepairAction) {
        let dir = tempfile::tempdir().unwrap();
        let store = crate::test_backend::open(&dir.path().join("db"));
        let keys = FileKeyStore::open(dir.path().join("keys")).unwrap();
        let wrap = KeyName::new("wrap").unwrap();
        keys.generate_wrapping(&wrap).unwrap();
        store.attach_data_keys(store.open_data_keys(&dir.path().join("erase"), &keys, &wrap).unwrap());
        store.logs.register_log(&OWN, "at.example/prov/1", b"manifest").unwrap();
        let leaves: Vec<Entry> = [LeafKind::Private].iter().chain(behind).map(|kind| leaf(*kind)).collect();
        store.logs.commit_mirror(&OWN, LeafIndex(0), &leaves, None, &[]).unwrap();
        store.receive(vec![own_object(0)]).unwrap();
        let mut batch = store.db.new_batch();
        batch.delete_prefixed_rows_from(Cf::Payload, &[], &[]);
        batch.commit().unwrap();
        let plan =
            FsckOptions { consortium: ConsortiumId([1; 32]), own: OWN, is_signed: &|_, _| true, progress: &|_| {} };
        let findings = store.fsck(&plan).unwrap().findings;
        let remedy = findings.iter().find(|finding| finding.part == StorePart::Objects).unwrap().remedy;
        (dir, store, remedy)
    }

    #[test]
    fn an_own_object_comes_back_if_others_got_a_view_of_it() {
        assert_eq!(remedy(&[LeafKind::KeyGrant, LeafKind::Publish]).2, RepairAction::Receive);
        assert_eq!(remedy(&[LeafKind::Publish, LeafKind::Heads]).2, RepairAction::Receive);
        assert_eq!(remedy(&[LeafKind::Private, LeafKind::Publish]).2, RepairAction::Backup);
        assert_eq!(remedy(&[]).2, RepairAction::Backup);
    }

    #[test]
    fn a_payload_that_no_key_opens_is_deleted_with_its_record() {
        let (_dir, store, _) = remedy(&[LeafKind::Publish]);
        let lost = store.objects.object_versions(&ObjectUuid([5; 16])).unwrap().remove(0);
        let key = store.logs.object_key(&lost.object).unwrap();
        let mut batch = store.db.new_batch();
        batch.put(Cf::Payload, &key, [0; 40]);
        batch.commit().unwrap();

        store.receive(vec![own_object(1)]).unwrap();
        assert!(store.objects.object(&lost.object).unwrap().is_none());
        assert!(!store.db.has_stored_bytes(Cf::Payload, &key).unwrap());
    }

    #[test]
    fn another_copy_takes_the_place_of_one_without_payload() {
        let (_dir, store, _) = remedy(&[LeafKind::Publish]);
        let only_copy = || {
            let copies = store.objects.object_versions(&ObjectUuid([5; 16])).unwrap();
            assert_eq!((copies.len(), store.objects.objects_since(UnixSeconds(0), 9).unwrap().len()), (1, 1));
            copies[0].clone()
        };
        let lost = only_copy();
        assert!(store.objects.has_lost_payload(&lost).unwrap());
        assert!(matches!(store.objects.payload(&lost.object), Err(StoreError::PayloadLost)));
        store.receive(vec![own_object(1)]).unwrap();
        let found = only_copy();
        assert_eq!((found.object.index, store.objects.has_lost_payload(&found).unwrap()), (LeafIndex(1), false));
        // An erased object does not count as lost.
        store.objects.erase_object(&found.object).unwrap();
        let erased = store.objects.object(&found.object).unwrap().unwrap();
        assert!(!store.objects.has_lost_payload(&erased).unwrap());
    }
}
