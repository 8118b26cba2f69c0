//! Finds the key for an envelope and decrypts it. Reads the store, writes nothing.

use std::collections::BTreeMap;
use std::io::{self, BufRead, Read, Write};
use std::sync::Arc;

use cresset_crypto::EncryptionKeyPair;
use cresset_crypto::envelope::{
    AudienceKey, ObjectKey, OpenError, OpenedEnvelope, StanzaChoice, open_direct, open_for_audience, open_grant,
};
use cresset_protocol::codec;
use cresset_protocol::envelope::{Addressing, EnvelopeHeader, HeaderError, StanzaParams};
use cresset_protocol::ids::{AudienceId, HubId, LeafIndex, LogId, UnixSeconds};
use cresset_protocol::limits::{CONTACTS_BYTES_MAX, SHARE_BYTES_MAX};
use cresset_protocol::log::kinds::RecordKind;
use cresset_protocol::log::leaf::{Leaf, LeafKind};
use cresset_protocol::log::record::Opening;
use cresset_protocol::membership::contacts::{ContactCard, ContactError, ContactsShare};
use cresset_protocol::membership::snapshot::VerifiedRoster;
use cresset_protocol::object::patch::{PATCH_BYTES_MAX, Patch, is_patch};
use cresset_protocol::object::proven::ViewDigest;
use cresset_protocol::object::publish_share::{PublishShare, PublishShareError};
use cresset_protocol::object::view::{ReadError, VerifiedView, ViewError, compressed};
use cresset_provenance::StoreError;
use cresset_provenance::keys::AudienceKeyInfo;
use cresset_provenance::large::NewPayload;
use cresset_provenance::objects::{NewObject, ObjectRecord, ObjectRef, ObjectStatus};
use cresset_provenance::reception::NewAudienceKey;
use zeroize::Zeroizing;

use super::{ArrivalRoute, IngestService, ReceiveError, ReceivedBody, ReceivedEnvelope, WaitingPatch, blocked, checks};
use crate::catalog::ownership::is_complete_copy;
use crate::catalog::stored_view;
use crate::publish::redaction::{RedactedView, has_value};
use crate::withdrawal;

pub(super) enum DecryptionOutcome {
    /// The parts of an object sent to this hub, verified against the logged commitment.
    View(Box<OpenedView>),
    /// A patch, which a background task turns into the whole view.
    Patch(Box<WaitingPatch>, Box<Patch>),
    /// The envelope decrypts, but its content does not match the logged commitment.
    Invalid(String, Opening),
    /// It uses a feature that this software version does not know. The opening is there if it could be decrypted.
    Unreadable(String, Option<Opening>),
    /// The validated contact card of the hub that sent it, with its time of issue.
    Contacts(UnixSeconds, Zeroizing<Vec<u8>>, Opening),
    /// An audience key for this hub.
    Grant(NewAudienceKey, Opening),
    /// A new audience key that is not shared with this hub.
    Outside(AudienceId),
    /// Addressed to other hubs.
    NotForUs,
    /// Encrypted with a shared audience key that has not arrived yet.
    AwaitsKey,
    /// Large: it is stored first, so that hubs which fetch it from here do not wait for the decryption.
    /// An envelope of a blocked hub is stored likewise.
    KeptFirst,
    Known,
    /// It was withdrawn or erased.
    Erased,
}

/// A decrypted and verified view, ready for admission.
pub(super) struct OpenedView {
    pub(super) view: VerifiedView,
    /// Indexed and ready for the store. Admission sets its status and time.
    pub(super) object: Result<NewObject, ReceiveError>,
    pub(super) opening: Opening,
    /// Why the object cannot be rebuilt. Checked here because opening runs in parallel.
    pub(super) format_fault: Option<String>,
    /// A description of the classification mark, if the view has one.
    pub(super) classified: Option<String>,
    pub(super) erased: ErasedValues,
}

