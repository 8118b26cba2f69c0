//! Finding leaves by their hash, and by the header that they bind.
//!
//! Index keys hold only a prefix of the digest, so each match is checked against the leaf.

use cresset_protocol::ids::{HeaderDigest, LeafIndex, LogId, NodeHash};
use cresset_protocol::log::leaf::Leaf;

use crate::db::{Batch, Db};
use crate::error::{Result, StoreError};
use crate::logs::Logs;
use crate::schema::{Cf, DIGEST_PREFIX_BYTES, Key, LogNumber, parse_trailing_number};

const ROWS_PER_BATCH: usize = 16_384;
/// Key length in both leaf indexes: digest prefix, log number and leaf index.
const INDEX_KEY_BYTES: usize = DIGEST_PREFIX_BYTES + 4 + 8;

pub(crate) fn hash_index_key(log: LogNumber, hash: &[u8], index: LeafIndex) -> Key {
    Key::from_log(log).append(digest_prefix(hash)).append_number(index.0)
}

pub(crate) fn header_index_key(header: &[u8], log: LogNumber, index: LeafIndex) -> Key {
    Key::from_bytes(digest_prefix(header)).append(Key::from_leaf(log, index).as_ref())
}

/// The local number of the log in a key of the header index.
pub(crate) fn parse_log_number(key: &[u8]) -> Option<[u8; 4]> {
    key.get(DIGEST_PREFIX_BYTES..).and_then(|rest| rest.first_chunk::<4>()).copied()
}

fn digest_prefix(digest: &[u8]) -> &[u8] {
    digest.get(..DIGEST_PREFIX_BYTES).unwrap_or(digest)
}

impl Logs {
    /// The index of the first leaf with this hash.
    pub fn index_of(&self, id: &LogId, leaf: &NodeHash) -> Result<Option<LeafIndex>> {
        let number = self.log_number(id)?;
        for row in
            self.db.scan(Cf::LeafByHash, Key::from_log(number).append(digest_prefix(leaf.as_bytes())).as_ref(), None)
        {
            let index = parse_trailing_number(&row?.0).ok_or(StoreError::Inconsistent { what: "leaf index" })?;
            let found = self.read_leaf_rows(number, index..index + 1)?;
            if found.first().is_some_and(|row| row.leaf.hash() == *leaf) {
                return Ok(Some(LeafIndex(index)));
            }
        }
        Ok(None)
    }

    /// Which leaf an envelope header belongs to.
    pub fn locate_header(&self, header: &HeaderDigest) -> Result<Option<(LogId, LeafIndex)>> {
        for row in self.db.scan(Cf::LeafByHeader, digest_prefix(header.as_bytes()), None) {
            let (key, _) = row?;
            let inconsistent = StoreError::Inconsistent { what: "header index" };
            let (Some(log), Some(index)) = (parse_log_number(&key), parse_trailing_number(&key)) else {
                return Err(inconsistent);
            };
            let log = LogNumber(u32::from_be_bytes(log));
            let found = self.read_leaf_rows(log, index..index + 1)?;
            if found.first().is_some_and(|row| row.leaf.binding.0 == header.0) {
                return Ok(Some((self.find_log_id(log).ok_or(inconsistent)?, LeafIndex(index))));
            }
        }
        Ok(None)
    }

    /// Removes a leaf from the hash index and, if present, the header index.
    pub(crate) fn delete_indexes(batch: &mut Batch<'_>, log: LogNumber, index: LeafIndex, leaf: &Leaf) {
        batch.delete(Cf::LeafByHash, hash_index_key(log, leaf.hash().as_bytes(), index));
        batch.delete(Cf::LeafByHeader, header_index_key(leaf.binding.as_bytes(), log, index));
    }

    pub(crate) fn put_indexes(
        batch: &mut Batch<'_>,
        log: LogNumber,
        index: LeafIndex,
        hash: &NodeHash,
        header: Option<&[u8]>,
    ) {
        batch.put(Cf::LeafByHash, hash_index_key(log, hash.as_bytes(), index), []);
        if let Some(header) = header {
            batch.put(Cf::LeafByHeader, header_index_key(header, log, index), []);
        }
    }
}

