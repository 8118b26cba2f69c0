//! Opens events before anybody asks for them.
//!
//! A list takes longer when something has to be opened for it first. Whoever asked again and again would see by that when an event
//! came that is hidden from them, and how large it is. After a start that goes for everything that the hub has.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use cresset_interop::misp::MISP_MEDIA_TYPE;
use cresset_protocol::ids::UnixSeconds;
use cresset_provenance::StoreError;
use cresset_provenance::objects::{ObjectRecord, ObjectRef, ObjectStanding};

use crate::national::Side;

/// Records looked at between two moments at which the node can stop.
const AT_A_TIME: usize = 50;
/// Whatever waits beside this waits for so long, or until a large event is open.
const STEP_MAX: Duration = Duration::from_millis(50);
/// Nothing rings for what this hub publishes itself.
const PAUSE: Duration = Duration::from_secs(1);

/// Goes on for as long as the national side is open.
pub(crate) async fn look_ahead(side: Arc<Side>) {
    let (mut arrivals, mut lookout) = (side.parts.ingest.arrivals.subscribe(), Lookout::from(side.parts.log.now()));
    loop {
        match tokio::task::block_in_place(|| lookout.go_on(&side)) {
            Ok(true) => tokio::task::yield_now().await,
            Ok(false) => drop(tokio::time::timeout(PAUSE, arrivals.changed()).await),
            Err(error) => {
                tracing::warn!(%error, "events cannot be opened ahead: the next list does it");
                tokio::time::sleep(PAUSE).await;
            }
        }
    }
}

/// Looks at what comes, and in between at what was there before.
struct Lookout {
    news: Ahead,
    /// `None` when all of it was looked at, or as much as is remembered.
    before: Option<Ahead>,
}

impl Lookout {
    fn from(start: UnixSeconds) -> Self {
        Self { news: Ahead::from(start), before: Some(Ahead::from(UnixSeconds(0))) }
    }

    /// Whether there may be more.
    fn go_on(&mut self, side: &Side) -> Result<bool, StoreError> {
        if self.news.go_on(side)? {
            return Ok(true);
        }
        let Some(before) = &mut self.before else { return Ok(false) };
        if !before.go_on(side)? || side.shelf.is_full() {
            self.before = None;
        }
        Ok(self.before.is_some())
    }
}

/// How far somebody has looked, in the order of storing.
struct Ahead {
    since: UnixSeconds,
    /// Objects stored in that second that were looked at.
    done: BTreeSet<ObjectRef>,
}

impl Ahead {
    fn from(since: UnixSeconds) -> Self {
        Self { since, done: BTreeSet::new() }
    }

    /// Opens what has come, as far as one step goes. Whether there may be more.
    fn go_on(&mut self, side: &Side) -> Result<bool, StoreError> {
        // What was looked at in the last second comes again, and must not fill the step.
        let limit = AT_A_TIME + self.done.len();
        let records = side.parts.store.objects_since(self.since, limit)?;
        let begun = Instant::now();
        for record in &records {
            if record.stored > self.since {
                *self = Self::from(record.stored);
            }
            if self.done.insert(record.object) {
                open(side, record)?;
                if begun.elapsed() > STEP_MAX {
                    return Ok(true);
                }
            }
        }
        Ok(records.len() == limit)
    }
}

fn open(side: &Side, record: &ObjectRecord) -> Result<(), StoreError> {
    let is_served = matches!(record.standing, ObjectStanding::Own | ObjectStanding::Admitted);
    if !is_served || record.format != MISP_MEDIA_TYPE || side.shelf.get(&record.object).is_some() {
        return Ok(());
    }
    // An older version would take the place of the one that is served.
    let versions = side.parts.store.object_versions(&record.object.uuid)?;
    match versions.iter().any(|other| other.object.version > record.object.version) {
        true => Ok(()),
        false => side.open(record).map(drop),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::national::tests::Bench;

    #[tokio::test(flavor = "multi_thread")]
    async fn nobody_waits_for_an_event_that_is_hidden_from_them() {
        let bench = Bench::open().await;
        let side = bench.side();
        let mut ahead = Ahead::from(side.parts.log.now());
        assert!(!ahead.go_on(&side).unwrap());
        bench.publish_layered().await;
        while ahead.go_on(&side).unwrap() {}
        let stored = side.parts.store.objects_since(UnixSeconds(0), 9).unwrap();
        assert!(stored.len() == 1 && side.shelf.get(&stored[0].object).is_some());
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn what_was_there_before_the_start_is_opened_too() {
        let bench = Bench::open().await;
        bench.publish_layered().await;
        let side = bench.side();
        let mut lookout = Lookout::from(UnixSeconds(side.parts.log.now().0 + 1));
        while lookout.go_on(&side).unwrap() {}
        let stored = side.parts.store.objects_since(UnixSeconds(0), 9).unwrap();
        assert!(stored.len() == 1 && side.shelf.get(&stored[0].object).is_some());
    }
}