/// Whether a view has values that were erased here for a data subject.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ErasedValues {
    Absent,
    /// The erased values were removed from the copy to be stored.
    Removed,
    /// The erased values cannot be removed, so the object must not be stored.
    Inseparable,
}

/// The keys that a batch needs, each unwrapped once.
pub(super) struct AudienceKeys(BTreeMap<(LogId, AudienceId), Result<Option<AudienceKey>, ReceiveError>>);

impl AudienceKeys {
    pub(super) fn of(ingest: &IngestService, batch: &[ReceivedEnvelope]) -> Self {
        let mut keys = BTreeMap::new();
        for received in batch {
            if let Addressing::Audience { audience } = received.header.terms().addressing {
                let name = (received.log, audience);
                keys.entry(name).or_insert_with(|| audience_key(ingest, &received.log, &audience));
            }
        }
        Self(keys)
    }
}

pub(super) fn open(
    ingest: &IngestService,
    keys: &AudienceKeys,
    received: &ReceivedEnvelope,
) -> Result<DecryptionOutcome, ReceiveError> {
    let opened = open_or_skip(ingest, keys, received);
    // Decrypting a view begins with the same check, so its body is not hashed again.
    let is_checked = matches!(opened, Ok(DecryptionOutcome::View(_)));
    if received.arrival == ArrivalRoute::Fetched && !is_checked && !is_whole(ingest, received)? {
        return Err(ReceiveError::Body);
    }
    opened
}

/// The result for an envelope that was erased, or opened before.
pub(super) fn handled(
    ingest: &IngestService,
    received: &ReceivedEnvelope,
) -> Result<Option<DecryptionOutcome>, ReceiveError> {
    if is_erased(ingest, received)? {
        return Ok(Some(DecryptionOutcome::Erased));
    }
    if let Some(opening) = ingest.store.logs.opening(&received.log, received.index)? {
        let is_dealt_with = match received.log == ingest.log.id {
            true => is_held(ingest, received.index, &received.header, &opening),
            // A repair requeues a leaf whose object or key was lost.
            false => ingest.store.queues.inbox_entry(&received.log, received.index)?.is_none(),
        };
        if is_dealt_with {
            return Ok(Some(DecryptionOutcome::Known));
        }
    }
    Ok(None)
}

fn open_or_skip(
    ingest: &IngestService,
    keys: &AudienceKeys,
    received: &ReceivedEnvelope,
) -> Result<DecryptionOutcome, ReceiveError> {
    if let Some(opened) = handled(ingest, received)? {
        return Ok(opened);
    }
    if received.arrival == ArrivalRoute::Fetched && received.log != ingest.log.id && received.is_large() {
        return Ok(DecryptionOutcome::KeptFirst);
    }
    if blocked::must_wait(ingest, received) {
        return Ok(DecryptionOutcome::KeptFirst);
    }
    if !received.leaf.kind.is_known() {
        return Ok(DecryptionOutcome::Unreadable(format!("leaf {}", received.leaf.kind), None));
    }
    match open_addressed(ingest, keys, received, &mut io::sink()) {
        Ok(DecryptionOutcome::View(opened)) => remove_erased_values(ingest, keys, received, opened),
        Err(ReceiveError::Open(OpenError::Header(error @ HeaderError::UnknownSuite(_)))) => {
            Ok(DecryptionOutcome::Unreadable(error.to_string(), None))
        }
        opened => opened,
    }
}

