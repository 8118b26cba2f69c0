//! Checks who may edit or annotate an event, and builds the next version.
//!
//! An event belongs to the organisation that submitted it. Others get "not found", unless they can see it anyway. Their
//! notes and proposals are stored in a separate annotation event, which belongs to them.

use std::borrow::Cow;

use cresset_hub::access::AccountId;
use cresset_interop::misp::intake;
use cresset_interop::misp::served::{ElementKind, EventName, ServedEvent, annotation_event_uuid};
use cresset_misp_events::{
    Annotation, AnnotationError, AnnotationTarget, MergeContext, MergeError, MergedEvent, NewAnnotation, PackedEvent,
    PackedServedEvent, Revision, merge_packed, new_annotation_event, stated_version,
};
use cresset_protocol::ids::{ObjectUuid, ObjectVersion, UnixSeconds};

use super::error::{ApiError, Result, forbidden_error};
use crate::contributions::{Contribution, ContributionEntry, ContributionStatus, EventLock};
use crate::ids::account_organisation;
use crate::reader::{EventReader, EventView, ListingScope, MispEventService, OVERTAKEN};

pub(super) const NOT_THEIRS: &str =
    "Only the organisation that submitted this event may change it. Others can propose changes or add notes.";
const UNREADABLE: &str =
    "A part of this draft cannot be read: ask an operator to run `cresset doctor`, or delete the event.";

pub(super) struct EventEdit<S = ServedEvent> {
    pub(super) entry: ContributionEntry,
    /// The event's whole document, not filtered by policy.
    document: PackedEvent,
    /// The caller's view of the event, either loaded whole or read in portions.
    pub(super) view: S,
    pub(super) now: UnixSeconds,
    /// The newest version that is published or on hold.
    last_released: Option<ObjectVersion>,
    /// The editing account, and whether it can see the whole event.
    editor: (AccountId, bool),
    /// The event's authors before the change.
    authors: Vec<AccountId>,
    lock: EventLock,
}

pub(super) struct PendingVersion {
    pub(super) event: ObjectUuid,
    pub(super) version: ObjectVersion,
    pub(super) title: String,
    /// Whether the version should be shared rather than kept as a draft.
    pub(super) is_published: bool,
    pub(super) document: Vec<u8>,
    /// The organisation's stored contribution for this event, before the change.
    pub(super) previous: Option<Contribution>,
    /// See [`Contribution::authors`].
    pub(super) authors: Vec<AccountId>,
    /// See [`Contribution::source_version`].
    pub(super) source_version: Option<ObjectVersion>,
    /// Held until the version is saved.
    pub(super) _lock: EventLock,
}

/// Locks and loads an event of the caller's organisation.
pub(super) fn begin_edit(reader: &EventReader<'_>, name: EventName) -> Result<EventEdit> {
    let (edit, shown) = begin_edit_with_lazy_view(reader, name)?.replace_view(());
    Ok(edit.replace_view(shown.join_portions().ok_or_else(ApiError::event_not_found)?).0)
}

/// Like `begin_edit`, for callers that do not inspect the event. Avoids loading a large event into memory at once.
pub(super) fn begin_edit_with_lazy_view(reader: &EventReader<'_>, name: EventName) -> Result<EventEdit<EventView>> {
    let contributions = reader.contributions();
    let (entry, shown, lock) = lock_own_event(reader, name)?;
    if reader.is_draft_shadowed_by_published(&entry)? {
        return Err(forbidden_error(OVERTAKEN));
    }

    let document = load_unfiltered_document(reader, &entry)?;

    let on_hold = (entry.contribution.state == ContributionStatus::OnHold).then_some(entry.contribution.version);
    let after = contributions.find_last_released_version(&entry)?.max(on_hold);
    let editor = (reader.account.id, reader.can_see_whole_contribution(&entry)?);

    // A version that an operator published has no authors.
    let has_authors =
        entry.contribution.state != ContributionStatus::Published || entry.contribution.published == after;
    let authors = if has_authors { entry.contribution.authors().to_vec() } else { Vec::new() };
    Ok(EventEdit { entry, document, view: shown, now: reader.now(), last_released: after, editor, authors, lock })
}

/// Loads the whole document of `entry`: its draft or, if it has none, its published version.
fn load_unfiltered_document(reader: &EventReader<'_>, entry: &ContributionEntry) -> Result<PackedEvent> {
    let contributions = reader.contributions();
    if entry.contribution.state != ContributionStatus::Published {
        let draft = contributions.load_document(entry)?.ok_or_else(|| forbidden_error(UNREADABLE))?;
        return Ok(PackedEvent::from(draft));
    }

    let native = contributions.load_own_published_document(entry)?.ok_or_else(ApiError::event_not_found)?.native;
    native.ok_or_else(|| forbidden_error("This hub has only a part of this event: change it at its source."))
}

