//! Searching objects by value.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use axum::body::Body;
use axum::extract::State;
use axum::routing::get;
use axum::{Json, Router};
use cresset_api::search::{
    FoundObject, FoundUnit, SearchAnswer, SearchOrder, SearchQuery, SearchResponse, SoughtValue, VALUES_MAX,
};
use cresset_hub::catalog::{Catalog, Query, Term, title};
use cresset_hub::error::ServiceError;
use cresset_interop::observable::{Observable, Sought, mentioned_in, of_typed_value, values_in};
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::schema::Schema;
use cresset_protocol::object::units::Units;
use cresset_provenance::objects::ObjectRecord;

use crate::disk::Disk;
use crate::http::{Answer, Asked, asked, read_json};
use crate::log::Logs;
use crate::objects::{Objects, label};

/// A thousand long URLs.
pub(super) const ORDER_BYTES_MAX: usize = 4 << 20;

/// The service behind these routes.
#[derive(Clone)]
pub struct Search {
    pub(super) catalog: Arc<Catalog>,
    pub(super) logs: Logs,
    pub(super) objects: Objects,
    pub(super) disk: Disk,
}

pub fn routes(control: Search) -> Router {
    Router::new().route("/v1/search", get(one).post(many)).with_state(control)
}

async fn one(State(control): State<Search>, query: Asked<SearchQuery>) -> Answer<SearchResponse> {
    let SearchQuery { q, limit } = asked(query)?;
    search(&control, SearchOrder { values: vec![q], limit })
}

async fn many(State(control): State<Search>, body: Body) -> Answer<SearchResponse> {
    let order = read_json(body, ORDER_BYTES_MAX).await?;
    search(&control, order)
}

fn search(control: &Search, order: SearchOrder) -> Answer<SearchResponse> {
    let found = control.search(order)?;
    Ok(Json(SearchResponse { found, unreadable_objects: control.disk.unreadable().objects }))
}

/// Objects for each, unless the question says otherwise, and at most.
const OBJECTS: usize = 50;
const OBJECTS_MAX: usize = 1_000;
/// Units of one object that are named.
const UNITS_MAX: usize = 20;
/// In place of the number of a value: an object may hold any of them.
const ALL_VALUES: usize = usize::MAX;

impl Search {
    /// Objects that hold values, in their newest version.
    pub fn search(&self, order: SearchOrder) -> Result<SearchAnswer, ServiceError> {
        if order.values.len() > VALUES_MAX {
            return Err(ServiceError::usage(format!("one question has {VALUES_MAX} values at most")));
        }
        if order.values.iter().any(|value| value.trim().is_empty()) {
            return Err(ServiceError::usage("an empty value is nowhere"));
        }
        tokio::task::block_in_place(|| self.look_for(order))
    }

    fn look_for(&self, order: SearchOrder) -> Result<SearchAnswer, ServiceError> {
        let limit = order.limit.unwrap_or(OBJECTS).min(OBJECTS_MAX);
        let sought: Vec<Sought> = order.values.iter().map(|value| Sought::read(value)).collect();
        let answer = |(value, sought): (String, &Sought)| SoughtValue {
            value,
            kind: sought.kind().to_owned(),
            objects: Vec::new(),
            reported_by: Vec::new(),
            more: false,
        };
        let mut values: Vec<SoughtValue> = order.values.into_iter().zip(&sought).map(answer).collect();
        let mut newest_first = Vec::new();
        for (uuid, numbers) in self.candidates(&sought)? {
            newest_first.extend(self.catalog.current(&uuid)?.live().map(|record| (record.stored, uuid, numbers)));
        }
        newest_first.sort_by_key(|(stored, ..)| std::cmp::Reverse(*stored));
        for (_, uuid, numbers) in newest_first {
            self.look_into(&uuid, &numbers, &sought, limit, &mut values)?;
        }
        for value in &mut values {
            value.reported_by = reporting_hubs(&value.objects);
        }
        Ok(SearchAnswer { values, indexing: self.catalog.is_indexing() })
    }

