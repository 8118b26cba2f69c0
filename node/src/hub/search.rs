//! Which objects brought a value, whatever its spelling.

use std::collections::BTreeSet;

use cresset_hub::catalog::observables::{self, candidates};
use cresset_hub::catalog::stored_view::{self, StoredViewError};
use cresset_hub::error::ServiceError;
use cresset_interop::observable::{Observable, Sought, of_value, values};
use cresset_protocol::ids::ObjectVersion;
use cresset_protocol::object::units::Units;
use cresset_protocol::object::view::VerifiedView;
use cresset_provenance::objects::ObjectRecord;

use super::{Hub, label};
use crate::api::search::{FoundObject, FoundUnit, SearchAnswer, SearchOrder, SoughtValue};

/// Values of one question.
pub(crate) const VALUES_MAX: usize = 1_000;
/// Objects for each, unless the question says otherwise, and at most.
const OBJECTS: usize = 50;
const OBJECTS_MAX: usize = 1_000;
/// Units of one object that are named.
const UNITS_MAX: usize = 20;

impl Hub {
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
        let candidates = candidates(&self.parts.store, &sought)?;
        let answer = |(number, (value, sought)): (usize, (String, &Sought))| SoughtValue {
            value,
            kind: sought.kind().to_owned(),
            objects: Vec::new(),
            more: candidates.cut.contains(&number),
        };
        let mut values: Vec<SoughtValue> = order.values.into_iter().zip(&sought).enumerate().map(answer).collect();
        let newest = |(uuid, numbers)| Some((self.newest(uuid, ObjectVersion(0)).ok()?, numbers));
        let mut objects: Vec<(ObjectRecord, &BTreeSet<usize>)> = candidates.objects.iter().filter_map(newest).collect();
        objects.sort_by_key(|(record, _)| std::cmp::Reverse(record.stored));
        for (record, numbers) in objects {
            self.look_into(&record, numbers, &sought, limit, &mut values)?;
        }
        Ok(SearchAnswer { values, indexing: !observables::is_current(&self.parts.store)? })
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
                    summary: self.summary(record),
                    title: record.title.clone(),
                    anchoring: self.anchoring(&record.object.log, record.object.index)?,
                    units,
                });
            }
        }
        Ok(())
    }

    /// An object's content; `None` if it was destroyed or cannot be opened: others are found all the same.
    fn open(&self, record: &ObjectRecord) -> Result<Option<VerifiedView>, ServiceError> {
        match stored_view::open(&self.parts.catalog, &record.object) {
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
