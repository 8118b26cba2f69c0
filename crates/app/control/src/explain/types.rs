//! Why a hub gets what it gets of an object.

use std::collections::BTreeMap;

use cresset_hub::publish::request::{Lane, PublishQuery};
use cresset_hub::publish::response::UnitLabel;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// `GET /v1/explain?hub=&object=` about something published; `POST` with `publish`'s parameters and a document as body. `/v1/why-not`
/// takes the same.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ExplainQuery {
    /// Country, domain or hexadecimal id.
    pub hub: String,
    /// UUID of an object that this hub published.
    pub object: Option<String>,
    /// As for `publish`.
    pub media_type: Option<String>,
    /// As for `publish`.
    pub group: Option<String>,
    /// As for `publish`.
    pub to: Option<String>,
    /// As for `publish`.
    #[serde(default)]
    pub only: bool,
    /// As for `publish`.
    #[serde(default)]
    pub lane: Lane,
}

impl ExplainQuery {
    /// How the document would be addressed.
    pub fn addressing(&self) -> PublishQuery {
        let media_type = self.media_type.clone();
        let group = self.group.clone();
        let to = self.to.clone();
        PublishQuery { media_type, group, to, only: self.only, lane: self.lane, ..PublishQuery::default() }
    }

    /// Whether it says how.
    pub fn is_addressed(&self) -> bool {
        self.group.is_some() || self.to.is_some() || self.only || self.lane != Lane::Normal
    }
}

/// What one hub gets, and why.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ExplainAnswer {
    /// Two letters.
    pub country: String,
    /// DNS name.
    pub domain: String,
    /// Each object of the document.
    pub objects: Vec<ExplainedObject>,
    /// So much was asked about that ways were not looked for to the end.
    #[serde(default)]
    pub cut_short: bool,
}

/// One object.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ExplainedObject {
    /// Hyphenated UUID.
    pub uuid: String,
    /// Version.
    pub version: u64,
    /// Units in it.
    pub units: usize,
    /// Units that the hub has, or would get.
    pub released: usize,
    /// Whether it is out.
    pub published: bool,
    /// Answers, each for all units that fare alike. `why-not` has those alone that the hub does not get.
    pub answers: Vec<ExplainedUnits>,
}

/// Units that fare alike, and why.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ExplainedUnits {
    /// The units.
    pub units: Vec<UnitLabel>,
    /// Whether the hub gets them.
    pub released: bool,
    /// When a release decided so, POSIX seconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub decided_at: Option<u64>,
    /// The rules that decided, the one that speaks first in front.
    pub reasons: Vec<ExplainedRule>,
    /// What is done to them before they go.
    pub obligations: Vec<String>,
    /// Ways for the hub to get them, of `why-not`: everything in one of them has to be so. Empty if none was found.
    pub ways: Vec<Vec<String>>,
}

/// A rule that decided.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ExplainedRule {
    /// Its id.
    pub id: String,
    /// What it says.
    pub words: String,
    /// Article of the consortium agreement.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub clause: Option<String>,
    /// `baseline`, `consortium` or `national`.
    pub layer: String,
    /// Inputs that decided whether it applies, by the names that policies use; null for an absent one.
    pub inputs: BTreeMap<String, Value>,
}
