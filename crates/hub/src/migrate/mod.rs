//! The one-time repairs of what earlier releases stored, in the order in which they run.
//!
//! A row marks each repair as done. It is written last, so an interrupted repair runs again, and so does one that a restored backup
//! lacks. The layout of the database is migrated before these, when the store is opened.

mod exclusions;
pub(crate) mod refusals;
pub(crate) mod waiting_room;

use std::collections::BTreeMap;
use std::sync::Arc;

use cresset_protocol::codec;
use cresset_provenance::{Store, StoreError};
use cresset_tasks::block_in_place;
use futures::future::BoxFuture;

use crate::catalog::{Cursor, Follower};
use crate::ingest::IngestService;
use crate::publish::Publisher;
use crate::sightings::SightingService;
use crate::suppression::build_pending_rows;
use crate::tables::{self, Table};
use crate::withdrawal::Withdrawals;

/// Add a new repair at the end.
const MIGRATIONS: [Migration; 8] = [
    Migration { marker: Table::LogSizesAtUpgrade, repair: Repair::AtStart(record_log_sizes) },
    Migration { marker: Table::SuppressionsBackfilled, repair: Repair::AtStart(suppress_withdrawn_copies) },
    Migration { marker: Table::CascadeRewound, repair: Repair::AtStart(rewind_cascade) },
    Migration { marker: Table::FalsePositivesBackfilled, repair: Repair::InBackground(store_false_positive_values) },
    Migration { marker: Table::RefusalsRevisited, repair: Repair::InBackground(requeue_refusals) },
    Migration {
        marker: Table::HoldsMoved,
        repair: Repair::AtStart(|migrator| waiting_room::move_holds(&migrator.publisher)),
    },
    Migration {
        marker: Table::SubmissionsMoved,
        repair: Repair::AtStart(|migrator| waiting_room::move_submissions(&migrator.publisher)),
    },
    Migration {
        marker: Table::ExclusionsDerived,
        repair: Repair::AtStart(|migrator| exclusions::derive(&migrator.publisher, &migrator.withdrawals)),
    },
];

struct Migration {
    /// The row that exists once the repair is done.
    marker: Table,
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
        for Migration { marker, repair } in MIGRATIONS {
            let Repair::AtStart(repair) = repair else { continue };
            let row = marker.open(&self.store);
            if !row.contains("")? {
                row.set("", &repair(self)?)?;
            }
        }
        Ok(())
    }

    pub(crate) async fn run_in_background(self: Arc<Self>) {
        for Migration { marker, repair } in MIGRATIONS {
            let Repair::InBackground(repair) = repair else { continue };
            let row = marker.open(&self.store);
            let once = async {
                if !row.contains("")? {
                    repair(&self).await?;
                    row.set("", &[1])?;
                }
                Ok::<(), StoreError>(())
            };
            if let Err(error) = once.await {
                tracing::error!(%error, marker = marker.prefix(), "cannot repair the data of an earlier release; the next start tries again");
            }
        }
    }
}

/// Records where the publishes of releases up to 0.4.0 end. Their operators did not expect them to be sent to more hubs later.
fn record_log_sizes(migrator: &Migrator) -> Result<Vec<u8>, StoreError> {
    let logs = &migrator.store.logs;
    let mut sizes = BTreeMap::new();
    if migrator.publisher.catalog.feed_head()? != Cursor::START {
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
        tables::commit(&migrator.store, rows)?;
        migrator.publisher.suppressions().flag_pending_withdrawals();
    }
    Ok(vec![1])
}

/// Lets the cascade read the change feed from its beginning, to discover the inputs of what earlier releases stored.
fn rewind_cascade(migrator: &Migrator) -> Result<Vec<u8>, StoreError> {
    let publisher = &migrator.publisher;
    Follower::in_table(publisher.catalog.clone(), Table::CascadePosition, "").save_position(Cursor::START)?;
    Ok(codec::encode(&publisher.log().now()))
}

fn store_false_positive_values(migrator: &Migrator) -> BoxFuture<'_, Result<(), StoreError>> {
    Box::pin(async { block_in_place(|| migrator.sightings.backfill_false_positive_values()) })
}

fn requeue_refusals(migrator: &Migrator) -> BoxFuture<'_, Result<(), StoreError>> {
    Box::pin(refusals::requeue_unread_objects(&migrator.ingest))
}