/// Removes values that were erased here. Other hubs may send them again, and they must not reach the index or the change feed.
fn remove_erased_values(
    ingest: &IngestService,
    keys: &AudienceKeys,
    received: &ReceivedEnvelope,
    opened: Box<OpenedView>,
) -> Result<DecryptionOutcome, ReceiveError> {
    let needle = ingest.suppressions.erased_values();
    let formats = &ingest.catalog.formats;
    // This hub's own objects are erased by a withdrawal, which a restored hub finds in its log.
    let is_foreign = opened.object.as_ref().is_ok_and(|object| object.record.origin != ingest.me);
    if !is_foreign || !has_value(formats, &opened.view, &needle) {
        return Ok(DecryptionOutcome::View(opened));
    }
    // Payloads are streamed. Decrypt this one again, rather than buffer every payload for this rare case.
    drop(opened);
    let mut payload = Vec::new();
    let mut opened = match open_addressed(ingest, keys, received, &mut payload)? {
        DecryptionOutcome::View(opened) => opened,
        other => return Ok(other),
    };
    opened.erased = match (RedactedView::new(formats, &opened.view, &payload, &needle), &mut opened.object) {
        (Some(rest), Ok(object)) => {
            *object = rest.to_object(&ingest.catalog, &object.record)?;
            ErasedValues::Removed
        }
        _ => ErasedValues::Inseparable,
    };
    Ok(DecryptionOutcome::View(opened))
}

/// Decrypts an envelope according to its addressing. A view's payload is also written to `tee`.
fn open_addressed(
    ingest: &IngestService,
    keys: &AudienceKeys,
    received: &ReceivedEnvelope,
    tee: &mut dyn Write,
) -> Result<DecryptionOutcome, ReceiveError> {
    match &received.header.terms().addressing {
        Addressing::Grant { stanzas, audience, .. } => grant(ingest, received, stanzas, audience),
        Addressing::Audience { audience } if received.leaf.kind == LeafKind::Publish => {
            match keys.0.get(&(received.log, *audience)) {
                Some(Ok(Some(key))) => {
                    let body = received.body.reader(ingest)?;
                    let opened = open_for_audience(&received.header, &received.leaf, body, key)?;
                    verified(ingest, received, opened, key.object_key(&received.header).ok(), tee)
                }
                Some(Err(_)) => Err(ReceiveError::AudienceKey),
                Some(Ok(None)) | None if is_excluded(ingest, &received.log, audience)? => {
                    Ok(DecryptionOutcome::NotForUs)
                }
                Some(Ok(None)) | None => Ok(DecryptionOutcome::AwaitsKey),
            }
        }
        Addressing::Audience { .. } => Err(ReceiveError::LeafKind(received.leaf.kind)),
        Addressing::Direct { stanzas } => direct(ingest, received, stanzas, tee),
    }
}

pub(super) fn is_erased(ingest: &IngestService, received: &ReceivedEnvelope) -> Result<bool, StoreError> {
    let is_erased = ingest.store.envelopes.is_erased(&received.digest())?;
    // Also check for a withdrawal: after a mass withdrawal, envelopes are not erased until a person confirms it.
    Ok(is_erased || withdrawal::is_withdrawn(&ingest.store, &received.log, received.index)?)
}

/// Whether the content of a leaf in the local log is stored. The opening alone may have come from a backup or survived damage.
pub(crate) fn is_held(ingest: &IngestService, index: LeafIndex, header: &EnvelopeHeader, opening: &Opening) -> bool {
    let held = match &header.terms().addressing {
        Addressing::Grant { audience, .. } => {
            let key = ingest.store.keys.audience_key(&ingest.log.id, audience);
            key.and_then(|key| Ok(key.is_some() || ingest.store.has_audience_expired(&ingest.log.id, audience)?))
        }
        _ => own_object(ingest, index, opening),
    };
    // Treat unreadable content as missing, so that it is stored again.
    held.unwrap_or(false)
}

/// Whether the store has the complete object, or the view at this leaf.
fn own_object(ingest: &IngestService, index: LeafIndex, opening: &Opening) -> Result<bool, StoreError> {
    let Ok(share) = PublishShare::from_bytes(&opening.share) else { return Ok(false) };
    for record in ingest.store.catalog.object_records(&share.uuid)? {
        let of_this_log = record.object.log == ingest.log.id && record.object.version == share.version;
        let is_it = of_this_log && (record.object.index == index || is_complete_copy(&ingest.catalog, &record)?);
        if is_it && !ingest.store.objects.has_lost_payload(&record)? {
            return Ok(true);
        }
    }
    Ok(false)
}

