//! Deletes an object by withdrawing each document that contains it. The remaining objects are first republished as a
//! new document.
//!
//! Deletions and stricter TLPs also apply to documents that await review or a publishing delay.

use std::collections::BTreeSet;
use std::sync::Arc;

use cresset_gateway::accounts::Account;
use cresset_hub::access::{Query, Reader, SearchTerm};
use cresset_hub::error::ServiceError;
use cresset_hub::order::PublishParameters;
use cresset_hub::withdrawal::Class;
use cresset_interop::stix::STIX_MEDIA_TYPE;
use cresset_interop::stix::graph::Graph;
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::view::VerifiedView;
use cresset_provenance::queues::QueueNumber;
use jiff::Timestamp;

use super::envelope::Envelope;
use super::{BundleReleaseMode, DocumentOwnerRecord, DraftBundle, IntakeSteps, Result, TaxiiWriter};
use crate::read::{OUTPUT, ServedStixObject, StixDocumentView, TaxiiFilter, parse_stix_uuid};

/// A document of the caller's organisation, as far as the caller sees it.
struct OwnedStixDocument {
    uuid: ObjectUuid,
    owner: DocumentOwnerRecord,
    visible: Arc<StixDocumentView>,
    /// The document's queue and content, if it is not published yet.
    pending: Option<(PendingLocation, DraftBundle)>,
}

/// The objects of a new document, as possible successors of earlier versions.
struct Successors<'a> {
    document: &'a StixDocumentView,
    /// The ids that the document adds. Its other objects are only context.
    ids: &'a BTreeSet<&'a str>,
    /// The (document, id) pairs of earlier copies that keep their marking.
    unaffected: BTreeSet<(ObjectUuid, ObjectUuid)>,
}

impl Successors<'_> {
    /// Whether `old`, an object of `earlier`, now has a stricter TLP.
    fn raises_tlp_of_object(&self, earlier: &OwnedStixDocument, old: &ServedStixObject) -> bool {
        self.has_successor(old, |old, new| new.marking.tlp > old.marking.tlp)
            && !parse_stix_uuid(&old.id).is_some_and(|id| self.unaffected.contains(&(earlier.uuid, id)))
    }

    fn has_successor(&self, old: &ServedStixObject, test: fn(&ServedStixObject, &ServedStixObject) -> bool) -> bool {
        self.ids.contains(&*old.id)
            && self.document.find_versions(&old.id).any(|(_, new)| new.time >= old.time && test(old, new))
    }
}

#[derive(Default, serde::Deserialize)]
pub(super) struct StixIdAndVersion {
    pub(super) id: String,
    pub(super) modified: Option<String>,
    created: Option<String>,
}

impl TaxiiWriter {
    /// Deletes the versions of an object that the account's organisation has added and the filter selects; `false` if there are none.
    pub(crate) fn delete_own_versions(&self, account: &Account, filter: &TaxiiFilter) -> Result<bool> {
        let request = Arc::new(());
        let reader = self.library.access.reader(account.principal(), OUTPUT, Arc::downgrade(&request));
        let _deleting = self.deleting.lock();
        let ids = filter.ids.iter().map(String::as_str).collect();
        let own = self.find_own_documents(account, &reader, &ids, &ids)?;

        let objects = own.iter().flat_map(|own| &own.visible.objects);
        let times: BTreeSet<_> = objects.filter(|object| filter.accepts(object)).map(|object| object.time).collect();
        let is_deleted = |_: &OwnedStixDocument, object: &ServedStixObject| {
            let has_older = times.first() != Some(&object.time);
            let has_newer = times.last() != Some(&object.time);
            filter.accepts(object) && object.time.is_none_or(|time| filter.versions.matches(time, has_older, has_newer))
        };
        self.remove_objects(account, &own, is_deleted, Class::Error, "an object was deleted over TAXII")
    }

