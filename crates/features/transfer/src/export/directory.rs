//! The outgoing directory, from which another program collects the files. Only the hub's user and group can read them.

use std::fs::{self, File, Permissions};
use std::io::{self, Read, Seek};
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

use cresset_federation::{ReceivingHub, file_name, partial_file_name};
use cresset_protocol::diagnostic::Problem;
use cresset_protocol::ids::HubId;

const FILE_MODE: u32 = 0o640;

pub(super) struct ExportDirectory<'a> {
    pub(super) path: &'a Path,
    pub(super) sender: HubId,
    pub(super) receiver: ReceivingHub,
}

/// A file being written under a hidden name. It is deleted on drop unless finished.
pub(super) struct PartialTransferFile {
    pub(super) file: File,
    path: PathBuf,
    target: PathBuf,
}

impl ExportDirectory<'_> {
    /// Checks that the directory exists. It is never created, because it may be on an unmounted file system.
    pub(super) fn check_exists(&self) -> Result<(), Problem> {
        let is_directory = fs::metadata(self.path).map_err(|error| self.describe_write_error(&error))?.is_dir();
        if is_directory { Ok(()) } else { Err(self.describe_write_error(&io::ErrorKind::NotADirectory.into())) }
    }

    pub(super) fn has_file(&self, number: u64) -> bool {
        self.path.join(file_name(&self.sender, &self.receiver, number)).exists()
    }

    /// Removes a partial file left by a crash.
    pub(super) fn discard_partial_file(&self, number: u64) {
        // Failure is harmless, because receivers ignore the hidden name.
        let _ = fs::remove_file(self.partial_path(number));
    }

    /// Creates and preallocates a file, so that a full disk is detected before a file number is used and records are logged.
    pub(super) fn preallocate_file(&self, number: u64, bytes: u64) -> io::Result<PartialTransferFile> {
        self.discard_partial_file(number);
        let path = self.partial_path(number);
        let file = File::options().write(true).create_new(true).mode(FILE_MODE).open(&path)?;
        let mut partial =
            PartialTransferFile { file, path, target: self.path.join(file_name(&self.sender, &self.receiver, number)) };
        // The service's umask would lock the group out. Some network file systems have no modes.
        let _ = partial.file.set_permissions(Permissions::from_mode(FILE_MODE));
        io::copy(&mut io::repeat(0).take(bytes), &mut partial.file)?;
        partial.file.rewind()?;
        Ok(partial)
    }

    pub(super) fn describe_write_error(&self, error: &io::Error) -> Problem {
        let hint = match error.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => {
                "check the program that collects the files; no data is lost meanwhile"
            }
            _ => "create or mount the directory, and let the hub's user write to it; nothing is lost meanwhile",
        };
        Problem::hinted(format!("cannot write to `{}`: {error}", self.path.display()), hint)
    }

    fn partial_path(&self, number: u64) -> PathBuf {
        self.path.join(partial_file_name(&self.sender, &self.receiver, number))
    }
}

impl PartialTransferFile {
    /// Truncates the unused space, syncs the file and renames it to its final name. Returns its length.
    pub(super) fn truncate_sync_and_rename(mut self) -> io::Result<u64> {
        let length = self.file.stream_position()?;
        self.file.set_len(length)?;
        self.file.sync_all()?;
        fs::rename(&self.path, &self.target)?;
        self.target.parent().map_or(Ok(()), |directory| File::open(directory)?.sync_all())?;
        Ok(length)
    }
}

impl Drop for PartialTransferFile {
    fn drop(&mut self) {
        // Fails harmlessly if the file was already renamed.
        let _ = fs::remove_file(&self.path);
    }
}
