//! Verifies the decrypted content of an envelope: a view, a patch or a contact card.
//!
//! A view also gets the checks that policy cannot make: a consistent marking, and a usable format.
//!
//! A patch waits in a row until it is expanded. Its leaf stays in the inbox, which keeps its key and restores a lost row.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::io::{self, BufRead, Read, Write};
use std::thread;

use cresset_crypto::envelope::{ObjectKey, OpenError, OpenedEnvelope};
use cresset_interop::{Formats, RebuildError};
use cresset_policy::detectors::{DetectorError, refuse_classified};
use cresset_protocol::codec;
use cresset_protocol::ids::{AudienceId, HubId, LogId, UnixSeconds};
use cresset_protocol::limits::{CONTACTS_BYTES_MAX, SHARE_BYTES_MAX};
use cresset_protocol::log::leaf::LeafKind;
use cresset_protocol::log::record::Opening;
use cresset_protocol::membership::contacts::{ContactCard, ContactError, ContactsShare};
use cresset_protocol::object::marking::{HandlingRules, HeldReason, Marking};
use cresset_protocol::object::patch::{PATCH_BYTES_MAX, Patch, is_patch};
use cresset_protocol::object::proven::ViewDigest;
use cresset_protocol::object::publish_share::{PublishShare, PublishShareError};
use cresset_protocol::object::units::Units;
use cresset_protocol::object::view::{ReadError, VerifiedView, ViewError, compressed};
use cresset_provenance::objects::{NewObject, ObjectRecord, ObjectRef, ObjectStatus};
use cresset_provenance::reception::NewAudienceKey;
use cresset_provenance::{NewPayload, Store, StoreError};
use minicbor::{Decode, Encode};
use zeroize::Zeroizing;

use super::{IngestService, ReceiveError, ReceivedBody, ReceivedEnvelope, WholeView};
use crate::catalog::{ObjectIdentity, stored_view};
use crate::parallel;
use crate::tables::{Table, leaf_name};

/// How far clocks of two hubs may differ, in seconds.
const CLOCK_SECONDS_MAX: u64 = 300;

/// Checks that decrypted content (a view of an object) is what its sender logged, and copies it to `tee`. A patch,
/// which has only the differences from an earlier version, cannot be checked yet and is set aside. Given the
/// encryption `key`, the hub can later recreate the envelope for relaying instead of storing it too.
pub(super) fn verify_payload_or_defer_patch(
    ingest: &IngestService,
    received: &ReceivedEnvelope,
    opened: OpenedEnvelope<impl Read>,
    key: Option<ObjectKey>,
    tee: &mut dyn Write,
) -> Result<DecryptionOutcome, ReceiveError> {
    let OpenedEnvelope { opening, mut payload } = opened;

    // Parse the sender's publication record, which has the hash that the content must match.
    let share = match PublishShare::from_bytes(&opening.share) {
        Ok(share) => share,
        // A record from a later software version is unreadable for now. Any other fault makes it invalid.
        Err(PublishShareError::Codec(error)) if error.is_unknown_content() => {
            return Ok(unreadable_outcome("record", opening));
        }
        Err(PublishShareError::Kind(_)) => return Ok(unreadable_outcome("record", opening)),
        Err(error) => return Ok(invalid_outcome(&error, opening)),
    };

    // The first bytes tell a patch or a compressed view from a plain one.
    let has_patch = received.leaf.kind == LeafKind::Publish && is_patch(payload.fill_buf().map_err(OpenError::from)?);
    let is_compressed = payload.fill_buf().map_err(OpenError::from)?.starts_with(&compressed::PREFIX);

    // Only a plain view can reproduce its envelope, so only that is stored with the key.
    let source = if let ReceivedBody::Expanded(.., whole) = &received.body {
        // A patch that was set aside earlier, and has now been rebuilt into the whole view.
        return verify_whole_view(ingest, received, &share, opening, whole, tee);
    } else if has_patch {
        let waiting = WaitingPatch { object: object_ref(received, &share), marking: share.marking, failure: None };
        return parse_patch(waiting, OpenedEnvelope { opening, payload });
    } else if is_compressed {
        // A compressed view is expanded in memory, and then verified like a plain one.
        if payload.len() > *compressed::VIEW_BYTES.end() {
            return Ok(DecryptionOutcome::Invalid("a compressed view that is too large".to_owned(), opening));
        }
        match compressed::decompress(payload.into_vec()?.as_slice()) {
            Ok(whole) => ViewSource { len: whole.len() as u64, reader: Box::new(io::Cursor::new(whole)), key: None },
            Err(error) => return Ok(classify_view_error(error, opening)),
        }
    } else {
        ViewSource { len: payload.len(), reader: Box::new(payload), key }
    };

    // Content can be large, so it is read once, and copied to the store and to `tee` on the way. The stored copy (the
    // spool) is provisional, and is discarded if the object is refused.
    // The stored form begins with the publication record and the content's length.
    let mut spool = ingest.store.objects.view_writer(&object_ref(received, &share))?;
    stored_view::write_front(&opening.share, source.len, &mut spool).map_err(StoreError::of_stream)?;

    let mut reader = CopyingReader { from: source.reader, to: &mut spool, tee, fault: None };
    let verification = ingest.catalog.proven.read_new_digested(&mut reader, &share);

    // A failed write also ends the verification, but must not count against the view.
    if let Some(fault) = reader.fault {
        return Err(fault.into());
    }

    let envelope = source.key.as_ref().map(|key| (key, source.len));
    check_and_store_if_verified(ingest, received, opening, verification, |units| spool.finish(units, envelope))
}

