//! What other hubs can do with each value of an edition.

use std::collections::{BTreeSet, HashMap, HashSet};

use cresset_interop::feed::{EDITION_MEDIA_TYPE, has_expired};
use cresset_interop::fields::states_pap_amber;
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::cti::UnitKind;
use cresset_protocol::object::marking::{IdentifierRole, Marking, Pap};
use cresset_protocol::object::units::Units;
use cresset_protocol::object::view::VerifiedView;
use cresset_provenance::objects::ObjectRecord;

use crate::catalog::ownership::load_release_tables;
use crate::error::ServiceError;
use crate::publish::response::FeedCounts;
use crate::publish::{PlannedPublish, Publisher};
use crate::review::quality::LISTED_MAX;

pub(super) struct TalliedValue {
    pub(super) marking: Marking,
    /// Whether some other hub gets it.
    pub(super) is_released: bool,
    /// Whether it was read as a valid indicator of an attacker, whatever its labels allow.
    pub(super) is_indicator: bool,
    pub(super) is_blockable: bool,
}

/// The values of one edition.
#[derive(Default)]
pub(super) struct Tally {
    pub(super) values: HashMap<ObjectUuid, TalliedValue>,
    /// The marking of the list as a whole.
    pub(super) marking: Option<Marking>,
    /// The types of its indicators.
    pub(super) types: BTreeSet<String>,
    states_pap_amber: bool,
}

impl Tally {
    pub(super) fn from_plan(service: &Publisher, planned: &PlannedPublish) -> Self {
        let units = &planned.parsed.object.units;
        let mut released = vec![false; units.len()];
        for position in planned.plan.views.iter().flat_map(|view| &view.units) {
            if let Some(is_released) = released.get_mut(*position as usize) {
                *is_released = true;
            }
        }

        // The quality checks have looked for benign values already, up to a limit.
        let guarded = planned.quality.guarded.iter().map(|value| value.position);
        let found: Vec<usize> = guarded.chain(planned.quality.listed.iter().map(|value| value.position)).collect();
        let is_complete = found.len() < LISTED_MAX;
        let found = HashSet::<usize>::from_iter(found);
        Self::from_units(service, units, Some(&released), &|position, _| !is_complete || found.contains(&position))
    }

    /// Tallies a stored edition from its `view`. Values that are blockable in `next` are known not to be benign.
    pub(super) fn from_stored(
        service: &Publisher,
        record: Option<&ObjectRecord>,
        view: Option<VerifiedView>,
        next: &Self,
    ) -> Result<Self, ServiceError> {
        let (Some(record), Some(view)) = (record, view) else { return Ok(Self::default()) };

        let released: Option<Vec<bool>> = load_release_tables(&service.catalog, record)?.first().map(|table| {
            let classes: BTreeSet<u32> =
                table.groups_of_recipients().into_keys().flat_map(|given| given.into_keys()).collect();
            table.unit_classes().map(|class| classes.contains(&class)).collect()
        });

        // A copy that came back from another hub has only the units that were released.
        let released = released.filter(|released| released.len() == view.units().len());
        Ok(Self::from_units(service, view.units(), released.as_deref(), &|_, uuid| !next.is_blockable(uuid)))
    }

    fn from_units(
        service: &Publisher,
        units: &Units,
        released: Option<&[bool]>,
        may_be_benign: &dyn Fn(usize, &ObjectUuid) -> bool,
    ) -> Self {
        let schema = service.catalog.formats.schema(EDITION_MEDIA_TYPE);
        let guard = service.benign.get_or_rebuild_guard();
        let now = service.log.now().0;
        let mut tally = Self {
            values: HashMap::with_capacity(units.len()),
            marking: units.first().map(|container| container.marking.clone()),
            types: BTreeSet::new(),
            states_pap_amber: units.markings().any(|marking| marking.pap == Pap::Amber)
                && states_pap_amber(schema, units),
        };

        for (position, unit) in units.iter().enumerate() {
            let (UnitKind::Attribute, Some(uuid), Some(_)) = (unit.kind, unit.uuid, schema.value(&unit)) else {
                continue;
            };
            let is_attackers = unit.marking.identifier_role.is_none_or(|role| role == IdentifierRole::Attacker);
            let is_released = match released {
                Some(released) => released.get(position) == Some(&true),
                None => is_attackers && unit.marking.held.is_none(),
            };

            let is_benign = is_released && may_be_benign(position, &uuid) && guard.check_unit(schema, &unit).is_some();
            let is_indicator = is_attackers && !is_benign && schema.is_for_detection(&unit) && !has_expired(&unit, now);
            if is_indicator && !tally.types.contains(&unit.type_name) {
                tally.types.insert(unit.type_name.clone());
            }

            // Without a stated PAP, each hub applies its own default.
            let is_blockable = is_indicator && is_released && tally.stated_pap(&unit.marking) <= Some(Pap::Green);
            tally
                .values
                .insert(uuid, TalliedValue { marking: unit.marking.clone(), is_released, is_indicator, is_blockable });
        }
        tally
    }

    /// The PAP of a marking in this edition, unless it is only the default.
    pub(super) fn stated_pap(&self, marking: &Marking) -> Option<Pap> {
        (marking.pap != Pap::Amber || self.states_pap_amber).then_some(marking.pap)
    }

    pub(super) fn is_blockable(&self, value: &ObjectUuid) -> bool {
        self.values.get(value).is_some_and(|value| value.is_blockable)
    }

    pub(super) fn count(&self, is_counted: fn(&TalliedValue) -> bool) -> usize {
        self.values.values().filter(|value| is_counted(value)).count()
    }

    pub(super) fn to_counts(&self, ignored_lines: usize) -> FeedCounts {
        let blockable = self.count(|value| value.is_blockable);
        let held = self.count(|value| !value.is_released);
        FeedCounts { blockable, held, ignored: ignored_lines.saturating_add(self.values.len() - blockable - held) }
    }
}
