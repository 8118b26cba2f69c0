//! Selects and opens the storage back end from the `[storage]` section.

mod error;
pub(crate) mod files;

use cresset_gateway::listener::Listener;
use cresset_gateway::{GatewayContext, forwarding};
use cresset_hub::config::{BackendKind, DatabaseConfig, HubConfig};
use cresset_hub::state::backend::StorageBackend;
use cresset_provenance::postgres::{
    DatabaseSettings, DatabaseStatus, Lease, Postgres, PostgresError, ReadFrom, Settings,
};
use cresset_provenance::{Store, StoreError, StoreOptions};

pub(crate) use self::error::StorageError;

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
        BackendKind::Embedded if files::migration_marker_path(config).exists() => {
            Err(StorageError::Migrated(files::migration_marker_path(config)))
        }
        BackendKind::Embedded => Ok(None),
        BackendKind::Postgres if files::has_embedded_hub(config) => Err(StorageError::NotMigrated),
        BackendKind::Postgres => configure_postgres(config).map(Some),
    }
}

/// Becomes the writer, or returns `None` while another process is. A hub that was enrolled on this disk moves into an empty database.
pub(crate) fn try_acquire_lease_and_initialise(
    postgres: &Postgres,
    config: &HubConfig,
) -> Result<Option<StorageBackend>, StorageError> {
    let Some(backend) = postgres.try_acquire()?.map(StorageBackend::Writer) else { return Ok(None) };
    files::move_into_empty_database(config, &backend)?;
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
    Ok(if files::has_hub_manifest(config, &backend)? { backend } else { StorageBackend::Embedded })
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
