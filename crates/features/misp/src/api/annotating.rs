//! Stores notes and proposals: in the event itself if the caller's organisation owns it, otherwise in a separate annotation event
//! that belongs to that organisation.

use cresset_interop::misp::server::{
    Annotation, AnnotationError, AnnotationTarget, ElementKind, EventName, NewAnnotation, Revision,
    annotation_event_uuid, new_annotation_event,
};
use cresset_protocol::ids::{ObjectUuid, ObjectVersion, UnixSeconds};

use super::editing::{PendingVersion, begin_edit, lock_event};
use super::error::{ApiError, Result};
use crate::contributions::{Contribution, ContributionEntry, ContributionStatus};
use crate::organisations::account_organisation;
use crate::reader::{EventReader, ListingScope};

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
