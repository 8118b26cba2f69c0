//! Directories of small files, on this disk or in PostgreSQL. Every write is atomic and durable.

use std::fmt;
use std::fs::{self, File, OpenOptions};
use std::io::{ErrorKind, Read, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use cresset_crypto::HpkeError;
use cresset_crypto::at_rest::AtRestError;
use cresset_protocol::codec::{self, CodecError};
use cresset_protocol::ids::ConsortiumId;
use cresset_protocol::membership::chain::ChainError;
use cresset_provenance::postgres::{PostgresError, PostgresFiles};
use cresset_provenance::{Store, StoreError};
use cresset_token::KeyStoreError;
use minicbor::{Decode, Encode};
use thiserror::Error;

use crate::error::{self, ServiceError};
use crate::tables::Table;

type FileWriteObserver = Box<dyn Fn(&str) + Send + Sync>;

/// A subdirectory of the data directory, on disk or in PostgreSQL. State that a standby needs must be stored through this type.
#[derive(Clone)]
pub struct StateDirectory {
    path: PathBuf,
    /// The database that holds the files instead of `path`, and the folder's name there.
    shared: Option<(PostgresFiles, &'static str)>,
    /// Encrypts secrets for PostgreSQL and for backups.
    store: Option<Arc<Store>>,
    observer: Arc<OnceLock<FileWriteObserver>>,
}

impl StateDirectory {
    pub(super) fn new(path: PathBuf, shared: Option<(PostgresFiles, &'static str)>) -> Self {
        Self { path, shared, store: None, observer: Arc::default() }
    }

    /// Calls `observer` with the name of each file that is written through this value or one of its clones.
    pub(super) fn register_write_observer(&self, observer: impl Fn(&str) + Send + Sync + 'static) {
        self.observer.get_or_init(|| Box::new(observer));
    }

    /// Lets the hub's store encrypt the folder's secrets, for PostgreSQL and for backups.
    #[must_use]
    pub fn with_store(self, store: Arc<Store>) -> Self {
        Self { store: Some(store), ..self }
    }

    /// Whether the encrypted secrets can be read.
    pub const fn has_store(&self) -> bool {
        self.store.is_some()
    }

    /// The directory on this disk, whether or not the files are in it.
    pub fn directory(&self) -> &Path {
        &self.path
    }

    /// Whether the files are in PostgreSQL.
    pub const fn is_in_postgres(&self) -> bool {
        self.shared.is_some()
    }

    /// A file's path, as shown in messages.
    pub fn path(&self, name: &str) -> PathBuf {
        match &self.shared {
            Some((_, folder)) => format!("postgres:{folder}/{name}").into(),
            None => self.path.join(name),
        }
    }

    /// Reads a file, and fails if it exceeds `bytes_max`.
    pub fn read(&self, name: &str, bytes_max: usize) -> Result<Vec<u8>, DataDirError> {
        let path = self.path(name);
        let Some((files, folder)) = &self.shared else { return read(&path, bytes_max) };
        match files.get(&format!("{folder}/{name}"))? {
            None => Err(DataDirError::Missing { path }),
            Some(bytes) if bytes.len() > bytes_max => {
                Err(DataDirError::Damaged { path, what: "data within the size limit" })
            }
            Some(bytes) => Ok(bytes),
        }
    }

    /// Like [`Self::read`], with `None` for a missing file.
    pub fn read_optional(&self, name: &str, bytes_max: usize) -> Result<Option<Vec<u8>>, DataDirError> {
        match self.read(name, bytes_max) {
            Err(DataDirError::Missing { .. }) => Ok(None),
            bytes => bytes.map(Some),
        }
    }

    pub(super) fn read_and_decode<T>(&self, name: &str, bytes_max: usize) -> Result<Option<T>, DataDirError>
    where
        T: Encode<()> + for<'b> Decode<'b, ()>,
    {
        Ok(self.read_optional(name, bytes_max)?.map(|bytes| codec::decode(&bytes, bytes_max)).transpose()?)
    }

    /// Reads what [`StateDirectory::write_secret`] wrote. `None` if it is missing, or was encrypted under data keys that are lost.
    pub fn read_and_migrate_secret(&self, name: &str, bytes_max: usize) -> Result<Option<Vec<u8>>, DataDirError> {
        let file = self.read_optional(name, bytes_max)?;
        let Some(store) = &self.store else { return Ok(file) };
        let row = match Table::Secrets.open(store).get(name) {
            Err(_) if file.is_some() => None,
            row => row.map_err(self.make_store_error_mapper(name))?,
        };

        // After a migration, an upgrade or a restore, the secret is not yet where this back end keeps it.
        let is_in_place = if self.is_in_postgres() { file.is_none() } else { file == row };
        let Some(secret) = file.or(row) else { return Ok(None) };

        // A hub must start on a full disk.
        if !is_in_place
            && !store.is_read_only()
            && let Err(error) = self.write_secret(name, &secret)
        {
            tracing::warn!(%error, "cannot store a secret; the next start tries again");
        }
        Ok(Some(secret))
    }

    /// Writes a secret that no backup or database dump may reveal: as an encrypted row, and on this disk also as a plain
    /// file, which backups leave out.
    pub fn write_secret(&self, name: &str, secret: &[u8]) -> Result<(), DataDirError> {
        if let Some(store) = &self.store {
            Table::Secrets
                .open(store)
                .commit(name, Some(secret.to_vec()))
                .map_err(self.make_store_error_mapper(name))?;
            if self.is_in_postgres() {
                return self.remove(name);
            }
        }
        self.write(name, secret)
    }

    fn make_store_error_mapper(&self, name: &str) -> impl FnOnce(StoreError) -> DataDirError {
        let path = self.path(name);
        move |error| DataDirError::Io { path, source: std::io::Error::other(error) }
    }

    /// Whether a file exists.
    pub fn has_file(&self, name: &str) -> Result<bool, DataDirError> {
        match &self.shared {
            Some((files, folder)) => Ok(files.get(&format!("{folder}/{name}"))?.is_some()),
            None => Ok(self.path(name).exists()),
        }
    }

    /// Creates or replaces a file.
    pub fn write(&self, name: &str, bytes: &[u8]) -> Result<(), DataDirError> {
        match &self.shared {
            Some((files, folder)) => files.put(&format!("{folder}/{name}"), bytes)?,
            None => write_atomically(&self.path(name), bytes)?,
        }
        if let Some(observer) = self.observer.get() {
            observer(name);
        }
        Ok(())
    }

    /// Deletes a file if it exists.
    pub fn remove(&self, name: &str) -> Result<(), DataDirError> {
        if let Some((files, folder)) = &self.shared {
            return Ok(files.delete(&format!("{folder}/{name}"))?);
        }
        match fs::remove_file(self.path(name)) {
            Err(error) if error.kind() != ErrorKind::NotFound => Err(make_io_error_mapper(&self.path(name))(error)),
            _ => File::open(&self.path).and_then(|folder| folder.sync_all()).map_err(make_io_error_mapper(&self.path)),
        }
    }

    /// The names of its files, without subdirectories.
    pub fn list_file_names(&self) -> Result<Vec<String>, DataDirError> {
        if let Some((files, folder)) = &self.shared {
            let prefix = format!("{folder}/");
            return Ok(files.list(&prefix)?.into_iter().map(|(mut name, _)| name.split_off(prefix.len())).collect());
        }

        let entries = fs::read_dir(&self.path).and_then(Iterator::collect::<Result<Vec<_>, _>>);
        let files =
            entries.map_err(make_io_error_mapper(&self.path))?.into_iter().filter(|entry| !entry.path().is_dir());
        Ok(files.filter_map(|entry| entry.file_name().into_string().ok()).collect())
    }
}

/// A directory on this disk.
impl<P: AsRef<Path> + ?Sized> From<&P> for StateDirectory {
    fn from(path: &P) -> Self {
        Self::new(path.as_ref().to_owned(), None)
    }
}

impl fmt::Debug for StateDirectory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.path("").fmt(f)
    }
}

/// Reads a file, and fails if it exceeds `bytes_max`.
pub fn read(path: &Path, bytes_max: usize) -> Result<Vec<u8>, DataDirError> {
    let file = File::open(path).map_err(|error| match error.kind() {
        ErrorKind::NotFound => DataDirError::Missing { path: path.to_owned() },
        _ => make_io_error_mapper(path)(error),
    })?;

    let mut bytes = Vec::new();
    Read::read_to_end(&mut Read::take(file, bytes_max as u64 + 1), &mut bytes).map_err(make_io_error_mapper(path))?;
    if bytes.len() > bytes_max {
        return Err(DataDirError::Damaged { path: path.to_owned(), what: "data within the size limit" });
    }
    Ok(bytes)
}

/// Creates a directory, readable only by the hub's user, if it is missing.
pub fn create_private_directory(directory: &Path) -> Result<(), DataDirError> {
    fs::DirBuilder::new().recursive(true).mode(0o700).create(directory).map_err(make_io_error_mapper(directory))
}

/// Replaces a file atomically and durably: a crash leaves the old content or the new.
pub fn write_atomically(path: &Path, bytes: &[u8]) -> Result<(), DataDirError> {
    let temporary = path.with_extension("new");
    let mut options = OpenOptions::new();
    let mut file = options
        .write(true)
        .create(true)
        .truncate(true)
        .mode(0o600)
        .open(&temporary)
        .map_err(make_io_error_mapper(&temporary))?;
    file.write_all(bytes).and_then(|()| file.sync_all()).map_err(make_io_error_mapper(&temporary))?;

    fs::rename(&temporary, path).map_err(make_io_error_mapper(path))?;
    let folder = path.parent().unwrap_or(Path::new("."));
    File::open(folder).and_then(|folder| folder.sync_all()).map_err(make_io_error_mapper(folder))
}

pub(super) fn make_io_error_mapper(path: &Path) -> impl Fn(std::io::Error) -> DataDirError + use<> {
    let path = path.to_owned();
    move |source| DataDirError::Io { path: path.clone(), source }
}

/// Why the hub's files cannot be used.
#[derive(Debug, Error)]
pub enum DataDirError {
    /// A file that enrolment writes is not there.
    #[error("`{}` is missing\nhint: enrol this hub first (cresset hub enrol request, cresset hub enrol finish)", path.display())]
    Missing {
        /// The file.
        path: PathBuf,
    },
    /// A file is damaged.
    #[error("`{}` does not hold {what}", path.display())]
    Damaged {
        /// The file.
        path: PathBuf,
        /// What it should hold.
        what: &'static str,
    },
    /// The hub belongs to another consortium.
    #[error("this data directory belongs to consortium `{0}`")]
    OtherConsortium(ConsortiumId),
    /// An I/O error.
    #[error("cannot use `{}`", path.display())]
    Io {
        /// The file.
        path: PathBuf,
        /// The cause.
        source: std::io::Error,
    },
    /// A PostgreSQL error.
    #[error(transparent)]
    Postgres(#[from] PostgresError),
    /// A file is not in canonical form.
    #[error(transparent)]
    Codec(#[from] CodecError),
    /// The roster chain does not verify.
    #[error(transparent)]
    Chain(#[from] ChainError),
    #[error(transparent)]
    KeyStore(#[from] KeyStoreError),
    /// A wrapped key is not an encryption key.
    #[error(transparent)]
    Hpke(#[from] HpkeError),
    /// Encryption at rest failed.
    #[error(transparent)]
    AtRest(#[from] AtRestError),
}

impl From<DataDirError> for ServiceError {
    fn from(error: DataDirError) -> Self {
        match error {
            DataDirError::Postgres(error @ PostgresError::ReadOnly) => {
                Self::from_diagnostic(error::ErrorKind::ReadOnly, &error)
            }
            DataDirError::Io { path, source } => match source.kind() {
                ErrorKind::StorageFull | ErrorKind::QuotaExceeded => StoreError::DiskFull { path }.into(),
                _ => Self::internal(format!("cannot use `{}`: {source}", path.display())),
            },
            error => Self::internal(error),
        }
    }
}
