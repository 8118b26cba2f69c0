//! Records which organisation owns each contributed event in the hub's register of object owners.

use cresset_gateway::storage::GatewayStorage;
use cresset_hub::catalog::ownership::Owner;
use cresset_hub::error::ServiceError;
use cresset_hub::publish::OwnershipClaim;
use cresset_hub::tables::Table;
use cresset_interop::misp::MISP_MEDIA_TYPE;
use cresset_protocol::ids::{ObjectUuid, ObjectVersion};

use super::{Contribution, ContributionEntry, ContributionStatus, Contributions, Result};

/// Key of the flag that is set once the owners of earlier events have been migrated to the owner register.
const REGISTERED: &str = "owners-registered";

pub(crate) fn ownership_claim(
    event: ObjectUuid,
    organisation: ObjectUuid,
    version: Option<ObjectVersion>,
) -> OwnershipClaim<'static> {
    OwnershipClaim { organisation, object: event, media_type: MISP_MEDIA_TYPE, version }
}

impl Contributions {
    /// Whether an event is another hub's, or was or is about to be published through this hub by somebody other than `organisation`.
    pub(crate) fn is_owned_by_others(&self, event: &ObjectUuid, organisation: &ObjectUuid) -> Result<bool> {
        Ok(self.publisher.has_other_owner(&ownership_claim(*event, *organisation, None))?)
    }

    /// The live version of an event that belongs to `organisation` but has no entry here, as after a restore.
    pub(crate) fn find_owned_version_without_entry(
        &self,
        event: &ObjectUuid,
        organisation: &ObjectUuid,
    ) -> Result<Option<ObjectVersion>> {
        if self.queue.find(event, organisation)?.is_some()
            || self.publisher.find_owner(event)? != Some(Owner::Organisation(*organisation))
        {
            return Ok(None);
        }

        let live = self.publisher.find_live_local_version(event)?;
        Ok(live.filter(|live| live.media_type() == MISP_MEDIA_TYPE).map(|live| live.version()))
    }

    /// Registers the owner of an event that is about to be published. Returns the previous entry, for [`Self::revert_claim`].
    pub fn claim_ownership(&self, new: &Contribution) -> Result<Option<ContributionEntry>, ServiceError> {
        self.publisher.claim_object(&ownership_claim(new.event, new.organisation, Some(new.version)))?;
        Ok(self.queue.claim_ownership(new)?)
    }

    /// Reverts an ownership claim if the event was not published after all.
    pub fn revert_claim(&self, claimed: &Contribution, before: Option<ContributionEntry>) -> Result<(), ServiceError> {
        self.queue.revert_claim(claimed, before)?;
        self.publisher.remove_claim_if_unused(&ownership_claim(claimed.event, claimed.organisation, None))
    }

    /// Migrates event owners from this queue, where releases up to 0.2.0 stored them, to the register.
    pub fn migrate_legacy_owners(&self, storage: &GatewayStorage) -> Result<(), ServiceError> {
        let flags = storage.open(Table::MispConnectors);
        if flags.get(REGISTERED)?.is_some() {
            return Ok(());
        }

        for entry in self.queue.list(|contribution| contribution.published.is_some())? {
            let Contribution { event, organisation, published, state, .. } = entry.contribution;
            let known = self.publisher.list_known_versions(&event)?;
            let is_on_hold = state == ContributionStatus::OnHold;
            if is_on_hold || known.iter().any(|known| Some(known.version()) == published) {
                self.publisher.assign_to_organisation(&event, &organisation)?;
            }
            if is_on_hold && !self.is_owned_by_others(&event, &organisation)? {
                self.publisher.claim_object(&ownership_claim(event, organisation, published))?;
            }
        }

        Ok(flags.set(REGISTERED, &[1])?)
    }
}
