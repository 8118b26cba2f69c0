//! The ML-DSA keys of a token without ML-DSA. They are files wrapped by the HSM token, and would be lost with the disk, so backups,
//! the recovery file and its supplements each hold a snapshot.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use cresset_protocol::ids::UnixSeconds;
use cresset_token::KeyStoreConfig;
use minicbor::bytes::ByteVec;
use minicbor::{Decode, Encode};

use super::folder::{DataDirError, create_private_directory, make_io_error_mapper, read, write_atomically};
use crate::config::HubConfig;

/// Names of the folders of `[keys]` and `[former_keys]` in backups and snapshots.
const FOLDERS: [&str; 2] = ["software-keys", "former-software-keys"];
/// Longest key file, as in the key store.
const KEY_FILE_BYTES_MAX: usize = 4 << 10;

/// The `software_keys` directories of a configuration.
#[derive(Clone, Debug)]
pub struct SoftwareKeys(Vec<(&'static str, PathBuf)>);

/// All wrapped key files at one time. Only the HSM token can use them.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct KeySnapshot {
    /// When it was taken.
    #[n(0)]
    pub taken: UnixSeconds,
    /// Folder and name, for example `software-keys/auth.ml-dsa-65.key`, and content; ascending by name.
    #[n(1)]
    files: Vec<(String, ByteVec)>,
}

impl SoftwareKeys {
    /// Finds the directories in a configuration. Key stores of `kind = "file"` are skipped, because their keys are not wrapped.
    pub fn new(config: &HubConfig) -> Self {
        let stores = FOLDERS.into_iter().zip([Some(&config.keys), config.former_keys.as_ref()]);
        let directory = |(name, store): (&'static str, Option<&KeyStoreConfig>)| match store? {
            KeyStoreConfig::Pkcs11(token) => Some((name, token.software_keys.clone()?)),
            KeyStoreConfig::File(_) => None,
        };
        Self(stores.filter_map(directory).collect())
    }

    /// The folders of a backup, found through `locate`.
    pub fn from_backup(locate: impl Fn(&str) -> PathBuf) -> Self {
        Self(FOLDERS.map(|name| (name, locate(name))).to_vec())
    }

    /// Each directory with its name in a backup.
    pub fn folders(&self) -> impl Iterator<Item = (&str, &Path)> {
        self.0.iter().map(|(name, directory)| (*name, directory.as_path()))
    }

    /// Reads all key files; `None` if there are none.
    pub fn take_snapshot(&self, taken: UnixSeconds) -> Result<Option<KeySnapshot>, DataDirError> {
        let mut files = Vec::new();
        for (folder, directory) in self.folders() {
            for (name, path) in list_key_files(directory)? {
                files.push((format!("{folder}/{name}"), read(&path, KEY_FILE_BYTES_MAX)?.into()));
            }
        }
        files.sort();
        Ok((!files.is_empty()).then_some(KeySnapshot { taken, files }))
    }

    /// Writes the keys of a snapshot into each directory that has no newer key, and returns how many. The files get the snapshot's
    /// time, so that the newest snapshot wins in whatever order they are applied. A key that is replaced is kept under another name.
    pub fn restore(&self, snapshot: &KeySnapshot) -> Result<usize, DataDirError> {
        self.write_snapshot(snapshot, true)
    }

    /// Writes the key files of a snapshot, and returns how many changed. With `keep_newer`, a directory is left
    /// alone if one of its keys is newer than the snapshot.
    pub(super) fn write_snapshot(&self, snapshot: &KeySnapshot, keep_newer: bool) -> Result<usize, DataDirError> {
        let Some(taken) = SystemTime::UNIX_EPOCH.checked_add(Duration::from_secs(snapshot.taken.0)) else {
            return Ok(0);
        };

        let mut written = 0;
        for (folder, directory) in self.folders() {
            if keep_newer && list_key_files(directory)?.values().any(|path| is_modified_after(path, taken)) {
                continue;
            }

            for (name, content) in snapshot.key_files_in_folder(folder) {
                let path = directory.join(name);
                match fs::read(&path) {
                    Ok(existing) if existing == content => continue,

                    // This may be the only copy of another key, so it is kept under a new name.
                    Ok(existing) => {
                        write_atomically(&path.with_extension(format!("replaced-{}", snapshot.taken.0)), &existing)?
                    }

                    // No file is there, so the directory may be missing too.
                    Err(error) if error.kind() == ErrorKind::NotFound => create_private_directory(directory)?,

                    // A key that cannot be read cannot be set aside, and must not be overwritten.
                    Err(error) => return Err(make_io_error_mapper(&path)(error)),
                }

                // With the snapshot's time on the file, the newest snapshot wins in whatever order they are
                // applied.
                write_atomically(&path, content)?;
                File::open(&path).and_then(|file| file.set_modified(taken)).map_err(make_io_error_mapper(&path))?;
                written += 1;
            }
        }
        Ok(written)
    }

    /// Renames every key file, so that a new token can use their names.
    pub(crate) fn set_aside_all(&self, now: UnixSeconds) -> Result<(), DataDirError> {
        for (_, directory) in self.folders() {
            for path in list_key_files(directory)?.into_values() {
                fs::rename(&path, path.with_extension(format!("replaced-{}", now.0)))
                    .map_err(make_io_error_mapper(&path))?;
                File::open(directory).and_then(|folder| folder.sync_all()).map_err(make_io_error_mapper(directory))?;
            }
        }
        Ok(())
    }

    /// Whether the configuration has a directory for every key of a snapshot.
    pub fn has_directories_for(&self, snapshot: &KeySnapshot) -> bool {
        self.folders().map(|(folder, _)| snapshot.key_files_in_folder(folder).count()).sum::<usize>()
            == snapshot.files.len()
    }
}

impl KeySnapshot {
    fn key_files_in_folder<'a>(&'a self, folder: &'a str) -> impl Iterator<Item = (&'a str, &'a [u8])> {
        self.files.iter().filter_map(move |(path, content)| {
            let (_, name) = path.split_once('/').filter(|(parent, name)| *parent == folder && is_key_file(name))?;
            Some((name, content.as_slice()))
        })
    }
}

