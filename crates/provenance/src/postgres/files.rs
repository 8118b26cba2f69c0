//! Small named files that all processes of a hub share.

use super::layout::FILES;
use super::tables::{PagedRows, PgTables};
use super::writes::{Durability, PostgresBatch};
use crate::error::PostgresError;

/// Longest name of a file.
pub const FILE_NAME_BYTES_MAX: usize = 512;
/// Largest file.
pub const FILE_BYTES_MAX: usize = 64 << 20;

/// Files stored unencrypted in PostgreSQL instead of the data directory, such as rosters and accounts.
///
/// Calls fail with [`PostgresError::Unavailable`] if no server responds, and [`PostgresError::Lost`] once the lease is lost.
#[derive(Clone)]
pub struct PostgresFiles(pub(super) PgTables);

impl PostgresFiles {
    /// The content of a file.
    pub fn get(&self, name: &str) -> Result<Option<Vec<u8>>, PostgresError> {
        self.0.get(FILES, name.as_bytes())
    }

    /// Every file whose name starts with `prefix`, with its content, sorted by name.
    pub fn list(&self, prefix: &str) -> Result<Vec<(String, Vec<u8>)>, PostgresError> {
        let rows = PagedRows::scan_forward(&self.0, FILES, prefix.as_bytes(), None);
        rows.map(|row| row.map(|(name, content)| (String::from_utf8_lossy(&name).into_owned(), content))).collect()
    }

    /// Creates or replaces a file, durably.
    ///
    /// # Errors
    /// As [`PostgresFiles::update`].
    pub fn put(&self, name: &str, content: &[u8]) -> Result<(), PostgresError> {
        self.update(&[(name, Some(content))])
    }

    /// Deletes a file if it exists, durably.
    ///
    /// # Errors
    /// As [`PostgresFiles::update`].
    pub fn delete(&self, name: &str) -> Result<(), PostgresError> {
        self.update(&[(name, None)])
    }

    /// Replaces (`Some`) and deletes (`None`) files in one durable transaction.
    ///
    /// # Errors
    /// [`PostgresError::FileTooLarge`], [`PostgresError::ReadOnly`], or a database error.
    pub fn update(&self, changes: &[(&str, Option<&[u8]>)]) -> Result<(), PostgresError> {
        let mut writes = PostgresBatch::default();
        for (name, content) in changes {
            if name.len() > FILE_NAME_BYTES_MAX || content.is_some_and(|content| content.len() > FILE_BYTES_MAX) {
                return Err(PostgresError::FileTooLarge { name: (*name).to_owned() });
            }
            writes.put_or_delete(FILES, name.as_bytes(), *content);
        }
        // A deleted file may have held a key.
        if changes.iter().any(|(_, content)| content.is_none()) {
            super::writes::request_rewrite(&mut writes, FILES);
        }
        self.0.commit(writes, Durability::Replicated)
    }
}
