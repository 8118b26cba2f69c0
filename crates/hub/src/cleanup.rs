//! Removes the review cases, held publishes and sightings of erased versions. Gateways use their own [`Follower`].

use std::collections::BTreeSet;
use std::sync::Arc;

use cresset_protocol::ids::{ObjectUuid, ObjectVersion};
use cresset_provenance::objects::ObjectRecord;
use cresset_provenance::queues::Queue;

use crate::catalog::{Change, ChangeKind, CurrentVersion, Follower};
use crate::error::ServiceError;
use crate::publish::Publisher;
use crate::publish::hold::{self, HoldError};
use crate::review::{self, ReviewQueueCase};

pub(crate) async fn run(publisher: Arc<Publisher>) {
    let follower = Follower::new(publisher.catalog.clone(), "cleanup").of_removals();
    follower.changes(|changes| clear(&publisher, changes)).await;
}

fn clear(publisher: &Publisher, changes: &[Change]) -> Result<(), ServiceError> {
    let erased = changes.iter().filter(|change| change.kind == ChangeKind::Erased);
    let erased: Vec<&ObjectRecord> = erased.map(|change| &change.record).collect();
    if erased.is_empty() {
        return Ok(());
    }
    // An erasure does not affect later versions.
    let covers_own = |(uuid, version): &(ObjectUuid, ObjectVersion)| {
        let mut own = erased.iter().filter(|record| record.origin == publisher.me);
        own.any(|record| record.object.uuid == *uuid && record.object.version >= *version)
    };
    for (number, _) in hold::list(publisher)?.into_iter().filter(|(_, held)| held.objects.iter().any(covers_own)) {
        match hold::undo(publisher, number) {
            Ok(_) => {
                tracing::warn!(number = number.0, "cancelled a held publish because one of its objects was destroyed")
            }
            Err(HoldError::Gone(_)) => {}
            Err(error) => return Err(error.into()),
        }
    }
    // The review case of a received object was already removed when the object was hidden.
    let is_over = |case: &ReviewQueueCase| matches!(case, ReviewQueueCase::Own(_)) && covers_own(&case.object());
    let cases = review::cases(&publisher.review)?.into_iter().filter(|(_, case)| is_over(case));
    let cases: Vec<_> = cases.map(|(number, _)| number).collect();
    if !cases.is_empty() {
        publisher.store.queues.remove(Queue::Review, &cases)?;
    }
    for uuid in erased.iter().map(|record| record.object.uuid).collect::<BTreeSet<_>>() {
        if !matches!(publisher.catalog.current(&uuid)?, CurrentVersion::Live(_)) {
            publisher.store.sightings.remove_event_sightings(&uuid)?;
        }
    }
    // Purge even if nothing was found: cases that were closed earlier may still be in a table file.
    Ok(publisher.store.keys.purge_deleted_rows()?)
}
