//! The review queue, contributions, plans and publishes on hold as one list.

use std::sync::Arc;

use cresset_control::contributions::Submissions;
use cresset_control::publish::holds::Holds;
use cresset_control::publish::types::UndoRequest;
use cresset_control::review::Reviews;
use cresset_control::review::types::ReviewOrder;
use cresset_hub::access::Reader;
use cresset_hub::error::ServiceError;
use cresset_hub::publish::hold::{self, HeldPublish};
use cresset_hub::publish::read_with_warnings;
use cresset_hub::review::{self, OwnCase, ReceivedCase};
use cresset_misp::contributions::{ContributionSummary, RefuseContribution};
use cresset_protocol::ids::{ObjectUuid, ObjectVersion, UnixSeconds};
use cresset_protocol::object::view::VerifiedView;
use cresset_provenance::queues::QueueNumber;

use super::documents::{CLOSED_TITLE, Documents, Unpublished, absent, caller, user_name};
use super::pending::PendingPlan;
use super::plans::PlanIndex;
use super::release::Terms;
use super::waiting::{Case, Decision, Question, Waiting, WaitingKind};

/// The hub's decision queues. A releasable document is visible only to people who may see all of it.
pub(crate) struct Queues {
    pub(super) documents: Documents,
    pub(super) plans: PlanIndex,
    pub(super) reviews: Reviews,
    pub(super) submissions: Submissions,
    pub(super) holds: Holds,
}

/// A queue item before the viewer's policy is applied.
struct Item {
    kind: WaitingKind,
    id: u64,
    since: UnixSeconds,
    due: Option<UnixSeconds>,
    entry: Entry,
}

enum Entry {
    Received(ReceivedCase),
    Review(OwnCase),
    Contribution(ContributionSummary),
    Plan(Arc<PendingPlan>),
    Hold(HeldPublish),
}

impl Queues {
    /// Returns the first `limit` visible items by deadline, then those without one, oldest first. Never reads TLP:RED.
    pub(crate) fn waiting(&self, reader: &Reader<'_>, limit: usize) -> Result<Vec<Waiting>, ServiceError> {
        let mut items = self.items(&WaitingKind::ALL)?;
        items.sort_by_key(|item| (item.due.is_none(), item.due, item.since));
        let items = items.iter().take_while(|_| !reader.is_cancelled());
        items.filter_map(|item| self.line(reader, item).transpose()).take(limit).collect()
    }

    /// Summarises one item; `None` if it is absent or hidden. Never reads TLP:RED.
    pub(crate) fn summary(
        &self,
        reader: &Reader<'_>,
        kind: WaitingKind,
        id: u64,
    ) -> Result<Option<Waiting>, ServiceError> {
        self.item(kind, id)?.map_or(Ok(None), |item| self.line(reader, &item))
    }

    /// Opens one item other than a plan; `None` if it is absent or hidden.
    pub(crate) fn case(&self, reader: &Reader<'_>, kind: WaitingKind, id: u64) -> Result<Option<Case>, ServiceError> {
        let Some(item) = self.item(kind, id)? else { return Ok(None) };
        let Some(summary) = self.line(reader, &item)? else { return Ok(None) };
        let view = match (&item.entry, self.object(&item).zip(self.load(&item))) {
            (Entry::Received(case), _) => self.reviews.handle(case)?.map_or(Ok(None), |handle| reader.open(&handle))?,
            (_, Some((object, whole))) => object.open(reader, whole)?,
            (_, None) => None,
        };
        let (questions, terms) = match &item.entry {
            Entry::Review(case) => (self.questions(id, case)?, self.terms(case)),
            _ => Default::default(),
        };
        let (replaces, is_taken) = match &item.entry {
            Entry::Contribution(_) => {
                let replaces = self.submissions.replaced(&self.documents.accounts, id)?;
                let is_taken = replaces.iter().any(|replaced| replaced.foreign);
                (replaces.into_iter().map(|replaced| replaced.id).collect(), is_taken)
            }
            _ => Default::default(),
        };
        let obstacle = match &item.entry {
            Entry::Received(case) => case.reason.remedy().map(str::to_owned),
            Entry::Contribution(one) => (one.taken || is_taken)
                .then(|| "somebody else publishes an object with its UUID, or with one of its STIX ids".to_owned()),
            Entry::Hold(held) => held.refused.clone(),
            Entry::Review(_) | Entry::Plan(_) => None,
        };
        Ok(view.map(|view| Case { summary, view, questions, terms, obstacle, replaces }))
    }

