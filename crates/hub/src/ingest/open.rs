//! Finds the key of an envelope according to its addressing, and decrypts it. Decrypting commits nothing to the store.
//!
//! The audiences that this hub is not in are remembered, so that their envelopes do not wait for a key.

use std::collections::BTreeMap;
use std::io::{self, Read, Seek, Write};
use std::sync::Arc;

use cresset_crypto::EncryptionKeyPair;
use cresset_crypto::envelope::{
    AudienceKey, OpenError, OpenedEnvelope, StanzaChoice, open_direct, open_for_audience, open_grant,
};
use cresset_protocol::envelope::{Addressing, EnvelopeHeader, HeaderError, StanzaParams};
use cresset_protocol::ids::{AudienceId, HubId, LeafIndex, LogId, UnixSeconds};
use cresset_protocol::log::kinds::RecordKind;
use cresset_protocol::log::leaf::{Leaf, LeafKind};
use cresset_protocol::log::record::Opening;
use cresset_protocol::membership::snapshot::VerifiedRoster;
use cresset_protocol::object::publish_share::PublishShare;
use cresset_provenance::StoreError;
use cresset_provenance::keys::AudienceKeyInfo;
use cresset_provenance::reception::NewAudienceKey;
use zeroize::Zeroizing;

use super::payload::{DecryptionOutcome, ErasedValues, OpenedView, parse_contact_card, verify_payload_or_defer_patch};
use super::{ArrivalRoute, IngestService, ReceiveError, ReceivedBody, ReceivedEnvelope};
use crate::catalog::ownership::is_complete_copy;
use crate::publish::erasure::{RedactedView, search_view};
use crate::suppression::{SearchOutcome, has_embedded_document, limit_parsing};
use crate::tables::Table;
use crate::withdrawal;

/// Decrypts and verifies an envelope. A fetched body must match its header even if it is not decrypted, because it
/// is kept for other hubs.
pub(super) fn open_envelope(
    ingest: &IngestService,
    keys: &AudienceKeys,
    received: &ReceivedEnvelope,
) -> Result<DecryptionOutcome, ReceiveError> {
    let opened = decrypt_unless_handled_or_deferred(ingest, keys, received);
    // Decrypting a view begins with the same check, so its body is not hashed again.
    let is_checked = matches!(opened, Ok(DecryptionOutcome::View(_)));
    if received.arrival == ArrivalRoute::Fetched && !is_checked {
        let mut digester = received.header.terms().layout().digester();
        io::copy(&mut received.body.reader(ingest)?, &mut digester).map_err(StoreError::of_stream)?;
        received.header.check_digested(digester).map_err(|_| ReceiveError::Body)?;
    }
    opened
}

/// The result for an envelope that was erased, or opened before.
pub(super) fn find_earlier_outcome(
    ingest: &IngestService,
    received: &ReceivedEnvelope,
) -> Result<Option<DecryptionOutcome>, ReceiveError> {
    if is_erased_or_withdrawn(ingest, received)? {
        return Ok(Some(DecryptionOutcome::Erased));
    }

    if let Some(opening) = ingest.store.logs.opening(&received.log, received.index)? {
        let is_dealt_with = match received.log == ingest.log.id {
            true => is_content_stored(ingest, received.index, &received.header, &opening),
            // A repair requeues a leaf whose object or key was lost.
            false => ingest.store.queues.inbox_entry(&received.log, received.index)?.is_none(),
        };
        if is_dealt_with {
            return Ok(Some(DecryptionOutcome::Known));
        }
    }
    Ok(None)
}

/// Decrypts a hub's encrypted message (envelope), unless it was handled before, has to wait, or needs a later
/// software version. The outcome `KeptFirst` tells the caller to store it unopened and come back to it.
fn decrypt_unless_handled_or_deferred(
    ingest: &IngestService,
    keys: &AudienceKeys,
    received: &ReceivedEnvelope,
) -> Result<DecryptionOutcome, ReceiveError> {
    if let Some(opened) = find_earlier_outcome(ingest, received)? {
        return Ok(opened);
    }

    // Store a large envelope first, so that hubs which fetch it from here do not wait for its decryption.
    if received.arrival == ArrivalRoute::Fetched && received.log != ingest.log.id && received.is_large() {
        return Ok(DecryptionOutcome::KeptFirst);
    }

    // It also waits while our operator has blocked its sender, unless it is a key grant or a direct delivery.
    if super::is_deferred_by_sender_block(ingest, received) {
        return Ok(DecryptionOutcome::KeptFirst);
    }

    // A later software version may understand an unknown kind of entry or cipher suite, so neither is an error.
    if !received.leaf.kind.is_known() {
        return Ok(DecryptionOutcome::Unreadable(format!("leaf {}", received.leaf.kind), None));
    }

    // Decrypt it; the sink discards an extra copy of the plaintext that is not needed here. An object is then
    // cleared of personal data that was erased at this hub.
    match decrypt_by_addressing(ingest, keys, received, &mut io::sink()) {
        Ok(DecryptionOutcome::View(opened)) => limit_parsing(|| remove_erased_values(ingest, keys, received, opened)),
        Err(ReceiveError::Open(OpenError::Header(error @ HeaderError::UnknownSuite(_)))) => {
            Ok(DecryptionOutcome::Unreadable(error.to_string(), None))
        }
        opened => opened,
    }
}

