//! Reads the documents and plans that await a decision, applying the viewer's policy as if they were published.

use std::sync::Arc;

use cresset_api::caller::Caller;
use cresset_gateway::accounts::Accounts;
use cresset_gateway::work::CLOSED_TITLE;
use cresset_hub::access::{AccessService, AuthorisedView, Memo, ObjectHandle, Reader};
use cresset_hub::catalog::extract_short_title;
use cresset_hub::error::ServiceError;
use cresset_hub::publish::Publisher;
use cresset_hub::withdrawal::Withdrawals;
use cresset_interop::Correction;
use cresset_protocol::ids::{ObjectUuid, ObjectVersion, UnixSeconds};
use cresset_protocol::object::marking::{HeldReason, Marking, Tlp};
use cresset_protocol::object::view::VerifiedView;
use tokio::runtime::Handle;

use super::pending::{PendingPlan, PendingPlans, PlanOrigin};
use super::release::{PendingKind, PendingSummary};

pub(super) use cresset_control::inbox::find_user_name;
pub use cresset_hub::log::two_person::derive_user_number;

#[derive(Clone)]
pub(super) struct PendingDocumentReader {
    pub(super) access: Arc<AccessService>,
    pub(super) accounts: Arc<Accounts>,
    pub(super) publisher: Arc<Publisher>,
    pub(super) pending: Arc<PendingPlans>,
    pub(super) withdrawals: Arc<Withdrawals>,
}

pub(super) struct UnpublishedObject {
    handle: ObjectHandle,
    /// The user who supplied the document, and so already knows all of it.
    author: Option<u32>,
}

#[derive(Clone)]
pub(super) struct PendingObjectSummary {
    pub(super) title: String,
    pub(super) tlp: Tlp,
    is_whole: bool,
}

impl Memo for PendingObjectSummary {
    fn heap_bytes(&self) -> usize {
        self.title.len()
    }
}

impl PendingDocumentReader {
    /// Creates a handle for an object of queue item `id`, which must be below 2^56.
    pub(super) fn build_unpublished_object(
        &self,
        (kind, id): (PendingKind, u64),
        (uuid, version): (ObjectUuid, ObjectVersion),
        since: UnixSeconds,
        author: Option<u32>,
    ) -> UnpublishedObject {
        // Put the queue kind in the top byte, so that ids cannot collide with those of other queues or of drafts.
        let number = (kind as u64 + 1) << 56 | id;
        UnpublishedObject { handle: self.access.draft_handle(uuid, version, number, since), author }
    }

    /// Parses the first object of a document. Returns `None` on a parse error, which only the command line reports.
    pub(super) fn parse_first_object(&self, media_type: Option<&str>, document: &[u8]) -> Option<VerifiedView> {
        self.publisher.parse_draft_views(media_type, document).ok()?.into_iter().next()
    }

    /// Parses the document of a review case. Policy shows a part with an unclear label to nobody until a person has looked, so
    /// this copy gets the strictest answer that a reviewer could give, TLP:RED. Policy decides on the result, and nothing is stored.
    pub(super) fn parse_for_reviewer(&self, media_type: Option<&str>, document: &[u8]) -> Option<VerifiedView> {
        let view = self.parse_first_object(media_type, document)?;
        if !view.units().markings().any(has_unclear_label) {
            return Some(view);
        }

        match self.publisher.find_format(media_type).correct(document, &Correction::Label(Tlp::Red)) {
            Ok(corrected) => self.parse_first_object(media_type, &corrected.native),
            Err(_) => Some(view),
        }
    }

    /// Summarises an object; `None` unless the reader may see all of it. The result is cached unless it contains TLP:RED.
    pub(super) fn summarise_object(
        &self,
        reader: &Reader<'_>,
        object: &UnpublishedObject,
        load: impl Fn() -> Option<VerifiedView>,
    ) -> Result<Option<PendingObjectSummary>, ServiceError> {
        // First try without TLP:RED, which is enough for most objects.
        let summarise = |authorised| Some(self.summarise_view(&authorised));
        let without_red = reader.get_or_compute_draft_memo(&object.handle, || Ok(load()), summarise)?;
        if without_red.as_ref().is_some_and(|summary| summary.is_whole) {
            return Ok(without_red.as_deref().cloned());
        }

        // Something is hidden, but the reader may be entitled to open it.
        let Some(tlp) = object.find_tlp_if_fully_readable(reader, load) else { return Ok(None) };

        // A TLP:RED title cannot be shown without logging the read.
        let title = match without_red {
            Some(summary) => summary.title.clone(),
            None => CLOSED_TITLE.to_owned(),
        };
        Ok(Some(PendingObjectSummary { title, tlp, is_whole: true }))
    }

    /// Summarises the part of an object that a reader was allowed to see.
    fn summarise_view(&self, authorised: &AuthorisedView) -> PendingObjectSummary {
        let view = authorised.view();
        let grant = authorised.grant();
        let title = extract_short_title(self.access.formats().schema(&view.share().media_type), view.units());
        PendingObjectSummary { title, tlp: grant.strictest_tlp(), is_whole: grant.shows_all_unchanged() }
    }

