//! What the control API speaks: requests and answers of the one HTTP + JSON API that CLI, gateways and dashboard share.
//!
//! Wire types only. Identifiers are text as people write them: countries, domains, hexadecimal, hyphenated UUIDs.

use std::collections::BTreeMap;

use cresset_hub::publish::response::{LeafPosition, UnitLabel};
use serde::{Deserialize, Serialize};

/// One stored object, own or received.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct ObjectSummary {
    /// Hyphenated UUID.
    pub(crate) uuid: String,
    /// Version.
    pub(crate) version: u64,
    /// Origin of the log that owns it.
    pub(crate) origin: String,
    /// Country of the owner.
    pub(crate) country: String,
    /// Units that this hub holds.
    pub(crate) units: usize,
    /// Strictest TLP among them.
    pub(crate) tlp: String,
    /// Media type.
    pub(crate) media_type: String,
    /// When it was stored, POSIX seconds.
    pub(crate) stored_at: u64,
    /// Its PUBLISH leaf.
    pub(crate) leaf: LeafPosition,
}

/// `GET /v1/objects/{uuid}?wait_s=&version=`.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ObjectQuery {
    /// Wait this long for it to come from another hub.
    #[serde(default)]
    pub(crate) wait_s: Option<u64>,
    /// This version or a newer one.
    #[serde(default)]
    pub(crate) version: Option<u64>,
}

/// The newest version of an object that this hub holds.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct ObjectAnswer {
    /// Summary.
    pub(crate) summary: ObjectSummary,
    /// Each unit held, with its marking.
    pub(crate) units: Vec<UnitLabel>,
    /// The native document rebuilt from what this hub holds.
    pub(crate) native: serde_json::Value,
    /// Anchoring level of its leaf.
    pub(crate) anchoring: Anchoring,
    /// Proof that the leaf is in the owner's log, verified just now.
    pub(crate) included: bool,
}

/// How firmly a leaf is anchored.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Anchoring {
    /// `pending`, `signed` or `confirmed`; `held` if the log signed two histories and this leaf is in one of them only.
    pub(crate) level: String,
    /// Other Member States whose logs name a head that includes it.
    pub(crate) confirmed_by: Vec<String>,
    /// Other Member States with an active hub.
    pub(crate) of: usize,
}

/// `GET /v1/log?origin=&from=&limit=`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct LogQuery {
    /// Country, domain or origin of the log; this hub's own if absent.
    #[serde(default)]
    pub(crate) origin: Option<String>,
    /// First index; the tail if absent.
    #[serde(default)]
    pub(crate) from: Option<u64>,
    /// At most this many.
    #[serde(default)]
    pub(crate) limit: Option<u64>,
}

/// A stretch of one log.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct LogAnswer {
    /// Origin line.
    pub(crate) origin: String,
    /// Hexadecimal log id.
    pub(crate) log_id: String,
    /// Size held.
    pub(crate) size: u64,
    /// Hexadecimal root of that size.
    pub(crate) root: String,
    /// The newest note.
    pub(crate) note: Option<String>,
    /// The leaves asked for.
    pub(crate) leaves: Vec<LeafAnswer>,
}

/// One leaf.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct LeafAnswer {
    /// Index.
    pub(crate) index: u64,
    /// `PUBLISH`, `PRIVATE`...
    pub(crate) kind: String,
    /// POSIX seconds by the origin's clock.
    pub(crate) time: u64,
    /// Whether it went on the URGENT lane.
    pub(crate) urgent: bool,
    /// Hexadecimal leaf hash.
    pub(crate) leaf_hash: String,
    /// What this hub knows of its opening, for people; never a payload.
    pub(crate) summary: Option<String>,
}

/// `GET /v1/peers`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct PeersAnswer {
    /// Every other hub of the roster.
    pub(crate) peers: Vec<PeerAnswer>,
}

