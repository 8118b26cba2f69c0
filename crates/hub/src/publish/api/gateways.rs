//! What gateways, which have no direct access to the store, ask of the publisher: known versions, the markings of drafts, and owners.
//!
//! Every gateway claims an object for an organisation before it publishes a version of it. A UUID can embed a MAC of its
//! organisation, so that ownership survives when objects are recovered from other hubs.

use cresset_crypto::random_bytes;
use cresset_interop::convert::to_stix;
use cresset_interop::stix::STIX_MEDIA_TYPE;
use cresset_protocol::ids::{GroupId, HubId, ObjectUuid, ObjectVersion};
use cresset_protocol::object::attribute_tree::AttributeSeed;
use cresset_protocol::object::cti::CtiObject;
use cresset_protocol::object::units::Units;
use cresset_protocol::object::view::VerifiedView;
use cresset_protocol::suite::Suite;
use cresset_provenance::StoreError;
use cresset_provenance::objects::{ObjectRecord, ObjectStatus};

use crate::catalog::ownership::{
    self, Claimant, Owner, OwnershipResolver, ReplacedContent, derive_source_organisation_id, load_accepted_versions,
};
use crate::catalog::stored_view::StoredViewError;
use crate::catalog::{CatalogSummary, DraftProfile, Query, SearchTerm, decode_strictest_marking};
use crate::error::ServiceError;
use crate::log::halt::ReleaseHaltReason;
use crate::publish::intake::normalise::{self, parse_and_mark};
use crate::publish::{PublishError, Publisher, parse_and_mark_single_object};

/// Bytes of a UUID that are random; the others are a MAC, which looks random too.
const RANDOM_BYTES: usize = 10;

/// A stored version that establishes who owns an object. It discloses no content.
pub struct KnownVersion(ObjectRecord);

impl KnownVersion {
    /// The hub that published it.
    pub fn origin(&self) -> HubId {
        self.0.origin
    }

    pub fn version(&self) -> ObjectVersion {
        self.0.object.version
    }

    /// Its format.
    pub fn media_type(&self) -> &str {
        &self.0.format
    }

    /// Whether this hub published it and has not withdrawn it.
    pub fn is_live_local(&self) -> bool {
        self.0.standing == ObjectStatus::Own
    }
}

/// A version of a local object to which a draft adds. Its content is unfiltered: never serve it without a reader.
pub struct DraftBase<'a> {
    publisher: &'a Publisher,
    record: ObjectRecord,
    /// Only the live version can be searched.
    is_live: bool,
}

impl DraftBase<'_> {
    /// Its size in units.
    pub fn unit_count(&self) -> u64 {
        self.record.units
    }

    /// Its profile, assuming that no unit is restricted. Otherwise no part matches the profile, which has the strictest marking of
    /// any unit in place of the object's.
    pub fn profile(&self) -> Result<Option<DraftProfile>, StoreError> {
        let Some(strictest) = decode_strictest_marking(&self.record) else { return Ok(None) };
        let summary = self.publisher.catalog.load_summary(&self.record)?;
        Ok(summary.map(|summary| DraftProfile::new(&self.publisher.detectors(), summary, &strictest, Vec::new())))
    }

    pub fn may_contain_any(&self, terms: &[SearchTerm]) -> Result<bool, StoreError> {
        let id = self.record.object.uuid;
        let query = Query { uuids: id..=id, terms: vec![terms.to_vec()], ..Query::default() };
        Ok(!self.is_live || self.publisher.catalog.scan(&query).next().transpose()?.is_some())
    }

    /// All its units; `None` unless it is complete and readable.
    pub fn open(&self) -> Result<Option<VerifiedView>, StoreError> {
        Ok(self.publisher.catalog.open_if_readable(&self.record.object)?.filter(VerifiedView::is_full))
    }

    /// Its top-level units and at least the elements that have any of the terms. `None` unless it is live, complete and stored in
    /// chunks.
    pub fn open_part(&self, terms: &[SearchTerm]) -> Result<Option<VerifiedView>, StoreError> {
        let chunked =
            self.publisher.store.objects.chunked(&self.record.object).or_else(StoreError::none_if_unreadable)?;
        if !self.is_live || !chunked.is_some_and(|chunked| chunked.is_full()) {
            return Ok(None);
        }
        Ok(self.publisher.catalog.open_matching(&self.record, terms)?.map(|part| part.view))
    }
}

/// An organisation's claim to own an object that it is about to publish.
#[derive(Clone, Copy, Debug)]
pub struct OwnershipClaim<'c> {
    pub organisation: ObjectUuid,
    pub object: ObjectUuid,
    /// Its format.
    pub media_type: &'c str,
    /// The version. May be omitted if the hub generated the UUID, since nobody else can then use it.
    pub version: Option<ObjectVersion>,
}

