//! Making envelopes.

use std::io::{self, Write};
use std::mem;

use cresset_protocol::codec;
use cresset_protocol::domain;
use cresset_protocol::envelope::{
    Addressing, EnvelopeHeader, HeaderTerms, KeyGrantShare, Relay, STANZA_KEY_BYTES, Stanza, StanzaTerms,
    direct_context, grant_context,
};
use cresset_protocol::ids::{ConsortiumId, HubId, KeyPeriod, LogId, RosterDigest, RosterVersion};
use cresset_protocol::limits::STANZAS_MAX;
use cresset_protocol::log::record::Opening;
use cresset_protocol::signing::EncryptionPublicKey;
use cresset_protocol::suite::Suite;

use super::cipher::SegmentCipher;
use super::error::EncryptError;
use super::keys::{AudienceKey, ObjectKey};
use super::payload::{Payload, Plaintext};
use crate::kem::encrypt_stanza;
use crate::random::random_secret;

/// What is to be encrypted, and where its leaf will stand.
#[derive(Clone, Copy)]
pub struct Draft<'a> {
    /// Consortium.
    pub consortium: &'a ConsortiumId,
    /// The origin's log.
    pub log: &'a LogId,
    /// Who may pass the envelope on.
    pub relay: Relay,
    /// Opening of the leaf: share, blinding and inner MAC travel inside.
    pub opening: &'a Opening,
    /// The view; empty for a grant.
    pub payload: &'a dyn Payload,
}

/// A hub of the roster, and whether it gets the key or zeros.
#[derive(Clone, Copy, Debug)]
pub struct Recipient<'a> {
    /// The hub.
    pub hub: HubId,
    /// Its encryption key of the period.
    pub key: &'a EncryptionPublicKey,
    /// Whether it is in the audience. A suspended hub is not.
    pub member: bool,
}

/// The roster and period that stanzas are made against.
#[derive(Clone, Copy, Debug)]
pub struct RosterTerms {
    /// Roster version.
    pub version: RosterVersion,
    /// Roster digest.
    pub digest: RosterDigest,
    /// Period of the hubs' encryption keys.
    pub period: KeyPeriod,
}

/// To whom a direct envelope goes.
#[derive(Clone, Copy, Debug)]
pub enum DirectRecipients<'a> {
    /// Every active hub of the roster in ascending id, only members getting the key: hides who and how many.
    Padded(&'a [Recipient<'a>]),
    /// Exactly these keys: TLP:RED, which only they receive, and backups.
    Named(&'a [EncryptionPublicKey]),
}

/// Encrypts a view under an audience key and writes the body.
///
/// # Errors
/// [`EncryptError`]; what was written until then is to be thrown away.
pub fn encrypt_for_audience(
    draft: &Draft<'_>,
    audience: &AudienceKey,
    body: &mut dyn Write,
) -> Result<EnvelopeHeader, EncryptError> {
    let addressing = Addressing::Audience { audience: *audience.id() };
    encrypt(draft, addressing, audience.secret_bytes(), &*random_secret::<32>()?, body, |_| Ok(Vec::new()))
}

