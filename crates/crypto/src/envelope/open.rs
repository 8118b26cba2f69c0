//! Decrypting envelopes. All checks that need no key run first.

use std::io::{self, Read, Seek, SeekFrom};

use cresset_protocol::codec;
use cresset_protocol::envelope::{
    Addressing, BodyDigester, EnvelopeHeader, KeyGrantShare, LayoutError, STANZA_BYTES, SegmentDigests, Stanza,
    StanzaParams, direct_context, grant_context, parse_front, stanza_position,
};
use cresset_protocol::ids::HubId;
use cresset_protocol::log::leaf::{Leaf, LeafKind};
use cresset_protocol::log::record::Opening;
use zeroize::Zeroizing;

use super::cipher::SegmentCipher;
use super::encrypt::grant_share_matches_header;
use super::error::OpenError;
use super::keys::{AudienceKey, ObjectKey};
use super::reader::{LaterSegments, PayloadReader};
use crate::kem::{EncryptionKeyPair, open_stanza};

/// The content of an envelope, whose record has been checked against the leaf's commitment.
pub struct OpenedEnvelope<R> {
    /// The commitment opening, which reveals the record that the log leaf commits to.
    pub opening: Opening,
    /// The decrypted content: this audience's view of the object.
    pub payload: PayloadReader<R>,
}

/// A decrypted key grant.
#[derive(Debug)]
pub struct OpenedGrant {
    /// The key, under its recomputed identifier.
    pub audience: AudienceKey,
    /// The origin's description of the audience.
    pub share: KeyGrantShare,
    /// The commitment opening of the KEYGRANT log leaf.
    pub opening: Opening,
}

/// How to find this hub's stanza (its encrypted copy of the key) in a direct envelope.
#[derive(Clone, Copy, Debug)]
pub enum StanzaChoice<'a> {
    /// A padded envelope: one stanza per hub of the roster version that the header names.
    Roster {
        /// Its active hubs in ascending id.
        hubs: &'a [HubId],
        me: &'a HubId,
    },
    /// An envelope to named keys: try each stanza.
    Search,
}

/// Opens an envelope with an audience key. Reads `body` from its current position to its end.
pub fn open_for_audience<R: Read + Seek>(
    header: &EnvelopeHeader,
    leaf: &Leaf,
    body: R,
    audience: &AudienceKey,
) -> Result<OpenedEnvelope<R>, OpenError> {
    let received = CheckedEnvelope::read_and_check(header, leaf, body)?;
    match header.terms().addressing {
        Addressing::Audience { audience: id } if id == *audience.id() => received.open(&audience.object_key(header)?),
        Addressing::Audience { audience: id } => Err(OpenError::OtherAudience(id)),
        _ => Err(OpenError::Kind(header.kind())),
    }
}

/// Decrypts a key grant with the key pair of hub `me`, and returns the key that it delivers.
///
/// Hubs that receive the same content (an audience) share one symmetric key. The sender hands it out in a grant,
/// which has an encrypted slot (a stanza) for every active hub. Only the audience's stanzas yield the key. `hubs`
/// gives the order of the stanzas: the active hubs, in ascending id, of the version of the member list that the
/// header names.
///
/// # Errors
/// [`OpenError::NotAddressed`] for a hub outside the audience; other variants if the grant is invalid.
pub fn open_grant<R: Read + Seek>(
    header: &EnvelopeHeader,
    leaf: &Leaf,
    body: R,
    hubs: &[HubId],
    me: &HubId,
    pair: &EncryptionKeyPair,
) -> Result<OpenedGrant, OpenError> {
    // Both the header and its entry in the sender's log (the leaf) must declare a key grant.
    let envelope = CheckedEnvelope::read_and_check(header, leaf, body)?;
    let params = header.terms();
    let Addressing::Grant { audience: audience_id, serial, stanzas } = params.addressing else {
        return Err(OpenError::Kind(header.kind()));
    };
    if leaf.kind != LeafKind::KeyGrant {
        return Err(OpenError::LeafKind(leaf.kind));
    }

    // Decrypt this hub's copy of the key. The audience id is derived from the key, so comparing it with the header
    // detects an origin that gives different keys to different members.
    let stanza = envelope.find_own_stanza(hubs, me, &stanzas)?;
    let key = decrypt_own_stanza(pair, &grant_context(params, &stanzas, serial, me), &stanza)?;
    let audience = AudienceKey::from_key(key, &params.consortium, &params.log, serial)?;
    if *audience.id() != audience_id {
        return Err(OpenError::GrantedKey);
    }

    // The delivered key must open the grant itself, which has a record but no payload.
    let opened = envelope.open(&audience.object_key(header)?)?;
    if !opened.payload.is_empty() {
        return Err(OpenError::GrantPayload);
    }

    // That record describes the grant, and must agree with the unencrypted header.
    let share = decode_grant_share(&opened.opening, header, me)?;
    Ok(OpenedGrant { audience, share, opening: opened.opening })
}