impl Publisher {
    /// Returns an error with the reason if the hub cannot publish anything at the moment.
    pub fn check_ready(&self) -> Result<(), String> {
        self.first_contact.require_confirmed_roster(self.log.now()).map_err(|error| error.message)?;
        self.log.leaving.check_not_leaving().map_err(|error| error.message)?;
        self.log.disk.check_room_for_content().map_err(|_| "the disk is full".to_owned())?;
        self.log.check_may_log_release().map_err(|halt| match halt {
            ReleaseHaltReason::Stopped(_) => "`cresset audit orders` says who stopped all releases".to_owned(),
            halt => halt.to_string(),
        })?;
        self.policy.engine_for_release(&self.membership.snapshot()).map(drop).map_err(|error| error.to_string())
    }

    /// Whether the policy in force is the one that the roster names, and the hub is not leaving.
    pub fn is_policy_current_and_not_leaving(&self) -> bool {
        self.policy.engine_for_release(&self.membership.snapshot()).is_ok()
            && self.log.leaving.check_not_leaving().is_ok()
    }

    /// Identifies all inputs to a release decision except the document, so that callers can detect changes.
    pub fn collect_release_rule_fingerprints(&self) -> Vec<Vec<u8>> {
        let snapshot = self.membership.snapshot();
        let mut rules = vec![self.checks.describe_requirements().into_bytes(), snapshot.roster.digest().0.to_vec()];
        rules.extend(self.policy.current_engine().bundles().iter().map(|bundle| bundle.0.to_vec()));
        rules.extend(snapshot.groups.keys().map(|group| group.0.to_vec()));
        rules
    }

    /// [`normalise::normalise`] for a document without a media type.
    pub fn normalise(&self, document: Vec<u8>) -> Result<Vec<u8>, PublishError> {
        normalise::normalise(self, self.find_format(None), document)
    }

    /// The sharing groups that this hub knows.
    pub fn group_ids(&self) -> Vec<GroupId> {
        self.membership.snapshot().groups.keys().copied().collect()
    }

    /// Parses a document of one object without a media type, and marks it as a release would now.
    pub fn parse_single_object(&self, document: &[u8]) -> Result<CtiObject, PublishError> {
        parse_and_mark_single_object(self, self.find_format(None), document)
    }

    /// Like [`Self::parse_single_object`], but returns a view that a reader can filter.
    pub fn parse_draft_view(&self, document: &[u8]) -> Result<VerifiedView, PublishError> {
        build_draft_view(self.parse_single_object(document)?)
    }

    /// Like [`Self::parse_draft_view`], for each object of a document in any format.
    pub fn parse_draft_views(
        &self,
        media_type: Option<&str>,
        document: &[u8],
    ) -> Result<Vec<VerifiedView>, PublishError> {
        self.parse_marked_objects(media_type, document)?.into_iter().map(build_draft_view).collect()
    }

    /// The objects of a document in any format, marked as a release would now.
    pub(crate) fn parse_marked_objects(
        &self,
        media_type: Option<&str>,
        document: &[u8],
    ) -> Result<Vec<CtiObject>, PublishError> {
        let objects = parse_and_mark(self, &self.policy.current_engine(), self.find_format(media_type), document)?;
        Ok(objects.into_iter().map(|parsed| parsed.object).collect())
    }

    /// The stored versions of an object, of any origin, oldest first; without those that are under review or dropped.
    pub fn list_known_versions(&self, id: &ObjectUuid) -> Result<Vec<KnownVersion>, StoreError> {
        Ok(load_accepted_versions(&self.store, id)?.into_iter().map(KnownVersion).collect())
    }

    /// Whether a version was stored without going to any other hub.
    pub fn was_kept_local(&self, version: &KnownVersion) -> Result<bool, StoreError> {
        ownership::was_released_to_nobody(&self.catalog, &version.0)
    }

    /// The unfiltered content of the version that is served. After a restore it may be only the part that other hubs had.
    pub fn open_served_view(&self, id: &ObjectUuid) -> Result<Option<VerifiedView>, StoreError> {
        self.catalog
            .current_version(id)?
            .live()
            .map_or(Ok(None), |record| self.catalog.open_if_readable(&record.object))
    }

    /// The live version of a local object; `None` for imported objects.
    pub fn find_live_local_version(&self, id: &ObjectUuid) -> Result<Option<KnownVersion>, StoreError> {
        let Some(record) = self.catalog.current_version(id)?.live().filter(|record| record.origin == self.me) else {
            return Ok(None);
        };
        Ok((!self.catalog.is_imported(id)?).then_some(KnownVersion(record)))
    }

