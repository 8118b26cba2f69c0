//! Finds an object by the first digits of its UUID.

use std::ops::RangeInclusive;

use cresset_hub::catalog::{Catalog, Query};
use cresset_hub::error::ServiceError;
use cresset_interop::FormatCategory;
use cresset_protocol::ids::ObjectUuid;

const DIGITS_MIN: usize = 4;
const LOWEST: &str = "00000000-0000-0000-0000-000000000000";
const HIGHEST: &str = "ffffffff-ffff-ffff-ffff-ffffffffffff";

/// Reads a whole UUID, or completes a prefix. Only objects that the operator can show count, so one that is held,
/// withdrawn or in quarantine neither matches nor makes a prefix ambiguous.
pub(super) fn resolve_uuid(catalog: &Catalog, text: &str) -> Result<ObjectUuid, ServiceError> {
    if let Ok(uuid) = ObjectUuid::parse_hyphenated(text) {
        return Ok(uuid);
    }
    let uuids = parse_prefix(text).ok_or_else(|| {
        ServiceError::usage_error("invalid UUID")
            .with_hint(format!("give a whole UUID, or at least its first {DIGITS_MIN} digits"))
    })?;

    let mut found = None;
    for record in catalog.scan(&Query { uuids, ..Default::default() }) {
        let record = record?;
        let uuid = record.object.uuid;
        let is_internal = catalog.formats.category(&record.format) == FormatCategory::Internal;
        if is_internal || catalog.current_version(&uuid)?.live().is_none() {
            continue;
        }

        if found.replace(uuid).is_some_and(|first| first != uuid) {
            let error = ServiceError::usage_error(format!("several objects have a UUID that begins with {text}"));
            return Err(error.with_hint("give more digits"));
        }
    }

    found.ok_or_else(|| {
        ServiceError::not_found("the object")
            .with_hint("`cresset list` shows the stored objects; to wait for one, give its whole UUID")
    })
}

/// The UUIDs that begin with `text`.
fn parse_prefix(text: &str) -> Option<RangeInclusive<ObjectUuid>> {
    let complete = |filler: &str| ObjectUuid::parse_hyphenated(&format!("{text}{}", filler.get(text.len()..)?)).ok();
    if text.len() < DIGITS_MIN {
        return None;
    }
    Some(complete(LOWEST)?..=complete(HIGHEST)?)
}
