//! Requests and responses for withdrawals and their receipts.

use std::collections::BTreeMap;

use clap::builder::PossibleValuesParser;
use cresset_hub::withdrawal::{CLASSES, ComplianceStatus, UndeliveredReason, UnnotifiedRecipient};
use cresset_misp::ServerCopy;
use cresset_network::Receipt;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Serialize, Deserialize, clap::Args)]
#[serde(deny_unknown_fields)]
pub struct WithdrawRequest {
    /// UUID of an object that this hub published.
    #[arg(id = "uuid", value_name = "UUID")]
    pub object: String,
    /// What hubs do with their copy after they stop serving it: keep it (error), destroy it within 72 hours (personal-data,
    /// source-protection), or have a person decide (legal-order).
    #[arg(long, value_parser = PossibleValuesParser::new(CLASSES))]
    pub class: String,
    /// Reason, for your auditor. It cannot be erased, so do not put personal data in it.
    #[arg(long, value_name = "TEXT")]
    pub reason: String,
    /// Also destroy this hub's copy at once.
    #[arg(long)]
    #[serde(default)]
    pub now: bool,
    /// Show the versions, recipients and derived objects that it would affect, and withdraw nothing.
    #[arg(long)]
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub dry_run: bool,
}

/// One object, or all of one hub.
#[derive(Clone, Debug, Serialize, Deserialize, clap::Args)]
#[serde(deny_unknown_fields)]
pub struct ConfirmDestructionRequest {
    /// UUID of the object.
    #[arg(id = "uuid", value_name = "UUID", required_unless_present = "from", conflicts_with = "from")]
    pub object: Option<String>,
    /// Confirm all destructions that HUB has requested; give its country, domain or id.
    #[arg(long, value_name = "HUB")]
    pub from: Option<String>,
    /// Reason; recorded with your user id.
    #[arg(long, value_name = "TEXT")]
    pub reason: Option<String>,
}

#[derive(Clone, Debug, Serialize, Deserialize, clap::Args)]
#[serde(deny_unknown_fields)]
pub struct AllowContentRequest {
    /// UUID of the withdrawn object, from the error message of the rejected publish.
    #[arg(id = "uuid", value_name = "UUID")]
    pub object: String,
    /// Reason; recorded with your user id.
    #[arg(long, value_name = "TEXT")]
    pub reason: String,
}

/// The places that a withdrawal does not reach, or from which no receipt comes.
pub const UNSEEN_CHANNELS: [&str; 5] = [
    "downloads, exports and block lists that accounts of any hub already have",
    "MISP servers and other tools behind a hub: they are told, and give no receipt",
    "what people have read, copied or forwarded",
    "earlier backups of a hub: its timer deletes them after 30 days by default, but not the last good one or any copy",
    "other consortia and isolated networks: a transfer passes the withdrawal on, and no receipt comes back",
];

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct WithdrawResponse {
    pub object: String,
    /// The effective withdrawal class, such as `personal-data`. An earlier withdrawal may have set it.
    pub class: String,
    pub versions: usize,
    /// Countries of the hubs that received the object.
    pub recipients: Vec<String>,
    /// The recipients to which the withdrawal cannot be sent.
    #[serde(default)]
    pub undelivered: Vec<UnnotifiedRecipient>,
    /// Whether the recipients may be incomplete, because a restore lost a release record.
    #[serde(default)]
    pub recipients_incomplete: bool,
    /// The notes and other derived objects, of any hub, that this hub served and that are withdrawn with it.
    #[serde(default)]
    pub derived: Vec<String>,
    /// Whether the object had already been withdrawn.
    pub repeated: bool,
    /// Whether the withdrawal is signed. Until then, other hubs do not see it.
    pub signed: bool,
    /// Whether this is only a preview, and nothing was withdrawn.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub dry_run: bool,
    pub here: Option<CopyStatus>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct WithdrawalsResponse {
    /// This hub's withdrawals: overdue ones first, then the newest.
    pub own: Vec<OwnWithdrawal>,
    /// Other hubs' withdrawals: those awaiting confirmation first, then the newest.
    pub received: Vec<ReceivedWithdrawal>,
    /// Entries beyond the limit.
    pub omitted: usize,
    /// What the receipts do not cover.
    pub unseen_channels: Vec<String>,
    /// The copies of these objects on this hub's MISP servers.
    #[serde(default)]
    pub misp_servers: Vec<ServerCopy>,
    /// How many withdrawn envelopes are kept unopened until a person confirms, by their owner's domain.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub kept_envelopes: BTreeMap<String, u64>,
}

/// An object that this hub withdrew.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct OwnWithdrawal {
    pub object: String,
    pub class: String,
    pub reason: String,
    pub by: String,
    /// Time of the withdrawal, in POSIX seconds.
    pub at: u64,
    pub versions: usize,
    /// This hub's copy. Absent if the object was republished with a stricter label, which withdraws only other hubs' copies.
    pub here: Option<CopyStatus>,
    /// Each hub's receipt, starting with the hubs that received the object.
    pub hubs: Vec<HubReceipt>,
    /// Whether the recipients may be incomplete, because a restore lost a release record.
    #[serde(default)]
    pub recipients_incomplete: bool,
}

