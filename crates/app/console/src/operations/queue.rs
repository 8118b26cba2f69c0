//! Merges everything that awaits a decision into one list, for the release pages and the inbox: review cases, contributions, release
//! plans and delayed publishes.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use cresset_control::contributions::ContributionService;
use cresset_control::publish::CancelPublishRequest;
use cresset_control::publish::holds::HeldPublishService;
use cresset_control::review::cases::format_unit_value;
use cresset_control::review::{ReviewDecisionRequest, ReviewService};
use cresset_gateway::work::{CLOSED_TITLE, WorkItem, WorkKind, WorkSource, derive_version};
use cresset_hub::access::{AuthorisedView, Reader};
use cresset_hub::error::ServiceError;
use cresset_hub::publish::parse_single_object_with_warnings;
use cresset_hub::review::{self, ReceivedCase, Waiting};
use cresset_hub::text::escape_untrusted;
use cresset_interop::{Correction, CorrectionError};
use cresset_misp::contributions::{ContributionSummary, RefuseContribution};
use cresset_protocol::ids::{ObjectUuid, ObjectVersion, UnixSeconds};
use cresset_protocol::object::cti::UnitKind;
use cresset_protocol::object::marking::Tlp;
use cresset_protocol::object::view::VerifiedView;
use cresset_provenance::queues::QueueNumber;
use cresset_ui::text::capitalise_first_letter;

use super::documents::{
    PendingDocumentReader, PendingObjectSummary, UnpublishedObject, has_unclear_label, identify_caller, not_found_error,
};
use super::pending::PendingPlan;
use super::release::{OpenQuestionKind, PendingDetails, PendingKind, PendingSummary, QueueDecision, ReleaseOptions};

/// The hub's decision queues. A releasable document is visible only to people who may see all of it.
pub(crate) struct DecisionQueues {
    pub(super) documents: PendingDocumentReader,

    pub(super) reviews: ReviewService,
    pub(super) submissions: ContributionService,
    pub(super) holds: HeldPublishService,
}

/// A queue item before the viewer's policy is applied.
struct QueueItem {
    kind: PendingKind,
    id: u64,
    since: UnixSeconds,
    due: Option<UnixSeconds>,
    payload: QueuePayload,
}

enum QueuePayload {
    Received(ReceivedCase),
    Review(Waiting),
    Contribution(ContributionSummary),
    Plan(Arc<PendingPlan>),
}

impl DecisionQueues {
    /// Returns the first `limit` visible items by deadline, then those without one, oldest first. Never reads TLP:RED.
    pub(crate) fn list_pending(&self, reader: &Reader<'_>, limit: usize) -> Result<Vec<PendingSummary>, ServiceError> {
        let mut items = self.load_items(&PendingKind::ALL)?;
        items.sort_by_key(|item| (item.due.is_none(), item.due, item.since));
        let items = items.iter().take_while(|_| !reader.is_cancelled());
        items.filter_map(|item| self.summarise_item(reader, item).transpose()).take(limit).collect()
    }

    /// Summarises one item; `None` if it is absent or hidden. Never reads TLP:RED.
    pub(crate) fn find_summary(
        &self,
        reader: &Reader<'_>,
        kind: PendingKind,
        id: u64,
    ) -> Result<Option<PendingSummary>, ServiceError> {
        let Some(item) = self.find_item(kind, id)? else { return Ok(None) };
        self.summarise_item(reader, &item)
    }

    /// Fails, with the same error, if an item is absent or hidden from the reader.
    pub(super) fn require_visible(&self, reader: &Reader<'_>, kind: PendingKind, id: u64) -> Result<(), ServiceError> {
        self.find_summary(reader, kind, id)?.ok_or_else(not_found_error)?;
        Ok(())
    }

    /// Like [`Self::require_visible`], and logs the read if the item has TLP:RED content.
    pub(super) fn require_opened(&self, reader: &Reader<'_>, kind: PendingKind, id: u64) -> Result<(), ServiceError> {
        let item = self.find_item(kind, id)?.ok_or_else(not_found_error)?;
        self.open_content(reader, &item)?.ok_or_else(not_found_error)?;
        Ok(())
    }

