//! The review queue.

use cresset_hub::publish::response::{PublishAnswer, UnitLabel};
use cresset_hub::review::HeldSource;
use serde::{Deserialize, Serialize};

/// `GET /v1/review`: everything that waits for a person.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ReviewAnswer {
    /// Oldest first.
    pub cases: Vec<CaseSummary>,
}

/// One thing that waits.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct CaseSummary {
    /// By which the other calls name it.
    pub id: u64,
    /// `received` from another hub, or an `own` object.
    pub kind: String,
    /// Hyphenated UUID.
    pub uuid: String,
    /// Version.
    pub version: u64,
    /// Title of the object.
    pub title: String,
    /// Country of the hub that it came from, or the organisation that made it.
    pub source: String,
    /// Code of the reason (`docs/reference/not-taken.md`), or the rules that ask.
    pub reason: String,
    /// The same in words.
    pub words: String,
    /// Units that wait.
    pub units: u64,
    /// POSIX seconds since when it waits.
    pub since: u64,
    /// POSIX seconds until which somebody should have looked.
    pub due: u64,
    /// Whether that is over.
    pub overdue: bool,
}

/// `GET /v1/review/{id}`: one case with all that a person needs to decide.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct CaseAnswer {
    /// Summary.
    pub summary: CaseSummary,
    /// The units that wait.
    pub units: Vec<CaseUnit>,
    /// The native document.
    pub native: serde_json::Value,
    /// What can be done.
    pub advice: Vec<String>,
}

/// A unit that waits.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct CaseUnit {
    /// The unit.
    pub unit: UnitLabel,
    /// Its value, where it has one.
    pub value: String,
    /// The rule that asks.
    pub rule: String,
}

/// `POST /v1/review`: what a person decided.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "order", rename_all = "kebab-case", deny_unknown_fields)]
pub enum ReviewOrder {
    /// Take another hub's object as it is.
    Release {
        /// Which.
        id: u64,
        /// Why; recorded.
        reason: String,
    },
    /// Destroy another hub's object, or leave an own one as it is.
    Drop {
        /// Which.
        id: u64,
        /// Why; recorded.
        reason: String,
    },
}

/// `POST /v1/review/answer`: what a person knows about an own object. It becomes a tag in the next version, which is published to
/// whom the object was published before.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AnswerRequest {
    /// Which.
    pub id: u64,
    /// Why; recorded.
    pub reason: String,
    /// How it is marked: `clear`, `green`, `amber`, `amber+strict`, `red`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub label: Option<String>,
    /// MISP distribution in place of the one that holds the operator's own file: `connected` or `all`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub distribution: Option<String>,
    /// Whose identifiers the units hold: `attacker`, `victim`, `bystander`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub role: Option<String>,
    /// The signs of restriction that hold it restrict nothing.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub false_alarm: bool,
    /// Positions of the units that the role is about; all that ask, if empty.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub units: Vec<u32>,
    /// Give the corrected document back instead of publishing it.
    #[serde(default)]
    pub document: bool,
}

/// What became of the answer.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct AnsweredCase {
    /// What to change at the source, so that its next version has it too. Empty if the hub remembers the answer.
    pub at_the_source: String,
    /// The corrected document, where it was asked for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub document: Option<String>,
    /// The next version as it was published.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub published: Option<PublishAnswer>,
}

/// `GET /v1/held`: own objects of which something is held only because it is unlabelled or unclear.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct HeldAnswer {
    /// By organisation, the one with most units first.
    pub sources: Vec<HeldSource>,
}
