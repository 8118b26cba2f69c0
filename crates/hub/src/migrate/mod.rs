//! The one-time repairs of what earlier releases stored, in the order in which they run.
//!
//! A row marks each repair as done. It is written last, so an interrupted repair runs again, and so does one that a restored backup
//! lacks. The layout of the database is migrated before these, when the store is opened.

pub(crate) mod refusals;

use std::collections::BTreeMap;
use std::sync::Arc;

use cresset_protocol::codec;
use cresset_provenance::{Store, StoreError};
use cresset_tasks::block_in_place;
use futures::future::BoxFuture;

use crate::catalog::{Cursor, Follower};
use crate::ingest::IngestService;
use crate::publish::Publisher;
use crate::publish::revise::resend;
use crate::sightings::SightingService;
use crate::suppression::build_pending_rows;
use crate::withdrawal::{self, Withdrawals};

/// Add a new repair at the end.
const MIGRATIONS: [Migration; 5] = [
    Migration { marker: resend::UPGRADE_ROW, repair: Repair::AtStart(record_log_sizes) },
    Migration { marker: "suppression/backfilled", repair: Repair::AtStart(suppress_withdrawn_copies) },
    Migration { marker: withdrawal::CASCADE_REWOUND, repair: Repair::AtStart(rewind_cascade) },
    Migration { marker: "sightings/values-backfilled", repair: Repair::InBackground(store_false_positive_values) },
    Migration { marker: refusals::REVISITED, repair: Repair::InBackground(requeue_refusals) },
];

struct Migration {
    /// The key of the row that exists once the repair is done.
    marker: &'static str,
    repair: Repair,
}

enum Repair {
    /// Precedes every publish and background task, and returns the marker's value. If it fails, the hub does not start.
    AtStart(fn(&Migrator) -> Result<Vec<u8>, StoreError>),
    /// May take long, so the hub serves meanwhile. If it fails, the next start tries again.
    InBackground(fn(&Migrator) -> BoxFuture<'_, Result<(), StoreError>>),
}

/// The services that the repairs use.
pub(crate) struct Migrator {
    pub(crate) store: Arc<Store>,
    pub(crate) publisher: Arc<Publisher>,
    pub(crate) withdrawals: Arc<Withdrawals>,
    pub(crate) sightings: Arc<SightingService>,
    pub(crate) ingest: Arc<IngestService>,
}

impl Migrator {
    pub(crate) fn run_at_start(&self) -> Result<(), StoreError> {
        let cursors = &self.store.cursors;
        for Migration { marker, repair } in MIGRATIONS {
            let Repair::AtStart(repair) = repair else { continue };
            if cursors.cursor(marker)?.is_none() {
                cursors.set_cursor(marker, &repair(self)?)?;
            }
        }
        Ok(())
    }

    pub(crate) async fn run_in_background(self: Arc<Self>) {
        let cursors = &self.store.cursors;
        for Migration { marker, repair } in MIGRATIONS {
            let Repair::InBackground(repair) = repair else { continue };
            let once = async {
                if cursors.cursor(marker)?.is_none() {
                    repair(&self).await?;
                    cursors.set_cursor(marker, &[1])?;
                }
                Ok::<(), StoreError>(())
            };
            if let Err(error) = once.await {
                tracing::error!(%error, marker, "cannot repair the data of an earlier release; the next start tries again");
            }
        }
    }
}

/// Records where the publishes of releases up to 0.4.0 end. Their operators did not expect them to be sent to more hubs later.
fn record_log_sizes(migrator: &Migrator) -> Result<Vec<u8>, StoreError> {
    let logs = &migrator.store.logs;
    let mut sizes = BTreeMap::new();
    if migrator.publisher.catalog().feed_head()? != Cursor::START {
        for log in logs.logs()? {
            sizes.insert(log.id, logs.log_size(&log.id)?.0);
        }
    }
    Ok(codec::encode(&sizes))
}

/// Queues the copies that an earlier release withdrew, and has not destroyed, for the suppression list.
fn suppress_withdrawn_copies(migrator: &Migrator) -> Result<Vec<u8>, StoreError> {
    let mut copies = Vec::new();
    for case in migrator.withdrawals.list_cases()?.into_iter().filter(|case| case.destroyed.is_none()) {
        if let Some(record) = case.load_copy(&migrator.store)? {
            copies.push((record, case.class.0));
        }
    }

    if !copies.is_empty() {
        let rows = build_pending_rows(copies.iter().map(|(record, class)| (record, *class)));
        migrator.store.cursors.change_cursors(rows)?;
        migrator.publisher.suppressions().flag_pending_withdrawals();
    }
    Ok(vec![1])
}

/// Lets the cascade read the change feed from its beginning, to discover the inputs of what earlier releases stored.
fn rewind_cascade(migrator: &Migrator) -> Result<Vec<u8>, StoreError> {
    let publisher = &migrator.publisher;
    Follower::with_key(publisher.catalog().clone(), withdrawal::CASCADE_FEED).save_position(Cursor::START)?;
    Ok(codec::encode(&publisher.log().now()))
}

fn store_false_positive_values(migrator: &Migrator) -> BoxFuture<'_, Result<(), StoreError>> {
    Box::pin(async { block_in_place(|| migrator.sightings.backfill_false_positive_values()) })
}

fn requeue_refusals(migrator: &Migrator) -> BoxFuture<'_, Result<(), StoreError>> {
    Box::pin(refusals::requeue_unread_objects(&migrator.ingest))
}
