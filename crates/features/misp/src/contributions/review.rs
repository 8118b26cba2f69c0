//! From a draft to a published event: its copy in the waiting room, an operator's decision, and its organisation's claim to it.

use std::sync::Arc;

use cresset_gateway::storage::GatewayStorage;
use cresset_hub::activity::WriteAction;
use cresset_hub::catalog::ownership::Owner;
use cresset_hub::error::ServiceError;
use cresset_hub::publish::request::PublishQuery;
use cresset_hub::publish::response::PublishResponse;
use cresset_hub::publish::{NewContribution, OwnershipClaim};
use cresset_hub::tables::Table;
use cresset_interop::misp::MISP_MEDIA_TYPE;
use cresset_protocol::ids::{ObjectUuid, ObjectVersion};
use cresset_protocol::object::cti::CtiObject;
use cresset_tasks::block_in_place;

use super::{Contribution, ContributionEntry, ContributionStatus, Contributions, EventLock, Result};

/// Key of the flag that is set once the events submitted to an earlier release are in the waiting room.
const MOVED: &str = "submissions-moved";

/// Key of the flag that is set once the owners of earlier events have been migrated to the owner register.
const REGISTERED: &str = "owners-registered";

impl Contributions {
    /// Saves an event in place of its earlier draft and copy. If it is submitted, a new copy waits for an operator; if the room
    /// refuses that, the event stays as a draft. Requires the event's lock.
    pub(crate) fn save_or_submit(&self, draft: Contribution, document: Vec<u8>, marked: CtiObject) -> Result<()> {
        let copy = (draft.state == ContributionStatus::Submitted).then(|| document.clone());
        let saved = self.save(draft, document, Some(marked))?.contribution;
        self.end_submission(&saved)?;

        match copy {
            Some(copy) => drop(self.publisher.submit_contribution(describe_for_room(saved), &copy)?),
            None => self.hub.activity().record_write(WriteAction::Saved, saved.event),
        }
        Ok(())
    }

    /// Puts the events into the waiting room that releases up to 0.5.0 only marked as submitted. They keep their ids.
    pub fn migrate_submitted_events(&self, storage: &GatewayStorage) -> Result<()> {
        let flags = storage.open(Table::MispConnectors);
        if flags.get(MOVED)?.is_some() {
            return Ok(());
        }

        for entry in self.queue.list(|draft| draft.state == ContributionStatus::Submitted)? {
            let Some(document) = self.load_document(&entry)? else { continue };
            let since = entry.contribution.since;
            let new = describe_for_room(entry.contribution);
            self.publisher.add_contribution(new, &document, since, Some(entry.number.0))?;
        }
        Ok(flags.set(MOVED, &[1])?)
    }

    /// Publishes a contribution of any format. Also returns its UUID if it was accepted.
    pub async fn publish(
        self: &Arc<Self>,
        operator: Option<u32>,
        id: u64,
        query: PublishQuery,
    ) -> Result<(PublishResponse, Option<ObjectUuid>), ServiceError> {
        let (event, draft, _lock) = self.lock_submission(id)?;
        if query.dry_run {
            return Ok((self.publisher.publish_contribution(operator, id, query).await?.0, None));
        }

        let Some(draft) = draft else {
            let (report, has_left) = self.publisher.publish_contribution(operator, id, query).await?;
            return Ok((report, has_left.then_some(event)));
        };

        if self.is_owned_by_others(&event, &draft.contribution.organisation)? {
            return Err(ServiceError::usage_error("somebody else publishes this event already").with_hint(format!(
                "`cresset review contribution reject {id}`; the other event may be hidden from the author, so do not mention it"
            )));
        }

        // Keep a copy, so that the author can still read the event if publishing is delayed.
        let copy = self.load_document(&draft)?.unwrap_or_default().into();
        let contribution = draft.contribution;

        // Do not return a publishing error yet, because the claim must be undone first.
        let previous = self.claim_ownership(&contribution)?;
        let report = self.publisher.publish_contribution(operator, id, query).await.map(|(report, _)| report);

        // The claim stands only if the event was stored, or still waits for another cause.
        let is_on_hold = report.as_ref().is_ok_and(PublishResponse::is_unsent);
        let is_stored =
            report.as_ref().is_ok_and(|report| report.objects.iter().any(|object| object.release.is_some()));
        if !is_on_hold && !is_stored {
            self.revert_claim(&contribution, previous)?;
            return Ok((report?, None));
        }

        // Record the release, so that the author can go on editing the event. One that is meant to stay here is settled too.
        let released = Contribution { since: self.hub.now(), ..contribution };
        block_in_place(|| self.record_release(released, is_on_hold, &copy))?;
        Ok((report?, Some(event)))
    }

    /// Rejects a contribution of any format. The author of a MISP event keeps it as a draft, and reads the reason.
    pub fn reject(&self, id: u64, reason: String) -> Result<(), ServiceError> {
        let (_, draft, _lock) = self.lock_submission(id)?;
        self.publisher.reject_contribution(id)?;
        if let Some(draft) = draft {
            self.queue.set_status_if_unchanged(&draft, ContributionStatus::Refused(reason), self.hub.now())?;
        }
        Ok(())
    }

    /// Keeps the author from editing a contribution, and returns its UUID and the draft that it is a copy of.
    fn lock_submission(&self, id: u64) -> Result<(ObjectUuid, Option<ContributionEntry>, EventLock), ServiceError> {
        let ((_, waiting), contributor) = self.publisher.find_contribution(id)?;
        let lock = self.try_lock(waiting.uuid).ok_or_else(|| {
            ServiceError::retryable_error("somebody is changing or publishing it")
                .with_hint("look at `cresset review contribution list` in a moment")
        })?;

        // Look it up again under the lock, since an edit in the meantime changes the id.
        self.publisher.find_contribution(id)?;
        let draft = self.queue.find(&waiting.uuid, &contributor.organisation)?;
        let is_original = |ContributionEntry { contribution: draft, .. }: &ContributionEntry| {
            draft.state == ContributionStatus::Submitted && draft.version == waiting.version
        };
        Ok((waiting.uuid, draft.filter(is_original), lock))
    }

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

fn describe_for_room(draft: Contribution) -> NewContribution {
    let Contribution { event: object, version, title, organisation, account, source, .. } = draft;
    NewContribution { media_type: MISP_MEDIA_TYPE.to_owned(), object, version, title, organisation, account, source }
}

pub(crate) fn ownership_claim(
    event: ObjectUuid,
    organisation: ObjectUuid,
    version: Option<ObjectVersion>,
) -> OwnershipClaim<'static> {
    OwnershipClaim { organisation, object: event, media_type: MISP_MEDIA_TYPE, version }
}
