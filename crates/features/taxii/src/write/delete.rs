//! Deletes an object by withdrawing each document that contains it. The remaining objects are first republished as a new document.

use std::collections::BTreeSet;
use std::sync::Arc;

use cresset_gateway::accounts::Account;
use cresset_hub::access::{Query, Reader, SearchTerm};
use cresset_hub::error::ServiceError;
use cresset_hub::withdrawal::Class;
use cresset_interop::stix::STIX_MEDIA_TYPE;
use cresset_interop::stix::graph::Graph;
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::view::VerifiedView;
use jiff::Timestamp;

use super::envelope::Envelope;
use super::pending::PendingLocation;
use super::{BundleReleaseMode, DocumentOwnerRecord, DraftBundle, IntakeSteps, Result, TaxiiWriter};
use crate::read::{OUTPUT, ServedStixObject, StixDocumentView, TaxiiFilter, uuid_of};

/// A document of the caller's organisation, as far as the caller sees it.
struct OwnedStixDocument {
    uuid: ObjectUuid,
    owner: DocumentOwnerRecord,
    shown: Arc<StixDocumentView>,
    /// The document's queue and content, if it is not published yet.
    pending: Option<(PendingLocation, DraftBundle)>,
}

impl TaxiiWriter {
    /// Deletes the versions of an object that the account's organisation has added and the filter selects; `false` if there are none.
    pub(crate) fn delete(&self, by: &Account, filter: &TaxiiFilter) -> Result<bool> {
        let request = Arc::new(());
        let reader = self.library.access.reader(by.principal(), OUTPUT, Arc::downgrade(&request));
        let _deleting = self.deleting.lock();
        let ids = filter.ids.iter().map(String::as_str).collect();
        let own = self.own_documents(by, &reader, &ids, &ids)?;
        let objects = own.iter().flat_map(|own| &own.shown.objects);
        let times: BTreeSet<_> = objects.filter(|object| filter.accepts(object)).map(|object| object.time).collect();
        let is_deleted = |object: &ServedStixObject| {
            let has_older = times.first() != Some(&object.time);
            let has_newer = times.last() != Some(&object.time);
            filter.accepts(object) && object.time.is_none_or(|time| filter.versions.select(time, has_older, has_newer))
        };
        self.remove(by, &own, |_, object| is_deleted(object), Class::Error, "an object was deleted over TAXII")
    }

    /// Withdraws the organisation's earlier versions of objects that a new document marks with a stricter TLP, revokes or corrects.
    /// The hub does this itself for published documents, so this only matters while either document is pending.
    pub(super) fn restrict(
        &self,
        by: &Account,
        reader: &Reader<'_>,
        new: &DraftBundle,
        changed: &BTreeSet<&str>,
        added: &BTreeSet<&str>,
    ) -> Result<()> {
        let none = BTreeSet::new();
        let changed = if self.publisher.known_versions(&new.uuid)?.is_empty() { changed } else { &none };
        // Most additions affect no earlier version, so avoid taking the lock.
        if changed.is_empty() && self.pending(by, added)?.iter().all(|(_, draft)| draft.uuid == new.uuid) {
            return Ok(());
        }
        let marked = self.preview(new, &[])?;
        let _deleting = self.deleting.lock();
        let mut own = self.own_documents(by, reader, changed, added)?;
        own.retain(|own| own.uuid != new.uuid);
        let has_successor = |old: &ServedStixObject, test: fn(&ServedStixObject, &ServedStixObject) -> bool| {
            added.contains(&*old.id) && marked.with_id(&old.id).any(|(_, new)| new.time >= old.time && test(old, new))
        };
        let unaffected = self.unaffected_copies(new, &own)?;
        let is_too_wide = |own: &OwnedStixDocument, old: &ServedStixObject| {
            has_successor(old, |old, new| new.marking.tlp > old.marking.tlp)
                && !uuid_of(&old.id).is_some_and(|id| unaffected.contains(&(own.uuid, id)))
        };
        let (class, reason) = match own.iter().any(|own| own.shown.objects.iter().any(|old| is_too_wide(own, old))) {
            true => (Class::SourceProtection, "an object got a stricter TLP over TAXII"),
            false => (Class::Error, "an indicator was revoked or corrected over TAXII"),
        };
        self.remove(by, &own, |own, old| is_too_wide(own, old) || has_successor(old, is_corrected), class, reason)
            .map(drop)
    }

