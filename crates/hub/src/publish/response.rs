//! The result of a publish, as it is serialised for clients.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

use super::queued::QueuedRecipient;
use crate::review::quality::QualityFindings;

/// The response to a publish or a dry run.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct PublishResponse {
    /// Per object of the document.
    pub objects: Vec<PublishedObject>,
    /// The plan file, if a dry run requested it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub plan: Option<EncodedPlanFile>,
    /// Present if the publish is on hold.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hold: Option<HoldResponse>,
}

impl PublishResponse {
    /// Whether an object waits as a whole, for a time, an approval or a signature, and not just for the answer to a question.
    pub fn is_unsent(&self) -> bool {
        let mut causes = self.objects.iter().flat_map(|object| &object.causes);
        self.hold.is_some() || causes.any(|cause| !cause.starts_with("question:"))
    }
}

crate::states! {
    /// What became of an object.
    #[derive(Default)]
    Outcome {
        /// It is stored, and at least one other hub gets a part of it.
        Shared = "shared",
        /// None of it has left, and it is in the inbox.
        Waiting = "waiting",
        /// It is stored at this hub only.
        Kept = "kept",
        /// This hub has done the same with it before.
        #[default]
        Unchanged = "unchanged",
        /// Nothing was stored.
        Refused = "refused",
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct EncodedPlanFile {
    /// Hexadecimal digest.
    pub digest: String,
    /// Its bytes in base64.
    pub file: String,
}

/// A rule's id and text.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct RuleDescription {
    /// Its id.
    pub rule: String,
    /// The rule's text.
    pub words: String,
}

/// Units that are held until a person answers a rule's question.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct UnclearUnits {
    /// Id of the rule.
    pub rule: String,
    /// The rule's text.
    pub words: String,
    /// Positions of the units.
    pub units: Vec<u32>,
}

/// The result for one object.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct PublishedObject {
    /// Hyphenated UUID.
    pub uuid: String,
    pub version: u64,
    /// What became of it, or would in place of this dry run.
    #[serde(default)]
    pub outcome: Outcome,
    /// Why it waits, or a part of it: the names of its groups in the inbox.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub causes: Vec<String>,
    /// Its number in the inbox, whose id is `review-NUMBER`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub waiting: Option<u64>,
    pub units: usize,
    /// What each other hub gets.
    pub hubs: Vec<HubRelease>,
    /// The recipients that are not connected.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub queued: Vec<QueuedRecipient>,
    /// One leaf per view that was released; empty for a dry run.
    pub views: Vec<PublishedView>,
    /// Leaf of the decision record; `None` for a dry run.
    pub release: Option<LeafPosition>,
    /// Why nothing of it was released although the plan allows it; the document's other objects are not affected.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub refused: Option<String>,
    /// Units that wait for review: `cresset review list`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unclear: Vec<UnclearUnits>,
    /// Rules that require a second person.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub second_person: Vec<RuleDescription>,
    /// Quality findings: missing fields and likely false positives.
    #[serde(default, skip_serializing_if = "QualityFindings::is_empty")]
    pub quality: QualityFindings,
    /// Warnings of parser and policy, for people.
    pub warnings: Vec<String>,
    /// What the operator's `label` and `distribution` changed, as the auditor reads it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub overridden: Option<String>,
    /// Why no other hub gets anything of it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub not_released: Option<NotReleasedReason>,
    /// Hubs that hold an earlier version and get nothing of this one.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub earlier: Vec<EarlierVersion>,
    /// Hubs that stop serving the earlier versions once they read this hub's log, even if they do not admit this one.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub superseded_at: Vec<String>,
    /// The stored objects that it changes. A dry run also lists the object itself if that withdraws anything.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub affected: Vec<AffectedObject>,
    /// The number of its inputs, if it is a derived object.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub inputs: Option<usize>,
    /// How it differs from the last edition, if it is a feed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub feed: Option<FeedChange>,
}

impl PublishedObject {
    pub(crate) fn into_refused(self, error: &impl ToString) -> Self {
        Self { outcome: Outcome::Refused, refused: Some(error.to_string()), queued: Vec::new(), ..self }
    }
}

