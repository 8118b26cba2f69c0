//! What a hub has received from this one.

pub mod commands;
pub mod types;

use std::collections::BTreeMap;

use axum::extract::State;
use axum::routing::get;
use axum::{Json, Router};
use cresset_api::http::{ApiResult, Params, blocking};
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

pub(crate) fn routes(logs: LogQueryService) -> Router {
    Router::new().route("/v1/impact", get(impact)).with_state(logs)
}

async fn impact(State(logs): State<LogQueryService>, Params(query): Params<ImpactQuery>) -> ApiResult<ImpactResponse> {
    let LogQueryService { log: local, store } = logs;
    let snapshot = local.membership.snapshot();
    let hub = snapshot.roster.find(&query.hub).map_err(ServiceError::not_found_text)?.clone();
    let logs = snapshot.roster.hub(&local.me).map(|own| own.logs.clone()).unwrap_or_default();
    let since = UnixSeconds(query.since);
    let id = hub.id;
    let read = move || {
        let mut impact = ImpactTotals::default();
        logs.iter().try_for_each(|log| impact.read(&store, log, &id, since))?;
        Ok((impact, store.queues.deliveries_to(&id, COUNTED_MAX)?.len() as u64))
    };
    let (impact, waiting) = blocking(read).await?;
    let classes = impact.classes.into_iter().rev().map(|((tlp, role), (units, releases))| ImpactClass {
        tlp: tlp.to_string(),
        personal: personal(role).to_owned(),
        units,
        releases,
    });
    Ok(Json(ImpactResponse {
        country: hub.country.to_string(),
        domain: hub.domain,
        since: since.0,
        classes: classes.collect(),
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
    /// Reads the RELEASE records of one log generation. Missing records are counted, because they could have released anything.
    fn read(&mut self, store: &Store, log: &LogEntry, hub: &HubId, since: UnixSeconds) -> Result<(), StoreError> {
        let size = match store.logs.log_size(&log.id) {
            Err(StoreError::UnknownLog { .. }) => {
                self.unreadable += 1;
                return Ok(());
            }
            size => size?.0,
        };
        for from in (0..size).step_by(ENTRIES_PER_READ) {
            let to = from.saturating_add(ENTRIES_PER_READ as u64).min(size);
            for (index, entry) in (from..).map(LeafIndex).zip(store.logs.entries(&log.id, from..to)?) {
                if entry.leaf.kind != LeafKind::Private || entry.leaf.time < since {
                    continue;
                }
                let opening = store.logs.opening(&log.id, index)?;
                if opening.as_ref().is_some_and(|one| RecordKind::of_share(&one.share) != Some(RecordKind::Release)) {
                    continue;
                }
                let audit = store.logs.audit_part(&log.id, index)?.filter(|_| opening.is_some());
                match audit.and_then(|audit| ReleaseAudit::from_bytes(&audit.audit).ok()) {
                    Some(table) => self.count(&table, hub, entry.leaf.time, &log.origin, index),
                    None => self.unreadable += 1,
                }
            }
        }
        Ok(())
    }

    fn count(&mut self, table: &ReleaseAudit, hub: &HubId, time: UnixSeconds, origin: &str, index: LeafIndex) {
        let Some(recipient) = table.recipients.iter().position(|recipient| recipient.hub == *hub) else { return };
        let released = table.released_classes(recipient);
        let mut classes: BTreeMap<MarkingClassKey, u64> = BTreeMap::new();
        for class in table.unit_classes().filter(|class| released.contains(class)) {
            if let Some(marking) = usize::try_from(class).ok().and_then(|class| table.classes.get(class)) {
                *classes.entry((marking.tlp, marking.identifier_role)).or_default() += 1;
            }
        }
        let strictest = (classes.keys().map(|class| class.0).max(), classes.keys().map(|class| class.1).max());
        let (Some(tlp), Some(role)) = strictest else { return };
        let mut markings: BTreeMap<String, u64> = BTreeMap::new();
        classes.iter().for_each(|((tlp, _), units)| *markings.entry(tlp.to_string()).or_default() += units);
        self.releases.push(ImpactRelease {
            uuid: table.object.hyphenated(),
            version: table.version.0,
            at: time.0,
            origin: origin.to_owned(),
            index: index.0,
            units: classes.values().sum(),
            markings,
            tlp: tlp.to_string(),
            personal: personal(role).to_owned(),
        });
        for (class, units) in classes {
            let (all, releases) = self.classes.entry(class).or_default();
            *all += units;
            *releases += 1;
        }
    }
}

fn personal(role: IdentifierRole) -> &'static str {
    match role {
        IdentifierRole::Attacker => "none",
        IdentifierRole::Unknown => "unknown",
        IdentifierRole::Bystander => "bystander",
        IdentifierRole::Victim => "victim",
    }
}
