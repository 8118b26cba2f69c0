//! Writes a command's result, to standard output or to a file, so that a failure is neither silent nor destructive.

use std::fs::{self, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use crate::error::exit_if_unwritten;

/// Writes to standard output, and ends the process if that fails. Returns `false` if the reader has closed the pipe.
pub fn print_or_exit(bytes: &[u8]) -> bool {
    let mut stdout = io::stdout().lock();
    exit_if_unwritten(stdout.write_all(bytes).and_then(|()| stdout.flush()))
}

/// Creates or replaces a file. If that fails, an earlier file stays as it was.
///
/// The result has no permission that `mode` or the earlier file lacks.
pub fn write_whole_file(path: &Path, bytes: &[u8], mode: u32) -> io::Result<()> {
    let (target, mode) = match fs::metadata(path) {
        // A device or a pipe cannot be replaced.
        Ok(earlier) if !earlier.is_file() => return fs::write(path, bytes),
        Ok(earlier) => (fs::canonicalize(path)?, mode & earlier.permissions().mode()),
        Err(_) => (std::path::absolute(path)?, mode),
    };

    let directory = target.parent().unwrap_or(&target);
    let mut file = tempfile::Builder::new().permissions(Permissions::from_mode(mode)).tempfile_in(directory)?;
    file.as_file_mut().write_all(bytes)?;
    file.as_file().sync_all()?;
    file.persist(&target)?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_replaced_whole_through_its_link_and_stays_private() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("report.html");
        let link = directory.path().join("latest.html");
        write_whole_file(&file, b"last week", 0o600).unwrap();
        std::os::unix::fs::symlink(&file, &link).unwrap();

        // A write in place would reach this handle, and so leave a fragment if it failed.
        let earlier = fs::File::open(&file).unwrap();
        write_whole_file(&link, b"this week", 0o644).unwrap();
        assert_eq!(io::read_to_string(earlier).unwrap(), "last week");

        assert_eq!(fs::read(&file).unwrap(), b"this week");
        assert_eq!(fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o600);
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 2);
    }

    #[test]
    fn a_full_device_is_an_error() {
        let error = write_whole_file(Path::new("/dev/full"), b"report", 0o644).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::StorageFull);
    }
}
