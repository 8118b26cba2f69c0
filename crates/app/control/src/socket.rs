//! Binds the control socket, after checking its directory's permissions and that no other hub uses it.

use std::os::unix::fs::{DirBuilderExt, FileTypeExt, MetadataExt, PermissionsExt};
use std::os::unix::net::UnixStream as BlockingStream;
use std::path::{Path, PathBuf};
use std::{fs, io};

use thiserror::Error;
use tokio::net::UnixListener;

const SOCKET_MODE: u32 = 0o660;
const DIRECTORY_MODE: u32 = 0o750;
const WRITABLE_BY_ALL: u32 = 0o002;

/// The socket file, removed when this is dropped.
#[derive(Debug)]
pub struct SocketFile(PathBuf);

impl Drop for SocketFile {
    fn drop(&mut self) {
        // A file that stays behind is recognised as stale at the next start.
        let _ = fs::remove_file(&self.0);
    }
}

/// Binds the socket, replacing a stale socket file.
pub fn bind_socket(path: &Path) -> Result<(UnixListener, SocketFile), SocketError> {
    let io_error = |source| SocketError::Io { path: path.to_owned(), source };
    create_and_check_parent_directory(path)?;
    match fs::symlink_metadata(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        Err(error) => return Err(io_error(error)),
        Ok(found) if !found.file_type().is_socket() => return Err(SocketError::NoSocket(path.to_owned())),
        Ok(_) if BlockingStream::connect(path).is_ok() => return Err(SocketError::Taken(path.to_owned())),
        Ok(_) => fs::remove_file(path).map_err(io_error)?,
    }
    let listener = UnixListener::bind(path).map_err(io_error)?;
    let file = SocketFile(path.to_owned());
    fs::set_permissions(path, fs::Permissions::from_mode(SOCKET_MODE)).map_err(io_error)?;
    Ok((listener, file))
}

/// Rejects a world-writable directory, in which any user could replace the socket.
fn create_and_check_parent_directory(path: &Path) -> Result<(), SocketError> {
    let directory = path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let io_error = |source| SocketError::Io { path: directory.to_owned(), source };
    if !directory.exists() {
        fs::DirBuilder::new().mode(DIRECTORY_MODE).create(directory).map_err(io_error)?;
    }
    let mode = fs::metadata(directory).map_err(io_error)?.mode();
    if mode & WRITABLE_BY_ALL != 0 {
        return Err(SocketError::Directory { path: directory.to_owned(), mode: mode & 0o7777 });
    }
    Ok(())
}

/// Why the control socket cannot be bound.
#[derive(Debug, Error)]
pub enum SocketError {
    /// Another hub is listening on the socket.
    #[error("another hub is already running at `{}`", .0.display())]
    Taken(PathBuf),
    #[error("`{}` exists and is not a socket", .0.display())]
    NoSocket(PathBuf),
    /// The directory is world-writable.
    #[error("`{}` is writable by all users (mode {mode:o})", path.display())]
    Directory {
        /// The directory.
        path: PathBuf,
        mode: u32,
    },
    /// An I/O error.
    #[error("cannot use `{}`", path.display())]
    Io {
        /// Socket or directory.
        path: PathBuf,
        /// The underlying error.
        source: io::Error,
    },
}

impl SocketError {
    /// What to do next.
    pub fn hint(&self) -> &'static str {
        match self {
            Self::Taken(_) => "stop it first, or give this one another [api] socket and data_dir",
            Self::NoSocket(_) => "move it away, or choose another [api] socket",
            Self::Directory { .. } => "the directory's permissions control access to the hub: give it mode 0750",
            Self::Io { .. } => "[api] socket needs a directory that this user may write",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn private_directory() -> tempfile::TempDir {
        let directory = tempfile::tempdir().unwrap();
        fs::set_permissions(directory.path(), fs::Permissions::from_mode(0o750)).unwrap();
        directory
    }

    #[tokio::test]
    async fn a_stale_socket_is_replaced_and_a_live_one_is_not() {
        let directory = private_directory();
        let path = directory.path().join("c.sock");
        drop(std::os::unix::net::UnixListener::bind(&path).unwrap());
        let (listener, file) = bind_socket(&path).unwrap();
        assert_eq!(fs::metadata(&path).unwrap().mode() & 0o777, SOCKET_MODE);
        assert!(matches!(bind_socket(&path), Err(SocketError::Taken(_))));
        drop((listener, file));
        assert!(!path.exists());
    }

    #[tokio::test]
    async fn what_is_no_socket_stays() {
        let directory = private_directory();
        let path = directory.path().join("c.sock");
        fs::write(&path, "precious").unwrap();
        assert!(matches!(bind_socket(&path), Err(SocketError::NoSocket(_))));
        assert_eq!(fs::read_to_string(&path).unwrap(), "precious");
    }

    #[tokio::test]
    async fn a_directory_that_everybody_writes_is_refused() {
        let directory = private_directory();
        fs::set_permissions(directory.path(), fs::Permissions::from_mode(0o777)).unwrap();
        assert!(matches!(
            bind_socket(&directory.path().join("c.sock")),
            Err(SocketError::Directory { mode: 0o777, .. })
        ));
    }
}