    /// Takes back the organisation's earlier versions of STIX objects that the `new` document restricts, revokes or
    /// corrects. If an indicator is reposted as confidential, say, its public version must go. The hub does this
    /// itself between published documents, so this only matters while either is pending: awaiting review or a
    /// publishing delay. `added` has the ids that `new` adds, and `changed` those of them with a stored version.
    pub(super) fn withdraw_superseded_stix_versions(
        &self,
        account: &Account,
        reader: &Reader<'_>,
        new: &DraftBundle,
        changed: &BTreeSet<&str>,
        added: &BTreeSet<&str>,
    ) -> Result<()> {
        // If the new document is published already, the hub has dealt with the published earlier versions.
        let no_ids = BTreeSet::new();
        let is_pending = self.publisher.list_known_versions(&new.uuid)?.is_empty();
        let changed = if is_pending { changed } else { &no_ids };

        // Most additions affect no earlier version, so avoid taking the lock.
        if changed.is_empty()
            && self.find_pending_documents(account, added)?.iter().all(|(_, draft)| draft.uuid == new.uuid)
        {
            return Ok(());
        }

        // Work out the new document's sharing restrictions (markings), and find the organisation's other documents
        // with these ids.
        let marked = self.preview_markings(new, &[])?;
        let _deleting = self.deleting.lock();
        let mut earlier = self.find_own_documents(account, reader, changed, added)?;
        earlier.retain(|document| document.uuid != new.uuid);

        // An earlier copy is unaffected if the new one is stricter only by inheritance, as from a report that
        // contains it.
        let successors = Successors {
            document: &marked,
            ids: added,
            unaffected: self.find_copies_keeping_their_marking(new, &earlier)?,
        };

        // A stricter TLP is the graver reason, so it decides the class of all withdrawals.
        let has_stricter_tlp = earlier
            .iter()
            .any(|document| document.visible.objects.iter().any(|old| successors.raises_tlp_of_object(document, old)));
        let (class, reason) = if has_stricter_tlp {
            (Class::SourceProtection, "an object got a stricter TLP over TAXII")
        } else {
            (Class::Error, "an indicator was revoked or corrected over TAXII")
        };

        let is_superseded = |document: &OwnedStixDocument, old: &ServedStixObject| {
            successors.raises_tlp_of_object(document, old)
                || successors.has_successor(old, is_indicator_revoked_or_corrected)
        };
        self.remove_objects(account, &earlier, is_superseded, class, reason)?;
        Ok(())
    }

    /// The (document, id) pairs of earlier copies that keep their marking, because the new copy's marking is only inherited.
    fn find_copies_keeping_their_marking(
        &self,
        new: &DraftBundle,
        earlier: &[OwnedStixDocument],
    ) -> Result<BTreeSet<(ObjectUuid, ObjectUuid)>> {
        let units = self.parse_draft(new)?.units;
        let local = Graph::of(&units).with_label_of(&new.native).local_ids(&units);
        let mut copies = BTreeSet::new();
        if local.is_empty() {
            return Ok(copies);
        }

        for own in earlier {
            let Some(view) = self.load_unfiltered_view(own)? else { continue };
            copies.extend(Graph::of(view.units()).independent_ids().intersection(&local).map(|id| (own.uuid, *id)));
        }
        Ok(copies)
    }

    /// The unfiltered document. Must never be served.
    fn load_unfiltered_view(&self, own: &OwnedStixDocument) -> Result<Option<VerifiedView>> {
        match &own.pending {
            Some((_, draft)) => self.build_draft_view(draft, &[]).map(Some),
            None => Ok(self.publisher.open_served_view(&own.uuid)?),
        }
    }

    /// The caller's published documents that contain an id in `published_ids`, and pending documents with an id in `pending_ids`.
    fn find_own_documents(
        &self,
        account: &Account,
        reader: &Reader<'_>,
        published_ids: &BTreeSet<&str>,
        pending_ids: &BTreeSet<&str>,
    ) -> Result<Vec<OwnedStixDocument>> {
        let mut documents = Vec::new();
        for (queue, draft) in self.find_pending_documents(account, pending_ids)? {
            let owner = DocumentOwnerRecord { organisation: account.organisation.uuid, account: account.id };
            let visible = Arc::new(self.preview_markings(&draft, &[])?);
            documents.push(OwnedStixDocument { uuid: draft.uuid, owner, visible, pending: Some((queue, draft)) });
        }

        if published_ids.is_empty() {
            return Ok(documents);
        }

        // The search index knows an id such as `indicator--UUID` by its UUID.
        let terms = vec![published_ids.iter().copied().filter_map(parse_stix_uuid).map(SearchTerm::Element).collect()];
        let format = Some(STIX_MEDIA_TYPE.to_owned());
        let origins = vec![self.publisher.me()];

        // These are only candidates, so the caller must still look for the ids in them.
        for handle in reader.scan_candidates(&Query { format, origins, terms, ..Query::default() }) {
            let handle = handle?;
            let formats = &self.library.formats;
            let uuid = handle.object.uuid;

            // Skip other organisations' documents.
            let Some(owner) = self.find_owner_in_same_organisation(account, &uuid)? else { continue };

            // The account that added a document sees all of it. Its colleagues see only what the sharing rules
            // allow.
            let author = reader.unredacted_if_author(owner.account == account.id);
            if let Some(shown) =
                author.derive_cached(&handle, |authorised| StixDocumentView::from_view(formats, authorised.view()))?
            {
                documents.push(OwnedStixDocument { uuid, owner, visible: shown, pending: None });
            }
        }

        Ok(documents)
    }

