//! Merges everything that awaits a decision into one list: review cases, contributions, release plans and delayed publishes.

use std::sync::Arc;

use cresset_control::contributions::ContributionService;
use cresset_control::publish::holds::HeldPublishService;
use cresset_control::publish::types::CancelPublishRequest;
use cresset_control::review::ReviewService;
use cresset_control::review::types::ReviewDecisionRequest;
use cresset_hub::access::Reader;
use cresset_hub::error::ServiceError;
use cresset_hub::publish::hold::{self, HeldPublish};
use cresset_hub::publish::read_with_warnings;
use cresset_hub::review::{self, LocalReviewCase, ReceivedCase};
use cresset_misp::contributions::{ContributionSummary, RefuseContribution};
use cresset_protocol::ids::{ObjectUuid, ObjectVersion, UnixSeconds};
use cresset_protocol::object::view::VerifiedView;
use cresset_provenance::queues::QueueNumber;

use super::documents::{CLOSED_TITLE, PendingDocumentReader, UnpublishedObject, absent, caller, user_name};
use super::pending::PendingPlan;
use super::plans::PendingPlanReader;
use super::release::ReleaseOptions;
use super::waiting::{OpenQuestionKind, PendingDetails, PendingKind, PendingSummary, QueueDecision};

/// The hub's decision queues. A releasable document is visible only to people who may see all of it.
pub(crate) struct DecisionQueues {
    pub(super) documents: PendingDocumentReader,
    pub(super) plans: PendingPlanReader,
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
    entry: QueuePayload,
}

enum QueuePayload {
    Received(ReceivedCase),
    Review(LocalReviewCase),
    Contribution(ContributionSummary),
    Plan(Arc<PendingPlan>),
    Hold(HeldPublish),
}

impl DecisionQueues {
    /// Returns the first `limit` visible items by deadline, then those without one, oldest first. Never reads TLP:RED.
    pub(crate) fn waiting(&self, reader: &Reader<'_>, limit: usize) -> Result<Vec<PendingSummary>, ServiceError> {
        let mut items = self.items(&PendingKind::ALL)?;
        items.sort_by_key(|item| (item.due.is_none(), item.due, item.since));
        let items = items.iter().take_while(|_| !reader.is_cancelled());
        items.filter_map(|item| self.line(reader, item).transpose()).take(limit).collect()
    }

    /// Summarises one item; `None` if it is absent or hidden. Never reads TLP:RED.
    pub(crate) fn summary(
        &self,
        reader: &Reader<'_>,
        kind: PendingKind,
        id: u64,
    ) -> Result<Option<PendingSummary>, ServiceError> {
        self.item(kind, id)?.map_or(Ok(None), |item| self.line(reader, &item))
    }

    /// Opens one item other than a plan; `None` if it is absent or hidden.
    pub(crate) fn case(
        &self,
        reader: &Reader<'_>,
        kind: PendingKind,
        id: u64,
    ) -> Result<Option<PendingDetails>, ServiceError> {
        let Some(item) = self.item(kind, id)? else { return Ok(None) };
        let Some(summary) = self.line(reader, &item)? else { return Ok(None) };
        let view = match (&item.entry, self.object(&item).zip(self.load(&item))) {
            (QueuePayload::Received(case), _) => {
                self.reviews.handle(case)?.map_or(Ok(None), |handle| reader.with_red().open(&handle))?
            }
            (_, Some((object, whole))) => object.open(reader, whole)?,
            (_, None) => None,
        };
        let (questions, terms) = match &item.entry {
            QueuePayload::Review(case) => (self.questions(id, case)?, self.terms(case)),
            _ => Default::default(),
        };
        let (replaces, is_taken) = match &item.entry {
            QueuePayload::Contribution(_) => {
                let replaces = self.submissions.replaced(&self.documents.accounts, id)?;
                let is_taken = replaces.iter().any(|replaced| replaced.foreign);
                (replaces.into_iter().map(|replaced| replaced.id).collect(), is_taken)
            }
            _ => Default::default(),
        };
        let obstacle = match &item.entry {
            QueuePayload::Received(case) => case.reason.remedy().map(str::to_owned),
            QueuePayload::Contribution(one) => (one.taken || is_taken)
                .then(|| "somebody else publishes an object with its UUID, or with one of its STIX ids".to_owned()),
            QueuePayload::Hold(held) => held.refused.clone(),
            QueuePayload::Review(_) | QueuePayload::Plan(_) => None,
        };
        Ok(view.map(|view| PendingDetails { summary, view, questions, terms, obstacle, replaces }))
    }

