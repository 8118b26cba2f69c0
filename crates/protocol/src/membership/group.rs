//! Sharing group documents: commitment, padding and encrypted layout. Encryption is in `cresset-crypto`.
//!
//! Layout: encryption time (8 bytes), stanza count (2), stanzas of [`STANZA_BYTES`] each, ciphertext of [`PLAINTEXT_BYTES`] + 16.
//! There is one stanza per member hub (by hub id), then per officer (by role). Those of group members and officers contain the
//! document key, all others 32 zero bytes. All documents of a roster have the same length, which hides the membership.

use thiserror::Error;

use super::roster::{CustodyRequirement, GroupDocument, GroupEntry, HubEntry, PqCustody, RosterBody};
use super::syntax::is_name;
use crate::codec::{self, CodecError};
use crate::diagnostic::ensure;
use crate::domain;
use crate::ids::{ConsortiumId, GroupId, HubId, UnixSeconds};
use crate::limits::{GROUP_DOCUMENT_BYTES_MAX, GROUP_MEMBERS_MAX};
use crate::signing::EncryptionPublicKey;
use crate::suite::Suite;

/// HPKE encapsulation 1665, encrypted key 32, tag 16.
pub const STANZA_BYTES: usize = 1_713;
/// Padded plaintext: length 4, dCBOR of the document, zeros. Room for [`GROUP_MEMBERS_MAX`] members.
pub const PLAINTEXT_BYTES: usize = 5 << 10;
/// Authentication tag of AES-256-GCM.
pub const TAG_BYTES: usize = 16;

const HEAD_BYTES: usize = 8 + 2;
const LENGTH_BYTES: usize = 4;

/// Length of an encrypted group document with the given number of stanzas.
pub const fn document_len(stanzas: usize) -> usize {
    HEAD_BYTES + stanzas * STANZA_BYTES + PLAINTEXT_BYTES + TAG_BYTES
}

/// Who a stanza is encrypted to.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum StanzaRecipient {
    /// An active or suspended hub.
    Hub(HubId),
    /// An officer by role.
    Officer(String),
}

/// The inputs for one stanza (a recipient's encrypted copy of the document key).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StanzaPlan {
    pub recipient: StanzaRecipient,
    /// Encryption key in force at the time of encryption.
    pub key: EncryptionPublicKey,
    /// Whether the recipient gets the document key, as group members and officers do.
    pub entitled: bool,
}

/// Lists, in order, for whom to encrypt the key of a sharing group's document, and with which public key.
///
/// The document names the group's members and is confidential, but travels in the roster (`body`), which every hub
/// reads. Each hub and officer gets one encrypted slot, a stanza. Only the `entitled` ones find the real key in it.
///
/// # Errors
/// [`GroupDocumentError::NoKey`] if a hub has no active encryption key at `at`; [`GroupDocumentError::UnknownMember`] if a member is not in the
/// consortium; [`GroupDocumentError::RefusedMember`] if a member does not meet the key custody requirement.
pub fn plan_stanzas(
    body: &RosterBody,
    document: &GroupDocument,
    at: UnixSeconds,
) -> Result<Vec<StanzaPlan>, GroupDocumentError> {
    // Every member of the group must be a current hub that meets the group's requirements.
    let current_hubs: Vec<&HubEntry> = body.member_hubs().collect();
    for member in &document.members {
        if !current_hubs.iter().any(|hub| hub.id == *member) {
            return Err(GroupDocumentError::UnknownMember(*member));
        }
    }
    document.check_members(body)?;

    // Hubs outside the group get a stanza too, which will hold zeros, so that nobody can tell them from members.
    let mut plan = Vec::new();
    for hub in current_hubs {
        let key = hub.encryption_key_at(at).ok_or(GroupDocumentError::NoKey(hub.id))?;
        let entitled = document.members.contains(&hub.id);
        plan.push(StanzaPlan { recipient: StanzaRecipient::Hub(hub.id), key: key.key.clone(), entitled });
    }

    // Officers, who sign the roster, may read the document of every group.
    for officer in &body.officers {
        let recipient = StanzaRecipient::Officer(officer.role.clone());
        plan.push(StanzaPlan { recipient, key: officer.encryption.clone(), entitled: true });
    }

    Ok(plan)
}

