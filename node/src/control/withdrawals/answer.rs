//! The responses about withdrawals.

use cresset_hub::withdrawal::{Exclusion, HubOutcome, Undelivered};
use cresset_misp::ServerCopy;
use cresset_network::Receipt;
use serde::{Deserialize, Serialize};

/// The places that a withdrawal does not reach, or from which no receipt comes.
pub(crate) const UNSEEN_CHANNELS: [&str; 4] = [
    "downloads, exports and block lists that accounts of any hub already have",
    "MISP servers and other tools behind a hub: they are told, and give no receipt",
    "what people have read, copied or forwarded",
    "backups of a hub, until its next backup replaces their keys",
];

/// `POST /v1/withdraw`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct WithdrawAnswer {
    pub(crate) object: String,
    /// The class in force, which an earlier withdrawal may have set.
    pub(crate) class: String,
    pub(crate) versions: usize,
    /// Countries of the hubs that were given it.
    pub(crate) recipients: Vec<String>,
    /// Those of them that are not sent the withdrawal.
    #[serde(default)]
    pub(crate) undelivered: Vec<Undelivered>,
    /// It had been withdrawn before.
    pub(crate) repeated: bool,
    /// Until it is signed, other hubs do not learn of it.
    pub(crate) signed: bool,
    pub(crate) here: Option<CopyStatus>,
}

/// `GET /v1/withdrawals`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct WithdrawalsAnswer {
    /// Overdue ones first, then the newest.
    pub(crate) own: Vec<OwnWithdrawal>,
    /// Those that wait for a person first, then the newest.
    pub(crate) received: Vec<ReceivedWithdrawal>,
    /// Entries beyond the limit.
    pub(crate) omitted: usize,
    /// What the receipts do not cover.
    pub(crate) unseen_channels: Vec<String>,
    /// The copies of these objects on this hub's MISP servers.
    #[serde(default)]
    pub(crate) misp_servers: Vec<ServerCopy>,
}

/// An object that this hub withdrew.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct OwnWithdrawal {
    pub(crate) object: String,
    pub(crate) class: String,
    pub(crate) reason: String,
    pub(crate) by: String,
    /// POSIX seconds.
    pub(crate) at: u64,
    pub(crate) versions: usize,
    /// Absent if a stricter version withdrew only the copies of others.
    pub(crate) here: Option<CopyStatus>,
    /// Recipients first.
    pub(crate) hubs: Vec<HubReceipt>,
}

/// What another hub has reported.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct HubReceipt {
    pub(crate) country: String,
    pub(crate) domain: String,
    /// Whether it was given the object; otherwise it only relayed ciphertext.
    pub(crate) recipient: bool,
    /// Whether it is connected now.
    pub(crate) connected: bool,
    #[serde(flatten)]
    pub(crate) copy: CopyStatus,
    /// Why it is not sent the withdrawal.
    #[serde(default)]
    pub(crate) undelivered: Option<Exclusion>,
    /// POSIX seconds of its last response.
    pub(crate) reported: Option<u64>,
}

/// A withdrawn object of which this hub had a copy.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct ReceivedWithdrawal {
    pub(crate) object: String,
    /// Its owner.
    pub(crate) country: String,
    pub(crate) domain: String,
    pub(crate) class: String,
    /// POSIX seconds.
    pub(crate) at: u64,
    /// It is part of a mass withdrawal.
    pub(crate) mass: bool,
    pub(crate) here: CopyStatus,
}

/// What has become of a copy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CopyStatus {
    /// `destroyed`, `no-copy`, `revoked`, `scheduled`, `awaits-person`, `held`, `pending`, `overdue`, `unreachable` or `unsupported`.
    pub(crate) state: String,
    /// POSIX seconds at which it was, or will be, destroyed.
    pub(crate) destruction: Option<u64>,
    /// The ground of a legal hold.
    pub(crate) ground: Option<String>,
}

impl CopyStatus {
    pub(super) fn of(outcome: HubOutcome) -> Self {
        let (state, destruction, ground) = match outcome {
            HubOutcome::Reported(Receipt::NoCopy) => ("no-copy", None, None),
            HubOutcome::Reported(Receipt::Destroyed(at)) => ("destroyed", Some(at.0), None),
            HubOutcome::Reported(Receipt::Revoked) => ("revoked", None, None),
            HubOutcome::Reported(Receipt::Scheduled(at)) => ("scheduled", Some(at.0), None),
            HubOutcome::Reported(Receipt::AwaitsPerson) => ("awaits-person", None, None),
            HubOutcome::Reported(Receipt::Held(ground)) => ("held", None, Some(ground)),
            HubOutcome::Reported(Receipt::Unaware) => ("pending", None, None),
            HubOutcome::Overdue => ("overdue", None, None),
            HubOutcome::Unsupported => ("unsupported", None, None),
            HubOutcome::Unreachable => ("unreachable", None, None),
        };
        Self { state: state.to_owned(), destruction, ground }
    }

    pub(crate) fn awaits_person(&self) -> bool {
        self.state == "awaits-person"
    }
}

impl WithdrawalsAnswer {
    pub(super) fn new(
        own: Vec<OwnWithdrawal>,
        omitted: usize,
        mut received: Vec<ReceivedWithdrawal>,
        limit: usize,
    ) -> Self {
        let omitted = omitted + received.len().saturating_sub(limit);
        received.sort_by_key(|withdrawal| std::cmp::Reverse((withdrawal.here.awaits_person(), withdrawal.at)));
        received.truncate(limit);
        Self {
            own,
            received,
            omitted,
            unseen_channels: UNSEEN_CHANNELS.map(str::to_owned).into(),
            misp_servers: Vec::new(),
        }
    }
}
