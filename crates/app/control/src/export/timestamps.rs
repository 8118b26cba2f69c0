//! Adds a log's trusted time stamps to an audit bundle.

use cresset_protocol::ids::{LogId, TreeSize};
use cresset_provenance::export::UnfinishedBundle;
use cresset_provenance::{Store, StoreError};
use cresset_timestamp::DIRECTORY;

/// Adds the time-stamp tokens that cover the bundle's leaves.
pub fn add_to_bundle(store: &Store, bundle: &mut UnfinishedBundle) -> Result<(), StoreError> {
    let logs: Vec<_> = bundle.logs().iter().map(|listed| (listed.log, listed.size)).collect();
    for (log, size) in logs {
        for path in list_timestamp_paths(store, &log, size)? {
            if let Some(response) = store.cursors.cursor(&path)? {
                bundle.add_unlisted(&path, &response)?;
            }
        }
    }
    Ok(())
}

/// Lists the time stamps of a log's first `size` leaves, oldest first. Each name is both the store key and the path in a bundle.
pub fn list_timestamp_paths(store: &Store, log: &LogId, size: TreeSize) -> Result<Vec<String>, StoreError> {
    let prefix = format!("{DIRECTORY}/{log}/");
    let paths = store.cursors.cursor_names(&prefix)?.into_iter().map(|name| format!("{prefix}{name}"));
    Ok(paths
        .filter(|path| cresset_timestamp::parse_response_path(path).is_some_and(|(_, stamped)| stamped <= size))
        .collect())
}
