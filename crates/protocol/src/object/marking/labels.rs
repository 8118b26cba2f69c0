//! The labels that a marking holds, each ascending by strictness.

use minicbor::{Decode, Encode};

/// Traffic Light Protocol 2.0 (FIRST, August 2022), ascending by strictness.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
#[cbor(index_only)]
pub enum Tlp {
    /// No limit on disclosure.
    #[n(0)]
    Clear,
    /// The community.
    #[n(1)]
    Green,
    /// The organisation and its clients, on a need-to-know basis.
    #[n(2)]
    Amber,
    /// The organisation only.
    #[n(3)]
    AmberStrict,
    /// Named recipients only.
    #[n(4)]
    Red,
}

impl Tlp {
    /// Every label, ascending by strictness.
    pub const ALL: [Self; 5] = [Self::Clear, Self::Green, Self::Amber, Self::AmberStrict, Self::Red];

    /// Parses a label that a user gives in an option, a query or a form, such as `amber` or `TLP:AMBER+STRICT`.
    ///
    /// Case and spaces are ignored, and TLP 1.0's `white` is CLEAR. This is too lenient for labels in documents and
    /// policies, where an unknown spelling must not permit sharing.
    pub fn from_user_input(text: &str) -> Option<Self> {
        let name = text.trim().to_uppercase().replace(' ', "");
        match name.trim_start_matches("TLP:") {
            "CLEAR" | "WHITE" => Some(Self::Clear),
            "GREEN" => Some(Self::Green),
            "AMBER" => Some(Self::Amber),
            // In a query string, an unescaped `+` arrives as a space.
            "AMBER+STRICT" | "AMBER-STRICT" | "AMBERSTRICT" => Some(Self::AmberStrict),
            "RED" => Some(Self::Red),
            _ => None,
        }
    }

    /// The label as FIRST writes it.
    pub const fn label(self) -> &'static str {
        match self {
            Self::Clear => "TLP:CLEAR",
            Self::Green => "TLP:GREEN",
            Self::Amber => "TLP:AMBER",
            Self::AmberStrict => "TLP:AMBER+STRICT",
            Self::Red => "TLP:RED",
        }
    }
}

impl std::fmt::Display for Tlp {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.label())
    }
}

/// Permissible Actions Protocol, ascending by strictness.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
#[cbor(index_only)]
pub enum Pap {
    /// No limit on use.
    #[n(0)]
    Clear,
    /// Active actions allowed (ping, block).
    #[n(1)]
    Green,
    /// Passive cross-checks.
    #[n(2)]
    Amber,
    /// Undetectable, passive actions only.
    #[n(3)]
    Red,
}

impl Pap {
    /// Every label, ascending by strictness.
    pub const ALL: [Self; 4] = [Self::Clear, Self::Green, Self::Amber, Self::Red];

    /// The label as the PAP taxonomy writes it.
    pub const fn label(self) -> &'static str {
        match self {
            Self::Clear => "PAP:CLEAR",
            Self::Green => "PAP:GREEN",
            Self::Amber => "PAP:AMBER",
            Self::Red => "PAP:RED",
        }
    }
}

impl std::fmt::Display for Pap {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.label())
    }
}

/// Whom an identifier belongs to; decides about personal data. Ascending by how much it needs protecting.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
#[cbor(index_only)]
pub enum IdentifierRole {
    /// Attacker infrastructure or nothing personal.
    #[default]
    #[n(0)]
    Attacker,
    /// Unspecified, and possibly personal data.
    #[n(1)]
    Unknown,
    /// An uninvolved or incidental third party.
    #[n(2)]
    Bystander,
    #[n(3)]
    Victim,
}

impl IdentifierRole {
    /// The tags with which analysts declare an identifier's role.
    const TAGS: [(&str, Self); 3] = [
        ("cresset:identifier=\"attacker\"", Self::Attacker),
        ("cresset:identifier=\"bystander\"", Self::Bystander),
        ("cresset:identifier=\"victim\"", Self::Victim),
    ];

    /// The tag that declares this role. `Unknown` has none.
    pub fn tag(self) -> Option<&'static str> {
        Self::TAGS.into_iter().find(|(_, role)| *role == self).map(|(tag, _)| tag)
    }

    /// Parses a role tag.
    pub fn of_tag(tag: &str) -> Option<Self> {
        Self::TAGS.into_iter().find(|(known, _)| *known == tag).map(|(_, role)| role)
    }
}

/// Why a unit is held for manual review, in ascending severity.
///
/// A merge keeps the more severe reason. The other appears when the corrected object is published again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
#[cbor(index_only)]
pub enum HeldReason {
    /// An identifier whose role nobody stated.
    #[n(3)]
    UnknownRole,
    /// A `tlp:*` label that is not in TLP 2.0.
    #[n(0)]
    UnknownLabel,
    /// A label with look-alike letters, odd case or spacing.
    #[n(1)]
    LookAlikeLabel,
    /// A classification mark.
    #[n(2)]
    Classified,
}

#[cfg(test)]
mod tests {
    use super::Tlp;

    #[test]
    fn user_input_names_exactly_one_label_in_any_usual_spelling() {
        for tlp in Tlp::ALL {
            assert_eq!(Tlp::from_user_input(tlp.label()), Some(tlp));
        }
        assert_eq!(Tlp::from_user_input("tlp:white"), Some(Tlp::Clear));
        for text in ["amber+strict", "amber-strict", "Amber Strict", " TLP: amber + strict "] {
            assert_eq!(Tlp::from_user_input(text), Some(Tlp::AmberStrict), "{text}");
        }
        for text in ["", "tlp:", "amber+", "amber strct", "green red", "pap:green"] {
            assert_eq!(Tlp::from_user_input(text), None, "{text}");
        }
    }
}
