//! The waiting room, as one reader sees them.
//!
//! An unpublished object is shown only to its publisher and to people who may open all of it. A list decides that from the
//! object's outline, and so opens no document.

use std::collections::BTreeMap;
use std::time::Duration;

use cresset_gateway::GatewayContext;
use cresset_gateway::work::{CLOSED_TITLE, WorkItem, WorkKind, WorkSource, derive_version};
use cresset_hub::access::{AccountId, AuthorisedView, Reader};
use cresset_hub::catalog::CatalogSummary;
use cresset_hub::error::{ErrorKind, ServiceError};
use cresset_hub::log::two_person::derive_user_number;
use cresset_hub::review::{self, Cause, ReceivedCase, ReviewQueueCase, Waiting};
use cresset_policy::MarkingClass;
use cresset_protocol::ids::UnixSeconds;
use cresset_protocol::object::cti::ObjectKind;
use cresset_protocol::object::marking::Tlp;
use cresset_protocol::object::view::VerifiedView;
use cresset_provenance::queues::{Queue, QueueNumber};
use parking_lot::Mutex;

use super::queue::{find_user_name, operator_principal};
use crate::ControlServices;
use crate::contributions::{ContributionService, name_contributor};
use crate::review::ReviewService;

/// The version reads the entries, but none of their documents.
const VERSION_LIFETIME: Duration = Duration::from_secs(3);

/// Everything that waits for a decision about its release or admission. All calls block.
pub struct WaitingRoom {
    pub(super) context: GatewayContext,
    pub(super) reviews: ReviewService,
    pub(super) contributions: ContributionService,
    /// For the entries of earlier releases, which store no outline.
    outlines: Mutex<BTreeMap<QueueNumber, CatalogSummary>>,
    operator: AccountId,
}

/// An item with its content.
pub struct OpenedItem {
    pub view: AuthorisedView,
    /// Why it cannot be admitted or released at all.
    pub obstacle: Option<String>,
    /// The UUIDs and STIX ids in a contribution whose stored versions it would replace.
    pub replaces: Vec<String>,
}

/// An item before any reader's policy is applied.
pub(super) type Entry = (QueueNumber, ReviewQueueCase);

/// Whether the reader may open all of an object with these classes, this kind and this creator. Most objects share a few.
type Verdicts = BTreeMap<(Vec<MarkingClass>, ObjectKind, Option<String>), bool>;

fn is_published_by(waiting: &Waiting, reader: &Reader<'_>) -> bool {
    waiting.publisher == Some(derive_user_number(&reader.principal().account))
}

impl WaitingRoom {
    pub fn new(context: &GatewayContext, control: &ControlServices) -> Self {
        Self {
            context: context.clone(),
            reviews: control.reviews.clone(),
            contributions: control.submissions.clone(),
            outlines: Mutex::default(),
            operator: operator_principal().account,
        }
    }

    /// Opens an item; `None` if it is absent or hidden. Reading TLP:RED is logged.
    pub fn open(&self, reader: &Reader<'_>, id: &str) -> Result<Option<OpenedItem>, ServiceError> {
        let Some((entry, item)) = self.find_visible(reader, id)? else { return Ok(None) };
        let mut obstacle = None;
        let mut replaces = Vec::new();

        if entry.1.contributor().is_some() {
            let loaded = self.contributions.load_contribution(&self.context.accounts, item.number())?;
            if loaded.summary.taken {
                obstacle = Some("somebody else publishes its UUID, or one of its STIX ids".to_owned());
            }
            replaces = loaded.replaces.into_iter().map(|object| object.id).collect();
        }

        let view = match &entry {
            (_, ReviewQueueCase::Received(case)) => {
                obstacle = case.reason.remedy().map(str::to_owned);
                let Some(handle) = self.reviews.find_object_handle(case)? else { return Ok(None) };
                reader.with_red().open(&handle)?
            }
            (number, ReviewQueueCase::Own(waiting)) => self.open_unpublished(reader, *number, waiting, &item)?,
        };
        Ok(view.map(|view| OpenedItem { view, obstacle, replaces }))
    }

    pub(super) fn list_visible(&self, reader: &Reader<'_>) -> Result<Vec<(Entry, WorkItem)>, ServiceError> {
        let entries = review::load_cases(&self.reviews.review)?;

        // Entries that are gone leave their outlines behind.
        let mut outlines = self.outlines.lock();
        if outlines.len() > 2 * entries.len() {
            outlines.clear();
        }
        drop(outlines);

        let mut verdicts = Verdicts::new();
        let mut visible = Vec::new();
        for entry in entries {
            if let Some(item) = self.build_item(reader, &entry, &mut verdicts)? {
                visible.push((entry, item));
            }
        }
        Ok(visible)
    }