    /// Deletes the selected STIX objects from `documents`. Each affected document is withdrawn whole, and its other
    /// objects (the remainder) are stored as a new one. First checks that this is possible for all documents.
    /// `class` and `reason` say why they are withdrawn. Returns `false` if no object is selected.
    fn remove_objects(
        &self,
        account: &Account,
        documents: &[OwnedStixDocument],
        is_selected: impl Fn(&OwnedStixDocument, &ServedStixObject) -> bool,
        class: Class,
        reason: &str,
    ) -> Result<bool> {
        // Find the ids and versions to remove from each document.
        let mut affected = Vec::new();
        for document in documents {
            let selected =
                document.visible.objects.iter().filter(|object| !object.is_derived && is_selected(document, object));
            let versions = BTreeSet::from_iter(selected.map(|object| (&*object.id, object.version.as_deref())));
            if !versions.is_empty() {
                affected.push((document, versions));
            }
        }

        // Build what remains of every document before anything is withdrawn, because this can fail.
        let withdrawn: Vec<_> = affected.iter().map(|(document, _)| document.uuid).collect();
        let mut planned = Vec::new();
        for (document, versions) in affected {
            planned.push((document, self.build_and_claim_remainder(account, document, &versions, &withdrawn)?));
        }

        // Only now replace the documents.
        for (document, remainder) in &planned {
            self.replace_document_with_remainder(account, document, remainder.as_ref(), class, reason)?;
        }

        Ok(!planned.is_empty())
    }

    /// Withdraws a document, or cancels it if it is pending, and stores the objects that remain of it as a new one.
    fn replace_document_with_remainder(
        &self,
        account: &Account,
        document: &OwnedStixDocument,
        remainder: Option<&DraftBundle>,
        class: Class,
        reason: &str,
    ) -> Result<()> {
        // Store the remainder before the original goes, so that a failure loses no object.
        if let Some(remainder) = remainder {
            // If an operator chose the original recipients, the remainder needs review again.
            let release = match document.pending {
                None if account.publishes && !self.publisher.has_named_recipients(&document.uuid)? => {
                    BundleReleaseMode::AtOnce
                }
                Some((PendingLocation::Hold(_), _)) if account.publishes => BundleReleaseMode::AfterHold,
                _ => BundleReleaseMode::AfterReview,
            };
            self.publish_or_submit(account, document.owner, remainder, release)?;
        }

        match document.pending {
            Some((PendingLocation::Hold(number), _)) => self.publisher.reject_waiting(&[number]).map(drop),
            Some((PendingLocation::Review(id), _)) => self.publisher.reject_contribution(id),
            None => {
                self.withdrawals.withdraw(&account.build_withdrawal_request(document.uuid, class, reason)).map(drop)
            }
        }
    }

    /// Builds the STIX bundle that replaces `document` when some of its objects are deleted: everything except the
    /// `removed` ids and versions. Returns `None` if nothing is left, and fails if the deletion would let a
    /// remaining object be shared more widely. `withdrawn` lists all documents that the same deletion affects.
    fn build_and_claim_remainder(
        &self,
        account: &Account,
        document: &OwnedStixDocument,
        removed: &BTreeSet<(&str, Option<&str>)>,
        withdrawn: &[ObjectUuid],
    ) -> Result<Option<DraftBundle>> {
        // Start from the whole document, so that objects hidden from the caller are not lost.
        let unreadable =
            || ServiceError::integrity_error(format!("object `{}` cannot be read", document.uuid.hyphenated()));
        let view = self.load_unfiltered_view(document)?.ok_or_else(unreadable)?;
        let native = self.library.formats.rebuild(&view).map_err(|_| unreadable())?;

        let objects = Envelope::parse(&native)?.objects.into_iter().map(|object| object.get());
        let remaining: Vec<&str> = objects.filter(|json| !is_among_versions(json, removed)).collect();
        if remaining.is_empty() {
            return Ok(None);
        }

        // Validate the rest as a new bundle, without adding a default sharing label.
        let source = Some(account.source());
        let terms = PublishParameters { source, predecessor: Some(document.uuid), ..PublishParameters::default() };
        let draft = self.build_draft(&document.owner.organisation, &remaining, IntakeSteps::Full(None), terms)?;

        // Compare the sharing restrictions (markings) before and after. A relationship, for example, inherits them
        // from the objects that it links, and a marking needs the object that defines it.
        let before = StixDocumentView::from_view(&self.library.formats, &view).ok_or_else(unreadable)?;

        // This records the organisation as the new bundle's owner, but publishes nothing.
        self.claim_ownership(document.owner.organisation, &draft)?;
        let after = self.preview_markings(&draft, withdrawn)?;
        check_markings_kept(document, &before, &after)?;

        Ok(Some(draft))
    }

