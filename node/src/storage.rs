//! Selects and opens the storage back end from the `[storage]` section.
//!
//! A hub's small files are moved between its data directory and PostgreSQL, not copied. A node with the same files and
//! an empty store would restart its log, and a copy would preserve removed accounts and destroyed keys.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use cresset_gateway::listener::Listener;
use cresset_gateway::{GatewayContext, forwarding};
use cresset_hub::config::{BackendKind, DatabaseConfig, HubConfig};
use cresset_hub::state::backend::StorageBackend;
use cresset_hub::state::data_dir::{self, DataDir, DataDirError, MANIFEST, is_state_file};
use cresset_hub::state::folder::StateDirectory;
use cresset_protocol::diagnostic::{Diagnostic, Problem};
use cresset_provenance::postgres::{
    DatabaseSettings, DatabaseStatus, FILE_BYTES_MAX, Lease, Postgres, PostgresError, ReadFrom, Settings,
};
use cresset_provenance::{Store, StoreError, StoreOptions};
use thiserror::Error;

/// Names under which the hub's writer process stores its listening addresses for gateway processes.
pub(crate) const NATIONAL: &str = "national";
pub(crate) const CONSOLE: &str = "console";

/// The configured databases, whichever back end is selected. Does not connect.
fn configure_postgres(config: &HubConfig) -> Result<Postgres, StorageError> {
    let settings = |database: &DatabaseConfig| {
        let DatabaseConfig { hosts, name, schema, user, password_file, ca_file } = database.clone();
        DatabaseSettings { hosts, name, schema, user, password_file, ca_file }
    };
    let storage = &config.storage;
    Ok(Postgres::new(&Settings {
        database: settings(storage.database.as_ref().ok_or(StorageError::NoDatabase)?),
        key_database: storage.key_database.as_ref().map(settings),
        single_server: storage.single_server,
    })?)
}

/// The databases if the hub runs on them, `None` if it runs on this disk. Refuses a data directory that contradicts the setting.
pub(crate) fn configure_postgres_if_selected(config: &HubConfig) -> Result<Option<Postgres>, StorageError> {
    match config.storage.backend {
        BackendKind::Embedded if migration_marker_path(config).exists() => {
            Err(StorageError::Migrated(migration_marker_path(config)))
        }
        BackendKind::Embedded => Ok(None),
        BackendKind::Postgres if has_embedded_hub(config) => Err(StorageError::NotMigrated),
        BackendKind::Postgres => configure_postgres(config).map(Some),
    }
}

/// Becomes the writer, or returns `None` while another process is. A hub that was enrolled on this disk moves into an empty database.
pub(crate) fn try_acquire_lease_and_initialise(
    postgres: &Postgres,
    config: &HubConfig,
) -> Result<Option<StorageBackend>, StorageError> {
    let Some(backend) = postgres.try_acquire()?.map(StorageBackend::Writer) else { return Ok(None) };
    move_into_empty_database(config, &backend)?;
    Ok(Some(backend))
}

/// Acquires the PostgreSQL writer lease, without checking what the databases and the data directory contain.
pub(crate) fn acquire_lease(config: &HubConfig) -> Result<Lease, StorageError> {
    configure_postgres(config)?.try_acquire()?.ok_or(StorageError::WriterRuns)
}

/// The back end for a command that works while the hub is stopped.
pub(crate) fn open_for_writing(config: &HubConfig) -> Result<StorageBackend, StorageError> {
    match configure_postgres_if_selected(config)? {
        None => Ok(StorageBackend::Embedded),
        Some(postgres) => try_acquire_lease_and_initialise(&postgres, config)?.ok_or(StorageError::WriterRuns),
    }
}

/// Opens the store of a stopped hub without its data keys, and so without the token. `backend` is from [`open_for_writing`].
pub(crate) fn open_store(config: &HubConfig, backend: &StorageBackend) -> Result<Store, StoreError> {
    match backend.lease() {
        Some(lease) => Store::open_postgres(lease, &config.database_dir()),
        None => Store::open(&config.database_dir(), &StoreOptions::default()),
    }
}

/// Where the hub's files are now, for a command that only reads them.
pub(crate) fn open_for_reading(config: &HubConfig) -> Result<StorageBackend, StorageError> {
    let Some(postgres) = configure_postgres_if_selected(config)? else { return Ok(StorageBackend::Embedded) };
    let backend = match postgres.follow(ReadFrom::Primary) {
        Err(PostgresError::Empty { .. }) => return Ok(StorageBackend::Embedded),
        replica => StorageBackend::Replica(replica?),
    };
    Ok(if has_hub_manifest(config, &backend)? { backend } else { StorageBackend::Embedded })
}

/// Checks that the databases are configured for durability, and describes each. Empty for the embedded back end.
pub(crate) fn check_and_describe_databases(config: &HubConfig) -> Result<Vec<String>, StorageError> {
    let describe = |DatabaseStatus { name, primary, version, standbys, .. }: DatabaseStatus| {
        format!("`{name}` on PostgreSQL {version}, primary {primary}, {standbys} standbys connected")
    };
    let Some(postgres) = configure_postgres_if_selected(config)? else { return Ok(Vec::new()) };
    Ok(postgres.check()?.into_iter().map(describe).collect())
}