fn is_whole(ingest: &IngestService, received: &ReceivedEnvelope) -> Result<bool, ReceiveError> {
    let mut digester = received.header.terms().layout().digester();
    io::copy(&mut received.body.reader(ingest)?, &mut digester).map_err(StoreError::of_stream)?;
    Ok(received.header.check_digested(digester).is_ok())
}

/// Verifies and spools the payload in one pass. The spooled copy is discarded if the object is refused.
/// With its `key`, the envelope is relayed from that copy instead of being stored too.
fn verified(
    ingest: &IngestService,
    received: &ReceivedEnvelope,
    opened: OpenedEnvelope<impl Read>,
    key: Option<ObjectKey>,
    tee: &mut dyn Write,
) -> Result<DecryptionOutcome, ReceiveError> {
    let OpenedEnvelope { opening, mut payload } = opened;
    let share = match PublishShare::from_bytes(&opening.share) {
        Ok(share) => share,
        Err(PublishShareError::Codec(error)) if error.is_unknown_content() => return Ok(unreadable("record", opening)),
        Err(PublishShareError::Kind(_)) => return Ok(unreadable("record", opening)),
        Err(error) => return Ok(DecryptionOutcome::Invalid(format!("does not verify: {error}"), opening)),
    };
    let name = ObjectRef { uuid: share.uuid, version: share.version, log: received.log, index: received.index };
    let has_patch = received.leaf.kind == LeafKind::Publish && is_patch(payload.fill_buf().map_err(OpenError::from)?);
    let is_compressed = payload.fill_buf().map_err(OpenError::from)?.starts_with(&compressed::PREFIX);
    let (payload_bytes, payload, key): (u64, Box<dyn Read + '_>, _) = match &received.body {
        // The view cannot reproduce the envelope of a patch or of a compressed view, so that stays stored.
        ReceivedBody::Expanded(.., whole) => (whole.len() as u64, Box::new(whole.as_slice()), None),
        _ if has_patch => {
            let waiting = WaitingPatch { object: name, marking: share.marking, failure: None };
            return patch(waiting, OpenedEnvelope { opening, payload });
        }
        _ if is_compressed && payload.len() > *compressed::VIEW_BYTES.end() => {
            return Ok(DecryptionOutcome::Invalid("a compressed view that is too large".to_owned(), opening));
        }
        _ if is_compressed => match compressed::decompress(payload.into_vec()?.as_slice()) {
            Ok(whole) => (whole.len() as u64, Box::new(io::Cursor::new(whole)), None),
            Err(ViewError::Codec(error)) if error.is_unknown_content() => return Ok(unreadable("view", opening)),
            Err(error) => return Ok(DecryptionOutcome::Invalid(format!("does not verify: {error}"), opening)),
        },
        _ => (payload.len(), Box::new(payload), key),
    };
    let mut stored = ingest.store.objects.view_writer(&name)?;
    stored_view::write_front(&opening.share, payload_bytes, &mut stored).map_err(StoreError::of_stream)?;
    let mut copied = CopyingReader { from: payload, to: &mut stored, tee, fault: None };
    let view = ingest.catalog.proven.read_new_digested(&mut copied, &share);
    if let Some(fault) = copied.fault {
        return Err(fault.into());
    }
    Ok(match view {
        Ok((view, digest)) => {
            let format_fault = checks::format_error(&ingest.catalog.formats, &view);
            let classified = checks::classification(&view);
            let payload = stored.finish(view.units(), key.as_ref().map(|key| (key, payload_bytes)))?;
            let object = indexed(ingest, received, &view, payload, digest);
            let opened = OpenedView { view, object, opening, format_fault, classified, erased: ErasedValues::Absent };
            DecryptionOutcome::View(Box::new(opened))
        }
        Err(ReadError::View(ViewError::Codec(error))) if error.is_unknown_content() => unreadable("view", opening),
        Err(ReadError::View(error)) => DecryptionOutcome::Invalid(format!("does not verify: {error}"), opening),
        Err(ReadError::Source(error)) => return Err(OpenError::from(error).into()),
    })
}