/// The bytes of a whole, uncompressed view.
struct ViewSource<'a> {
    len: u64,
    reader: Box<dyn Read + 'a>,
    /// The key with which these bytes encrypt to their envelope again.
    key: Option<ObjectKey>,
}

/// Verifies and stores the result of a patch, which is in memory already.
fn verify_whole_view(
    ingest: &IngestService,
    received: &ReceivedEnvelope,
    share: &PublishShare,
    opening: Opening,
    whole: &WholeView,
    tee: &mut dyn Write,
) -> Result<DecryptionOutcome, ReceiveError> {
    let payload = whole.payload.as_slice();
    tee.write_all(payload).map_err(StoreError::of_stream)?;
    let verification = ingest.catalog.proven.read_new_digested(payload, share);

    let object = object_ref(received, share);
    let encoded_share = opening.share.clone();
    check_and_store_if_verified(ingest, received, opening, verification, |units| {
        ingest.store.objects.store_view(&object, &encoded_share, payload, units, whole.base_units.as_ref())
    })
}

/// Prepares all that admitting a view needs. `store` writes its provisional copy.
fn check_and_store_if_verified(
    ingest: &IngestService,
    received: &ReceivedEnvelope,
    opening: Opening,
    verification: Result<(VerifiedView, ViewDigest), ReadError>,
    store: impl FnOnce(&Units) -> Result<NewPayload, StoreError>,
) -> Result<DecryptionOutcome, ReceiveError> {
    // Bad content is an outcome to record, whereas a failure to read or decrypt is an error.
    let (view, digest) = match verification {
        Ok(verified) => verified,
        Err(ReadError::View(error)) => return Ok(classify_view_error(error, opening)),
        Err(ReadError::Source(error)) => return Err(OpenError::from(error).into()),
    };

    // The object's origin is the hub in whose log it appeared.
    let build_index = || -> Result<_, ReceiveError> {
        let snapshot = ingest.membership.snapshot();
        let origin = snapshot.roster.hub_by_log(&received.log).ok_or(ReceiveError::UnknownLog(received.log))?.id;
        let share = view.share();
        let identity = ObjectIdentity {
            uuid: share.uuid,
            version: share.version,
            origin,
            format: &share.media_type,
            sectors: Default::default(),
        };
        Ok((origin, ingest.catalog.build_index_data(identity, view.units())?))
    };

    // Look for format faults and classification marks, and prepare the index entries. Only the later decision to
    // admit needs them, but here the work runs in parallel.
    let is_moderate = (parallel::THREAD_VALUES_MIN..=parallel::MODERATE_VALUES_MAX).contains(&view.units().values());
    let (format_fault, classified, payload, index) = thread::scope(|scope| {
        let finish_index = parallel::start(scope, is_moderate, build_index);
        let format_fault = find_format_fault(&ingest.catalog.formats, &view);
        let classified = find_classification_mark(&view);
        store(view.units()).map(|payload| (format_fault, classified, payload, finish_index()))
    })?;
    let object = index.map(|(origin, index)| {
        let record = build_object_record(ingest, received, &view, origin);
        ingest.catalog.new_indexed_object(record, index, payload, Some(digest))
    });

    let opened = OpenedView { view, object, opening, format_fault, classified, erased: ErasedValues::Absent };
    Ok(DecryptionOutcome::View(Box::new(opened)))
}

