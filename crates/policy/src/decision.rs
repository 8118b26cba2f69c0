//! Policy decisions: the outcome, the deciding rules and the obligations.

use std::collections::BTreeSet;
use std::sync::Arc;

use minicbor::{Decode, Encode};
use serde::Serialize;

use crate::bundle::Layer;
use crate::obligation::Obligation;

/// Permit or forbid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode, Serialize)]
#[cbor(index_only)]
#[serde(rename_all = "lowercase")]
pub enum Outcome {
    /// The action is denied.
    #[n(0)]
    Forbid,
    /// The action is allowed, subject to the obligations.
    #[n(1)]
    Permit,
}

/// A rule's metadata, from its annotations.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Rule {
    /// `@id`: the rule's unique name.
    pub id: String,
    /// `@words`: the reason shown to users.
    pub words: String,
    /// `@clause`: article of the consortium agreement.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub clause: Option<String>,
    /// `@review`: content that this rule forbids is held for review instead of being denied outright.
    pub review: bool,
    /// `@rank`: when several rules forbid, the lowest rank is reported first.
    #[serde(skip)]
    pub rank: u32,
    /// The layer that defines the rule.
    pub layer: Layer,
}

/// Id of the rule that withholds part of an object because the recipient may not get its top-level fields (the container).
pub const CONTAINER_HELD: &str = "container-held";

/// Id of the rule that limits a history release to the hubs and units that its grant covers.
pub const OUTSIDE_HISTORY_GRANT: &str = "outside-history-grant";

/// Id of the rule that is reported when no rule permits or forbids.
pub const DEFAULT_DENY: &str = "default-deny";
/// Id of the rule that denies when evaluation fails, so that a skipped `forbid` cannot release anything.
pub const EVALUATION_FAILED: &str = "evaluation-failed";

impl Rule {
    pub(crate) fn built_in_rules() -> [Self; 4] {
        let rule = |id: &str, words: &str, review, rank| Self {
            id: id.to_owned(),
            words: words.to_owned(),
            clause: None,
            review,
            rank,
            layer: Layer::Baseline,
        };
        [
            rule(DEFAULT_DENY, "no rule permits it", false, u32::MAX),
            rule(EVALUATION_FAILED, "a rule could not be evaluated, so nothing is released", true, 0),
            rule(CONTAINER_HELD, "the object itself is held, and nothing can be read without it", false, u32::MAX),
            rule(OUTSIDE_HISTORY_GRANT, "this release is history, and its grant does not cover it", false, u32::MAX),
        ]
    }
}

/// The result of evaluating one decision input.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Decision {
    /// Permit or forbid.
    pub outcome: Outcome,
    /// The deciding rules, ordered by rank. Never empty.
    pub rules: Vec<Arc<Rule>>,
    /// Requirements attached to a permit, such as redactions or a second approval. Empty for a denial.
    pub obligations: BTreeSet<Obligation>,
}

impl Decision {
    /// Whether it is permitted.
    pub fn is_permit(&self) -> bool {
        self.outcome == Outcome::Permit
    }

    /// Whether a reviewer can lift the denial, which requires every forbidding rule to have `@review`.
    pub fn waits_for_review(&self) -> bool {
        self.outcome == Outcome::Forbid && self.rules.iter().all(|rule| rule.review)
    }

    /// The first deciding rule by rank.
    pub fn rule(&self) -> Option<&Arc<Rule>> {
        self.rules.first()
    }

    /// The reason shown to users: the `@words` of the first deciding rule.
    pub fn words(&self) -> &str {
        self.rule().map_or("", |rule| rule.words.as_str())
    }
}
