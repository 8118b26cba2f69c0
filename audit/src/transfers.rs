//! What the logs of one consortium say has left it by transfer, and what has arrived.

use std::collections::{BTreeMap, BTreeSet};

use cresset_federation::{Link, Receiver};
use cresset_protocol::ids::{ConsortiumId, HubId, LogId, ObjectRoot, ObjectUuid, ObjectVersion, RosterVersion};
use cresset_protocol::log::leaf::WithdrawReason;
use cresset_protocol::object::marking::Tlp;

use crate::names::Names;

/// A version of an object, by all that fixes its content.
pub(crate) type Identity = (ObjectUuid, ObjectVersion, ObjectRoot);

/// What one log says of transfers.
#[derive(Default)]
pub(crate) struct TransferRecords {
    /// Ascending by leaf.
    pub(crate) exports: Vec<Export>,
    pub(crate) imports: BTreeMap<Identity, Import>,
    /// Files of the audited period by their receiver, heartbeats included.
    pub(crate) files: BTreeMap<ConsortiumId, u64>,
    /// The label of each released object's container, without which nothing of it crosses. Kept only where there is a bridge.
    pub(crate) containers: BTreeMap<(ObjectUuid, ObjectVersion), Tlp>,
}

/// One item of a Transfer record.
pub(crate) struct Export {
    pub(crate) leaf: u64,
    pub(crate) time: u64,
    pub(crate) receiver: Receiver,
    pub(crate) link: Link,
    pub(crate) file: u64,
    pub(crate) object: ObjectUuid,
    pub(crate) version: ObjectVersion,
    pub(crate) item: Sent,
}

pub(crate) enum Sent {
    View {
        root: ObjectRoot,
        format: Box<str>,
        /// The log that published it.
        origin: LogId,
        /// The strictest label that could cross.
        ceiling: Tlp,
    },
    Withdrawal(WithdrawReason),
}

/// A version that a hub published with the proof of an origin abroad.
pub(crate) struct Import {
    /// Its first view, or its RELEASE if it went to no other hub.
    pub(crate) leaf: u64,
    pub(crate) time: u64,
    /// The latest such leaf.
    pub(crate) latest: u64,
    pub(crate) partner: ConsortiumId,
    /// As the partner's entry says; `None` where there is no entry.
    pub(crate) link: Option<Link>,
    /// The only hub of the partner whose files count.
    pub(crate) sender: Option<HubId>,
    /// The strictest label of its views.
    pub(crate) tlp: Tlp,
    pub(crate) format: Box<str>,
    pub(crate) proof: Proof,
    /// The sending hub and the number of its file, where the partner's bundles show them.
    pub(crate) file: Option<(HubId, u64)>,
}

/// What came of an origin proof, best first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Proof {
    /// This hub of the partner logged the object.
    Verified(HubId),
    /// The partner's roster is not at hand, or does not reach as far as the proof.
    NotChecked,
    Invalid,
}

impl Proof {
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Verified(_) => "verified",
            Self::NotChecked => "NOT checked",
            Self::Invalid => "INVALID",
        }
    }
}

impl TransferRecords {
    /// Takes a view of an import. Of several views of one version, the worst proof counts.
    pub(crate) fn note_import(&mut self, identity: Identity, view: Import) {
        match self.imports.get_mut(&identity) {
            Some(first) => {
                (first.latest, first.tlp) = (view.latest, first.tlp.max(view.tlp));
                first.proof = first.proof.max(view.proof);
            }
            None => {
                self.imports.insert(identity, view);
            }
        }
    }

    /// Forgets what the leaves from this index on say, because no valid checkpoint covers them.
    pub(crate) fn truncate(&mut self, size: u64) {
        self.exports.retain(|export| export.leaf < size);
        self.imports.retain(|_, import| import.leaf < size);
    }
}

/// The transfers of all logs of one replay.
pub(crate) struct Ledger {
    pub(crate) consortium: ConsortiumId,
    pub(crate) logs: BTreeMap<LogId, LogTransfers>,
    /// Every consortium that the rosters or the records name.
    pub(crate) partners: BTreeMap<ConsortiumId, Abroad>,
}

/// The transfers of one log.
pub(crate) struct LogTransfers {
    pub(crate) hub: HubId,
    /// Whether the verdict vouches that no record of it is missing.
    pub(crate) is_audited: bool,
    /// The leaves of the audited period.
    pub(crate) period: std::ops::Range<u64>,
    pub(crate) records: TransferRecords,
}

/// Another consortium.
pub(crate) struct Abroad {
    pub(crate) name: String,
    /// Our hubs that any roster version names for it.
    pub(crate) served_by: BTreeSet<HubId>,
    /// Its newest roster version at hand, and its hubs.
    pub(crate) roster: Option<(RosterVersion, Names)>,
}

impl Ledger {
    /// The logs that answers may draw on.
    pub(crate) fn audited(&self) -> impl Iterator<Item = (&LogId, &LogTransfers)> {
        self.logs.iter().filter(|(_, log)| log.is_audited)
    }

    pub(crate) fn name(&self, consortium: &ConsortiumId) -> &str {
        self.partners.get(consortium).map_or("unlisted partner", |partner| &partner.name)
    }

    /// The short name of a partner's hub, if the partner's roster is at hand.
    pub(crate) fn hub_abroad(&self, consortium: &ConsortiumId, hub: &HubId) -> Option<&str> {
        Some(self.partners.get(consortium)?.roster.as_ref()?.1.short(hub))
    }

    /// The short name of the hub that an import's proof shows to be its origin.
    pub(crate) fn origin_of(&self, import: &Import) -> Option<&str> {
        match &import.proof {
            Proof::Verified(hub) => self.hub_abroad(&import.partner, hub),
            Proof::NotChecked | Proof::Invalid => None,
        }
    }
}