fn patch(waiting: WaitingPatch, opened: OpenedEnvelope<impl Read>) -> Result<DecryptionOutcome, ReceiveError> {
    let OpenedEnvelope { opening, payload } = opened;
    if payload.len() > PATCH_BYTES_MAX as u64 {
        return Ok(DecryptionOutcome::Invalid(format!("a patch of more than {PATCH_BYTES_MAX} bytes"), opening));
    }
    Ok(match Patch::from_bytes(payload.into_vec()?.as_slice()) {
        Ok(patch) if patch.base.version < waiting.object.version && patch.base.index < waiting.object.index => {
            DecryptionOutcome::Patch(Box::new(waiting), Box::new(patch))
        }
        Ok(_) => DecryptionOutcome::Invalid("a patch whose base does not precede it".to_owned(), opening),
        Err(error) if error.is_unknown_content() => unreadable("patch", opening),
        Err(error) => DecryptionOutcome::Invalid(format!("invalid patch: {error}"), opening),
    })
}

fn indexed(
    ingest: &IngestService,
    received: &ReceivedEnvelope,
    view: &VerifiedView,
    payload: NewPayload,
    digest: ViewDigest,
) -> Result<NewObject, ReceiveError> {
    let origin = ingest.membership.snapshot().roster.hub_by_log(&received.log).map(|hub| hub.id);
    let share = view.share();
    let record = ObjectRecord {
        object: ObjectRef { uuid: share.uuid, version: share.version, log: received.log, index: received.index },
        origin: origin.ok_or(ReceiveError::UnknownLog(received.log))?,
        standing: ObjectStatus::Held,
        stored: ingest.log.now(),
        object_root: share.object_root,
        header: Some(received.digest()),
        format: share.media_type.clone(),
        title: String::new(),
        marking: codec::encode(&share.marking),
        units: view.units().len() as u64,
        data_key: None,
        observables: Vec::new(),
        retain_until: share.retention,
    };
    Ok(ingest.catalog.new_object(record, view.units(), payload, Some(digest))?)
}

fn unreadable(part: &str, opening: Opening) -> DecryptionOutcome {
    DecryptionOutcome::Unreadable(format!("unknown kind or field in its {part}"), Some(opening))
}

/// Copies what is read, and keeps write errors apart from errors of the payload.
struct CopyingReader<'w, R> {
    from: R,
    to: &'w mut dyn Write,
    tee: &'w mut dyn Write,
    fault: Option<StoreError>,
}

impl<R: Read> Read for CopyingReader<'_, R> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let read = self.from.read(out)?;
        let bytes = out.get(..read).unwrap_or_default();
        if let Err(error) = self.to.write_all(bytes).and_then(|()| self.tee.write_all(bytes)) {
            self.fault = Some(StoreError::of_stream(error));
            return Err(io::ErrorKind::Other.into());
        }
        Ok(read)
    }
}

