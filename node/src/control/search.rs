//! Searching objects by value.

use std::collections::BTreeSet;
use std::sync::Arc;

use axum::body::Body;
use axum::extract::State;
use axum::routing::get;
use axum::{Json, Router};
use cresset_hub::catalog::Catalog;
use cresset_hub::catalog::observables::{self, candidates};
use cresset_hub::catalog::stored_view::{self, StoredViewError};
use cresset_hub::error::ServiceError;
use cresset_hub::publish::response::UnitLabel;
use cresset_interop::observable::{Observable, Sought, of_value, values};
use cresset_protocol::ids::ObjectVersion;
use cresset_protocol::object::units::Units;
use cresset_protocol::object::view::VerifiedView;
use cresset_provenance::Store;
use cresset_provenance::objects::ObjectRecord;
use serde::{Deserialize, Serialize};

use super::disk::Disk;
use super::http::{Answer, Asked, asked, read_json};
use super::log::{Anchoring, Logs};
use super::objects::{ObjectSummary, Objects, label};

/// A thousand long URLs.
const ORDER_BYTES_MAX: usize = 4 << 20;

/// `GET /v1/search?q=&limit=`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct SearchQuery {
    /// The value, in any spelling.
    pub(crate) q: String,
    /// At most this many objects.
    #[serde(default)]
    pub(crate) limit: Option<usize>,
}

/// `POST /v1/search`: many values at once.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct SearchOrder {
    /// The values, in any spelling.
    pub(crate) values: Vec<String>,
    /// At most this many objects for each.
    #[serde(default)]
    pub(crate) limit: Option<usize>,
}

/// What was found.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct SearchAnswer {
    /// For each value, in the order of the question.
    pub(crate) values: Vec<SoughtValue>,
    /// Whether the index is being made anew after an update, so that older objects may be missing for a while.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) indexing: bool,
}

/// One value, and the objects that brought it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct SoughtValue {
    /// As it was asked for.
    pub(crate) value: String,
    /// What it was read as, in words.
    pub(crate) kind: String,
    /// The newest first.
    pub(crate) objects: Vec<FoundObject>,
    /// Whether there may be others.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) more: bool,
}

/// An object with units that hold the value.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct FoundObject {
    /// Which one, whose, and since when it is here.
    pub(crate) summary: ObjectSummary,
    /// Its title.
    pub(crate) title: String,
    /// How firmly its leaf is anchored.
    pub(crate) anchoring: Anchoring,
    /// The units; of a crowd the first ones.
    pub(crate) units: Vec<FoundUnit>,
}

/// A unit that holds the value.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct FoundUnit {
    /// The unit.
    pub(crate) unit: UnitLabel,
    /// What it says: an address in the network that was asked for, for example.
    pub(crate) value: String,
}

/// A result with what could not be searched.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct SearchResponse {
    /// What was found.
    #[serde(flatten)]
    pub(crate) found: SearchAnswer,
    /// Stored objects that cannot be read; any of them may hold a value.
    #[serde(default)]
    pub(crate) unreadable_objects: u64,
}

/// What these routes need.
#[derive(Clone)]
pub(crate) struct Search {
    pub(super) store: Arc<Store>,
    pub(super) catalog: Arc<Catalog>,
    pub(super) logs: Logs,
    pub(super) objects: Objects,
    pub(super) disk: Disk,
}

pub(super) fn routes(control: Search) -> Router {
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

/// Values of one question.
pub(crate) const VALUES_MAX: usize = 1_000;
/// Objects for each, unless the question says otherwise, and at most.
const OBJECTS: usize = 50;
const OBJECTS_MAX: usize = 1_000;
/// Units of one object that are named.
const UNITS_MAX: usize = 20;

impl Search {
    /// Objects that hold values, in their newest version.
    pub(crate) fn search(&self, order: SearchOrder) -> Result<SearchAnswer, ServiceError> {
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
        let candidates = candidates(&self.store, &sought)?;
        let answer = |(number, (value, sought)): (usize, (String, &Sought))| SoughtValue {
            value,
            kind: sought.kind().to_owned(),
            objects: Vec::new(),
            more: candidates.cut.contains(&number),
        };
        let mut values: Vec<SoughtValue> = order.values.into_iter().zip(&sought).enumerate().map(answer).collect();
        let newest = |(uuid, numbers)| Some((self.objects.newest(uuid, ObjectVersion(0)).ok()?, numbers));
        let mut objects: Vec<(ObjectRecord, &BTreeSet<usize>)> = candidates.objects.iter().filter_map(newest).collect();
        objects.sort_by_key(|(record, _)| std::cmp::Reverse(record.stored));
        for (record, numbers) in objects {
            self.look_into(&record, numbers, &sought, limit, &mut values)?;
        }
        Ok(SearchAnswer { values, indexing: !observables::is_current(&self.store)? })
    }

    /// Opens an object once for all values that it may hold.
    fn look_into(
        &self,
        record: &ObjectRecord,
        numbers: &BTreeSet<usize>,
        sought: &[Sought],
        limit: usize,
        values: &mut [SoughtValue],
    ) -> Result<(), ServiceError> {
        let mut held = None;
        for number in numbers {
            let (Some(sought), Some(value)) = (sought.get(*number), values.get_mut(*number)) else { continue };
            if value.objects.len() >= limit {
                value.more = true;
                continue;
            }
            let held = match &held {
                Some(held) => held,
                None => match self.open(record)? {
                    Some(view) => held.insert(held_values(view.units())),
                    None => return Ok(()),
                },
            };
            let units = found(held, sought);
            if !units.is_empty() {
                value.objects.push(FoundObject {
                    summary: self.objects.summary(record),
                    title: record.title.clone(),
                    anchoring: self.logs.anchoring(&record.object.log, record.object.index)?,
                    units,
                });
            }
        }
        Ok(())
    }

    /// An object's content; `None` if it was destroyed or cannot be opened: others are found all the same.
    fn open(&self, record: &ObjectRecord) -> Result<Option<VerifiedView>, ServiceError> {
        match stored_view::open(&self.catalog, &record.object) {
            Err(StoredViewError::Store(error)) if error.is_of_one_payload() => Ok(None),
            view => Ok(view?),
        }
    }
}

/// A value in an object, with everything that it is found by.
struct HeldValue {
    found: FoundUnit,
    observables: BTreeSet<Observable>,
}

/// Read once for all values that are looked for.
fn held_values(units: &Units) -> Vec<HeldValue> {
    let mut held = Vec::new();
    for (position, unit) in units.iter().enumerate() {
        held.extend(values(&unit).map(|value| HeldValue {
            observables: of_value(&unit.type_name, &value),
            found: FoundUnit { unit: label(position, &unit), value },
        }));
    }
    held
}

/// The units that hold what is sought.
fn found(held: &[HeldValue], sought: &Sought) -> Vec<FoundUnit> {
    let holds = |held: &&HeldValue| held.observables.iter().any(|observable| sought.accepts(observable));
    held.iter().filter(holds).map(|held| held.found.clone()).take(UNITS_MAX).collect()
}
