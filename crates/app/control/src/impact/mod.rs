//! What a hub has received from this one.

pub mod commands;
pub mod types;

use std::collections::BTreeMap;

use axum::extract::State;
use axum::routing::get;
use axum::{Json, Router};
use cresset_api::http::{ApiResult, Params, run_blocking};
use cresset_hub::error::ServiceError;
use cresset_policy::release::ReleaseAudit;
use cresset_protocol::ids::{HubId, LeafIndex, UnixSeconds};
use cresset_protocol::log::kinds::RecordKind;
use cresset_protocol::log::leaf::LeafKind;
use cresset_protocol::membership::roster::LogEntry;
use cresset_protocol::object::marking::{IdentifierRole, Tlp};
use cresset_provenance::{Store, StoreError};

use self::types::{ImpactClass, ImpactQuery, ImpactRelease, ImpactResponse};
use crate::limits::COUNTED_MAX;
use crate::log::LogQueryService;

pub(crate) fn build_router(logs: LogQueryService) -> Router {
    Router::new().route("/v1/impact", get(handle_report_releases_to_hub)).with_state(logs)
}

/// Reports what this hub has released to another hub since a given time, for example to assess the damage if that
/// hub was compromised. The answer comes from the records in this hub's log, including earlier logs (generations)
/// that were replaced after a loss or fork.
async fn handle_report_releases_to_hub(
    State(logs): State<LogQueryService>,
    Params(query): Params<ImpactQuery>,
) -> ApiResult<ImpactResponse> {
    let LogQueryService { log: local, store } = logs;

    // Look up the other hub, and our own logs, in the consortium's member list.
    let snapshot = local.membership.snapshot();
    let hub = snapshot.roster.find(&query.hub).map_err(ServiceError::not_found_with_message)?.clone();
    let own_logs = snapshot.roster.hub(&local.me).map(|own| own.logs.clone()).unwrap_or_default();
    let since = UnixSeconds(query.since);
    let hub_id = hub.id;

    // Add up the releases in each of this hub's logs, and count the deliveries that are still queued.
    let (impact, waiting) = run_blocking(move || {
        let mut impact = ImpactTotals::default();
        for log in &own_logs {
            impact.add_releases_from_log(&store, log, &hub_id, since)?;
        }
        let waiting = store.queues.deliveries_to(&hub_id, COUNTED_MAX)?.len() as u64;
        Ok((impact, waiting))
    })
    .await?;

    Ok(Json(ImpactResponse {
        country: hub.country.to_string(),
        domain: hub.domain,
        since: since.0,

        // Totals by sharing label and kind of personal data.
        classes: impact.list_totals_by_marking(),
        releases: impact.releases,
        unreadable: impact.unreadable,
        waiting,
    }))
}

const ENTRIES_PER_READ: usize = 1_024;

/// Marking and personal-data class, ascending by strictness.
type MarkingClassKey = (Tlp, IdentifierRole);

#[derive(Default)]
struct ImpactTotals {
    /// Units and releases of each class.
    classes: BTreeMap<MarkingClassKey, (u64, u64)>,
    releases: Vec<ImpactRelease>,
    unreadable: u64,
}

impl ImpactTotals {
    /// Lists the totals for each marking, the strictest first.
    fn list_totals_by_marking(&self) -> Vec<ImpactClass> {
        let classes = self.classes.iter().rev().map(|(&(tlp, role), &(units, releases))| ImpactClass {
            tlp: tlp.to_string(),
            personal: personal_data_label(role).to_owned(),
            units,
            releases,
        });
        classes.collect()
    }

    /// Scans one of this hub's logs, and adds what was released to `hub` from `since` onwards to the totals.
    /// Missing records are counted as `unreadable`, because they could have released anything.
    fn add_releases_from_log(
        &mut self,
        store: &Store,
        log: &LogEntry,
        hub: &HubId,
        since: UnixSeconds,
    ) -> Result<(), StoreError> {
        let size = match store.logs.log_size(&log.id) {
            // The whole log is missing from this store, which counts as one unreadable record.
            Err(StoreError::UnknownLog { .. }) => {
                self.unreadable += 1;
                return Ok(());
            }
            size => size?.0,
        };

        // Read in batches to bound memory. Releases are logged as private leaves: entries whose record other hubs
        // cannot read.
        for from in (0..size).step_by(ENTRIES_PER_READ) {
            let to = from.saturating_add(ENTRIES_PER_READ as u64).min(size);
            for (index, entry) in (from..).map(LeafIndex).zip(store.logs.entries(&log.id, from..to)?) {
                if entry.leaf.kind == LeafKind::Private && entry.leaf.time >= since {
                    self.tally_leaf_if_release(store, log, index, entry.leaf.time, hub)?;
                }
            }
        }
        Ok(())
    }