/// HPKE info of one stanza: label, suite (2 bytes), consortium id, group id, group version (8), recipient (kind byte 0 and
/// hub id, or kind byte 1 and role).
pub fn stanza_info(
    suite: Suite,
    consortium: &ConsortiumId,
    group: &GroupId,
    version: u64,
    recipient: &StanzaRecipient,
) -> Vec<u8> {
    let (kind, name): (u8, &[u8]) = match recipient {
        StanzaRecipient::Hub(id) => (0, id.as_bytes()),
        StanzaRecipient::Officer(role) => (1, role.as_bytes()),
    };
    domain::GROUP_STANZA.message(&[
        &suite.code().to_be_bytes(),
        consortium.as_bytes(),
        group.as_bytes(),
        &version.to_be_bytes(),
        &[kind],
        name,
    ])
}

/// Associated data of the document's ciphertext: label, consortium id, group id, group version (8).
pub fn document_aad(consortium: &ConsortiumId, group: &GroupId, version: u64) -> Vec<u8> {
    domain::GROUP.message(&[consortium.as_bytes(), group.as_bytes(), &version.to_be_bytes()])
}

impl GroupDocument {
    /// Whether the hub fails the group's requirement to keep post-quantum keys on a token. If so, it is excluded even if listed.
    pub fn refuses(&self, hub: &HubEntry) -> bool {
        self.demand == Some(CustodyRequirement::OnToken) && hub.pq == PqCustody::Software
    }

    pub fn has_member(&self, hub: &HubEntry) -> bool {
        self.members.contains(&hub.id) && !self.refuses(hub)
    }

    /// Checks that all listed members meet the key custody requirement.
    ///
    /// # Errors
    /// [`GroupDocumentError::RefusedMember`] with the first one.
    pub fn check_members(&self, body: &RosterBody) -> Result<(), GroupDocumentError> {
        match body.hubs.iter().find(|hub| self.members.contains(&hub.id) && self.refuses(hub)) {
            Some(hub) => Err(GroupDocumentError::RefusedMember(hub.domain.clone())),
            None => Ok(()),
        }
    }

    /// Commitment in the roster: digest of the canonical document, whose salt hides it.
    pub fn commitment(&self) -> [u8; 32] {
        domain::GROUP.digest(&[&codec::encode(self)])
    }

    /// The padded plaintext.
    ///
    /// # Errors
    /// [`GroupDocumentError::Content`] for a bad name or too many members.
    pub fn to_padded(&self) -> Result<Vec<u8>, GroupDocumentError> {
        ensure(is_name(&self.name) && self.members.len() <= GROUP_MEMBERS_MAX, GroupDocumentError::Content)?;
        let bytes = codec::encode(self);
        let len = u32::try_from(bytes.len()).map_err(|_| GroupDocumentError::Content)?;
        let mut padded = len.to_be_bytes().to_vec();
        padded.extend_from_slice(&bytes);
        ensure(padded.len() <= PLAINTEXT_BYTES, GroupDocumentError::Content)?;
        padded.resize(PLAINTEXT_BYTES, 0);
        Ok(padded)
    }