    /// The account's pending documents that mention any of `ids`.
    fn find_pending_documents(
        &self,
        account: &Account,
        ids: &BTreeSet<&str>,
    ) -> Result<Vec<(PendingLocation, DraftBundle)>> {
        let mut found = Vec::new();
        for (number, waiting) in self.publisher.review().list_waiting()? {
            let queue = match waiting.contributor() {
                Some(_) => PendingLocation::Review(waiting.publish_id(number)),
                None if waiting.is_unsent() => PendingLocation::Hold(number),
                None => continue,
            };
            let uuid = waiting.uuid;
            if self.load_owner(&uuid)?.is_none_or(|owner| owner.account != account.id) {
                continue;
            }

            let native = self.publisher.review().load_document(number)?.unwrap_or_default().to_vec();
            if String::from_utf8_lossy(&native).split('"').any(|text| ids.contains(text)) {
                let parameters = PublishParameters::default();
                found.push((queue, DraftBundle { uuid, native: Arc::new(native), parameters, objects: 0 }));
            }
        }
        Ok(found)
    }
}

/// Fails if an object of `document` has a weaker marking `after` a deletion than it had `before`.
fn check_markings_kept(
    document: &OwnedStixDocument,
    before: &StixDocumentView,
    after: &StixDocumentView,
) -> Result<()> {
    for object in after.objects.iter().filter(|object| !object.is_derived) {
        let mut earlier = before.find_versions(&object.id).filter(|(_, earlier)| earlier.version == object.version);
        let is_weaker = earlier.any(|(_, earlier)| earlier.marking.merge(&object.marking) != object.marking);
        if is_weaker {
            // Do not reveal the id of an object that the caller may not see.
            let name = if document.visible.find_versions(&object.id).next().is_some() {
                &*object.id
            } else {
                "another object"
            };
            return Err(ServiceError::usage_error(format!(
                "{name} takes its marking from the object to be deleted: delete the dependent object first"
            )));
        }
    }

    Ok(())
}

/// Whether the id and version of the object in `json` are in `versions`.
fn is_among_versions(json: &str, versions: &BTreeSet<(&str, Option<&str>)>) -> bool {
    let Ok(object) = serde_json::from_str::<StixIdAndVersion>(json) else { return false };
    let version = object.modified.as_deref().or(object.created.as_deref());
    versions.contains(&(&object.id, version))
}

/// Whether a later version of an indicator revokes it, changes its pattern, or ends its validity earlier.
fn is_indicator_revoked_or_corrected(old: &ServedStixObject, new: &ServedStixObject) -> bool {
    #[derive(serde::Deserialize)]
    struct Indicator {
        pattern: String,
        #[serde(default)]
        revoked: bool,
        valid_until: Option<String>,
    }

    if new.time <= old.time {
        return false;
    }
    let Ok(old) = serde_json::from_str::<Indicator>(&old.json) else { return false };
    let Ok(new) = serde_json::from_str::<Indicator>(&new.json) else { return false };

    let end = |indicator: &Indicator| {
        indicator.valid_until.as_deref().and_then(|time| time.parse().ok()).unwrap_or(Timestamp::MAX)
    };
    !old.revoked && (new.revoked || new.pattern != old.pattern || end(&new) < end(&old))
}

#[derive(Clone, Copy)]
enum PendingLocation {
    Hold(QueueNumber),
    /// The id of its contribution.
    Review(u64),
}
