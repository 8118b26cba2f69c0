//! What must be done to a unit before it is handed out.

use std::collections::BTreeSet;

use cresset_protocol::object::coarser::CoarserForm;
use cresset_protocol::object::cti::{Attribute, Unit};
use cresset_protocol::object::marking::IdentifierRole;
use cresset_protocol::object::schema::{FieldRoles, Schema};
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
    pub fn concerns_in(self, schema: &dyn Schema, unit: &Unit) -> bool {
        self.generalises(unit) || unit.attributes.iter().any(|field| self.drops_in(schema, unit, field))
    }

    /// Coarser forms stand beside nothing that may leave as it is, so the marking alone decides.
    fn generalises(self, unit: &Unit) -> bool {
        self.forms().is_some() && unit.marking.identifier_role > Some(IdentifierRole::Attacker)
    }

    /// Whether these duties generalise an identifier and leave one of its coarser forms, the same for all of them.
    pub fn leave_a_form(duties: &BTreeSet<Self>, coarser: &BTreeSet<CoarserForm>) -> bool {
        let allowed: Vec<&[CoarserForm]> = duties.iter().filter_map(|duty| duty.forms()).collect();
        !allowed.is_empty() && coarser.iter().any(|form| allowed.iter().all(|forms| forms.contains(form)))
    }

    /// Whether this field of a unit must be dropped. A field without a role always is: it might hold anything.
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

impl Serialize for Obligation {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.name())
    }
}
