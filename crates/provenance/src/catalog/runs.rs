//! Runs: one row of the index for all objects of a batch that share a term, such as their origin or a tag.
//!
//! The key is the term, the nil uuid and the batch id; the value lists the uuids. Each object stores the batch id after its terms,
//! so that an erasure can find the rows. Indicator values are never stored in runs.

use std::collections::BTreeMap;

use aws_lc_rs::digest::{Context, SHA256};

use super::postings::posting_key;
use crate::db::Batch;
use crate::error::Result;
use crate::schema::{Cf, Key};

/// Maximum objects per shared index row (run). Keeps the row below the 2 kB at which PostgreSQL moves a value out of line.
pub(super) const OBJECTS_MAX: usize = 120;
/// Objects with more terms stay out of runs: erasing one looks up a row for each of its terms.
pub(super) const TERMS_MAX: usize = 512;
/// Smaller sets are stored as single postings, which can be read in uuid order.
const POSTINGS_MIN: usize = 4;

/// Identifies a batch. Terms have 8 bytes and this has 12, so the length of a row of terms shows whether an id is appended.
pub(super) type RunId = [u8; 12];

/// The runs of up to [`OBJECTS_MAX`] objects.
pub(super) struct PostingRuns {
    pub(super) id: RunId,
    uuids: BTreeMap<u64, Vec<u8>>,
}

impl PostingRuns {
    /// Builds runs from each object's key and common terms. The id is a digest of the keys, so a repeated batch writes the same
    /// rows.
    pub(super) fn new<'k>(objects: impl Iterator<Item = (&'k Key, impl Iterator<Item = u64>)>) -> Self {
        let mut hash = Context::new(&SHA256);
        let mut uuids = BTreeMap::<u64, Vec<u8>>::new();
        for (key, terms) in objects {
            hash.update(key.as_ref());
            terms.for_each(|term| uuids.entry(term).or_default().extend(object_key_uuid_bytes(key)));
        }
        uuids.retain(|_, uuids| uuids.len() >= POSTINGS_MIN * 16);
        Self { id: hash.finish().as_ref().first_chunk().copied().unwrap_or_default(), uuids }
    }

    pub(super) fn has_term(&self, term: u64) -> bool {
        self.uuids.contains_key(&term)
    }

    pub(super) fn put_index_rows(&self, batch: &mut Batch<'_>) {
        self.uuids.iter().for_each(|(term, uuids)| batch.put(Cf::Index, run_key(*term, &self.id), uuids));
    }
}

/// Takes one version out of the runs of its batch. Another version of the object in the same run has a posting of its own.
pub(super) fn remove_version_from_runs(
    batch: &mut Batch<'_>,
    object: &Key,
    id: &RunId,
    terms: impl Iterator<Item = u64>,
) -> Result<()> {
    let keys: Vec<Vec<u8>> = terms.map(|term| run_key(term, id)).collect();
    for (stored, key) in batch.db().get_many(Cf::Index, &keys)?.into_iter().zip(keys) {
        let Some(mut uuids) = batch.rewritten_runs.remove(&key).or(stored) else { continue };
        if let Some(at) = uuids.chunks(16).position(|uuid| uuid == object_key_uuid_bytes(object)) {
            uuids.drain(16 * at..16 * (at + 1));
        }
        match uuids.is_empty() {
            true => batch.delete(Cf::Index, &key),
            false => batch.put(Cf::Index, &key, &uuids),
        }
        batch.rewritten_runs.insert(key, uuids);
    }
    Ok(())
}

fn run_key(term: u64, id: &RunId) -> Vec<u8> {
    [posting_key(term, &[]).as_slice(), id].concat()
}

fn object_key_uuid_bytes(object: &Key) -> &[u8] {
    object.as_ref().get(..16).unwrap_or_default()
}