fn parse_patch(waiting: WaitingPatch, opened: OpenedEnvelope<impl Read>) -> Result<DecryptionOutcome, ReceiveError> {
    let OpenedEnvelope { opening, payload } = opened;
    if payload.len() > PATCH_BYTES_MAX as u64 {
        return Ok(DecryptionOutcome::Invalid(format!("a patch of more than {PATCH_BYTES_MAX} bytes"), opening));
    }

    Ok(match Patch::from_bytes(payload.into_vec()?.as_slice()) {
        Ok(patch) if patch.base.version < waiting.object.version && patch.base.index < waiting.object.index => {
            DecryptionOutcome::Patch(Box::new(waiting), Box::new(patch))
        }
        Ok(_) => DecryptionOutcome::Invalid("a patch whose base does not precede it".to_owned(), opening),
        Err(error) if error.is_unknown_content() => unreadable_outcome("patch", opening),
        Err(error) => DecryptionOutcome::Invalid(format!("invalid patch: {error}"), opening),
    })
}

/// Builds the database record for verified content (`view`) that a hub has sent.
/// Nothing is stored yet, because the object may still be refused.
fn build_object_record(
    ingest: &IngestService,
    received: &ReceivedEnvelope,
    view: &VerifiedView,
    origin: HubId,
) -> ObjectRecord {
    let share = view.share();
    ObjectRecord {
        object: object_ref(received, share),
        origin,
        // Placeholders: the decision to admit the object sets the final status and time.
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
        terms: None,
    }
}

const fn object_ref(received: &ReceivedEnvelope, share: &PublishShare) -> ObjectRef {
    ObjectRef { uuid: share.uuid, version: share.version, log: received.log, index: received.index }
}

/// Content that a later software version may understand is unreadable. Any other fault makes the view invalid.
fn classify_view_error(error: ViewError, opening: Opening) -> DecryptionOutcome {
    match error {
        ViewError::Codec(error) if error.is_unknown_content() => unreadable_outcome("view", opening),
        error => invalid_outcome(&error, opening),
    }
}

fn invalid_outcome(error: &dyn Display, opening: Opening) -> DecryptionOutcome {
    DecryptionOutcome::Invalid(format!("does not verify: {error}"), opening)
}