    pub(super) fn find_visible(
        &self,
        reader: &Reader<'_>,
        id: &str,
    ) -> Result<Option<(Entry, WorkItem)>, ServiceError> {
        let entry = match id.split_once('-').map(|(prefix, number)| (prefix, number.parse())) {
            Some(("review", Ok(number))) => self.reviews.find_case(number),
            Some(("contribution", Ok(id))) => {
                let found = self.context.publisher.find_contribution(id);
                found.map(|((number, waiting), _)| (number, ReviewQueueCase::Own(waiting)))
            }
            _ => return Ok(None),
        };

        let entry = match entry {
            Err(error) if error.kind == ErrorKind::NotFound => return Ok(None),
            entry => entry?,
        };
        Ok(self.build_item(reader, &entry, &mut Verdicts::new())?.map(|item| (entry, item)))
    }

    /// `None` if the entry is hidden from the reader.
    fn build_item(
        &self,
        reader: &Reader<'_>,
        entry: &Entry,
        verdicts: &mut Verdicts,
    ) -> Result<Option<WorkItem>, ServiceError> {
        let mut item = self.describe(entry);
        let is_visible = match entry {
            (_, ReviewQueueCase::Received(case)) => self.disclose_received(reader, case, &mut item)?,
            (number, ReviewQueueCase::Own(waiting)) => {
                self.disclose_unpublished(reader, *number, waiting, verdicts, &mut item)?
            }
        };

        // The operator can settle every entry with `cresset review`, so their count must not lack any.
        let is_listed = is_visible || reader.principal().account == self.operator;
        Ok(is_listed.then_some(item))
    }

    /// The item without anything that policy could hide.
    fn describe(&self, (QueueNumber(number), case): &Entry) -> WorkItem {
        let mut item = WorkItem {
            title: CLOSED_TITLE.to_owned(),
            object: Some(case.object().0),
            due: Some(review::case_deadline(&self.reviews.review, case).0),
            path: format!("/release/reviews/{number}"),
            command: format!("cresset review show {number}"),
            ..WorkItem::new(WorkKind::Review, format!("review-{number}"), Tlp::Red, case.opened_at().0)
        };

        let waiting = match case {
            ReviewQueueCase::Own(waiting) => waiting,
            ReviewQueueCase::Received(received) => {
                item.causes = vec![format!("received:{}", received.reason.code())];
                item.summary = received.reason.code().replace('-', " ");
                return item;
            }
        };

        item.kind = find_kind(waiting);
        item.causes = waiting.cause_names();
        item.summary = waiting.describe();
        if let Some(time) = waiting.leaves_at() {
            item.due = (time.0 > 0).then_some(time.0);
        }
        if waiting.is_stored {
            item.command = format!("cresset show {}", waiting.uuid.hyphenated());
        }

        if let Some(contributor) = waiting.contributor() {
            let id = waiting.publish_id(QueueNumber(*number));
            let (account, organisation) = name_contributor(&self.context.accounts, contributor);
            item.kind = WorkKind::Contribution;
            item.id = format!("contribution-{id}");
            item.due = None;
            item.path = format!("/release/contributions/{id}");
            item.command = format!("cresset review contribution show {id}");
            item.summary = format!("{organisation} · submitted by {account}");
        }
        item
    }

    /// Adds what the reader may know of another hub's object, and returns whether they see any of it.
    fn disclose_received(
        &self,
        reader: &Reader<'_>,
        case: &ReceivedCase,
        item: &mut WorkItem,
    ) -> Result<bool, ServiceError> {
        let Some(handle) = self.reviews.find_object_handle(case)? else { return Ok(false) };
        let Some(grant) = reader.with_red().decide_grant_uncached(&handle)? else { return Ok(false) };
        item.tlp = grant.strictest_tlp();

        // The title is read without TLP:RED, so that a list never causes a logged read.
        if let Some(grant) = reader.decide_grant_uncached(&handle)? {
            item.title = reader.describe_and_log_red_read(&handle, &grant)?.title.unwrap_or_default().to_owned();
        }

        // The detailed reason may count or quote units that the reader may not see.
        if grant.is_unrestricted() {
            item.summary.clone_from(&case.words);
        }
        if let Some(hub) = self.context.hub.membership().roster.hub(&handle.origin)
            && !grant.is_anonymous()
        {
            item.summary = format!("{} {} · {}", hub.country, hub.domain, item.summary);
        }
        Ok(true)
    }

    /// Adds the label and the title of an object that is not published, and returns whether the reader may see all of it.
    fn disclose_unpublished(
        &self,
        reader: &Reader<'_>,
        number: QueueNumber,
        waiting: &Waiting,
        verdicts: &mut Verdicts,
        item: &mut WorkItem,
    ) -> Result<bool, ServiceError> {
        let Some(outline) = waiting.outline.clone().or_else(|| self.derive_outline(number, waiting)) else {
            return Ok(false);
        };
        item.tlp = outline.classes.iter().map(|class| class.tlp).max().unwrap_or(Tlp::Red);
        let has_open_title = outline.classes.get(outline.title_class).is_some_and(|class| class.tlp != Tlp::Red);

        let key = (outline.classes.clone(), outline.kind, outline.source.clone());
        let may_open = match verdicts.get(&key) {
            Some(verdict) => *verdict,
            None => *verdicts.entry(key).or_insert(reader.may_open_all_of(&outline)?),
        };
        let is_visible = may_open || is_published_by(waiting, reader);
        if is_visible && has_open_title {
            item.title.clone_from(&waiting.title);
        }
        Ok(is_visible)
    }

