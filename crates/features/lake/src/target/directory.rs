//! A local directory as an export target. Only the hub's user and group can read the files.

use std::fs::{self, DirBuilder, File, Permissions};
use std::io::{self, ErrorKind, Read, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

use super::{LakeTarget, READ_BYTES_MAX};
use crate::error::LakeError;

/// The temporary name for every write. A single name means that the next write cleans up after a crash.
const UNFINISHED: &str = ".new";
const FILE_MODE: u32 = 0o640;
const FOLDER_MODE: u32 = 0o750;

pub(crate) struct Directory(pub(crate) PathBuf);

impl LakeTarget for Directory {
    fn get(&self, path: &str) -> Result<Option<Vec<u8>>, LakeError> {
        let path = self.0.join(path);
        let mut content = Vec::new();
        let read = File::open(&path).and_then(|file| file.take(READ_BYTES_MAX as u64).read_to_end(&mut content));
        Ok(ignore_not_found(read).map_err(LakeError::file_error_mapper(&path))?.map(|_| content))
    }

    fn put(&self, path: &str, content: Vec<u8>) -> Result<(), LakeError> {
        let path = self.0.join(path);
        let unfinished = self.0.join(UNFINISHED);
        let folder = path.parent().unwrap_or(&self.0);
        let write = || {
            create_folder_recursively(folder)?;
            ignore_not_found(fs::remove_file(&unfinished))?;
            let mut file = File::options().write(true).create_new(true).mode(FILE_MODE).open(&unfinished)?;
            // The service's umask would lock the group out. Some network file systems have no modes.
            let _ = file.set_permissions(Permissions::from_mode(FILE_MODE));
            file.write_all(&content)?;
            file.sync_all()?;
            fs::rename(&unfinished, &path)?;
            sync_folder(folder)
        };
        write().inspect_err(|_| drop(fs::remove_file(&unfinished))).map_err(LakeError::file_error_mapper(&path))
    }

    fn delete(&self, path: &str) -> Result<(), LakeError> {
        let path = self.0.join(path);
        let folder = path.parent().unwrap_or(&self.0);
        ignore_not_found(fs::remove_file(&path).and_then(|()| sync_folder(folder)))
            .map_err(LakeError::file_error_mapper(&path))?;
        // As in a bucket, remove the directory with its last file.
        let _ = fs::remove_dir(folder);
        Ok(())
    }

    fn check_unversioned(&self) -> Result<(), LakeError> {
        Ok(())
    }

    fn list(&self, folder: &str) -> Result<Vec<String>, LakeError> {
        let mut files = Vec::new();
        let mut folders = vec![folder.to_owned()];
        while let Some(folder) = folders.pop() {
            let path = self.0.join(&folder);
            let Some(entries) = ignore_not_found(fs::read_dir(&path)).map_err(LakeError::file_error_mapper(&path))?
            else {
                continue;
            };
            for entry in entries {
                let entry = entry.map_err(LakeError::file_error_mapper(&path))?;
                let list = if entry.file_type().is_ok_and(|kind| kind.is_dir()) { &mut folders } else { &mut files };
                list.push(format!("{folder}/{}", entry.file_name().to_string_lossy()));
            }
        }
        Ok(files)
    }
}

fn create_folder_recursively(folder: &Path) -> io::Result<()> {
    let Some(parent) = folder.parent() else { return Ok(()) };
    if folder.is_dir() {
        return Ok(());
    }

    create_folder_recursively(parent)?;
    match DirBuilder::new().mode(FOLDER_MODE).create(folder) {
        // The export of another lake may have just created the same parent directory.
        Err(_) if folder.is_dir() => return Ok(()),
        created => created?,
    }
    // Keeps an inherited set-group-id bit.
    let _ = fs::set_permissions(folder, Permissions::from_mode(folder.metadata()?.permissions().mode() | FOLDER_MODE));
    sync_folder(parent)
}

fn sync_folder(folder: &Path) -> io::Result<()> {
    File::open(folder)?.sync_all()
}

fn ignore_not_found<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}