    /// The live version of a local object, with its content if that is complete and readable; `None` for imported objects. The
    /// content is unfiltered: use it as the base of the next version, and never serve it.
    pub fn open_local_version(
        &self,
        id: &ObjectUuid,
    ) -> Result<Option<(ObjectVersion, Option<VerifiedView>)>, StoreError> {
        let Some(KnownVersion(record)) = self.find_live_local_version(id)? else { return Ok(None) };
        let view = match self.catalog.open(&record.object) {
            Err(StoredViewError::Store(error)) if !error.is_of_one_payload() => return Err(error),
            view => view.ok().flatten(),
        };
        Ok(Some((record.object.version, view.filter(VerifiedView::is_full))))
    }

    /// The profile of units that [`Self::parse_single_object`] has marked.
    pub fn build_draft_profile(&self, units: &Units) -> Option<DraftProfile> {
        let summary = CatalogSummary::from_units(units, self.find_format(None).schema())?;
        let marking = units.first()?.marking.clone();
        let unrestricted = DraftProfile::unrestricted_markings(&marking);
        let restricted = units.iter().map(|unit| unit.marking.clone()).filter(|own| !unrestricted.contains(own));
        Some(DraftProfile::new(&self.detectors(), summary, &marking, restricted.collect()))
    }

    /// A version that this hub published, even if it is withdrawn or superseded; `None` once it is erased.
    pub fn find_draft_base(
        &self,
        id: &ObjectUuid,
        version: ObjectVersion,
    ) -> Result<Option<DraftBase<'_>>, StoreError> {
        let is_base = |record: &ObjectRecord| {
            record.origin == self.me && record.object.version == version && record.data_key.is_some()
        };
        if let Some(record) = self.catalog.current_version(id)?.live().filter(is_base) {
            return Ok(Some(DraftBase { publisher: self, record, is_live: true }));
        }
        let record = self.catalog.load_version_history(id)?.into_iter().find(is_base);
        Ok(record.map(|record| DraftBase { publisher: self, record, is_live: false }))
    }

    /// The owner of a stored object, regardless of visibility.
    pub fn find_owner(&self, object: &ObjectUuid) -> Result<Option<Owner>, StoreError> {
        self.catalog.find_owner(object)
    }

    /// Adds a way to tell which source an owner is, for objects that were stored without one.
    pub fn add_source_finder(&self, find: impl Fn(&ObjectUuid) -> Option<String> + Send + Sync + 'static) {
        self.catalog.source_finders.write().push(Box::new(find));
    }

    /// Says that the objects of the [organisation](derive_source_organisation_id) called `owner` come from a connector.
    pub fn register_connector(&self, owner: &str, source: Option<String>) {
        let organisation = derive_source_organisation_id(owner);
        self.add_source_finder(move |other| if *other == organisation { source.clone() } else { None });
    }

    /// Assigns a stored object to an organisation, if the operators currently own it.
    pub fn assign_to_organisation(&self, object: &ObjectUuid, organisation: &ObjectUuid) -> Result<(), StoreError> {
        self.catalog.assign_if_operator_owned(object, organisation)
    }

    /// Ranks the owners of objects that share a STIX id.
    pub fn ownership_resolver(&self) -> OwnershipResolver<'_> {
        OwnershipResolver::new(&self.catalog)
    }

    /// See [`Catalog::find_replaced_stix`](crate::catalog::Catalog::find_replaced_stix).
    pub fn find_replaced_stix<'j>(
        &self,
        objects: impl IntoIterator<Item = &'j str>,
        except: Option<Owner>,
    ) -> Result<Vec<ReplacedContent>, StoreError> {
        self.catalog.find_replaced_stix(objects, except)
    }

    /// Whether the object, stored or on hold, belongs to another owner. That includes objects in another format, since each format
    /// has its own gateway and roles.
    pub fn has_other_owner(&self, claim: &OwnershipClaim<'_>) -> Result<bool, StoreError> {
        let versions = load_accepted_versions(&self.store, &claim.object)?;
        if let Some(owner) = self.catalog.find_owner_of_versions(&versions)? {
            let is_other_format = versions.iter().any(|record| record.format != claim.media_type);
            return Ok(is_other_format || !Owner::Organisation(claim.organisation).may_change(owner));
        }

        let other = self.catalog.load_claimant(&claim.object)?.filter(|other| other.organisation != claim.organisation);
        Ok(other.is_some() && self.is_on_hold(&claim.object)?)
    }

    /// Records the owner of a new object before it is published, so that a crash cannot leave it without one. Fails, without naming
    /// the owner, if the object [belongs to somebody else](Self::has_other_owner).
    pub fn claim_object(&self, claim: &OwnershipClaim<'_>) -> Result<(), ServiceError> {
        if self.has_other_owner(claim)? {
            return Err(ServiceError::usage_error("somebody else publishes this object already"));
        }

        let covers_all_versions = |known: Claimant| known.organisation == claim.organisation && known.version.is_none();
        if self.catalog.find_owner(&claim.object)?.is_none()
            && !self.catalog.load_claimant(&claim.object)?.is_some_and(covers_all_versions)
        {
            let claimant = Claimant { organisation: claim.organisation, version: claim.version };
            self.catalog.set_or_clear_claimant(&claim.object, Some(claimant))?;
        }
        Ok(())
    }

    /// Removes a claim, unless the object was stored or put on hold.
    pub fn remove_claim_if_unused(&self, claim: &OwnershipClaim<'_>) -> Result<(), ServiceError> {
        let claimant = self.catalog.load_claimant(&claim.object)?;
        let is_own = claimant.is_some_and(|claimant| claimant.organisation == claim.organisation);
        if is_own && self.catalog.find_owner(&claim.object)?.is_none() && !self.is_on_hold(&claim.object)? {
            self.catalog.set_or_clear_claimant(&claim.object, None)?;
        }
        Ok(())
    }

    /// What a document would replace: stored objects with its UUIDs, and earlier versions of its STIX objects. For operators, because
    /// it includes what policy hides.
    pub fn find_replaced_content(
        &self,
        media_type: Option<&str>,
        document: &[u8],
    ) -> Result<Vec<ReplacedContent>, ServiceError> {
        let mut replaced = Vec::new();
        for view in self.parse_draft_views(media_type, document)? {
            let object = view.share().uuid;
            let whole = |owner| ReplacedContent {
                id: object.hyphenated(),
                object,
                owner,
                is_superseded: true,
                is_ended: false,
            };
            replaced.extend(self.catalog.find_owner(&object)?.map(whole));

            if view.share().media_type == STIX_MEDIA_TYPE {
                let stix = to_stix(&self.catalog.formats, &view)
                    .map_err(|error| ServiceError::usage_error(error.to_string()))?;
                replaced.extend(
                    self.catalog.find_replaced_stix(stix.objects.iter().map(|object| object.json.as_str()), None)?,
                );
            }
        }
        replaced.retain(|replaced| replaced.is_superseded);
        Ok(replaced)
    }

    /// The first STIX id of somebody else that a claimed document would replace.
    pub fn find_foreign_stix_id(
        &self,
        claim: &OwnershipClaim<'_>,
        document: &[u8],
    ) -> Result<Option<String>, ServiceError> {
        if claim.media_type != STIX_MEDIA_TYPE {
            return Ok(None);
        }
        let is_foreign =
            |replaced: &ReplacedContent| !Owner::Organisation(claim.organisation).may_change(replaced.owner);
        Ok(self
            .find_replaced_content(Some(claim.media_type), document)?
            .into_iter()
            .find(is_foreign)
            .map(|content| content.id))
    }

    fn is_on_hold(&self, object: &ObjectUuid) -> Result<bool, StoreError> {
        Ok(self.review.find_unsent(object)?.is_some())
    }

    /// A UUID of version 4 for a new object of an organisation.
    pub fn mint_uuid(&self, organisation: &ObjectUuid) -> ObjectUuid {
        self.embed_mac(uuid::Uuid::new_v4().into_bytes(), organisation)
    }

    /// Whether [`Self::mint_uuid`] made a UUID for this organisation.
    pub fn was_minted_for(&self, uuid: &ObjectUuid, organisation: &ObjectUuid) -> bool {
        self.embed_mac(uuid.0, organisation) == *uuid
    }

    fn embed_mac(&self, mut uuid: [u8; 16], organisation: &ObjectUuid) -> ObjectUuid {
        let (random, end) = uuid.split_at_mut(RANDOM_BYTES);
        let mac = self.suppressions.key.digest("owner", &[&*random, &organisation.0[..]].concat());
        end.iter_mut().zip(mac.to_be_bytes()).for_each(|(byte, of_mac)| *byte = of_mac);
        ObjectUuid(uuid)
    }
}

/// A view that is never sent, so that any seed will do.
fn build_draft_view(object: CtiObject) -> Result<VerifiedView, PublishError> {
    Ok(VerifiedView::of_own(object, Suite::Hybrid2026, AttributeSeed::new(random_bytes()?))?)
}
