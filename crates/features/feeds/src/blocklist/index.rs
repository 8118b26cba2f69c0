//! Finds all reports of a value in a view, so that an overlay costs only as much as the values that it changes.

use std::hash::{BuildHasher, RandomState};

use cresset_protocol::ids::ObjectUuid;

use super::object::BlockListObject;
use super::schemeless::strip_scheme_and_credentials;

#[derive(Default)]
pub(super) struct ValueIndex {
    hasher: RandomState,
    objects: Vec<ObjectUuid>,
    /// For each row: the hash of its text, its index into `objects`, and its index in that object's table. Sorted.
    rows: Vec<(u32, u32, u32)>,
}

impl ValueIndex {
    pub(super) fn new<'a>(parts: impl Iterator<Item = &'a BlockListObject>) -> Self {
        let mut index = Self::default();
        for (part, object) in parts.filter(|part| !part.table.rows.is_empty()).zip(0_u32..) {
            index.objects.push(part.table.object.uuid);
            for (row, at) in part.table.rows.iter().zip(0_u32..) {
                let hash = index.hash_without_scheme(part.table.text(row));
                index.rows.push((hash, object, at));
            }
        }
        index.rows.sort_unstable();
        index.rows.shrink_to_fit();
        index
    }

    /// The object and index of each row that may have this text, under any URL scheme.
    pub(super) fn find_candidate_rows(&self, text: &str) -> Vec<(ObjectUuid, usize)> {
        let hash = self.hash_without_scheme(text);
        let from = self.rows.get(self.rows.partition_point(|row| row.0 < hash)..).unwrap_or_default();
        let same = from.iter().take_while(|row| row.0 == hash);
        same.filter_map(|&(_, object, at)| Some((*self.objects.get(object as usize)?, at as usize))).collect()
    }

    fn hash_without_scheme(&self, text: &str) -> u32 {
        self.hasher.hash_one(strip_scheme_and_credentials(text)) as u32
    }
}