/// Whether a file was modified at least a second after `time`.
fn is_modified_after(path: &Path, time: SystemTime) -> bool {
    let Ok(modified) = fs::metadata(path).and_then(|file| file.modified()) else { return false };
    modified.duration_since(time).is_ok_and(|later| later.as_secs() > 0)
}

fn is_key_file(name: &str) -> bool {
    let is_plain = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || matches!(byte, b'-' | b'.');
    name.ends_with(".key") && name.bytes().all(is_plain)
}

fn list_key_files(directory: &Path) -> Result<BTreeMap<String, PathBuf>, DataDirError> {
    let entries = match fs::read_dir(directory) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(BTreeMap::new()),
        entries => {
            entries.and_then(Iterator::collect::<io::Result<Vec<_>>>).map_err(make_io_error_mapper(directory))?
        }
    };
    let named = entries.iter().filter_map(|entry| Some((entry.file_name().into_string().ok()?, entry.path())));
    Ok(named.filter(|(name, _)| is_key_file(name)).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn snapshot(taken: u64, files: &[(&str, &str)]) -> KeySnapshot {
        let file =
            |(name, content): &(&str, &str)| (format!("software-keys/{name}"), content.as_bytes().to_vec().into());
        KeySnapshot { taken: UnixSeconds(taken), files: files.iter().map(file).collect() }
    }

    #[test]
    fn the_newest_snapshot_wins_in_any_order() {
        let old = snapshot(1_000, &[("auth.ml-dsa-65.key", "first")]);
        let new = snapshot(2_000, &[("auth.ml-dsa-65.key", "fourth"), ("log-2.ml-dsa-65.key", "log")]);
        for order in [[&old, &new], [&new, &old]] {
            let root = tempfile::tempdir().unwrap();
            let keys = SoftwareKeys::from_backup(|name| root.path().join("data").join(name));
            for snapshot in order {
                keys.restore(snapshot).unwrap();
            }
            assert_eq!(keys.take_snapshot(new.taken).unwrap().as_ref(), Some(&new));
        }
    }

    #[test]
    fn a_binding_snapshot_replaces_later_files_and_deletes_none() {
        let root = tempfile::tempdir().unwrap();
        let keys = SoftwareKeys::from_backup(|name| root.path().join(name));
        keys.restore(&snapshot(2_000, &[("auth.key", "stale"), ("own.key", "own")])).unwrap();
        keys.write_snapshot(&snapshot(1_000, &[("auth.key", "current")]), false).unwrap();
        let expected = snapshot(1, &[("auth.key", "current"), ("own.key", "own")]);
        assert_eq!(keys.take_snapshot(expected.taken).unwrap(), Some(expected));
    }

    #[test]
    fn an_unreadable_key_is_not_overwritten() {
        let root = tempfile::tempdir().unwrap();
        let keys = SoftwareKeys::from_backup(|name| root.path().join(name));
        let path = root.path().join("software-keys/auth.key");
        fs::create_dir(path.parent().unwrap()).unwrap();
        // Even root cannot read a link to itself.
        std::os::unix::fs::symlink(&path, &path).unwrap();

        let error = keys.restore(&snapshot(1, &[("auth.key", "restored")])).unwrap_err();
        assert!(error.to_string().contains("auth.key"), "{error}");
        assert!(path.is_symlink());
    }

    #[test]
    fn a_snapshot_writes_only_key_files_and_only_into_its_directory() {
        let root = tempfile::tempdir().unwrap();
        let keys = SoftwareKeys::from_backup(|name| root.path().join(name));
        let odd = snapshot(1, &[("../outside.key", "x"), ("notes.txt", "x")]);
        assert!(!keys.has_directories_for(&odd));
        assert_eq!(keys.restore(&odd).unwrap(), 0);
        assert_eq!(fs::read_dir(root.path()).unwrap().count(), 0);
    }
}