/// One other hub.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct PeerAnswer {
    /// Two letters.
    pub(crate) country: String,
    /// DNS name.
    pub(crate) domain: String,
    /// Hexadecimal hub id.
    pub(crate) hub: String,
    /// `active`, `suspended`, `removed`, `left`, or `blocked` by this hub's operators.
    pub(crate) standing: String,
    /// `connected`, `limited`, `away`.
    pub(crate) connection: String,
    /// Size of this hub's mirror of its log.
    pub(crate) mirrored: u64,
    /// Leaves known to exist and not yet held.
    pub(crate) lag: u64,
    /// Last checkpoint time seen, POSIX seconds.
    pub(crate) head_time: Option<u64>,
    /// `growing`, `stale`, `closed` once its hub has left, or `frozen at N` after a fork.
    pub(crate) log: String,
    /// Where its post-quantum keys live.
    pub(crate) pq: String,
    /// Highest wire version that it and this hub both speak; absent if they have not met since the start.
    #[serde(default)]
    pub(crate) wire_version: Option<u16>,
}

/// Wire versions of the roster, this program and the other hubs.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct WireVersions {
    /// What the roster demands of every hub.
    pub(crate) in_force: u16,
    /// Highest that this program speaks.
    pub(crate) supported: u16,
    /// Domains of the hubs that are not known to speak `supported`.
    pub(crate) not_ready: Vec<String>,
}

/// `GET /v1/status`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct StatusAnswer {
    /// Country and domain of this hub.
    pub(crate) hub: String,
    /// Consortium name and hexadecimal id.
    pub(crate) consortium: String,
    /// Hexadecimal consortium id.
    pub(crate) consortium_id: String,
    /// Roster version in force.
    pub(crate) roster_version: u64,
    /// POSIX seconds at which it expires.
    pub(crate) roster_expires: u64,
    /// Wire versions.
    #[serde(default)]
    pub(crate) wire_version: WireVersions,
    /// Objects of other hubs that this version cannot read; they wait for an upgrade.
    #[serde(default)]
    pub(crate) deferred: u64,
    /// Origin of the own log.
    pub(crate) origin: String,
    /// Leaves in the own log.
    pub(crate) size: u64,
    /// Size of the last signed head.
    pub(crate) signed_size: u64,
    /// `open`, or why publishes wait.
    pub(crate) gate: String,
    /// Leaves of the own log whose private openings are in a backup.
    pub(crate) backed_up: u64,
    /// Connected peers.
    pub(crate) peers: usize,
    /// Objects stored.
    pub(crate) objects: u64,
    /// Those that cannot be read, because their data key or their content is lost.
    #[serde(default)]
    pub(crate) unreadable_objects: u64,
    /// Likewise drafts, publishes on hold and documents in review.
    #[serde(default)]
    pub(crate) unreadable_documents: u64,
    /// Leaves of others not yet held.
    pub(crate) lag: u64,
    /// Envelopes not yet fetched.
    pub(crate) envelopes_missing: u64,
    /// Direct deliveries waiting for their recipient.
    pub(crate) outbox: u64,
    /// Objects or units waiting for a human.
    pub(crate) review: u64,
    /// Those that wait longer than they should.
    #[serde(default)]
    pub(crate) review_overdue: u64,
    /// Publishes on hold.
    #[serde(default)]
    pub(crate) holds: u64,
    /// Events of the national side that an operator has to publish or refuse.
    #[serde(default)]
    pub(crate) contributions: u64,
    /// Objects of others that were not taken as they came since the start, by code.
    #[serde(default)]
    pub(crate) not_taken: BTreeMap<String, u64>,
    /// `token` or `software`.
    pub(crate) pq: String,
    /// Sharing groups that this hub is in, by name.
    pub(crate) groups: Vec<String>,
    /// Those of them that refuse hubs whose post-quantum keys live in software.
    #[serde(default)]
    pub(crate) groups_refusing_software_keys: Vec<String>,
    /// Things that need attention, for people.
    pub(crate) warnings: Vec<String>,
    /// `works`, or what is wrong with it and what to do.
    #[serde(default)]
    pub(crate) disk: String,
    /// POSIX seconds since start.
    pub(crate) uptime_s: u64,
}

/// `GET /v1/evidence`: logs that signed two histories.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct EvidenceAnswer {
    /// By log and size.
    pub(crate) evidence: Vec<EvidenceItem>,
}