    /// The (document, id) pairs of earlier copies that keep their marking, because the new copy's marking is only inherited.
    fn unaffected_copies(
        &self,
        new: &DraftBundle,
        earlier: &[OwnedStixDocument],
    ) -> Result<BTreeSet<(ObjectUuid, ObjectUuid)>> {
        let units = self.parse(new)?.units;
        let local = Graph::of(&units).with_label_of(&new.native).local_ids(&units);
        let mut copies = BTreeSet::new();
        for own in earlier.iter().filter(|_| !local.is_empty()) {
            let Some(view) = self.whole(own)? else { continue };
            copies.extend(Graph::of(view.units()).independent_ids().intersection(&local).map(|id| (own.uuid, *id)));
        }
        Ok(copies)
    }

    /// The unfiltered document. Must never be served.
    fn whole(&self, own: &OwnedStixDocument) -> Result<Option<VerifiedView>> {
        match &own.pending {
            Some((_, draft)) => self.view(draft, &[]).map(Some),
            None => Ok(self.publisher.served_view(&own.uuid)?),
        }
    }

    /// The caller's published documents that contain an id in `published`, and pending documents with an id in `pending`.
    fn own_documents(
        &self,
        by: &Account,
        reader: &Reader<'_>,
        published: &BTreeSet<&str>,
        pending: &BTreeSet<&str>,
    ) -> Result<Vec<OwnedStixDocument>> {
        let mut own = Vec::new();
        for (queue, draft) in self.pending(by, pending)? {
            let owner = DocumentOwnerRecord { organisation: by.organisation.uuid, account: by.id };
            let shown = Arc::new(self.preview(&draft, &[])?);
            own.push(OwnedStixDocument { uuid: draft.uuid, owner, shown, pending: Some((queue, draft)) });
        }
        if published.is_empty() {
            return Ok(own);
        }
        let terms = vec![published.iter().copied().filter_map(uuid_of).map(SearchTerm::Element).collect()];
        let format = Some(STIX_MEDIA_TYPE.to_owned());
        let origins = vec![self.publisher.me];
        for handle in reader.scan(&Query { format, origins, terms, ..Query::default() }) {
            let handle = handle?;
            let formats = &self.library.formats;
            let uuid = handle.object.uuid;
            let Some(owner) = self.own_record(by, &uuid)? else { continue };
            let author = reader.as_author(owner.account == by.id);
            let shown = author.derive(&handle, |shown| StixDocumentView::of(formats, shown.view()))?;
            own.extend(shown.map(|shown| OwnedStixDocument { uuid, owner, shown, pending: None }));
        }
        Ok(own)
    }

    /// Removes the selected objects, after checking that this is possible for all documents. Returns `false` if none is selected.
    fn remove(
        &self,
        by: &Account,
        documents: &[OwnedStixDocument],
        is_removed: impl Fn(&OwnedStixDocument, &ServedStixObject) -> bool,
        class: Class,
        reason: &str,
    ) -> Result<bool> {
        let is_removed =
            |own: &OwnedStixDocument, object: &ServedStixObject| !object.is_derived && is_removed(own, object);
        let affected = documents.iter().filter(|own| own.shown.objects.iter().any(|object| is_removed(own, object)));
        let mut planned = Vec::new();
        let withdrawn = Vec::from_iter(affected.map(|own| own.uuid));
        for own in documents {
            let removed = own.shown.objects.iter().filter(|object| is_removed(own, object));
            let removed: BTreeSet<_> = removed.map(|object| (&*object.id, object.version.as_deref())).collect();
            if !removed.is_empty() {
                planned.push((own, self.remainder(own, &removed, &withdrawn)?));
            }
        }
        for (own, remainder) in &planned {
            if let Some(remainder) = remainder {
                // If an operator chose the original recipients, the remainder needs review again.
                let release = match own.pending {
                    None if by.publishes && !self.publisher.was_addressed(&own.uuid)? => BundleReleaseMode::AtOnce,
                    Some((PendingLocation::Hold(_), _)) if by.publishes => BundleReleaseMode::AfterHold,
                    _ => BundleReleaseMode::AfterReview,
                };
                self.store(by, own.owner, remainder, release)?;
            }
            if let Some((queue, _)) = own.pending {
                self.cancel(queue)?;
                continue;
            }
            self.withdrawals.withdraw(&by.withdrawal(own.uuid, class, reason))?;
        }
        Ok(!planned.is_empty())
    }

