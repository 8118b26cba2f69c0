//! What the fields and units of a format mean (`protocol-spec/06-policy.md`, section 11).
//!
//! Policy, detectors, search and quality checks ask a [`Schema`] instead of knowing a format's keys. An obligation drops every field
//! to which the schema gives no role, so a field that a format's author forgot is withheld rather than leaked.

mod misp;

use std::ops::BitOr;

use crate::object::unit::{Attribute, PathStep, Unit, UnitKind};

pub use misp::MispSchema;

/// The meaning of the fields and units of one format. All methods are pure, and must cope with units from which fields were removed.
pub trait Schema: Send + Sync {
    /// The roles of a field. A generalised value, such as the /24 of an address, has the roles of the original field.
    fn roles(&self, unit: &Unit, field: &Attribute) -> FieldRoles;

    /// The type of the unit's value, if it has one.
    fn value_type(&self, unit: &Unit) -> Option<ValueType>;

    /// How a unit relates to the values in it.
    fn unit_role(&self, unit: &Unit) -> UnitRole {
        if unit.kind == UnitKind::Attribute { UnitRole::Indicator } else { UnitRole::Content }
    }

    /// The first field of a unit with the role [`FieldRoles::VALUE`].
    fn value<'u>(&self, unit: &'u Unit) -> Option<&'u Attribute> {
        unit.attributes.iter().find(|field| self.roles(unit, field).has(FieldRoles::VALUE))
    }

    /// Whether the unit is a tombstone for a deleted element.
    fn is_deleted(&self, _unit: &Unit) -> bool {
        false
    }

    /// Whether a unit is an indicator that detection systems are meant to act on.
    fn is_for_detection(&self, unit: &Unit) -> bool {
        self.unit_role(unit) == UnitRole::Indicator && !self.is_deleted(unit)
    }

    /// The path steps with author-chosen keys. Like values, they can leak restricted content.
    fn free_keys<'f>(&self, _field: &'f Attribute) -> &'f [PathStep] {
        &[]
    }

    /// Whether the field differs each time the same content is shared, and so must be ignored when comparing content.
    fn is_random(&self, _field: &Attribute) -> bool {
        false
    }

    /// The format's name for the field with a role, for messages.
    fn field_name(&self, _role: FieldRoles) -> Option<&'static str> {
        None
    }
}

/// The schema for unknown formats. No field is known to be safe, so any redaction that a policy requires removes them all.
#[derive(Clone, Copy, Debug, Default)]
pub struct NoRoles;

impl Schema for NoRoles {
    fn roles(&self, _: &Unit, _: &Attribute) -> FieldRoles {
        FieldRoles::NONE
    }

    fn value_type(&self, _: &Unit) -> Option<ValueType> {
        None
    }
}

/// A set of roles. Combine them with `|`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct FieldRoles(u32);

impl FieldRoles {
    /// An unknown field. It could contain anything, so it is removed whenever a policy requires any redaction.
    pub const NONE: Self = Self(0);
    /// A known field that needs no special treatment.
    pub const PLAIN: Self = Self(1);
    /// An indicator's value. It is indexed, and generalised unless it belongs to an attacker.
    pub const VALUE: Self = Self(1 << 1);
    /// The object's title. A title that needs a stricter marking is moved from the container to a unit of kind `Other`.
    pub const TITLE: Self = Self(1 << 2);
    /// The text of a tag, in a unit of kind `Tag`.
    pub const LABEL: Self = Self(1 << 3);
    /// Identifies the object's source. Removed by `strip-attribution`.
    pub const ATTRIBUTION: Self = Self(1 << 4);
    /// Free text. Removed by `drop-free-text`.
    pub const FREE_TEXT: Self = Self(1 << 5);
    /// The time of an observation. Removed by the `drop-times` redaction obligation.
    pub const TIME: Self = Self(1 << 6);
    /// Metadata such as a type or category. It is kept when a victim's details are removed from the unit.
    pub const STRUCTURE: Self = Self(1 << 7);

    /// With `LABEL`: a tag on the object as a whole.
    pub const OBJECT_LABEL: Self = Self(1 << 8);
    /// With `ATTRIBUTION`: the name of the organisation that created the object.
    pub const CREATOR_NAME: Self = Self(1 << 9);
    /// With `ATTRIBUTION`: the id of the organisation that created the object, as in `CtiObject::source`.
    pub const CREATOR_ID: Self = Self(1 << 10);
    /// With `TIME`: when the indicator was first observed.
    pub const FIRST_SEEN: Self = Self(1 << 11);
    /// With `TIME`: when the indicator was last observed.
    pub const LAST_SEEN: Self = Self(1 << 12);
    /// The day that the object is about.
    pub const DATE: Self = Self(1 << 13);
    /// When its element was last changed.
    pub const MODIFIED: Self = Self(1 << 14);
    /// When the object was published at its source.
    pub const PUBLISHED: Self = Self(1 << 15);
    /// The object's number of indicators. Omitted from a filtered copy, where it would reveal that some were withheld.
    pub const COUNT: Self = Self(1 << 16);