    fn derive_outline(&self, number: QueueNumber, waiting: &Waiting) -> Option<CatalogSummary> {
        if let Some(outline) = self.outlines.lock().get(&number) {
            return Some(outline.clone());
        }

        // One damaged document must not break the list. The health page reports damage.
        let outline = self.outline(&self.load_content(number, waiting).ok()??)?;
        self.outlines.lock().insert(number, outline.clone());
        Some(outline)
    }

    fn outline(&self, view: &VerifiedView) -> Option<CatalogSummary> {
        let schema = self.context.access.formats().schema(&view.share().media_type);
        CatalogSummary::from_units(view.units(), schema).map(CatalogSummary::into_outline)
    }

    /// Decides on the document itself, since new assets or detectors may have marked it more strictly than its outline.
    fn open_unpublished(
        &self,
        reader: &Reader<'_>,
        number: QueueNumber,
        waiting: &Waiting,
        item: &WorkItem,
    ) -> Result<Option<AuthorisedView>, ServiceError> {
        let Some(whole) = self.load_content(number, waiting)? else { return Ok(None) };
        let Some(outline) = self.outline(&whole) else { return Ok(None) };
        if !is_published_by(waiting, reader) && !reader.may_open_all_of(&outline)? {
            return Ok(None);
        }

        // The top byte keeps the room's numbers apart from those of drafts.
        let number = 1 << 56 | number.0;
        let share = whole.share();
        let handle = self.context.access.draft_handle(share.uuid, share.version, number, UnixSeconds(item.since));
        Ok(reader.with_red().unredacted_if_author(true).open_draft(&handle, whole)?)
    }

    /// The object of an entry's document, or the stored version for which it stands.
    fn load_content(&self, number: QueueNumber, waiting: &Waiting) -> Result<Option<VerifiedView>, ServiceError> {
        if waiting.is_stored {
            let catalog = &self.reviews.catalog;
            let Some(record) = catalog.current_version(&waiting.uuid)?.live() else { return Ok(None) };
            return Ok(catalog.open(&record.object)?);
        }

        let document = self.reviews.load_document(number)?;
        let views = self.context.publisher.parse_draft_views(waiting.order.media_type.as_deref(), &document)?;
        Ok(views.into_iter().next())
    }
}

impl WorkSource for WaitingRoom {
    fn prefixes(&self) -> &'static [&'static str] {
        &["review", "contribution"]
    }

    fn list_work(&self, reader: &Reader<'_>) -> Result<Vec<WorkItem>, ServiceError> {
        Ok(self.list_visible(reader)?.into_iter().map(|(_, item)| item).collect())
    }

    fn find_work(&self, reader: &Reader<'_>, id: &str) -> Result<Option<WorkItem>, ServiceError> {
        let Some((entry, mut item)) = self.find_visible(reader, id)? else { return Ok(None) };
        if let (_, ReviewQueueCase::Own(waiting)) = &entry {
            let snapshot = self.context.hub.membership();
            let hubs = Vec::from_iter(waiting.hubs.iter().filter_map(|hub| Some(&*snapshot.roster.hub(hub)?.domain)));
            let publisher = waiting.publisher.map(|user| find_user_name(&self.context.accounts, user));
            item.details.extend(publisher.or(waiting.order.source.clone()).map(|name| format!("From {name}")));
            item.details.extend((!hubs.is_empty()).then(|| format!("For {}", hubs.join(", "))));
        }
        Ok(Some(item))
    }

    fn version(&self) -> Result<u64, ServiceError> {
        let cases = self.reviews.store.queues.list(Queue::Review, usize::MAX)?;
        Ok(derive_version(Vec::from_iter(cases.iter().map(|(number, entry)| (number.0, entry)))))
    }

    fn version_lifetime(&self) -> Duration {
        VERSION_LIFETIME
    }

    /// A list is recorded as a read only for the items that it shows.
    fn annotate(&self, reader: &Reader<'_>, item: &mut WorkItem) -> Result<(), ServiceError> {
        reader.record_bulk_read(usize::from(!item.causes.is_empty() && item.tlp >= Tlp::Amber));
        Ok(())
    }
}

fn find_kind(waiting: &Waiting) -> WorkKind {
    if waiting.leaves_at().is_some() {
        return WorkKind::Hold;
    }
    if waiting.causes.contains(&Cause::Saved) { WorkKind::Plan } else { WorkKind::Review }
}
