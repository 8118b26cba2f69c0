//! What the log says about one release.

use cresset_policy::ReleaseAudit;
use cresset_protocol::ids::{ObjectRoot, ObjectVersion};
use cresset_protocol::object::publish_share::PublishShare;
use cresset_provenance::StoreError;
use cresset_provenance::objects::{ObjectRecord, ObjectRef};

use crate::catalog::ownership::{UNKNOWN_ROOT, load_release_table};
use crate::catalog::views::ReleasedView;
use crate::publish::Publisher;

pub(super) struct LoggedRelease {
    /// The version, at its RELEASE leaf.
    pub(super) object: ObjectRef,
    /// The encoded decision table, with its extensions.
    pub(super) audit: Vec<u8>,
    pub(super) table: ReleaseAudit,
    /// Empty if the version went to nobody.
    pub(super) views: Vec<ReleasedView>,
    /// The shares of the views whose openings are here.
    pub(super) shares: Vec<PublishShare>,
}

impl LoggedRelease {
    /// `None` without its decision table.
    pub(super) fn read(service: &Publisher, object: &ObjectRef) -> Result<Option<Self>, StoreError> {
        let logs = &service.store.logs;
        let Some(part) = logs.audit_part(&object.log, object.index)? else { return Ok(None) };
        let Ok(table) = ReleaseAudit::from_bytes(&part.audit) else { return Ok(None) };

        let mut views = service.catalog.load_views_of_release(object)?;
        views.retain(|view| view.envelope.is_some());

        let mut shares = Vec::new();
        for view in &views {
            if let Some(opening) = logs.opening(&view.leaf.log, view.leaf.index)? {
                shares.extend(PublishShare::from_bytes(&opening.share).ok());
            }
        }
        Ok(Some(Self { object: *object, audit: part.audit.clone(), table, views, shares }))
    }

    pub(super) fn root(&self) -> ObjectRoot {
        self.shares.first().map_or(UNKNOWN_ROOT, |share| share.object_root)
    }

    pub(super) fn is_import(&self) -> bool {
        self.shares.iter().any(|share| share.origin_proof.is_some())
            || cresset_federation::extract_imported_share(&self.audit).is_some()
    }

    /// The copies of this version that this hub published, in any release.
    pub(super) fn load_own_copies(&self, service: &Publisher) -> Result<Vec<ObjectRecord>, StoreError> {
        let mut copies = service.store.version_records(&self.object.uuid, self.object.version)?;
        copies.retain(|copy| copy.origin == service.me);
        Ok(copies)
    }

    /// Whether this is a "superseded" notice. That has one unit, and follows the release of the next version, or of other content in
    /// the same version. A publish refuses both for anything else.
    pub(super) fn is_supersession_notice(&self, service: &Publisher) -> Result<bool, StoreError> {
        if self.views.is_empty() || !self.table.situation.only || self.table.unit_classes().count() != 1 {
            return Ok(false);
        }

        let ObjectRef { uuid, version, log, index } = self.object;
        let mut others = self.load_own_copies(service)?;
        if others.iter().any(|copy| copy.object == self.object) {
            return Ok(false);
        }
        others.extend(service.store.version_records(&uuid, ObjectVersion(version.0.saturating_add(1)))?);

        for other in &others {
            let is_earlier = other.object.log != log || other.object.index < index;
            if other.origin == service.me && is_earlier && self.differs_from(service, other)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn differs_from(&self, service: &Publisher, other: &ObjectRecord) -> Result<bool, StoreError> {
        if other.object.version != self.object.version || other.object_root != UNKNOWN_ROOT {
            return Ok(other.object_root != self.root());
        }

        let table = load_release_table(&service.catalog, other)?;
        Ok(table.is_some_and(|table| table.units != self.table.units || table.classes != self.table.classes))
    }
}