/// Decodes a grant's decrypted record, which must agree with the public header and list `me` as a member.
fn decode_grant_share(opening: &Opening, header: &EnvelopeHeader, me: &HubId) -> Result<KeyGrantShare, OpenError> {
    let params = header.terms();
    let share: KeyGrantShare =
        codec::decode(&opening.share, KeyGrantShare::BYTES_MAX).map_err(|_| OpenError::GrantShare)?;
    if !grant_share_matches_header(&share, &params.addressing, params.suite) || !share.members.contains(me) {
        return Err(OpenError::GrantShare);
    }
    Ok(share)
}

/// Opens a direct envelope.
///
/// # Errors
/// [`OpenError::NotAddressed`] if no stanza is for this key; other variants if the envelope is invalid.
pub fn open_direct<R: Read + Seek>(
    header: &EnvelopeHeader,
    leaf: &Leaf,
    body: R,
    choice: StanzaChoice<'_>,
    pair: &EncryptionKeyPair,
) -> Result<OpenedEnvelope<R>, OpenError> {
    let received = CheckedEnvelope::read_and_check(header, leaf, body)?;
    let key = received.derive_direct_object_key(choice, pair)?;
    received.open(&key)
}

/// Derives the key of a direct envelope (K_obj), to be revealed in a complaint.
///
/// # Errors
/// The errors of [`open_direct`], except those from decrypting the body.
pub fn direct_object_key<R: Read + Seek>(
    header: &EnvelopeHeader,
    leaf: &Leaf,
    body: R,
    choice: StanzaChoice<'_>,
    pair: &EncryptionKeyPair,
) -> Result<ObjectKey, OpenError> {
    CheckedEnvelope::read_and_check(header, leaf, body)?.derive_direct_object_key(choice, pair)
}

/// An envelope whose suite, binding, length and digests have been checked.
pub(super) struct CheckedEnvelope<'a, R> {
    header: &'a EnvelopeHeader,
    leaf: &'a Leaf,
    stanza_block: Vec<u8>,
    first_segment: Vec<u8>,
    /// Positioned after the first segment.
    body: R,
    digests: SegmentDigests,
}

impl<'a, R: Read + Seek> CheckedEnvelope<'a, R> {
    /// Runs the checks that need no key: `leaf` must bind `header`, and `body` must have the length and digests
    /// that `header` states.
    pub(super) fn read_and_check(header: &'a EnvelopeHeader, leaf: &'a Leaf, mut body: R) -> Result<Self, OpenError> {
        header.suite()?;
        header.check_bound_by(leaf)?;

        let layout = header.terms().layout();
        let start = body.stream_position()?;
        let expected = layout.body_bytes();
        check_length_and_rewind(&mut body, start, expected)?;

        // Hash the whole body, but keep in memory only what is needed to begin decrypting.
        let mut digester = layout.digester();
        let first_range = layout.piece(layout.first_segment()).unwrap_or_default();
        let stanza_block = read_and_digest(&mut body, first_range.start, &mut digester)?;
        let first_segment = read_and_digest(&mut body, first_range.end - first_range.start, &mut digester)?;
        io::copy(&mut body.by_ref().take(expected - first_range.end), &mut digester)?;
        let digests = header.check_digested(digester)?;

        // The later segments are read again when they are decrypted.
        body.seek(SeekFrom::Start(start + first_range.end))?;
        Ok(Self { header, leaf, stanza_block, first_segment, body, digests })
    }

