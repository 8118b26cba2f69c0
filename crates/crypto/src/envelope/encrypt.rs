//! Encrypting envelopes.

use std::io::{self, Read, Write};
use std::mem;

use aws_lc_rs::digest::{Context, Digest, SHA256};
use cresset_protocol::envelope::{
    Addressing, BodyDigester, EnvelopeHeader, HeaderParams, KeyGrantShare, PlaintextPrefix, RelayScope,
    SEGMENT_TAG_BYTES, STANZA_KEY_BYTES, Stanza, StanzaParams, direct_context, grant_context,
};
use cresset_protocol::ids::{ConsortiumId, HubId, KeyPeriod, LogId, RosterDigest, RosterVersion};
use cresset_protocol::limits::{SEGMENT_BYTES, STANZAS_MAX};
use cresset_protocol::log::record::Opening;
use cresset_protocol::signing::EncryptionPublicKey;
use cresset_protocol::suite::Suite;
use cresset_protocol::{codec, domain};
use zeroize::Zeroizing;

use super::error::EncryptError;
use super::keys::{AudienceKey, ObjectKey, SegmentCipher};
use crate::kem::encrypt_stanza;
use crate::random::random_secret;

/// The content of an envelope to encrypt, and the log that will record it.
#[derive(Clone, Copy)]
pub struct EnvelopeDraft<'a> {
    /// The sender's consortium.
    pub consortium: &'a ConsortiumId,
    /// The origin's log.
    pub log: &'a LogId,
    /// Who may pass the envelope on.
    pub relay: RelayScope,
    /// The log record and the secrets that prove it against its leaf. They are encrypted together with the payload.
    pub opening: &'a Opening,
    /// The filtered object to encrypt. Empty if the envelope only distributes a key.
    pub payload: &'a dyn Payload,
}

/// A hub in the roster. Every hub gets an encrypted key slot (stanza), but those outside the audience find only zeros in it.
#[derive(Clone, Copy, Debug)]
pub struct Recipient<'a> {
    pub hub: HubId,
    /// The hub's public encryption key for the key period in use.
    pub key: &'a EncryptionPublicKey,
    /// Whether the hub may decrypt the envelope. False for a suspended hub.
    pub member: bool,
}

/// The roster version and key period that determine the recipients' public keys.
#[derive(Clone, Copy, Debug)]
pub struct RosterKeyContext {
    pub version: RosterVersion,
    pub digest: RosterDigest,
    /// Period of the hubs' encryption keys.
    pub period: KeyPeriod,
}

/// The recipients of a direct envelope.
#[derive(Clone, Copy, Debug)]
pub enum DirectRecipients<'a> {
    /// Every active hub, in ascending id order. Only audience members get the key; the rest hide the audience and its size.
    Padded(&'a [Recipient<'a>]),
    /// Only these keys. Used for backups, and for TLP:RED, which is delivered only to its recipients.
    Named(&'a [EncryptionPublicKey]),
}

/// Encrypts a per-recipient view of an object under the key that its audience shares, and writes the envelope body.
///
/// # Errors
/// [`EncryptError`]. Discard any partial output.
pub fn encrypt_for_audience(
    draft: &EnvelopeDraft<'_>,
    audience: &AudienceKey,
    body: &mut dyn Write,
) -> Result<EnvelopeHeader, EncryptError> {
    let addressing = Addressing::Audience { audience: *audience.id() };
    encrypt_and_write_envelope(draft, addressing, audience.secret_bytes(), &*random_secret::<32>()?, body, |_| {
        Ok(Vec::new())
    })
}