/// Removes from a received object the values that were erased here, such as an email address at its owner's
/// request. Other hubs may send them again, and they must not reach the index or the change feed. The result's
/// `erased` field says whether removal worked. An object without such values is returned as it is.
fn remove_erased_values(
    ingest: &IngestService,
    keys: &AudienceKeys,
    received: &ReceivedEnvelope,
    mut opened: Box<OpenedView>,
) -> Result<DecryptionOutcome, ReceiveError> {
    let erased_values = ingest.suppressions.erased_values();
    let formats = &ingest.catalog.formats;

    // Only other hubs' objects need this. Our own are erased by a withdrawal, which a restored hub finds in its
    // log.
    let is_foreign = opened.object.as_ref().is_ok_and(|object| object.record.origin != ingest.me);
    if !is_foreign || erased_values.is_empty() {
        return Ok(DecryptionOutcome::View(opened));
    }

    // Embedded files are often attackers' files, and one of them must not hold up a batch.
    if is_in_batch(ingest, received) && opened.view.units().iter().any(|unit| has_embedded_document(&unit)) {
        return Ok(DecryptionOutcome::HasDocuments);
    }

    match search_view(formats, &opened.view, &erased_values) {
        SearchOutcome::Found => {}
        SearchOutcome::Absent => return Ok(DecryptionOutcome::View(opened)),
        SearchOutcome::Incomplete => {
            opened.erased = ErasedValues::Unknown;
            return Ok(DecryptionOutcome::View(opened));
        }
    }

    // Redacting needs the raw bytes, which were streamed and not kept. Decrypt again, rather than buffer every
    // payload for this rare case.
    drop(opened);
    let mut payload = Vec::new();
    let mut opened = match decrypt_by_addressing(ingest, keys, received, &mut payload)? {
        DecryptionOutcome::View(opened) => opened,
        other => return Ok(other),
    };

    // Store a redacted copy instead. If none can be made, admission decides what happens to the object.
    opened.erased = match (RedactedView::new(formats, &opened.view, &payload, &erased_values), &mut opened.object) {
        (Some(redacted), Ok(object)) => {
            *object = redacted.write_replacement_object(&ingest.catalog, &object.record)?;
            ErasedValues::Removed
        }
        _ => ErasedValues::Inseparable,
    };
    Ok(DecryptionOutcome::View(opened))
}

/// Whether other envelopes wait for this one, although the inbox could open it alone. A direct delivery and an expanded patch
/// are not stored, so the inbox cannot.
fn is_in_batch(ingest: &IngestService, received: &ReceivedEnvelope) -> bool {
    match (received.arrival, &received.body) {
        (ArrivalRoute::Delivered | ArrivalRoute::Notice, _) | (_, ReceivedBody::Expanded(..)) => false,
        (ArrivalRoute::Fetched | ArrivalRoute::Inline, _) => true,
        (ArrivalRoute::Stored, _) => !received.is_opened_alone(ingest),
    }
}

/// Decrypts an envelope according to its addressing. A view's payload is also written to `tee`.
fn decrypt_by_addressing(
    ingest: &IngestService,
    keys: &AudienceKeys,
    received: &ReceivedEnvelope,
    tee: &mut dyn Write,
) -> Result<DecryptionOutcome, ReceiveError> {
    match &received.header.terms().addressing {
        Addressing::Grant { stanzas, audience, .. } => decrypt_grant(ingest, received, stanzas, audience),
        Addressing::Audience { audience } if received.leaf.kind == LeafKind::Publish => {
            decrypt_for_audience(ingest, keys, received, audience, tee)
        }
        Addressing::Audience { .. } => Err(ReceiveError::LeafKind(received.leaf.kind)),
        Addressing::Direct { stanzas } => decrypt_direct(ingest, received, stanzas, tee),
    }
}