/// Proof against one log.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct EvidenceItem {
    /// Origin of the log.
    pub(crate) origin: String,
    /// Hexadecimal log id.
    pub(crate) log_id: String,
    /// Both histories have so many leaves in common; absent if nobody has shown it.
    pub(crate) common: Option<u64>,
    /// Sizes of the two checkpoints, the smaller first.
    pub(crate) sizes: [u64; 2],
    /// The evidence file in base64, for `cresset-audit evidence verify`.
    pub(crate) file: String,
}

/// `POST /v1/gate`: one person's word that the log may be signed although too few hubs confirm its newest head.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct GateRequest {
    /// Why; recorded.
    pub(crate) reason: String,
}

/// What followed from it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct GateAnswer {
    /// Whether the gate is open now.
    pub(crate) open: bool,
    /// Unix users who said so, with their reasons.
    pub(crate) words: Vec<GateWord>,
    /// POSIX seconds until which a second user can say the same; absent once the gate is open.
    pub(crate) until: Option<u64>,
}

/// One person's word.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct GateWord {
    /// Unix user id at the control socket.
    pub(crate) uid: u32,
    /// Why.
    pub(crate) reason: String,
    /// POSIX seconds.
    pub(crate) at: u64,
}

/// `POST /v1/generation` makes the request for the next generation of the own log.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct GenerationRequest {
    /// Why the current one ends.
    pub(crate) reason: GenerationReason,
}

/// Why a generation ends.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum GenerationReason {
    /// Leaves are lost everywhere.
    Lost,
    /// The log forked.
    Forked,
    /// One of its keys was compromised.
    KeyCompromise,
    /// As planned.
    Planned,
}

/// The request, for the officers.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct GenerationAnswer {
    /// Origin of the new log.
    pub(crate) origin: String,
    /// Its hexadecimal id.
    pub(crate) log_id: String,
    /// Origin of the log that it continues.
    pub(crate) continues: String,
    /// Size at which that one ends.
    pub(crate) size: u64,
    /// Leaves of it that do not count any more; publishes among them are made again.
    pub(crate) dropped: u64,
    /// The request file in hexadecimal.
    pub(crate) request: String,
}

/// `POST /v1/export` writes an audit bundle into a directory on the hub's machine.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ExportRequest {
    /// Absolute path of a directory that does not exist yet.
    pub(crate) directory: String,
    /// Generation of the own log whose private records are exported; the current one if absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) generation: Option<u32>,
}

/// What was exported.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct ExportAnswer {
    /// The directory.
    pub(crate) directory: String,
    /// Files written.
    pub(crate) files: u64,
    /// Leaves, own and mirrored.
    pub(crate) leaves: u64,
}

/// `POST /v1/roster` with a signed roster file or an officer's suspension as body: puts it in force.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct RosterAnswer {
    /// Version now in force.
    pub(crate) version: u64,
    /// Active hubs.
    pub(crate) hubs: usize,
    /// Hubs that officers have suspended since.
    #[serde(default)]
    pub(crate) suspended: Vec<SuspendedHub>,
    /// The policy bundle that was imported.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) policy: Option<ImportedPolicy>,
}

/// A consortium's policy bundle that this hub keeps now.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct ImportedPolicy {
    /// Its name.
    pub(crate) name: String,
    /// Its version.
    pub(crate) version: u64,
    /// Its digest.
    pub(crate) digest: String,
    /// Whether the roster names it.
    pub(crate) agreed: bool,
}

/// A hub under one officer's suspension.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct SuspendedHub {
    /// Two letters.
    pub(crate) country: String,
    /// DNS name.
    pub(crate) domain: String,
    /// Role of the officer.
    pub(crate) officer: String,
    /// Why.
    pub(crate) reason: String,
    /// POSIX seconds at which it ends.
    pub(crate) until: u64,
}

/// Any refusal: what failed, and what to do.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct ErrorAnswer {
    /// Stable code, for scripts (`busy`, `not-found`, `refused`...).
    pub(crate) code: String,
    /// For people.
    pub(crate) error: String,
    /// What to do next.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub(crate) hint: Option<String>,
}
