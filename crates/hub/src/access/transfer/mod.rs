//! Reads for transfers out of the consortium: selects what may be sent, in verifiable form, and what must be withdrawn.
//!
//! A stored view is redacted so that it still verifies against the object's root.

mod retraction;

use std::cell::Cell;
use std::io::Read;

use cresset_interop::TransferScope;
use cresset_policy::Obligation;
use cresset_protocol::ids::{LeafIndex, LogId, ObjectUuid, ObjectVersion, UnixSeconds};
use cresset_protocol::log::record::Opening;
use cresset_protocol::object::attribute_tree::AttributeTree;
use cresset_protocol::object::cti::{Attribute, Unit, UnitKind};
use cresset_protocol::object::marking::{Marking, Tlp};
use cresset_protocol::object::publish_share::{PublishShare, PublishedObject};
use cresset_protocol::object::redact::redact_attributes;
use cresset_protocol::object::view::{VerifiedView, verify};
use cresset_protocol::{codec, domain};
use cresset_provenance::StoreError;
use cresset_provenance::objects::{ObjectRef, ObjectStatus};
use minicbor::{Decode, Encode};

use super::grant::{FieldVisibilityFilter, ReadGrant, Visibility};
use super::handle::ObjectHandle;
use super::output::{Exit, TransferBoundary};
use super::reader::Reader;
use crate::catalog::ownership::{load_accepted_versions, load_release_table};
use crate::catalog::stored_view::{self, StoredViewError};
use crate::withdrawal::Class;

/// Seconds after arrival during which an object is re-evaluated, if policy depends on the clock or on witnessing by other hubs.
const YOUNG_S: u64 = 3_600;

const VERSIONS_MAX: usize = 32;

/// Reads what a principal may transfer across a boundary. Every call blocks.
pub struct TransferReader<'a> {
    reader: Reader<'a>,
    boundary: TransferBoundary,
}

/// The current version of an object that, judging by its summary, may be transferred.
pub struct TransferOffer {
    /// The version.
    pub handle: ObjectHandle,
    /// The parts that may be transferred.
    pub disclosure: TransferDisclosure,
    grant: ReadGrant,
}

/// What to send to a receiver and what to withdraw, for one object. It also covers hidden objects, so disclose only the offer.
#[derive(Default)]
pub struct TransferAssessment {
    /// The version that may be transferred.
    pub offer: Option<TransferOffer>,
    /// For each withdrawal class, the highest delivered version to withdraw. Includes withdrawals returned by earlier calls.
    pub withdrawals: Vec<(ObjectVersion, Class)>,
    /// When the result may change without an entry in the change feed, as at the end of an embargo.
    pub reassess_at: Option<UnixSeconds>,
}

impl<'a> Reader<'a> {
    /// Applies the limits of a transfer boundary in addition to policy.
    pub fn into_transfer_reader(mut self, boundary: TransferBoundary) -> TransferReader<'a> {
        self.decider.boundary = Some(boundary);
        if !boundary.is_air_gap() {
            self = self.for_forwarding(Exit::Bridges);
        }
        TransferReader { reader: self, boundary }
    }
}

/// Describes which parts of a version are transferred. Equal disclosures have equal content.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct TransferDisclosure {
    #[n(0)]
    pub version: ObjectVersion,
    /// The digest of each marking class that is shown, with one bit for each of its redaction obligations. Ascending.
    #[n(1)]
    classes: Vec<(u64, u32)>,
    /// The digest of the victims within the account's assets; `None` if no victim is filtered out.
    #[n(2)]
    victims: Option<u64>,
    /// Distinguishes the copies of the version that partial erasures have created.
    #[n(3)]
    redaction: Option<u64>,
    /// Number of units in this hub's copy. A more complete copy may arrive later.
    #[n(4)]
    units: u64,
}

impl TransferDisclosure {
    fn from_grant(handle: &ObjectHandle, grant: &ReadGrant) -> Self {
        let mut classes = Vec::new();
        for (class, obligations) in grant.profile.summary.classes.iter().zip(&grant.verdict) {
            let Some(obligations) = obligations else { continue };
            let bits = obligations.iter().map(|obligation: &Obligation| 1_u32 << (*obligation as u32)).sum::<u32>();
            classes.push((truncate_digest(domain::NATIVE.digest(&[&class.to_bytes()])), bits));
        }
        classes.sort_unstable();

        Self {
            version: handle.object.version,
            classes,
            victims: grant.victim_filter_digest().map(truncate_digest),
            redaction: handle.redaction_id(),
            units: handle.units,
        }
    }

