//! Adds a notice to the change feed for each object that the start or the end of a quarantine affects.
//!
//! The transition is stored with the order, and marked as done last. A crash or a full disk can thus repeat a notice, but not
//! lose one.

use std::sync::Arc;
use std::time::Duration;

use cresset_interop::stix::STIX_MEDIA_TYPE;
use cresset_protocol::codec;
use cresset_provenance::StoreError;
use cresset_provenance::objects::{ObjectRecord, ObjectStatus};

use super::records::for_each_object;
use crate::catalog::{ChangeKind, CurrentVersion};
use crate::jobs::{Job, Next};
use crate::publish::Publisher;
use crate::state::orders::QuarantineTransition;
use crate::tables::Table;

const OBJECTS_PER_WRITE: usize = 1_024;
const RETRY_PERIOD: Duration = Duration::from_secs(30);

/// Adds the notices that an order could not write, for as long as the node runs.
pub(crate) async fn retry_notices_periodically(publisher: Arc<Publisher>, job: Job<'_>) {
    job.repeat(Next::After(RETRY_PERIOD), || append_pending_notices(&publisher)).await;
}

pub(super) fn append_pending_notices(publisher: &Publisher) -> Result<(), StoreError> {
    let _appending = publisher.catalog().notice_lock.lock();
    let snapshot = publisher.log().membership.snapshot();
    let Some(newest) = snapshot.quarantine_transitions.last() else { return Ok(()) };

    let last_announced = Table::QuarantineAnnounced.open(publisher.store());
    let announced = last_announced.get("")?.unwrap_or_default();
    let newest_first = snapshot.quarantine_transitions.iter().rev();
    let pending = Vec::from_iter(newest_first.take_while(|transition| codec::encode(*transition) != announced));
    if pending.is_empty() {
        return Ok(());
    }

    let oldest = append_notices_for_transitions(publisher, &pending)?;
    for transition in pending {
        Table::QuarantineReturns.open(publisher.store()).set_number(transition.row_name(), oldest)?;
    }
    last_announced.set_cbor("", newest)
}

/// Returns the earliest storage time of the versions that came back, or `u64::MAX` if none did.
fn append_notices_for_transitions(
    publisher: &Publisher,
    transitions: &[&QuarantineTransition],
) -> Result<u64, StoreError> {
    let is_affected = |copy: &&ObjectRecord| {
        copy.standing == ObjectStatus::Admitted
            && transitions.iter().any(|transition| transition.covers(&copy.origin, &copy.object.log, copy.object.index))
    };

    let mut oldest = u64::MAX;
    let mut affected: Vec<ObjectRecord> = Vec::new();
    for_each_object(publisher.store(), |copies| {
        affected.extend(copies.iter().rfind(is_affected).cloned());
        if affected.len() == OBJECTS_PER_WRITE {
            oldest = oldest.min(append_notices_for_objects(publisher, std::mem::take(&mut affected))?);
        }
        Ok(())
    })?;
    Ok(oldest.min(append_notices_for_objects(publisher, affected)?))
}

/// Reports what is served now of each object, which is given by its newest affected copy. Returns the earliest
/// storage time of the versions that are served.
fn append_notices_for_objects(publisher: &Publisher, affected: Vec<ObjectRecord>) -> Result<u64, StoreError> {
    let mut oldest = u64::MAX;
    if affected.is_empty() {
        return Ok(oldest);
    }
    let catalog = &publisher.store().catalog;
    let uuids = Vec::from_iter(affected.iter().map(|copy| copy.object.uuid));

    let mut notices = Vec::new();
    for (copy, current) in affected.into_iter().zip(catalog.currents(&uuids)?) {
        match current {
            CurrentVersion::Live(served) => {
                oldest = oldest.min(served.stored.0);
                if let Some(earlier) = find_earlier_version_with_content(publisher, &served)? {
                    notices.push((ChangeKind::Stored, earlier));
                }
                notices.push((ChangeKind::Stored, served));
            }
            CurrentVersion::Absent => notices.push((ChangeKind::Withdrawn, copy)),
            // The feed has reported the withdrawal.
            CurrentVersion::Withdrawn(_) => {}
        }
    }

    if !notices.is_empty() {
        catalog.append_notices(&notices)?;
    }
    Ok(oldest)
}

/// If a STIX version only removes values, the version that added its content. Streams deliver it at that one's entry.
fn find_earlier_version_with_content(
    publisher: &Publisher,
    served: &ObjectRecord,
) -> Result<Option<ObjectRecord>, StoreError> {
    if served.format != STIX_MEDIA_TYPE {
        return Ok(None);
    }

    let catalog = publisher.catalog();
    let first = catalog.find_first_version_with_content(served)?;
    if first == served.object.version {
        return Ok(None);
    }
    Ok(catalog.load_version_history(&served.object.uuid)?.into_iter().find(|copy| copy.object.version == first))
}