/// How an edition of a feed differs from the one that the hub serves, in the values that other hubs can block.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct FeedChange {
    pub name: String,
    /// Values that the last edition lacks.
    pub added: usize,
    /// Values that only the last edition has.
    pub dropped: usize,
    /// Values that both have.
    pub kept: usize,
    /// The same edition is released or on hold already, so nothing was planned or published.
    pub unchanged: bool,
    /// What became of its rows.
    #[serde(flatten)]
    pub counts: FeedCounts,
    /// Why it would need confirmation, if it was published without one because it restricts the last edition.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub doubt: Option<String>,
}

/// What became of the rows of an edition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct FeedCounts {
    /// Values that another hub gets and may block.
    pub blockable: usize,
    /// Values that no other hub gets: they wait for review, are victims', or have a stricter label.
    pub held: usize,
    /// Lines without a value, and values that are not for detection, expired, benign, or under PAP:AMBER or PAP:RED.
    pub ignored: usize,
}

impl std::fmt::Display for FeedCounts {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "{} blockable, {} held, {} ignored", self.blockable, self.held, self.ignored)
    }
}

/// A stored object that gets a new version.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AffectedObject {
    /// Hyphenated UUID.
    pub uuid: String,
    pub version: u64,
    /// How it differs from the stored one.
    pub effect: RepublishEffect,
    /// The ids of the STIX objects in it whose markings change.
    pub objects: Vec<String>,
    /// Countries of the hubs from which its earlier versions are withdrawn.
    pub withdrawn_from: Vec<String>,
    /// Whether that withdrawal waits for `cresset publish confirm`.
    pub needs_confirmation: bool,
    /// Hyphenated UUIDs of the derived objects that are withdrawn because of it: this hub's, and those of others that it holds.
    pub derived: Vec<String>,
    /// Whether every holder of an earlier version gets the new one, or a "superseded" notice.
    #[serde(skip)]
    pub(super) reaches_all_holders: bool,
}

impl AffectedObject {
    /// What happens to it, as a sentence without a full stop.
    pub fn format_summary(&self) -> String {
        let effect = match self.effect {
            RepublishEffect::Restricted => "is published again with less in it or stricter markings",
            RepublishEffect::Released => "is published again with wider markings",
            RepublishEffect::Changed => "is published again with some markings stricter and some wider",
            RepublishEffect::Recalled => "is withdrawn from all hubs, because its next version cannot be released now",
            RepublishEffect::Replaced => "is replaced by this version",
        };

        let mut clauses = vec![format!("Stored object {} {effect}", self.uuid)];
        if !self.withdrawn_from.is_empty() {
            let when = if self.needs_confirmation { " once that is confirmed" } else { "" };
            clauses.push(format!("its earlier versions are withdrawn from {}{when}", self.withdrawn_from.join(", ")));
        }
        if !self.derived.is_empty() {
            clauses.push(format!("derived objects are withdrawn: {}", self.derived.join(", ")));
        }
        clauses.join("; ")
    }
}

crate::states! {
    /// How the new version of a stored object differs.
    RepublishEffect {
        /// Something is restricted, or an indicator loses its values.
        Restricted = "restricted",
        /// Some content may be shared more widely.
        Released = "released",
        /// Some markings are stricter and some are wider.
        Changed = "changed",
        /// It goes to no hub, because it needs a second person or releases are stopped.
        Recalled = "recalled",
        /// It is the published object itself.
        Replaced = "replaced",
    }
}

/// The response to `POST /v1/publish/reassess`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Reassessment {
    /// Whether nothing was published.
    pub dry_run: bool,
    /// The number of objects that were examined.
    pub examined: usize,
    /// The objects whose restrictions are relaxed.
    pub affected: Vec<AffectedObject>,
    /// Why others could not be published again, by hyphenated UUID.
    pub failed: BTreeMap<String, String>,
}