    /// Parses a decrypted document and checks it against its roster entry.
    ///
    /// # Errors
    /// Invalid padding or encoding, or a mismatch with the entry's commitment, id or version.
    pub fn from_padded(padded: &[u8], entry: &GroupEntry) -> Result<Self, GroupDocumentError> {
        let (len, rest) = padded.split_first_chunk::<LENGTH_BYTES>().ok_or(GroupDocumentError::Padding)?;
        let len = usize::try_from(u32::from_be_bytes(*len)).map_err(|_| GroupDocumentError::Padding)?;
        let (bytes, zeros) = rest.split_at_checked(len).ok_or(GroupDocumentError::Padding)?;
        if padded.len() != PLAINTEXT_BYTES || zeros.iter().any(|byte| *byte != 0) {
            return Err(GroupDocumentError::Padding);
        }

        let document: Self = codec::decode(bytes, PLAINTEXT_BYTES)?;
        if document.commitment() != entry.commitment || document.id != entry.id || document.version != entry.version {
            return Err(GroupDocumentError::Commitment);
        }
        if !is_name(&document.name) || document.members.len() > GROUP_MEMBERS_MAX {
            return Err(GroupDocumentError::Content);
        }
        Ok(document)
    }
}

/// The parts of an encrypted group document.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SealedDocument<'a> {
    /// The encryption time, which selects each hub's encryption key.
    pub sealed_at: UnixSeconds,
    /// One per recipient.
    pub stanzas: Vec<&'a [u8]>,
    /// Document and tag.
    pub ciphertext: &'a [u8],
}

impl<'a> SealedDocument<'a> {
    /// Splits an encrypted document into its parts.
    ///
    /// # Errors
    /// [`GroupDocumentError::Layout`] unless every length fits.
    pub fn parse(bytes: &'a [u8]) -> Result<Self, GroupDocumentError> {
        ensure(bytes.len() <= GROUP_DOCUMENT_BYTES_MAX, GroupDocumentError::Layout)?;
        let (sealed_at, rest) = bytes.split_first_chunk::<8>().ok_or(GroupDocumentError::Layout)?;
        let (count, rest) = rest.split_first_chunk::<2>().ok_or(GroupDocumentError::Layout)?;
        let stanzas = usize::from(u16::from_be_bytes(*count));
        let (stanzas, ciphertext) = rest.split_at_checked(stanzas * STANZA_BYTES).ok_or(GroupDocumentError::Layout)?;
        ensure(ciphertext.len() == PLAINTEXT_BYTES + TAG_BYTES, GroupDocumentError::Layout)?;
        let sealed_at = UnixSeconds(u64::from_be_bytes(*sealed_at));
        let stanzas = stanzas.as_chunks::<STANZA_BYTES>().0.iter().map(|stanza| &stanza[..]).collect();
        Ok(Self { sealed_at, stanzas, ciphertext })
    }

    /// Serialises the document.
    ///
    /// # Errors
    /// [`GroupDocumentError::Layout`] if a part has the wrong length.
    pub fn to_bytes(&self) -> Result<Vec<u8>, GroupDocumentError> {
        let count = u16::try_from(self.stanzas.len()).map_err(|_| GroupDocumentError::Layout)?;
        let mut out = self.sealed_at.0.to_be_bytes().to_vec();
        out.extend_from_slice(&count.to_be_bytes());
        self.stanzas.iter().for_each(|stanza| out.extend_from_slice(stanza));
        out.extend_from_slice(self.ciphertext);
        SealedDocument::parse(&out)?;
        Ok(out)
    }
}

/// Why a group document is invalid.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum GroupDocumentError {
    /// Lengths of the encrypted form do not fit.
    #[error("encrypted group document has the wrong layout")]
    Layout,
    /// Padding or length of the plaintext.
    #[error("group document is badly padded")]
    Padding,
    /// The plaintext is not canonical.
    #[error("group document: {0}")]
    Codec(#[from] CodecError),
    /// It is not what the roster commits to.
    #[error("group document does not match the roster's commitment, id or version")]
    Commitment,
    #[error("group name or member list is outside its limits")]
    Content,
    #[error("member {0} is not a hub in good standing")]
    UnknownMember(HubId),
    /// A member whose post-quantum keys live in software, where the group demands a token.
    #[error("`{0}` keeps its post-quantum keys in software, which the sharing group refuses")]
    RefusedMember(String),
    /// A hub without an encryption key in force.
    #[error("hub {0} has no encryption key in force")]
    NoKey(HubId),
}