/// Writes a key grant: an envelope that delivers a new audience key to each member, with its log record encrypted under that key.
///
/// `draft.opening.share` is the encoded [`KeyGrantShare`]; `recipients` holds every active hub in ascending id.
///
/// # Errors
/// [`EncryptError`]. Discard any partial output.
pub fn encrypt_grant(
    draft: &EnvelopeDraft<'_>,
    roster: &RosterKeyContext,
    recipients: &[Recipient<'_>],
    audience: &AudienceKey,
    body: &mut dyn Write,
) -> Result<EnvelopeHeader, EncryptError> {
    let stanzas = build_stanza_params(roster, recipients.len())?;
    ensure_recipients_sorted(recipients)?;

    let serial = audience.serial();
    let addressing = Addressing::Grant { audience: *audience.id(), serial, stanzas };

    check_grant_draft(draft, &addressing, recipients)?;

    encrypt_and_write_envelope(draft, addressing, audience.secret_bytes(), &*random_secret::<32>()?, body, |params| {
        let context = |recipient: &Recipient<'_>| grant_context(params, &stanzas, serial, &recipient.hub);
        encrypt_padded_stanzas(recipients, audience.secret_bytes(), context)
    })
}

/// Refuses a grant that its recipients would refuse: one with a payload, or whose record contradicts its header.
fn check_grant_draft(
    draft: &EnvelopeDraft<'_>,
    addressing: &Addressing,
    recipients: &[Recipient<'_>],
) -> Result<(), EncryptError> {
    let share: KeyGrantShare = codec::decode(&draft.opening.share, KeyGrantShare::BYTES_MAX)?;
    if draft.payload.payload_bytes() != 0 {
        return Err(EncryptError::GrantPayload);
    }

    let members = recipients.iter().filter(|recipient| recipient.member).map(|recipient| recipient.hub);
    if !grant_share_matches_header(&share, addressing, Suite::Hybrid2026.code())
        || !share.members.iter().copied().eq(members)
    {
        return Err(EncryptError::GrantShare);
    }
    Ok(())
}

/// Encrypts a view to the recipients under a fresh single-use key, and writes the body.
///
/// # Errors
/// [`EncryptError`]. Discard any partial output.
pub fn encrypt_direct(
    draft: &EnvelopeDraft<'_>,
    roster: &RosterKeyContext,
    recipients: DirectRecipients<'_>,
    body: &mut dyn Write,
) -> Result<EnvelopeHeader, EncryptError> {
    let count = match recipients {
        DirectRecipients::Padded(hubs) => hubs.len(),
        DirectRecipients::Named(keys) => keys.len(),
    };
    let stanzas = build_stanza_params(roster, count)?;

    let key = random_secret::<STANZA_KEY_BYTES>()?;
    encrypt_and_write_envelope(draft, Addressing::Direct { stanzas }, &key, &*random_secret::<32>()?, body, |params| {
        encrypt_direct_stanzas(recipients, params, &stanzas, &key)
    })
}

/// Encrypts the single-use `key` of a direct envelope to each recipient.
fn encrypt_direct_stanzas(
    recipients: DirectRecipients<'_>,
    params: &HeaderParams,
    stanza_params: &StanzaParams,
    key: &[u8; STANZA_KEY_BYTES],
) -> Result<Vec<Stanza>, EncryptError> {
    match recipients {
        DirectRecipients::Padded(hubs) => {
            ensure_recipients_sorted(hubs)?;
            encrypt_padded_stanzas(hubs, key, |recipient| direct_context(params, stanza_params, recipient.key))
        }
        DirectRecipients::Named(public_keys) => {
            let mut stanzas = Vec::new();
            for public_key in public_keys {
                let context = direct_context(params, stanza_params, public_key);
                stanzas.push(encrypt_stanza(public_key, &context, key)?);
            }
            Ok(stanzas)
        }
    }
}

/// Encrypts a message for other hubs (an envelope), writes the ciphertext to `body`, and returns its header.
///
/// Each envelope has a key of its own, derived from the shared secret `key` and the fresh bytes in `random`. The
/// body starts with the stanzas from `make_stanzas`, each a key encrypted for one recipient. The content of `draft`
/// follows, encrypted in fixed-size segments.
pub(super) fn encrypt_and_write_envelope(
    draft: &EnvelopeDraft<'_>,
    addressing: Addressing,
    key: &[u8; 32],
    random: &[u8; 32],
    body: &mut dyn Write,
    make_stanzas: impl FnOnce(&HeaderParams) -> Result<Vec<Stanza>, EncryptError>,
) -> Result<EnvelopeHeader, EncryptError> {
    // The content is read twice, so that it never has to fit in memory. The first pass only hashes it for the salt.
    let mut plaintext = Plaintext::new(draft.opening, draft.payload)?;
    let content_digest = plaintext.write_and_hash_segments(&mut |_| Ok(()))?;

    // The salt also covers the key and content, so different contents get different keys even if the random generator
    // repeats (as in a virtual machine restored from a snapshot).
    let salt = domain::SALT.digest(&[random, key, content_digest.as_ref()]);
    let params = build_header_params(draft, addressing, salt, plaintext.padded_bytes());

    // Derive this envelope's own key, bound to the header fields that are known so far (the prefix).
    let prefix = params.prefix();
    let keys = ObjectKey::derive(key, &params.salt, &prefix)?.derive_envelope_keys()?;
    let layout = params.layout();
    let cipher = SegmentCipher::new(&keys.key, prefix, layout.segments()).ok_or(EncryptError::Cipher)?;

    let mut writer = BodyWriter { body, digester: layout.digester(), cipher };
    for stanza in make_stanzas(&params)? {
        writer.write_and_hash(stanza.as_bytes())?;
    }

    // The second pass encrypts the content. A single segment is still in the buffer, and need not be read again.
    if layout.segments() > 1 {
        writer.encrypt_leading_segments(&mut plaintext, content_digest.as_ref())?;
    }
    writer.encrypt_last_segment(plaintext)?;

    // The header commits to the key and to every byte that was written.
    let root = writer.digester.finish()?.root();
    Ok(params.complete(keys.commitment, root)?)
}

fn build_header_params(
    draft: &EnvelopeDraft<'_>,
    addressing: Addressing,
    salt: [u8; 32],
    padded_bytes: u64,
) -> HeaderParams {
    HeaderParams {
        consortium: *draft.consortium,
        log: *draft.log,
        suite: Suite::Hybrid2026.code(),
        relay: draft.relay,
        addressing,
        salt,
        padded_bytes,
    }
}

/// Writes the body of an envelope, and hashes it for the header.
struct BodyWriter<'a> {
    body: &'a mut dyn Write,
    digester: BodyDigester,
    cipher: SegmentCipher,
}

impl BodyWriter<'_> {
    /// Hashes only after a successful write, so that no header is produced for an incomplete body.
    fn write_and_hash(&mut self, piece: &[u8]) -> io::Result<()> {
        self.body.write_all(piece)?;
        self.digester.update(piece);
        Ok(())
    }

    fn encrypt_and_write_segment(&mut self, segment: &mut [u8]) -> io::Result<()> {
        self.cipher.encrypt(segment).ok_or_else(|| io::Error::other(EncryptError::Cipher))?;
        self.write_and_hash(segment)
    }

    /// Encrypts and writes all segments but the last. Fails if the content no longer has `expected_digest`.
    fn encrypt_leading_segments(
        &mut self,
        plaintext: &mut Plaintext<'_>,
        expected_digest: &[u8],
    ) -> Result<(), EncryptError> {
        let digest = plaintext.write_and_hash_segments(&mut |segment| self.encrypt_and_write_segment(segment))?;
        if digest.as_ref() == expected_digest { Ok(()) } else { Err(EncryptError::Payload) }
    }

    /// Encrypts and writes the segment that `plaintext` still buffers.
    fn encrypt_last_segment(&mut self, plaintext: Plaintext<'_>) -> io::Result<()> {
        let mut segment = plaintext.into_last_segment();
        self.encrypt_and_write_segment(&mut segment)?;

        // The buffer now holds only ciphertext. Skip zeroizing, which is a large part of the cost of a small envelope.
        drop(mem::take(&mut *segment));
        Ok(())
    }
}

