//! What the index says of values that somebody looks for.

use std::collections::{BTreeMap, BTreeSet};

use cresset_interop::observable::{KeyRange, Sought};
use cresset_protocol::ids::ObjectUuid;
use cresset_provenance::objects::{ObjectRecord, ObjectStanding};
use cresset_provenance::{Store, StoreError};

use super::MANY;

/// Rows of the index that are read for one range of keys.
const ROWS_MAX: usize = 10_000;
/// Rows that are read for all values of a question: a thousand wide networks must not keep a processor for minutes.
const ROWS_IN_ALL_MAX: usize = 100_000;

/// Objects that may hold what is looked for. Whether one does, its content says.
#[derive(Debug, Default)]
pub struct Candidates {
    /// With the numbers of the values.
    pub objects: BTreeMap<ObjectUuid, BTreeSet<usize>>,
    /// Values that more objects may hold.
    pub cut: BTreeSet<usize>,
}

/// Looks several values up at once.
pub fn candidates(store: &Store, sought: &[Sought]) -> Result<Candidates, StoreError> {
    let (mut found, mut left) = (Candidates::default(), ROWS_IN_ALL_MAX);
    let large = store.search(MANY, ROWS_MAX)?;
    for (number, sought) in sought.iter().enumerate() {
        found.add(number, &large);
        for range in sought.keys() {
            let prefix = match range {
                // Keys end with a zero octet in the index.
                KeyRange::Exactly(key) => format!("{key}\0"),
                KeyRange::Prefix(prefix) => prefix,
            };
            let rows = store.search(&prefix, ROWS_MAX.min(left))?;
            left -= rows.len();
            if left == 0 {
                found.cut.insert(number);
            }
            found.add(number, &rows);
        }
    }
    Ok(found)
}

impl Candidates {
    fn add(&mut self, number: usize, rows: &[(String, ObjectRecord)]) {
        if rows.len() >= ROWS_MAX {
            self.cut.insert(number);
        }
        let is_served =
            |record: &&ObjectRecord| matches!(record.standing, ObjectStanding::Own | ObjectStanding::Admitted);
        for record in rows.iter().map(|(_, record)| record).filter(is_served) {
            self.objects.entry(record.object.uuid).or_default().insert(number);
        }
    }
}
