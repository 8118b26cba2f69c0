//! When and from whom an object arrived, as one viewer sees it.

use cresset_hub::access::{ObjectHandle, ReadGrant, Reader, ScannedObject};
use cresset_hub::error::ServiceError;
use cresset_protocol::ids::{HubId, ObjectUuid, ObjectVersion, UnixSeconds};

use super::extract::ActivityRow;
use crate::audience::ReportMarking;

/// Versions of an object that are searched for the first visible one.
const VERSIONS_MAX: usize = 64;

/// What counting needs to know of an object besides its rows.
pub(super) struct Arrival<'a> {
    pub(super) uuid: ObjectUuid,
    /// The object's version, and the digest of the access grant used to read it.
    pub(super) stamp: (ObjectVersion, u64),
    pub(super) time: UnixSeconds,
    pub(super) media_type: &'a str,
    hub: Option<HubId>,
}

impl<'a> Arrival<'a> {
    pub(super) fn from_scanned(object: &ScannedObject<'a>) -> Self {
        Self {
            uuid: object.uuid,
            stamp: (object.version, object.grant_digest),
            time: object.stored,
            media_type: object.media_type,
            hub: Some(object.origin),
        }
    }

    pub(super) fn from_handle(handle: &'a ObjectHandle, grant: &ReadGrant, time: UnixSeconds) -> Self {
        Self {
            uuid: handle.object.uuid,
            stamp: (handle.object.version, grant.digest()),
            time,
            media_type: handle.media_type().unwrap_or_default(),
            hub: (!grant.is_anonymous()).then_some(handle.origin),
        }
    }

    /// The label of the object as a whole, and its hub unless that is withheld. `None` if the object is not counted.
    pub(super) fn label_and_hub(&self, rows: &[ActivityRow]) -> Option<(ReportMarking, Option<HubId>)> {
        let ActivityRow::Part(label, _) = rows.first()? else { return None };
        let hub = if label.is_anonymous { None } else { self.hub };
        Some((*label, hub))
    }
}

/// An object's newest version, even if it is withdrawn or hidden, and when its first visible version was reported.
pub(super) fn find_newest_version(
    reader: &Reader<'_>,
    uuid: &ObjectUuid,
) -> Result<Option<(ObjectHandle, UnixSeconds)>, ServiceError> {
    let mut versions = reader.list_version_handles(uuid)?;
    let Some(newest) = versions.pop().filter(|newest| !newest.is_auxiliary()) else { return Ok(None) };
    let mut time = reader.load_report_time(&newest)?;
    for earlier in versions.iter().take(VERSIONS_MAX) {
        if reader.decide_grant_uncached(earlier)?.is_some() {
            time = reader.load_report_time(earlier)?;
            break;
        }
    }
    Ok(Some((newest, time)))
}
