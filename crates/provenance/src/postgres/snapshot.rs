//! One consistent state of a store, for a backup.

use std::path::Path;

use super::Row;
use super::connection::{CONNECT_TIMEOUT, Connection};
use super::error::PostgresError;
use super::layout::{FILES, KEY_SLOTS};
use super::pages::Pages;
use super::servers::Purpose;
use super::tables::{Databases, Tables};
use crate::erasure::{self, KEK, SLOTS_PER_SEGMENT, segments};
use crate::error::{Result, StoreError};
use crate::schema::{Cf, last_number};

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
    /// The keys come second: a key is written before the row that names it.
    pub(crate) fn begin(databases: &'a Databases) -> Result<Self, PostgresError> {
        Ok(Self { databases, main: begin(&databases.main)?, keys: begin(&databases.keys)? })
    }

    /// The rows of a family, in order.
    pub(crate) fn rows(&self, cf: Cf) -> impl Iterator<Item = Result<Row, PostgresError>> {
        Pages::in_transaction(&self.databases.main, &self.main, cf.name())
    }

    /// The hub's files, each with its folder and name.
    pub(crate) fn files(&self) -> impl Iterator<Item = Result<Row, PostgresError>> {
        Pages::in_transaction(&self.databases.main, &self.main, FILES)
    }

    /// Writes the data keys as the files of `erase/`.
    pub(crate) fn write_data_keys(&self, dir: &Path) -> Result<()> {
        erasure::create_private_dir(dir)?;
        for family in KEY_SLOTS {
            let mut rows = Pages::in_transaction(&self.databases.keys, &self.keys, family).peekable();
            while rows.peek().is_some() {
                let step: Vec<Row> = rows.by_ref().take(SLOTS_PER_SEGMENT as usize).collect::<Result<_, _>>()?;
                let mut slots = Vec::with_capacity(step.len());
                for (id, slot) in &step {
                    match last_number(id) {
                        Some(id) => slots.push((id, slot.as_slice())),
                        None if id.is_empty() => erasure::write_whole(dir, &dir.join(KEK), slot)?,
                        None => return Err(StoreError::Inconsistent { what: "data key" }),
                    }
                }
                segments::write_slots(dir, &slots)?;
            }
        }
        Ok(())
    }

    /// Ends the transactions. Fails if this process has lost its lease, because it may then have read a commit that no standby has.
    pub(crate) fn end(self) -> Result<(), PostgresError> {
        for connection in [&self.main, &self.keys] {
            connection.run(CONNECT_TIMEOUT, |session| Ok(session.client.batch_execute("COMMIT")?))?;
        }
        self.databases.main.confirm_reads()
    }
}

fn begin(tables: &Tables) -> Result<Connection, PostgresError> {
    tables.ensure_held()?;
    let connection = tables.pool().connect(tables.pool().server(), Purpose::Read)?;
    connection.run(CONNECT_TIMEOUT, |session| Ok(session.client.batch_execute(BEGIN)?))?;
    Ok(connection)
}
