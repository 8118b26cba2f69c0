//! Drafts and submissions of the account's own organisation. Policy filters them like published events; only authors see more.
//!
//! A draft is *overtaken* when somebody else publishes its UUID. Only accounts that can see the published event are told. For other
//! accounts the draft looks unchanged, and publishing it needs an operator's review.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::RangeInclusive;

use cresset_hub::access::{ALL_OBJECTS, AuthorisedView, Memo, ObjectHandle, Query, SearchTerm};
use cresset_interop::misp::served::{EventName, ServedEvent};
use cresset_misp_events::{Draft, IndexEntry, PackedEntry};
use cresset_policy::ExportSurface;
use cresset_protocol::ids::{ObjectUuid, ObjectVersion};
use cresset_provenance::StoreError;
use serde_json::{Value, json};

use super::{EventReader, EventView};
use crate::contributions::{Contribution, ContributionEntry, ContributionStatus, DraftPart, Result};

pub(crate) const OVERTAKEN: &str = "Somebody else published an event with this UUID, so yours cannot be shared. Delete \
                                    yours, and submit its new content under another UUID.";

/// A draft's index entry. Only stored versions have extracts, so it is cached instead. It has no local tags.
struct DraftIndexEntry(PackedEntry);

impl Memo for DraftIndexEntry {
    fn heap_bytes(&self) -> usize {
        self.0.bytes()
    }
}

#[derive(Default)]
pub(crate) struct VisibleDrafts {
    /// Index entries of the listed drafts.
    pub(crate) lines: BTreeMap<ObjectUuid, IndexEntry>,
    /// The status of drafts whose UUID somebody else has published. The published event is listed instead.
    pub(crate) overtaken: BTreeMap<ObjectUuid, Value>,
}

