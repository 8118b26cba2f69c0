//! Policy decisions: the outcome, the deciding rules and the obligations.
//!
//! An obligation is a redaction or an approval that policy requires before content is released.

use std::collections::BTreeSet;
use std::sync::Arc;

use cresset_protocol::object::coarser::CoarserForm;
use cresset_protocol::object::cti::{Attribute, Unit};
use cresset_protocol::object::marking::IdentifierRole;
use cresset_protocol::object::schema::{FieldRoles, Schema};
use minicbor::{Decode, Encode};
use serde::Serialize;

use crate::bundle::Layer;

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

cresset_protocol::states! {
    /// A condition attached to a permit. Obligations change content only by removing attributes, so the rest still verifies.
    ///
    /// A bundle that names an unknown obligation is rejected, because ignoring the obligation would leak data.
    /// Policies refer to one by its name, in `@obligation`.
    #[derive(PartialOrd, Ord, Hash, Encode, Decode)]
    #[cbor(index_only)]
    Obligation {
        /// Attributes that say whom the object comes from are dropped.
        #[n(0)]
        StripAttribution = "strip-attribution",
        /// A second person must approve the plan before anything is released.
        #[n(1)]
        SecondPerson = "second-person",
        /// Non-attacker identifiers are reduced to networks and mail domains, and their times to the hour.
        #[n(2)]
        GeneraliseToNetwork = "generalise-to-network",
        /// Non-attacker identifiers are reduced to autonomous systems and mail domains, and their times to the day.
        #[n(3)]
        GeneraliseToAutonomousSystem = "generalise-to-as",
        /// Non-attacker identifiers are reduced to countries, and their times to the day.
        #[n(4)]
        GeneraliseToCountry = "generalise-to-country",
        /// Free-text attributes are dropped.
        #[n(5)]
        DropFreeText = "drop-free-text",
        /// Attributes that say when something was seen are dropped.
        #[n(6)]
        DropTimes = "drop-times",
        /// Non-attacker identifiers are replaced by pseudonyms, and their times reduced to the hour.
        #[n(7)]
        Pseudonymise = "pseudonymise",
    }
}

impl Obligation {
    /// Every obligation.
    pub const ALL: [Self; 8] = [
        Self::StripAttribution,
        Self::SecondPerson,
        Self::GeneraliseToNetwork,
        Self::GeneraliseToAutonomousSystem,
        Self::GeneraliseToCountry,
        Self::DropFreeText,
        Self::DropTimes,
        Self::Pseudonymise,
    ];

    /// A past-tense description for display.
    pub const fn done(self) -> &'static str {
        match self {
            Self::StripAttribution => "attribution removed",
            Self::SecondPerson => "approved by a second person",
            Self::GeneraliseToNetwork => "generalised to the network",
            Self::GeneraliseToAutonomousSystem => "generalised to the autonomous system",
            Self::GeneraliseToCountry => "generalised to the country",
            Self::DropFreeText => "free text removed",
            Self::DropTimes => "times removed",
            Self::Pseudonymise => "pseudonymised",
        }
    }

    /// Looks a name up.
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|obligation| obligation.name() == name)
    }

    /// Whether the obligation redacts the released content, as opposed to requiring an approval.
    pub const fn changes_content(self) -> bool {
        !matches!(self, Self::SecondPerson)
    }

    /// The less precise values (network, country...) that may replace an identifier. `None` if this obligation does not generalise.
    pub const fn forms(self) -> Option<&'static [CoarserForm]> {
        use CoarserForm::{AutonomousSystem, Country, Day, Hour, MailDomain, Network, Pseudonym};
        match self {
            Self::GeneraliseToNetwork => Some(&[Network, AutonomousSystem, Country, MailDomain, Hour, Day]),
            Self::GeneraliseToAutonomousSystem => Some(&[AutonomousSystem, Country, MailDomain, Day]),
            Self::GeneraliseToCountry => Some(&[Country, Day]),
            Self::Pseudonymise => Some(&[Pseudonym, Hour, Day]),
            Self::StripAttribution | Self::SecondPerson | Self::DropFreeText | Self::DropTimes => None,
        }
    }

    /// Whether this obligation blurs the unit's value. Attackers' identifiers always stay exact.
    fn generalises(self, unit: &Unit) -> bool {
        self.forms().is_some() && unit.marking.identifier_role > Some(IdentifierRole::Attacker)
    }

    /// Whether `duties` require generalising, and one of the available forms (network, country...) satisfies all of them.
    pub fn leave_a_form(duties: &BTreeSet<Self>, coarser: &BTreeSet<CoarserForm>) -> bool {
        let allowed: Vec<&[CoarserForm]> = duties.iter().filter_map(|duty| duty.forms()).collect();
        !allowed.is_empty() && coarser.iter().any(|form| allowed.iter().all(|forms| forms.contains(form)))
    }

    /// Whether this obligation removes the field. Any redaction also removes unknown fields, which could hold anything.
    pub fn drops_in(self, schema: &dyn Schema, unit: &Unit, field: &Attribute) -> bool {
        let roles = schema.roles(unit, field);
        match self {
            Self::SecondPerson => false,
            _ if roles.is_empty() => true,
            Self::StripAttribution => {
                roles.has(FieldRoles::ATTRIBUTION | FieldRoles::CREATOR_NAME | FieldRoles::CREATOR_ID)
            }
            Self::DropFreeText => roles.has(FieldRoles::FREE_TEXT),
            Self::DropTimes => roles.has(FieldRoles::TIME | FieldRoles::FIRST_SEEN | FieldRoles::LAST_SEEN),
            Self::GeneraliseToNetwork
            | Self::GeneraliseToAutonomousSystem
            | Self::GeneraliseToCountry
            | Self::Pseudonymise => self.generalises(unit) && !self.survives_generalising(field, roles),
        }
    }

    fn survives_generalising(self, field: &Attribute, roles: FieldRoles) -> bool {
        match field.coarser_of() {
            Some((_, form)) => self.forms().is_some_and(|forms| forms.contains(&form)),
            None => roles.has(FieldRoles::STRUCTURE),
        }
    }
}
