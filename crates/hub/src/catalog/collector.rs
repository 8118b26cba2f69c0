//! Collects the index terms of one object.

use std::collections::BTreeSet;

use cresset_interop::dates::StatedDates;
use cresset_interop::fields::texts;
use cresset_interop::observable::{mentioned_in, of_unit_in, readings, values_in};
use cresset_protocol::ids::{HubId, ObjectUuid, ObjectVersion};
use cresset_protocol::object::cti::{Unit, UnitKind};
use cresset_protocol::object::marking::Tlp;
use cresset_protocol::object::schema::{FieldRoles, Schema};
use cresset_provenance::catalog::CatalogEntry;
use cresset_provenance::chunks::element_path;

use super::reported::Month;
use super::terms::{IndexHasher, TAG, TYPE};
use super::words::WordCollector;

#[derive(Clone, Copy)]
pub(crate) struct ObjectIdentity<'a> {
    pub(crate) uuid: ObjectUuid,
    pub(crate) version: ObjectVersion,
    pub(crate) origin: HubId,
    pub(crate) format: &'a str,
}

pub(super) struct TermCollector<'a> {
    hasher: IndexHasher<'a>,
    schema: &'a dyn Schema,
    entry: CatalogEntry,
    words: WordCollector<'a>,
    /// Types and TLP levels already indexed. Most units repeat them, so they are hashed only once.
    types: BTreeSet<String>,
    tlps: BTreeSet<Tlp>,
    months: BTreeSet<Month>,
}

impl<'a> TermCollector<'a> {
    pub(super) fn new(
        hasher: IndexHasher<'a>,
        schema: &'a dyn Schema,
        identity: ObjectIdentity<'_>,
        mut entry: CatalogEntry,
    ) -> Self {
        entry.add_common(hasher.hash_origin(&identity.origin));
        entry.add_common(hasher.hash_format(identity.format));
        entry.add(hasher.hash_element_uuid(&identity.uuid.0));
        let words = WordCollector::new(hasher, schema);
        Self { hasher, schema, entry, words, types: BTreeSet::new(), tlps: BTreeSet::new(), months: BTreeSet::new() }
    }

    /// Adds the index terms of one unit: its words, month and TLP, and then its tag names or its type, UUID and
    /// values.
    pub(super) fn add_unit(&mut self, unit: &Unit) {
        self.entry.begin_unit();
        if is_object_metadata_inside_element(self.schema, unit) {
            self.entry.add_common(self.hasher.object_metadata_index_term());
        }
        self.words.add_unit(unit, &mut self.entry);
        self.add_month_and_tlp(unit);

        if unit.kind == UnitKind::Tag {
            self.add_tag_names(unit);
        } else {
            self.add_type_and_uuid(unit);
            self.add_values(unit);
        }
    }

    /// Adds the month and the TLP of a unit, unless an earlier unit had the same.
    fn add_month_and_tlp(&mut self, unit: &Unit) {
        let Self { hasher, schema, entry, .. } = self;

        // Which date counts depends on what a reader sees, so each is indexed.
        if let Some(month) = StatedDates::of_unit_in(*schema, unit).reported().map(Month::from_unix_seconds)
            && self.months.insert(month)
        {
            entry.add_common(hasher.hash_month(month));
        }
        if self.tlps.insert(unit.marking.tlp) {
            entry.add_common(hasher.hash_tlp(unit.marking.tlp));
        }
    }

    fn add_tag_names(&mut self, unit: &Unit) {
        for name in texts(self.schema, unit, FieldRoles::LABEL) {
            self.entry.add_common(self.hasher.hash_name(TAG, &name));
        }
    }

    /// Adds the terms that identify a unit.
    fn add_type_and_uuid(&mut self, unit: &Unit) {
        let Self { hasher, entry, .. } = self;

        // Most units repeat a type, so each type is hashed only once.
        if unit.kind != UnitKind::Container && !self.types.contains(&unit.type_name) {
            entry.add_common(hasher.hash_name(TYPE, &unit.type_name));
            self.types.insert(unit.type_name.clone());
        }
        if let Some(uuid) = &unit.uuid {
            entry.add(hasher.hash_element_uuid(&uuid.0));
        }
    }

    /// Adds the values that a unit contains or mentions.
    fn add_values(&mut self, unit: &Unit) {
        let Self { hasher, schema, entry, .. } = self;

        // A URL percent-encodes `É` and `é` differently, and a search compares them in lower case.
        let non_ascii = values_in(*schema, unit).filter(|value| !value.is_ascii());
        let lower_case = non_ascii.flat_map(|value| readings(&value.to_lowercase()));
        for observable in of_unit_in(*schema, unit).into_iter().chain(lower_case).chain(mentioned_in(*schema, unit)) {
            entry.add(hasher.hash_observable_index_key(&observable.index_key()));
        }
    }

    pub(super) fn finish(self) -> CatalogEntry {
        self.entry
    }
}

/// Whether a unit belongs to a list member, and yet has the title, the creator or a tag of the whole object.
pub(super) fn is_object_metadata_inside_element(schema: &dyn Schema, unit: &Unit) -> bool {
    let roles = FieldRoles::TITLE | FieldRoles::OBJECT_LABEL | FieldRoles::CREATOR_NAME | FieldRoles::CREATOR_ID;
    matches!(unit.kind, UnitKind::Tag | UnitKind::Other)
        && element_path(unit).is_some()
        && texts(schema, unit, roles).next().is_some()
}
