//! Keys in files: for hubs without a token, for tests and for exercises. Their directory is private to its owner, and
//! has one atomically written file per key.
//!
//! The files are plaintext in a file store, and wrapped in a token store.

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder, File, Metadata, OpenOptions, Permissions};
use std::io::{ErrorKind, Read, Seek, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use cresset_protocol::membership::roster::PqCustody;
use parking_lot::Mutex;
use zeroize::Zeroizing;

use crate::error::{KeyStoreError, Result};
use crate::keystore::{self, KeyKind, KeyName, KeyStore};
use crate::software::{SoftwareKey, WrappedParts, check_wrap_lengths, generate_secret};

/// A directory of key files. Keys once used stay in memory, so a key that another process destroys works until restart.
///
/// Losing the directory loses the keys. Whoever can read it holds them: nothing but file permissions protects it.
pub struct FileKeyStore {
    files: KeyFiles,
}

impl FileKeyStore {
    /// Opens a directory, creating it with mode 0700 when absent.
    ///
    /// # Errors
    /// [`KeyStoreError::Permissions`] when others may enter it, [`KeyStoreError::File`] when it cannot be used.
    pub fn open(directory: impl AsRef<Path>) -> Result<Self> {
        Ok(Self { files: KeyFiles::open(directory.as_ref())? })
    }
}

impl KeyStore for FileKeyStore {
    fn pq_custody(&self) -> PqCustody {
        PqCustody::Software
    }

    fn generate(&self, name: &KeyName, kind: KeyKind) -> Result<Vec<u8>> {
        self.files.generate_and_store_key(name, kind, Ok)?;
        if kind == KeyKind::Wrapping { Ok(Vec::new()) } else { self.public_key(name, kind) }
    }

    fn public_key(&self, name: &KeyName, kind: KeyKind) -> Result<Vec<u8>> {
        self.files.load_key(name, kind, Ok)?.public_key().ok_or_else(|| wrong_kind_error(name, kind))
    }

    fn sign(&self, name: &KeyName, kind: KeyKind, message: &[u8]) -> Result<Vec<u8>> {
        let raw = self.files.load_key(name, kind, Ok)?.sign(message).ok_or_else(|| wrong_kind_error(name, kind))??;
        keystore::verify_signature(name, kind, &self.public_key(name, kind)?, message, &raw)
    }

    fn wrap(&self, name: &KeyName, context: &[u8], secret: &[u8]) -> Result<Vec<u8>> {
        check_wrap_lengths(context, secret)?;
        let key = self.files.load_key(name, KeyKind::Wrapping, Ok)?;
        key.wrap(context, secret).ok_or_else(|| wrong_kind_error(name, KeyKind::Wrapping))?
    }

    fn unwrap(&self, name: &KeyName, context: &[u8], wrapped: &[u8]) -> Result<Zeroizing<Vec<u8>>> {
        let parts = WrappedParts::parse(wrapped)?;
        let key = self.files.load_key(name, KeyKind::Wrapping, Ok)?;
        key.unwrap(context, &parts)
            .ok_or_else(|| wrong_kind_error(name, KeyKind::Wrapping))?
            .ok_or_else(|| KeyStoreError::NotAuthentic { name: name.as_str().to_owned() })
    }

    fn destroy(&self, name: &KeyName) -> Result<()> {
        self.files.destroy(name)
    }
}

pub(crate) struct KeyFiles {
    directory: KeyDirectory,
    loaded: Mutex<BTreeMap<KeyName, (KeyKind, Arc<SoftwareKey>)>>,
}

/// Key material, which is wiped from memory when dropped.
pub(crate) type KeyBytesResult = Result<Zeroizing<Vec<u8>>>;

impl KeyFiles {
    pub(crate) fn open(directory: &Path) -> Result<Self> {
        Ok(Self { directory: KeyDirectory::open_or_create(directory)?, loaded: Mutex::default() })
    }

    /// Whether the directory exists and holds a key file. Creates nothing.
    pub(crate) fn has_keys_in(directory: &Path) -> Result<bool> {
        match fs::read_dir(directory) {
            Ok(entries) => Ok(entries.flatten().any(|entry| entry.path().extension().is_some_and(|end| end == "key"))),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(false),
            Err(source) => Err(KeyStoreError::File { path: directory.to_owned(), source }),
        }
    }

    /// Generates a key, passes it through `seal` and stores the result.
    pub(crate) fn generate_and_store_key(
        &self,
        name: &KeyName,
        kind: KeyKind,
        seal: impl FnOnce(Zeroizing<Vec<u8>>) -> KeyBytesResult,
    ) -> Result<()> {
        let content = seal(generate_secret(kind)?)?;
        let lock = self.directory.lock()?;
        self.directory.create_key_file(&lock, name, kind, &content)
    }

    /// The key, read through `unseal` on first use.
    pub(crate) fn load_key(
        &self,
        name: &KeyName,
        kind: KeyKind,
        unseal: impl FnOnce(Zeroizing<Vec<u8>>) -> KeyBytesResult,
    ) -> Result<Arc<SoftwareKey>> {
        if let Some((found, key)) = self.loaded.lock().get(name) {
            return if *found == kind { Ok(Arc::clone(key)) } else { Err(wrong_kind_error(name, kind)) };
        }
        if self.directory.find_key_kind(name)?.is_some_and(|found| found != kind) {
            return Err(wrong_kind_error(name, kind));
        }

        let secret = unseal(self.directory.read(name, kind)?)?;
        let key = SoftwareKey::from_secret(kind, &secret)
            .ok_or_else(|| KeyStoreError::BadKeyFile { path: self.directory.key_path(name, kind) })?;
        let key = Arc::new(key);
        self.loaded.lock().insert(name.clone(), (kind, Arc::clone(&key)));
        Ok(key)
    }

    /// Whether there is a key of that name, of any kind.
    pub(crate) fn contains(&self, name: &KeyName) -> Result<bool> {
        Ok(self.directory.find_key_kind(name)?.is_some())
    }

    /// Removes the key of that name, if there is one.
    pub(crate) fn destroy(&self, name: &KeyName) -> Result<()> {
        let lock = self.directory.lock()?;
        self.loaded.lock().remove(name);
        self.directory.overwrite_and_remove_key(&lock, name)
    }
}

pub(crate) fn wrong_kind_error(name: &KeyName, kind: KeyKind) -> KeyStoreError {
    KeyStoreError::WrongKind { name: name.as_str().to_owned(), expected: kind.as_str() }
}

const KEY_FILE_BYTES_MAX: u64 = 4 << 10;
/// Serialises writers of all processes.
const LOCK_FILE: &str = ".lock";

/// A directory with mode 0700 that holds `<name>.<kind>.key` files with mode 0600.
struct KeyDirectory {
    path: PathBuf,
}

/// Proof that this process is the only writer.
struct WriteLock {
    _file: File,
}

impl KeyDirectory {
    /// Opens the directory, creating it when absent; refuses one that others may enter.
    fn open_or_create(path: &Path) -> Result<Self> {
        match DirBuilder::new().mode(0o700).create(path) {
            Ok(()) => {}
            Err(e) if e.kind() == ErrorKind::AlreadyExists => {}
            Err(source) => return Err(file_error(path, source)),
        }
        check_owner_only_permissions(path, &fs::metadata(path).map_err(|e| file_error(path, e))?)?;
        Ok(Self { path: path.to_owned() })
    }

    /// Waits for the exclusive right to create and remove keys.
    fn lock(&self) -> Result<WriteLock> {
        let path = self.path.join(LOCK_FILE);
        let file = owner_only_options().create(true).open(&path).map_err(|e| file_error(&path, e))?;
        file.lock().map_err(|e| file_error(&path, e))?;
        Ok(WriteLock { _file: file })
    }

    fn find_key_kind(&self, name: &KeyName) -> Result<Option<KeyKind>> {
        for kind in KeyKind::ALL {
            let path = self.key_path(name, kind);
            if path.try_exists().map_err(|e| file_error(&path, e))? {
                return Ok(Some(kind));
            }
        }
        Ok(None)
    }

    /// Reads a key file, refusing one that others may read.
    fn read(&self, name: &KeyName, kind: KeyKind) -> Result<Zeroizing<Vec<u8>>> {
        let path = self.key_path(name, kind);
        let file = File::open(&path).map_err(|e| match e.kind() {
            ErrorKind::NotFound => KeyStoreError::NotFound { name: name.as_str().to_owned() },
            _ => file_error(&path, e),
        })?;

        let metadata = file.metadata().map_err(|e| file_error(&path, e))?;
        check_owner_only_permissions(&path, &metadata)?;
        if metadata.len() > KEY_FILE_BYTES_MAX {
            return Err(KeyStoreError::BadKeyFile { path });
        }

        let mut bytes = Zeroizing::new(Vec::with_capacity(KEY_FILE_BYTES_MAX as usize));
        file.take(KEY_FILE_BYTES_MAX).read_to_end(&mut bytes).map_err(|e| file_error(&path, e))?;
        Ok(bytes)
    }

    /// Writes a new key file so that after a crash it is there entirely or not at all.
    fn create_key_file(&self, _lock: &WriteLock, name: &KeyName, kind: KeyKind, secret: &[u8]) -> Result<()> {
        if self.find_key_kind(name)?.is_some() {
            return Err(KeyStoreError::AlreadyExists { name: name.as_str().to_owned() });
        }

        let path = self.key_path(name, kind);
        let partial = path.with_extension("partial");
        let mut file =
            owner_only_options().create(true).truncate(true).open(&partial).map_err(|e| file_error(&partial, e))?;
        // A partial file left by a crash keeps the mode it was created with.
        file.set_permissions(Permissions::from_mode(0o600)).map_err(|e| file_error(&partial, e))?;
        file.write_all(secret).and_then(|()| file.sync_all()).map_err(|e| file_error(&partial, e))?;

        fs::rename(&partial, &path).map_err(|e| file_error(&path, e))?;
        self.sync()
    }

    /// Removes the key file of that name. The overwriting is best effort: flash may keep old blocks.
    fn overwrite_and_remove_key(&self, _lock: &WriteLock, name: &KeyName) -> Result<()> {
        let Some(kind) = self.find_key_kind(name)? else { return Ok(()) };
        let path = self.key_path(name, kind);
        overwrite_with_zeros(&path).and_then(|()| fs::remove_file(&path)).map_err(|e| file_error(&path, e))?;
        self.sync()
    }

    fn key_path(&self, name: &KeyName, kind: KeyKind) -> PathBuf {
        self.path.join(format!("{}.{}.key", name.as_str(), kind.as_str()))
    }

    fn sync(&self) -> Result<()> {
        File::open(&self.path).and_then(|dir| dir.sync_all()).map_err(|e| file_error(&self.path, e))
    }
}

fn overwrite_with_zeros(path: &Path) -> std::io::Result<()> {
    let mut file = OpenOptions::new().write(true).open(path)?;
    let len = usize::try_from(file.metadata()?.len().min(KEY_FILE_BYTES_MAX)).unwrap_or_default();
    file.rewind()?;
    file.write_all(&vec![0; len])?;
    file.sync_all()
}

fn owner_only_options() -> OpenOptions {
    let mut options = OpenOptions::new();
    options.write(true).mode(0o600);
    options
}

fn check_owner_only_permissions(path: &Path, metadata: &Metadata) -> Result<()> {
    let mode = metadata.mode() & 0o7777;
    if mode & 0o077 != 0 {
        return Err(KeyStoreError::Permissions { path: path.to_owned(), mode });
    }
    Ok(())
}

fn file_error(path: &Path, source: std::io::Error) -> KeyStoreError {
    KeyStoreError::File { path: path.to_owned(), source }
}