/// Encrypts `key` to the audience's members and zeros to all other hubs, so that the stanzas hide the audience.
fn encrypt_padded_stanzas(
    recipients: &[Recipient<'_>],
    key: &[u8; STANZA_KEY_BYTES],
    context: impl Fn(&Recipient<'_>) -> Vec<u8>,
) -> Result<Vec<Stanza>, EncryptError> {
    let zeros = [0; STANZA_KEY_BYTES];
    let mut stanzas = Vec::new();
    for recipient in recipients {
        let secret = if recipient.member { key } else { &zeros };
        stanzas.push(encrypt_stanza(recipient.key, &context(recipient), secret)?);
    }
    Ok(stanzas)
}

fn ensure_recipients_sorted(recipients: &[Recipient<'_>]) -> Result<(), EncryptError> {
    if recipients.is_sorted_by(|a, b| a.hub < b.hub) { Ok(()) } else { Err(EncryptError::Order) }
}

fn build_stanza_params(roster: &RosterKeyContext, count: usize) -> Result<StanzaParams, EncryptError> {
    match u16::try_from(count) {
        Ok(count) if count > 0 && usize::from(count) <= STANZAS_MAX => Ok(StanzaParams {
            roster_version: roster.version,
            roster_digest: roster.digest,
            period: roster.period,
            count,
        }),
        _ => Err(EncryptError::Recipients(count)),
    }
}

/// Whether a key grant's encrypted record repeats the suite, audience, serial and roster version of its public header.
pub(super) fn grant_share_matches_header(share: &KeyGrantShare, addressing: &Addressing, suite: u16) -> bool {
    match addressing {
        Addressing::Grant { audience, serial, stanzas } => {
            share.suite == suite
                && share.audience == *audience
                && share.serial == *serial
                && share.roster_version == stanzas.roster_version
        }
        _ => false,
    }
}

/// The content of an envelope. The key depends on the whole content, so a payload larger than a segment is written twice: once to
/// derive the key, and once to encrypt it.
pub trait Payload {
    /// The number of bytes that [`Payload::write_to`] writes.
    fn payload_bytes(&self) -> u64;

    /// Writes the whole payload. Every call must write the same bytes.
    ///
    /// # Errors
    /// Fails if the payload cannot be read or `out` cannot be written.
    fn write_to(&self, out: &mut dyn Write) -> io::Result<()>;
}

impl<T: AsRef<[u8]>> Payload for T {
    fn payload_bytes(&self) -> u64 {
        self.as_ref().len() as u64
    }

    fn write_to(&self, out: &mut dyn Write) -> io::Result<()> {
        out.write_all(self.as_ref())
    }
}

/// A callback that receives each full segment, with space for the tag at its end.
type SegmentCallback<'a> = dyn FnMut(&mut [u8]) -> io::Result<()> + 'a;

struct Plaintext<'a> {
    prefix: PlaintextPrefix,
    payload: &'a dyn Payload,
    payload_bytes: u64,
    /// Allocated once: growing would leave copies of a secret behind.
    segment: Zeroizing<Vec<u8>>,
    filled: usize,
}

impl<'a> Plaintext<'a> {
    fn new(opening: &Opening, payload: &'a dyn Payload) -> Result<Self, EncryptError> {
        let payload_bytes = payload.payload_bytes();
        let front = PlaintextPrefix::new(opening, payload_bytes)?;
        let text_bytes = front.padded_bytes.min(SEGMENT_BYTES.into()) as usize;
        let segment = Zeroizing::new(vec![0; text_bytes + SEGMENT_TAG_BYTES]);
        Ok(Self { prefix: front, payload, payload_bytes, segment, filled: 0 })
    }

    fn padded_bytes(&self) -> u64 {
        self.prefix.padded_bytes
    }

    /// Cuts the plaintext (length prefix, record, payload and zero padding) into segments of a fixed size.
    ///
    /// Each segment goes to `on_segment`, except the last, which stays buffered for [`Self::into_last_segment`].
    /// Returns the digest of the record and payload.
    fn write_and_hash_segments(&mut self, on_segment: &mut SegmentCallback<'_>) -> Result<Digest, EncryptError> {
        let PlaintextPrefix { length, content, padded_bytes } = &self.prefix;

        // The writer collects bytes in a buffer of one segment, so that a large payload need not fit in memory.
        let mut writer = SegmentWriter {
            segment: &mut self.segment,
            filled: 0,
            // The length prefix is not hashed.
            digested: length.len(),
            digest: Context::new(&SHA256),
            remaining_bytes: *padded_bytes,
            on_segment,
        };

        // First the length prefix and the record (`content`), then the payload.
        writer.write_all(length)?;
        writer.write_all(content)?;

        // If the payload writes as many bytes as it declared, exactly the padding remains.
        let padding = writer.remaining_bytes.checked_sub(self.payload_bytes);
        self.payload.write_to(&mut writer)?;
        if Some(writer.remaining_bytes) != padding {
            return Err(EncryptError::Payload);
        }

        // The digest does not cover the padding.
        writer.digest_pending_bytes();
        let digest = writer.digest.clone().finish();

        // Fill up with zeros to hide the exact length, and remember how much of the last segment is in use.
        io::copy(&mut io::repeat(0).take(writer.remaining_bytes), &mut writer)?;
        self.filled = writer.filled;
        Ok(digest)
    }

    /// Returns the last segment, with space for its tag.
    fn into_last_segment(mut self) -> Zeroizing<Vec<u8>> {
        self.segment.truncate(self.filled + SEGMENT_TAG_BYTES);
        self.segment
    }
}

struct SegmentWriter<'a, 't> {
    segment: &'a mut [u8],
    filled: usize,
    /// Bytes of `segment` already hashed. Hashing is batched because payloads arrive in small writes.
    digested: usize,
    digest: Context,
    /// Bytes of plaintext still to be written.
    remaining_bytes: u64,
    on_segment: &'a mut SegmentCallback<'t>,
}

impl SegmentWriter<'_, '_> {
    fn digest_pending_bytes(&mut self) {
        self.digest.update(self.segment.get(self.digested..self.filled).unwrap_or_default());
        self.digested = self.filled;
    }
}

impl Write for SegmentWriter<'_, '_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        // Poison `remaining_bytes` until the write succeeds, so that an error is detected even if the payload ignores it.
        let room = mem::replace(&mut self.remaining_bytes, u64::MAX).checked_sub(bytes.len() as u64);
        let room = room.ok_or_else(|| io::Error::other(EncryptError::Payload))?;

        let text_bytes = self.segment.len() - SEGMENT_TAG_BYTES;
        let mut rest = bytes;
        while !rest.is_empty() {
            if self.filled == text_bytes {
                self.digest_pending_bytes();
                (self.on_segment)(self.segment)?;
                self.filled = 0;
                self.digested = 0;
            }
            let free = self.segment.get_mut(self.filled..text_bytes).unwrap_or_default();
            self.filled += rest.read(free)?;
        }

        self.remaining_bytes = room;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
