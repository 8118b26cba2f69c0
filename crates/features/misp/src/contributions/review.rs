//! Puts submitted events into the waiting room, and shows their authors what an operator decides.

use std::sync::Arc;

use cresset_gateway::storage::GatewayStorage;
use cresset_hub::error::ServiceError;
use cresset_hub::publish::NewContribution;
use cresset_hub::publish::request::PublishQuery;
use cresset_hub::publish::response::PublishResponse;
use cresset_hub::tables::Table;
use cresset_interop::misp::MISP_MEDIA_TYPE;
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::cti::CtiObject;
use cresset_tasks::block_in_place;

use super::{Contribution, ContributionEntry, ContributionStatus, Contributions, EventLock, Result};

/// Key of the flag that is set once the events submitted to an earlier release are in the waiting room.
const MOVED: &str = "submissions-moved";

impl Contributions {
    /// Saves an event, and lets a copy wait for an operator. If the room refuses that, the event stays as a draft. Requires the
    /// event's lock.
    pub(crate) fn save_and_submit(&self, draft: Contribution, document: Vec<u8>, marked: CtiObject) -> Result<()> {
        let saved = self.save(draft, document.clone(), Some(marked))?;
        self.publisher.submit_contribution(describe_for_room(saved.contribution), &document)?;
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
        let Some(draft) = draft.filter(|_| !query.dry_run) else {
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
        block_in_place(|| {
            self.cancel_waiting(&contribution)?;
            self.record_release(Contribution { since: self.hub.now(), ..contribution }, is_on_hold, &copy)
        })?;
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
        Ok((waiting.uuid, draft.filter(|draft| draft.contribution.state == ContributionStatus::Submitted), lock))
    }
}

fn describe_for_room(draft: Contribution) -> NewContribution {
    let Contribution { event: object, version, title, organisation, account, source, .. } = draft;
    NewContribution { media_type: MISP_MEDIA_TYPE.to_owned(), object, version, title, organisation, account, source }
}
