//! Ensures that only the owner's versions of a STIX id are served. Ownership is decided among documents visible to the reader.

use std::rc::Rc;

use cresset_hub::catalog::ownership::{Owner, can_have_owner, content_hash};
use cresset_protocol::ids::ObjectUuid;
use cresset_provenance::StoreError;

use super::copies::{COMPARED_MAX, StixReadSession, VisibleDocument, VisibleDocuments};
use super::document::{ServedStixObject, parse_stix_uuid};

impl StixReadSession<'_> {
    /// The other documents whose versions of `object` compete with this one, newest first. Returns `None` if this version must not
    /// be served, because somebody else owns the id and has published no identical copy.
    pub(super) fn find_competing_documents(
        &mut self,
        holder: &VisibleDocument,
        object: &ServedStixObject,
        holders: &[Rc<VisibleDocument>],
    ) -> Result<Option<VisibleDocuments>, StoreError> {
        let others: VisibleDocuments =
            holders.iter().filter(|other| other.slot.document != holder.slot.document).cloned().collect();
        let publisher = if others.is_empty() { None } else { self.seniority.find_owner(&holder.slot.document)? };
        let Some(publisher) = publisher else { return Ok(Some(others)) };

        let owner = if can_have_owner(&object.id, object.time) { self.find_owner(&object.id, holders)? } else { None };
        let Some(owner) = owner else {
            return Ok(Some(self.partition_by_owner(others, |author| author == publisher)?.0));
        };

        let (entitled, _) = self.partition_by_owner(others, |author| author.may_change(owner))?;
        let is_served = publisher.may_change(owner) || self.any_document_has_identical_object(&entitled, object)?;
        Ok(if is_served { Some(entitled) } else { None })
    }

    /// Moves the id owner's documents to the front, so that others cannot crowd them out of a truncated list.
    pub(super) fn sort_owner_first(
        &mut self,
        id: &str,
        holders: VisibleDocuments,
    ) -> Result<VisibleDocuments, StoreError> {
        let Some(owner) = self.find_owner(id, &holders)? else { return Ok(holders) };
        let (entitled, others) = self.partition_by_owner(holders, |by| by.may_change(owner))?;
        Ok([entitled, others].concat())
    }

    /// Whether the reader sees an id in a document of this owner.
    pub(crate) fn can_see_id_from_owner(&mut self, id: &str, owner: Owner) -> Result<bool, StoreError> {
        let holders = self.find_documents_with_id(id)?;
        for holder in self.partition_by_owner(holders, |by| by == owner)?.0.iter().take(COMPARED_MAX) {
            if self.document_contains_stix_id(holder, id)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Finds the owner of a STIX id: the most senior publisher among `holders`, the documents that have the id.
    /// Returns `None` unless there are several.
    fn find_owner(&mut self, id: &str, holders: &[Rc<VisibleDocument>]) -> Result<Option<Owner>, StoreError> {
        if holders.len() <= 1 {
            return Ok(None);
        }
        let Some(element) = parse_stix_uuid(id) else { return Ok(None) };
        if let Some(known) = self.owners.get(id) {
            return Ok(*known);
        }

        let owner = self.find_senior_publisher(id, &element, holders)?;
        self.owners.insert(id.to_owned(), owner);
        Ok(owner)
    }

    /// Returns the most senior publisher among `holders`. If they compete, the reader must see the id in its document.
    fn find_senior_publisher(
        &mut self,
        id: &str,
        element: &ObjectUuid,
        holders: &[Rc<VisibleDocument>],
    ) -> Result<Option<Owner>, StoreError> {
        let documents: Vec<_> = holders.iter().rev().map(|holder| holder.slot.document).collect();
        let ranked = self.seniority.sort_owners_by_first_arrival(element, &documents)?;
        let is_contested =
            ranked.iter().any(|(_, publisher)| ranked.first().is_some_and(|(_, first)| first != publisher));

        for (document, publisher) in ranked.into_iter().take(COMPARED_MAX) {
            let Some(holder) = holders.iter().find(|holder| holder.slot.document == document) else { continue };
            // The index also finds documents in which the id is hidden from the reader.
            if !is_contested || self.document_contains_stix_id(holder, id)? {
                return Ok(Some(publisher));
            }
        }
        Ok(None)
    }

    fn partition_by_owner(
        &mut self,
        holders: VisibleDocuments,
        accepts: impl Fn(Owner) -> bool,
    ) -> Result<(VisibleDocuments, VisibleDocuments), StoreError> {
        let mut accepted = VisibleDocuments::new();
        let mut others = VisibleDocuments::new();
        for holder in holders {
            match self.seniority.find_owner(&holder.slot.document)?.is_some_and(&accepts) {
                true => accepted.push(holder),
                false => others.push(holder),
            }
        }
        Ok((accepted, others))
    }

    fn document_contains_stix_id(&mut self, holder: &VisibleDocument, id: &str) -> Result<bool, StoreError> {
        Ok(self.open_document(holder)?.is_some_and(|document| document.find_versions(id).next().is_some()))
    }

    fn any_document_has_identical_object(
        &mut self,
        holders: &[Rc<VisibleDocument>],
        object: &ServedStixObject,
    ) -> Result<bool, StoreError> {
        let is_same = |(_, copy): (usize, &ServedStixObject)| {
            copy.json == object.json || content_hash(&copy.json) == content_hash(&object.json)
        };
        for holder in holders.iter().take(COMPARED_MAX) {
            let Some(document) = self.open_document(holder)? else { continue };
            if document.find_copies(&object.id, object.time).take(COMPARED_MAX).any(is_same) {
                return Ok(true);
            }
        }
        Ok(false)
    }
}
