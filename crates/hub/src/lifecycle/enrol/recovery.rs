//! The recovery file: made once, kept offline, never needed by the running hub.
//!
//! It holds what peers cannot return after the data directory is lost: the recovery key, which decrypts backups of private
//! commitment openings; the encryption keys; and the manifest, which identifies hub and log. All other keys are on the HSM token.
//! If the token lacks ML-DSA, the file also has the wrapped ML-DSA keys.

use std::fs::{self, OpenOptions};
use std::io::{self, Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use cresset_crypto::{EncryptionKeyPair, HpkeError, encryption_key_id};
use cresset_protocol::codec::{self, Canonical};
use cresset_protocol::ids::KeyPeriod;
use cresset_protocol::log::manifest::LogManifest;
use cresset_protocol::signing::EncryptionPublicKey;
use data_encoding::HEXLOWER;
use thiserror::Error;
use zeroize::Zeroizing;

use crate::state::software_keys::KeySnapshot;

const TITLE: &str = "cresset recovery key, keep offline: ";
const ENCRYPTION_KEY: &str = "encryption key of period ";
const MANIFEST: &str = "log manifest: ";
const SOFTWARE_KEYS: &str = "software keys, wrapped by the token: ";
const FILE_BYTES_MAX: u64 = 64 << 10;

/// The contents of the recovery file.
pub struct RecoveryFile {
    /// The recovery key, which decrypts the backups.
    pub pair: EncryptionKeyPair,
    /// The hub's encryption keys.
    pub encryption_keys: Vec<(KeyPeriod, EncryptionKeyPair)>,
    /// Manifest of the hub's log; absent while a request is being made.
    pub manifest: Option<Canonical<LogManifest>>,
    /// The hub's `software_keys`, if it has any.
    pub software_keys: Option<KeySnapshot>,
}

/// The name by which commands show a recovery key: the digest of its public half.
pub fn fingerprint(key: &EncryptionPublicKey) -> String {
    encryption_key_id(key).to_string()
}

/// Reads the key pair of an earlier run, or generates one and writes it with mode 0600.
pub fn read_or_create(path: &Path) -> Result<EncryptionKeyPair, RecoveryError> {
    match read(path) {
        Err(RecoveryError::Io { source, .. }) if source.kind() == io::ErrorKind::NotFound => {
            generate_and_save_key(path)
        }
        read => read.map(|file| file.pair),
    }
}

/// Reads the whole file.
pub fn read(path: &Path) -> Result<RecoveryFile, RecoveryError> {
    let io_error = |source| RecoveryError::Io { path: path.to_owned(), source };
    let mut text = Zeroizing::new(String::with_capacity(FILE_BYTES_MAX as usize));
    fs::File::open(path).map_err(io_error)?.take(FILE_BYTES_MAX).read_to_string(&mut text).map_err(io_error)?;
    parse(&text).ok_or_else(|| RecoveryError::NoKey(path.to_owned()))
}

/// Appends to the recovery file at `path` whichever of the given keys and log manifest it still lacks, one hex line
/// each. What the file already has is never changed.
///
/// The operator keeps this file offline, to rebuild the hub after the loss of its disk. The manifest identifies the
/// hub and its log. There is one encryption key for each period of time.
pub fn append_missing_parts(
    path: &Path,
    encryption_keys: &[(KeyPeriod, EncryptionKeyPair)],
    manifest: &Canonical<LogManifest>,
    software_keys: Option<&KeySnapshot>,
) -> Result<(), RecoveryError> {
    let existing = read(path)?;

    // Allocate once, because a growing buffer would leave copies of the keys in freed memory.
    let mut lines = Zeroizing::new(String::with_capacity(FILE_BYTES_MAX as usize));
    for (period, pair) in encryption_keys {
        if existing.encryption_keys.iter().all(|(held, _)| held != period) {
            let hex = Zeroizing::new(HEXLOWER.encode(&*pair.to_secret_bytes()));
            // `format!` would leave a copy of the key in freed memory.
            lines.extend([ENCRYPTION_KEY, &period.to_string(), ": ", &hex, "\n"]);
        }
    }

    if existing.manifest.is_none() {
        lines.push_str(&format!("{MANIFEST}{}\n", HEXLOWER.encode(manifest.bytes())));
    }

    // These exist only if the HSM token lacks ML-DSA. The token has encrypted them, so `format!` is safe here.
    if let Some(snapshot) = software_keys
        && existing.software_keys.is_none()
    {
        lines.push_str(&format!("{SOFTWARE_KEYS}{}\n", HEXLOWER.encode(&codec::encode(snapshot))));
    }

    // Append `lines` to an existing file, and wait until they are on disk.
    let io_error = |source| RecoveryError::Io { path: path.to_owned(), source };
    let mut file = OpenOptions::new().append(true).open(path).map_err(io_error)?;
    file.write_all(lines.as_bytes()).and_then(|()| file.sync_all()).map_err(io_error)
}

fn parse(text: &str) -> Option<RecoveryFile> {
    let mut lines = text.lines().map(str::trim).filter(|line| !line.is_empty());
    let recovery = parse_key_pair(lines.next()?.strip_prefix(TITLE)?)?;
    let mut file = RecoveryFile { pair: recovery, encryption_keys: Vec::new(), manifest: None, software_keys: None };

    for line in lines {
        if let Some((period, hex)) = line.strip_prefix(ENCRYPTION_KEY).and_then(|rest| rest.split_once(": ")) {
            file.encryption_keys.push((KeyPeriod(period.parse().ok()?), parse_key_pair(hex)?));
        } else if let Some(hex) = line.strip_prefix(SOFTWARE_KEYS) {
            let snapshot = HEXLOWER.decode(hex.as_bytes()).ok()?;
            file.software_keys = Some(codec::decode(&snapshot, snapshot.len()).ok()?);
        } else {
            let manifest = HEXLOWER.decode(line.strip_prefix(MANIFEST)?.as_bytes()).ok()?;
            file.manifest = Some(LogManifest::decode(&manifest).ok()?);
        }
    }
    Some(file)
}

fn parse_key_pair(hex: &str) -> Option<EncryptionKeyPair> {
    let secret = Zeroizing::new(HEXLOWER.decode(hex.as_bytes()).ok()?);
    EncryptionKeyPair::from_secret_bytes(&secret).ok()
}

fn generate_and_save_key(path: &Path) -> Result<EncryptionKeyPair, RecoveryError> {
    let io_error = |source| RecoveryError::Io { path: path.to_owned(), source };
    let pair = EncryptionKeyPair::generate()?;
    let hex = Zeroizing::new(HEXLOWER.encode(&*pair.to_secret_bytes()));

    let mut options = OpenOptions::new();
    let mut file = options.write(true).create_new(true).mode(0o600).open(path).map_err(io_error)?;
    // `concat` allocates once. `format!` grows its buffer, which would leave a copy of the key in freed memory.
    let line = Zeroizing::new([TITLE, hex.as_str(), "\n"].concat());
    file.write_all(line.as_bytes()).and_then(|()| file.sync_all()).map_err(io_error)?;
    Ok(pair)
}

/// An error in reading or creating the recovery file.
#[derive(Debug, Error)]
pub enum RecoveryError {
    /// The file cannot be read or written.
    #[error("cannot use `{}`", path.display())]
    Io {
        /// The file.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// The file is not a recovery file.
    #[error("`{}` exists but holds no recovery key", .0.display())]
    NoKey(PathBuf),
    /// Key generation failed.
    #[error(transparent)]
    Hpke(#[from] HpkeError),
}

impl RecoveryError {
    /// What to do next.
    pub fn hint(&self) -> &'static str {
        match self {
            Self::NoKey(_) => "choose a new path with --recovery-key-out; nothing is overwritten",
            Self::Io { .. } | Self::Hpke(_) => "--recovery-key-out needs a path that this user may write",
        }
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt;

    use super::*;

    #[test]
    fn a_second_run_finds_the_same_key_and_others_cannot_read_it() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("recovery");
        let first = read_or_create(&path).unwrap();
        assert!(read_or_create(&path).unwrap().public() == first.public());
        assert_eq!(fs::metadata(&path).unwrap().mode() & 0o777, 0o600);
    }

    #[test]
    fn another_file_is_not_overwritten() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("recovery");
        fs::write(&path, "shopping list").unwrap();
        assert!(matches!(read_or_create(&path), Err(RecoveryError::NoKey(_))));
        assert_eq!(fs::read_to_string(&path).unwrap(), "shopping list");
    }
}
