//! Passwords and keys for other servers. They are kept in files, so that the configuration can be shown.

use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};

use thiserror::Error;
use zeroize::Zeroizing;

/// Far above any password, API key or token.
const SECRET_BYTES_MAX: usize = 16 << 10;

/// Reads a secret of one line, without the white space around it.
pub fn read_secret(path: &Path) -> Result<Zeroizing<String>, SecretError> {
    // Allocated once: growing would leave copies of the secret behind.
    let mut text = Zeroizing::new(String::with_capacity(SECRET_BYTES_MAX + 1));
    File::open(path)
        .and_then(|file| file.take(SECRET_BYTES_MAX as u64 + 1).read_to_string(&mut text))
        .map_err(|error| SecretError::Unreadable(path.to_owned(), error.to_string()))?;
    let secret = text.trim();
    if secret.is_empty() || text.len() > SECRET_BYTES_MAX || secret.contains(char::is_control) {
        return Err(SecretError::Invalid(path.to_owned()));
    }
    Ok(Zeroizing::new(secret.to_owned()))
}

/// Why a secret could not be read. The error never includes the file's content.
#[derive(Debug, Error)]
pub enum SecretError {
    /// The file cannot be read.
    #[error("cannot read `{}`: {}", .0.display(), .1)]
    Unreadable(PathBuf, String),
    /// It is empty, too long, or has several lines.
    #[error("`{}` must hold the secret alone, on one line of at most {SECRET_BYTES_MAX} bytes", .0.display())]
    Invalid(PathBuf),
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_is_one_trimmed_line() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("key");
        assert!(matches!(read_secret(&path), Err(SecretError::Unreadable(..))));
        std::fs::write(&path, " pass word\r\n").unwrap();
        assert_eq!(*read_secret(&path).unwrap(), "pass word");
        for invalid in ["\n".to_owned(), "one\ntwo".to_owned(), "x".repeat(SECRET_BYTES_MAX + 1)] {
            std::fs::write(&path, invalid).unwrap();
            assert!(matches!(read_secret(&path), Err(SecretError::Invalid(_))));
        }
    }
}
