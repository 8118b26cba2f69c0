//! What was found out about stored objects, so that lists need not open them again: marking classes, and one line for each
//! way in which policy lets somebody see an object.
//!
//! Holds no attribute values beyond the event's own fields, and nothing of what policy decided: every list asks again.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};

use cresset_interop::misp::server::{EventName, IndexEntry, first_uuid};
use cresset_interop::misp::source_of;
use cresset_policy::MarkingClass;
use cresset_policy::detectors::{NationalSources, Victims, stated_kind};
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::cti::{ObjectKind, Unit, UnitKind};
use cresset_protocol::object::marking::Pap;
use cresset_protocol::object::view::VerifiedView;
use cresset_provenance::objects::ObjectRef;

use super::reader::Verdict;

/// Objects remembered; others are opened for each list.
const CARDS_MAX: usize = 20_000;
/// Different excerpts of one object that are remembered.
const ENTRIES_MAX: usize = 8;

/// The shelf: the newest known version of each object.
#[derive(Default)]
pub(super) struct Shelf(Mutex<HashMap<ObjectUuid, (ObjectRef, Arc<Card>)>>);

/// One object on it.
pub(super) struct Card {
    /// What its tags and its source say that it is.
    pub(super) kind: ObjectKind,
    /// Distinct marking classes of its units.
    pub(super) classes: Vec<MarkingClass>,
    /// Class of the container: without it nothing can be read.
    pub(super) container: usize,
    /// Class of each unit, by its position.
    pub(super) by_unit: Vec<usize>,
    /// What the operator set for its source in place of an assumed PAP:AMBER.
    pub(super) default_pap: Option<Pap>,
    /// Class of each attribute, by UUID.
    attributes: Box<[(ObjectUuid, usize)]>,
    entries: Mutex<Vec<(Verdict, Arc<IndexEntry>)>>,
}

impl Shelf {
    pub(super) fn get(&self, object: &ObjectRef) -> Option<Arc<Card>> {
        let cards = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        cards.get(&object.uuid).filter(|(known, _)| known == object).map(|(_, card)| card.clone())
    }

    /// Remembers what was found out just now, or gives what was remembered if it still counts.
    pub(super) fn keep(&self, object: ObjectRef, card: Card) -> Arc<Card> {
        let mut cards = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((_, known)) = cards.get(&object.uuid).filter(|(of, known)| *of == object && known.agrees(&card)) {
            return known.clone();
        }
        let card = Arc::new(card);
        if cards.len() < CARDS_MAX || cards.contains_key(&object.uuid) {
            cards.insert(object.uuid, (object, card.clone()));
        }
        card
    }

    /// Whether nothing more is remembered.
    pub(super) fn is_full(&self) -> bool {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).len() >= CARDS_MAX
    }

    /// Forgets what is destroyed in the store.
    pub(super) fn forget(&self, object: &ObjectUuid) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).remove(object);
    }
}

impl Card {
    /// `None` for a view without its container.
    pub(super) fn of(view: &VerifiedView, sources: &NationalSources) -> Option<Self> {
        let units = view.units();
        let container = units.iter().position(|unit| unit.kind == UnitKind::Container)?;
        let outer = units.get(container)?.marking.clone();
        let victims = Victims::of(units);
        let (mut numbers, mut classes) = (HashMap::<MarkingClass, usize>::new(), Vec::new());
        let mut number = |unit: &Unit| {
            // Nothing is weaker than its container, whatever the parser said.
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
        Some(Self {
            kind,
            classes,
            container,
            by_unit,
            default_pap: None,
            attributes: attributes.into(),
            entries: Mutex::default(),
        })
    }

    /// The attributes with a UUID or legacy id, each with its class.
    pub(super) fn attributes(&self, name: EventName) -> impl Iterator<Item = &(ObjectUuid, usize)> {
        let from = match name {
            EventName::Uuid(uuid) => Some(uuid),
            EventName::Number(number) => first_uuid(number),
        };
        let start = from.map(|from| self.attributes.partition_point(|(uuid, _)| *uuid < from));
        let rest = start.and_then(|start| self.attributes.get(start..)).unwrap_or_default();
        rest.iter().take_while(move |(uuid, _)| name.is_of(uuid))
    }

    /// Whether it says the same of an object, so that what was remembered with it still counts.
    pub(super) fn agrees(&self, other: &Self) -> bool {
        (self.kind, &self.classes, self.container, &self.by_unit)
            == (other.kind, &other.classes, other.container, &other.by_unit)
    }

    pub(super) fn entry(&self, verdict: &Verdict) -> Option<Arc<IndexEntry>> {
        let entries = self.entries.lock().unwrap_or_else(PoisonError::into_inner);
        entries.iter().find(|(known, _)| known == verdict).map(|(_, entry)| entry.clone())
    }

    pub(super) fn add_entry(&self, verdict: Verdict, entry: Arc<IndexEntry>) {
        let mut entries = self.entries.lock().unwrap_or_else(PoisonError::into_inner);
        if entries.len() >= ENTRIES_MAX {
            entries.remove(0);
        }
        entries.push((verdict, entry));
    }
}