/// Decrypts a view with the key that its origin shares with a group of recipients.
fn decrypt_for_audience(
    ingest: &IngestService,
    keys: &AudienceKeys,
    received: &ReceivedEnvelope,
    audience: &AudienceId,
    tee: &mut dyn Write,
) -> Result<DecryptionOutcome, ReceiveError> {
    let Some(key) = keys.get(&received.log, audience)? else {
        if is_outside_audience(ingest, &received.log, audience)? {
            return Ok(DecryptionOutcome::NotForUs);
        }
        return Ok(DecryptionOutcome::AwaitsKey);
    };

    let body = received.body.reader(ingest)?;
    let opened = open_for_audience(&received.header, &received.leaf, body, key)?;
    verify_payload_or_defer_patch(ingest, received, opened, key.object_key(&received.header).ok(), tee)
}

pub(super) fn is_erased_or_withdrawn(ingest: &IngestService, received: &ReceivedEnvelope) -> Result<bool, StoreError> {
    let is_erased = ingest.store.envelopes.is_erased(&received.digest())?;
    // Also check for a withdrawal: after a mass withdrawal, envelopes are not erased until a person confirms it.
    Ok(is_erased || withdrawal::is_withdrawn(&ingest.store, &received.log, received.index)?)
}

/// Whether the content of a leaf in the local log is stored. The opening alone may have come from a backup or survived damage.
pub(crate) fn is_content_stored(
    ingest: &IngestService,
    index: LeafIndex,
    header: &EnvelopeHeader,
    opening: &Opening,
) -> bool {
    let held = match &header.terms().addressing {
        Addressing::Grant { audience, .. } => {
            let key = ingest.store.keys.audience_key(&ingest.log.id, audience);
            key.and_then(|key| Ok(key.is_some() || ingest.store.has_audience_expired(&ingest.log.id, audience)?))
        }
        _ => has_own_object(ingest, index, opening),
    };
    // Treat unreadable content as missing, so that it is stored again.
    held.unwrap_or(false)
}

