//! The receiver's encryption key, and the key file that is given to the sender (spec 18.4).

use std::fmt;
use std::str::SplitWhitespace;

use cresset_crypto::EncryptionKeyPair;
use cresset_protocol::domain;
use cresset_protocol::signing::EncryptionPublicKey;
use data_encoding::{BASE64, HEXLOWER};
use thiserror::Error;

use crate::limits::KEY_FILE_BYTES_MAX;
use crate::record::ReceivingHub;

const FIRST_LINE: &str = "cresset-transfer-key/1";

/// A digest of the receiver and its key, which administrators compare out of band. Displays as hexadecimal.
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
    pub receiver: ReceivingHub,
    /// Its hybrid key.
    pub key: EncryptionPublicKey,
}

impl ReceiverKey {
    pub fn fingerprint(&self) -> Fingerprint {
        let ReceivingHub { consortium, hub } = &self.receiver;
        Fingerprint(domain::TRANSFER.digest(&[&[0], &consortium.0, &hub.0, self.key.as_bytes()]))
    }

    /// The text of the key file.
    pub fn to_text(&self) -> String {
        let ReceivingHub { consortium, hub } = &self.receiver;
        format!("{FIRST_LINE}\nconsortium {consortium}\nhub {hub}\nkey {}\n", BASE64.encode(self.key.as_bytes()))
    }

    /// Reads a key file, also after a mail program or an editor has changed its white space or added a byte order mark.
    ///
    /// # Errors
    /// The text is too large, or a line is missing or malformed.
    pub fn parse(text: &str) -> Result<Self, KeyFileError> {
        if text.len() > KEY_FILE_BYTES_MAX {
            return Err(KeyFileError::TooLarge);
        }

        let mut words = text.trim_start_matches('\u{feff}').split_whitespace();
        if words.next() != Some(FIRST_LINE) {
            return Err(KeyFileError::Line(FIRST_LINE));
        }

        let consortium = parse_field(&mut words, "consortium", |words| words.next()?.parse().ok())?;
        let hub = parse_field(&mut words, "hub", |words| words.next()?.parse().ok())?;
        let key = parse_field(&mut words, "key", |words| {
            let encoded: String = words.collect();
            EncryptionPublicKey::try_from(BASE64.decode(encoded.as_bytes()).ok()?.as_slice()).ok()
        })?;
        Ok(Self { receiver: ReceivingHub { consortium, hub }, key })
    }
}

fn parse_field<'t, T>(
    words: &mut SplitWhitespace<'t>,
    name: &'static str,
    parse: impl FnOnce(&mut SplitWhitespace<'t>) -> Option<T>,
) -> Result<T, KeyFileError> {
    if words.next() != Some(name) {
        return Err(KeyFileError::Line(name));
    }
    parse(words).ok_or(KeyFileError::Line(name))
}

/// A receiver with its private key. The caller makes and stores the pair.
#[derive(Debug)]
pub struct ReceiverKeyPair {
    pub receiver: ReceivingHub,
    pub pair: EncryptionKeyPair,
}

impl ReceiverKeyPair {
    /// The public key to give to the sender.
    pub fn public_key(&self) -> ReceiverKey {
        ReceiverKey { receiver: self.receiver, key: self.pair.public().clone() }
    }
}

/// An error from parsing a key file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum KeyFileError {
    /// Over the limit.
    #[error("not a key file of `cresset transfer key`: it has more than {KEY_FILE_BYTES_MAX} bytes")]
    TooLarge,
    #[error("not a key file of `cresset transfer key`: the line `{0}` is missing or malformed")]
    Line(&'static str),
}
