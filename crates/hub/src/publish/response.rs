//! The result of a publish, as it is serialised for clients.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

use crate::review::quality::report::Quality;

/// Answer of a publish call, and of a dry run.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct PublishAnswer {
    /// Per object of the document.
    pub objects: Vec<PublishedObject>,
    /// The plan, where a dry run was asked for it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub plan: Option<PlanOut>,
    /// Present if nothing has gone out yet: it waits for its time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hold: Option<HoldAnswer>,
}

/// A plan as a file.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct PlanOut {
    /// Hexadecimal digest.
    pub digest: String,
    /// Its octets in base64.
    pub file: String,
}

/// A rule by id and words.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct RuleWords {
    /// Its id.
    pub rule: String,
    /// Its words.
    pub words: String,
}

/// Units that nobody gets only because a rule waits for an answer.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct UnclearUnits {
    /// Id of the rule.
    pub rule: String,
    /// Its words.
    pub words: String,
    /// Positions of the units.
    pub units: Vec<u32>,
}

/// What became of one object.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct PublishedObject {
    /// Hyphenated UUID.
    pub uuid: String,
    /// Version.
    pub version: u64,
    /// Units in the object.
    pub units: usize,
    /// What each other hub gets.
    pub hubs: Vec<HubRelease>,
    /// One leaf per view that was released; empty for a dry run.
    pub views: Vec<PublishedView>,
    /// Leaf of the decision record; `None` for a dry run.
    pub release: Option<LeafPosition>,
    /// Why nothing of it was released although the plan allows it; the document's other objects are not affected.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub refused: Option<String>,
    /// What nobody gets before a person has answered: `cresset review list`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unclear: Vec<UnclearUnits>,
    /// Rules that want a second person for this.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub second_person: Vec<RuleWords>,
    /// What its readers would miss in it, and which of its values are likely false positives.
    #[serde(default, skip_serializing_if = "Quality::is_empty")]
    pub quality: Quality,
    /// Warnings of parser and policy, for people.
    pub warnings: Vec<String>,
    /// What the operator's `label` and `distribution` changed, as the auditor reads it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub overridden: Option<String>,
    /// Why no other hub gets anything of it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub not_released: Option<NotReleased>,
    /// Hubs that hold an earlier version and get nothing of this one.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub earlier: Vec<EarlierVersion>,
}

/// What keeps a whole object at home.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct NotReleased {
    /// One clause.
    pub reason: String,
    /// The command that would release it, or explain the policy that holds it.
    pub command: Option<String>,
}

/// An earlier version that other hubs are left with.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct EarlierVersion {
    /// Its version.
    pub version: u64,
    /// Its TLP.
    pub tlp: String,
    /// Countries of the hubs.
    pub hubs: Vec<String>,
    /// Whether they are told that it is superseded, and so stop serving it.
    pub notified: bool,
}

/// What one hub gets of an object.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct HubRelease {
    /// Two letters.
    pub country: String,
    /// DNS name.
    pub domain: String,
    /// Units released, by their label.
    pub released: Arc<[UnitLabel]>,
    /// Units held back.
    pub held: Arc<[HeldUnit]>,
    /// `audience`, `direct` or `nothing`.
    pub carrier: String,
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
    /// The unit.
    pub unit: UnitLabel,
    /// Id of the rule that held it.
    pub rule: SmolStr,
    /// The rule in words.
    pub words: SmolStr,
}

/// One released view.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct PublishedView {
    /// Countries of the hubs that can open it.
    pub recipients: Vec<String>,
    /// Units in it.
    pub units: usize,
    /// Padded bytes of the envelope.
    pub bytes: u64,
    /// Whether it goes by direct delivery.
    pub direct: bool,
    /// Where it stands.
    pub leaf: LeafPosition,
}

/// Where a leaf stands.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeafPosition {
    /// `signed` or `pending`.
    pub state: String,
    /// Origin of the log.
    pub origin: String,
    /// Index; absent while the start-up gate holds publishes.
    pub index: Option<u64>,
    /// Size of the signed tree that includes it; absent while pending.
    pub size: Option<u64>,
    /// Hexadecimal leaf hash; absent while the gate holds publishes.
    pub leaf_hash: Option<String>,
}

/// A publish that goes out later.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct HoldAnswer {
    /// By which `undo` names it.
    pub id: u64,
    /// POSIX seconds at which it was published.
    pub since: u64,
    /// POSIX seconds at which it goes out.
    pub due: u64,
    /// Unix user who published it.
    pub by: Option<u32>,
    /// Its objects.
    pub objects: Vec<HeldObject>,
    /// Countries of the hubs that will get something.
    pub recipients: Vec<String>,
    /// Why it does not go out by itself any more.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub refused: Option<String>,
}

/// An object that waits.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct HeldObject {
    /// Hyphenated UUID.
    pub uuid: String,
    /// Version.
    pub version: u64,
    /// Whether this version is out already: then nothing takes it back here.
    pub out: bool,
}
