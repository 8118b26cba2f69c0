//! The key to which files are encrypted, and the file in which it goes to the sender (18.4).

use std::fmt;

use cresset_crypto::EncryptionKeyPair;
use cresset_protocol::domain;
use cresset_protocol::signing::EncryptionPublicKey;
use data_encoding::{BASE64, HEXLOWER};
use thiserror::Error;

use crate::limits::KEY_FILE_BYTES_MAX;
use crate::record::Receiver;

const FIRST_LINE: &str = "cresset-transfer-key/1";

/// What two administrators compare: a digest of the receiver and its key. It prints in hexadecimal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Fingerprint(pub [u8; 32]);

impl fmt::Display for Fingerprint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&HEXLOWER.encode(&self.0))
    }
}

/// A receiver with its public key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReceiverKey {
    /// The hub.
    pub receiver: Receiver,
    /// Its hybrid key.
    pub key: EncryptionPublicKey,
}

impl ReceiverKey {
    /// The fingerprint.
    pub fn fingerprint(&self) -> Fingerprint {
        let Receiver { consortium, hub } = &self.receiver;
        Fingerprint(domain::TRANSFER.digest(&[&[0], &consortium.0, &hub.0, self.key.as_bytes()]))
    }

    /// The text of the key file.
    pub fn to_text(&self) -> String {
        let Receiver { consortium, hub } = &self.receiver;
        format!("{FIRST_LINE}\nconsortium {consortium}\nhub {hub}\nkey {}\n", BASE64.encode(self.key.as_bytes()))
    }

    /// Reads a key file, with either kind of line end.
    ///
    /// # Errors
    /// The first line that is not as it must be.
    pub fn parse(text: &str) -> Result<Self, KeyFileError> {
        if text.len() > KEY_FILE_BYTES_MAX {
            return Err(KeyFileError::TooLarge);
        }
        let mut lines = text.trim().lines().map(str::trim_end);
        if lines.next() != Some(FIRST_LINE) {
            return Err(KeyFileError::Line(FIRST_LINE));
        }
        let consortium = value(lines.next(), "consortium", |text| text.parse().ok())?;
        let hub = value(lines.next(), "hub", |text| text.parse().ok())?;
        let key = value(lines.next(), "key", |text| {
            EncryptionPublicKey::try_from(BASE64.decode(text.as_bytes()).ok()?.as_slice()).ok()
        })?;
        match lines.next() {
            None => Ok(Self { receiver: Receiver { consortium, hub }, key }),
            Some(_) => Err(KeyFileError::Surplus),
        }
    }
}

fn value<T>(line: Option<&str>, name: &'static str, parse: impl FnOnce(&str) -> Option<T>) -> Result<T, KeyFileError> {
    line.and_then(|line| line.strip_prefix(name)?.strip_prefix(' ')).and_then(parse).ok_or(KeyFileError::Line(name))
}

/// A receiver with its private key. The caller makes and stores the pair.
#[derive(Debug)]
pub struct ReceiverKeyPair {
    /// This hub.
    pub receiver: Receiver,
    /// Its key pair.
    pub pair: EncryptionKeyPair,
}

impl ReceiverKeyPair {
    /// What goes to the sender.
    pub fn public(&self) -> ReceiverKey {
        ReceiverKey { receiver: self.receiver, key: self.pair.public().clone() }
    }
}

/// Why text is no key file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum KeyFileError {
    /// Over the limit.
    #[error("not a key file of `cresset transfer key`: it has more than {KEY_FILE_BYTES_MAX} bytes")]
    TooLarge,
    /// A line is missing or malformed.
    #[error("not a key file of `cresset transfer key`: the line `{0}` is missing or malformed")]
    Line(&'static str),
    /// Something follows the key.
    #[error("not a key file of `cresset transfer key`: text follows the key")]
    Surplus,
}
