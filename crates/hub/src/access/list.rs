//! Lists of objects, answered from the catalog's indexes and summaries.

use cresset_interop::fields::texts;
use cresset_interop::observable::{mentioned_in, of_unit_in, readings};
use cresset_protocol::object::cti::{Unit, UnitKind};
use cresset_protocol::object::schema::{FieldRoles, Schema};
use cresset_provenance::StoreError;

use super::decision::Grant;
use super::handle::ObjectHandle;
use super::reader::Reader;
use crate::catalog::{Query, Term};

/// An object that a principal sees.
pub struct Listed {
    /// Its current version.
    pub handle: ObjectHandle,
    /// How much of it.
    pub grant: Grant,
}

/// What a principal may know of an object without opening it. Whatever policy changes in any way is left out.
#[derive(Debug, PartialEq, Eq)]
pub struct Description<'a> {
    /// Its title, shortened.
    pub title: Option<&'a str>,
    /// Tags on the object as a whole.
    pub tags: Vec<&'a str>,
    /// Name and identifier of the organisation that created it, as far as the object states them; `None` unless all of it is shown.
    pub creator: Option<(&'a str, Option<&'a str>)>,
}

impl<'a> Reader<'a> {
    /// The objects that the principal sees and whose visible part matches a query, in UUID order. To page, continue after the last UUID.
    ///
    /// Objects are opened only to confirm the query's terms.
    pub fn list<'r>(&'r self, query: &'r Query) -> impl Iterator<Item = Result<Listed, StoreError>> + use<'r, 'a> {
        let list = move |handle: Result<ObjectHandle, StoreError>| {
            let handle = handle?;
            let Some(grant) = self.visibility(&handle)?.grant() else { return Ok(None) };
            let is_match = query.terms.is_empty() || self.has_terms(&handle, &grant, &query.terms)?;
            Ok(is_match.then_some(Listed { handle, grant }))
        };
        self.scan(query).map(list).filter_map(Result::transpose)
    }

    /// The current version of each object that may match a query, in UUID order, for gateways that match on their own rendering.
    ///
    /// It includes hidden objects, and objects that have the terms only in hidden units: serve nothing on the strength of a handle. An
    /// older version never stands in for one that is marked more strictly or withdrawn.
    pub fn scan(&self, query: &Query) -> impl Iterator<Item = Result<ObjectHandle, StoreError>> + use<'_, 'a> {
        let mut query = query.clone();
        query.format = self.media_type.map(str::to_owned).or(query.format);
        let records = self.access.catalog.scan(&query).take_while(|_| !self.is_cancelled());
        records.map(|record| record.map(ObjectHandle::from))
    }

    /// Title, tags and creator from the object's summary. Logs the read if they are TLP:RED.
    pub fn describe<'g>(&self, handle: &ObjectHandle, grant: &'g Grant) -> Result<Description<'g>, StoreError> {
        let summary = &grant.profile.summary;
        let title = grant.shows_unchanged(summary.title_class).then_some(summary.title.as_str());
        let tags = summary.tags.iter().filter(|tag| tag.on_container && grant.shows_unchanged(tag.class));
        let shown = tags.clone().map(|tag| tag.class).chain(title.map(|_| summary.title_class));
        self.record_read_if(shown.chain([summary.container]).any(|class| grant.is_red(class)), handle)?;
        let creator = grant.shows_all().then_some((summary.source_name.as_str(), summary.source.as_deref()));
        Ok(Description { title, tags: tags.map(|tag| tag.name.as_str()).collect(), creator })
    }

    /// Whether the visible units have a term of each group. The index also answers for hidden units and older versions.
    fn has_terms(&self, handle: &ObjectHandle, grant: &Grant, groups: &[Vec<Term>]) -> Result<bool, StoreError> {
        let Some(authorised) = self.open_granted(handle, grant.clone())? else { return Ok(false) };
        let (view, mut missing) = (authorised.view(), groups.iter().collect::<Vec<_>>());
        let schema = self.access.schema_of(view);
        Ok(view.units().iter().any(|unit| {
            missing.retain(|terms| !has_any(schema, &unit, terms));
            missing.is_empty()
        }))
    }
}

fn has_any(schema: &dyn Schema, unit: &Unit, terms: &[Term]) -> bool {
    let observables: Vec<_> = of_unit_in(schema, unit).into_iter().chain(mentioned_in(schema, unit)).collect();
    let is_same = |one: &str, other: &str| one.trim().to_lowercase() == other.trim().to_lowercase();
    terms.iter().any(|term| match term {
        Term::Value(sought) => observables.iter().any(|held| sought.accepts(held)),
        Term::Exact(text) => {
            readings(text).any(|value| observables.iter().any(|held| is_same(&held.key(), &value.key())))
        }
        Term::Tag(name) => {
            unit.kind == UnitKind::Tag && texts(schema, unit, FieldRoles::LABEL).any(|tag| is_same(&tag, name))
        }
        Term::Type(name) => is_same(&unit.type_name, name),
        Term::Element(uuid) => unit.uuid == Some(*uuid),
        Term::ElementPrefix(prefix) => unit.uuid.is_some_and(|uuid| uuid.0.starts_with(prefix)),
        Term::Tlp(tlp) => unit.marking.tlp == *tlp,
    })
}