/// Upgrades the two indexes that find a log entry by its hash and by its header's hash, from schema version 1.
///
/// The old keys held whole digests. The new ones hold only a prefix, which saves space. It is safe to run this
/// again after an interruption.
pub(crate) fn shorten_index_keys(db: &Db) -> Result<()> {
    let inconsistent = || StoreError::Inconsistent { what: "index of schema version 1" };
    let mut batch = db.new_batch();
    let mut changed = 0;
    for cf in [Cf::LeafByHash, Cf::LeafByHeader] {
        for row in db.scan(cf, &[], None) {
            let (key, value) = row?;

            // A key of the new length was already converted, by a run that was interrupted.
            if key.len() == INDEX_KEY_BYTES {
                continue;
            }

            // Replace the row within one batch. The new key includes the entry's position, so its value is empty.
            let short_key = convert_old_index_row(cf, &key, &value).ok_or_else(inconsistent)?;
            batch.delete(cf, &key);
            batch.put(cf, short_key, []);

            // Commit in batches, so that a large index does not have to fit in memory.
            changed += 1;
            if changed % ROWS_PER_BATCH == 0 {
                std::mem::replace(&mut batch, db.new_batch()).commit()?;
            }
        }
    }
    batch.commit()
}

/// Returns the current key for an index row of schema 1; `None` if the row is malformed.
fn convert_old_index_row(cf: Cf, key: &[u8], value: &[u8]) -> Option<Key> {
    let index = LeafIndex(parse_trailing_number(value)?);

    // The old hash index has the log's number in its keys, and the old header index in its values.
    if cf == Cf::LeafByHash {
        let (log, hash) = key.split_first_chunk()?;
        Some(hash_index_key(LogNumber(u32::from_be_bytes(*log)), hash, index))
    } else {
        let log = value.first_chunk()?;
        Some(header_index_key(key, LogNumber(u32::from_be_bytes(*log)), index))
    }
}

#[cfg(test)]
mod tests {
    use cresset_protocol::ids::{Binding, Commitment, UnixSeconds};
    use cresset_protocol::log::entry::Entry;
    use cresset_protocol::log::leaf::{LeafFlags, LeafKind};

    use super::*;
    use crate::db::StoreOptions;
    use crate::store::Store;

    const LOG: LogId = LogId([2; 32]);

    fn entry(n: u8) -> Entry {
        let flags = LeafFlags { header_follows: true, ..LeafFlags::default() };
        let commitment = Commitment([n; 32]);
        let binding = Binding([n; 32]);
        let leaf = Leaf { kind: LeafKind::Publish, flags, time: UnixSeconds(1), commitment, binding };
        Entry { leaf, header: Some(vec![n; 20]), opening: None }
    }

    /// Rewrites half of the rows in the format of schema 1, as an interrupted migration leaves them.
    fn back_to_version_1(store: &Store) {
        let mut batch = store.db.new_batch();
        for n in (0..200).step_by(2) {
            let log = LogNumber(0);
            let index = LeafIndex(u64::from(n));
            let leaf = entry(n).leaf;
            batch.delete(Cf::LeafByHash, hash_index_key(log, leaf.hash().as_bytes(), index));
            batch.delete(Cf::LeafByHeader, header_index_key(&leaf.binding.0, log, index));
            batch.put(Cf::LeafByHash, Key::from_log(log).append(leaf.hash().as_bytes()), index.0.to_be_bytes());
            batch.put(Cf::LeafByHeader, leaf.binding, Key::from_leaf(log, index));
        }
        batch.put(Cf::Meta, "schema", 1u32.to_be_bytes());
        batch.commit().unwrap();
    }

    #[test]
    fn a_database_of_schema_version_1_is_migrated_when_it_is_opened() {
        let dir = tempfile::tempdir().unwrap();
        let store = Store::create(dir.path(), &StoreOptions::default()).unwrap();
        store.logs.register_log(&LOG, "lu.example/prov/1", b"m").unwrap();
        let entries: Vec<Entry> = (0..200).map(entry).collect();
        store.logs.commit_mirror(&LOG, LeafIndex(0), &entries, None, &[]).unwrap();
        back_to_version_1(&store);
        drop(store);
        let store = Store::open(dir.path(), &StoreOptions::default()).unwrap();
        for (n, entry) in (0..).zip(&entries) {
            assert_eq!(store.logs.index_of(&LOG, &entry.leaf.hash()).unwrap(), Some(LeafIndex(n)));
            let header = HeaderDigest(entry.leaf.binding.0);
            assert_eq!(store.logs.locate_header(&header).unwrap(), Some((LOG, LeafIndex(n))));
        }
        for cf in [Cf::LeafByHash, Cf::LeafByHeader] {
            let lengths: Vec<usize> = store.db.scan(cf, &[], None).map(|row| row.unwrap().0.len()).collect();
            assert_eq!(lengths, [INDEX_KEY_BYTES; 200], "{cf:?}");
        }
        assert_eq!(store.db.get(Cf::Meta, "schema").unwrap(), Some(crate::SCHEMA_VERSION.to_be_bytes().to_vec()));
    }
}
