//! Caches what policy needs to know about an object, so that lists do not open it again.
//!
//! Policy decisions are not cached: every read asks the engine.

use std::any::Any;
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use cresset_interop::misp::source_of;
use cresset_policy::detectors::{NationalSources, Victims, stated_kind};
use cresset_policy::{MarkingClass, Obligation};
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::cti::{ObjectKind, Unit, UnitKind};
use cresset_protocol::object::marking::Pap;
use cresset_protocol::object::view::VerifiedView;
use cresset_provenance::objects::ObjectRef;

/// Objects in the cache; others are opened for each list.
const OBJECTS_MAX: usize = 20_000;
/// Values memoised for one object.
const MEMOS_MAX: usize = 16;

/// For each marking class of an object, the obligations under which it is shown; `None` if it is hidden.
pub(super) type Verdict = Vec<Option<BTreeSet<Obligation>>>;

/// The classification of one version of each object.
#[derive(Default)]
pub(super) struct ClassCache(parking_lot::Mutex<HashMap<ObjectUuid, (ObjectRef, Arc<Classification>)>>);

/// The marking classes of an object's units.
pub(super) struct Classification {
    /// What its labels and its source say that it is.
    pub(super) kind: ObjectKind,
    /// The distinct classes.
    pub(super) classes: Vec<MarkingClass>,
    /// Class of the container, without which nothing can be read.
    pub(super) container: usize,
    /// Class of each unit, by position.
    pub(super) by_unit: Vec<usize>,
    /// The operator's replacement for an assumed PAP:AMBER.
    pub(super) default_pap: Option<Pap>,
    /// Class of each attribute, sorted by UUID.
    attributes: Box<[(ObjectUuid, usize)]>,
    /// What gateways derived from the view that a verdict gives.
    memos: parking_lot::Mutex<Vec<(Verdict, Arc<dyn Any + Send + Sync>)>>,
}

impl ClassCache {
    pub(super) fn get(&self, object: &ObjectRef) -> Option<Arc<Classification>> {
        self.0.lock().get(&object.uuid).filter(|(cached, _)| cached == object).map(|(_, entry)| entry.clone())
    }

    /// Caches a classification. An equal one that is cached already stays, with its memos, and is returned instead.
    pub(super) fn insert(&self, object: ObjectRef, new: Classification) -> Arc<Classification> {
        let mut entries = self.0.lock();
        if let Some((_, cached)) = entries.get(&object.uuid).filter(|(of, cached)| *of == object && cached.equals(&new))
        {
            return cached.clone();
        }
        let new = Arc::new(new);
        if entries.len() < OBJECTS_MAX || entries.contains_key(&object.uuid) {
            entries.insert(object.uuid, (object, new.clone()));
        }
        new
    }

    pub(super) fn is_full(&self) -> bool {
        self.0.lock().len() >= OBJECTS_MAX
    }

    pub(super) fn remove(&self, object: &ObjectUuid) {
        self.0.lock().remove(object);
    }
}

impl Classification {
    /// `None` for a view without its container.
    pub(super) fn of(view: &VerifiedView, sources: &NationalSources) -> Option<Self> {
        let units = view.units();
        let container = units.iter().position(|unit| unit.kind == UnitKind::Container)?;
        let outer = units.get(container)?.marking.clone();
        let victims = Victims::of(units);
        let (mut numbers, mut classes) = (HashMap::<MarkingClass, usize>::new(), Vec::new());
        let mut number = |unit: &Unit| {
            // No unit is marked more weakly than its container, whatever the parser said.
            let class = MarkingClass::of_unit(unit, &unit.marking.merge(&outer), &victims);
            *numbers.entry(class).or_insert_with_key(|class| {
                classes.push(class.clone());
                classes.len() - 1
            })
        };
        let (mut by_unit, mut attributes) = (Vec::with_capacity(units.len()), Vec::new());
        for unit in units.iter() {
            let class = number(&unit);
            by_unit.push(class);
            attributes.extend(unit.uuid.filter(|_| unit.kind == UnitKind::Attribute).map(|uuid| (uuid, class)));
        }
        let container = by_unit.get(container).copied()?;
        attributes.sort_unstable();
        let source = if sources.is_empty() { None } else { source_of(units) };
        let kind = stated_kind(units).max(sources.kind_of(source.as_deref()));
        let (attributes, memos) = (attributes.into(), parking_lot::Mutex::default());
        Some(Self { kind, classes, container, by_unit, default_pap: None, attributes, memos })
    }

    /// The attributes from a UUID on, each with its class.
    pub(super) fn attributes_from(&self, from: &ObjectUuid) -> &[(ObjectUuid, usize)] {
        self.attributes.get(self.attributes.partition_point(|(uuid, _)| uuid < from)..).unwrap_or_default()
    }

    fn equals(&self, other: &Self) -> bool {
        (self.kind, &self.classes, self.container, &self.by_unit)
            == (other.kind, &other.classes, other.container, &other.by_unit)
    }

    pub(super) fn memo<T: Any + Send + Sync>(&self, verdict: &Verdict) -> Option<Arc<T>> {
        let memos = self.memos.lock();
        memos.iter().filter(|(of, _)| of == verdict).find_map(|(_, memo)| memo.clone().downcast().ok())
    }

    pub(super) fn add_memo(&self, verdict: Verdict, memo: Arc<dyn Any + Send + Sync>) {
        let mut memos = self.memos.lock();
        if memos.len() >= MEMOS_MAX {
            memos.remove(0);
        }
        memos.push((verdict, memo));
    }
}