    /// Carries out a decision, and records it with the reason.
    pub(crate) fn decide(
        &self,
        reader: &Reader<'_>,
        kind: WaitingKind,
        id: u64,
        decision: Decision,
        reason: &str,
    ) -> Result<(), ServiceError> {
        self.summary(reader, kind, id)?.ok_or_else(absent)?;
        let caller = caller(reader);
        let reason = reason.to_owned();
        match (kind, decision) {
            (WaitingKind::Received, Decision::Admit) => {
                self.reviews.decide_case(caller, ReviewOrder::Release { id, reason }).map(drop)
            }
            (_, Decision::Admit) => Err(ServiceError::usage("only another hub's object can be admitted")),
            (WaitingKind::Received | WaitingKind::Review, Decision::Reject) => {
                self.reviews.decide_case(caller, ReviewOrder::Drop { id, reason }).map(drop)
            }
            (WaitingKind::Contribution, Decision::Reject) => {
                let request = RefuseContribution { id, reason };
                self.submissions.refuse_contribution(&self.documents.accounts, caller, request).map(drop)
            }
            (WaitingKind::Plan, Decision::Reject) => self.plans.pending.remove(id).then_some(()).ok_or_else(absent),
            (WaitingKind::Hold, Decision::Reject) => self.holds.undo(caller, UndoRequest { id, reason }).map(drop),
        }
    }

    fn items(&self, kinds: &[WaitingKind]) -> Result<Vec<Item>, ServiceError> {
        let publisher = &self.documents.publisher;
        let mut items = Vec::new();
        let mut add = |kind, id, since, due, entry| items.push(Item { kind, id, since, due, entry });
        if kinds.contains(&WaitingKind::Received) || kinds.contains(&WaitingKind::Review) {
            for (number, case) in review::cases(&publisher.review)? {
                let since = case.since();
                let due = Some(review::due(&publisher.review, &case));
                match case {
                    review::Case::Received(it) => add(WaitingKind::Received, number.0, since, due, Entry::Received(it)),
                    review::Case::Own(it) => add(WaitingKind::Review, number.0, since, due, Entry::Review(it)),
                }
            }
        }
        if kinds.contains(&WaitingKind::Contribution) {
            for one in self.submissions.contributions(&self.documents.accounts)?.contributions {
                add(WaitingKind::Contribution, one.id, UnixSeconds(one.since), None, Entry::Contribution(one));
            }
        }
        if kinds.contains(&WaitingKind::Plan) {
            for plan in self.plans.current()? {
                add(WaitingKind::Plan, plan.id, plan.plan.made, Some(plan.expires()), Entry::Plan(plan));
            }
        }
        if kinds.contains(&WaitingKind::Hold) {
            for (number, held) in hold::list(publisher)? {
                add(WaitingKind::Hold, number.0, held.since, Some(held.due), Entry::Hold(held));
            }
        }
        Ok(items)
    }

    fn item(&self, kind: WaitingKind, id: u64) -> Result<Option<Item>, ServiceError> {
        Ok(self.items(&[kind])?.into_iter().find(|item| item.kind == kind && item.id == id))
    }

    fn line(&self, reader: &Reader<'_>, item: &Item) -> Result<Option<Waiting>, ServiceError> {
        let (source, reason) = match &item.entry {
            Entry::Received(case) => return self.received_line(reader, item, case),
            Entry::Plan(plan) => return self.plans.summary(reader, plan),
            Entry::Review(case) => {
                let words: Vec<&str> = case.questions.iter().map(|question| question.words.as_str()).collect();
                (case.source.clone(), words.join("; "))
            }
            Entry::Contribution(one) => (one.organisation.clone(), format!("submitted by {}", one.account)),
            Entry::Hold(held) => {
                let by = held.publisher.map(|user| user_name(&self.documents.accounts, user)).unwrap_or_default();
                let reason = if held.refused.is_some() { "it did not go out" } else { "goes out unless it is undone" };
                (by, reason.to_owned())
            }
        };
        let Some(object) = self.object(item) else { return Ok(None) };
        let Item { kind, id, since, due, .. } = *item;
        Ok(self.documents.line(reader, &object, || self.load(item))?.map(|line| {
            // A review case's source comes from its document, so hide it along with a TLP:RED title.
            let source = if line.title == CLOSED_TITLE { String::new() } else { source };
            Waiting { kind, id, title: line.title, tlp: line.tlp, source, reason, since, due }
        }))
    }

