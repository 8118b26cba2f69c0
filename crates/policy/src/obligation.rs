//! What must be done to a unit before it is handed out.

use std::collections::BTreeSet;

use cresset_protocol::object::coarser::CoarserForm;
use cresset_protocol::object::cti::{Attribute, PathStep, Unit};
use cresset_protocol::object::marking::IdentifierRole;
use minicbor::{Decode, Encode};
use serde::{Serialize, Serializer};

/// An obligation that the publisher can carry out: it takes attributes away, so that what is left still verifies.
///
/// A bundle that names any other obligation does not load: an obligation that nobody performs would be a leak.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
#[cbor(index_only)]
pub enum Obligation {
    /// Attributes that say whom the object comes from are dropped.
    #[n(0)]
    StripAttribution,
    /// Nothing of the object leaves before a second person has approved the release as it was planned.
    #[n(1)]
    SecondPerson,
    /// Of victims, bystanders and unknowns go only networks, mail domains and hours.
    #[n(2)]
    GeneraliseToNetwork,
    /// Of these go only autonomous systems, mail domains and days.
    #[n(3)]
    GeneraliseToAutonomousSystem,
    /// Of these go only countries and days.
    #[n(4)]
    GeneraliseToCountry,
    /// Attributes that somebody wrote in their own words are dropped.
    #[n(5)]
    DropFreeText,
    /// Attributes that say when something was seen are dropped.
    #[n(6)]
    DropTimes,
    /// Of victims, bystanders and unknowns go only pseudonyms, and hours.
    #[n(7)]
    Pseudonymise,
}

/// Keys of native documents that name the source. In MISP: the creating and owning organisation of events, notes, proposals, clusters
/// and sharing groups, their authors and users, and the keys that sign for them.
const ATTRIBUTION_KEYS: [&str; 18] = [
    "Orgc",
    "Org",
    "Organisation",
    "orgc",
    "org",
    "orgc_id",
    "org_id",
    "orgc_uuid",
    "org_uuid",
    "organisation_uuid",
    "event_org_id",
    "event_creator_email",
    "authors",
    "source",
    "user_id",
    "SharingGroupServer",
    "CryptographicKey",
    "extends_uuid",
];
/// Keys that hold somebody's own words.
const FREE_TEXT_KEYS: [&str; 6] = ["comment", "info", "description", "content", "note", "explanation"];
/// Types of units that are nothing else.
const FREE_TEXT_TYPES: [&str; 4] = ["comment", "text", "other", "email-body"];
/// Keys that hold when something was seen.
const TIME_KEYS: [&str; 3] = ["first_seen", "last_seen", "date_sighting"];
/// All that goes of a generalised unit beside the coarser forms: whatever else it has could name the same person.
const STRUCTURE_KEYS: [&str; 9] = [
    "uuid",
    "type",
    "category",
    "object_relation",
    "timestamp",
    "deleted",
    "distribution",
    "to_ids",
    "disable_correlation",
];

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

    /// The name in `@obligation`.
    pub const fn name(self) -> &'static str {
        match self {
            Self::StripAttribution => "strip-attribution",
            Self::SecondPerson => "second-person",
            Self::GeneraliseToNetwork => "generalise-to-network",
            Self::GeneraliseToAutonomousSystem => "generalise-to-as",
            Self::GeneraliseToCountry => "generalise-to-country",
            Self::DropFreeText => "drop-free-text",
            Self::DropTimes => "drop-times",
            Self::Pseudonymise => "pseudonymise",
        }
    }

    /// What was done, for people.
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

    /// Whether it changes what recipients get. Hubs whose decisions differ in the others only share one view.
    pub const fn changes_content(self) -> bool {
        !matches!(self, Self::SecondPerson)
    }

    /// The forms in which identifiers may still go, for an obligation that generalises.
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

    /// Whether it changes anything about a unit.
    pub fn concerns(self, unit: &Unit) -> bool {
        match self.forms() {
            // Coarser forms stand beside nothing that may leave as it is. Asked for each attribute: no look at all the others.
            Some(_) => unit.marking.identifier_role > Some(IdentifierRole::Attacker),
            None => unit.attributes.iter().any(|attribute| self.drops(unit, attribute)),
        }
    }

    /// Whether these duties generalise an identifier and leave one of its coarser forms, the same for all of them.
    pub fn leave_a_form(duties: &BTreeSet<Self>, coarser: &BTreeSet<CoarserForm>) -> bool {
        let allowed: Vec<&[CoarserForm]> = duties.iter().filter_map(|duty| duty.forms()).collect();
        !allowed.is_empty() && coarser.iter().any(|form| allowed.iter().all(|forms| forms.contains(form)))
    }

    /// Whether this attribute of a unit must be dropped.
    pub fn drops(self, unit: &Unit, attribute: &Attribute) -> bool {
        let has_key = |keys: &[&str]| {
            attribute.path.iter().any(|step| matches!(step, PathStep::Key(key) if keys.contains(&key.as_str())))
        };
        match self {
            Self::SecondPerson => false,
            Self::StripAttribution => is_attribution(attribute),
            Self::DropFreeText => has_key(&FREE_TEXT_KEYS) || FREE_TEXT_TYPES.contains(&unit.type_name.as_str()),
            Self::DropTimes => has_key(&TIME_KEYS),
            Self::GeneraliseToNetwork
            | Self::GeneraliseToAutonomousSystem
            | Self::GeneraliseToCountry
            | Self::Pseudonymise => self.concerns(unit) && !self.may_go(attribute),
        }
    }

    fn may_go(self, attribute: &Attribute) -> bool {
        match (attribute.coarser_of(), attribute.path.last()) {
            (Some((_, form)), _) => self.forms().is_some_and(|forms| forms.contains(&form)),
            (None, Some(PathStep::Key(key))) => STRUCTURE_KEYS.contains(&key.as_str()),
            _ => false,
        }
    }
}

/// Whether a field says whom an object comes from.
pub(crate) fn is_attribution(attribute: &Attribute) -> bool {
    attribute.path.iter().any(|step| matches!(step, PathStep::Key(key) if ATTRIBUTION_KEYS.contains(&key.as_str())))
}

impl Serialize for Obligation {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.name())
    }
}
