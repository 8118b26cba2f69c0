//! Contributions: documents that wait in the room for an operator, from accounts that may not publish them.
//!
//! A contribution is neither planned nor stored, and reserves no UUID. Its approval publishes it like any other document.

use std::sync::Arc;

use cresset_protocol::ids::{ObjectUuid, ObjectVersion, UnixSeconds};
use cresset_provenance::StoreError;
use cresset_provenance::queues::QueueNumber;
use tokio::runtime::Handle;

use crate::access::AccountId;
use crate::activity::WriteAction;
use crate::catalog::CatalogSummary;
use crate::error::ServiceError;
use crate::order::PublishParameters;
use crate::publish::request::PublishQuery;
use crate::publish::response::PublishResponse;
use crate::publish::{OwnershipClaim, Publisher};
use crate::review::{Cause, Contributor, Numbered, Waiting};

const PER_ORGANISATION_MAX: usize = 2_000;
const BYTES_PER_ORGANISATION_MAX: u64 = 256 << 20;
const CONTRIBUTIONS_MAX: usize = 20_000;
const BYTES_MAX: u64 = 2 << 30;
const TITLE_CHARS_MAX: usize = 300;

/// What an account says of a document that has one object.
#[derive(Clone, Debug)]
pub struct NewContribution {
    pub media_type: String,
    pub object: ObjectUuid,
    pub version: ObjectVersion,
    pub title: String,
    pub organisation: ObjectUuid,
    pub account: AccountId,
    /// What `sharing.toml` calls its sender. Releases up to 0.5.0 did not record it.
    pub source: Option<String>,
}

impl Publisher {
    /// Lets a document wait, in place of the one that its organisation has submitted for the object. Returns its id.
    pub fn submit_contribution(&self, new: NewContribution, document: &[u8]) -> Result<u64, ServiceError> {
        let mut others = self.review.list_contributors()?;
        others.retain(|(object, other)| (*object, other.organisation) != (new.object, new.organisation));
        check_quota(others.iter().map(|(_, other)| other), new.organisation, document.len() as u64)?;

        let object = new.object;
        let number = self.add_contribution(new, document, self.log.now(), None)?;
        self.log.activity.record_write(WriteAction::Saved, object);
        Ok(number.0)
    }

    /// Like [`Self::submit_contribution`] without the quota, for what has waited already. It keeps `former_id`, if it has one.
    pub fn add_contribution(
        &self,
        new: NewContribution,
        document: &[u8],
        since: UnixSeconds,
        former_id: Option<u64>,
    ) -> Result<QueueNumber, StoreError> {
        let NewContribution { media_type, object, version, title, organisation, account, source } = new;
        let replaced = self.review.find_contribution_of(&object, &organisation)?;

        // What cannot be parsed still waits, so that an operator learns of it.
        let claim = OwnershipClaim { organisation, object, media_type: &media_type, version: Some(version) };
        let is_contested = self.find_foreign_stix_id(&claim, document).is_ok_and(|id| id.is_some());
        let marked = self.parse_marked_objects(Some(&media_type), document).ok().and_then(|mut all| all.pop());
        let schema = self.catalog.formats.schema(&media_type);
        let outline = marked.and_then(|marked| CatalogSummary::from_units(&marked.units, schema));

        let contributor = Contributor { organisation, account, bytes: document.len() as u64, is_contested };
        let order = PublishParameters { media_type: Some(media_type), source, ..PublishParameters::default() };
        let waiting = Waiting {
            title: title.chars().take(TITLE_CHARS_MAX).collect(),
            causes: vec![Cause::Contribution(contributor)],
            outline: outline.map(CatalogSummary::into_outline),
            former_id,
            ..Waiting::new((object, version), order, since)
        };

        // The new document is stored first, so that a failure cannot lose both.
        let number = self.review.add_waiting(&[(waiting, document)])?.pop();
        self.review.remove_waiting(replaced.as_slice())?;
        number.ok_or(StoreError::Inconsistent { what: "contribution" })
    }

    /// Lets a redacted `document` wait in place of a contribution's, under a new id, so that an operator publishes what they read.
    pub(crate) fn replace_contribution(
        &self,
        (number, waiting): Numbered,
        Contributor { organisation, account, .. }: Contributor,
        document: &[u8],
    ) -> Result<(), StoreError> {
        let _deciding = self.room.contributions.lock([waiting.uuid].into());
        if self.review.load_waiting([number])?.is_empty() {
            return Ok(());
        }

        let Waiting { uuid: object, version, title, since, order, .. } = waiting;
        let media_type = order.media_type.unwrap_or_default();
        let new = NewContribution { media_type, object, version, title, organisation, account, source: order.source };
        self.add_contribution(new, document, since, None).map(drop)
    }

    /// The contribution that commands call `id`.
    pub fn find_contribution(&self, id: u64) -> Result<(Numbered, Contributor), ServiceError> {
        let found = self.review.find_contribution(id)?;
        found.and_then(|entry| entry.1.contributor().map(|contributor| (entry, contributor))).ok_or_else(|| {
            ServiceError::not_found_with_message(format!("no pending contribution {id}")).with_hint(
                "`cresset review contribution list` shows the pending ones; a contribution gets a new number when it is edited",
            )
        })
    }

