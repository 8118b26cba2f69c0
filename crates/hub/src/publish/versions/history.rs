//! The release history of a local object, and its stored versions as they were published.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use cresset_interop::matching::MATCHABLE_PURPOSE;
use cresset_interop::{ParsedObject, fields};
use cresset_policy::detectors::stated_kind_in;
use cresset_policy::{Addressing, Overrides, ReleaseAudit};
use cresset_protocol::ids::{ObjectUuid, ObjectVersion, UnixSeconds};
use cresset_protocol::object::cti::{CtiObject, ObjectKind};
use cresset_protocol::object::schema::FieldRoles;
use cresset_protocol::object::units::Units;
use cresset_protocol::object::view::VerifiedView;
use cresset_provenance::objects::{ObjectRecord, ObjectRef, ObjectStatus};

use crate::catalog::history;
use crate::catalog::ownership::{Recipients, load_recipients};
use crate::catalog::views::reorder_container_first;
use crate::error::ServiceError;
use crate::order::{PublishParameters, add_recipients_of};
use crate::publish::{PublishError, Publisher};

/// The newest version of a local object.
pub struct PublishedVersion {
    pub(super) record: ObjectRecord,
    pub units: Units,
    media_type: String,
    /// `None` if it is imported.
    native_digest: Option<[u8; 32]>,
    /// Its releases whose records are stored, newest first, and then its history releases.
    pub releases: Vec<ReleaseRecord>,
}

pub struct ReleaseRecord {
    /// When it was logged.
    pub at: UnixSeconds,
    /// The release decision table, which records the units that each hub received.
    pub table: ReleaseAudit,
    pub(in crate::publish) overrides: Option<Overrides>,
}

impl PublishedVersion {
    /// The record of the newest version and its [releases](Self::releases), without opening it.
    pub(crate) fn load_newest_record_and_releases(
        service: &Publisher,
        uuid: &ObjectUuid,
    ) -> Result<(ObjectRecord, Vec<ReleaseRecord>), ServiceError> {
        let own = |record: &ObjectRecord| record.standing == ObjectStatus::Own;
        let mut copies = Vec::from_iter(service.store.catalog.object_records(uuid)?.into_iter().filter(own));
        copies.sort_by_key(|copy| Reverse((copy.object.version, copy.units, copy.header.is_none(), copy.object.index)));
        let newest = copies.first().cloned().ok_or_else(|| {
            ServiceError::not_found("an object of this hub with that UUID")
                .with_hint("name the document itself if it is not published yet")
        })?;

        let mut releases = Vec::new();
        for copy in copies.iter().filter(|copy| copy.object.version == newest.object.version) {
            releases.extend(ReleaseRecord::read(service, &copy.object)?);
            releases.extend(ReleaseRecord::read_history_releases(service, copy)?);
        }
        releases.sort_by_key(|release| release.table.is_history());
        Ok((newest, releases))
    }

    /// Loads the newest version and its release decisions.
    pub fn load_newest(service: &Publisher, uuid: &ObjectUuid) -> Result<Self, ServiceError> {
        let (newest, releases) = Self::load_newest_record_and_releases(service, uuid)?;
        if newest.is_content_lost() {
            let lost = ServiceError::not_found_with_message("the content of its newest version was lost in a restore");
            return Err(lost.with_hint("publish the file again"));
        }

        let view =
            service.catalog.open(&newest.object)?.ok_or_else(|| ServiceError::not_found("the object's content"))?;

        let incomplete = || ServiceError::integrity_error("the stored object is incomplete");
        let is_imported = view.share().origin_proof.is_some();
        let native_digest = if is_imported { None } else { Some(*view.native_digest().ok_or_else(incomplete)?) };
        let media_type = view.share().media_type.clone();
        Ok(Self { record: newest, units: reorder_container_first(view.units()), media_type, native_digest, releases })
    }

    /// The object with its released markings, and its last addressing.
    pub fn to_object_and_parameters(&self) -> Result<(ParsedObject, PublishParameters), ServiceError> {
        let ReleaseRecord { table, overrides, .. } = self.releases.first().ok_or_else(missing_release_record_error)?;
        let parsed = self.to_parsed_object(table.object, table.version, table.situation.object.kind)?;
        Ok((parsed, PublishParameters::from_release_audit(table, *overrides)))
    }

