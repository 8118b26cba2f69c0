//! New objects and updates that hubs missed while they were blocked or suspended, or while releases were stopped.
//!
//! What a hub is owed follows from the release records. The queue is only an index of them, built from the change feed, so it
//! returns with those records after a restore, and also covers what earlier software releases published.

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use cresset_protocol::ids::{HubId, ObjectUuid};
use cresset_provenance::{Store, StoreError};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::catalog::{Change, Cursor, Follower};
use crate::error::ServiceError;
use crate::jobs::{Job, Next};
use crate::lifecycle::{LifecycleService, rebuild};
use crate::membership::MembershipSnapshot;
use crate::publish::revise::resend;
use crate::publish::supersede::notices::HubsBehind;
use crate::publish::{PublishError, Publisher};
use crate::tables::{self, Table};

/// Objects per step. Their leaves take a small part of the log writer's queue, so that live publishes still fit.
const STEP_OBJECTS: usize = 128;
/// Changes beyond the follower's position that a report examines itself.
const UNSEEN_CHANGES_MAX: usize = 256;
/// Lets a burst of changes gather into one page.
const GATHER_PAUSE: Duration = Duration::from_millis(200);
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// Counting stops at this many objects for each hub.
const COUNTED_MAX: usize = 10_000;
/// How many of them are named.
const NAMED_MAX: usize = 5;

/// Sends hubs the updates that they missed, and reports what is left. Its methods block.
pub struct MissedUpdateService {
    publisher: Arc<Publisher>,
    lifecycle: Arc<LifecycleService>,
    follower: Follower,
    /// Held during a step.
    turn: Mutex<()>,
}

impl MissedUpdateService {
    pub(crate) fn new(publisher: Arc<Publisher>, lifecycle: Arc<LifecycleService>) -> Self {
        let follower = Follower::new(publisher.catalog.clone(), "missed-updates");
        Self { publisher, lifecycle, follower, turn: Mutex::default() }
    }

    /// Reports, for each member hub, the objects of which it has missed an update, for example while it was blocked
    /// or suspended. Hubs that have missed nothing are left out. Both the count and the list of objects are capped.
    pub fn report(&self) -> Result<Vec<MissedUpdates>, ServiceError> {
        let publisher = &self.publisher;

        // A background task queues the missed updates, and may lag. Read ahead in the changes that it has not seen
        // yet, to correct its queue below.
        let position = self.follower.load_position()?.unwrap_or(Cursor::START);
        let page = publisher.catalog.changes_after(position, UNSEEN_CHANGES_MAX).next_page()?;
        let unseen = find_owed_updates(publisher, &page.items)?;

        let snapshot = publisher.membership().snapshot();
        let mut report = Vec::new();
        for hub in snapshot.roster.hubs().iter().filter(|hub| hub.status.in_standing()) {
            // The hub's queue, corrected by the updates that it has not seen.
            let mut objects = load_queue_page(&publisher.store, Table::MissedUpdates, &hub.id, COUNTED_MAX)?;
            for update in &unseen {
                if update.hubs.contains(&hub.id) {
                    objects.insert(update.uuid);
                } else {
                    objects.remove(&update.uuid);
                }
            }

            let mut state = self.determine_sending_state(&hub.id);
            if objects.is_empty() {
                objects = load_queue_page(&publisher.store, Table::MissedUpdatesUnsent, &hub.id, COUNTED_MAX)?;
                state = MissedUpdatesState::Unsent;
            }
            if objects.is_empty() {
                continue;
            }

            report.push(MissedUpdates {
                country: hub.country.to_string(),
                domain: hub.domain.clone(),
                count: objects.len().min(COUNTED_MAX),
                objects: objects.iter().take(NAMED_MAX).map(ObjectUuid::hyphenated).collect(),
                state,
            });
        }
        Ok(report)
    }

    /// Updates the states in a report that was made before a block or the emergency stop was lifted.
    pub fn refresh_report_sending_states(&self, report: &mut [MissedUpdates]) {
        let snapshot = self.publisher.membership().snapshot();
        for hub in snapshot.roster.hubs().iter().filter(|hub| hub.status.in_standing()) {
            if let Some(missed) = report.iter_mut().find(|missed| missed.domain == hub.domain)
                && missed.state != MissedUpdatesState::Unsent
            {
                missed.state = self.determine_sending_state(&hub.id);
            }
        }
    }