    /// Examines one private log entry (leaf), while adding up what was shared with `hub`. If it records a release,
    /// adds that to the totals; other records are ignored. If its data is missing or damaged, counts it as
    /// unreadable, because it may have been a release.
    fn tally_leaf_if_release(
        &mut self,
        store: &Store,
        log: &LogEntry,
        index: LeafIndex,
        time: UnixSeconds,
        hub: &HubId,
    ) -> Result<(), StoreError> {
        // The log holds only a hash of the record. The record itself, its opening, is stored separately.
        let opening = store.logs.opening(&log.id, index)?;
        if let Some(opening) = &opening
            && RecordKind::of_share(&opening.share) != Some(RecordKind::Release)
        {
            return Ok(());
        }

        // The audit part is the table of which hub got what. A release is readable only with both that and its opening.
        let table = match store.logs.audit_part(&log.id, index)? {
            Some(part) if opening.is_some() => ReleaseAudit::from_bytes(&part.audit).ok(),
            _ => None,
        };
        match table {
            Some(table) => self.add_release(&table, hub, time, &log.origin, index),
            None => self.unreadable += 1,
        }
        Ok(())
    }

    /// Adds the units (labelled parts of an object) that one release gave to `hub` to the totals, by class: their
    /// TLP and their kind of personal data. `origin` and `index` locate the release in the log. A release that gave
    /// the hub nothing is not listed.
    fn add_release(&mut self, table: &ReleaseAudit, hub: &HubId, time: UnixSeconds, origin: &str, index: LeafIndex) {
        // `table` says which recipient got which unit, and refers to recipients by position.
        let Some(recipient) = table.recipients.iter().position(|recipient| recipient.hub == *hub) else { return };
        let units_by_class = count_released_units(table, recipient);

        // List the release under the strictest (greatest) TLP and kind of personal data. No units means no entry.
        let Some(tlp) = units_by_class.keys().map(|(tlp, _)| *tlp).max() else { return };
        let Some(role) = units_by_class.keys().map(|(_, role)| *role).max() else { return };

        self.releases.push(ImpactRelease {
            uuid: table.object.hyphenated(),
            version: table.version.0,
            at: time.0,
            origin: origin.to_owned(),
            index: index.0,
            units: units_by_class.values().sum(),
            markings: sum_units_by_tlp(&units_by_class),
            tlp: tlp.to_string(),
            personal: personal_data_label(role).to_owned(),
        });

        // A release counts once in every class of which it gave units.
        for (class, units) in units_by_class {
            let (total_units, releases) = self.classes.entry(class).or_default();
            *total_units += units;
            *releases += 1;
        }
    }
}

/// Counts the units that one recipient got, by their marking.
fn count_released_units(table: &ReleaseAudit, recipient: usize) -> BTreeMap<MarkingClassKey, u64> {
    let released = table.released_classes(recipient);

    let mut units_by_class: BTreeMap<MarkingClassKey, u64> = BTreeMap::new();
    for class in table.unit_classes().filter(|class| released.contains(class)) {
        if let Some(marking) = usize::try_from(class).ok().and_then(|class| table.classes.get(class)) {
            *units_by_class.entry((marking.tlp, marking.identifier_role)).or_default() += 1;
        }
    }
    units_by_class
}

/// Adds up the counts that have the same TLP.
fn sum_units_by_tlp(units_by_class: &BTreeMap<MarkingClassKey, u64>) -> BTreeMap<String, u64> {
    let mut markings: BTreeMap<String, u64> = BTreeMap::new();
    for ((class_tlp, _), units) in units_by_class {
        *markings.entry(class_tlp.to_string()).or_default() += units;
    }
    markings
}

fn personal_data_label(role: IdentifierRole) -> &'static str {
    match role {
        IdentifierRole::Attacker => "none",
        IdentifierRole::Unknown => "unknown",
        IdentifierRole::Bystander => "bystander",
        IdentifierRole::Victim => "victim",
    }
}
