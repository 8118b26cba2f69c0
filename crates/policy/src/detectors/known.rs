//! Identifiers whose role the document itself states, so that text which mentions them can be judged by it.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use aho_corasick::{AhoCorasick, BuildError};
use cresset_protocol::object::marking::IdentifierRole;
use cresset_protocol::object::units::Units;

use super::field::{identifier, text};
use super::names::spellings;

/// Identifiers of victims, bystanders and unknowns to look for, and those of attackers, which may stand anywhere.
pub(super) struct Known {
    roles: BTreeMap<String, IdentifierRole>,
    /// For each role that needs protecting, most first, what finds its identifiers. One search for each: the first hit is the
    /// answer, and a text full of hits costs no more than any other.
    protected: Vec<(IdentifierRole, AhoCorasick)>,
}

impl Known {
    /// Reads the identifiers of all units.
    ///
    /// # Errors
    /// More of them than one search can hold.
    pub(super) fn of(units: &Units) -> Result<Self, BuildError> {
        let mut roles: BTreeMap<String, IdentifierRole> = BTreeMap::new();
        for unit in units.iter() {
            let role = unit.marking.identifier_role.unwrap_or_default();
            let Some(value) = identifier(&unit).and_then(text) else { continue };
            let parts = value.split('|').filter(|part| is_telling(part));
            for part in parts.filter(|_| role == IdentifierRole::Attacker || names_one(&unit.type_name)) {
                for spelling in spellings(&part.to_lowercase()) {
                    let known = roles.entry(spelling).or_insert(role);
                    *known = stated(role, *known);
                }
            }
        }
        let mut by_role: BTreeMap<IdentifierRole, Vec<String>> = BTreeMap::new();
        for (text, role) in roles.iter().filter(|(_, role)| **role > IdentifierRole::Attacker) {
            by_role.entry(*role).or_default().push(in_words(text));
        }
        let search =
            |(role, texts): (IdentifierRole, Vec<String>)| AhoCorasick::new(texts).map(|search| (role, search));
        let protected = by_role.into_iter().rev().map(search).collect::<Result<_, BuildError>>()?;
        Ok(Self { roles, protected })
    }

    /// The role of an identifier, or of the domain that a mailbox is in. That a domain is the attacker's says nothing about
    /// those who have a mailbox there: it may be a victim's that he took over.
    pub(super) fn role_of(&self, identifier: &str) -> Option<IdentifierRole> {
        let identifier = identifier.to_lowercase();
        let of_domain = || {
            let (_, domain) = identifier.rsplit_once('@')?;
            self.roles.get(domain).filter(|role| **role > IdentifierRole::Attacker)
        };
        self.roles.get(&identifier).or_else(of_domain).copied()
    }

    /// Whose identifiers a text mentions: the role that needs most protection.
    pub(super) fn mentioned_in(&self, text: &str) -> Option<IdentifierRole> {
        if self.protected.is_empty() {
            return None;
        }
        let text = in_words(&text.to_lowercase());
        self.protected.iter().find(|(_, search)| search.is_match(&text)).map(|(role, _)| *role)
    }
}

/// A text with a sign at both ends of each word, so that what is found is no part of a longer one.
fn in_words(text: &str) -> String {
    const END: char = '\0';
    let mut marked = String::with_capacity(text.len() * 2 + 2);
    let mut in_word = false;
    for c in text.chars() {
        if c.is_alphanumeric() != in_word {
            marked.push(END);
            in_word = !in_word;
        }
        marked.push(c);
    }
    if in_word {
        marked.push(END);
    }
    marked
}

/// Shorter texts stand everywhere without meaning anybody, ports among them; longer ones are no identifiers.
const IDENTIFIER_BYTES: RangeInclusive<usize> = 4..=253;
const NUMBER_DIGITS_MIN: usize = 7;

fn is_telling(text: &str) -> bool {
    let is_number = text.bytes().all(|c| c.is_ascii_digit());
    IDENTIFIER_BYTES.contains(&text.len()) && (!is_number || text.len() >= NUMBER_DIGITS_MIN)
}

/// Of two roles of one identifier the one that needs more protection; that somebody stated none is no contradiction.
fn stated(a: IdentifierRole, b: IdentifierRole) -> IdentifierRole {
    match (a, b) {
        (IdentifierRole::Unknown, other) | (other, IdentifierRole::Unknown) => other,
        _ => a.max(b),
    }
}

/// Types whose values many share: a title may name the country of a victim.
fn names_one(type_name: &str) -> bool {
    !matches!(
        type_name,
        "target-location"
            | "gender"
            | "nationality"
            | "country-of-residence"
            | "passport-country"
            | "date-of-birth"
            | "user-agent"
            | "hostname"
            | "comment"
            | "text"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_word_ends_where_letters_and_digits_end() {
        assert_eq!(in_words("to j.doe!"), "\0to\0 \0j\0.\0doe\0!");
        assert_eq!(in_words("+43"), "+\x0043\0");
        assert!(in_words("mail to j.doe, please").contains(&in_words("j.doe")));
        for longer in ["xj.doe", "j.doesnt", "j.doe7"] {
            assert!(!in_words(longer).contains(&in_words("j.doe")), "{longer}");
        }
    }
}