/// Whether the store has the complete object, or the view at this leaf.
fn has_own_object(ingest: &IngestService, index: LeafIndex, opening: &Opening) -> Result<bool, StoreError> {
    let Ok(share) = PublishShare::from_bytes(&opening.share) else { return Ok(false) };
    for record in ingest.store.catalog.object_records(&share.uuid)? {
        let is_same_version = record.object.log == ingest.log.id && record.object.version == share.version;
        let covers_leaf =
            is_same_version && (record.object.index == index || is_complete_copy(&ingest.catalog, &record)?);
        if covers_leaf && !ingest.store.objects.has_lost_payload(&record)? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Decrypts a key grant, which gives this hub the key of an audience if it is one of the recipients.
fn decrypt_grant(
    ingest: &IngestService,
    received: &ReceivedEnvelope,
    stanzas: &StanzaParams,
    audience: &AudienceId,
) -> Result<DecryptionOutcome, ReceiveError> {
    let roster = find_stanza_roster(ingest, stanzas)?;
    let hubs = active_hub_ids(&roster);
    let Some(pair) = find_own_encryption_key(ingest, &roster, received.leaf.time)? else {
        return Ok(DecryptionOutcome::Outside(*audience));
    };

    match open_grant(&received.header, &received.leaf, received.body.reader(ingest)?, &hubs, &ingest.me, &pair) {
        Ok(granted) => {
            let key = &granted.audience;
            let info = AudienceKeyInfo { serial: key.serial(), granted: received.leaf.time, destroy_after: None };
            let secret = Zeroizing::new(*key.secret_bytes());
            Ok(DecryptionOutcome::Grant(NewAudienceKey { audience: *key.id(), secret, info }, granted.opening))
        }
        Err(OpenError::NotAddressed) => Ok(DecryptionOutcome::Outside(*audience)),
        Err(error) => Err(error.into()),
    }
}

/// Decrypts a view or contact card that is encrypted to each recipient's own key.
fn decrypt_direct(
    ingest: &IngestService,
    received: &ReceivedEnvelope,
    stanzas: &StanzaParams,
    tee: &mut dyn Write,
) -> Result<DecryptionOutcome, ReceiveError> {
    match decrypt_with_own_key(ingest, received, received.body.reader(ingest)?, stanzas)? {
        Some(opened) if is_private_contact_card(&received.leaf, &opened.opening) => parse_contact_card(opened),
        Some(opened) => verify_payload_or_defer_patch(ingest, received, opened, None, tee),
        None => Ok(DecryptionOutcome::NotForUs),
    }
}

/// Decrypts the record of such an envelope, and leaves its payload unread. `None` if it is addressed to other hubs.
pub(super) fn decrypt_with_own_key<R: Read + Seek>(
    ingest: &IngestService,
    received: &ReceivedEnvelope,
    body: R,
    stanzas: &StanzaParams,
) -> Result<Option<OpenedEnvelope<R>>, ReceiveError> {
    let roster = find_stanza_roster(ingest, stanzas)?;
    let Some(pair) = find_own_encryption_key(ingest, &roster, received.leaf.time)? else {
        return Ok(None);
    };
    let hubs = active_hub_ids(&roster);

    // An announced envelope has one stanza per hub, in roster order. The stanzas of a direct delivery must be searched.
    let choice = match received.leaf.kind {
        LeafKind::Private => StanzaChoice::Search,
        _ => StanzaChoice::Roster { hubs: &hubs, me: &ingest.me },
    };

    match open_direct(&received.header, &received.leaf, body, choice, &pair) {
        Ok(opened) => Ok(Some(opened)),
        Err(OpenError::NotAddressed) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

/// A contact card is accepted only with a PRIVATE leaf, because any other leaf would announce and relay it.
fn is_private_contact_card(leaf: &Leaf, opening: &Opening) -> bool {
    leaf.kind == LeafKind::Private && RecordKind::of_share(&opening.share) == Some(RecordKind::Contacts)
}

/// The keys that a batch needs, each unwrapped once.
pub(super) struct AudienceKeys(BTreeMap<(LogId, AudienceId), Result<Option<AudienceKey>, ReceiveError>>);

impl AudienceKeys {
    pub(super) fn load(ingest: &IngestService, batch: &[ReceivedEnvelope]) -> Self {
        let mut keys = BTreeMap::new();
        for received in batch {
            if let Addressing::Audience { audience } = received.header.terms().addressing {
                let name = (received.log, audience);
                keys.entry(name).or_insert_with(|| load_audience_key(ingest, &received.log, &audience));
            }
        }
        Self(keys)
    }

    /// The key of an audience, or `None` if this hub does not have it.
    pub(super) fn get(&self, log: &LogId, audience: &AudienceId) -> Result<Option<&AudienceKey>, ReceiveError> {
        match self.0.get(&(*log, *audience)) {
            Some(Ok(key)) => Ok(key.as_ref()),
            Some(Err(_)) => Err(ReceiveError::AudienceKey),
            None => Ok(None),
        }
    }
}

fn load_audience_key(
    ingest: &IngestService,
    log: &LogId,
    audience: &AudienceId,
) -> Result<Option<AudienceKey>, ReceiveError> {
    let Some((secret, info)) = ingest.store.keys.audience_key(log, audience)? else { return Ok(None) };
    let key = AudienceKey::from_secret_bytes(secret.as_slice(), &ingest.log.consortium, log, info.serial);
    Ok(Some(key.map_err(|_| ReceiveError::AudienceKey)?))
}

/// Records that this hub is outside an audience, so that its envelopes do not wait for a key.
pub(super) fn record_exclusion_from_audience(
    ingest: &IngestService,
    log: &LogId,
    audience: &AudienceId,
) -> Result<(), StoreError> {
    Table::AudienceExclusions.open(&ingest.store).set(format!("{log}/{audience}"), &[1])
}

pub(crate) fn is_outside_audience(
    ingest: &IngestService,
    log: &LogId,
    audience: &AudienceId,
) -> Result<bool, StoreError> {
    Table::AudienceExclusions.open(&ingest.store).contains(format!("{log}/{audience}"))
}

fn find_stanza_roster(ingest: &IngestService, stanzas: &StanzaParams) -> Result<Arc<VerifiedRoster>, ReceiveError> {
    let roster = ingest.membership.roster_by_digest(&stanzas.roster_digest);
    roster.filter(|roster| roster.version() == stanzas.roster_version).ok_or(ReceiveError::UnknownRoster)
}

fn active_hub_ids(roster: &VerifiedRoster) -> Vec<HubId> {
    let mut ids: Vec<HubId> = roster.active_hubs().map(|hub| hub.id).collect();
    ids.sort();
    ids
}

/// This hub's encryption key at the given time, or `None` if the roster lists none.
fn find_own_encryption_key(
    ingest: &IngestService,
    roster: &VerifiedRoster,
    at: UnixSeconds,
) -> Result<Option<Arc<EncryptionKeyPair>>, ReceiveError> {
    let Some(entry) = roster.encryption_key_at(&ingest.me, at) else { return Ok(None) };
    ingest.membership.encryption_key(entry.period).map(Some).ok_or(ReceiveError::KeyNotHeld(entry.period))
}
