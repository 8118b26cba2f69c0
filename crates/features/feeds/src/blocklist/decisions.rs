//! Stores operators' decisions to accept or reject a source hub's block list values beyond its daily limit.

use std::collections::BTreeMap;
use std::sync::Arc;

use cresset_hub::error::ServiceError;
use cresset_hub::tables::TableRows;
use cresset_protocol::ids::{HubId, ObjectUuid};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

const KEY: &str = "growth";

/// Operators' decisions on block list growth. Times are POSIX seconds, compared with when an object version was stored here.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct GrowthDecisions {
    /// Incremented on every change.
    pub(super) revision: u64,
    /// When a non-empty list was first served. Until then no device depends on the lists, so growth is not limited.
    pub(super) in_use_since: Option<u64>,
    /// By hexadecimal hub id.
    sources: BTreeMap<String, SourceDecisions>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct SourceDecisions {
    /// Versions stored up to this time are accepted, unless they are in `rejected`.
    pub(super) accepted_until: u64,
    /// The operator's replacement for the automatic limit.
    pub(super) limit: Option<usize>,
    /// Rejected versions by object UUID, as ranges of storage time (start exclusive, end inclusive).
    pub(super) rejected: BTreeMap<String, Vec<(u64, u64)>>,
}

impl GrowthDecisions {
    pub(super) fn resolve_source_decisions(&self, hub: &HubId) -> SourceDecisions {
        let source = self.sources.get(&hub.to_string()).cloned().unwrap_or_default();
        SourceDecisions { accepted_until: source.accepted_until.max(self.in_use_since.unwrap_or(u64::MAX)), ..source }
    }

    pub(super) fn has_rejections(&self) -> bool {
        self.sources.values().any(|source| !source.rejected.is_empty())
    }

    pub(super) fn get_or_insert_source(&mut self, hub: &HubId) -> &mut SourceDecisions {
        self.sources.entry(hub.to_string()).or_default()
    }
}

impl SourceDecisions {
    pub(super) fn is_rejected(&self, object: &ObjectUuid, stored: u64) -> bool {
        let covers = |(after, until): &(u64, u64)| *after < stored && stored <= *until;
        !self.rejected.is_empty() && self.rejected.get(&object.hyphenated()).is_some_and(|all| all.iter().any(covers))
    }

    pub(super) fn accept_until(&mut self, time: u64) {
        self.accepted_until = self.accepted_until.max(time);
    }
}

pub(super) struct GrowthDecisionStore {
    values: TableRows,
    /// The last value that was read, as stored and parsed.
    cached: Mutex<(Vec<u8>, Arc<GrowthDecisions>)>,
    write_lock: Mutex<()>,
}

impl GrowthDecisionStore {
    pub(super) fn new(values: TableRows) -> Self {
        Self { values, cached: Mutex::default(), write_lock: Mutex::default() }
    }

    /// Reads the database on every call, because a gateway process is not notified of changes.
    pub(super) fn read(&self) -> Result<Arc<GrowthDecisions>, ServiceError> {
        let Some(stored) = self.values.get(KEY)? else { return Ok(Arc::default()) };
        let mut cached = self.cached.lock();
        if cached.0 != stored {
            let parsed = serde_json::from_slice(&stored).map_err(|error| {
                ServiceError::integrity_error(format!("cannot read the decisions on block lists: {error}"))
            })?;
            *cached = (stored, Arc::new(parsed));
        }
        Ok(cached.1.clone())
    }

    pub(super) fn update(&self, change: impl FnOnce(&mut GrowthDecisions)) -> Result<(), ServiceError> {
        let _writing = self.write_lock.lock();
        let mut decisions = Arc::unwrap_or_clone(self.read()?);
        change(&mut decisions);
        decisions.revision += 1;
        Ok(self.values.commit_json(KEY, &decisions)?)
    }
}