/// Why no other hub gets any part of an object.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct NotReleasedReason {
    /// The reason, as one clause.
    pub reason: String,
    /// The command that would release it, or explain the policy that holds it.
    pub command: Option<String>,
    /// In a dry run: publishing it still has an effect, because this hub keeps it in place of any earlier version.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub kept_here: bool,
}

/// An earlier version that other hubs are left with.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct EarlierVersion {
    pub version: u64,
    pub tlp: String,
    /// Countries of the hubs.
    pub hubs: Vec<String>,
    /// Whether they are told that it is superseded, and so stop serving it.
    pub notified: bool,
}

impl EarlierVersion {
    /// Who has it and whether they are told, as a sentence without a full stop. `later` is the version that supersedes it.
    pub fn format_summary(&self, later: &PublishedObject) -> String {
        let outcome = match (self.notified, later.release.is_some()) {
            (true, true) => "told that it is superseded",
            (true, false) => "told that it is superseded once this version is published",
            (false, _) => {
                "NOT told that it is superseded: this hub updates them once sending to them is possible; \
                 contact them if that cannot wait"
            }
        };
        format!("Version {} ({}) is at {}: {outcome}", self.version, self.tlp, self.hubs.join(", "))
    }
}

/// What one hub gets of an object.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct HubRelease {
    /// Two-letter country code.
    pub country: String,
    /// DNS name.
    pub domain: String,
    pub released: Arc<[UnitLabel]>,
    /// Units held back.
    pub held: Arc<[HeldUnit]>,
    /// How the released units are delivered.
    pub carrier: DeliveryMethod,
}

/// A unit named without its value.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct UnitLabel {
    /// Position in the document, from 0.
    pub position: usize,
    /// For example `attribute ip-dst`.
    pub label: SmolStr,
    /// Effective TLP.
    pub tlp: SmolStr,
}

/// A unit that a hub does not get, and why.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct HeldUnit {
    pub unit: UnitLabel,
    /// Id of the rule that held it.
    pub rule: SmolStr,
    /// The rule's text.
    pub words: SmolStr,
}

/// One released per-recipient view.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct PublishedView {
    /// Countries of the hubs that can open it.
    pub recipients: Vec<String>,
    pub units: usize,
    /// Padded bytes of the envelope.
    pub bytes: u64,
    /// Whether it goes by direct delivery.
    pub direct: bool,
    /// Its position in the log.
    pub leaf: LeafPosition,
}

crate::states! {
    /// The signing state of a leaf.
    LeafState {
        /// Covered by a signed checkpoint.
        Signed = "signed",
        /// Durable, and not signed yet.
        Pending = "pending",
        /// An earlier publish logged it.
        Repeated = "repeated",
    }
}

crate::states! {
    /// How a release reaches a hub.
    DeliveryMethod {
        /// In an envelope that every hub may relay.
        Audience = "audience",
        /// By direct delivery.
        Direct = "direct",
        /// Nothing is released to it.
        Nothing = "nothing",
    }
}

/// The position of a leaf in a log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeafPosition {
    /// Whether it is signed.
    pub state: LeafState,
    /// Origin of the log.
    pub origin: String,
    /// The leaf's index; absent while publishes are queued during the log's start-up check.
    pub index: Option<u64>,
    /// Size of the signed tree that includes it; absent while pending.
    pub size: Option<u64>,
    /// Hexadecimal leaf hash; absent while publishes are queued during the log's start-up check.
    pub leaf_hash: Option<String>,
}

/// A publish on hold.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct HoldResponse {
    /// The id for `undo`.
    pub id: u64,
    /// POSIX seconds at which it was published.
    pub since: u64,
    /// POSIX seconds at which it is due.
    pub due: u64,
    /// Unix user who published it.
    pub by: Option<u32>,
    pub objects: Vec<HeldObject>,
    /// Countries of the hubs that will get something.
    pub recipients: Vec<String>,
    /// Why it will not be released.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub refused: Option<String>,
}

/// An object on hold.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct HeldObject {
    /// Hyphenated UUID.
    pub uuid: String,
    pub version: u64,
    /// Whether this version is released already, and so cannot be cancelled.
    pub out: bool,
}