    /// The objects that may hold any of the values, each with the numbers of those values.
    fn candidates(&self, sought: &[Sought]) -> Result<BTreeMap<ObjectUuid, Vec<usize>>, ServiceError> {
        let terms: Vec<Term> = sought.iter().cloned().map(Term::Value).collect();
        let (mut objects, mut common) = (BTreeMap::<ObjectUuid, Vec<usize>>::new(), Vec::new());
        for (number, uuids) in self.catalog.candidates_each(&terms)?.into_iter().enumerate() {
            common.extend(uuids.is_none().then_some(number));
            uuids.into_iter().flatten().for_each(|uuid| objects.entry(uuid).or_default().push(number));
        }
        if !common.is_empty() {
            // Too many candidates to keep apart by value: each is searched for all of these values.
            let terms = vec![common.iter().filter_map(|number| terms.get(*number).cloned()).collect()];
            for record in self.catalog.scan(&Query { terms, ..Query::default() }) {
                objects.entry(record?.object.uuid).or_default().push(ALL_VALUES);
            }
        }
        Ok(objects)
    }

    /// Opens an object once for all values that it may hold.
    fn look_into(
        &self,
        uuid: &ObjectUuid,
        numbers: &[usize],
        sought: &[Sought],
        limit: usize,
        values: &mut [SoughtValue],
    ) -> Result<(), ServiceError> {
        let numbers = if numbers.contains(&ALL_VALUES) { (0..values.len()).collect() } else { numbers.to_vec() };
        let mut opened = None;
        for number in numbers {
            let (Some(sought), Some(value)) = (sought.get(number), values.get_mut(number)) else { continue };
            if value.objects.len() >= limit {
                value.more = true;
                continue;
            }
            if opened.is_none() {
                opened = self.open(uuid)?;
            }
            let Some((record, title, held)) = &opened else { break };
            let units = found(held, sought);
            if !units.is_empty() {
                value.objects.push(FoundObject {
                    summary: self.objects.summary(record),
                    hub: Some(record.origin),
                    title: title.clone(),
                    anchoring: self.logs.anchoring(&record.object.log, record.object.index)?,
                    units,
                });
            }
        }
        Ok(())
    }

    /// Record, title and values of an object; `None` if it is gone or cannot be opened: others are found all the same.
    fn open(&self, uuid: &ObjectUuid) -> Result<Option<(ObjectRecord, String, Vec<HeldValue>)>, ServiceError> {
        let Some(record) = self.catalog.current(uuid)?.live() else { return Ok(None) };
        let (view, schema) =
            (self.catalog.open_if_readable(&record.object)?, self.catalog.formats.schema(&record.format));
        Ok(view.map(|view| (record, title(schema, view.units()), held_values(schema, view.units()))))
    }
}

/// One country for each hub, sorted.
fn reporting_hubs(objects: &[FoundObject]) -> Vec<String> {
    let hubs = BTreeSet::from_iter(objects.iter().map(|found| (&found.summary.country, found.hub)));
    hubs.into_iter().map(|(country, _)| country.clone()).collect()
}

/// A value in an object, with everything that it is found by.
struct HeldValue {
    found: FoundUnit,
    observables: BTreeSet<Observable>,
}

/// Read once for all values that are looked for.
fn held_values(schema: &dyn Schema, units: &Units) -> Vec<HeldValue> {
    let mut held = Vec::new();
    for (position, unit) in units.iter().enumerate() {
        let stated = values_in(schema, &unit).map(|value| (of_typed_value(schema.value_type(&unit), &value), value));
        let mut values: Vec<_> = stated.collect();
        let mut mentioned = BTreeSet::from_iter(mentioned_in(schema, &unit));
        mentioned.retain(|one| !values.iter().any(|(stated, _)| stated.contains(one)));
        values.extend(mentioned.into_iter().map(|one| (BTreeSet::from([one.clone()]), one.to_string())));
        held.extend(values.into_iter().map(|(observables, value)| HeldValue {
            found: FoundUnit { unit: label(position, &unit), value },
            observables,
        }));
    }
    held
}

/// The units that hold what is sought.
fn found(held: &[HeldValue], sought: &Sought) -> Vec<FoundUnit> {
    let holds = |held: &&HeldValue| held.observables.iter().any(|observable| sought.accepts(observable));
    held.iter().filter(holds).map(|held| held.found.clone()).take(UNITS_MAX).collect()
}
