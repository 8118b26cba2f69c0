//! Removes the review cases, held publishes and sightings of erased versions. Gateways use their own [`Follower`].

use std::collections::BTreeSet;
use std::sync::Arc;

use cresset_protocol::ids::{ObjectUuid, ObjectVersion};
use cresset_provenance::objects::ObjectRecord;
use cresset_provenance::queues::Queue;

use crate::catalog::{Change, ChangeKind, CurrentVersion, Follower};
use crate::error::ServiceError;
use crate::jobs::Job;
use crate::publish::Publisher;
use crate::publish::hold::queue::{self, HoldError};
use crate::review::{self, ReviewQueueCase};

pub(crate) async fn run_erasure_cleanup(publisher: Arc<Publisher>, job: Job<'_>) {
    let follower = Follower::new(publisher.catalog().clone(), "cleanup").only_removals();
    follower.follow_changes(job, |changes| clean_up_erased_versions(&publisher, changes)).await;
}

/// Removes the held publishes, review cases and sightings of the erased versions among `changes`.
fn clean_up_erased_versions(publisher: &Publisher, changes: &[Change]) -> Result<(), ServiceError> {
    let erased = changes.iter().filter(|change| change.kind == ChangeKind::Erased);
    let erased: Vec<&ObjectRecord> = erased.map(|change| &change.record).collect();
    if erased.is_empty() {
        return Ok(());
    }

    cancel_held_publishes(publisher, &erased)?;
    remove_review_cases(publisher, &erased)?;

    // Sightings belong to the whole object, so they stay while a later version is live.
    for uuid in erased.iter().map(|record| record.object.uuid).collect::<BTreeSet<_>>() {
        if !matches!(publisher.catalog().current_version(&uuid)?, CurrentVersion::Live(_)) {
            publisher.store().sightings.remove_event_sightings(&uuid)?;
        }
    }

    // Purge even if nothing was found: cases that were closed earlier may still be in a table file.
    Ok(publisher.store().keys.purge_deleted_rows()?)
}

/// Cancels every held publish that contains an erased version.
fn cancel_held_publishes(publisher: &Publisher, erased: &[&ObjectRecord]) -> Result<(), ServiceError> {
    for (number, held) in queue::list(publisher)? {
        if !held.objects.iter().any(|object| is_own_version_erased(publisher, erased, object)) {
            continue;
        }

        match queue::cancel(publisher, number) {
            Ok(_) => {
                tracing::warn!(number = number.0, "cancelled a held publish because one of its objects was destroyed")
            }
            Err(HoldError::Gone(_)) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}

/// Removes the review cases of this hub's erased versions. That of a received object went when the object was hidden.
fn remove_review_cases(publisher: &Publisher, erased: &[&ObjectRecord]) -> Result<(), ServiceError> {
    let mut obsolete = Vec::new();
    for (number, case) in review::load_cases(publisher.review())? {
        if matches!(case, ReviewQueueCase::Own(_)) && is_own_version_erased(publisher, erased, &case.object()) {
            obsolete.push(number);
        }
    }

    if !obsolete.is_empty() {
        publisher.store().queues.remove(Queue::Review, &obsolete)?;
    }
    Ok(())
}

/// Whether this hub erased that version of its object, or a later one.
fn is_own_version_erased(
    publisher: &Publisher,
    erased: &[&ObjectRecord],
    (uuid, version): &(ObjectUuid, ObjectVersion),
) -> bool {
    let mut own = erased.iter().filter(|record| record.origin == publisher.me());
    own.any(|record| record.object.uuid == *uuid && record.object.version >= *version)
}
