//! Numeric ids for clients that cannot use UUIDs. Each id belongs to the first UUID that claims it, permanently.

use std::collections::HashMap;

use cresset_protocol::ids::ObjectUuid;

use crate::cursors::Cursors;
use crate::error::{Result, StoreError};
use crate::schema::{Cf, Key};

/// Prefix of the rows in the cursor family.
const PREFIX: &[u8] = b"number/";
/// Ids claimed in one write, so that a large event does not block other commits.
const BATCH_MAX: usize = 1_024;
/// Candidates tried for one UUID. With half of all ids taken, one UUID in 2^64 needs more.
const ATTEMPTS_MAX: u32 = 64;

impl Cursors {
    /// Assigns each UUID its first free candidate id, and returns those that did not get their first candidate. Idempotent.
    pub fn claim_numbers(
        &self,
        uuids: &[ObjectUuid],
        candidate: impl Fn(&ObjectUuid, u32) -> u32,
    ) -> Result<Vec<(ObjectUuid, u32)>> {
        let mut displaced = Vec::new();
        for chunk in uuids.chunks(BATCH_MAX) {
            let mut claims = self.find_claimable_ids(chunk, &candidate)?;
            if !claims.new.is_empty() {
                let _commit = self.db.lock_commit();
                // Another thread may have claimed some of them since.
                claims = self.find_claimable_ids(chunk, &candidate)?;
                let mut batch = self.db.new_batch();
                claims
                    .new
                    .iter()
                    .for_each(|(number, uuid)| batch.put(Cf::Cursor, numeric_id_row_key(*number), uuid.as_bytes()));
                batch.commit_unsynced()?;
            }
            displaced.append(&mut claims.displaced);
        }
        Ok(displaced)
    }

    /// The UUID to which a numeric id is assigned.
    pub fn number_owner(&self, number: u32) -> Result<Option<ObjectUuid>> {
        self.db.get(Cf::Cursor, numeric_id_row_key(number))?.map(decode_owner).transpose()
    }

    /// Finds, for each UUID, the first candidate id that is free or already its own. Writes nothing.
    fn find_claimable_ids(
        &self,
        uuids: &[ObjectUuid],
        candidate: &impl Fn(&ObjectUuid, u32) -> u32,
    ) -> Result<NumericIdClaims> {
        // Nearly every uuid gets its first candidate, so those are read together.
        let first_keys: Vec<Key> = uuids.iter().map(|uuid| numeric_id_row_key(candidate(uuid, 0))).collect();
        let first_rows = self.db.get_many(Cf::Cursor, &first_keys)?;

        let mut claims = NumericIdClaims::default();
        for (uuid, first_row) in uuids.iter().zip(first_rows) {
            if !claims.try_claim(uuid, candidate(uuid, 0), first_row)? {
                self.claim_fallback_numeric_id(&mut claims, uuid, candidate)?;
            }
        }
        Ok(claims)
    }

    /// Tries the further candidates of a UUID whose first one belongs to another.
    fn claim_fallback_numeric_id(
        &self,
        claims: &mut NumericIdClaims,
        uuid: &ObjectUuid,
        candidate: &dyn Fn(&ObjectUuid, u32) -> u32,
    ) -> Result<()> {
        for attempt in 1..ATTEMPTS_MAX {
            let number = candidate(uuid, attempt);
            let row = self.db.get(Cf::Cursor, numeric_id_row_key(number))?;
            if claims.try_claim(uuid, number, row)? {
                claims.displaced.push((*uuid, number));
                break;
            }
        }
        Ok(())
    }
}

#[derive(Default)]
struct NumericIdClaims {
    /// Ids that are not stored yet.
    new: HashMap<u32, ObjectUuid>,
    displaced: Vec<(ObjectUuid, u32)>,
}

impl NumericIdClaims {
    /// Claims `number`, whose stored row is `row`, if it is free. Returns whether it now belongs to `uuid`.
    fn try_claim(&mut self, uuid: &ObjectUuid, number: u32, row: Option<Vec<u8>>) -> Result<bool> {
        let owner = match row {
            Some(row) => decode_owner(row)?,
            // An earlier UUID of this call may have claimed the id.
            None => *self.new.entry(number).or_insert(*uuid),
        };
        Ok(owner == *uuid)
    }
}

fn decode_owner(row: Vec<u8>) -> Result<ObjectUuid> {
    row.try_into().map(ObjectUuid).map_err(|_| StoreError::Inconsistent { what: "numeric id" })
}

fn numeric_id_row_key(number: u32) -> Key {
    Key::from_bytes(PREFIX).append(&number.to_be_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn colliding_uuids_get_distinct_ids_that_survive_a_restart() {
        let dir = tempfile::tempdir().unwrap();
        let [a, b, c] = [1, 2, 3].map(|byte| ObjectUuid([byte; 16]));
        let candidate = |_: &ObjectUuid, attempt: u32| 100 + attempt;
        let store = crate::test_backend::open(dir.path());
        assert_eq!(store.cursors.claim_numbers(&[a, b], candidate).unwrap(), [(b, 101)]);
        drop(store);

        let store = crate::test_backend::open(dir.path());
        assert_eq!(store.cursors.claim_numbers(&[c, b, a], candidate).unwrap(), [(c, 102), (b, 101)]);
        let owners = [100, 101, 102, 103].map(|number| store.cursors.number_owner(number).unwrap());
        assert_eq!(owners, [Some(a), Some(b), Some(c), None]);
    }
}
