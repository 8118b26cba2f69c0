//! Identifiers whose role the document itself states, so that text which mentions them can be judged by it.

use std::cell::OnceCell;
use std::collections::BTreeMap;

use cresset_protocol::object::marking::IdentifierRole;
use cresset_protocol::object::schema::Schema;
use cresset_protocol::object::units::Units;

use super::field::{identifier, text};
use super::names::spellings;

/// Longest identifier: that of a host name.
const IDENTIFIER_BYTES_MAX: usize = 253;

type Roles = BTreeMap<String, IdentifierRole>;

/// The role of each value that an attribute lists. Most objects mention no identifier, so the values are collected on first use.
pub(super) struct Known<'a> {
    /// Absent once it is detached.
    source: Option<(&'a dyn Schema, &'a Units)>,
    roles: OnceCell<Roles>,
}

impl<'a> Known<'a> {
    pub(super) fn of(schema: &'a dyn Schema, units: &'a Units) -> Self {
        Self { source: Some((schema, units)), roles: OnceCell::new() }
    }

    /// Collects the roles now, so that the units may be changed.
    pub(super) fn detached(self) -> Known<'static> {
        self.roles();
        Known { source: None, roles: self.roles }
    }

    fn roles(&self) -> &Roles {
        self.roles.get_or_init(|| self.source.map(|(schema, units)| roles_in(schema, units)).unwrap_or_default())
    }

    /// The role of an identifier, or of the domain that a mailbox is in. That a domain is the attacker's says nothing about
    /// those who have a mailbox there: it may be a victim's that he took over.
    pub(super) fn role_of(&self, identifier: &str) -> Option<IdentifierRole> {
        let identifier = identifier.to_lowercase();
        let of_domain = || {
            let (_, domain) = identifier.rsplit_once('@')?;
            self.roles().get(domain).filter(|role| **role > IdentifierRole::Attacker)
        };
        self.roles().get(&identifier).or_else(of_domain).copied()
    }
}

fn roles_in(schema: &dyn Schema, units: &Units) -> Roles {
    let mut roles = Roles::new();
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
    roles
}

/// Of two roles of one identifier the one that needs more protection; that somebody stated none is no contradiction.
fn stated(a: IdentifierRole, b: IdentifierRole) -> IdentifierRole {
    match (a, b) {
        (IdentifierRole::Unknown, other) | (other, IdentifierRole::Unknown) => other,
        _ => a.max(b),
    }
}