fn grant(
    ingest: &IngestService,
    received: &ReceivedEnvelope,
    stanzas: &StanzaParams,
    audience: &AudienceId,
) -> Result<DecryptionOutcome, ReceiveError> {
    let roster = roster_of(ingest, stanzas)?;
    let hubs = active_ids(&roster);
    let Some(pair) = own_key(ingest, &roster, received.leaf.time)? else {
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

fn direct(
    ingest: &IngestService,
    received: &ReceivedEnvelope,
    stanzas: &StanzaParams,
    tee: &mut dyn Write,
) -> Result<DecryptionOutcome, ReceiveError> {
    let roster = roster_of(ingest, stanzas)?;
    let Some(pair) = own_key(ingest, &roster, received.leaf.time)? else { return Ok(DecryptionOutcome::NotForUs) };
    let hubs = active_ids(&roster);
    // An announced envelope has one stanza per hub, in roster order. The stanzas of a direct delivery must be searched.
    let choice = match received.leaf.kind {
        LeafKind::Private => StanzaChoice::Search,
        _ => StanzaChoice::Roster { hubs: &hubs, me: &ingest.me },
    };
    match open_direct(&received.header, &received.leaf, received.body.reader(ingest)?, choice, &pair) {
        Ok(opened) if is_contacts(&received.leaf, &opened.opening) => contacts(opened),
        Ok(opened) => verified(ingest, received, opened, None, tee),
        Err(OpenError::NotAddressed) => Ok(DecryptionOutcome::NotForUs),
        Err(error) => Err(error.into()),
    }
}

/// A contact card is accepted only with a PRIVATE leaf, because any other leaf would announce and relay it.
fn is_contacts(leaf: &Leaf, opening: &Opening) -> bool {
    leaf.kind == LeafKind::Private && RecordKind::of_share(&opening.share) == Some(RecordKind::Contacts)
}

/// Parses a contact card. Errors never quote its content.
fn contacts(opened: OpenedEnvelope<impl Read>) -> Result<DecryptionOutcome, ReceiveError> {
    let OpenedEnvelope { opening, payload } = opened;
    if payload.len() > CONTACTS_BYTES_MAX as u64 {
        return Ok(DecryptionOutcome::Invalid(format!("contacts of more than {CONTACTS_BYTES_MAX} bytes"), opening));
    }
    let card = payload.into_vec()?;
    let share = codec::decode::<ContactsShare>(&opening.share, SHARE_BYTES_MAX).map_err(ContactError::from);
    Ok(match share.and_then(|share| ContactCard::from_bytes(&card).map(|_| share.issued)) {
        Ok(issued) => DecryptionOutcome::Contacts(issued, card, opening),
        Err(ContactError::Codec(error)) if error.is_unknown_content() => unreadable("contact card", opening),
        Err(error) => DecryptionOutcome::Invalid(error.to_string(), opening),
    })
}

fn audience_key(
    ingest: &IngestService,
    log: &LogId,
    audience: &AudienceId,
) -> Result<Option<AudienceKey>, ReceiveError> {
    let Some((secret, info)) = ingest.store.keys.audience_key(log, audience)? else { return Ok(None) };
    let key = AudienceKey::from_secret_bytes(secret.as_slice(), &ingest.log.consortium, log, info.serial);
    Ok(Some(key.map_err(|_| ReceiveError::AudienceKey)?))
}

/// Records that this hub is outside an audience, so that its envelopes do not wait for a key.
pub(super) fn exclude(ingest: &IngestService, log: &LogId, audience: &AudienceId) -> Result<(), StoreError> {
    ingest.store.cursors.set_cursor(&exclusion(log, audience), &[1])
}

pub(super) fn is_excluded(ingest: &IngestService, log: &LogId, audience: &AudienceId) -> Result<bool, StoreError> {
    Ok(ingest.store.cursors.cursor(&exclusion(log, audience))?.is_some())
}

fn exclusion(log: &LogId, audience: &AudienceId) -> String {
    format!("outside/{log}/{audience}")
}

fn roster_of(ingest: &IngestService, stanzas: &StanzaParams) -> Result<Arc<VerifiedRoster>, ReceiveError> {
    let roster = ingest.membership.by_digest(&stanzas.roster_digest);
    roster.filter(|roster| roster.version() == stanzas.roster_version).ok_or(ReceiveError::UnknownRoster)
}

fn active_ids(roster: &VerifiedRoster) -> Vec<HubId> {
    let mut ids: Vec<HubId> = roster.active_hubs().map(|hub| hub.id).collect();
    ids.sort();
    ids
}

/// This hub's encryption key at the given time, or `None` if the roster lists none.
fn own_key(
    ingest: &IngestService,
    roster: &VerifiedRoster,
    at: UnixSeconds,
) -> Result<Option<Arc<EncryptionKeyPair>>, ReceiveError> {
    let Some(entry) = roster.encryption_key_at(&ingest.me, at) else { return Ok(None) };
    ingest.membership.encryption_key(entry.period).map(Some).ok_or(ReceiveError::KeyNotHeld(entry.period))
}