impl EventReader<'_> {
    /// The contribution of the account's organisation to an event, visible or not.
    pub(crate) fn find_and_reconcile_own_contribution(&self, name: EventName) -> Result<Option<ContributionEntry>> {
        let contributions = self.contributions();
        let name = self.events.ids.resolve(name)?;
        let entry = match name {
            EventName::Uuid(uuid) => contributions.queue.find(&uuid, &self.account.organisation.uuid)?,
            EventName::Number(_) => contributions
                .queue
                .list(|one| name.is_of(&one.event) && self.is_own_contribution_in_scope(one))?
                .into_iter()
                .next(),
        };
        let entry = entry.filter(|entry| self.is_own_contribution_in_scope(&entry.contribution));
        entry.map_or(Ok(None), |entry| contributions.refresh_and_repair_entry(entry))
    }

    /// All drafts of the account's organisation.
    pub(crate) fn list_drafts(&self) -> Result<VisibleDrafts> {
        let mut drafts = VisibleDrafts::default();
        for entry in self.refresh_and_list_own_drafts(&ALL_OBJECTS)? {
            let Some(line) = self.load_draft_index_entry(&entry)? else { continue };
            if self.is_draft_shadowed_by_published(&entry)? {
                drafts.overtaken.insert(entry.contribution.event, build_displaced_draft_status(&entry));
            } else {
                drafts.lines.insert(entry.contribution.event, line);
            }
        }
        Ok(drafts)
    }

    /// The source server's version of each of `events` that the account's organisation owns.
    pub(crate) fn load_own_source_versions(&self, events: &BTreeSet<ObjectUuid>) -> Result<HashMap<ObjectUuid, u64>> {
        let drafts = self.list_drafts()?.lines;
        let mut own = HashMap::new();
        for entry in self
            .contributions()
            .queue
            .list(|one| self.is_own_contribution_in_scope(one) && events.contains(&one.event))?
        {
            let Contribution { event, version, source_version, .. } = entry.contribution;
            // The version of a colleague's hidden event is hidden, too.
            let is_visible = drafts.contains_key(&event) || self.is_editing_author(&entry) || self.can_see(&event)?;
            if is_visible && !self.is_draft_shadowed_by_published(&entry)? {
                own.insert(event, source_version.unwrap_or(version).0);
            }
        }

        for event in events {
            if let Some(version) = self.find_visible_version_without_entry(event)? {
                own.insert(*event, version.0);
            }
        }
        Ok(own)
    }

    /// Recreates the record that the account's organisation contributed an event. A restore from backup can lose
    /// that record while the published event survives, and editing needs it. Does nothing unless the event is
    /// visible, owned by this organisation and without a record. Its authors stay unknown.
    pub(crate) fn recreate_missing_contribution_record(&self, name: EventName) -> Result<()> {
        // Clients may name an event by a number, so look up its UUID.
        let EventName::Uuid(event) = self.events.ids.resolve(name)? else { return Ok(()) };
        // Checked before locking too, so that nobody can lock another organisation's event.
        if self.find_visible_version_without_entry(&event)?.is_none() {
            return Ok(());
        }

        // Check again under the lock, since another request may have restored the record meanwhile.
        let Some(_lock) = self.contributions().try_lock(event) else { return Ok(()) };
        let Some(version) = self.find_visible_version_without_entry(&event)? else { return Ok(()) };

        // Write a minimal record: published, with no title, draft content or authors.
        self.contributions().queue.mark_published_and_destroy_document(Contribution {
            event,
            version,
            title: String::new(),
            organisation: self.account.organisation.uuid,
            account: self.account.id,
            bytes: 0,
            since: self.now(),
            state: ContributionStatus::Published,
            published: Some(version),
            authors: Some(Vec::new()),
            source_version: None,
            published_authors: None,
            replaces: None,
            layout: None,
            source: None,
        })?;
        Ok(())
    }

    fn find_visible_version_without_entry(&self, event: &ObjectUuid) -> Result<Option<ObjectVersion>> {
        match self.contributions().find_owned_version_without_entry(event, &self.account.organisation.uuid)? {
            Some(version) if self.can_see(event)? => Ok(Some(version)),
            _ => Ok(None),
        }
    }

    /// The visible part of a draft. The account that changed it last gets its status even if policy hides all of it.
    pub(crate) fn open_draft(&self, entry: &ContributionEntry) -> Result<Option<EventView>, StoreError> {
        if let Some(terms) = &self.element_filter
            && let Some(part) = self.contributions().load_draft_subset_for_terms(entry, terms)?
        {
            return self.open_draft_part(entry, part);
        }

        let authorised = match self.contributions().load_draft_view(entry)? {
            Some(whole) => {
                self.with_author_access_to_draft(entry).objects.open_draft(&self.draft_handle(entry), whole)?
            }
            None => None,
        };
        Ok(self.attach_status_or_use_placeholder(
            entry,
            authorised.and_then(|authorised| self.register_ids_and_render(authorised)),
        ))
    }

    /// Like [`Self::open_draft`], for only some of its elements.
    pub(crate) fn open_draft_part(
        &self,
        entry: &ContributionEntry,
        part: DraftPart,
    ) -> Result<Option<EventView>, StoreError> {
        let handle = self.draft_handle(entry);
        let authorised =
            self.with_author_access_to_draft(entry).objects.open_draft_part(&handle, &part.profile, part.view)?;
        let event = authorised.and_then(|authorised| {
            self.events.ids.assign_ids_to_partial_view(authorised.view());
            self.render_authorised_view(authorised)
        });
        Ok(self.attach_status_or_use_placeholder(entry, event))
    }

    fn attach_status_or_use_placeholder(
        &self,
        entry: &ContributionEntry,
        event: Option<EventView>,
    ) -> Option<EventView> {
        let event = event.map(|event| event.into_draft(entry.contribution.status_json()));
        event.or_else(|| self.build_hidden_draft_placeholder(entry).map(EventView::from))
    }

    /// Whether a draft can affect a search: it may have a term from each group, or it hides a published version that may.
    pub(super) fn draft_may_affect_search(
        &self,
        entry: &ContributionEntry,
        terms: &[Vec<SearchTerm>],
    ) -> Result<bool, StoreError> {
        let Contribution { event, published, ref state, .. } = entry.contribution;
        if self.contributions().may_match(entry, terms)? {
            return Ok(true);
        }
        if published.is_none() && *state != ContributionStatus::OnHold {
            return Ok(false);
        }
        let query = Query { uuids: event..=event, terms: terms.to_vec(), ..Query::default() };
        Ok(self.scan_current_versions(&query).next().transpose()?.is_some())
    }

    /// An event as the account works with it: its organisation's draft if there is one, else the published version.
    pub(crate) fn open_draft_or_published(&self, name: EventName) -> Result<Option<EventView>> {
        let entry = match self.find_and_reconcile_own_contribution(name)? {
            Some(entry) if entry.contribution.state == ContributionStatus::Published => {
                return Ok(self.open_own_published(&entry)?);
            }
            Some(entry) => entry,
            None => return Ok(self.open_published(name)?),
        };

        let draft = self.open_draft(&entry)?;
        if draft.is_some() && !self.is_draft_shadowed_by_published(&entry)? {
            return Ok(draft);
        }
        // A hidden draft does not hide the published version.
        Ok(match (self.open_published(EventName::Uuid(entry.contribution.event))?, draft) {
            (Some(event), Some(draft)) => {
                Some(event.with_displaced_draft(&draft, build_displaced_draft_status(&entry)))
            }
            (event, draft) => event.or(draft),
        })
    }

    /// The published version of an event of the account's organisation.
    pub(crate) fn open_own_published(&self, entry: &ContributionEntry) -> Result<Option<EventView>, StoreError> {
        let handle = self.current_handle(&entry.contribution.event)?;
        handle.map_or(Ok(None), |handle| self.with_author_access_to_version(entry, &handle).load_content(&handle))
    }

    /// Whether the account saw the whole contribution. Access through a TLP:RED clearance does not count, as it can be revoked.
    pub(crate) fn can_see_whole_contribution(&self, entry: &ContributionEntry) -> Result<bool, StoreError> {
        let grant = match entry.contribution.state {
            ContributionStatus::Published => match self.current_handle(&entry.contribution.event)? {
                Some(handle) if self.is_author_of_version(entry, &handle) => return Ok(true),
                Some(handle) => self.objects.resolve_visibility(&handle)?.grant(),
                None => None,
            },
            _ if self.is_editing_author(entry) => return Ok(true),
            _ => self
                .contributions()
                .load_draft_view(entry)?
                .and_then(|view| self.objects.decide_draft_access(&self.draft_handle(entry), &view)),
        };
        Ok(grant.is_some_and(|grant| grant.is_unrestricted()))
    }

    /// Like [`Self::can_see_whole_contribution`], without reading more than `part`. `None` if the account does not see the event.
    pub(crate) fn infer_full_access_from_subset(
        &self,
        entry: &ContributionEntry,
        part: &DraftPart,
    ) -> Result<Option<bool>, StoreError> {
        if entry.contribution.state == ContributionStatus::Published || self.is_editing_author(entry) {
            let saw_all = self.can_see_whole_contribution(entry)?;
            return Ok((saw_all || self.can_see(&entry.contribution.event)?).then_some(saw_all));
        }
        let grant = self.objects.decide_draft_part_access(&self.draft_handle(entry), &part.profile, &part.view);
        Ok(grant.map(|grant| grant.is_unrestricted()))
    }

    /// Whether the account sees somebody else's event in place of its organisation's draft.
    pub(crate) fn is_draft_shadowed_by_published(&self, entry: &ContributionEntry) -> Result<bool, StoreError> {
        let Contribution { event, state, published, .. } = &entry.contribution;
        // If the organisation has published it, or is about to, the published event is its own.
        let is_unpublished =
            published.is_none() && !matches!(state, ContributionStatus::OnHold | ContributionStatus::Published);
        Ok(is_unpublished && self.can_see(event)?)
    }

    /// The organisation's entries that have a document, in the order in which they were saved.
    pub(super) fn refresh_and_list_own_drafts(
        &self,
        range: &RangeInclusive<ObjectUuid>,
    ) -> Result<Vec<ContributionEntry>> {
        let contributions = self.contributions();
        let mut open = Vec::new();
        let is_open = |one: &Contribution| one.state != ContributionStatus::Published;
        for entry in contributions
            .queue
            .list(|one| is_open(one) && range.contains(&one.event) && self.is_own_contribution_in_scope(one))?
        {
            open.extend(contributions.refresh_hold_status(entry)?.filter(|entry| is_open(&entry.contribution)));
        }
        open.sort_by_key(|entry| entry.number);
        Ok(open)
    }

    pub(super) fn load_draft_index_entry(&self, entry: &ContributionEntry) -> Result<Option<IndexEntry>, StoreError> {
        let load = || self.contributions().load_draft_view(entry);
        let make = |authorised: AuthorisedView| {
            Some(DraftIndexEntry(self.register_ids_and_render(authorised)?.to_index_entry()?.pack()))
        };
        let line = self.with_author_access_to_draft(entry).objects.get_or_compute_draft_memo(
            &self.draft_handle(entry),
            load,
            make,
        )?;
        Ok(match line.and_then(|line| line.0.unpack()) {
            Some(line) => Some(line.to_draft(entry.contribution.status_json())),
            None => self.build_hidden_draft_placeholder(entry).as_ref().map(IndexEntry::from),
        })
    }

    pub(super) fn draft_handle(&self, entry: &ContributionEntry) -> ObjectHandle {
        let Contribution { event, version, since, .. } = entry.contribution;
        self.events.access.draft_handle(event, version, entry.number.0, since)
    }

    /// A reader that gives authors full access. Use it only for this stored version of the contribution.
    pub(super) fn with_author_access_to_version(&self, entry: &ContributionEntry, handle: &ObjectHandle) -> Self {
        Self { objects: self.objects.unredacted_if_author(self.is_author_of_version(entry, handle)), ..self.clone() }
    }

    /// Like [`Self::with_author_access_to_version`], for the contribution's unpublished document.
    fn with_author_access_to_draft(&self, entry: &ContributionEntry) -> Self {
        Self { objects: self.objects.unredacted_if_author(self.is_editing_author(entry)), ..self.clone() }
    }

    /// Whether the account is an author and reads in order to edit. Exports get no more than policy serves.
    fn is_editing_author(&self, entry: &ContributionEntry) -> bool {
        self.objects.surface() == ExportSurface::Misp && entry.contribution.authors().contains(&self.account.id)
    }

    /// Whether the account wrote this published version. A later version that an operator published has no authors.
    fn is_author_of_version(&self, entry: &ContributionEntry, handle: &ObjectHandle) -> bool {
        handle.origin == self.events.hub.id()
            && entry.contribution.published == Some(handle.object.version)
            && self.is_editing_author(entry)
    }

    fn is_own_contribution_in_scope(&self, contribution: &Contribution) -> bool {
        contribution.organisation == self.account.organisation.uuid && self.handles_kind_of_event(&contribution.event)
    }

    fn build_hidden_draft_placeholder(&self, entry: &ContributionEntry) -> Option<ServedEvent> {
        let Contribution { event, version, account, .. } = entry.contribution;
        let stub = || ServedEvent::undisclosed(event, version).with_id(self.events.ids.get_or_assign_id(&event));
        (account == self.account.id).then(|| stub().into_draft(entry.contribution.status_json()))
    }
}

fn build_displaced_draft_status(entry: &ContributionEntry) -> Value {
    json!({ "state": "overtaken", "since": entry.contribution.since.0.to_string(), "reason": OVERTAKEN })
}