/// Encrypts an audience key to its members, and the share of the grant under it, and writes the body.
///
/// `draft.opening.share` is the encoded [`KeyGrantShare`]; `recipients` holds every active hub in ascending id.
///
/// # Errors
/// [`EncryptError`]; what was written until then is to be thrown away.
pub fn encrypt_grant(
    draft: &Draft<'_>,
    roster: &RosterTerms,
    recipients: &[Recipient<'_>],
    audience: &AudienceKey,
    body: &mut dyn Write,
) -> Result<EnvelopeHeader, EncryptError> {
    let stanzas = stanza_terms(roster, recipients.len())?;
    check_order(recipients)?;
    let serial = audience.serial();
    let addressing = Addressing::Grant { audience: *audience.id(), serial, stanzas };
    let share: KeyGrantShare = codec::decode(&draft.opening.share, KeyGrantShare::BYTES_MAX)?;
    let members = recipients.iter().filter(|recipient| recipient.member).map(|recipient| recipient.hub);
    if draft.payload.payload_bytes() != 0 {
        return Err(EncryptError::GrantPayload);
    }
    if !grant_share_fits(&share, &addressing, Suite::Hybrid2026.code()) || !share.members.iter().copied().eq(members) {
        return Err(EncryptError::GrantShare);
    }
    encrypt(draft, addressing, audience.secret_bytes(), &*random_secret::<32>()?, body, |terms| {
        let context = |recipient: &Recipient<'_>| grant_context(terms, &stanzas, serial, &recipient.hub);
        padded_stanzas(recipients, audience.secret_bytes(), context)
    })
}

/// Encrypts a view under a key of its own to the recipients and writes the body.
///
/// # Errors
/// [`EncryptError`]; what was written until then is to be thrown away.
pub fn encrypt_direct(
    draft: &Draft<'_>,
    roster: &RosterTerms,
    recipients: DirectRecipients<'_>,
    body: &mut dyn Write,
) -> Result<EnvelopeHeader, EncryptError> {
    let count = match recipients {
        DirectRecipients::Padded(hubs) => hubs.len(),
        DirectRecipients::Named(keys) => keys.len(),
    };
    let stanzas = stanza_terms(roster, count)?;
    let key = random_secret::<STANZA_KEY_BYTES>()?;
    encrypt(draft, Addressing::Direct { stanzas }, &key, &*random_secret::<32>()?, body, |terms| match recipients {
        DirectRecipients::Padded(hubs) => {
            check_order(hubs)?;
            padded_stanzas(hubs, &key, |recipient| direct_context(terms, &stanzas, recipient.key))
        }
        DirectRecipients::Named(keys) => {
            let stanza = |recipient| Ok(encrypt_stanza(recipient, &direct_context(terms, &stanzas, recipient), &key)?);
            keys.iter().map(stanza).collect()
        }
    })
}

/// The order of computation: nothing earlier refers to anything later.
pub(super) fn encrypt(
    draft: &Draft<'_>,
    addressing: Addressing,
    key: &[u8; 32],
    random: &[u8; 32],
    body: &mut dyn Write,
    make_stanzas: impl FnOnce(&HeaderTerms) -> Result<Vec<Stanza>, EncryptError>,
) -> Result<EnvelopeHeader, EncryptError> {
    let mut plaintext = Plaintext::new(draft.opening, draft.payload)?;
    let content = plaintext.write(&mut |_| Ok(()))?;
    let terms = HeaderTerms {
        consortium: *draft.consortium,
        log: *draft.log,
        suite: Suite::Hybrid2026.code(),
        relay: draft.relay,
        addressing,
        // Fresh randomness, the key and the content together: even a generator that repeats itself (a virtual machine
        // restored from a snapshot) gives two contents two salts, and so two keys.
        salt: domain::SALT.digest(&[random, key, content.as_ref()]),
        padded_bytes: plaintext.padded_bytes(),
    };
    let prefix = terms.prefix();
    let keys = ObjectKey::derive(key, &terms.salt, &prefix)?.envelope_keys()?;
    let layout = terms.layout();
    let mut cipher = SegmentCipher::new(&keys.key, prefix, layout.segments()).ok_or(EncryptError::Cipher)?;
    let mut digester = layout.digester();
    // Digested once it is written, so that a body with a gap gets no header.
    let mut write = |piece: &[u8]| body.write_all(piece).map(|()| digester.update(piece));
    for stanza in make_stanzas(&terms)? {
        write(stanza.as_bytes())?;
    }
    let mut write_segment = |segment: &mut [u8]| {
        cipher.encrypt(segment).ok_or_else(|| io::Error::other(EncryptError::Cipher))?;
        write(segment)
    };
    // A plaintext of one segment is still there.
    if layout.segments() > 1 && plaintext.write(&mut write_segment)?.as_ref() != content.as_ref() {
        return Err(EncryptError::Payload);
    }
    let mut last = plaintext.into_last_segment();
    write_segment(&mut last)?;
    // Only ciphertext is left in it, which need not be wiped: that takes long for a small envelope.
    drop(mem::take(&mut *last));
    let root = digester.finish()?.root();
    Ok(terms.complete(keys.commitment, root)?)
}

fn padded_stanzas(
    recipients: &[Recipient<'_>],
    key: &[u8; STANZA_KEY_BYTES],
    context: impl Fn(&Recipient<'_>) -> Vec<u8>,
) -> Result<Vec<Stanza>, EncryptError> {
    let outside = [0; STANZA_KEY_BYTES];
    let stanza = |recipient: &Recipient<'_>| {
        let secret = if recipient.member { key } else { &outside };
        Ok(encrypt_stanza(recipient.key, &context(recipient), secret)?)
    };
    recipients.iter().map(stanza).collect()
}

fn check_order(recipients: &[Recipient<'_>]) -> Result<(), EncryptError> {
    if recipients.is_sorted_by(|a, b| a.hub < b.hub) { Ok(()) } else { Err(EncryptError::Order) }
}

fn stanza_terms(roster: &RosterTerms, count: usize) -> Result<StanzaTerms, EncryptError> {
    match u16::try_from(count) {
        Ok(count) if count > 0 && usize::from(count) <= STANZAS_MAX => Ok(StanzaTerms {
            roster_version: roster.version,
            roster_digest: roster.digest,
            period: roster.period,
            count,
        }),
        _ => Err(EncryptError::Recipients(count)),
    }
}

/// Whether a grant's share says what its header says.
pub(super) fn grant_share_fits(share: &KeyGrantShare, addressing: &Addressing, suite: u16) -> bool {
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
