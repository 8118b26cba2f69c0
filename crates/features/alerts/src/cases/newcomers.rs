//! Sends this hub's entries of a case again when another hub is brought into it.
//!
//! An entry's marking names its recipients, and only its hub can change that. So each hub publishes the next version of its own.

use std::sync::Arc;

use cresset_hub::access::{ObjectHandle, Reader};
use cresset_hub::error::{ErrorKind, ServiceError};
use cresset_hub::publish::intake::{IntakeOptions, prepare_document};
use cresset_interop::misp::MISP_MEDIA_TYPE;
use cresset_interop::misp::served::is_annotation_event;
use cresset_protocol::ids::ObjectUuid;

use super::notes::{find_annotated_object, list_annotations};
use crate::author::AlertAuthor;
use crate::case_identity::is_case;
use crate::error::AlertError;
use crate::service::AlertService;

impl AlertService {
    /// Follows the changes of cases and entries until it is dropped.
    pub(crate) async fn follow_case_participants(self: Arc<Self>) {
        // Whoever brought a hub in before this task first ran did not expect it to get the earlier entries.
        let follower = self.access.follower("case-participants");
        if let Err(error) = follower.skip_past_if_new() {
            tracing::warn!(%error, "hubs that join a case get no earlier entries until this hub is restarted");
            return;
        }
        follower.follow_arrivals(MISP_MEDIA_TYPE, |record| self.send_entries_to_newcomers(&record.object.uuid)).await;
    }

    /// Sends the entries of the case that has `changed`. It may also be an entry, which a hold window has kept back while
    /// a hub joined. Fails only for passing causes.
    pub(crate) fn send_entries_to_newcomers(&self, changed: &ObjectUuid) -> Result<(), ServiceError> {
        if !is_case(changed) && !is_annotation_event(changed) {
            return Ok(());
        }

        // TLP:RED is never sent on, so it need not be read.
        let reader = self.reader(&AlertAuthor::service()).without_red_or_authorship().for_internal_use();
        let entries = if is_case(changed) {
            list_annotations(&reader, changed)?.into_iter().map(|entry| entry.handle).collect()
        } else {
            Vec::from_iter(reader.current_handle(changed)?)
        };

        for entry in entries.iter().filter(|entry| self.is_published_here(entry)) {
            let Err(error) = self.send_entry_to_newcomers(&reader, entry).map_err(ServiceError::from) else { continue };
            self.publisher.check_ready().map_err(ServiceError::retryable_error)?;
            if matches!(error.kind, ErrorKind::Busy | ErrorKind::DiskFull) {
                return Err(error);
            }
            tracing::warn!(entry = %entry.object.uuid.hyphenated(), %error, "an entry of a case is not sent to further hubs");
        }
        Ok(())
    }

    fn send_entry_to_newcomers(&self, reader: &Reader<'_>, entry: &ObjectHandle) -> Result<(), AlertError> {
        let id = entry.object.uuid;
        let publisher = &self.publisher;
        let Some(opened) = reader.open(entry).map_err(ServiceError::from)? else { return Ok(()) };
        let Some(case) = find_annotated_object(reader, &opened)?.filter(is_case) else { return Ok(()) };

        let recipients = publisher.load_last_parameters(&id)?.addressing.to;
        let Some(draft) = self.draft_entry_for_more_hubs(reader, case, &opened, &recipients)? else { return Ok(()) };

        // The new version would displace a correction that is on hold, or escape the withdrawal of an input.
        if publisher.review().find_unsent(&id).map_err(ServiceError::from)?.is_some() {
            return Ok(());
        }
        publisher.check_inputs_still_hold(&id)?;

        // Intake gives the document its next version.
        let format = publisher.find_format(None);
        let (document, _) = prepare_document(publisher, format, draft.document, IntakeOptions::default(), None)
            .map_err(ServiceError::from)?;
        let parameters = publisher.resolve_parameters(&draft.query)?;
        let planned = publisher.plan_with_minimum_marking(&document, None, &parameters)?;

        // Nobody watches this release, so it must not take the text from the hubs that have it.
        let is_whole = planned.plan.hubs.iter().all(|hub| hub.view.is_none() || hub.held.is_empty());
        if planned.plan.releases_nothing() || !is_whole {
            return Err(ServiceError::usage_error("policy withholds it").into());
        }
        publisher.release_now(planned, &parameters)?;
        Ok(())
    }
}
