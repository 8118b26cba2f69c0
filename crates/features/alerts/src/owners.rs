//! Records who sent an alert, and checks who may change it.

use cresset_hub::error::ServiceError;
use cresset_hub::publish::OwnershipClaim;
use cresset_protocol::ids::ObjectUuid;

use crate::author::AlertAuthor;
use crate::error::AlertError;
use crate::release::AlertRelease;
use crate::service::AlertService;
use crate::views::AlertSendResult;

impl AlertService {
    /// Releases a new alert, early warning or message, which then belongs to its author's organisation.
    pub(crate) fn record_owner_and_publish(
        &self,
        author: &AlertAuthor,
        release: AlertRelease,
    ) -> Result<AlertSendResult, ServiceError> {
        if let Some(organisation) = author.organisation() {
            let new = &release.planned.parsed.object;
            let object = new.uuid;
            let version = Some(new.version);
            self.publisher.claim_object(&OwnershipClaim {
                organisation,
                object,
                media_type: &new.media_type,
                version,
            })?;
            self.senders.set(&object.hyphenated(), author.principal().account.as_bytes())?;
        }
        self.publish_release(author, release)
    }

    /// Checks that `author` may change an alert: `author` must have sent it, or have the alert role in the organisation that owns it.
    pub(crate) fn check_may_change(&self, author: &AlertAuthor, id: &ObjectUuid) -> Result<(), AlertError> {
        let owner = self.publisher.find_owner(id).map_err(ServiceError::from)?;
        let sender = self.senders.get(&id.hyphenated()).map_err(ServiceError::from)?;
        let is_sender = sender.is_some_and(|sender| sender == author.principal().account.as_bytes());
        if is_sender || owner.is_some_and(|owner| author.may_change(owner)) {
            return Ok(());
        }
        Err(AlertError::Forbidden(
            "somebody else has sent this alert; only its sender, its organisation's accounts with the alert role and the \
             hub's operators may change it",
        ))
    }
}