fn unreadable_outcome(part: &str, opening: Opening) -> DecryptionOutcome {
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

/// Parses a contact card. Errors never quote its content.
pub(super) fn parse_contact_card(opened: OpenedEnvelope<impl Read>) -> Result<DecryptionOutcome, ReceiveError> {
    let OpenedEnvelope { opening, payload } = opened;
    if payload.len() > CONTACTS_BYTES_MAX as u64 {
        return Ok(DecryptionOutcome::Invalid(format!("contacts of more than {CONTACTS_BYTES_MAX} bytes"), opening));
    }

    let card = payload.into_vec()?;
    let share = codec::decode::<ContactsShare>(&opening.share, SHARE_BYTES_MAX).map_err(ContactError::from);
    Ok(match share.and_then(|share| ContactCard::from_bytes(&card).map(|_| share.issued)) {
        Ok(issued) => DecryptionOutcome::Contacts(issued, card, opening),
        Err(ContactError::Codec(error)) if error.is_unknown_content() => unreadable_outcome("contact card", opening),
        Err(error) => DecryptionOutcome::Invalid(error.to_string(), opening),
    })
}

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
    /// Its embedded documents must be parsed. It is stored, and the inbox opens it apart from other envelopes.
    HasDocuments,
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
    /// None was found, but an embedded file could not be searched.
    Unknown,
    /// The erased values were removed from the copy to be stored.
    Removed,
    /// The erased values cannot be removed, so the object must not be stored.
    Inseparable,
}

impl ErasedValues {
    /// Whether the envelope has an erased value, and so must not be kept.
    pub(super) const fn is_found(self) -> bool {
        matches!(self, Self::Removed | Self::Inseparable)
    }
}

/// Why the owner should not have released an object with this marking.
pub(super) fn find_marking_fault(marking: &HandlingRules, now: UnixSeconds) -> Option<&'static str> {
    let is_held = marking.held.is_some_and(|held| held != HeldReason::Classified);
    match (marking.not_before, marking.destroy_by) {
        _ if is_held => Some("its label requires a review at the owner's hub"),
        (Some(from), Some(until)) if from >= until => Some("it is to be destroyed before its embargo ends"),
        (Some(from), _) if from.0 > now.0.saturating_add(CLOCK_SECONDS_MAX) => Some("its embargo has not ended"),
        _ => None,
    }
}

/// Describes a classification mark, if there is one. Names only its authority, because the sender's text must not be quoted.
fn find_classification_mark(view: &VerifiedView) -> Option<String> {
    if let Err(DetectorError::Classified { authority, .. }) = refuse_classified(view.units()) {
        return Some(format!("{authority} classification mark"));
    }
    let marking = &view.share().marking;
    let has_mark = marking.held == Some(HeldReason::Classified) || !marking.classifications.is_empty();
    has_mark.then(|| "classification mark".to_owned())
}

/// Why the object cannot be rebuilt in any of these formats, if it cannot.
pub fn find_format_fault(formats: &Formats, view: &VerifiedView) -> Option<String> {
    match formats.check(view) {
        Ok(()) => None,
        Err(RebuildError::MediaType(media_type)) => Some(format!("this version does not know `{media_type}`")),
        Err(error) => Some(error.to_string()),
    }
}

/// A version that arrived as a patch.
#[derive(Clone, Debug, Encode, Decode)]
#[cbor(map)]
pub struct WaitingPatch {
    /// The version and its leaf.
    #[n(0)]
    pub object: ObjectRef,
    /// The strictest marking of its view.
    #[n(1)]
    pub(crate) marking: Marking,
    /// `None` before the first attempt.
    #[n(2)]
    pub failure: Option<PatchFailure>,
}

/// The failed attempts to get the whole view of a patch.
#[derive(Clone, Debug, Encode, Decode)]
#[cbor(map)]
pub struct PatchFailure {
    /// When the first attempt failed.
    #[n(0)]
    pub since: UnixSeconds,
    #[n(1)]
    pub(crate) next_try: UnixSeconds,
    /// Why the last attempt failed.
    #[n(2)]
    pub reason: String,
}

impl WaitingPatch {
    /// Up to `limit` patches of a log in leaf order, from the leaf `first` on.
    pub(crate) fn load_for_log(store: &Store, log: &LogId, first: u64, limit: usize) -> Result<Vec<Self>, StoreError> {
        Self::load_rows(store, &format!("{log}/"), &format!("{first:016x}"), limit)
    }

