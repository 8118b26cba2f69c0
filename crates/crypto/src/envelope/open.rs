//! Decrypting envelopes. All checks that need no key run first.
//!
//! An opened envelope's payload is decrypted while it is read, with one segment in memory.
//!
//! Complaints: a recipient reveals the key of one envelope, so that anyone can check whether the origin built it correctly.

use std::fmt;
use std::io::{self, BufRead, Read, Seek, SeekFrom};
use std::ops::Range;

use cresset_protocol::codec;
use cresset_protocol::envelope::{
    Addressing, BodyDigester, BodyLayout, ContentError, EnvelopeHeader, KeyGrantShare, LayoutError, SEGMENT_TAG_BYTES,
    STANZA_BYTES, SegmentDigests, Stanza, StanzaParams, direct_context, grant_context, parse_front, stanza_position,
};
use cresset_protocol::ids::HubId;
use cresset_protocol::log::leaf::{Leaf, LeafKind};
use cresset_protocol::log::record::Opening;
use zeroize::Zeroizing;

use super::encrypt::grant_share_matches_header;
use super::error::OpenError;
use super::keys::{AudienceKey, ObjectKey, SegmentCipher};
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
struct CheckedEnvelope<'a, R> {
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
    fn read_and_check(header: &'a EnvelopeHeader, leaf: &'a Leaf, mut body: R) -> Result<Self, OpenError> {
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
    fn open(self, key: &ObjectKey) -> Result<OpenedEnvelope<R>, OpenError> {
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

impl<R> fmt::Debug for OpenedEnvelope<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OpenedEnvelope").field("payload", &self.payload).finish_non_exhaustive()
    }
}

/// Reads a payload.
///
/// Each segment is authenticated before any of it is returned, and the last one is returned only after the padding is checked. A
/// caller that has read [`PayloadReader::len`] bytes therefore has the complete, authentic payload. Errors are permanent and wrap
/// an [`OpenError`]; after one, discard everything read so far.
pub struct PayloadReader<R> {
    later: LaterSegments<R>,
    segment: Zeroizing<Vec<u8>>,
    /// The unread payload bytes within `segment`.
    unread: Range<usize>,
    /// Payload bytes in later segments. Stays above zero after an error.
    missing: u64,
    state: Result<(), OpenError>,
}

pub(super) struct LaterSegments<R> {
    /// Positioned at the start of the next piece.
    pub(super) body: R,
    layout: BodyLayout,
    digests: SegmentDigests,
    piece: u32,
    pub(super) cipher: SegmentCipher,
}

impl<R: Read> PayloadReader<R> {
    /// `segment` is the decrypted first segment, and `payload` the range of the payload within the plaintext.
    pub(super) fn new(
        later: LaterSegments<R>,
        segment: Zeroizing<Vec<u8>>,
        payload: Range<u64>,
    ) -> Result<Self, OpenError> {
        let missing = payload.end - payload.start;
        let mut reader = Self { later, segment, unread: 0..0, missing, state: Ok(()) };
        reader.locate_payload_and_check_padding(payload.start as usize)?;
        Ok(reader)
    }

    /// The number of bytes left to read.
    pub fn len(&self) -> u64 {
        self.unread.len() as u64 + self.missing
    }

    /// Whether everything was read.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Reads the rest into memory.
    pub fn into_vec(mut self) -> Result<Zeroizing<Vec<u8>>, OpenError> {
        if self.missing == 0 {
            let len = self.unread.len();
            self.segment.copy_within(self.unread, 0);
            // Wipe the tail, or parts of the record would remain if the caller moves the vector out of `Zeroizing`.
            self.segment.get_mut(len..).unwrap_or_default().fill(0);
            self.segment.truncate(len);
            return Ok(self.segment);
        }
        // Allocated once: growing would leave copies of a secret behind.
        let mut out = Zeroizing::new(vec![0; self.len() as usize]);
        self.read_exact(&mut out)?;
        Ok(out)
    }

    /// Verifies the remaining segments and discards their content.
    fn verify_remaining(mut self) -> Result<(), OpenError> {
        while !self.is_empty() {
            let read = self.fill_buffer()?.len();
            self.consume(read);
        }
        Ok(())
    }

    fn fill_buffer(&mut self) -> Result<&[u8], OpenError> {
        if self.unread.is_empty() && self.missing > 0 && self.state.is_ok() {
            self.state = self.decrypt_next_segment();
        }
        self.state.clone()?;
        Ok(self.segment.get(self.unread.clone()).unwrap_or_default())
    }