    /// Whether a contribution would replace somebody else's object. This quick check may miss STIX objects that were published
    /// after it, so its approval checks again.
    pub fn is_contribution_taken(&self, (number, waiting): &Numbered) -> Result<bool, StoreError> {
        let Some(contributor) = waiting.contributor() else { return Ok(false) };
        let claim = build_claim(waiting, contributor);
        if self.has_other_owner(&claim)? {
            return Ok(true);
        }

        let document = if contributor.is_contested { self.review.load_document(*number)? } else { None };
        Ok(document.is_some_and(|document| self.find_foreign_stix_id(&claim, &document).is_ok_and(|id| id.is_some())))
    }

    /// Publishes a contribution for its organisation, and returns whether it has left the room. One that is merely stored goes on
    /// waiting, so that the operator can name recipients.
    pub async fn publish_contribution(
        self: &Arc<Self>,
        operator: Option<u32>,
        id: u64,
        query: PublishQuery,
    ) -> Result<(PublishResponse, bool), ServiceError> {
        let service = self.clone();
        self.run_blocking_with_service(move |_| {
            let ((_, waiting), _) = service.find_contribution(id)?;
            let _deciding = service.room.contributions.lock([waiting.uuid].into());

            // Another decision may have come before the lock.
            let (entry, contributor) = service.find_contribution(id)?;
            let document = service.review.load_document(entry.0)?;
            let document = document.ok_or_else(|| ServiceError::not_found("the contribution's document"))?;

            let is_dry_run = query.dry_run;
            if !is_dry_run {
                let hint = format!("`cresset review contribution reject {id}`");
                service
                    .claim_contribution(&build_claim(&waiting, contributor), &document)
                    .map_err(|error| error.with_hint(hint))?;
            }

            let PublishParameters { media_type, source, .. } = waiting.order;
            let source = source.or_else(|| service.catalog.find_source_of_organisation(&contributor.organisation));
            let query = PublishQuery { media_type, source, ..query };
            let response = Handle::current().block_on(service.publish(operator, document.to_vec(), query))?;

            let is_accepted = response.is_unsent() || response.objects.iter().any(|one| one.not_released.is_none());
            let has_left = is_accepted && !is_dry_run;
            if has_left {
                service.review.remove_waiting(&[entry])?;
            }
            Ok((response, has_left))
        })
        .await
    }

    fn claim_contribution(&self, claim: &OwnershipClaim<'_>, document: &[u8]) -> Result<(), ServiceError> {
        if let Some(id) = self.find_foreign_stix_id(claim, document)? {
            return Err(ServiceError::usage_error(format!("somebody else publishes {id} already")));
        }
        self.claim_object(claim)
    }

    /// Destroys a contribution with its document. Fails if an operator has published it meanwhile.
    pub fn reject_contribution(&self, id: u64) -> Result<(), ServiceError> {
        let ((_, waiting), _) = self.find_contribution(id)?;
        let _deciding = self.room.contributions.lock([waiting.uuid].into());
        Ok(self.review.remove_waiting(&[self.find_contribution(id)?.0])?)
    }
}

fn build_claim(waiting: &Waiting, contributor: Contributor) -> OwnershipClaim<'_> {
    OwnershipClaim {
        organisation: contributor.organisation,
        object: waiting.uuid,
        media_type: waiting.order.media_type.as_deref().unwrap_or_default(),
        version: Some(waiting.version),
    }
}

/// Fails unless a document of this size fits beside the `others`.
fn check_quota<'a>(
    others: impl Iterator<Item = &'a Contributor> + Clone,
    organisation: ObjectUuid,
    bytes: u64,
) -> Result<(), ServiceError> {
    let own = others.clone().filter(|other| other.organisation == organisation);
    if own.clone().count() >= PER_ORGANISATION_MAX
        || bytes + own.map(|other| other.bytes).sum::<u64>() > BYTES_PER_ORGANISATION_MAX
    {
        return Err(ServiceError::retryable_error(
            "this organisation has 2000 contributions or 256 MiB awaiting review",
        ));
    }

    if others.clone().count() >= CONTRIBUTIONS_MAX || bytes + others.map(|other| other.bytes).sum::<u64>() > BYTES_MAX {
        return Err(ServiceError::retryable_error(
            "this hub has no room for more contributions until an operator reviews some",
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(organisation: u8, bytes: u64) -> Contributor {
        let account = AccountId::from_connector_name("a client");
        Contributor { organisation: ObjectUuid([organisation; 16]), account, bytes, is_contested: false }
    }

    #[test]
    fn no_organisation_fills_the_room() {
        let fits = |waiting: &[Contributor], organisation| {
            check_quota(waiting.iter(), ObjectUuid([organisation; 16]), 1).is_ok()
        };
        for waiting in [vec![of(1, 1); PER_ORGANISATION_MAX], vec![of(1, BYTES_PER_ORGANISATION_MAX)]] {
            assert!(!fits(&waiting, 1));
            assert!(fits(&waiting, 2));
        }

        let waiting: Vec<_> = (1..=8).map(|organisation| of(organisation, BYTES_PER_ORGANISATION_MAX)).collect();
        assert!(!fits(&waiting, 9));
    }
}
