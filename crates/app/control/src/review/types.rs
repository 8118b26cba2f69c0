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
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, clap::Subcommand)]
#[serde(tag = "order", rename_all = "kebab-case", deny_unknown_fields)]
pub enum ReviewOrder {
    /// Accept another hub's object unchanged.
    Release {
        /// Its number in `cresset review list`.
        id: u64,
        /// Reason; recorded with your user id.
        #[arg(long, value_name = "TEXT")]
        reason: String,
    },
    /// Erase another hub's object, or leave your own held content unsent.
    Drop {
        /// Its number in `cresset review list`.
        id: u64,
        /// Reason; recorded with your user id.
        #[arg(long, value_name = "TEXT")]
        reason: String,
    },
}

/// `POST /v1/review/answer`: what a person knows about an own object. It becomes a tag in the next version, which is published to
/// whom the object was published before.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, clap::Args)]
#[serde(deny_unknown_fields)]
pub struct AnswerRequest {
    /// Its number in `cresset review list`.
    pub id: u64,
    /// TLP for content with a missing or unreadable label, or an unclear sign of restriction: clear, green, amber, amber+strict, red.
    #[arg(long, value_name = "TLP")]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub label: Option<String>,
    /// Replace the MISP distribution that holds back your own event: connected, all.
    #[arg(long, value_name = "LEVEL")]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub distribution: Option<String>,
    /// Whom the identifiers belong to: attacker, victim, bystander.
    #[arg(long, conflicts_with = "label")]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub role: Option<String>,
    /// The words that were taken for a restriction are none: the content keeps its label.
    #[arg(long, conflicts_with_all = ["label", "role"])]
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub false_alarm: bool,
    /// Numbers of the units that --role applies to [default: all that need a role].
    #[arg(long, value_name = "N,..", value_delimiter = ',', requires = "role")]
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub units: Vec<u32>,
    /// Reason; recorded with your user id.
    #[arg(long, value_name = "TEXT")]
    pub reason: String,
    /// Give the corrected document back instead of publishing it.
    #[arg(skip)]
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
