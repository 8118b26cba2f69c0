//! Releases objects when their embargo ends, for formats that [wait for it](cresset_interop::Format::waits_for_embargo).
//!
//! An embargoed object is stored only at this hub, and that stored version is released later. A newer version or a withdrawal
//! therefore cancels the release, and there is no second copy to erase.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use cresset_interop::ParsedObject;
use cresset_policy::{Overrides, ReleaseAudit};
use cresset_protocol::ids::{ObjectUuid, UnixSeconds};
use cresset_provenance::StoreError;
use cresset_provenance::objects::ObjectRecord;
use jiff::Timestamp;

use crate::catalog::{Cursor, Query};
use crate::jobs::{Job, Next};
use crate::log::is_append_accepted;
use crate::order::PublishParameters;
use crate::publish::versions::history::rebuild_stored_object;
use crate::publish::{
    ExecutionOutcome, PlannedPublish, PublishError, Publisher, execute_plans, plan_already_marked_object,
};

const PERIOD: Duration = Duration::from_secs(2);
/// Maximum delay between an object's storage timestamp and its appearance in the catalog.
const STORING_SECONDS_MAX: u64 = 60;

/// The local objects that wait for the end of their embargo. After a restart they are found again in the catalog.
#[derive(Default)]
pub struct EmbargoSchedule {
    ends: BTreeMap<ObjectUuid, UnixSeconds>,
    scanned: u64,
    /// The end of the change feed before the last scan.
    head: Option<Cursor>,
}

/// If a plan releases nothing and its object awaits an embargo, marks the object to be stored locally and updates the reason.
pub(in crate::publish) fn mark_for_storage_if_embargoed(service: &Publisher, planned: &mut PlannedPublish) {
    let object = &planned.parsed.object;
    let Some(end) = object.marking.not_before else { return };
    if end <= service.log.now() || !service.find_format(Some(&object.media_type)).waits_for_embargo() {
        return;
    }

    planned.store_unreleased = true;
    if let Some(obstacle) = &mut planned.obstacle {
        let end = i64::try_from(end.0).ok().and_then(|end| Timestamp::from_second(end).ok()).unwrap_or(Timestamp::MAX);
        obstacle.reason =
            format!("it is under embargo until {end}; this hub keeps it, and releases it then as policy allows");
        obstacle.command = None;
    }
}

/// Releases each object when it is due.
pub async fn run_embargo_releases(service: Arc<Publisher>, job: Job<'_>) {
    let mut embargoes = EmbargoSchedule::default();
    job.repeat(Next::After(PERIOD), || embargoes.scan_and_release_due(&service)).await;
}

impl EmbargoSchedule {
    /// Notes what was stored since the last pass, and releases what is due.
    pub fn scan_and_release_due(&mut self, service: &Publisher) -> Result<(), StoreError> {
        self.schedule_newly_embargoed_objects(service, service.log.now())?;

        let now = service.log.confirmed_now();
        let due: Vec<_> = self.ends.iter().filter(|(_, end)| **end <= now).map(|(uuid, _)| *uuid).collect();
        for uuid in &due {
            if service.check_ready().is_err() {
                break;
            }

            // A transient failure is retried, and a permanent one is only logged.
            let is_done = match release_after_embargo(service, uuid) {
                Ok(is_done) => is_done,
                Err(error) if error.is_transient() => false,
                Err(error) => {
                    tracing::error!(object = %uuid.hyphenated(), %error, "cannot release an object at the end of its embargo");
                    true
                }
            };
            if is_done {
                self.ends.remove(uuid);
            }
        }
        Ok(())
    }

    /// Finds newly stored objects under embargo. Skips the scan if the change feed has not advanced.
    fn schedule_newly_embargoed_objects(&mut self, service: &Publisher, now: UnixSeconds) -> Result<(), StoreError> {
        let head = Some(service.catalog.feed_head()?);
        if head == self.head {
            return Ok(());
        }

        let stored = self.scanned.min(now.0).saturating_sub(STORING_SECONDS_MAX)..=u64::MAX;
        let media_types = service.catalog.formats.media_types();
        for media_type in media_types.filter(|media_type| service.find_format(Some(media_type)).waits_for_embargo()) {
            let format = Some(media_type.to_owned());
            let query = Query { format, origins: vec![service.me], stored: stored.clone(), ..Query::default() };
            for record in service.catalog.scan(&query) {
                let record = record?;
                self.ends
                    .extend(load_embargoed_version(service, &record)?.map(|waiting| (record.object.uuid, waiting.end)));
            }
        }

        self.scanned = now.0;
        self.head = head;
        Ok(())
    }
}

/// A version that went to no hub, and was under embargo when it was published.
struct EmbargoedVersion {
    end: UnixSeconds,
    table: ReleaseAudit,
    overrides: Option<Overrides>,
}

fn load_embargoed_version(service: &Publisher, record: &ObjectRecord) -> Result<Option<EmbargoedVersion>, StoreError> {
    let summary = service.catalog.load_summary(record)?;
    let Some(end) = summary.and_then(|summary| summary.classes.get(summary.container)?.not_before) else {
        return Ok(None);
    };
    let Some(logged) = service.store.logs.audit_part(&record.object.log, record.object.index)? else { return Ok(None) };
    let table = ReleaseAudit::from_bytes(&logged.audit).ok();
    let table = table.filter(|table| table.situation.now < end && table.groups_of_recipients().is_empty());
    Ok(table.map(|table| EmbargoedVersion { end, table, overrides: Overrides::of_record(&logged.audit) }))
}

/// Releases the current version with its original addressing. Returns `false` if it must be retried.
fn release_after_embargo(service: &Publisher, uuid: &ObjectUuid) -> Result<bool, PublishError> {
    let record = service.catalog.current_version(uuid)?.live().filter(|record| record.origin == service.me);
    let Some(record) = record else { return Ok(true) };
    let Some(waiting) = load_embargoed_version(service, &record)? else { return Ok(true) };
    let Some((_, Some(view))) = service.open_local_version(uuid)? else { return Ok(true) };
    let Some(object) = rebuild_stored_object(service, &view, &waiting.table) else { return Ok(true) };

    let parameters = PublishParameters::from_release_audit(&waiting.table, waiting.overrides);
    let mut plans = plan_already_marked_object(service, ParsedObject { object, warnings: Vec::new() }, &parameters)?;
    plans.retain(|planned| !planned.plan.releases_nothing());
    plans.iter_mut().for_each(|planned| planned.seed = view.seed().cloned());

    match execute_plans(service, plans, &parameters).into_iter().next() {
        Some(ExecutionOutcome::Published(published)) => Ok(is_append_accepted(&published.answer)),
        Some(ExecutionOutcome::Refused(_, error)) => Err(error),
        Some(ExecutionOutcome::Unreleased(_)) | None => {
            tracing::warn!(object = %uuid.hyphenated(), "an object's embargo has ended, but policy permits no recipient");
            Ok(true)
        }
    }
}
