//! Lets operators list, inspect, publish and reject submitted events. Drafts are not shown to them.

use std::sync::Arc;

use cresset_gateway::accounts::Accounts;
use cresset_hub::error::ServiceError;
use cresset_hub::publish::request::PublishQuery;
use cresset_hub::publish::response::PublishResponse;
use cresset_protocol::ids::ObjectUuid;
use serde::{Deserialize, Serialize};

use super::{Contribution, ContributionEntry, ContributionStatus, Contributions, EventLock, Result};

/// The submissions that await an operator.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ContributionList {
    /// Oldest first.
    pub contributions: Vec<ContributionSummary>,
}

/// A submitted event.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ContributionSummary {
    /// The contribution's id in commands. It changes whenever the author edits the event.
    pub id: u64,
    /// Hyphenated UUID of the event.
    pub event: String,
    pub version: u64,
    pub title: String,
    /// Name of the account that submitted it; its pseudonym if the account is removed.
    pub account: String,
    /// Name of its organisation.
    pub organisation: String,
    /// When it was submitted, in POSIX seconds.
    pub since: u64,
    /// Whether somebody else has published an event with this UUID. That event may be hidden from the author.
    #[serde(default)]
    pub taken: bool,
    /// Its format, unless it is a MISP event.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub media_type: Option<String>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PublishContribution {
    pub id: u64,
    /// Sharing groups by name or hexadecimal id, comma-separated.
    pub group: Option<String>,
    /// Hubs by country, domain or hexadecimal id, comma-separated.
    pub to: Option<String>,
    /// Only show the plan, without releasing anything.
    #[serde(default)]
    pub dry_run: bool,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RefuseContribution {
    pub id: u64,
    /// The reason, which is shown to the author.
    pub reason: String,
}

impl Contributions {
    /// The entries that wait for an operator.
    pub fn refresh_and_list_submitted(&self) -> Result<Vec<ContributionEntry>> {
        let mut submitted = Vec::new();
        for entry in self.queue.list(|one| one.state == ContributionStatus::Submitted)? {
            submitted.extend(
                self.refresh_hold_status(entry)?
                    .filter(|entry| entry.contribution.state == ContributionStatus::Submitted),
            );
        }
        Ok(submitted)
    }

    pub fn summarise_submitted(&self, accounts: &Accounts) -> Result<Vec<ContributionSummary>> {
        self.refresh_and_list_submitted()?.iter().map(|entry| self.summarise(accounts, entry)).collect()
    }

    /// One submitted contribution with its document.
    pub fn load_submission(
        &self,
        accounts: &Accounts,
        id: u64,
    ) -> Result<(ContributionSummary, Vec<u8>), ServiceError> {
        let entry = self.find_submission(id)?;
        Ok((self.summarise(accounts, &entry)?, self.load_submitted_document(&entry)?))
    }

    /// Publishes a submission like any other document, subject to policy, approvals and the hold window. Also returns the event's
    /// UUID if it was accepted.
    pub async fn publish(
        self: &Arc<Self>,
        operator: Option<u32>,
        id: u64,
        query: PublishQuery,
    ) -> Result<(PublishResponse, Option<ObjectUuid>), ServiceError> {
        let (entry, _lock) = self.lock_submission(id)?;
        let document = self.load_submitted_document(&entry)?;
        let contribution = entry.contribution;
        let query = PublishQuery { source: contribution.source.clone(), ..query };
        if query.dry_run {
            return Ok((self.publisher.publish(operator, document, query).await?, None));
        }

        let event = contribution.event;
        if self.is_owned_by_others(&event, &contribution.organisation)? {
            return Err(ServiceError::usage_error("somebody else publishes this event already").with_hint(format!(
                "`cresset review contribution reject {id}`; the other event may be hidden from the author, so do not mention it"
            )));
        }

        // Keep a copy, so that the author can still read the event if publishing is delayed.
        let copy = document.clone().into();

        // Do not return a publishing error yet, because the claim must be undone first.
        let previous = self.claim_ownership(&contribution)?;
        let report = self.publisher.publish(operator, document, query).await;

        // The claim stands only if the event went out, or is on hold: delayed so that it can still be cancelled.
        let is_on_hold = report.as_ref().is_ok_and(PublishResponse::is_unsent);
        let is_stored =
            report.as_ref().is_ok_and(|report| report.objects.iter().any(|object| object.release.is_some()));
        if !is_on_hold && !is_stored {
            self.revert_claim(&contribution, previous)?;
            return Ok((report?, None));
        }

        // Record the release, so that the author can go on editing the event.
        let this = self.clone();
        let released = Contribution { since: self.hub.now(), ..contribution };
        let record = move || this.record_release(released, is_on_hold, &copy);
        cresset_tasks::spawn_blocking(record).await.map_err(|_| ServiceError::internal("publishing stopped"))??;
        Ok((report?, Some(event)))
    }

    /// Rejects a submission. The reason is shown to its author.
    pub fn reject_submission(
        &self,
        accounts: &Accounts,
        id: u64,
        reason: String,
    ) -> Result<ContributionSummary, ServiceError> {
        let (entry, _lock) = self.lock_submission(id)?;
        let summary = self.summarise(accounts, &entry)?;
        self.queue.set_status_if_unchanged(&entry, ContributionStatus::Refused(reason), self.hub.now())?;
        Ok(summary)
    }

    fn find_submission(&self, id: u64) -> Result<ContributionEntry, ServiceError> {
        self.refresh_and_list_submitted()?.into_iter().find(|entry| entry.number.0 == id).ok_or_else(|| {
            ServiceError::not_found_with_message(format!("no pending contribution {id}"))
                .with_hint("`cresset review contribution list` shows the pending ones; a contribution gets a new number when it is edited")
        })
    }

    fn lock_submission(&self, id: u64) -> Result<(ContributionEntry, EventLock), ServiceError> {
        let lock = self.try_lock(self.find_submission(id)?.contribution.event).ok_or_else(|| {
            ServiceError::retryable_error("the author is editing it")
                .with_hint("look at `cresset review contribution list` in a moment")
        })?;
        // Look it up again under the lock, since an edit in the meantime changes the id.
        Ok((self.find_submission(id)?, lock))
    }

    fn load_submitted_document(&self, entry: &ContributionEntry) -> Result<Vec<u8>, ServiceError> {
        self.load_document(entry)?.ok_or_else(|| ServiceError::not_found("the contribution's document"))
    }

    fn summarise(&self, accounts: &Accounts, entry: &ContributionEntry) -> Result<ContributionSummary> {
        let Contribution { event, version, title, organisation, account, since, .. } = &entry.contribution;
        let accounts = accounts.snapshot();
        let known = accounts.get(account);
        Ok(ContributionSummary {
            id: entry.number.0,
            event: event.hyphenated(),
            version: version.0,
            title: title.clone(),
            account: known.map_or_else(|| account.to_string(), |known| known.name.clone()),
            organisation: known.map(|known| known.organisation.name.clone()).unwrap_or_default(),
            since: since.0,
            taken: self.is_owned_by_others(event, organisation)?,
            media_type: None,
        })
    }
}