    /// Loads the content and details of an item that awaits an operator's decision. Returns `None` if it is absent
    /// or hidden from `reader`. Release plans are opened elsewhere.
    pub(crate) fn load_item_details_if_visible(
        &self,
        reader: &Reader<'_>,
        kind: PendingKind,
        id: u64,
    ) -> Result<Option<PendingDetails>, ServiceError> {
        let Some(item) = self.find_item(kind, id)? else { return Ok(None) };
        let Some(summary) = self.summarise_item(reader, &item)? else { return Ok(None) };
        let Some(view) = self.open_content(reader, &item)? else { return Ok(None) };

        let mut details = PendingDetails {
            summary,
            view,
            questions: Vec::new(),
            unclear_labels: Vec::new(),
            options: ReleaseOptions::default(),
            obstacle: None,
            replaces: Vec::new(),
        };
        match item.payload {
            QueuePayload::Received(case) => details.obstacle = case.reason.remedy().map(str::to_owned),
            QueuePayload::Review(case) => {
                (details.questions, details.unclear_labels) = self.find_open_questions(id, &case)?;
                details.options = self.recover_release_options(&case);
                details.obstacle = case.stop_reason().map(str::to_owned);
            }
            QueuePayload::Contribution(contribution) => {
                let replaced = self.submissions.find_replaced_objects(&self.documents.accounts, id)?;
                if contribution.taken || replaced.iter().any(|object| object.foreign) {
                    details.obstacle =
                        Some("somebody else publishes an object with its UUID, or with one of its STIX ids".to_owned());
                }
                details.replaces = replaced.into_iter().map(|object| object.id).collect();
            }

            QueuePayload::Plan(_) => {}
        }

        Ok(Some(details))
    }

    /// Opens the first object of an item under the reader's policy. Reads of TLP:RED are logged.
    fn open_content(&self, reader: &Reader<'_>, item: &QueueItem) -> Result<Option<AuthorisedView>, ServiceError> {
        if let QueuePayload::Received(case) = &item.payload {
            let Some(handle) = self.reviews.find_object_handle(case)? else { return Ok(None) };
            return Ok(reader.with_red().open(&handle)?);
        }

        match (self.build_unpublished_object(item), self.load_content(item)) {
            (Some(object), Some(whole)) => object.open_if_fully_visible(reader, whole),
            _ => Ok(None),
        }
    }

    /// Carries out an operator's decision to admit or reject item `id` of the queue `kind`. Fails if `reader` may
    /// not see the item. The service that owns the queue records the decision with its `reason`; a plan (a prepared
    /// publication) is simply discarded.
    pub(crate) fn apply_decision(
        &self,
        reader: &Reader<'_>,
        kind: PendingKind,
        id: u64,
        decision: QueueDecision,
        reason: &str,
    ) -> Result<(), ServiceError> {
        self.require_visible(reader, kind, id)?;

        let caller = identify_caller(reader);
        let reason = reason.to_owned();
        match (kind, decision) {
            // Admitting accepts an object that was stopped on arrival. Our own documents are published through a
            // plan instead.
            (PendingKind::Received, QueueDecision::Admit) => {
                self.reviews.decide_case(caller, ReviewDecisionRequest::Release { id, reason }).map(drop)
            }
            (_, QueueDecision::Admit) => Err(ServiceError::usage_error("only another hub's object can be admitted")),

            // Each queue has its own way to reject an item.
            (PendingKind::Received | PendingKind::Review, QueueDecision::Reject) => {
                self.reviews.decide_case(caller, ReviewDecisionRequest::Drop { id, reason }).map(drop)
            }
            (PendingKind::Contribution, QueueDecision::Reject) => {
                let request = RefuseContribution { id, reason };
                self.submissions.refuse_contribution(&self.documents.accounts, caller, request).map(drop)
            }
            (PendingKind::Plan, QueueDecision::Reject) => {
                let existed = self.documents.pending.remove(id);
                if existed { Ok(()) } else { Err(not_found_error()) }
            }

            // A hold is a delayed publication, so rejecting it cancels it before it is sent.
            (PendingKind::Hold, QueueDecision::Reject) => {
                self.holds.cancel_publish(caller, CancelPublishRequest { id, reason }).map(drop)
            }
        }
    }

