//! Finds documents that await review or a publishing delay, because deletions and stricter TLPs must apply to them too.

use std::collections::BTreeSet;
use std::sync::Arc;

use cresset_gateway::accounts::Account;
use cresset_hub::order::PublishParameters;
use cresset_hub::publish::hold;
use cresset_protocol::ids::ObjectUuid;
use cresset_provenance::queues::QueueNumber;

use super::{DraftBundle, Result, TaxiiWriter};

#[derive(Clone, Copy)]
pub(super) enum PendingLocation {
    Hold(QueueNumber),
    Review(QueueNumber),
}

impl TaxiiWriter {
    /// The account's pending documents that mention any of `ids`.
    pub(super) fn find_pending_documents(
        &self,
        account: &Account,
        ids: &BTreeSet<&str>,
    ) -> Result<Vec<(PendingLocation, DraftBundle)>> {
        let mut found = Vec::new();
        for (queue, uuid) in self.list_pending_objects()? {
            if self.load_owner(&uuid)?.is_none_or(|owner| owner.account != account.id) {
                continue;
            }

            let native = match queue {
                PendingLocation::Hold(number) => hold::load_document(&self.publisher, number)?.unwrap_or_default(),
                PendingLocation::Review(number) => self.submissions.read_document(number)?,
            };
            if String::from_utf8_lossy(&native).split('"').any(|text| ids.contains(text)) {
                let parameters = PublishParameters::default();
                found.push((queue, DraftBundle { uuid, native: Arc::new(native), parameters, objects: 0 }));
            }
        }
        Ok(found)
    }

    /// Lists the objects that are on hold, and then those that await review.
    fn list_pending_objects(&self) -> Result<Vec<(PendingLocation, ObjectUuid)>> {
        let mut pending = Vec::new();
        for (number, held) in hold::list(&self.publisher)? {
            pending.extend(held.objects.first().map(|object| (PendingLocation::Hold(number), object.0)));
        }
        for (number, submission) in self.submissions.list_pending()? {
            pending.push((PendingLocation::Review(number), submission.object));
        }
        Ok(pending)
    }

    pub(super) fn cancel_pending(&self, queue: PendingLocation) -> Result<()> {
        match queue {
            PendingLocation::Hold(number) => Ok(hold::cancel(&self.publisher, number).map(drop)?),
            PendingLocation::Review(number) => self.submissions.reject_and_destroy(number),
        }
    }
}
