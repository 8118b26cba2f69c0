//! One consistent state of a store, for a backup.

use super::Row;
use super::connection::{CONNECT_TIMEOUT, Connection};
use super::layout::{FILES, KEY_SLOTS};
use super::pages::PagedRows;
use super::servers::ConnectionPurpose;
use super::tables::{Databases, PgTables};
use crate::error::{PostgresError, Result};
use crate::schema::Cf;

/// The first statement fixes what the transaction sees.
const BEGIN: &str = "BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY;
    SET LOCAL idle_in_transaction_session_timeout = 0; SELECT FROM writer";

/// An open transaction on each database. While it lasts, PostgreSQL cannot drop erased rows from its files.
pub(crate) struct Snapshot<'a> {
    databases: &'a Databases,
    main: Connection,
    keys: Connection,
}

impl<'a> Snapshot<'a> {
    /// Snapshots the keys second, because a key is written before the row that refers to it.
    pub(crate) fn begin(databases: &'a Databases) -> Result<Self, PostgresError> {
        Ok(Self { databases, main: begin_transaction(&databases.main)?, keys: begin_transaction(&databases.keys)? })
    }

    pub(crate) fn rows(&self, cf: Cf) -> impl Iterator<Item = Result<Row, PostgresError>> {
        PagedRows::scan_in_transaction(&self.databases.main, &self.main, cf.name())
    }

    /// The hub's files, each with its directory and name.
    pub(crate) fn files(&self) -> impl Iterator<Item = Result<Row, PostgresError>> {
        PagedRows::scan_in_transaction(&self.databases.main, &self.main, FILES)
    }

    /// The rows of each table of data keys.
    pub(crate) fn key_slots(&self) -> impl Iterator<Item = impl Iterator<Item = Result<Row, PostgresError>>> {
        KEY_SLOTS.into_iter().map(|family| PagedRows::scan_in_transaction(&self.databases.keys, &self.keys, family))
    }

    /// Ends the transactions. Fails if this process has lost its lease, because it may then have read a commit that no standby has.
    pub(crate) fn end_and_check_lease(self) -> Result<(), PostgresError> {
        for connection in [&self.main, &self.keys] {
            connection
                .run_job_with_timeout(CONNECT_TIMEOUT, |session| Ok(session.client.batch_execute("COMMIT")?))?;
        }
        self.databases.main.ensure_reads_were_committed()
    }
}

fn begin_transaction(tables: &PgTables) -> Result<Connection, PostgresError> {
    tables.ensure_lease_held()?;
    let connection = tables.pool().connect(tables.pool().server(), ConnectionPurpose::Read)?;
    connection.run_job_with_timeout(CONNECT_TIMEOUT, |session| Ok(session.client.batch_execute(BEGIN)?))?;
    Ok(connection)
}