/// Locks a MISP event of the caller's organisation for editing. Returns its record, what the caller sees of it, and
/// the lock. Also accepts an outdated or unreadable draft, so that it can be deleted.
pub(super) fn lock_own_event(
    reader: &EventReader<'_>,
    name: EventName,
) -> Result<(ContributionEntry, EventView, EventLock)> {
    reader.recreate_missing_contribution_record(name)?;

    let Some(known) = reader.find_and_reconcile_own_contribution(name)? else {
        // Admit that the event exists only if the caller can see it anyway.
        let is_visible = reader.open_published(name)?.is_some();
        return Err(if is_visible { forbidden_error(NOT_THEIRS) } else { ApiError::event_not_found() });
    };

    // Load the entry again under the lock, because another request may have changed it.
    let lock = lock_event(reader, known.contribution.event)?;
    let entry = reader
        .find_and_reconcile_own_contribution(EventName::Uuid(known.contribution.event))?
        .ok_or_else(ApiError::event_not_found)?;

    let view = match entry.contribution.state {
        ContributionStatus::Published if reader.contributions().find_published_version(&entry)?.is_none() => None,
        ContributionStatus::Published => reader.open_own_published(&entry)?,
        _ => reader.open_draft(&entry)?,
    };
    Ok((entry, view.ok_or_else(ApiError::event_not_found)?, lock))
}

/// Locks an event for editing, or fails at once if somebody else holds the lock.
pub(super) fn lock_event(reader: &EventReader<'_>, event: ObjectUuid) -> Result<EventLock> {
    let lock = reader.contributions().try_lock(event);
    lock.ok_or_else(|| forbidden_error("Somebody is changing this event at the moment: try again."))
}

impl EventEdit<EventView> {
    /// Builds the next version of a MISP event, without saving it: merges the JSON `change` into the stored event,
    /// then applies the further edits in `revision`. With `is_push`, the change is a whole event from another MISP
    /// server. Otherwise it comes from a client, which may see only some of the event, so the merge also needs that
    /// client's view.
    pub(super) fn merge(
        self,
        events: &MispEventService,
        change: Vec<u8>,
        is_push: bool,
        mut revision: Revision,
    ) -> Result<PendingVersion> {
        // Take the caller's view out of `self`. Keep it and the stored event in compact form, to save memory.
        let (mut edit, view) = self.replace_view(());
        edit.document = edit.document.pack()?;
        let visible_event = pack_view(view)?;

        // Analyst data (notes and opinions) goes through the revision: a push keeps what is stored, a client may
        // add more.
        let change = intake::normalise_change(change)?;
        match is_push {
            true => revision.keep_analyst_data(&edit.document.annotated())?,
            false => revision.add_new_analyst_data(&change)?,
        }

        // Merge, and embed the custom clusters (such as threat actors) that the result refers to.
        let is_source_behind = is_push && edit.entry.contribution.source_version.is_some();
        let pushed_version = if is_source_behind { stated_version(&change) } else { None };
        let merged = edit.merge_and_normalise(change, visible_event, is_push)?;
        edit.attach_clusters(events, &merged.document, &mut revision)?;

        // The server's own version is recorded only while it is behind the hub's.
        let source_version = pushed_version.filter(|version| *version < merged.version);
        edit.build_revised_version(events, merged, &revision, source_version)
    }
}

impl EventEdit<()> {
    /// Merges `change` into the stored event, and normalises the result. `visible` is what the caller sees of it.
    fn merge_and_normalise(&self, change: Vec<u8>, visible: PackedServedEvent, is_push: bool) -> Result<MergedEvent> {
        // Adding a note raises the event's version here, but not at the server that sent it. So compare a push with
        // the version that the server last sent, or a real update could be refused as too old.
        let base = match self.entry.contribution.source_version {
            Some(last_pushed) if is_push => &self.document.with_version(last_pushed)?,
            _ => &self.document,
        };

        let context = MergeContext { now: self.now, after: self.last_released, spare: random_uuid() };
        let merged = merge_packed(base, change, &visible, is_push, context);
        drop(visible);

        let mut merged = merged.map_err(|error| match error {
            MergeError::NotNewer => forbidden_error(error.to_string()),
            MergeError::Unreadable(error) => error.into(),
        })?;
        merged.document = intake::normalise(merged.document, None)?.document;
        Ok(merged)
    }
}

/// Packs what the caller sees of an event, and frees the view.
fn pack_view(view: EventView) -> Result<PackedServedEvent> {
    let packed = PackedServedEvent::of(view.portions().map(|portion| portion.map(Cow::into_owned)));
    packed.ok().flatten().ok_or_else(ApiError::event_not_found)
}