    fn determine_sending_state(&self, hub: &HubId) -> MissedUpdatesState {
        if !self.publisher.membership().snapshot().may_receive(hub) || self.publisher.check_ready().is_err() {
            return MissedUpdatesState::Waiting;
        }
        MissedUpdatesState::Sending
    }

    /// Sends missed updates for as long as the node runs.
    pub(crate) async fn run_resend_loop(self: Arc<Self>, job: Job<'_>) {
        // Nothing is due until a hub returns or an object changes.
        let job = job.watching(self.publisher.membership().subscribe()).watching(self.publisher.catalog.subscribe());
        let mut job = job.gathering(GATHER_PAUSE);
        loop {
            self.publisher.log().urgency.wait_for_urgent_work().await;
            let outcome = cresset_tasks::block_in_place(|| self.queue_and_send_next_page());
            let outcome = outcome.map(|has_more| if has_more { Next::Now } else { Next::Notice });
            job.finish_step(outcome, Next::After(RETRY_PAUSE)).await;
        }
    }

    /// Does one step of the background work, and returns whether more is due. After an error the step must be repeated.
    fn queue_and_send_next_page(&self) -> Result<bool, ServiceError> {
        let _turn = self.turn.lock();
        let publisher = &self.publisher;

        // After a restore, the log may have later versions and releases than the catalog.
        if !publisher.log().is_gate_open() || !rebuild::is_complete(&self.lifecycle)? {
            return Err(ServiceError::retryable_error("this hub is still comparing its log with the other hubs"));
        }

        let mut has_more = self
            .follower
            .process_next_page(|changes| self.update_hub_queues(&find_owed_updates(publisher, changes)?))?;
        if publisher.log().check_may_log_release().is_err() {
            return Ok(has_more);
        }

        let snapshot = publisher.membership().snapshot();
        for hub in snapshot.roster.hubs().iter().filter(|hub| snapshot.may_receive(&hub.id)) {
            has_more |= self.send_next_missed_updates(&hub.id, &snapshot)?;
        }
        Ok(has_more)
    }

    fn update_hub_queues(&self, updates: &[OwedUpdate]) -> Result<(), ServiceError> {
        for hub in self.publisher.membership().snapshot().roster.hubs() {
            sync_hub_update_queue(&self.publisher.store, &hub.id, updates)?;
        }
        Ok(())
    }

    /// Works off the start of a hub's queue, and returns whether there was anything.
    fn send_next_missed_updates(&self, hub: &HubId, snapshot: &Arc<MembershipSnapshot>) -> Result<bool, ServiceError> {
        let publisher = &self.publisher;
        let objects = load_queue_page(&publisher.store, Table::MissedUpdates, hub, STEP_OBJECTS)?;
        if objects.is_empty() {
            return Ok(false);
        }

        self.catch_up_and_check_ready(snapshot)?;
        resend::resend_newest_versions(publisher, &objects)?;

        self.catch_up_and_check_ready(snapshot)?;
        resend::send_notices_or_schedule_supersession(publisher, &objects)?;

        self.catch_up_and_check_ready(snapshot)?;
        remove_from_queue(publisher, hub, &objects)?;
        Ok(true)
    }

    /// Catches up with the log, and fails unless the membership is still `snapshot`.
    fn catch_up_and_check_ready(&self, snapshot: &Arc<MembershipSnapshot>) -> Result<(), ServiceError> {
        rebuild::catch_up_for_release(&self.lifecycle)?;

        // A hub that has just returned must be offered the version before a notice, and one that was just blocked got neither.
        if !Arc::ptr_eq(snapshot, &self.publisher.membership().snapshot()) {
            return Err(PublishError::RosterChanged.into());
        }
        Ok(())
    }
}

/// The objects of which one hub has missed an update.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MissedUpdates {
    /// Two-letter country code.
    pub country: String,
    /// DNS name.
    pub domain: String,
    /// The number of objects, up to 10,000.
    pub count: usize,
    /// The UUIDs of up to five of them.
    pub objects: Vec<String>,
    /// What happens next.
    pub state: MissedUpdatesState,
}