    /// The document without the `removed` versions; `None` if nothing is left. `withdrawn` lists all affected documents.
    fn remainder(
        &self,
        own: &OwnedStixDocument,
        removed: &BTreeSet<(&str, Option<&str>)>,
        withdrawn: &[ObjectUuid],
    ) -> Result<Option<DraftBundle>> {
        #[derive(serde::Deserialize)]
        struct StixIdAndVersion {
            id: String,
            modified: Option<String>,
            created: Option<String>,
        }
        let unreadable = || ServiceError::integrity(format!("object `{}` cannot be read", own.uuid.hyphenated()));
        let view = self.whole(own)?.ok_or_else(unreadable)?;
        let native = self.library.formats.rebuild(&view).map_err(|_| unreadable())?;
        let is_removed = |json: &str| {
            let name = serde_json::from_str::<StixIdAndVersion>(json);
            name.is_ok_and(|name| removed.contains(&(&name.id, name.modified.as_deref().or(name.created.as_deref()))))
        };
        let objects = Envelope::parse(&native)?.objects.into_iter().map(|object| object.get());
        let kept: Vec<&str> = objects.filter(|json| !is_removed(json)).collect();
        if kept.is_empty() {
            return Ok(None);
        }
        let draft = self.draft_of(&own.owner.organisation, &kept, IntakeSteps::Full(None))?;
        // Check that no marking gets weaker: relationships inherit from their endpoints, and markings need their definitions.
        let before = StixDocumentView::of(&self.library.formats, &view).ok_or_else(unreadable)?;
        self.claim(own.owner.organisation, &draft)?;
        for object in self.preview(&draft, withdrawn)?.objects.iter().filter(|object| !object.is_derived) {
            let mut earlier = before.with_id(&object.id).filter(|(_, earlier)| earlier.version == object.version);
            if earlier.any(|(_, earlier)| earlier.marking.merge(&object.marking) != object.marking) {
                let name = if own.shown.with_id(&object.id).next().is_some() { &*object.id } else { "another object" };
                return Err(ServiceError::usage(format!(
                    "{name} takes its marking from the object to be deleted: delete the dependent object first"
                )));
            }
        }
        Ok(Some(draft))
    }
}

/// Whether a later version of an indicator revokes it, changes its pattern, or ends its validity earlier.
fn is_corrected(old: &ServedStixObject, new: &ServedStixObject) -> bool {
    #[derive(serde::Deserialize)]
    struct Indicator {
        pattern: String,
        #[serde(default)]
        revoked: bool,
        valid_until: Option<String>,
    }
    let read = |object: &ServedStixObject| serde_json::from_str::<Indicator>(&object.json).ok();
    let end = |it: &Indicator| it.valid_until.as_deref().and_then(|time| time.parse().ok()).unwrap_or(Timestamp::MAX);
    let differs = |(old, new): (Indicator, Indicator)| {
        !old.revoked && (new.revoked || new.pattern != old.pattern || end(&new) < end(&old))
    };
    new.time > old.time && read(old).zip(read(new)).is_some_and(differs)
}