impl EventEdit {
    /// Merges a client's change into a fully loaded event.
    pub(super) fn merge(self, events: &MispEventService, change: &[u8], revision: Revision) -> Result<PendingVersion> {
        let (edit, shown) = self.replace_view(());
        edit.replace_view(EventView::from(shown)).0.merge(events, change.to_vec(), false, revision)
    }
}

impl<S> EventEdit<S> {
    /// Whether any version of the event has been published or is on hold.
    pub(super) fn is_published_or_held(&self) -> bool {
        self.last_released.is_some()
    }

    /// Skips a version number for the tombstone (empty version) of a withdrawal: a server that has it accepts only later ones.
    pub(super) fn reserve_tombstone_version(self) -> Self {
        Self { last_released: self.last_released.map(|after| ObjectVersion(after.0.saturating_add(1))), ..self }
    }

    fn replace_view<T>(self, new_view: T) -> (EventEdit<T>, S) {
        let Self { entry, document, view: shown, now, last_released: after, editor, authors, lock } = self;
        (EventEdit { entry, document, view: new_view, now, last_released: after, editor, authors, lock }, shown)
    }

    /// Adds elements that arrive separately from their event, such as clusters. A draft stays a draft; otherwise the result is
    /// shared as the next version. Returns `None` if nothing changes.
    pub(super) fn add_separately_sent_elements(
        self,
        events: &MispEventService,
        mut revision: Revision,
    ) -> Result<Option<PendingVersion>> {
        let document = self.document.document().into_owned();
        self.attach_clusters(events, &document, &mut revision)?;
        if revision.is_empty() {
            return Ok(None);
        }

        let Contribution { version, source_version, ref title, ref state, .. } = self.entry.contribution;
        let source_version = source_version.unwrap_or(version);
        let version = self.last_released.map_or(version, |after| version.max(ObjectVersion(after.0.saturating_add(1))));
        revision.set_version(version);

        let is_published = !matches!(state, ContributionStatus::Draft | ContributionStatus::Refused(_));
        let unchanged = MergedEvent { version, title: title.clone(), is_published, document };
        self.build_revised_version(events, unchanged, &revision, Some(source_version)).map(Some)
    }

    pub(super) fn into_version_to_publish(self) -> PendingVersion {
        let previous = self.entry.contribution;
        PendingVersion {
            event: previous.event,
            version: previous.version,
            title: previous.title.clone(),
            is_published: true,
            document: self.document.document().into_owned(),
            source_version: previous.source_version,
            previous: Some(previous),
            authors: self.authors,
            _lock: self.lock,
        }
    }

    fn attach_clusters(&self, events: &MispEventService, document: &[u8], revision: &mut Revision) -> Result<()> {
        let pushed = |tag: &str| events.clusters.get(&self.entry.contribution.organisation, tag);
        Ok(revision.attach_clusters(document, Some(&self.document.annotated()), &pushed)?)
    }

    /// Finishes an edit of a MISP event: applies `revision`, the edits that a merge does not make (such as adding
    /// notes or removing an element), and returns the version to save. `source_version` is the event's version at
    /// the MISP server that sent it, if that is behind this hub's.
    fn build_revised_version(
        self,
        events: &MispEventService,
        merged: MergedEvent,
        revision: &Revision,
        source_version: Option<ObjectVersion>,
    ) -> Result<PendingVersion> {
        let Self { entry, document: old, view, editor, authors, lock, .. } = self;
        // Events can be huge, so free the caller's view of it before the document is copied.
        drop(view);

        let MergedEvent { version, title, is_published, document } = merged;
        let document = if revision.is_empty() { document } else { revision.apply(&document)? };

        // Authors may see the whole event. Earlier ones lose that right if the edit adds restricted content that
        // they have not seen.
        let authors = events.contributions.compute_authors_after_edit(&authors, editor, &old, &document);

        // The event stays locked until the version is saved.
        Ok(PendingVersion {
            event: entry.contribution.event,
            version,
            title,
            is_published,
            document,
            previous: Some(entry.contribution),
            authors,
            source_version,
            _lock: lock,
        })
    }
}

pub(super) fn random_uuid() -> ObjectUuid {
    ObjectUuid(uuid::Uuid::new_v4().into_bytes())
}

/// Pending changes to the annotations of the caller's organisation on one event.
pub(super) struct AnnotationEdit<'r, 'a> {
    reader: &'r EventReader<'a>,
    pub(super) event: AnnotationTarget,
    holder: ObjectUuid,
    pub(super) revision: Revision,
}

