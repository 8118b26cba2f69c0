//! The progress of history: the stored state of the work on one grant, and what operators see at both ends.

use std::collections::{BTreeMap, BTreeSet};

use cresset_policy::release::Approver;
use cresset_protocol::ids::{HubId, SECONDS_PER_DAY, UnixSeconds};
use cresset_protocol::membership::roster::HubEntry;
use cresset_provenance::{Store, StoreError};
use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

use crate::catalog::history;
use crate::log::LocalLog;
use crate::membership::MembershipSnapshot;
use crate::membership::snapshot::HistoryRequest;
use crate::tables::Table;

/// How long after its last arrival received history counts as recent.
const RECENT_SECONDS: u64 = SECONDS_PER_DAY;

crate::states! {
    /// How far the history for one hub is.
    HistoryState {
        /// Objects are being released.
        Sending = "sending",
        /// This hub cannot release, or the recipient is suspended or blocked.
        Waiting = "waiting",
        /// Only the group's TLP:AMBER is left.
        NeedsApproval = "needs-approval",
        /// Every object has been decided on.
        Done = "done",
    }
}

/// The history that this hub gives and receives. Times are POSIX seconds.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct HistoryProgress {
    /// One entry for each grant and recipient.
    pub outgoing: Vec<OutgoingHistory>,
    /// One entry for each origin.
    pub incoming: Vec<IncomingHistory>,
    /// Whether this hub has yet to examine some of its objects.
    pub running: bool,
    /// Why it cannot continue at the moment.
    pub obstacle: Option<String>,
}

/// The history for one hub under one grant.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct OutgoingHistory {
    /// The recipient's country.
    pub to: String,
    /// The recipient's domain.
    pub domain: String,
    /// The name of the sharing group; absent for what went to the whole consortium.
    pub group: Option<String>,
    /// The date of the grant.
    pub since: u64,
    /// How far it is.
    pub state: HistoryState,
    /// Objects that were released to the hub, in whole or in part.
    pub sent: u64,
    /// Objects that the grant covers, but that were not released.
    pub withheld: u64,
    /// Objects with TLP:AMBER that needs an operator's approval.
    pub awaiting_approval: u64,
    /// The time back to which objects have been examined.
    pub reached: Option<u64>,
}

/// The history from one hub.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct IncomingHistory {
    /// The origin's country.
    pub from: String,
    /// The origin's domain.
    pub domain: String,
    /// Objects that were stored.
    pub received: u64,
    /// When the oldest of them was first released.
    pub oldest: Option<u64>,
    /// When the last one arrived.
    pub last_arrival: Option<u64>,
}

impl HistoryProgress {
    /// Loads how far this hub is with sending history to each other hub, and what history it has received.
    /// `obstacle` is why it cannot send at the moment, if so.
    pub(super) fn load(log: &LocalLog, obstacle: Option<String>) -> Result<Self, StoreError> {
        let snapshot = log.membership.snapshot();
        let mut other_hubs = Vec::from_iter(snapshot.roster.hubs().iter().filter(|hub| hub.id != log.me));
        other_hubs.sort_by_key(|hub| hub.country);
        let mut progress = Self { obstacle, ..Self::default() };

        // Outgoing: one entry for each grant in the roster and each of its recipients.
        for request in &snapshot.history {
            let job = HistoryJob::load_or_create(&log.store, request)?;
            progress.running |= !job.pass.is_finished;
            for hub in other_hubs.iter().filter(|hub| job.hubs.contains(&hub.id)) {
                // A grant for a sharing group also lists its old members, who need nothing. Show only hubs that the job has
                // counted objects for.
                if request.group.is_some() && !job.pass.counts.contains_key(&hub.id) {
                    continue;
                }

                let counts = job.pass.counts.get(&hub.id).copied().unwrap_or_default();
                let state = progress.outgoing_state(&job.pass, &hub.id);
                progress.outgoing.push(OutgoingHistory {
                    to: hub.country.to_string(),
                    domain: hub.domain.clone(),
                    group: request.group.and_then(|id| snapshot.groups.get(&id)).map(|group| group.name.clone()),
                    since: job.since.0,
                    state,
                    sent: counts.sent,
                    withheld: counts.withheld,
                    awaiting_approval: counts.awaiting_approval,
                    reached: job.pass.reached.map(|time| time.0),
                });
            }
        }

        progress.add_incoming_status_rows(log, &snapshot, &other_hubs)?;
        Ok(progress)
    }

    /// Adds the incoming side to the status report on history: the older objects that other hubs send to one that
    /// joined the consortium or a sharing group late. There is one row for each hub that has sent us some, or is
    /// expected to.
    fn add_incoming_status_rows(
        &mut self,
        log: &LocalLog,
        snapshot: &MembershipSnapshot,
        other_hubs: &[&HubEntry],
    ) -> Result<(), StoreError> {
        // We get history only if a grant, the permission to receive it, names us.
        let own_grants = Vec::from_iter(snapshot.history.iter().filter(|request| request.hubs.contains(&log.me)));
        if own_grants.is_empty() {
            return Ok(());
        }

        // A grant without a group means that we are new to the whole consortium. Then members in good standing are
        // listed even if they have sent nothing yet.
        let is_late_member = own_grants.iter().any(|request| request.group.is_none());
        for hub in other_hubs {
            let received = history::load_received_history(&log.store, &hub.id)?;
            if received.is_some() || (is_late_member && hub.status.in_standing()) {
                self.incoming.push(IncomingHistory {
                    from: hub.country.to_string(),
                    domain: hub.domain.clone(),
                    received: received.map_or(0, |received| received.objects),
                    oldest: received.map(|received| received.oldest.0),
                    last_arrival: received.map(|received| received.last_arrival.0),
                });
            }
        }

        Ok(())
    }

    fn outgoing_state(&self, pass: &Pass, recipient: &HubId) -> HistoryState {
        if pass.skipped.contains(recipient) {
            return HistoryState::Waiting;
        }
        if !pass.is_finished {
            return if self.obstacle.is_some() { HistoryState::Waiting } else { HistoryState::Sending };
        }

        match pass.counts.get(recipient) {
            Some(counts) if counts.awaiting_approval > 0 => HistoryState::NeedsApproval,
            _ => HistoryState::Done,
        }
    }

    /// Keeps only what is unfinished, or arrived within the last day.
    pub fn retain_unfinished_or_recent(mut self, now: UnixSeconds) -> Self {
        self.outgoing.retain(|outgoing| outgoing.state != HistoryState::Done);
        self.incoming
            .retain(|incoming| incoming.last_arrival.is_some_and(|time| now.0.saturating_sub(time) < RECENT_SECONDS));
        self
    }
}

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