pub(crate) fn require_embedded_backend(config: &HubConfig, what: &'static str) -> Result<(), StorageError> {
    match config.storage.backend {
        BackendKind::Embedded => Ok(()),
        BackendKind::Postgres => Err(PostgresError::EmbeddedOnly { what }.into()),
    }
}

/// On PostgreSQL, tells gateway processes where one of the writer's listeners is.
pub(crate) fn announce_listener(
    config: &HubConfig,
    context: &GatewayContext,
    name: &str,
    listener: Listener,
) -> Result<Listener, StoreError> {
    if config.storage.backend == BackendKind::Embedded {
        return Ok(listener);
    }
    let address = listener.address().ip();
    let host_name = || std::fs::read_to_string("/proc/sys/kernel/hostname").ok().map(|name| name.trim().to_owned());
    let host = config.storage.advertise.clone().or_else(|| address.is_unspecified().then(host_name)?);
    forwarding::announce_and_accept_forwarding(
        &context.storage,
        context.hub.activity().clone(),
        name,
        &host.unwrap_or_else(|| address.to_string()),
        listener,
    )
}

#[derive(Debug, Error)]
#[error("{}", self.problem())]
pub(crate) enum StorageError {
    NoDatabase,
    #[error("a gateway process needs [storage] backend = \"postgres\" and [national] listen")]
    NoGateway,
    Migrated(PathBuf),
    NotMigrated,
    NoHub,
    OtherHub,
    NoFiles,
    Occupied,
    Differs(PathBuf),
    WriterRuns,
    #[error(transparent)]
    Postgres(#[from] PostgresError),
    #[error(transparent)]
    Files(#[from] DataDirError),
}

impl Diagnostic for StorageError {
    /// Describes the error for an operator, with a hint on what to do. A hub keeps its data either in an embedded
    /// database in its data directory or in PostgreSQL, and `cresset hub migrate` moves it between the two. Most of
    /// these errors stop the hub from using, or overwriting, the wrong one.
    fn problem(&self) -> Problem {
        match self {
            // The configuration does not fit where the hub's data is.
            Self::NoDatabase => Problem::hinted(
                "the configuration names no PostgreSQL database",
                "add [storage.database]; see docs/guides/high-availability.md",
            ),
            Self::Migrated(path) => Problem::hinted(
                "this hub has moved to PostgreSQL",
                format!(
                    "set [storage] backend = \"postgres\", or bring it back with `cresset hub migrate --to embedded`. \
                 Only if that database is gone for good, delete `{}`",
                    path.display()
                ),
            ),
            Self::NotMigrated => Problem::hinted(
                "the data directory holds an embedded store",
                "move it with `cresset hub migrate --to postgres`",
            ),
            Self::NoHub => Problem::hinted(
                "PostgreSQL holds no hub",
                "check [storage.database]; enrol or migrate a hub, or use `cresset hub recover` if the database \
                 was lost",
            ),
            Self::OtherHub => Problem::hinted(
                "the database and the data directory belong to different hubs",
                "give each hub its own schema and data_dir",
            ),

            // A migration, a restore or another command cannot go on.
            Self::NoFiles => Problem::hinted(
                "neither the data directory nor PostgreSQL has the hub's files: it is not enrolled, or has \
                 already been migrated",
                "check data_dir and [storage.database]; finish an interrupted migration on the machine where \
                 it began",
            ),
            Self::Occupied => Problem::hinted(
                "PostgreSQL holds a hub, which is not overwritten",
                "move it away first with ALTER SCHEMA ... RENAME TO ..., and keep it until the hub runs again",
            ),
            Self::Differs(path) => Problem::hinted(
                format!("`{}` differs from its copy", path.display()),
                "nothing was deleted; compare the two, and remove the outdated one",
            ),
            Self::WriterRuns => Problem::hinted(
                "another process is this hub's writer",
                "stop the standbys, then the writer, and repeat the command",
            ),

            // Database errors bring their own hints. The rest have only their message.
            Self::Postgres(error) | Self::Files(DataDirError::Postgres(error)) => error.problem(),
            Self::NoGateway | Self::Files(..) => Problem::new(self),
        }
    }
}

impl StorageError {
    /// Whether a failover or a database repair may resolve the error.
    pub(crate) const fn is_transient(&self) -> bool {
        let (Self::Postgres(error) | Self::Files(DataDirError::Postgres(error))) = self else { return false };
        matches!(
            error,
            PostgresError::Unavailable { .. } | PostgresError::Misconfigured { .. } | PostgresError::Lost { .. }
        )
    }
}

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
fn has_embedded_hub(config: &HubConfig) -> bool {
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
fn move_into_empty_database(config: &HubConfig, database: &StorageBackend) -> Result<(), StorageError> {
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
