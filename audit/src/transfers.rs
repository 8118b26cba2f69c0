//! The exports and imports recorded in the logs of one consortium.

use std::collections::{BTreeMap, BTreeSet};

use cresset_federation::{PartnerLinkKind, ReceivingHub};
use cresset_protocol::ids::{ConsortiumId, HubId, LogId, ObjectRoot, ObjectUuid, ObjectVersion, RosterVersion};
use cresset_protocol::log::leaf::WithdrawReason;
use cresset_protocol::object::marking::Tlp;

use crate::formatting::HubNameTable;

/// Identifies a version of an object and its exact content.
pub(crate) type TransferredObjectId = (ObjectUuid, ObjectVersion, ObjectRoot);

#[derive(Default)]
pub(crate) struct TransferRecords {
    /// Sorted by leaf index.
    pub(crate) exports: Vec<LoggedExport>,
    pub(crate) imports: BTreeMap<TransferredObjectId, LoggedImport>,
    /// The number of files sent to each consortium in the audited period, including heartbeats.
    pub(crate) files: BTreeMap<ConsortiumId, u64>,
    /// Each released object's top-level TLP label, which applies to any export. Recorded only if there is a bridge to a partner.
    pub(crate) containers: BTreeMap<(ObjectUuid, ObjectVersion), Tlp>,
}

/// One item of a Transfer record.
pub(crate) struct LoggedExport {
    pub(crate) leaf: u64,
    pub(crate) time: u64,
    pub(crate) receiver: ReceivingHub,
    pub(crate) link: PartnerLinkKind,
    pub(crate) file: u64,
    pub(crate) object: ObjectUuid,
    pub(crate) version: ObjectVersion,
    pub(crate) item: ExportedItem,
}

pub(crate) enum ExportedItem {
    View {
        root: ObjectRoot,
        format: Box<str>,
        /// The log that published it.
        origin: LogId,
        /// The strictest label that the transfer was allowed to carry.
        ceiling: Tlp,
    },
    Withdrawal(WithdrawReason),
}

/// An object version that a hub published with proof of its origin in another consortium.
pub(crate) struct LoggedImport {
    /// The index of the import's first PUBLISH leaf, or of its RELEASE if no other hub received it.
    pub(crate) leaf: u64,
    pub(crate) time: u64,
    /// The index of the last leaf that records this import.
    pub(crate) latest: u64,
    pub(crate) partner: ConsortiumId,
    /// The kind of link in the roster's partner entry; `None` if there is no entry.
    pub(crate) link: Option<PartnerLinkKind>,
    /// If set, the only partner hub from which files are accepted.
    pub(crate) sender: Option<HubId>,
    /// The strictest TLP label among the import's per-recipient views.
    pub(crate) tlp: Tlp,
    pub(crate) format: Box<str>,
    pub(crate) proof: OriginProofStatus,
    /// The sending hub and the number of its file, where the partner's bundles show them.
    pub(crate) file: Option<(HubId, u64)>,
}

/// The result of verifying an origin proof, ordered from best to worst.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum OriginProofStatus {
    /// This hub of the partner logged the object.
    Verified(HubId),
    /// The partner's roster is unavailable, or too old to verify the proof.
    NotChecked,
    Invalid,
}

impl OriginProofStatus {
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Verified(_) => "verified",
            Self::NotChecked => "NOT checked",
            Self::Invalid => "INVALID",
        }
    }
}

impl TransferRecords {
    /// Records one per-recipient view of an import. Across a version's views, the worst origin proof result is kept.
    pub(crate) fn record_import(&mut self, identity: TransferredObjectId, view: LoggedImport) {
        match self.imports.get_mut(&identity) {
            Some(first) => {
                first.latest = view.latest;
                first.tlp = first.tlp.max(view.tlp);
                first.proof = first.proof.max(view.proof);
            }
            None => {
                self.imports.insert(identity, view);
            }
        }
    }

    /// Discards the data of leaves from index `size` on, because no valid checkpoint covers them.
    pub(crate) fn discard_unsigned_records(&mut self, size: u64) {
        self.exports.retain(|export| export.leaf < size);
        self.imports.retain(|_, import| import.leaf < size);
    }
}

pub(crate) struct TransferLedger {
    pub(crate) consortium: ConsortiumId,
    pub(crate) logs: BTreeMap<LogId, LogTransfers>,
    /// Every consortium that the rosters or the records name.
    pub(crate) partners: BTreeMap<ConsortiumId, PartnerConsortium>,
}

pub(crate) struct LogTransfers {
    pub(crate) hub: HubId,
    /// Whether this log's private records are audited, so that a missing one affects the verdict.
    pub(crate) is_audited: bool,
    /// The leaves of the audited period.
    pub(crate) period: std::ops::Range<u64>,
    pub(crate) records: TransferRecords,
}

pub(crate) struct PartnerConsortium {
    pub(crate) name: String,
    /// Our hubs that any roster version assigns to this partner.
    pub(crate) served_by: BTreeSet<HubId>,
    /// The partner's newest available roster version, and the names of its hubs.
    pub(crate) roster: Option<(RosterVersion, HubNameTable)>,
}

impl TransferLedger {
    /// The audited logs. Queries use only these.
    pub(crate) fn audited_logs(&self) -> impl Iterator<Item = (&LogId, &LogTransfers)> {
        self.logs.iter().filter(|(_, log)| log.is_audited)
    }

    pub(crate) fn partner_name(&self, consortium: &ConsortiumId) -> &str {
        self.partners.get(consortium).map_or("unlisted partner", |partner| &partner.name)
    }

    /// The short name of a partner's hub, if the partner's roster is available.
    pub(crate) fn partner_hub_name(&self, consortium: &ConsortiumId, hub: &HubId) -> Option<&str> {
        Some(self.partners.get(consortium)?.roster.as_ref()?.1.short_name(hub))
    }

    /// The short name of the hub that an import's proof shows to be its origin.
    pub(crate) fn origin_hub_name(&self, import: &LoggedImport) -> Option<&str> {
        match &import.proof {
            OriginProofStatus::Verified(hub) => self.partner_hub_name(&import.partner, hub),
            OriginProofStatus::NotChecked | OriginProofStatus::Invalid => None,
        }
    }
}