    /// A placeholder for a version whose transfer is recorded only in the log. It never equals the disclosure of an offer.
    pub fn placeholder(version: ObjectVersion) -> Self {
        Self { version, ..Self::default() }
    }

    /// Whether this disclosure may omit data that `earlier`, a disclosure of the same version, included.
    fn is_narrower_than(&self, earlier: &Self) -> bool {
        let is_still_shown = |(class, before): &(u64, u32)| {
            let position = self.classes.binary_search_by_key(class, |(class, _)| *class).ok();
            position.and_then(|at| self.classes.get(at)).is_some_and(|(_, now)| now & !before == 0)
        };
        let has_other_victims = self.victims.is_some() && self.victims != earlier.victims;
        has_other_victims || self.units < earlier.units || !earlier.classes.iter().all(is_still_shown)
    }
}

/// The versions of an object that have been transferred.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct DeliveredVersions {
    /// The most recent versions, ascending.
    #[n(0)]
    versions: Vec<ObjectVersion>,
    /// The last transferred disclosure, unless it has been withdrawn.
    #[n(1)]
    pub live: Option<TransferDisclosure>,
}

impl DeliveredVersions {
    pub fn record_transfer(&mut self, disclosure: TransferDisclosure) {
        if let Err(position) = self.versions.binary_search(&disclosure.version) {
            self.versions.insert(position, disclosure.version);
        }
        if self.versions.len() > VERSIONS_MAX {
            self.versions.remove(0);
        }
        self.live = Some(disclosure);
    }

    /// Whether no version has been transferred.
    pub fn is_empty(&self) -> bool {
        self.versions.is_empty()
    }

    fn newest(&self) -> Option<ObjectVersion> {
        self.versions.last().copied()
    }

    /// Whether a version was transferred. Returns `true` for versions that are too old to be tracked.
    pub fn may_include_version(&self, version: ObjectVersion) -> bool {
        let is_forgotten = self.versions.len() == VERSIONS_MAX && self.versions.first() > Some(&version);
        is_forgotten || self.versions.contains(&version)
    }
}

/// A view with its salts, redacted for a transfer. Only a [`TransferReader`] creates one.
pub struct VerifiableView {
    /// The publication metadata that the payload verifies against. It has the payload's marking and lists no parents.
    pub share: PublishShare,
    /// The encoded view. It includes the version's seed and the native document's digest only if nothing is redacted.
    pub payload: Vec<u8>,
    /// Where its origin published this root; `None` if that is this hub.
    pub publication: Option<OriginPublication>,
}

/// The log entry with which another hub published the object.
pub struct OriginPublication {
    pub log: LogId,
    pub index: LeafIndex,
    /// The leaf's commitment opening. It reveals the strictest marking of the received view, and the leaves of the inputs.
    pub opening: Opening,
}

/// The result of opening an offer.
pub enum OpenOfferOutcome {
    /// The view to transfer.
    View(Box<VerifiableView>),
    /// The object must not be transferred, for a reason that its summary does not show.
    Withheld,
    /// The copy or its commitment opening is damaged, or has just been erased.
    Unreadable,
}