    /// Loads the items of the queues in `kinds`, without applying any reader's policy.
    fn load_items(&self, kinds: &[PendingKind]) -> Result<Vec<QueueItem>, ServiceError> {
        let publisher = &self.documents.publisher;
        let mut items = Vec::new();
        let mut add = |kind, id, since, due, payload| items.push(QueueItem { kind, id, since, due, payload });

        // Received and own review cases share one queue, so asking for either kind returns both.
        if [PendingKind::Received, PendingKind::Review, PendingKind::Hold].iter().any(|kind| kinds.contains(kind)) {
            for (number, case) in review::load_cases(publisher.review())? {
                let since = case.opened_at();
                let due = Some(review::case_deadline(publisher.review(), &case));
                let (kind, payload) = match case {
                    review::ReviewQueueCase::Received(case) => (PendingKind::Received, QueuePayload::Received(case)),
                    review::ReviewQueueCase::Own(case) if case.held_until().is_some() => {
                        add(PendingKind::Hold, number.0, since, case.held_until(), QueuePayload::Review(case));
                        continue;
                    }
                    review::ReviewQueueCase::Own(case) => (PendingKind::Review, QueuePayload::Review(case)),
                };
                add(kind, number.0, since, due, payload);
            }
        }

        if kinds.contains(&PendingKind::Contribution) {
            for sent in self.submissions.list_contributions(&self.documents.accounts)?.contributions {
                add(
                    PendingKind::Contribution,
                    sent.id,
                    UnixSeconds(sent.since),
                    None,
                    QueuePayload::Contribution(sent),
                );
            }
        }

        if kinds.contains(&PendingKind::Plan) {
            for plan in self.documents.prune_and_list_pending_plans()? {
                add(PendingKind::Plan, plan.id, plan.plan.made, Some(plan.expires_at()), QueuePayload::Plan(plan));
            }
        }

        Ok(items)
    }

    fn find_item(&self, kind: PendingKind, id: u64) -> Result<Option<QueueItem>, ServiceError> {
        Ok(self.load_items(&[kind])?.into_iter().find(|item| item.kind == kind && item.id == id))
    }

    /// Summarises a queue item for a list: its title, where it came from and why it waits. `None` if it is hidden.
    fn summarise_item(&self, reader: &Reader<'_>, item: &QueueItem) -> Result<Option<PendingSummary>, ServiceError> {
        let (source, reason) = match &item.payload {
            QueuePayload::Received(case) => return self.summarise_received_case(reader, item, case),
            QueuePayload::Plan(plan) => return self.documents.summarise_plan(reader, plan),
            QueuePayload::Review(case) => (case.source.clone(), case.describe()),
            QueuePayload::Contribution(contribution) => {
                (contribution.organisation.clone(), format!("submitted by {}", contribution.account))
            }
        };
        let Some(object) = self.build_unpublished_object(item) else { return Ok(None) };
        let content = self.documents.summarise_object(reader, &object, || self.load_content(item))?;
        let Some(PendingObjectSummary { title, tlp, .. }) = content else { return Ok(None) };

        // A review case's source comes from its document, so hide it along with a TLP:RED title.
        let source = if title == CLOSED_TITLE { String::new() } else { source };
        let QueueItem { kind, id, since, due, .. } = *item;
        Ok(Some(PendingSummary {
            kind,
            id,
            object: Some(object.handle().object.uuid),
            title,
            tlp,
            source,
            reason,
            since,
            due,
        }))
    }

