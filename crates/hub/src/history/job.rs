//! The stored state of the work on one grant.

use std::collections::{BTreeMap, BTreeSet};

use cresset_policy::release::Approver;
use cresset_protocol::ids::{HubId, UnixSeconds};
use cresset_provenance::{Store, StoreError};
use minicbor::{Decode, Encode};

use crate::membership::history::HistoryRequest;
use crate::tables::Table;

#[derive(Encode, Decode)]
#[cbor(map)]
pub(super) struct HistoryJob {
    /// The hubs and the date of the grant when the job began. An approval covers no more than these.
    #[n(0)]
    pub(super) hubs: BTreeSet<HubId>,
    #[n(1)]
    pub(super) since: UnixSeconds,
    #[n(2)]
    pub(super) approver: Option<Approver>,
    #[n(3)]
    pub(super) pass: Pass,
}

/// One walk through the change feed.
#[derive(Default, Encode, Decode)]
#[cbor(map)]
pub(super) struct Pass {
    /// The encoded position at which to continue.
    #[n(0)]
    pub(super) position: Option<String>,
    /// When the oldest version so far was stored.
    #[n(1)]
    pub(super) reached: Option<UnixSeconds>,
    #[n(2)]
    pub(super) is_finished: bool,
    #[n(3)]
    pub(super) counts: BTreeMap<HubId, Counts>,
    /// Hubs that were skipped while suspended or blocked. The pass is repeated when one of them is back.
    #[n(4)]
    pub(super) skipped: BTreeSet<HubId>,
}

/// Numbers of objects for one recipient.
#[derive(Clone, Copy, Default, Encode, Decode)]
#[cbor(map)]
pub(super) struct Counts {
    #[n(0)]
    pub(super) sent: u64,
    #[n(1)]
    pub(super) withheld: u64,
    #[n(2)]
    pub(super) awaiting_approval: u64,
}

impl HistoryJob {
    /// The stored job of a grant, or a new one. Later rosters can only narrow it; a wider grant has a job of its own.
    pub(super) fn load_or_create(store: &Store, request: &HistoryRequest) -> Result<Self, StoreError> {
        let stored: Option<Self> = Table::HistoryJobs.open(store).get_cbor_if_readable(row_name(request))?;
        Ok(match stored {
            Some(job) => Self { hubs: &job.hubs & &request.hubs, since: job.since.max(request.since), ..job },
            None => Self { hubs: request.hubs.clone(), since: request.since, approver: None, pass: Pass::default() },
        })
    }

    pub(super) fn save(&self, store: &Store, request: &HistoryRequest) -> Result<(), StoreError> {
        Table::HistoryJobs.open(store).commit_cbor(row_name(request), self)
    }
}

fn row_name(request: &HistoryRequest) -> String {
    let scope = request.group.map_or_else(|| request.since.0.to_string(), |group| group.to_string());
    format!("{}/{scope}", request.version.0)
}