    /// The logs that have any. Reads one row if there is none.
    pub(crate) fn list_logs(store: &Store) -> Result<BTreeSet<LogId>, StoreError> {
        let mut logs = BTreeSet::new();
        let mut from = String::new();
        while let Some(patch) = Self::load_rows(store, "", &from, 1)?.pop() {
            // This sorts after every index.
            from = format!("{}/~", patch.object.log);
            logs.insert(patch.object.log);
        }
        Ok(logs)
    }

    pub(crate) fn save(&self, store: &Store) -> Result<(), StoreError> {
        Table::WaitingPatches.open(store).set_cbor(self.row_name(), self)
    }

    pub(crate) fn remove(&self, store: &Store) -> Result<(), StoreError> {
        Table::WaitingPatches.open(store).remove(self.row_name())
    }

    /// Stores the row, unless an earlier pass of the inbox has done so.
    pub(super) fn save_and_notify_if_absent(&self, ingest: &IngestService) -> Result<(), StoreError> {
        if !Table::WaitingPatches.open(&ingest.store).contains(self.row_name())? {
            self.save(&ingest.store)?;
            ingest.patch_arrived.notify_one();
        }
        Ok(())
    }

    /// Ends the pause after this patch's last failed attempt, if there was one.
    pub(super) fn mark_stored_row_due(&self, store: &Store) -> Result<(), StoreError> {
        let Some(mut stored) = Self::load_rows(store, &self.row_name(), "", 1)?.pop() else { return Ok(()) };
        let Some(failure) = &mut stored.failure else { return Ok(()) };
        failure.next_try = UnixSeconds(0);
        stored.save(store)
    }

    fn row_name(&self) -> String {
        leaf_name(&self.object.log, self.object.index)
    }

    fn load_rows(store: &Store, prefix: &str, from: &str, limit: usize) -> Result<Vec<Self>, StoreError> {
        let rows = Table::WaitingPatches.open(store).read_range(prefix, from, limit)?;
        rows.iter().map(|(_, row)| Table::WaitingPatches.decode_cbor(row)).collect()
    }
}

impl IngestService {
    /// Among the first `limit` waiting patches, those whose whole view could be neither built nor fetched so far.
    pub fn stalled_patches(&self, limit: usize) -> Result<Vec<WaitingPatch>, StoreError> {
        let mut patches = WaitingPatch::load_rows(&self.store, "", "", limit)?;
        patches.retain(|patch| patch.failure.is_some());
        Ok(patches)
    }
}

#[cfg(test)]
mod tests {
    use cresset_protocol::object::marking::Tlp;

    use super::*;

    #[test]
    fn a_marking_that_no_honest_hub_releases_is_noticed() {
        let now = UnixSeconds(1_000_000);
        let green = || HandlingRules::new(Tlp::Green);
        let check = |marking: HandlingRules, faulty: bool| {
            assert_eq!(find_marking_fault(&marking, now).is_some(), faulty, "{marking:?}")
        };
        check(green(), false);
        check(HandlingRules::unlabelled(), false);
        check(HandlingRules::held(HeldReason::UnknownLabel), true);
        check(HandlingRules::held(HeldReason::UnknownRole), true);
        check(HandlingRules { not_before: Some(UnixSeconds(now.0 - 9)), ..green() }, false);
        check(HandlingRules { not_before: Some(UnixSeconds(now.0 + CLOCK_SECONDS_MAX)), ..green() }, false);
        check(HandlingRules { not_before: Some(UnixSeconds(now.0 + 3_600)), ..green() }, true);
        check(HandlingRules { not_before: Some(UnixSeconds(9)), destroy_by: Some(UnixSeconds(9)), ..green() }, true);
    }
}
