//! The texts that contributions are made of. They hold everything, whoever asks: what of it is shown is for the reader to say.

use std::io::ErrorKind;

use cresset_crypto::random_bytes;
use cresset_hub::catalog::stored_view::{self, StoredViewError};
use cresset_hub::publish::{self, PublishError};
use cresset_interop::Format;
use cresset_interop::misp::MispFormat;
use cresset_protocol::ids::{ObjectUuid, ObjectVersion};
use cresset_protocol::object::attribute_tree::AttributeSeed;
use cresset_protocol::object::view::VerifiedView;
use cresset_protocol::suite::Suite;
use cresset_provenance::StoreError;
use cresset_provenance::desk::Desk;
use cresset_provenance::objects::ObjectStanding;

use super::Entry;
use crate::parts::Parts;

/// An own event that is out.
pub(crate) struct PublishedDocument {
    /// Its newest version.
    pub(crate) version: ObjectVersion,
    /// That version as it was handed in; `None` if this hub has only a part of it, or cannot read it.
    pub(crate) native: Option<Vec<u8>>,
}

/// The newest version of an event that its organisation published here and nobody took back. What others published under the same UUID
/// is none of its business.
pub(crate) fn published_by(parts: &Parts, entry: &Entry) -> Result<Option<PublishedDocument>, StoreError> {
    if entry.of.out.is_none() { Ok(None) } else { published(parts, &entry.of.event) }
}

/// The newest version of an event that this hub published, for whomever.
pub(crate) fn published(parts: &Parts, event: &ObjectUuid) -> Result<Option<PublishedDocument>, StoreError> {
    let versions = parts.store.object_versions(event)?;
    let own = versions.into_iter().filter(|record| record.origin == parts.me);
    // After a restore an own object may be here as the views that others had of it: the fullest one counts.
    let newest = own.max_by_key(|record| (record.object.version, record.units, record.object.index));
    let Some(record) = newest.filter(|record| record.standing == ObjectStanding::Own) else { return Ok(None) };
    let view = match stored_view::open(&parts.catalog, &record.object) {
        Err(StoredViewError::Store(error)) if !error.is_of_one_payload() => return Err(error),
        view => view.ok().flatten(),
    };
    let native = view.filter(VerifiedView::is_full).and_then(|view| MispFormat.rebuild(&view).ok());
    Ok(Some(PublishedDocument { version: record.object.version, native }))
}

/// What a contribution consists of now; `None` if it has no document, or if the data key of that was destroyed or is lost.
pub(crate) fn draft(parts: &Parts, entry: &Entry) -> Result<Option<Vec<u8>>, StoreError> {
    match parts.store.desk_document(Desk::Contribution, entry.number) {
        Err(StoreError::Erased | StoreError::DataKeys { .. }) => Ok(None),
        Err(StoreError::Io { source, .. }) if source.kind() == ErrorKind::NotFound => Ok(None),
        document => Ok(document?.map(|mut document| std::mem::take(&mut *document))),
    }
}

/// A document in the form in which published ones are kept, marked as it would be for a release now: so that the same rules decide who
/// sees what of it.
pub(super) fn view_of(parts: &Parts, native: &[u8]) -> Result<VerifiedView, PublishError> {
    let object = publish::read_one(&parts.publisher, native)?;
    Ok(VerifiedView::of_own(object, Suite::Hybrid2026, AttributeSeed::new(random_bytes()?))?)
}
