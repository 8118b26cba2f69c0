//! Encrypts and opens the documents of sharing groups (`protocol-spec/05-membership.md` section 8).
//!
//! Each key encrypts only one document, so the AES-GCM nonce is zero. A non-member's stanza decrypts to zeros, so the recipient,
//! and nobody else, can distinguish exclusion from failure.

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use cresset_protocol::ids::{ConsortiumId, UnixSeconds};
use cresset_protocol::membership::group::{
    GroupDocumentError, SealedDocument, StanzaRecipient, document_aad, plan_stanzas, stanza_info,
};
use cresset_protocol::membership::roster::{GroupDocument, GroupEntry, RosterBody};
use cresset_protocol::suite::Suite;
use thiserror::Error;
use zeroize::Zeroizing;

use crate::kem::{EncryptionKeyPair, HpkeError, hpke_open, hpke_seal};
use crate::random::{RandomnessError, random_secret};

const KEY_BYTES: usize = 32;

/// Encrypts a document for the current member hubs and the officers of `body`, whose `groups` may still be incomplete.
///
/// # Errors
/// [`GroupError::Fault`] if a member is unknown or a hub has no key; [`GroupError::Randomness`].
pub fn encrypt_group_document(
    body: &RosterBody,
    consortium: &ConsortiumId,
    document: &GroupDocument,
    sealed_at: UnixSeconds,
) -> Result<GroupEntry, GroupError> {
    let key = random_secret::<KEY_BYTES>()?;

    // Each recipient gets a stanza (an encrypted key). Non-members get zeros, so the stanzas do not reveal the
    // members.
    let excluded = [0u8; KEY_BYTES];
    let mut stanzas = Vec::new();
    for plan in plan_stanzas(body, document, sealed_at)? {
        let info = stanza_info(Suite::Hybrid2026, consortium, &document.id, document.version, &plan.recipient);
        let secret = if plan.entitled { key.as_slice() } else { &excluded };
        stanzas.push(hpke_seal(&plan.key, &info, &[], secret)?);
    }

    let ciphertext = encrypt_padded_document(key.as_slice(), consortium, document)?;

    let stanzas = stanzas.iter().map(Vec::as_slice).collect();
    let sealed = SealedDocument { sealed_at, stanzas, ciphertext: &ciphertext }.to_bytes()?;
    Ok(GroupEntry { id: document.id, version: document.version, commitment: document.commitment(), document: sealed })
}

/// Pads and encrypts a document. `key` must encrypt nothing else, because the nonce is zero.
fn encrypt_padded_document(
    key: &[u8],
    consortium: &ConsortiumId,
    document: &GroupDocument,
) -> Result<Vec<u8>, GroupError> {
    let mut ciphertext = document.to_padded()?;
    let aad = Aad::from(document_aad(consortium, &document.id, document.version));
    create_cipher(key)?
        .seal_in_place_append_tag(zero_nonce(), aad, &mut ciphertext)
        .map_err(|_| GroupError::Encrypt)?;
    Ok(ciphertext)
}

/// Opens a document as `recipient` with the key pair that was in force when it was encrypted. `None`: not a member.
///
/// # Errors
/// [`GroupError::NoStanza`] if the roster has no stanza for the recipient; other variants if the document is invalid.
pub fn open_group_document(
    body: &RosterBody,
    consortium: &ConsortiumId,
    entry: &GroupEntry,
    recipient: &StanzaRecipient,
    pair: &EncryptionKeyPair,
) -> Result<Option<GroupDocument>, GroupError> {
    let sealed = SealedDocument::parse(&entry.document)?;
    let stanza = stanza_position(body, recipient).and_then(|at| sealed.stanzas.get(at)).ok_or(GroupError::NoStanza)?;
    let info = stanza_info(Suite::Hybrid2026, consortium, &entry.id, entry.version, recipient);
    let key = hpke_open(pair, &info, &[], stanza)?;
    if key.iter().all(|byte| *byte == 0) {
        return Ok(None);
    }

    let mut plaintext = Zeroizing::new(sealed.ciphertext.to_vec());
    let aad = Aad::from(document_aad(consortium, &entry.id, entry.version));
    let opened = create_cipher(&key)?
        .open_in_place(zero_nonce(), aad, plaintext.as_mut_slice())
        .map_err(|_| GroupError::Open)?;
    Ok(Some(GroupDocument::from_padded(opened, entry)?))
}

fn stanza_position(body: &RosterBody, recipient: &StanzaRecipient) -> Option<usize> {
    let mut in_standing = body.member_hubs();
    match recipient {
        StanzaRecipient::Hub(id) => in_standing.position(|hub| hub.id == *id),
        StanzaRecipient::Officer(role) => {
            let officer = body.officers.iter().position(|officer| officer.role == *role)?;
            Some(in_standing.count() + officer)
        }
    }
}

fn create_cipher(key: &[u8]) -> Result<LessSafeKey, GroupError> {
    Ok(LessSafeKey::new(UnboundKey::new(&AES_256_GCM, key).map_err(|_| GroupError::Open)?))
}

fn zero_nonce() -> Nonce {
    Nonce::assume_unique_for_key([0; 12])
}

/// Why a group document cannot be encrypted or opened.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum GroupError {
    /// The layout, padding, commitment or member list is invalid.
    #[error(transparent)]
    Fault(#[from] GroupDocumentError),
    /// A stanza cannot be encrypted or decrypted.
    #[error("cannot encrypt or decrypt the key of a sharing group document: {0}")]
    Hpke(#[from] HpkeError),
    /// The random generator failed.
    #[error(transparent)]
    Randomness(#[from] RandomnessError),
    #[error("the roster's sharing group document has no encrypted key for this recipient")]
    NoStanza,
    /// Encryption failed inside the library.
    #[error("the group document cannot be encrypted")]
    Encrypt,
    /// Wrong key or changed bytes.
    #[error("cannot decrypt the group document")]
    Open,
}

#[cfg(test)]
#[path = "group_tests.rs"]
mod tests;