impl TransferReader<'_> {
    /// Compares an object with what has already been delivered.
    pub fn assess_object(
        &self,
        uuid: &ObjectUuid,
        delivered: &DeliveredVersions,
    ) -> Result<TransferAssessment, StoreError> {
        let mut assessment = TransferAssessment::default();
        let mut is_hidden = false;
        if let Some(handle) = self.reader.current_handle(uuid)? {
            let (visibility, again_at) = self.decide_visibility_and_recheck_time(&handle)?;
            is_hidden = matches!(visibility, Visibility::Hidden);
            assessment.reassess_at = again_at;
            if let Some(grant) = visibility.grant() {
                let disclosure = TransferDisclosure::from_grant(&handle, &grant);
                assessment.offer = Some(TransferOffer { handle, disclosure, grant });
            }
        }

        assessment.withdrawals = self.find_retractions(uuid, delivered, assessment.offer.as_ref(), is_hidden)?;
        Ok(assessment)
    }

    /// A digest of all inputs to transfer decisions, except the object and the time.
    pub fn decision_inputs_digest(&self) -> Result<[u8; 32], StoreError> {
        let checkpoint = self.reader.take_checkpoint()?;
        let boundary = codec::encode(&self.boundary);
        Ok(domain::NATIVE.digest(&[&checkpoint.basis, &boundary]))
    }

    /// Whether policy decisions can change at any moment, because rules depend on the clock or on anchoring.
    pub fn has_volatile_policy(&self) -> bool {
        let engine = &self.reader.decider.engine;
        engine.reads_clock() || engine.reads_anchoring()
    }

    /// When to retry a version. The delay grows with its age, so a version that never becomes ready costs little.
    pub fn next_retry_time(&self, handle: &ObjectHandle) -> UnixSeconds {
        let now = self.reader.access.log.now().0;
        UnixSeconds(now.saturating_add(now.saturating_sub(handle.stored.0).clamp(1, YOUNG_S)))
    }

    /// Returns the visibility and when it may next change. Bypasses the cache, which an initial transfer would fill.
    fn decide_visibility_and_recheck_time(
        &self,
        handle: &ObjectHandle,
    ) -> Result<(Visibility, Option<UnixSeconds>), StoreError> {
        let access = self.reader.access;
        if !self.can_transfer_format(handle) {
            return Ok((Visibility::Hidden, None));
        }
        let Some(profile) = access.load_profile_uncached(handle)? else { return Ok((Visibility::Unreadable, None)) };

        let now = access.log.now();
        let deadlines = profile.summary.classes.iter().flat_map(|class| [class.not_before, class.destroy_by]).flatten();
        let next_deadline = deadlines.filter(|time| *time > now).min();

        let visibility = self.reader.decide_visibility(handle, profile, None)?;
        let is_whole = matches!(&visibility, Visibility::Visible(grant) if grant.shows_all_unchanged());
        let may_widen = !is_whole && self.has_volatile_policy() && now.0.saturating_sub(handle.stored.0) < YOUNG_S;
        Ok((visibility, next_deadline.into_iter().chain(may_widen.then(|| self.next_retry_time(handle))).min()))
    }

    /// Whether the object's format may be transferred across this boundary. Unknown formats may not.
    fn can_transfer_format(&self, handle: &ObjectHandle) -> bool {
        let format = handle.media_type().and_then(|media_type| self.reader.access.formats().get(media_type).ok());
        match format.map(|format| format.transfer_scope()) {
            Some(TransferScope::Anywhere) => true,
            // These formats refer to other objects, which may be hidden, so only this hub's organisation may receive them.
            Some(TransferScope::AirGaps) => self.boundary.stays_within_organisation(&self.reader.decider.client),
            _ => false,
        }
    }

    /// Decrypts and redacts the object version that this reader selected for transfer.
    pub fn decrypt_and_redact_offer(&self, offer: &TransferOffer) -> Result<OpenOfferOutcome, StoreError> {
        match self.open_offer_with_proof(offer) {
            Ok(opened) => Ok(opened),
            Err(StoredViewError::Store(error)) if !error.is_of_one_payload() => Err(error),
            Err(error) => {
                tracing::warn!(object = %offer.handle.object.uuid.hyphenated(), %error, "an object cannot be transferred");
                Ok(OpenOfferOutcome::Unreadable)
            }
        }
    }

    /// Prepares an object version for sending to another consortium: reads it, removes the parts that the offer's
    /// grant does not allow, and attaches the proof of who published it. The outcome is `Withheld` if it may not
    /// leave, and `Unreadable` if our copy cannot be read.
    fn open_offer_with_proof(&self, offer: &TransferOffer) -> Result<OpenOfferOutcome, StoredViewError> {
        let access = self.reader.access;
        let TransferOffer { handle, grant, .. } = offer;
        let Some(stored) = access.log.store.objects.read_payload(&handle.object)? else {
            return Ok(OpenOfferOutcome::Unreadable);
        };

        // The stored bytes begin with the publication metadata (the share), followed by the content.
        let (share, mut stream) = stored_view::split_share_and_payload(stored)?;

        // Except to our own isolated network (an air gap), never forward imported objects, which prevents loops, or
        // objects that we released to no hub or only to named ones.
        if !self.boundary.is_air_gap() && (share.origin_proof.is_some() || self.has_limited_release(offer)?) {
            return Ok(OpenOfferOutcome::Withheld);
        }

        let mut payload = Vec::new();
        stream.read_to_end(&mut payload).map_err(StoreError::of_stream)?;

        // If some parts are not allowed, or the label is stricter than this link may carry (its ceiling), cut the
        // content down. The marking becomes that of the remaining parts.
        let mut marking = share.marking.clone();
        if !grant.shows_all_unchanged() || Some(marking.tlp) > self.boundary.tlp_ceiling() {
            let Some(whole) = access.open_unredacted(handle)? else { return Ok(OpenOfferOutcome::Unreadable) };
            let Some(cut) = self.redact_payload(whole, payload, grant) else { return Ok(OpenOfferOutcome::Withheld) };
            (payload, marking) = cut;
        }

        // Another hub's object travels with the log record in which that hub published it.
        let mut publication = None;
        if handle.origin != access.log.me {
            let Some((tlp, found)) = self.find_origin_publication(&share, &marking)? else {
                return Ok(OpenOfferOutcome::Unreadable);
            };
            // The origin's log record would tell the receiver that the object has a TLP:RED part.
            if tlp == Tlp::Red && !self.boundary.stays_within_organisation(&self.reader.decider.client) {
                return Ok(OpenOfferOutcome::Withheld);
            }
            publication = Some(found);
        }
        let share = rebuild_share(share, marking);
        Ok(OpenOfferOutcome::View(Box::new(VerifiableView { share, payload, publication })))
    }

    /// Whether this hub published the object and released it to no peer, or only to explicitly named hubs.
    fn has_limited_release(&self, offer: &TransferOffer) -> Result<bool, StoreError> {
        let access = self.reader.access;
        let Some(record) = offer.handle.record.as_deref().filter(|record| record.origin == access.log.me) else {
            return Ok(false);
        };
        Ok(load_release_table(&access.catalog, record)?.is_some_and(|table| {
            let has_peers = table.recipients.iter().any(|hub| hub.hub != access.log.me);
            table.situation.only || (has_peers && table.groups_of_recipients().is_empty())
        }))
    }

    /// Returns the redacted payload and its strictest marking. `None` if the result is not a valid document.
    fn redact_payload(&self, whole: VerifiedView, payload: Vec<u8>, grant: &ReadGrant) -> Option<(Vec<u8>, Marking)> {
        let access = self.reader.access;
        let schema = access.schema_of(&whole);
        let payload = match grant.shows_all_unchanged() {
            true => payload,
            false => grant
                .with_field_filter(&whole, schema, |is_field_visible| redact(&whole, payload, is_field_visible))??,
        };
        let redacted = verify(&payload, whole.share()).ok()?;

        let is_exact = self.redaction_matches_granted_view(&redacted, whole, grant)?;
        let has_container = redacted.units().of_kind(UnitKind::Container).next().is_some();
        if !is_exact || !has_container || access.formats().check(&redacted).is_err() {
            let object = redacted.share().uuid.hyphenated();
            tracing::warn!(%object, "object not transferred: its transferable parts do not form a valid document");
            return None;
        }

        let marking = redacted.units().markings().cloned().reduce(|all, marking| all.merge(&marking))?;
        Some((payload, marking))
    }

    /// Cross-checks a redacted payload against what a read of `whole` shows. `None` if that read fails.
    fn redaction_matches_granted_view(
        &self,
        redacted: &VerifiedView,
        whole: VerifiedView,
        grant: &ReadGrant,
    ) -> Option<bool> {
        let schema = self.reader.access.schema_of(&whole);
        let was_full = whole.is_full();
        let ordinary_read = grant.redact(whole, schema)?;

        // The unit order is preserved only if the source was already redacted.
        if was_full {
            let size = |view: &VerifiedView| (view.units().len(), view.units().values());
            return Some(size(redacted) == size(&ordinary_read));
        }
        Some(redacted.units() == ordinary_read.units())
    }

    /// Picks the log record with which a partner can verify who published an object that we pass on. Of the records
    /// of this version that are marked at least as strictly as what we send (`marking`), returns the one with the
    /// lowest TLP, together with that TLP. `None` if there is none.
    fn find_origin_publication(
        &self,
        stored: &PublishShare,
        marking: &Marking,
    ) -> Result<Option<(Tlp, OriginPublication)>, StoreError> {
        let store = &self.reader.access.log.store;

        // A version can be logged several times, with a different view and marking for each audience.
        let mut candidates = Vec::new();
        for record in store.catalog.object_records(&stored.uuid)? {
            let is_same_content = (record.object.version, record.object_root) == (stored.version, stored.object_root);
            if !is_same_content || record.standing != ObjectStatus::Admitted {
                continue;
            }

            // The opening is the data that reveals what the log entry records.
            let ObjectRef { log, index, .. } = record.object;
            if let Some(opening) = store.logs.opening(&log, index)?
                && let Ok(logged) = PublishShare::from_bytes(&opening.share)
                && logged.marking.at_least_as_strict_as(marking)
            {
                candidates.push((logged.marking.tlp, record.units, OriginPublication { log, index, opening }));
            }
        }

        // The proof discloses its marking, so prefer the one that says least about withheld parts.
        let least_revealing = candidates.into_iter().min_by_key(|(tlp, units, _)| (*tlp, *units));
        Ok(least_revealing.map(|(tlp, _, publication)| (tlp, publication)))
    }

    /// The newest superseded, transferable version published by `until`, if it is newer than all known deliveries. A restore may
    /// have lost the record of its delivery, and it must be withdrawn if the current version is stricter.
    pub fn find_possibly_delivered_version(
        &self,
        uuid: &ObjectUuid,
        delivered: &DeliveredVersions,
        until: UnixSeconds,
    ) -> Result<Option<TransferDisclosure>, StoreError> {
        let store = &self.reader.access.log.store;

        // List the versions between the last known delivery and the current one.
        let mut records = load_accepted_versions(store, uuid)?;
        let current = records.iter().map(|record| record.object.version).max();
        records.retain(|record| {
            let version = Some(record.object.version);
            record.standing != ObjectStatus::Withdrawn && delivered.newest() < version && version < current
        });

        records.sort_by_key(|record| (record.object.version, record.units));

        // Try the newest and most complete copy first.
        for record in records.into_iter().rev() {
            if store.logs.entry(&record.object.log, record.object.index).is_ok_and(|entry| entry.leaf.time > until) {
                continue;
            }

            // It can only have been delivered if it passes the same checks as a real offer.
            let handle = ObjectHandle::from(record);
            let Some(grant) = self.decide_visibility_and_recheck_time(&handle)?.0.grant() else { continue };
            let offer = TransferOffer { disclosure: TransferDisclosure::from_grant(&handle, &grant), handle, grant };
            if matches!(self.decrypt_and_redact_offer(&offer)?, OpenOfferOutcome::View(_)) {
                return Ok(Some(offer.disclosure));
            }
        }
        Ok(None)
    }
}