    /// Returns the pending plans, after dropping those that have expired or contain an object that has since been withdrawn.
    pub(super) fn prune_and_list_pending_plans(&self) -> Result<Vec<Arc<PendingPlan>>, ServiceError> {
        let now = self.publisher.log().now();
        for plan in self.pending.list() {
            let mut is_stale = plan.expires_at() <= now;
            for object in &plan.plan.objects {
                is_stale |= self
                    .withdrawals
                    .find_record(&object.table.object)?
                    .is_some_and(|withdrawal| withdrawal.at >= plan.plan.made);
            }
            if is_stale {
                self.pending.remove(plan.id);
            }
        }
        Ok(self.pending.list())
    }

    pub(super) fn find_visible_plan(
        &self,
        reader: &Reader<'_>,
        id: u64,
    ) -> Result<Option<Arc<PendingPlan>>, ServiceError> {
        let Some(plan) = self.prune_and_list_pending_plans()?.into_iter().find(|plan| plan.id == id) else {
            return Ok(None);
        };
        Ok(self.summarise_plan(reader, &plan)?.map(|_| plan))
    }

    /// Builds the row for a plan (a prepared publication of one or more objects) in the operator's list of pending
    /// decisions. Returns `None` if the plan is empty, or unless `reader` may see every object in full.
    pub(super) fn summarise_plan(
        &self,
        reader: &Reader<'_>,
        plan: &PendingPlan,
    ) -> Result<Option<PendingSummary>, ServiceError> {
        // One hidden object hides the whole plan.
        let mut summaries = Vec::new();
        for object in &plan.objects {
            // The object is not stored yet, so the access check takes its content from the plan.
            let unpublished = self.build_planned_object(plan, &object.view);
            match self.summarise_object(reader, &unpublished, || Some(object.view.clone()))? {
                Some(summary) => summaries.push(summary),
                None => return Ok(None),
            }
        }

        // The plan goes by the title of its first object, and by the strictest TLP of all.
        let Some(first) = summaries.first() else { return Ok(None) };
        let tlp = summaries.iter().map(|summary| summary.tlp).max().unwrap_or(first.tlp);
        let reason = if !plan.needs_second_person() {
            "not released yet"
        } else if self.publisher.load_approvals(&plan.plan.digest())?.is_empty() {
            "needs the approval of a second person"
        } else {
            "approved, and not released yet"
        };

        Ok(Some(PendingSummary {
            kind: PendingKind::Plan,
            id: plan.id,
            object: plan.objects.first().map(|object| object.view.share().uuid),
            title: first.title.clone(),
            tlp,
            source: find_user_name(&self.accounts, plan.maker),
            reason: reason.to_owned(),
            since: plan.plan.made,
            due: Some(plan.expires_at()),
        }))
    }

    pub(super) fn build_planned_object(&self, plan: &PendingPlan, view: &VerifiedView) -> UnpublishedObject {
        let author = match plan.input.origin {
            PlanOrigin::Upload(user) => Some(user),
            PlanOrigin::Review(_) | PlanOrigin::Contribution(_) => None,
        };
        let object = (view.share().uuid, view.share().version);
        self.build_unpublished_object((PendingKind::Plan, plan.id), object, plan.plan.made, author)
    }
}

impl UnpublishedObject {
    pub(super) fn handle(&self) -> &ObjectHandle {
        &self.handle
    }

    /// Returns the strictest TLP, if the reader may see everything as the author or with clearance for TLP:RED.
    fn find_tlp_if_fully_readable(&self, reader: &Reader<'_>, load: impl Fn() -> Option<VerifiedView>) -> Option<Tlp> {
        let is_author = self.is_authored_by(reader);
        if !reader.principal().client.cleared && !is_author {
            return None;
        }

        let whole = load()?;
        let grant = reader.with_red().unredacted_if_author(is_author).decide_draft_access(&self.handle, &whole)?;
        grant.shows_all_unchanged().then(|| grant.strictest_tlp())
    }

    /// Returns the object only if the reader may see all of it. Reads of TLP:RED are logged.
    pub(super) fn open_if_fully_visible(
        &self,
        reader: &Reader<'_>,
        whole: VerifiedView,
    ) -> Result<Option<AuthorisedView>, ServiceError> {
        let authorised =
            reader.with_red().unredacted_if_author(self.is_authored_by(reader)).open_draft(&self.handle, whole)?;
        Ok(authorised.filter(|authorised| authorised.grant().shows_all_unchanged()))
    }

    fn is_authored_by(&self, reader: &Reader<'_>) -> bool {
        self.author == Some(derive_reader_user_number(reader))
    }
}

/// The numeric user id that identifies the reader's account in the record of operator actions.
pub(super) fn derive_reader_user_number(reader: &Reader<'_>) -> u32 {
    derive_user_number(&reader.principal().account)
}

pub(super) fn identify_caller(reader: &Reader<'_>) -> Caller {
    Caller { uid: Some(derive_reader_user_number(reader)) }
}

/// Whether a part is held because its label is unknown, or only looks like a TLP label.
pub(super) fn has_unclear_label(marking: &Marking) -> bool {
    matches!(marking.held, Some(HeldReason::UnknownLabel | HeldReason::LookAlikeLabel))
}

/// The error for both missing and hidden items, so that callers cannot tell them apart.
pub(super) fn not_found_error() -> ServiceError {
    ServiceError::not_found_with_message("no such pending item, or your account may not see it")
        .with_hint("somebody may have decided on it already")
}

/// Runs asynchronous control logic from a blocking thread.
pub(super) fn block_on<T>(work: impl Future<Output = T>) -> T {
    Handle::current().block_on(work)
}