impl<'r, 'a> AnnotationEdit<'r, 'a> {
    /// Begins to annotate an event that the caller sees.
    pub(super) fn begin(reader: &'r EventReader<'a>, event: EventName) -> Result<Self> {
        let own = reader.locate_element(ListingScope::Own, ElementKind::Event, event)?;
        let is_own = own.is_some();
        let found =
            if is_own { own } else { reader.locate_element(ListingScope::AsAuthor, ElementKind::Event, event)? };
        let event = found.and_then(|found| found.annotation_target()).ok_or_else(ApiError::event_not_found)?;

        let hub = ObjectUuid(reader.events.hub.id().0);
        let organisation = &reader.account.organisation.uuid;
        let holder = if is_own { event.uuid } else { annotation_event_uuid(&event.uuid, &hub, organisation) };
        Ok(Self { reader, event, holder, revision: Revision::default() })
    }

    pub(super) fn owns_event(&self) -> bool {
        self.holder == self.event.uuid
    }

    /// Whether the annotation is stored in the document being edited.
    pub(super) fn contains_annotation(&self, annotation: &Annotation) -> bool {
        annotation.own.holder == self.holder
    }

    /// Adds an annotation. If nested under its subject it inherits the subject's marking; otherwise it gets a copy of the labels.
    pub(super) fn add(&mut self, about: &AnnotationTarget, mut new: NewAnnotation) {
        if about.holder == self.holder {
            self.revision.add((about.kind, about.uuid), new.kind, new.fields);
        } else {
            about.restrict(&mut new.fields, None);
            self.revision.add((ElementKind::Event, self.holder), new.kind, new.fields);
        }
    }

    /// Builds the next version; `None` if nothing changes. A client's change to its own event creates a draft. Server pushes and
    /// annotations on other organisations' events are shared immediately.
    pub(super) fn build_pending_version(self, is_push: bool) -> Result<Option<PendingVersion>> {
        if self.revision.is_empty() {
            return Ok(None);
        }

        let reader = self.reader.for_kind_of_event(&self.holder);
        if !self.owns_event() {
            return self.amend_or_start_annotation_event(&reader, is_push);
        }

        let edit = begin_edit(&reader, EventName::Uuid(self.holder))?;
        if is_push {
            return edit.add_separately_sent_elements(reader.events, self.revision);
        }
        edit.merge(reader.events, b"{}", self.revision).map(Some)
    }

    /// Amends the organisation's annotation event, or starts one if there is none or it was withdrawn.
    fn amend_or_start_annotation_event(
        self,
        reader: &EventReader<'_>,
        is_push: bool,
    ) -> Result<Option<PendingVersion>> {
        let name = EventName::Uuid(self.holder);
        let stored = reader.find_and_reconcile_own_contribution(name)?;
        let replaces = match &stored {
            Some(entry) if entry.contribution.state == ContributionStatus::Published => {
                reader.contributions().find_withdrawn_version(entry)?
            }
            _ => None,
        };
        if stored.is_none() || replaces.is_some() {
            return self.start_annotation_event(reader, stored, replaces, is_push);
        }

        let pending = begin_edit(reader, name)?.add_separately_sent_elements(reader.events, self.revision)?;
        Ok(pending.map(|pending| PendingVersion { is_published: true, ..pending }))
    }

    /// Prepares an organisation's first note on somebody else's event. Only its owner may change that event, so the
    /// notes go into a separate annotation event with the UUID `self.holder`, which this returns ready to save. If
    /// an earlier one was withdrawn, `stored` is its record and `replaces` its version. `is_push` means that a MISP
    /// server sent the note.
    fn start_annotation_event(
        self,
        reader: &EventReader<'_>,
        stored: Option<ContributionEntry>,
        replaces: Option<ObjectVersion>,
        is_push: bool,
    ) -> Result<Option<PendingVersion>> {
        let lock = lock_event(reader, self.holder)?;
        let account = reader.account;

        // The version is a timestamp, which must be later than a withdrawn version.
        let mut now = reader.now();
        if let Some(withdrawn) = replaces {
            now = UnixSeconds(now.0.max(withdrawn.0.saturating_add(1)));
        }

        // `stored` was read before we held the lock, so check that it is still true.
        if reader.find_and_reconcile_own_contribution(EventName::Uuid(self.holder))? != stored {
            // Another account of the organisation has just created the annotation event, so retry.
            drop(lock);
            return self.build_pending_version(is_push);
        }

        // Start with an empty event, and add the notes (`self.revision`). It is meant to be shared at once, not
        // kept as a draft.
        let (title, empty_document) =
            new_annotation_event(&self.holder, &self.event, &account_organisation(account), now);
        Ok(Some(PendingVersion {
            event: self.holder,
            version: ObjectVersion(now.0),
            title,
            is_published: true,
            document: self.revision.apply(&empty_document)?,
            previous: stored.map(|entry| Contribution { replaces, ..entry.contribution }),
            authors: vec![account.id],
            source_version: None,
            _lock: lock,
        }))
    }
}

impl From<AnnotationError> for ApiError {
    fn from(error: AnnotationError) -> Self {
        Self::bad_request(format!("Not saved: {error}."))
    }
}
