//! Moves a hub's small files between its data directory and PostgreSQL.
//!
//! The files are moved, not copied. A node with the same files and an empty store would restart its log, and a copy would preserve
//! removed accounts and destroyed keys.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use cresset_hub::config::HubConfig;
use cresset_hub::state::backend::StorageBackend;
use cresset_hub::state::data_dir::{self, DataDir, DataDirError, MANIFEST, is_state_file};
use cresset_hub::state::folder::StateDirectory;
use cresset_provenance::postgres::FILE_BYTES_MAX;

use super::error::StorageError;

const MARKER: &str = "moved-to-postgres";
const MARKER_TEXT: &[u8] = b"This hub is in PostgreSQL. Running it on this disk as well would fork its log.\n";
/// Clients take the self-signed certificate from the data directory, so it stays there.
const CERTIFICATE: &str = "certificate.pem";
/// The names of [`state_directories`].
const FOLDERS: [&str; 4] = ["roster", "national", "fence", "keys"];

/// The file which says that the hub of this data directory is in PostgreSQL.
pub(crate) fn migration_marker_path(config: &HubConfig) -> PathBuf {
    config.data_dir.join(MARKER)
}

pub(crate) fn write_migration_marker(config: &HubConfig) -> Result<(), DataDirError> {
    if migration_marker_path(config).exists() {
        return Ok(());
    }
    data_dir::create_private_directory(&config.data_dir)?;
    data_dir::write_atomically(&migration_marker_path(config), MARKER_TEXT)
}

pub(crate) fn remove_migration_marker(config: &HubConfig) -> Result<(), DataDirError> {
    StateDirectory::from(&config.data_dir).remove(MARKER)
}

pub(crate) fn has_hub_manifest(config: &HubConfig, backend: &StorageBackend) -> Result<bool, DataDirError> {
    backend.keys_directory(config).has_file(MANIFEST)
}

/// Whether a hub has run on this disk and has not been migrated.
pub(super) fn has_embedded_hub(config: &HubConfig) -> bool {
    config.database_dir().join("CURRENT").exists()
        && has_hub_manifest(config, &StorageBackend::Embedded).unwrap_or(false)
}

pub(crate) fn require_same_hub(config: &HubConfig, database: &StorageBackend) -> Result<(), StorageError> {
    let hub = |backend| match DataDir::from_backend(backend, config).load_manifest() {
        Err(DataDirError::Missing { .. }) => Ok(None),
        manifest => manifest.map(|manifest| Some(manifest.value().hub)),
    };
    match (hub(&StorageBackend::Embedded)?, hub(database)?) {
        (Some(here), Some(there)) if here != there => Err(StorageError::OtherHub),
        _ => Ok(()),
    }
}

/// Moves the files from `init` and `enrol` into a database that has no hub yet. This happens at most once per data directory.
pub(super) fn move_into_empty_database(config: &HubConfig, database: &StorageBackend) -> Result<(), StorageError> {
    require_same_hub(config, database)?;
    if has_hub_manifest(config, database)? || migration_marker_path(config).exists() {
        return Ok(write_migration_marker(config)?);
    }
    let files = StateFileSet::load(config, &StorageBackend::Embedded)?;
    files.write_and_verify(config, database)?;
    write_migration_marker(config)?;
    files.remove(config, &StorageBackend::Embedded)
}

/// Checks that the files can be moved. Call it before moving the store.
pub(crate) fn check_state_files_movable(
    config: &HubConfig,
    source: &StorageBackend,
    target: &StorageBackend,
) -> Result<(), StorageError> {
    if !has_hub_manifest(config, source)? && !has_hub_manifest(config, target)? {
        return Err(StorageError::NoFiles);
    }
    StateFileSet::load(config, source)?;
    StateFileSet::load(config, target)?;
    Ok(())
}

/// Moves the files after the store has been moved. Files that exist only in `target` are deleted.
pub(crate) fn move_files(
    config: &HubConfig,
    source: &StorageBackend,
    target: &StorageBackend,
) -> Result<usize, StorageError> {
    // The source has no files if an interrupted migration is being reversed: they are still at the target.
    if !has_hub_manifest(config, source)? {
        return if has_hub_manifest(config, target)? { Ok(0) } else { Err(StorageError::NoFiles) };
    }
    let files = StateFileSet::load(config, source)?;
    StateFileSet::load(config, target)?.remove(config, target)?;
    files.write_and_verify(config, target)?;
    files.remove(config, source)?;
    Ok(files.0.len())
}