    /// Builds the row in the operator's list of pending decisions for another hub's object that was stopped on
    /// arrival for review. Title, sender and reason are each reduced to what `reader` may know. Returns `None` if
    /// the object is gone or the reader may see none of it.
    fn summarise_received_case(
        &self,
        reader: &Reader<'_>,
        item: &QueueItem,
        case: &ReceivedCase,
    ) -> Result<Option<PendingSummary>, ServiceError> {
        let Some(handle) = self.reviews.find_object_handle(case)? else { return Ok(None) };

        // The grant says which parts the reader may see, counting those labelled TLP:RED.
        let Some(grant) = reader.with_red().decide_grant_uncached(&handle)? else { return Ok(None) };

        // Read the title without TLP:RED access, so that listing an item never causes a logged read.
        let title = match reader.decide_grant_uncached(&handle)? {
            Some(title_grant) => {
                reader.describe_and_log_red_read(&handle, &title_grant)?.title.unwrap_or_default().to_owned()
            }
            None => CLOSED_TITLE.to_owned(),
        };

        // Name the sending hub, unless it must stay anonymous to this reader.
        let snapshot = self.documents.publisher.membership().snapshot();
        let source = match snapshot.roster.hub(&handle.origin) {
            Some(hub) if !grant.is_anonymous() => format!("{} {}", hub.country, hub.domain),
            _ => String::new(),
        };

        // The detailed reason may count or quote units that the reader may not see.
        let reason = if grant.is_unrestricted() { case.words.clone() } else { case.reason.code().replace('-', " ") };
        let QueueItem { kind, id, since, due, .. } = *item;
        let object = Some(handle.object.uuid);
        Ok(Some(PendingSummary { kind, id, object, title, tlp: grant.strictest_tlp(), source, reason, since, due }))
    }

    /// Identifies the first object of the item's unpublished document. Plans and other hubs' objects are read differently: `None`.
    fn build_unpublished_object(&self, item: &QueueItem) -> Option<UnpublishedObject> {
        let (object, author) = match &item.payload {
            QueuePayload::Review(case) => ((case.uuid, case.version), case.held_until().and(case.publisher)),
            QueuePayload::Contribution(contribution) => {
                ((ObjectUuid::parse_hyphenated(&contribution.event).ok()?, ObjectVersion(contribution.version)), None)
            }

            QueuePayload::Received(_) | QueuePayload::Plan(_) => return None,
        };
        Some(self.documents.build_unpublished_object((item.kind, item.id), object, item.since, author))
    }

    /// Loads an item's content. Ignores errors, so that one damaged document does not break the list; the health page reports
    /// damage.
    fn load_content(&self, item: &QueueItem) -> Option<VerifiedView> {
        let number = QueueNumber(item.id);
        let (media_type, document) = match &item.payload {
            QueuePayload::Review(case) => {
                let document = self.reviews.load_document(number).ok()?;
                return self.documents.parse_for_reviewer(case.order.media_type.as_deref(), &document);
            }
            QueuePayload::Contribution(contribution) => (
                contribution.media_type.clone(),
                self.submissions.load_summary_and_document(&self.documents.accounts, item.id).ok()?.1,
            ),

            QueuePayload::Received(_) | QueuePayload::Plan(_) => return None,
        };
        self.documents.parse_first_object(media_type.as_deref(), &document)
    }

    /// Also returns the unclear tags as they are written, which the reviewer's copy of the content has replaced.
    fn find_open_questions(
        &self,
        id: u64,
        case: &Waiting,
    ) -> Result<(Vec<OpenQuestionKind>, Vec<String>), ServiceError> {
        let publisher = &self.documents.publisher;
        let format = publisher.find_format(case.order.media_type.as_deref());
        let document = self.reviews.load_document(QueueNumber(id))?;
        let parsed = parse_single_object_with_warnings(publisher, format, &document)?;
        let object = &parsed.object;

        let is_unclear = object.units.markings().any(has_unclear_label);
        let takes_only_red = is_unclear
            && matches!(
                format.correct(&document, &Correction::Label(Tlp::Amber)),
                Err(CorrectionError::SeveralLabels(_))
            );
        let open = [
            (OpenQuestionKind::Label, object.units.markings().any(|marking| marking.tlp_is_default)),
            (OpenQuestionKind::UnclearLabel, is_unclear && !takes_only_red),
            (OpenQuestionKind::SeveralUnclearLabels, takes_only_red),
            (OpenQuestionKind::Role, !case.units_of_unknown_role(object).is_empty()),
            (OpenQuestionKind::Signs, !cresset_hub::review::unresolved_restriction_fingerprints(&parsed).is_empty()),
            (OpenQuestionKind::Distribution, case.has_distribution_question()),
        ];
        let questions = open.into_iter().filter_map(|(question, is_open)| is_open.then_some(question));

        let tags = object.units.of_kind(UnitKind::Tag).filter(|tag| has_unclear_label(&tag.marking));
        let names = BTreeSet::from_iter(tags.map(|tag| escape_untrusted(&format_unit_value(format.schema(), &tag))));
        Ok((questions.collect(), names.into_iter().collect()))
    }