    fn decrypt_next_segment(&mut self) -> Result<(), OpenError> {
        if !self.later.read_and_decrypt_next(&mut self.segment)? {
            return Err(ContentError::Length.into());
        }
        self.locate_payload_and_check_padding(0)
    }

    /// Locates the payload in a newly decrypted segment. At the end of the payload, checks all remaining padding.
    fn locate_payload_and_check_padding(&mut self, start: usize) -> Result<(), OpenError> {
        let text = self.segment.get(start..self.segment.len() - SEGMENT_TAG_BYTES).unwrap_or_default();
        let payload_len = text.len().min(usize::try_from(self.missing).unwrap_or(usize::MAX));
        check_padding(text.get(payload_len..))?;

        let missing = self.missing - payload_len as u64;
        if missing == 0 {
            let mut segment = Zeroizing::new(Vec::new());
            while self.later.read_and_decrypt_next(&mut segment)? {
                check_padding(segment.get(..segment.len() - SEGMENT_TAG_BYTES))?;
            }
        }

        self.unread = start..start + payload_len;
        self.missing = missing;
        Ok(())
    }
}

impl<R: Read> LaterSegments<R> {
    /// Reads the next segment into `segment` and decrypts it in place. Returns `false` if none remains.
    fn read_and_decrypt_next(&mut self, segment: &mut Vec<u8>) -> Result<bool, OpenError> {
        let Some(piece) = self.layout.piece(self.piece) else { return Ok(false) };
        segment.resize((piece.end - piece.start) as usize, 0);
        self.body.read_exact(segment)?;
        // Check the digest again, so that a body modified after opening is not blamed on the origin.
        self.digests.check_piece(self.piece, segment)?;
        self.piece += 1;
        self.cipher.decrypt(segment).ok_or(OpenError::Decrypt)?;
        Ok(true)
    }
}

fn check_padding(padding: Option<&[u8]>) -> Result<(), ContentError> {
    let is_right = padding.is_some_and(|padding| padding.iter().all(|byte| *byte == 0));
    if is_right { Ok(()) } else { Err(ContentError::Padding) }
}

impl<R: Read> Read for PayloadReader<R> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let read = self.fill_buf()?.read(out)?;
        self.consume(read);
        Ok(read)
    }
}

/// Exposes the decrypted segment directly, because a `BufReader` would hold another copy of the plaintext.
impl<R: Read> BufRead for PayloadReader<R> {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        self.fill_buffer().map_err(io::Error::other)
    }

    fn consume(&mut self, read: usize) {
        self.unread.start = self.unread.start.saturating_add(read).min(self.unread.end);
    }
}

impl<R> fmt::Debug for PayloadReader<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PayloadReader(..)")
    }
}

/// The result of examining an envelope with a revealed key.
#[derive(Debug)]
pub enum ComplaintFinding<R> {
    /// The revealed key does not match the header's key commitment, so the complaint proves nothing.
    NoEvidence,
    /// The key matches the commitment, but decryption fails.
    Undecryptable,
    /// The plaintext is malformed.
    Malformed,
    /// The record inside is not what the leaf commits to.
    FalseRecord,
    /// The envelope is valid. The caller must still check the view against its object root.
    InOrder(Box<OpenedEnvelope<R>>),
}

/// Examines a complaint about an envelope. Reads the body twice if the envelope is valid.
///
/// # Errors
/// [`OpenError`] if header, leaf and body do not belong together, so that there is nothing to examine.
pub fn examine<R: Read + Seek>(
    header: &EnvelopeHeader,
    leaf: &Leaf,
    mut body: R,
    revealed: &ObjectKey,
) -> Result<ComplaintFinding<R>, OpenError> {
    let start = body.stream_position()?;
    let received = CheckedEnvelope::read_and_check(header, leaf, &mut body)?;

    // Read the whole payload, because the defect may be in the last segment.
    match received.open(revealed).and_then(|opened| opened.payload.verify_remaining()) {
        Ok(()) => {
            // The check consumed the payload, so open the envelope again for the caller.
            body.seek(SeekFrom::Start(start))?;
            let opened = CheckedEnvelope::read_and_check(header, leaf, body)?.open(revealed)?;
            Ok(ComplaintFinding::InOrder(Box::new(opened)))
        }
        Err(OpenError::KeyCommitment) => Ok(ComplaintFinding::NoEvidence),
        Err(OpenError::Decrypt) => Ok(ComplaintFinding::Undecryptable),
        Err(OpenError::Content(_)) => Ok(ComplaintFinding::Malformed),
        Err(OpenError::Commitment) => Ok(ComplaintFinding::FalseRecord),
        Err(other) => Err(other),
    }
}