/// Finishes an interrupted [`move_files`]. The target may have run since, so its files are never overwritten.
pub(crate) fn resume_interrupted_file_move(
    config: &HubConfig,
    source: &StorageBackend,
    target: &StorageBackend,
) -> Result<usize, StorageError> {
    if !has_hub_manifest(config, source)? {
        return Ok(0);
    }
    if !has_hub_manifest(config, target)? {
        return move_files(config, source, target);
    }
    let files = StateFileSet::load(config, source)?;
    files.verify(config, target)?;
    files.remove(config, source)?;
    Ok(files.0.len())
}

/// Contents by folder and name. The manifest sorts last, so it is the last to be written and the last to be removed.
struct StateFileSet(BTreeMap<(bool, usize, String), Vec<u8>>);

impl StateFileSet {
    fn load(config: &HubConfig, backend: &StorageBackend) -> Result<Self, DataDirError> {
        let mut files = BTreeMap::new();
        for (number, (folder, folder_name)) in state_directories(config, backend).iter().zip(FOLDERS).enumerate() {
            let is_state = |name: &str| {
                is_state_file(folder_name, name) && !is_referenced_by_config(config, &folder.directory().join(name))
            };
            let exists = folder.is_in_postgres() || folder.directory().is_dir();
            if !exists {
                continue;
            }

            for name in folder.list_file_names()?.into_iter().filter(|name| is_state(name)) {
                files.insert((name == MANIFEST, number, name.clone()), folder.read(&name, FILE_BYTES_MAX)?);
            }
        }
        Ok(Self(files))
    }

    fn write_and_verify(&self, config: &HubConfig, backend: &StorageBackend) -> Result<(), StorageError> {
        self.for_each_file(config, backend, |folder, name, content| {
            data_dir::create_private_directory(folder.directory())?;
            Ok(folder.write(name, content)?)
        })?;
        self.verify(config, backend)
    }

    fn verify(&self, config: &HubConfig, backend: &StorageBackend) -> Result<(), StorageError> {
        self.for_each_file(config, backend, |folder, name, content| match folder.read(name, FILE_BYTES_MAX) {
            Ok(copy) if copy == content => Ok(()),
            Ok(_) | Err(DataDirError::Missing { .. }) => Err(StorageError::Differs(folder.path(name))),
            Err(error) => Err(error.into()),
        })
    }

    fn remove(&self, config: &HubConfig, backend: &StorageBackend) -> Result<(), StorageError> {
        self.for_each_file(config, backend, |folder, name, _| match name == CERTIFICATE && !folder.is_in_postgres() {
            true => Ok(()),
            false => Ok(folder.remove(name)?),
        })
    }

    fn for_each_file(
        &self,
        config: &HubConfig,
        backend: &StorageBackend,
        visit: impl Fn(&StateDirectory, &str, &[u8]) -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        let folders = state_directories(config, backend);
        let mut files =
            self.0.iter().filter_map(|((_, number, name), content)| Some((folders.get(*number)?, name, content)));
        files.try_for_each(|(folder, name, content)| visit(folder, name, content))
    }
}

/// The directories whose files are moved. The roster comes first, so that what an interrupted removal leaves cannot start a node.
fn state_directories(config: &HubConfig, backend: &StorageBackend) -> [StateDirectory; 4] {
    [
        backend.roster_directory(config),
        backend.gateway_state_directory(config),
        backend.fence_directory(config),
        backend.keys_directory(config),
    ]
}

/// Whether the configuration refers to the file, in which case the operator manages it.
fn is_referenced_by_config(config: &HubConfig, path: &Path) -> bool {
    let Ok(path) = path.canonicalize() else { return false };
    config.configured_paths.iter().any(|other| other.canonicalize().is_ok_and(|other| other == path))
}

#[cfg(test)]
mod tests {
    use cresset_token::{FileConfig, KeyStoreConfig};

    use super::*;

    #[test]
    fn only_the_files_of_the_hub_are_listed() {
        let root = tempfile::tempdir().unwrap();
        let keys = KeyStoreConfig::File(FileConfig { directory: root.path().join("token") });
        let mut config = HubConfig::new(root.path().to_owned(), keys);
        config.configured_paths.push(root.path().join("national/key.pem"));
        for name in [
            "national/key.pem",
            "national/accounts.cbor",
            "fence/other.cbor",
            "fence/key.pem",
            "keys/escrow.cbor",
            "keys/log-1-begun",
        ] {
            let path = root.path().join(name);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, "").unwrap();
        }
        let disk = StorageBackend::Embedded;
        assert!(matches!(move_files(&config, &disk, &disk), Err(StorageError::NoFiles)));
        let names: Vec<_> = StateFileSet::load(&config, &disk).unwrap().0.into_keys().map(|(.., name)| name).collect();
        assert_eq!(names, ["accounts.cbor", "escrow.cbor", "log-1-begun"]);
    }
}