    /// Text that may mention indicators. If the text is restricted, so are those indicators elsewhere in the object.
    pub const PROSE: Self = Self(1 << 17);
    /// With `PROSE`: the body of a report or note. If it is restricted, so are verbatim copies.
    pub const BODY: Self = Self(1 << 18);
    /// A name, such as a threat actor's. If its unit is restricted, so is any other text that repeats the name.
    pub const NAME: Self = Self(1 << 19);
    /// An optional comment. If it needs a stricter marking, it becomes a separate unit.
    pub const COMMENT: Self = Self(1 << 20);
    /// Generated or picked from a list, so matches with short restricted values are coincidental.
    pub const VOCABULARY: Self = Self(1 << 21);
    /// With `VOCABULARY`: the UUID of an element, which does not leak its content.
    pub const REFERENCE: Self = Self(1 << 22);
    /// A file in Base64.
    pub const ATTACHMENT: Self = Self(1 << 23);
    /// Public knowledge or the publisher's own details: not searched for personal data.
    pub const PUBLIC: Self = Self(1 << 24);
    /// Shown to a reviewer, like values, titles, labels and prose.
    pub const DESCRIPTION: Self = Self(1 << 25);

    /// Whether it has any of these roles.
    pub const fn has(self, roles: Self) -> bool {
        self.0 & roles.0 != 0
    }

    /// Whether it has no role.
    pub const fn is_empty(self) -> bool {
        self.0 == 0
    }

    /// These roles if the condition holds, else none.
    #[must_use]
    pub const fn when(self, condition: bool) -> Self {
        if condition { self } else { Self::NONE }
    }
}

impl BitOr for FieldRoles {
    type Output = Self;

    fn bitor(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }
}

/// How a unit relates to the values in it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UnitRole {
    /// An indicator such as an IP address. Its marking applies wherever that value appears in the object.
    Indicator,
    /// An indicator proposed by a third party. It is never pseudonymised, or the proposer could test guesses about victims.
    Proposal,
    /// A copy of an indicator that is listed elsewhere.
    Quotation,
    /// A report, note or grouping. Values mentioned in its text inherit its restrictions.
    Content,
    /// Derived from other units or public knowledge, so its marking does not restrict any value.
    Derived,
}

/// The type of the value that a unit is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ValueType {
    /// The kind of the value, or of the first part of a pair.
    pub kind: ValueKind,
    /// The kind of the second part, for a pair joined by `|`.
    pub second: Option<ValueKind>,
    /// The name of an organisation or person, which identifies it even when short or without its legal form.
    pub is_name: bool,
    /// The value is declared to be a version number, which can look like an IP address.
    pub is_version: bool,
}

impl ValueType {
    /// A single value.
    pub const fn of(kind: ValueKind) -> Self {
        Self { kind, second: None, is_name: false, is_version: false }
    }

    /// Two values joined by `|`.
    pub const fn pair(first: ValueKind, second: ValueKind) -> Self {
        Self { second: Some(second), ..Self::of(first) }
    }

    /// The kind of a value that is not a pair.
    pub const fn single(self) -> Option<ValueKind> {
        if self.second.is_none() { Some(self.kind) } else { None }
    }
}

/// Kinds of value, as far as search or the detectors treat them differently.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ValueKind {
    /// An IP address or network.
    IpAddress,
    /// The name of a machine.
    HostName,
    /// A link to a report. The hosting site is not an indicator.
    Link,
    /// An e-mail address.
    Mailbox,
    /// The e-mail address of a target, whose domain gives the target away.
    TargetMailbox,
    /// The country code of a target.
    TargetCountry,
    /// A telephone number.
    Telephone,
    /// A bank account, payment card or wallet.
    Payment,
    /// A user account.
    Account,
    PersonName,
    /// The number of a passport or similar document.
    IdentityDocument,
    /// A file name, which can look like a domain.
    FileName,
    /// The number of an autonomous system.
    AutonomousSystem,
    /// A property that many people share, such as a nationality.
    Demographic,
    /// Identifies nothing: a port, a counter, a flag.
    Generic,
    /// Free text.
    Text,
    /// Text picked from a list.
    Term,
    /// Recognised by how it is written: domains, URLs, hashes and all others.
    Other,
}
