//! Reading and writing the files given on the command line.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use cresset_cli::FileKind;
use cresset_hub::lifecycle::enrol::recovery;
use cresset_hub::membership::long_file::{self, LongFileError};
use cresset_hub::publish::intake::DOCUMENT_BYTES_MAX;
use cresset_interop::intake::{self, IntakeError};
use cresset_protocol::membership::roster::SignedRoster;
use data_encoding::HEXLOWER;

use crate::command_error::CommandError;

/// Reads a file, or standard input for `-`. Fails if it exceeds `bytes_max`.
pub fn read_file_or_stdin(path: &Path, bytes_max: usize) -> Result<Vec<u8>, CommandError> {
    let file_error = |source| CommandError::file_error(path, source);
    let mut bytes = Vec::new();
    let limit = u64::try_from(bytes_max).unwrap_or(u64::MAX).saturating_add(1);
    if path == Path::new("-") {
        io::stdin().lock().take(limit).read_to_end(&mut bytes).map_err(file_error)?;
    } else {
        File::open(path).map_err(file_error)?.take(limit).read_to_end(&mut bytes).map_err(file_error)?;
    }
    if bytes.len() > bytes_max {
        return Err(CommandError::TooLong { path: path.to_owned(), bytes_max });
    }
    Ok(bytes)
}

/// Reads a file that may hold a chain of rosters of any length, or standard input for `-`. Old rosters of a long chain go to
/// `take` instead, as [`long_file::shorten_file`] describes. The inner error comes from `take`.
pub fn read_file_with_rosters<E>(
    path: &Path,
    take: impl FnMut(Vec<SignedRoster>) -> Result<(), E>,
) -> Result<Result<Vec<u8>, E>, CommandError> {
    let reader: Box<dyn Read> = if path == Path::new("-") {
        Box::new(io::stdin().lock())
    } else {
        Box::new(File::open(path).map_err(|source| CommandError::file_error(path, source))?)
    };

    long_file::shorten_file(reader, take).map_err(|error| match error {
        LongFileError::Io(source) => CommandError::file_error(path, source),
        LongFileError::TooLong(bytes_max) => CommandError::TooLong { path: path.to_owned(), bytes_max },
        LongFileError::Damaged(_) => CommandError::input_error(path, error.to_string(), "ask for the file again"),
    })
}

/// Reads a list as editors and shells save it: in UTF-8 or UTF-16, with any line ends.
pub fn read_and_decode_text(path: &Path, bytes_max: usize) -> Result<String, CommandError> {
    let hint = "save the list as a text file in UTF-8";
    let text = intake::decode(read_file_or_stdin(path, bytes_max)?, bytes_max)
        .and_then(|bytes| intake::into_text(bytes, hint))
        .map_err(|error| CommandError::input_error(path, error.to_string(), hint))?;
    Ok(text.replace("\r\n", "\n").replace('\r', "\n"))
}

/// Like [`read_file_or_stdin`], but says what the file is if it is recognisably not the wanted kind.
pub fn read_expecting_kind(path: &Path, bytes_max: usize, wanted: FileKind) -> Result<Vec<u8>, CommandError> {
    let bytes = read_file_or_stdin(path, bytes_max)?;
    match FileKind::detect(&bytes) {
        Some(found) if !wanted.matches_content(&bytes) => {
            Err(CommandError::WrongFile { path: path.to_owned(), found, wanted })
        }
        _ => Ok(bytes),
    }
}

/// Fails if the output file `path` holds a recovery key, of which there may be no other copy.
pub fn refuse_overwriting_recovery_file(path: &Path) -> Result<(), CommandError> {
    if path.is_file() && recovery::read(path).is_ok() {
        let cause = "this is a recovery file, and writing to it would destroy its key";
        return Err(CommandError::input_error(path, cause, "name another file for the output"));
    }
    Ok(())
}

/// Creates or overwrites a file.
pub fn write(path: &Path, bytes: &[u8]) -> Result<(), CommandError> {
    write_with_mode(path, bytes, 0o644)
}

/// Writes a file that the hub has sent in hexadecimal.
pub fn write_decoded_hex(path: &Path, hex: &str) -> Result<(), CommandError> {
    write(path, &HEXLOWER.decode(hex.as_bytes()).map_err(|_| CommandError::BadAnswer)?)
}

/// Makes a path absolute, because the hub's working directory differs from the caller's.
pub fn to_absolute_path(path: &Path) -> Result<PathBuf, CommandError> {
    std::path::absolute(path).map_err(|source| CommandError::file_error(path, source))
}

/// Writes a file that only its owner can read, for sensitive content.
pub fn write_private(path: &Path, bytes: &[u8]) -> Result<(), CommandError> {
    write_with_mode(path, bytes, 0o600)
}

fn write_with_mode(path: &Path, bytes: &[u8], mode: u32) -> Result<(), CommandError> {
    cresset_cli::write_whole_file(path, bytes, mode).map_err(|source| CommandError::file_error(path, source))
}

/// Decodes a file's content to UTF-8.
pub fn decode_to_utf8(path: &Path, bytes: Vec<u8>) -> Result<Vec<u8>, CommandError> {
    intake::decode(bytes, DOCUMENT_BYTES_MAX).map_err(|error| file_intake_error(path, &error))
}

pub fn file_intake_error(path: &Path, error: &IntakeError) -> CommandError {
    CommandError::input_error(path, error.to_string(), error.hint)
}

#[cfg(test)]
mod tests {
    use std::fs::Permissions;
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn only_a_recovery_file_is_refused_as_output() {
        let directory = tempfile::tempdir().unwrap();
        let request = directory.path().join("request");
        write(&request, b"an earlier request").unwrap();
        refuse_overwriting_recovery_file(&request).unwrap();

        let key = directory.path().join("recovery.key");
        recovery::read_or_create(&key).unwrap();
        assert!(matches!(refuse_overwriting_recovery_file(&key), Err(CommandError::Input { .. })));
    }

    #[test]
    fn an_overwritten_file_becomes_private() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::set_permissions(&file, Permissions::from_mode(0o644)).unwrap();
        write_private(file.path(), b"secret").unwrap();
        assert_eq!(file.path().metadata().unwrap().permissions().mode() & 0o777, 0o600);
    }

    #[test]
    fn a_list_is_read_as_windows_saves_it_and_an_archive_is_refused() {
        let list = |bytes: &[u8]| {
            let file = tempfile::NamedTempFile::new().unwrap();
            std::fs::write(file.path(), bytes).unwrap();
            read_and_decode_text(file.path(), 1_024)
        };
        let text = "\u{feff}192.0.2.1\r\nm\u{fc}ller.example\r192.0.2.2\n";
        let utf16: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for bytes in [text.as_bytes(), utf16.as_slice()] {
            assert_eq!(list(bytes).unwrap(), "192.0.2.1\nm\u{fc}ller.example\n192.0.2.2\n");
        }
        assert!(list(b"PK\x03\x04....").unwrap_err().to_string().contains("archive"));
        assert!(list(b"m\xfcller.example").unwrap_err().to_string().contains("not UTF-8"));
    }
}