    /// Carries out a decision, and records it with the reason.
    pub(crate) fn decide(
        &self,
        reader: &Reader<'_>,
        kind: PendingKind,
        id: u64,
        decision: QueueDecision,
        reason: &str,
    ) -> Result<(), ServiceError> {
        self.summary(reader, kind, id)?.ok_or_else(absent)?;
        let caller = caller(reader);
        let reason = reason.to_owned();
        match (kind, decision) {
            (PendingKind::Received, QueueDecision::Admit) => {
                self.reviews.decide_case(caller, ReviewDecisionRequest::Release { id, reason }).map(drop)
            }
            (_, QueueDecision::Admit) => Err(ServiceError::usage("only another hub's object can be admitted")),
            (PendingKind::Received | PendingKind::Review, QueueDecision::Reject) => {
                self.reviews.decide_case(caller, ReviewDecisionRequest::Drop { id, reason }).map(drop)
            }
            (PendingKind::Contribution, QueueDecision::Reject) => {
                let request = RefuseContribution { id, reason };
                self.submissions.refuse_contribution(&self.documents.accounts, caller, request).map(drop)
            }
            (PendingKind::Plan, QueueDecision::Reject) => {
                self.plans.pending.remove(id).then_some(()).ok_or_else(absent)
            }
            (PendingKind::Hold, QueueDecision::Reject) => {
                self.holds.undo(caller, CancelPublishRequest { id, reason }).map(drop)
            }
        }
    }

    fn items(&self, kinds: &[PendingKind]) -> Result<Vec<QueueItem>, ServiceError> {
        let publisher = &self.documents.publisher;
        let mut items = Vec::new();
        let mut add = |kind, id, since, due, entry| items.push(QueueItem { kind, id, since, due, entry });
        if kinds.contains(&PendingKind::Received) || kinds.contains(&PendingKind::Review) {
            for (number, case) in review::cases(&publisher.review)? {
                let since = case.since();
                let due = Some(review::due(&publisher.review, &case));
                let (kind, entry) = match case {
                    review::ReviewQueueCase::Received(it) => (PendingKind::Received, QueuePayload::Received(it)),
                    review::ReviewQueueCase::Own(it) => (PendingKind::Review, QueuePayload::Review(it)),
                };
                add(kind, number.0, since, due, entry);
            }
        }
        if kinds.contains(&PendingKind::Contribution) {
            for one in self.submissions.contributions(&self.documents.accounts)?.contributions {
                add(PendingKind::Contribution, one.id, UnixSeconds(one.since), None, QueuePayload::Contribution(one));
            }
        }
        if kinds.contains(&PendingKind::Plan) {
            for plan in self.plans.current()? {
                add(PendingKind::Plan, plan.id, plan.plan.made, Some(plan.expires()), QueuePayload::Plan(plan));
            }
        }
        if kinds.contains(&PendingKind::Hold) {
            for (number, held) in hold::list(publisher)? {
                add(PendingKind::Hold, number.0, held.since, Some(held.due), QueuePayload::Hold(held));
            }
        }
        Ok(items)
    }

    fn item(&self, kind: PendingKind, id: u64) -> Result<Option<QueueItem>, ServiceError> {
        Ok(self.items(&[kind])?.into_iter().find(|item| item.kind == kind && item.id == id))
    }

    fn line(&self, reader: &Reader<'_>, item: &QueueItem) -> Result<Option<PendingSummary>, ServiceError> {
        let (source, reason) = match &item.entry {
            QueuePayload::Received(case) => return self.received_line(reader, item, case),
            QueuePayload::Plan(plan) => return self.plans.summary(reader, plan),
            QueuePayload::Review(case) => {
                let words: Vec<&str> = case.questions.iter().map(|question| question.words.as_str()).collect();
                (case.source.clone(), words.join("; "))
            }
            QueuePayload::Contribution(one) => (one.organisation.clone(), format!("submitted by {}", one.account)),
            QueuePayload::Hold(held) => {
                let by = held.publisher.map(|user| user_name(&self.documents.accounts, user)).unwrap_or_default();
                let reason = if held.refused.is_some() { "could not be sent" } else { "will be sent unless cancelled" };
                (by, reason.to_owned())
            }
        };
        let Some(object) = self.object(item) else { return Ok(None) };
        let QueueItem { kind, id, since, due, .. } = *item;
        Ok(self.documents.line(reader, &object, || self.load(item))?.map(|line| {
            // A review case's source comes from its document, so hide it along with a TLP:RED title.
            let source = if line.title == CLOSED_TITLE { String::new() } else { source };
            PendingSummary { kind, id, title: line.title, tlp: line.tlp, source, reason, since, due }
        }))
    }

