//! The attribute tree or imported view from which an object's views are cut. A version must always get the same root.

use std::borrow::Cow;
use std::io::{self, Write};

use cresset_crypto::envelope::Payload;
use cresset_protocol::ids::ObjectRoot;
use cresset_protocol::limits::OBJECT_BYTES_MAX;
use cresset_protocol::object::attribute_tree::{AttributeSeed, AttributeTree};
use cresset_protocol::object::cti::{Attribute, CtiObject, Unit};
use cresset_protocol::object::marking::Marking;
use cresset_protocol::object::publish_share::{PublishShare, PublishedObject};
use cresset_protocol::object::view::View;
use cresset_protocol::suite::Suite;
use cresset_provenance::objects::ObjectRecord;

use crate::catalog::ownership::{UNKNOWN_ROOT, load_accepted_versions};
use crate::catalog::stored_view::StoredViewError;
use crate::publish::{ForeignView, PlannedPublish, PublishError, Publisher};

/// The source from which an object's views are built.
pub(in crate::publish) enum ViewSource<'p> {
    /// The attribute tree of a local object.
    Tree(Box<AttributeTree<'p>>),
    Foreign(&'p ForeignView),
}

impl ViewSource<'_> {
    pub(in crate::publish) fn build_share(&self, object: &CtiObject, marking: Marking) -> PublishShare {
        match self {
            Self::Tree(tree) => PublishShare::new(Suite::Hybrid2026, PublishedObject::new(object, tree), marking),
            Self::Foreign(foreign) => foreign.build_share(marking),
        }
    }

    /// Builds the view of what `keep` selects.
    pub(in crate::publish) fn build_view(
        &self,
        keep: &dyn Fn(usize, &Unit, Option<&Attribute>) -> bool,
    ) -> Result<OutgoingView<'_>, PublishError> {
        let view = match self {
            Self::Tree(tree) => OutgoingView::View(tree.view_attributes(keep)?),
            Self::Foreign(foreign) => OutgoingView::Bytes(foreign.redact_payload(keep)?),
        };
        view.check_size()
    }
}

pub(in crate::publish) enum OutgoingView<'v> {
    View(View<'v>),
    Bytes(Cow<'v, [u8]>),
}

impl OutgoingView<'_> {
    /// `None` if it is too large to be in memory, and is encoded again for each use.
    pub(in crate::publish) fn as_bytes(&self) -> Option<&[u8]> {
        match self {
            Self::View(view) => view.cached_bytes(),
            Self::Bytes(bytes) => Some(bytes),
        }
    }

    pub(in crate::publish) fn check_size(self) -> Result<Self, PublishError> {
        let bytes = self.payload_bytes();
        if bytes > OBJECT_BYTES_MAX { Err(PublishError::TooLarge(bytes)) } else { Ok(self) }
    }
}

impl Payload for OutgoingView<'_> {
    fn payload_bytes(&self) -> u64 {
        match self {
            Self::View(view) => view.bytes(),
            Self::Bytes(bytes) => bytes.len() as u64,
        }
    }

    fn write_to(&self, out: &mut dyn Write) -> io::Result<()> {
        match self {
            Self::View(view) => view.write_to(out),
            Self::Bytes(bytes) => out.write_all(bytes),
        }
    }
}

/// Builds the attribute tree from which an object's views are cut, or takes its imported view. If the object
/// `has_versions` in the store, fails on a conflict with them.
pub(in crate::publish) fn build_view_source<'p>(
    service: &Publisher,
    planned: &'p PlannedPublish,
    has_versions: bool,
) -> Result<ViewSource<'p>, PublishError> {
    let object = &planned.parsed.object;
    if has_versions {
        refuse_outdated_or_foreign(service, object)?;
    }

    let (root, source) = if let Some(foreign) = planned.foreign.as_deref() {
        (foreign.view.share().object_root, ViewSource::Foreign(foreign))
    } else {
        // The seed of an attribute tree. A version that was published before needs the same, or its root would change.
        let seed = match planned.seed.clone() {
            Some(seed) => seed,
            None if has_versions => load_or_derive_seed(service, object)?,
            None => service.secrets.derive_tree_seed(object),
        };
        let tree = AttributeTree::build(object, seed)?;
        (tree.object_root(), ViewSource::Tree(Box::new(tree)))
    };

    if has_versions {
        reject_conflicting_version_content(service, object, root)?;
    }
    Ok(source)
}

/// Reuses the seed of an already published version, so that releasing it to more hubs yields the same root.
fn load_or_derive_seed(service: &Publisher, object: &CtiObject) -> Result<AttributeSeed, PublishError> {
    let published = service.store.catalog.object_records(&object.uuid)?;
    let is_same_version =
        |record: &&ObjectRecord| record.origin == service.me && record.object.version == object.version;
    for record in published.iter().filter(is_same_version).filter(|record| !record.is_content_lost()) {
        match service.catalog.open(&record.object) {
            Ok(view) => {
                if let Some(seed) = view.and_then(|view| view.seed().cloned()) {
                    return Ok(seed);
                }
            }
            // Fail instead of generating a new seed, which would give the same version a different root hash.
            Err(StoredViewError::Store(error)) => return Err(error.into()),
            Err(error) => tracing::warn!(%error, object = ?record.object, "cannot read a local copy"),
        }
    }
    Ok(service.secrets.derive_tree_seed(object))
}

/// Rejects an outdated version, or another hub's UUID, which every recipient would hold for review.
fn refuse_outdated_or_foreign(service: &Publisher, object: &CtiObject) -> Result<(), PublishError> {
    let versions = load_accepted_versions(&service.store, &object.uuid)?;
    if let Some(record) = versions.iter().find(|record| record.origin != service.me) {
        let origin = service.membership.snapshot().roster.hub(&record.origin).map(|hub| hub.domain.clone());
        return Err(PublishError::ForeignObject { uuid: object.uuid.hyphenated(), owner: origin.unwrap_or_default() });
    }

    if let Some(newest) = versions.iter().map(|record| record.object.version).max()
        && newest > object.version
    {
        return Err(PublishError::OldVersion { uuid: object.uuid.hyphenated(), newest, offered: object.version });
    }
    Ok(())
}

/// Rejects different content or markings under an existing version, which recipients would hold for review.
fn reject_conflicting_version_content(
    service: &Publisher,
    object: &CtiObject,
    root: ObjectRoot,
) -> Result<(), PublishError> {
    let versions = service.store.catalog.object_records(&object.uuid)?;
    let is_same_version =
        |record: &&ObjectRecord| record.origin == service.me && record.object.version == object.version;
    if versions.iter().filter(is_same_version).any(|record| ![root, UNKNOWN_ROOT].contains(&record.object_root)) {
        return Err(PublishError::OtherContent { uuid: object.uuid.hyphenated(), version: object.version });
    }
    Ok(())
}