    /// Decrypts the first segment and checks the record against the leaf's commitment.
    pub(super) fn open(self, key: &ObjectKey) -> Result<OpenedEnvelope<R>, OpenError> {
        let keys = key.derive_envelope_keys()?;
        if !keys.matches_commitment(self.header) {
            return Err(OpenError::KeyCommitment);
        }

        let params = self.header.terms();
        let layout = params.layout();
        let mut cipher =
            SegmentCipher::new(&keys.key, self.header.prefix(), layout.segments()).ok_or(OpenError::Decrypt)?;
        let mut segment = Zeroizing::new(self.first_segment);
        let plaintext = cipher.decrypt(&mut segment).ok_or(OpenError::Decrypt)?;
        let (opening, payload) = parse_front(plaintext, params.padded_bytes)?;

        let piece = layout.first_segment() + 1;
        let later = LaterSegments { body: self.body, layout, digests: self.digests, piece, cipher };
        let payload = PayloadReader::new(later, segment, payload)?;

        opening.check(&params.consortium, &params.log, self.leaf).map_err(|_| OpenError::Commitment)?;
        Ok(OpenedEnvelope { opening, payload })
    }

    fn derive_direct_object_key(
        &self,
        choice: StanzaChoice<'_>,
        pair: &EncryptionKeyPair,
    ) -> Result<ObjectKey, OpenError> {
        let params = self.header.terms();
        let Addressing::Direct { stanzas } = params.addressing else {
            return Err(OpenError::Kind(self.header.kind()));
        };

        let context = direct_context(params, &stanzas, pair.public());
        let key = match choice {
            StanzaChoice::Roster { hubs, me } => {
                decrypt_own_stanza(pair, &context, &self.find_own_stanza(hubs, me, &stanzas)?)?
            }
            StanzaChoice::Search => self.decrypt_any_stanza(pair, &context)?,
        };
        Ok(ObjectKey::derive(&key, &params.salt, &self.header.prefix())?)
    }

    fn find_own_stanza(&self, hubs: &[HubId], me: &HubId, params: &StanzaParams) -> Result<Stanza, OpenError> {
        if hubs.len() != usize::from(params.count) {
            return Err(OpenError::StanzaCount { found: params.count, hubs: hubs.len() });
        }
        let position = stanza_position(hubs, me).ok_or(OpenError::NotAddressed)?;
        let stanza = self.stanza_block.as_chunks::<STANZA_BYTES>().0.get(position).ok_or(OpenError::Stanza)?;
        Stanza::try_from(&stanza[..]).map_err(|_| OpenError::Stanza)
    }

    /// Tries to decrypt each stanza (encrypted key) in turn, which costs at most `STANZAS_MAX` decapsulations.
    fn decrypt_any_stanza(&self, pair: &EncryptionKeyPair, context: &[u8]) -> Result<Zeroizing<[u8; 32]>, OpenError> {
        let stanzas = self.stanza_block.as_chunks::<STANZA_BYTES>().0.iter();
        let stanzas = stanzas.filter_map(|bytes| Stanza::try_from(&bytes[..]).ok());
        let mut opened = stanzas.filter_map(|stanza| decrypt_own_stanza(pair, context, &stanza).ok());
        opened.next().ok_or(OpenError::NotAddressed)
    }
}

/// Checks that `body` has exactly `expected` bytes from `start` on, and seeks back to `start`.
fn check_length_and_rewind(body: &mut dyn Seek, start: u64, expected: u64) -> Result<(), OpenError> {
    let len = body.seek(SeekFrom::End(0))?.saturating_sub(start);
    if len != expected {
        return Err(LayoutError::Length { len, expected }.into());
    }
    body.seek(SeekFrom::Start(start))?;
    Ok(())
}

/// Reads the next `len` bytes of `body`, and adds them to `digester`.
fn read_and_digest(body: &mut dyn Read, len: u64, digester: &mut BodyDigester) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; len as usize];
    body.read_exact(&mut bytes)?;
    digester.update(&bytes);
    Ok(bytes)
}

/// Decrypts this hub's stanza. An all-zero key means that the hub is not a recipient, not that the envelope is invalid.
fn decrypt_own_stanza(
    pair: &EncryptionKeyPair,
    context: &[u8],
    stanza: &Stanza,
) -> Result<Zeroizing<[u8; 32]>, OpenError> {
    let key = open_stanza(pair, context, stanza).map_err(|_| OpenError::Stanza)?;
    if key.iter().fold(0, |all, byte| all | byte) == 0 {
        return Err(OpenError::NotAddressed);
    }
    Ok(key)
}

impl<R> std::fmt::Debug for OpenedEnvelope<R> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("OpenedEnvelope").field("payload", &self.payload).finish_non_exhaustive()
    }
}
