//! The backups of a directory: the checksummed manifest that lists each one's files, and the order in which they were made.
//!
//! Names are times, and a clock can be wrong. A new backup therefore marks those whose names sort after its own.

use std::path::{Path, PathBuf};

use cresset_protocol::codec;
use cresset_protocol::ids::UnixSeconds;
use cresset_protocol::log::writer::Head;
use minicbor::{Decode, Encode};
use parking_lot::Mutex;

use crate::error::{Result, StoreError};
use crate::files::{
    CHECKSUMMED_BYTES_MAX, DIGEST_BYTES, list_entries, read_checksummed, sync_folder, write_checksummed, write_synced,
};
use crate::store::StoreIdentity;

pub(super) const FILE: &str = "manifest.cbor";

/// Directory of the files that all backups share.
pub(super) const POOL: &str = "files";
/// Held while a backup is written or deleted: all use the same pool and snapshot directory.
pub(super) static ONE_AT_A_TIME: Mutex<()> = Mutex::new(());

/// The description and file list of a backup.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct BackupManifest {
    /// Version of this layout.
    #[n(0)]
    pub layout: u16,
    /// Schema version of the database.
    #[n(1)]
    pub schema: u32,
    /// The hub that was backed up.
    #[n(2)]
    pub identity: StoreIdentity,
    /// The signed head of this hub's log when the backup began.
    #[n(3)]
    pub head: Option<Head>,
    /// Creation time.
    #[n(4)]
    pub created: UnixSeconds,
    #[n(5)]
    pub files: Vec<BackedUpFile>,
}

/// One file of a backup.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct BackedUpFile {
    /// Directory and name, for example `db/000012.sst`.
    #[n(0)]
    pub name: String,
    /// File size.
    #[n(1)]
    pub bytes: u64,
    /// SHA-256.
    #[cbor(n(2), with = "minicbor::bytes")]
    pub digest: [u8; DIGEST_BYTES],
    /// Where the file is stored.
    #[n(3)]
    pub place: BackupFileLocation,
}

/// Where a file of a backup is kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
pub enum BackupFileLocation {
    /// With the files that all backups share, under its digest.
    #[n(0)]
    Pool,
    /// In the backup's own directory, under its name.
    #[n(1)]
    Folder,
}

impl BackedUpFile {
    pub(super) fn path(&self, directory: &Path, folder: &Path) -> PathBuf {
        match self.place {
            BackupFileLocation::Pool => directory.join(POOL).join(data_encoding::HEXLOWER.encode(&self.digest)),
            BackupFileLocation::Folder => folder.join(&self.name),
        }
    }
}

impl BackupManifest {
    /// Writes the manifest, which marks the backup as complete.
    pub(super) fn write(&self, folder: &Path) -> Result<()> {
        write_checksummed(&folder.join(FILE), &codec::encode(self))
    }

    /// Returns `None` if the manifest is missing or damaged.
    pub(super) fn read(folder: &Path) -> Option<Self> {
        match StoredManifest::read(folder) {
            Ok(StoredManifest::Intact(manifest)) => Some(*manifest),
            _ => None,
        }
    }

    /// Whether the backup has the data keys. Without them its objects cannot be decrypted; backups of layout 1 have none.
    pub fn has_data_keys(&self) -> bool {
        self.files.iter().any(|file| file.name == "erase/kek")
    }
}

/// What a backup's folder has in the place of its manifest.
pub(super) enum StoredManifest {
    Intact(Box<BackupManifest>),
    Damaged,
    /// The backup was interrupted, or copied only in part.
    Missing,
}

impl StoredManifest {
    /// Fails if the manifest may be intact, but cannot be read.
    pub(super) fn read(folder: &Path) -> Result<Self> {
        let Some(file) = read_checksummed(&folder.join(FILE))? else { return Ok(Self::Missing) };
        if !file.is_intact {
            return Ok(Self::Damaged);
        }

        let manifest: BackupManifest = codec::decode(&file.content, CHECKSUMMED_BYTES_MAX)
            .map_err(|_| StoreError::Inconsistent { what: "manifest of a backup" })?;
        Ok(Self::Intact(Box::new(manifest)))
    }
}

/// The sorted names of the backups in `directory`: the folders that have a manifest, or a time as their name.
pub(super) fn list_backup_names(directory: &Path) -> Result<Vec<String>> {
    let mut names = Vec::new();
    for entry in list_entries(directory)? {
        let Ok(name) = entry.file_name().into_string() else { continue };
        if entry.path().is_dir() && (is_generated_name(&name) || entry.path().join(FILE).exists()) {
            names.push(name);
        }
    }
    names.sort_unstable();
    Ok(names)
}

/// Whether a hub has chosen this name for a backup, such as `2027-01-31T023000Z`.
pub(super) fn is_generated_name(name: &str) -> bool {
    name.replace(|character: char| character.is_ascii_digit(), "0") == "0000-00-00T000000Z"
}

/// An empty file in the folder of a backup that is older than its name suggests.
const SUPERSEDED: &str = "superseded";

/// Marks the backups that would otherwise be taken for newer than `newest`.
pub(super) fn mark_later_names_superseded(directory: &Path, newest: &str) -> Result<()> {
    for name in list_backup_names(directory)? {
        let folder = directory.join(&name);
        if name.as_str() > newest && !folder.join(SUPERSEDED).exists() {
            write_synced(&folder.join(SUPERSEDED), b"")?;
            sync_folder(&folder)?;
        }
    }
    Ok(())
}

/// The names of the backups in `directory`: first the superseded ones, then the others, each in the order of names.
pub(super) fn list_backups_newest_last(directory: &Path) -> Result<Vec<String>> {
    let mut names = list_backup_names(directory)?;
    names.sort_by_cached_key(|name| !directory.join(name).join(SUPERSEDED).exists());
    Ok(names)
}
