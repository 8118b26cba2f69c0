//! Identifiers whose role the document states. Text that mentions one of them gets the same role.

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};

use cresset_protocol::object::marking::IdentifierRole;
use cresset_protocol::object::schema::{FieldRoles, Schema};
use cresset_protocol::object::units::Units;

use super::assets::AssetIndex;
use super::field::{decode_text, find_indicator_or_proposal_value};
use super::text::list_spellings;

/// Maximum identifier length, equal to that of a host name.
const IDENTIFIER_BYTES_MAX: usize = 253;

#[derive(Default)]
struct Roles {
    by_identifier: BTreeMap<String, IdentifierRole>,
    /// Our own names and addresses in the values that are marked for detection.
    assets_for_detection: BTreeSet<String>,
}

/// Maps each indicator value to its role (attacker, victim...). Built on first use, because most objects never need it.
pub(super) struct KnownRoles<'a> {
    source: Option<(&'a dyn Schema, &'a Units, &'a AssetIndex)>,
    roles: OnceCell<Roles>,
}

impl<'a> KnownRoles<'a> {
    pub(super) fn new(schema: &'a dyn Schema, units: &'a Units, assets: &'a AssetIndex) -> Self {
        Self { source: Some((schema, units, assets)), roles: OnceCell::new() }
    }

    /// Collects the roles now, so that the units may be changed.
    pub(super) fn into_owned(self) -> KnownRoles<'static> {
        self.get_or_collect_roles();
        KnownRoles { source: None, roles: self.roles }
    }

    fn get_or_collect_roles(&self) -> &Roles {
        self.roles.get_or_init(|| {
            self.source.map(|(schema, units, assets)| collect_roles(schema, units, assets)).unwrap_or_default()
        })
    }

    pub(super) fn is_asset_for_detection(&self, value: &str) -> bool {
        self.get_or_collect_roles().assets_for_detection.contains(value)
    }

    /// The role of an identifier, or else of an email address's domain. The attacker role is not inherited from a domain, which may
    /// have been hijacked from a victim.
    pub(super) fn find_role(&self, identifier: &str) -> Option<IdentifierRole> {
        let identifier = identifier.to_lowercase();
        if let Some(role) = self.get_or_collect_roles().by_identifier.get(&identifier) {
            return Some(*role);
        }

        let (_, domain) = identifier.rsplit_once('@')?;
        self.get_or_collect_roles().by_identifier.get(domain).copied().filter(|role| *role > IdentifierRole::Attacker)
    }
}

fn collect_roles(schema: &dyn Schema, units: &Units, assets: &AssetIndex) -> Roles {
    let mut roles = Roles::default();
    for unit in units.iter() {
        if !assets.is_empty() && schema.is_for_detection(&unit) {
            assets.for_each_match(schema, &unit, FieldRoles::VALUE, |value, _| {
                roles.assets_for_detection.insert(value);
            });
        }

        let role = unit.marking.identifier_role.unwrap_or_default();
        let Some(value) = find_indicator_or_proposal_value(schema, &unit).and_then(decode_text) else { continue };
        for part in value.split('|').map(str::trim).filter(|part| part.len() <= IDENTIFIER_BYTES_MAX) {
            for spelling in list_spellings(&part.to_lowercase()) {
                let known = roles.by_identifier.entry(spelling).or_insert(role);
                *known = merge_roles(role, *known);
            }
        }
    }
    roles
}

/// Merges two roles of one identifier: a stated role beats `Unknown`, and otherwise the more protected role wins.
fn merge_roles(a: IdentifierRole, b: IdentifierRole) -> IdentifierRole {
    match (a, b) {
        (IdentifierRole::Unknown, other) | (other, IdentifierRole::Unknown) => other,
        _ => a.max(b),
    }
}
