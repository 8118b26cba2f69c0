//! Writes the files of an audit bundle into a directory or one tar archive, and lists them in the manifest.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, BufWriter};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Component, Path, PathBuf};

use cresset_protocol::ids::UnixSeconds;
use cresset_protocol::limits::{BUNDLE_FILES_MAX, BUNDLE_MANIFEST_BYTES_MAX};
use cresset_protocol::log::bundle::{BundleManifest, BundledFile, BundledLog, MANIFEST_PATH, file_digest};

use crate::error::{Result, StoreError};

/// Where an audit bundle is written.
#[derive(Clone, Copy, Debug)]
pub enum BundleDestination<'p> {
    /// A directory that is empty or absent.
    Directory(&'p Path),
    /// A new, uncompressed tar file, which a verifier can read without unpacking it.
    Archive(&'p Path),
}

/// A bundle that lacks only its manifest. Dropping it removes what was written.
pub struct UnfinishedBundle {
    writer: BundleWriter,
    manifest: BundleManifest,
    encoded: Vec<u8>,
}

impl UnfinishedBundle {
    /// Digest of the manifest file, which the hub signs.
    pub fn digest(&self) -> [u8; 32] {
        file_digest(&self.encoded)
    }

    pub fn logs(&self) -> &[BundledLog] {
        &self.manifest.logs
    }

    /// Adds a file that the manifest does not list, such as the signature.
    pub fn add_unlisted(&mut self, path: &str, content: &[u8]) -> Result<()> {
        self.writer.add_file_without_manifest_entry(path, content)
    }

    /// Writes the manifest, and renames an archive to its final name.
    pub fn finish(mut self) -> Result<BundleManifest> {
        self.writer.add_file_without_manifest_entry(MANIFEST_PATH, &self.encoded)?;
        match &mut self.writer.sink {
            BundleSink::Archive(archive) => {
                archive.finish_sync_and_rename().map_err(StoreError::from_io(&archive.path))?
            }
            BundleSink::Directory(directory) => directory.unfinished.clear(),
        }
        Ok(self.manifest)
    }
}

pub(super) struct BundleWriter {
    sink: BundleSink,
    files: Vec<BundledFile>,
}

enum BundleSink {
    Directory(Directory),
    Archive(Archive),
}

impl BundleWriter {
    /// `mode` gives an archive's permissions, before the umask.
    pub(super) fn create(destination: BundleDestination<'_>, created: UnixSeconds, mode: u32) -> Result<Self> {
        let sink = match destination {
            BundleDestination::Archive(path) => {
                BundleSink::Archive(Archive::create(path, created, mode).map_err(StoreError::from_io(path))?)
            }
            BundleDestination::Directory(dir) => {
                fs::create_dir_all(dir).map_err(StoreError::from_io(dir))?;
                if fs::read_dir(dir).map_err(StoreError::from_io(dir))?.next().is_some() {
                    return Err(StoreError::Foreign { what: "file; export to an empty directory" });
                }
                BundleSink::Directory(Directory { path: dir.to_owned(), unfinished: BTreeSet::new() })
            }
        };
        Ok(Self { sink, files: Vec::new() })
    }

    pub(super) fn add_listed_file(&mut self, path: &str, content: &[u8]) -> Result<()> {
        if self.files.len() == BUNDLE_FILES_MAX {
            return Err(StoreError::BundleTooLarge);
        }
        self.add_file_without_manifest_entry(path, content)?;
        self.files.push(BundledFile::of(path, content));
        Ok(())
    }

    fn add_file_without_manifest_entry(&mut self, path: &str, content: &[u8]) -> Result<()> {
        // Paths are generated internally, so one that escapes the bundle is a bug.
        if !Path::new(path).components().all(|part| matches!(part, Component::Normal(_))) {
            return Err(StoreError::Inconsistent { what: "bundle path" });
        }
        match &mut self.sink {
            BundleSink::Archive(archive) => archive.append(path, content).map_err(StoreError::from_io(&archive.path)),
            BundleSink::Directory(directory) => {
                directory.unfinished.extend(Path::new(path).iter().next().map(|top| directory.path.join(top)));

                let full = directory.path.join(path);
                let parent = full.parent().unwrap_or(&directory.path);
                fs::create_dir_all(parent).map_err(StoreError::from_io(parent))?;
                fs::write(&full, content).map_err(StoreError::from_io(&full))
            }
        }
    }

    /// Completes a manifest with the files that were added.
    pub(super) fn complete_manifest(mut self, mut manifest: BundleManifest) -> Result<UnfinishedBundle> {
        manifest.files = std::mem::take(&mut self.files);
        manifest.files.sort_unstable_by(|a, b| a.path.cmp(&b.path));
        let encoded = manifest.to_bytes();
        if encoded.len() > BUNDLE_MANIFEST_BYTES_MAX {
            return Err(StoreError::BundleTooLarge);
        }
        Ok(UnfinishedBundle { writer: self, manifest, encoded })
    }
}

/// A directory that is emptied again unless its bundle is finished, so that the export can be repeated.
struct Directory {
    path: PathBuf,
    /// The files and folders that the export has made directly in it.
    unfinished: BTreeSet<PathBuf>,
}

impl Drop for Directory {
    fn drop(&mut self) {
        for entry in &self.unfinished {
            let _ = if entry.is_dir() { fs::remove_dir_all(entry) } else { fs::remove_file(entry) };
        }
    }
}

/// A tar file under a temporary name, which is removed unless the archive is finished.
struct Archive {
    builder: tar::Builder<BufWriter<File>>,
    path: PathBuf,
    partial: PathBuf,
    /// Top directory of all entries, so that two archives unpack side by side.
    top: PathBuf,
    created: UnixSeconds,
}

impl Archive {
    fn create(path: &Path, created: UnixSeconds, mode: u32) -> io::Result<Self> {
        if path.symlink_metadata().is_ok() {
            return Err(io::ErrorKind::AlreadyExists.into());
        }
        if let Some(parent) = path.parent() {
            fs::create_dir_all(parent)?;
        }

        let top = path.file_stem().filter(|stem| !stem.as_encoded_bytes().starts_with(b"."));
        let top = top.map_or_else(|| "bundle".into(), PathBuf::from);
        // The timestamp keeps a file left by a crash from blocking the next export.
        let partial = path.with_added_extension(format!("{created}.partial"));
        let file = File::options().write(true).create_new(true).mode(mode).open(&partial)?;
        let builder = tar::Builder::new(BufWriter::new(file));
        Ok(Self { builder, path: path.to_owned(), partial, top, created })
    }

    fn append(&mut self, path: &str, content: &[u8]) -> io::Result<()> {
        let mut header = tar::Header::new_ustar();
        header.set_entry_type(tar::EntryType::Regular);
        header.set_size(content.len() as u64);
        header.set_mode(0o644);
        header.set_uid(0);
        header.set_gid(0);
        header.set_mtime(self.created.0);
        self.builder.append_data(&mut header, self.top.join(path), content)
    }

    fn finish_sync_and_rename(&mut self) -> io::Result<()> {
        self.builder.finish()?;
        let file = self.builder.get_mut();
        io::Write::flush(file)?;
        file.get_ref().sync_all()?;
        fs::rename(&self.partial, &self.path)
    }
}

impl Drop for Archive {
    fn drop(&mut self) {
        // Gone already if the archive was finished.
        let _ = fs::remove_file(&self.partial);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_export_can_be_repeated_into_the_same_directory() {
        let directory = tempfile::tempdir().unwrap();
        let destination = BundleDestination::Directory(directory.path());
        let mut writer = BundleWriter::create(destination, UnixSeconds(0), 0o644).unwrap();
        writer.add_listed_file("rosters", b"a file").unwrap();
        writer.add_listed_file("logs/at/checkpoint", b"a file in a folder").unwrap();
        assert!(writer.add_listed_file("rosters/1", b"below a file").is_err());
        drop(writer);

        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 0);
        assert!(BundleWriter::create(destination, UnixSeconds(0), 0o644).is_ok());
    }
}