    fn to_parsed_object(
        &self,
        uuid: ObjectUuid,
        version: ObjectVersion,
        kind: ObjectKind,
    ) -> Result<ParsedObject, ServiceError> {
        let container = self.units.first().ok_or_else(missing_release_record_error)?;
        let imported = || PublishError::Imported { uuid: uuid.hyphenated() };
        let object = CtiObject {
            uuid,
            version,
            media_type: self.media_type.clone(),
            kind,
            // Unlabelled units keep the default that they were given.
            source: None,
            marking: container.marking.clone(),
            units: self.units.clone(),
            native_digest: self.native_digest.ok_or_else(imported)?,
        };
        Ok(ParsedObject { object, warnings: Vec::new() })
    }
}

pub(crate) fn missing_release_record_error() -> ServiceError {
    ServiceError::not_found("the record of its release").with_hint("run `cresset hub recover`; if that has not brought it back, publish the next version as a file, and name its recipients")
}

impl ReleaseRecord {
    /// Reads the release decision of a local copy. `None` if that record is lost.
    pub(crate) fn read(service: &Publisher, object: &ObjectRef) -> Result<Option<Self>, ServiceError> {
        let at = object.index.0;
        let entry = service.store.logs.entries(&object.log, at..at + 1)?.pop();
        let audit = service.store.logs.audit_part(&object.log, object.index)?;
        let overrides = audit.as_ref().and_then(|audit| Overrides::of_record(&audit.audit));
        let table = audit.and_then(|audit| ReleaseAudit::from_bytes(&audit.audit).ok());
        // The object and its record become visible just before their leaf does.
        let at = entry.map_or_else(|| service.log.now(), |entry| entry.leaf.time);
        Ok(table.map(|table| Self { at, table, overrides }))
    }

    /// Reads the decisions by which new members got a local copy as history.
    pub(crate) fn read_history_releases(service: &Publisher, copy: &ObjectRecord) -> Result<Vec<Self>, ServiceError> {
        let releases = history::load_history_releases(&service.store, copy)?;
        releases.iter().rev().filter_map(|release| Self::read(service, &release.object).transpose()).collect()
    }

    /// Positions of the units that a recipient was given.
    pub fn released_units(&self, recipient: usize) -> BTreeSet<u32> {
        let released = self.table.released_classes(recipient);
        let units = (0u32..).zip(self.table.unit_classes());
        units.filter(|(_, class)| released.contains(class)).map(|(unit, _)| unit).collect()
    }
}

/// The current version with its released markings, and a request addressed to the recipients of all its releases.
pub(in crate::publish) fn load_current_object_and_parameters(
    service: &Publisher,
    uuid: &ObjectUuid,
) -> Result<(CtiObject, PublishParameters), ServiceError> {
    let Some(record) = service.catalog.current_version(uuid)?.live() else {
        return Err(ServiceError::usage_error("the object is withdrawn"));
    };

    // If a restore has lost the record of its release, only the hubs that are known to have it can be addressed.
    let published = PublishedVersion::load_newest(service, uuid)?;
    let (parsed, mut addressing, urgent) = match load_recipients(&service.catalog, &record)? {
        Recipients::Unknown(to) if published.releases.is_empty() => {
            let kind = stated_kind_in(service.catalog.formats.schema(&published.media_type), &published.units);
            let parsed = published.to_parsed_object(*uuid, record.object.version, kind)?;
            (parsed, Addressing { to, only: true, ..Addressing::default() }, false)
        }
        _ => {
            let (parsed, last) = published.to_object_and_parameters()?;
            (parsed, last.addressing, last.urgent)
        }
    };

    for release in &published.releases {
        add_recipients_of(&mut addressing, &release.table);
    }

    let parameters = PublishParameters {
        addressing,
        urgent,
        media_type: Some(parsed.object.media_type.clone()),
        destroy_by: parsed.object.marking.destroy_by,
        matchable: parsed.object.marking.purposes.contains(MATCHABLE_PURPOSE),
        ..Default::default()
    };
    Ok((parsed.object, parameters))
}

/// Rebuilds the object of a local version, with its original markings. `None` unless the view is complete.
pub(crate) fn rebuild_stored_object(
    service: &Publisher,
    view: &VerifiedView,
    table: &ReleaseAudit,
) -> Option<CtiObject> {
    let share = view.share();
    let schema = service.catalog.formats.schema(&share.media_type);
    Some(CtiObject {
        uuid: share.uuid,
        version: share.version,
        media_type: share.media_type.clone(),
        kind: table.situation.object.kind,
        source: fields::of_object(schema, view.units(), FieldRoles::CREATOR_ID),
        marking: view.units().first()?.marking.clone(),
        units: view.units().clone(),
        native_digest: *view.native_digest()?,
    })
}