crate::states! {
    /// Whether missed updates can be sent.
    MissedUpdatesState {
        /// The hub is blocked or suspended, or this hub may not release.
        Waiting = "waiting",
        /// They are being released.
        Sending = "sending",
        /// They need a person: they have TLP:RED parts or a second person, or the policy has changed.
        Unsent = "unsent",
    }
}

impl fmt::Display for MissedUpdates {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let objects = match self.count {
            1 => "1 object".to_owned(),
            count if count >= COUNTED_MAX => format!("at least {count} objects"),
            count => format!("{count} objects"),
        };
        let next = match self.state {
            MissedUpdatesState::Waiting => "this hub sends them by itself as soon as it may release to that hub again",
            MissedUpdatesState::Unsent => "this hub may not send them by itself; publish them again, or withdraw them",
            MissedUpdatesState::Sending => {
                "this hub now sends the current version of each, or a notice that it is superseded"
            }
        };
        write!(f, "{} {} has missed updates of {objects}; {next}", self.country, self.domain)?;
        if self.state == MissedUpdatesState::Unsent {
            write!(f, ", beginning with {}", self.objects.join(", "))?;
        }
        Ok(())
    }
}

/// The hubs that are owed an update of one object.
struct OwedUpdate {
    uuid: ObjectUuid,
    hubs: BTreeSet<HubId>,
}

/// What is owed of each local object that these changes concern.
fn find_owed_updates(publisher: &Publisher, changes: &[Change]) -> Result<Vec<OwedUpdate>, PublishError> {
    let own = changes.iter().filter(|change| change.record.origin == publisher.me());
    let objects: BTreeSet<ObjectUuid> = own.map(|change| change.record.object.uuid).collect();
    let _prefetch = publisher.store.prefetch_records(objects.iter().copied());

    let mut updates = Vec::new();
    for uuid in objects {
        let hubs = match HubsBehind::find(publisher, &uuid)? {
            Some(behind) => behind.find_hubs_to_update(publisher)?,
            None => BTreeSet::new(),
        };
        updates.push(OwedUpdate { uuid, hubs });
    }
    Ok(updates)
}

/// Brings the rows of one hub in line with `updates`.
fn sync_hub_update_queue(store: &Store, hub: &HubId, updates: &[OwedUpdate]) -> Result<(), StoreError> {
    let mut changes = Vec::new();
    for table in [Table::MissedUpdates, Table::MissedUpdatesUnsent] {
        // Most hubs have no rows, which spares a bulk import one look-up for each object.
        let has_rows = !updates.is_empty() && !load_queue_page(store, table, hub, 1)?.is_empty();

        for update in updates {
            if table == Table::MissedUpdates && update.hubs.contains(hub) {
                changes.push(table.empty_row(row_name(hub, &update.uuid)));
            } else if has_rows && table.open(store).contains(row_name(hub, &update.uuid))? {
                changes.push(table.removal(row_name(hub, &update.uuid)));
            }
        }
    }

    tables::commit(store, changes)
}

/// Takes objects out of a hub's queue, and notes those that it still lacks.
fn remove_from_queue(publisher: &Publisher, hub: &HubId, objects: &BTreeSet<ObjectUuid>) -> Result<(), PublishError> {
    let engine = publisher.policy().current_engine();
    let mut changes = Vec::new();
    for uuid in objects {
        changes.push(Table::MissedUpdates.removal(row_name(hub, uuid)));
        if HubsBehind::find(publisher, uuid)?.is_some_and(|behind| behind.find_skipped_hubs(&engine).contains(hub)) {
            changes.push(Table::MissedUpdatesUnsent.empty_row(row_name(hub, uuid)));
        }
    }
    Ok(tables::commit(&publisher.store, changes)?)
}

/// The first `limit` objects of a hub's rows.
fn load_queue_page(store: &Store, table: Table, hub: &HubId, limit: usize) -> Result<BTreeSet<ObjectUuid>, StoreError> {
    let rows = table.open(store).read_range(format!("{hub}/"), "", limit)?;
    Ok(rows.iter().filter_map(|(name, _)| ObjectUuid::parse_hyphenated(name).ok()).collect())
}

fn row_name(hub: &HubId, uuid: &ObjectUuid) -> String {
    format!("{hub}/{}", uuid.hyphenated())
}
