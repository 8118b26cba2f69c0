//! Classifies objects before anybody asks for them.
//!
//! A list is slower when it has to open an object first. A client that polls could tell from that when a hidden object arrived, and
//! how large it is.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use cresset_protocol::ids::UnixSeconds;
use cresset_provenance::StoreError;
use cresset_provenance::objects::{ObjectRecord, ObjectRef, ObjectStanding};

use super::service::Access;

/// Records in one step; the task can be stopped between steps.
const STEP_RECORDS: usize = 50;
/// Longest step, unless one large object takes longer.
const STEP_MAX: Duration = Duration::from_millis(50);
/// Local publishes do not notify; poll.
const POLL_PERIOD: Duration = Duration::from_secs(1);

/// Runs until it is dropped. New objects come first; in between it works through those that were stored before the start.
pub async fn prefetch(access: Arc<Access>, mut arrivals: tokio::sync::watch::Receiver<u64>) {
    let (mut new, mut old) = (Position::at(access.log.now()), Some(Position::at(UnixSeconds(0))));
    let mut step = || {
        if new.advance(&access)? {
            return Ok::<_, StoreError>(true);
        }
        let Some(position) = &mut old else { return Ok(false) };
        if !position.advance(&access)? || access.cache.is_full() {
            old = None;
        }
        Ok(old.is_some())
    };
    loop {
        match tokio::task::block_in_place(&mut step) {
            Ok(true) => tokio::task::yield_now().await,
            Ok(false) => drop(tokio::time::timeout(POLL_PERIOD, arrivals.changed()).await),
            Err(error) => {
                tracing::warn!(%error, "cannot prefetch objects: the next list opens them");
                tokio::time::sleep(POLL_PERIOD).await;
            }
        }
    }
}

/// A position in the order of storing.
struct Position {
    since: UnixSeconds,
    /// Objects stored in that second that are done.
    done: BTreeSet<ObjectRef>,
}

impl Position {
    fn at(since: UnixSeconds) -> Self {
        Self { since, done: BTreeSet::new() }
    }

    /// Takes one step; returns whether there may be more.
    fn advance(&mut self, access: &Access) -> Result<bool, StoreError> {
        // The records of the last second come again, and must not fill the step.
        let limit = STEP_RECORDS + self.done.len();
        let records = access.log.store.objects_since(self.since, limit)?;
        let started = Instant::now();
        for record in &records {
            if record.stored > self.since {
                *self = Self::at(record.stored);
            }
            if self.done.insert(record.object) {
                classify(access, record)?;
                if started.elapsed() > STEP_MAX {
                    return Ok(true);
                }
            }
        }
        Ok(records.len() == limit)
    }
}

fn classify(access: &Access, record: &ObjectRecord) -> Result<(), StoreError> {
    let is_served = matches!(record.standing, ObjectStanding::Own | ObjectStanding::Admitted);
    if !is_served || access.cache.get(&record.object).is_some() {
        return Ok(());
    }
    // An older version would evict the current one.
    let versions = access.log.store.object_versions(&record.object.uuid)?;
    match versions.iter().any(|other| other.object.version > record.object.version) {
        true => Ok(()),
        false => access.load(&record.into()).map(drop),
    }
}
