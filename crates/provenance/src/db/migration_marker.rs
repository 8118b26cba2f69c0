//! A marker that lets only one of the two copies of a migrated store be used.

use cresset_protocol::diagnostic::Problem;

use super::Db;
use crate::error::{Result, StoreError};
use crate::schema::Cf;

/// The marker's key in `meta`.
pub(crate) const MOVE_KEY: &[u8] = b"migration";

/// A store's role in a migration, with the migration's random id.
#[derive(Clone, Copy, Debug)]
pub(crate) enum MigrationMarker {
    /// An unfinished copy.
    Arriving([u8; 16]),
    /// The source of a verified copy.
    Left([u8; 16]),
}

impl Db {
    pub(crate) fn read_migration_marker(&self) -> Result<Option<MigrationMarker>> {
        let Some(row) = self.get(Cf::Meta, MOVE_KEY)? else { return Ok(None) };
        match row.split_last_chunk() {
            Some(([0], id)) => Ok(Some(MigrationMarker::Arriving(*id))),
            Some(([1], id)) => Ok(Some(MigrationMarker::Left(*id))),
            _ => Err(StoreError::Inconsistent { what: "migration" }),
        }
    }

    pub(crate) fn set_migration_marker(&self, state: Option<MigrationMarker>) -> Result<()> {
        self.write(|batch| match state {
            Some(MigrationMarker::Arriving(id)) => batch.put(Cf::Meta, MOVE_KEY, [[0].as_slice(), &id].concat()),
            Some(MigrationMarker::Left(id)) => batch.put(Cf::Meta, MOVE_KEY, [[1].as_slice(), &id].concat()),
            None => batch.delete(Cf::Meta, MOVE_KEY),
        })
    }

    pub(crate) fn ensure_no_migration_marker(&self) -> Result<()> {
        let (message, hint) = match self.read_migration_marker()? {
            None => return Ok(()),
            Some(MigrationMarker::Arriving(_)) => {
                ("the store is an unfinished copy", "run `cresset hub migrate` again")
            }
            Some(MigrationMarker::Left(_)) => (
                "the store was migrated to another back end, and this copy would fork the log",
                "set [storage] to that back end",
            ),
        };
        Err(StoreError::Unusable(Problem::hinted(message, hint)))
    }
}