fn truncate_digest(digest: [u8; 32]) -> u64 {
    digest.first_chunk().map_or(0, |first| u64::from_be_bytes(*first))
}

/// Builds the share to send, because the stored one may have a stricter marking and list the object's parents.
fn rebuild_share(stored: PublishShare, marking: Marking) -> PublishShare {
    let PublishShare { suite, uuid, version, object_root, padded_count, media_type, origin_proof, .. } = stored;
    let object = PublishedObject { uuid, version, object_root, padded_count, media_type };
    let mut share = PublishShare::new(suite, object, marking);
    share.origin_proof = origin_proof;
    share
}

/// Replaces hidden fields, and units without a visible field, with their hashes.
fn redact(whole: &VerifiedView, payload: Vec<u8>, is_field_visible: FieldVisibilityFilter<'_>) -> Option<Vec<u8>> {
    let keep = |number: usize, unit: &Unit, field: Option<&Attribute>| match field {
        Some(field) => is_field_visible(number, unit, field),
        None => unit.attributes.iter().any(|field| is_field_visible(number, unit, field)),
    };

    if let (Some(digest), Some(seed)) = (whole.native_digest(), whole.seed()) {
        drop(payload);
        let tree = AttributeTree::from_units(whole.units(), *digest, seed.clone()).ok()?;
        return Some(tree.view_attributes(&keep).ok()?.to_bytes());
    }

    // The callback runs once per unit, in order and before the unit's fields.
    let seen = Cell::new(0_usize);
    let numbered = |unit: &Unit, field: Option<&Attribute>| {
        seen.set(seen.get() + usize::from(field.is_none()));
        keep(seen.get().saturating_sub(1), unit, field)
    };
    redact_attributes(&payload, whole.share(), &numbered).ok()
}