    fn received_line(
        &self,
        reader: &Reader<'_>,
        item: &Item,
        case: &ReceivedCase,
    ) -> Result<Option<Waiting>, ServiceError> {
        let Some(handle) = self.reviews.handle(case)? else { return Ok(None) };
        let Some(grant) = reader.superseded_grant(&handle)? else { return Ok(None) };
        let quiet = reader.without_red();
        let title = match quiet.superseded_grant(&handle)? {
            Some(open) => quiet.describe(&handle, &open)?.title.unwrap_or_default().to_owned(),
            None => CLOSED_TITLE.to_owned(),
        };
        let snapshot = self.documents.publisher.membership.snapshot();
        let owner = snapshot.roster.hub(&handle.origin).filter(|_| !grant.is_anonymous());
        let source = owner.map(|hub| format!("{} {}", hub.country, hub.domain)).unwrap_or_default();
        // The detailed reason may count or quote units that the reader may not see.
        let reason = if grant.is_unrestricted() { case.words.clone() } else { case.reason.code().replace('-', " ") };
        let Item { kind, id, since, due, .. } = *item;
        Ok(Some(Waiting { kind, id, title, tlp: grant.strictest_tlp(), source, reason, since, due }))
    }

    /// The first object of an item whose document is in a queue.
    fn object(&self, item: &Item) -> Option<Unpublished> {
        let (object, author) = match &item.entry {
            Entry::Review(case) => ((case.uuid, case.version), None),
            Entry::Contribution(one) => {
                ((ObjectUuid::parse_hyphenated(&one.event).ok()?, ObjectVersion(one.version)), None)
            }
            Entry::Hold(held) => (*held.objects.first()?, held.publisher),
            Entry::Received(_) | Entry::Plan(_) => return None,
        };
        Some(self.documents.object((item.kind, item.id), object, item.since, author))
    }

    /// Loads an item's content. Ignores errors, so that one damaged document does not break the list; the health page reports
    /// damage.
    fn load(&self, item: &Item) -> Option<VerifiedView> {
        let number = QueueNumber(item.id);
        let (media_type, document) = match &item.entry {
            Entry::Review(case) => (case.order.media_type.clone(), self.reviews.document(number).ok()?),
            Entry::Contribution(one) => {
                (one.media_type.clone(), self.submissions.document(&self.documents.accounts, item.id).ok()?.1)
            }
            Entry::Hold(_) => {
                let (plan, document) = hold::planned(&self.documents.publisher, number).ok()??;
                (plan.media_type, document)
            }
            Entry::Received(_) | Entry::Plan(_) => return None,
        };
        self.documents.parse(media_type.as_deref(), &document)
    }

    fn questions(&self, id: u64, case: &OwnCase) -> Result<Vec<Question>, ServiceError> {
        let publisher = &self.documents.publisher;
        let format = publisher.format(case.order.media_type.as_deref());
        let parsed = read_with_warnings(publisher, format, &self.reviews.document(QueueNumber(id))?)?;
        let object = &parsed.object;
        let open = [
            (Question::Label, object.units.markings().any(|marking| marking.tlp_is_default)),
            (Question::Role, !case.units_of_unknown_role(object).is_empty()),
            (Question::Signs, !cresset_hub::review::open_signs(&parsed).is_empty()),
            (Question::Distribution, case.asks_distribution()),
        ];
        Ok(open.into_iter().filter_map(|(question, is_open)| is_open.then_some(question)).collect())
    }

    fn terms(&self, case: &OwnCase) -> Terms {
        let snapshot = self.documents.publisher.membership.snapshot();
        let addressing = &case.order.addressing;
        Terms {
            to: addressing.to.iter().filter_map(|hub| Some(snapshot.roster.hub(hub)?.domain.clone())).collect(),
            groups: addressing.groups.iter().map(ToString::to_string).collect(),
            is_urgent: case.order.urgent,
            ..Terms::default()
        }
    }
}
