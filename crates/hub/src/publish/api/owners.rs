//! Publishing for an organisation: every gateway claims an object before it publishes a version of it.
//!
//! A UUID can embed a MAC of its organisation, so that ownership survives when objects are recovered from other hubs.

use cresset_interop::convert::to_stix;
use cresset_interop::stix::STIX_MEDIA_TYPE;
use cresset_protocol::ids::{ObjectUuid, ObjectVersion};
use cresset_provenance::StoreError;

use crate::catalog::ownership::{
    Claimant, Owner, OwnershipResolver, ReplacedContent, derive_source_organisation_id, load_accepted_versions,
};
use crate::error::ServiceError;
use crate::publish::Publisher;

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

/// Bytes of a UUID that are random; the others are a MAC, which looks random too.
const RANDOM_BYTES: usize = 10;