    fn recover_release_options(&self, case: &Waiting) -> ReleaseOptions {
        let snapshot = self.documents.publisher.membership().snapshot();
        let addressing = &case.order.addressing;
        ReleaseOptions {
            to: addressing.to.iter().filter_map(|hub| Some(snapshot.roster.hub(hub)?.domain.clone())).collect(),
            groups: addressing.groups.iter().map(ToString::to_string).collect(),
            is_urgent: case.order.urgent,
            ..ReleaseOptions::default()
        }
    }
}

/// The version reads the entries of the queues, but none of their documents.
const VERSION_LIFETIME: Duration = Duration::from_secs(3);

impl WorkSource for DecisionQueues {
    fn prefixes(&self) -> &'static [&'static str] {
        &["review", "contribution", "plan", "hold"]
    }

    fn list_work(&self, reader: &Reader<'_>) -> Result<Vec<WorkItem>, ServiceError> {
        Ok(self.list_pending(reader, usize::MAX)?.into_iter().map(build_item).collect())
    }

    fn find_work(&self, reader: &Reader<'_>, id: &str) -> Result<Option<WorkItem>, ServiceError> {
        let Some((prefix, Ok(number))) = id.split_once('-').map(|(prefix, number)| (prefix, number.parse::<u64>()))
        else {
            return Ok(None);
        };

        // Both kinds of review share a prefix and one range of numbers.
        for kind in PendingKind::ALL.into_iter().filter(|kind| to_work_kind(*kind).name() == prefix) {
            if let Some(summary) = self.find_summary(reader, kind, number)? {
                return Ok(Some(build_item(summary)));
            }
        }
        Ok(None)
    }

    fn version(&self) -> Result<u64, ServiceError> {
        let items = self.load_items(&PendingKind::ALL)?;
        Ok(derive_version(Vec::from_iter(items.iter().map(|item| (item.kind.name(), item.id, item.since.0)))))
    }

    fn version_lifetime(&self) -> Duration {
        VERSION_LIFETIME
    }
}

fn to_work_kind(kind: PendingKind) -> WorkKind {
    match kind {
        PendingKind::Received | PendingKind::Review => WorkKind::Review,
        PendingKind::Contribution => WorkKind::Contribution,
        PendingKind::Plan => WorkKind::Plan,
        PendingKind::Hold => WorkKind::Hold,
    }
}

fn build_item(pending: PendingSummary) -> WorkItem {
    let path = pending.path();
    let PendingSummary { kind, id, object, title, tlp, source, reason, since, due } = pending;
    let command = match kind {
        PendingKind::Received | PendingKind::Review => format!("cresset review show {id}"),
        PendingKind::Contribution => format!("cresset review contribution show {id}"),
        PendingKind::Hold => "cresset review waiting".to_owned(),
        // A plan of the console exists only there.
        PendingKind::Plan => "cresset account link".to_owned(),
    };

    let kind = to_work_kind(kind);
    let parts = [source, capitalise_first_letter(&reason)];
    WorkItem {
        title,
        summary: Vec::from_iter(parts.into_iter().filter(|part| !part.is_empty())).join(" · "),
        due: due.map(|due| due.0),
        path,
        command,
        object,
        ..WorkItem::new(kind, format!("{kind}-{id}"), tlp, since.0)
    }
}
