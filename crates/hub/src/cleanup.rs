//! Removes what waits of erased versions, and their sightings. Gateways use their own [`Follower`].

use std::collections::BTreeSet;
use std::sync::Arc;

use cresset_provenance::objects::ObjectRecord;

use crate::catalog::{Change, ChangeKind, CurrentVersion, Follower};
use crate::error::ServiceError;
use crate::jobs::Job;
use crate::publish::Publisher;

pub(crate) async fn run_erasure_cleanup(publisher: Arc<Publisher>, job: Job<'_>) {
    let follower = Follower::new(publisher.catalog.clone(), "cleanup").only_removals();
    follower.follow_changes(job, |changes| clean_up_erased_versions(&publisher, changes)).await;
}

/// Removes the waiting documents and sightings of the erased versions among `changes`.
fn clean_up_erased_versions(publisher: &Publisher, changes: &[Change]) -> Result<(), ServiceError> {
    let erased = changes.iter().filter(|change| change.kind == ChangeKind::Erased);
    let erased: Vec<&ObjectRecord> = erased.map(|change| &change.record).collect();
    if erased.is_empty() {
        return Ok(());
    }

    for record in erased.iter().filter(|record| record.origin == publisher.me()) {
        publisher.end_waiting(&record.object.uuid, record.object.version)?;
    }

    // An account may have handed in a copy of anybody's object.
    for record in &erased {
        let mut copies = publisher.review().find_contributions(&record.object.uuid)?;
        copies.retain(|(_, copy)| copy.version <= record.object.version);
        publisher.review().remove_waiting(&copies)?;
    }

    // Sightings belong to the whole object, so they stay while a later version is live.
    for uuid in erased.iter().map(|record| record.object.uuid).collect::<BTreeSet<_>>() {
        if !matches!(publisher.catalog.current_version(&uuid)?, CurrentVersion::Live(_)) {
            publisher.store.sightings.remove_event_sightings(&uuid)?;
        }
    }

    // Purge even if nothing was found: cases that were closed earlier may still be in a table file.
    Ok(publisher.store.keys.purge_deleted_rows()?)
}