    fn received_line(
        &self,
        reader: &Reader<'_>,
        item: &QueueItem,
        case: &ReceivedCase,
    ) -> Result<Option<PendingSummary>, ServiceError> {
        let Some(handle) = self.reviews.handle(case)? else { return Ok(None) };
        let Some(grant) = reader.with_red().superseded_grant(&handle)? else { return Ok(None) };
        let title = match reader.superseded_grant(&handle)? {
            Some(open) => reader.describe(&handle, &open)?.title.unwrap_or_default().to_owned(),
            None => CLOSED_TITLE.to_owned(),
        };
        let snapshot = self.documents.publisher.membership.snapshot();
        let owner = snapshot.roster.hub(&handle.origin).filter(|_| !grant.is_anonymous());
        let source = owner.map(|hub| format!("{} {}", hub.country, hub.domain)).unwrap_or_default();
        // The detailed reason may count or quote units that the reader may not see.
        let reason = if grant.is_unrestricted() { case.words.clone() } else { case.reason.code().replace('-', " ") };
        let QueueItem { kind, id, since, due, .. } = *item;
        Ok(Some(PendingSummary { kind, id, title, tlp: grant.strictest_tlp(), source, reason, since, due }))
    }

    /// Identifies the first object of the item's unpublished document. Plans and other hubs' objects are read differently: `None`.
    fn object(&self, item: &QueueItem) -> Option<UnpublishedObject> {
        let (object, author) = match &item.entry {
            QueuePayload::Review(case) => ((case.uuid, case.version), None),
            QueuePayload::Contribution(one) => {
                ((ObjectUuid::parse_hyphenated(&one.event).ok()?, ObjectVersion(one.version)), None)
            }
            QueuePayload::Hold(held) => (*held.objects.first()?, held.publisher),
            QueuePayload::Received(_) | QueuePayload::Plan(_) => return None,
        };
        Some(self.documents.object((item.kind, item.id), object, item.since, author))
    }

    /// Loads an item's content. Ignores errors, so that one damaged document does not break the list; the health page reports
    /// damage.
    fn load(&self, item: &QueueItem) -> Option<VerifiedView> {
        let number = QueueNumber(item.id);
        let (media_type, document) = match &item.entry {
            QueuePayload::Review(case) => (case.order.media_type.clone(), self.reviews.document(number).ok()?),
            QueuePayload::Contribution(one) => {
                (one.media_type.clone(), self.submissions.document(&self.documents.accounts, item.id).ok()?.1)
            }
            QueuePayload::Hold(_) => {
                let (plan, document) = hold::planned(&self.documents.publisher, number).ok()??;
                (plan.media_type, document)
            }
            QueuePayload::Received(_) | QueuePayload::Plan(_) => return None,
        };
        self.documents.parse(media_type.as_deref(), &document)
    }

    fn questions(&self, id: u64, case: &LocalReviewCase) -> Result<Vec<OpenQuestionKind>, ServiceError> {
        let publisher = &self.documents.publisher;
        let format = publisher.format(case.order.media_type.as_deref());
        let parsed = read_with_warnings(publisher, format, &self.reviews.document(QueueNumber(id))?)?;
        let object = &parsed.object;
        let open = [
            (OpenQuestionKind::Label, object.units.markings().any(|marking| marking.tlp_is_default)),
            (OpenQuestionKind::Role, !case.units_of_unknown_role(object).is_empty()),
            (OpenQuestionKind::Signs, !cresset_hub::review::open_signs(&parsed).is_empty()),
            (OpenQuestionKind::Distribution, case.asks_distribution()),
        ];
        Ok(open.into_iter().filter_map(|(question, is_open)| is_open.then_some(question)).collect())
    }

    fn terms(&self, case: &LocalReviewCase) -> ReleaseOptions {
        let snapshot = self.documents.publisher.membership.snapshot();
        let addressing = &case.order.addressing;
        ReleaseOptions {
            to: addressing.to.iter().filter_map(|hub| Some(snapshot.roster.hub(hub)?.domain.clone())).collect(),
            groups: addressing.groups.iter().map(ToString::to_string).collect(),
            is_urgent: case.order.urgent,
            ..ReleaseOptions::default()
        }
    }
}
