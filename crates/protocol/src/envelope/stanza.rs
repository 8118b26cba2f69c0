//! Stanzas (keys encrypted to one recipient with HPKE) and key derivation contexts.

use std::fmt;

use super::header::{HeaderParams, StanzaParams};
use super::segments::STANZA_BYTES;
use crate::domain;
use crate::hash::sha256;
use crate::ids::{ConsortiumId, EncryptionKeyId, GrantSerial, HubId, LogId};
use crate::signing::{EncryptionPublicKey, WrongLength};

/// A key encrypted for one recipient, or 32 zero bytes for a hub outside the audience: all stanzas look alike.
#[derive(Clone, PartialEq, Eq)]
pub struct Stanza(Box<[u8; STANZA_BYTES]>);

impl Stanza {
    pub fn as_bytes(&self) -> &[u8] {
        self.0.as_slice()
    }
}

impl TryFrom<&[u8]> for Stanza {
    type Error = WrongLength;

    fn try_from(bytes: &[u8]) -> Result<Self, WrongLength> {
        let wrong = WrongLength { what: "Stanza", len: bytes.len(), expected: STANZA_BYTES };
        bytes.try_into().map(|bytes| Self(Box::new(bytes))).map_err(|_| wrong)
    }
}

impl fmt::Debug for Stanza {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Stanza(..)")
    }
}

/// Position of a hub's stanza. In grants and padded direct envelopes, stanzas are sorted by hub id.
pub fn stanza_position(hubs: &[HubId], hub: &HubId) -> Option<usize> {
    hubs.binary_search(hub).ok()
}

/// Identifier of an encryption key: SHA-256 of the public key.
pub fn encryption_key_id(key: &EncryptionPublicKey) -> EncryptionKeyId {
    EncryptionKeyId(sha256(&[key.as_bytes()]))
}

/// HPKE info of a grant's stanza: label || suite || consortium || log || roster digest || serial || recipient.
pub fn grant_context(terms: &HeaderParams, stanzas: &StanzaParams, serial: GrantSerial, recipient: &HubId) -> Vec<u8> {
    domain::GRANT.message(&[
        &terms.suite.to_be_bytes(),
        terms.consortium.as_bytes(),
        terms.log.as_bytes(),
        stanzas.roster_digest.as_bytes(),
        &serial.0.to_be_bytes(),
        recipient.as_bytes(),
    ])
}

/// HPKE info of a direct envelope's stanza: label || suite || consortium || log || roster digest || recipient key id.
///
/// The recipient is named by key, not by hub: recovery and auditor keys belong to no active hub.
pub fn direct_context(terms: &HeaderParams, stanzas: &StanzaParams, recipient: &EncryptionPublicKey) -> Vec<u8> {
    domain::DIRECT.message(&[
        &terms.suite.to_be_bytes(),
        terms.consortium.as_bytes(),
        terms.log.as_bytes(),
        stanzas.roster_digest.as_bytes(),
        encryption_key_id(recipient).as_bytes(),
    ])
}

/// HKDF info of an audience id: label || consortium || log || serial of the grant.
pub fn audience_context(consortium: &ConsortiumId, log: &LogId, serial: GrantSerial) -> Vec<u8> {
    domain::AUDIENCE.message(&[consortium.as_bytes(), log.as_bytes(), &serial.0.to_be_bytes()])
}
