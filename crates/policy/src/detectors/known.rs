//! Identifiers whose role the document itself states, so that text which mentions them can be judged by it.

use std::collections::BTreeMap;

use cresset_protocol::object::marking::IdentifierRole;
use cresset_protocol::object::schema::Schema;
use cresset_protocol::object::units::Units;

use super::field::{identifier, text};
use super::names::spellings;

/// Longest identifier: that of a host name.
const IDENTIFIER_BYTES_MAX: usize = 253;

/// The role of each value that an attribute lists.
pub(super) struct Known(BTreeMap<String, IdentifierRole>);

impl Known {
    /// Reads the identifiers of all units.
    pub(super) fn of(schema: &dyn Schema, units: &Units) -> Self {
        let mut roles: BTreeMap<String, IdentifierRole> = BTreeMap::new();
        for unit in units.iter() {
            let role = unit.marking.identifier_role.unwrap_or_default();
            let Some(value) = identifier(schema, &unit).and_then(text) else { continue };
            for part in value.split('|').map(str::trim).filter(|part| part.len() <= IDENTIFIER_BYTES_MAX) {
                for spelling in spellings(&part.to_lowercase()) {
                    let known = roles.entry(spelling).or_insert(role);
                    *known = stated(role, *known);
                }
            }
        }
        Self(roles)
    }

    /// The role of an identifier, or of the domain that a mailbox is in. That a domain is the attacker's says nothing about
    /// those who have a mailbox there: it may be a victim's that he took over.
    pub(super) fn role_of(&self, identifier: &str) -> Option<IdentifierRole> {
        let identifier = identifier.to_lowercase();
        let of_domain = || {
            let (_, domain) = identifier.rsplit_once('@')?;
            self.0.get(domain).filter(|role| **role > IdentifierRole::Attacker)
        };
        self.0.get(&identifier).or_else(of_domain).copied()
    }
}

/// Of two roles of one identifier the one that needs more protection; that somebody stated none is no contradiction.
fn stated(a: IdentifierRole, b: IdentifierRole) -> IdentifierRole {
    match (a, b) {
        (IdentifierRole::Unknown, other) | (other, IdentifierRole::Unknown) => other,
        _ => a.max(b),
    }
}