/// Another hub's report on what it did with its copy of a withdrawn object.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct HubReceipt {
    pub country: String,
    pub domain: String,
    /// Whether it was given the object; otherwise it only relayed ciphertext.
    pub recipient: bool,
    /// Whether it is connected now.
    pub connected: bool,
    #[serde(flatten)]
    pub copy: CopyStatus,
    /// Why the withdrawal cannot be sent to this hub.
    pub undelivered: Option<UndeliveredReason>,
    /// POSIX seconds of its last response.
    pub reported: Option<u64>,
}

/// A withdrawn object of which this hub had a copy.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ReceivedWithdrawal {
    pub object: String,
    /// The owner's country.
    pub country: String,
    pub domain: String,
    pub class: String,
    /// POSIX seconds.
    pub at: u64,
    /// Whether the owner withdrew unusually many objects at once, or was in quarantine.
    pub mass: bool,
    pub here: CopyStatus,
}

/// The status of a copy of a withdrawn object.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyStatus {
    pub state: CopyState,
    /// POSIX seconds at which it was, or will be, destroyed.
    pub destruction: Option<u64>,
    /// The ground of a legal hold.
    pub ground: Option<String>,
}

cresset_hub::states! {
    /// The state of a copy of a withdrawn object.
    CopyState {
        Destroyed = "destroyed",
        NoCopy = "no-copy",
        Revoked = "revoked",
        Scheduled = "scheduled",
        AwaitsPerson = "awaits-person",
        Held = "held",
        Pending = "pending",
        Overdue = "overdue",
        Unreachable = "unreachable",
        Unsupported = "unsupported",
    }
}

impl CopyStatus {
    pub fn from_compliance(outcome: ComplianceStatus) -> Self {
        let (state, destruction, ground) = match outcome {
            ComplianceStatus::Reported(Receipt::NoCopy) => (CopyState::NoCopy, None, None),
            ComplianceStatus::Reported(Receipt::Destroyed(at)) => (CopyState::Destroyed, Some(at.0), None),
            ComplianceStatus::Reported(Receipt::Revoked) => (CopyState::Revoked, None, None),
            ComplianceStatus::Reported(Receipt::Scheduled(at)) => (CopyState::Scheduled, Some(at.0), None),
            ComplianceStatus::Reported(Receipt::AwaitsPerson) => (CopyState::AwaitsPerson, None, None),
            ComplianceStatus::Reported(Receipt::Held(ground)) => (CopyState::Held, None, Some(ground)),
            ComplianceStatus::Reported(Receipt::Unaware) => (CopyState::Pending, None, None),
            ComplianceStatus::Overdue => (CopyState::Overdue, None, None),
            ComplianceStatus::Unsupported => (CopyState::Unsupported, None, None),
            ComplianceStatus::Unreachable => (CopyState::Unreachable, None, None),
        };
        Self { state, destruction, ground }
    }

    pub fn awaits_operator_confirmation(&self) -> bool {
        self.state == CopyState::AwaitsPerson
    }
}

impl WithdrawalsResponse {
    pub fn new(own: Vec<OwnWithdrawal>, omitted: usize, mut received: Vec<ReceivedWithdrawal>, limit: usize) -> Self {
        let omitted = omitted + received.len().saturating_sub(limit);
        received.sort_by_key(|withdrawal| {
            std::cmp::Reverse((withdrawal.here.awaits_operator_confirmation(), withdrawal.at))
        });
        received.truncate(limit);
        let unseen_channels = UNSEEN_CHANNELS.map(str::to_owned).into();
        Self { own, received, omitted, unseen_channels, misp_servers: Vec::new(), kept_envelopes: BTreeMap::new() }
    }
}
