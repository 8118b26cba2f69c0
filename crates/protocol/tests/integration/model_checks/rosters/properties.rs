//! What must hold in every state of the roster model, and which states a check must reach to mean anything.

use stateright::Property;

use super::model::{Defect, Hub, RosterModel, State};

type RosterProperty = Property<RosterModel>;

pub(super) fn no_conflict() -> RosterProperty {
    RosterProperty::always("no hub sees two rosters of one version", |model, state| {
        !state.hubs.iter().any(|hub| reports_conflict(model, hub))
    })
}

pub(super) fn hubs_converge() -> RosterProperty {
    RosterProperty::always("hubs that have seen all rosters agree", |model, state| list_splits(model, state).is_empty())
}

pub(super) fn split_is_reported() -> RosterProperty {
    RosterProperty::always("hubs that have seen all rosters agree, or one reports a conflict", |model, state| {
        list_splits(model, state).iter().all(|pair| pair.iter().any(|hub| reports_conflict(model, hub)))
    })
}

pub(super) fn split_is_reported_by_both() -> RosterProperty {
    RosterProperty::always("hubs that have seen all rosters agree, or both report a conflict", |model, state| {
        list_splits(model, state).iter().flatten().all(|hub| reports_conflict(model, hub))
    })
}

pub(super) fn replaced_keys_stay_out() -> RosterProperty {
    RosterProperty::always("replaced keys stay out", |model, state| {
        !state.has_leaked || state.hubs.iter().all(|hub| model.facts(hub).has_new_officers)
    })
}

pub(super) fn removed_hub_stays_out() -> RosterProperty {
    RosterProperty::always("a removed hub stays out", |model, state| {
        state.hubs.iter().all(|hub| {
            let chain = model.facts(hub);
            let is_taken_out = chain.is_hub_taken_out && model.setting.defect != Some(Defect::IgnoresRemovalByTwin);
            let must_be_out = chain.has_removal || state.has_leaked;
            !must_be_out || !chain.is_hub_active || is_taken_out
        })
    })
}

pub(super) fn officers_can_finish() -> RosterProperty {
    RosterProperty::always("officers can bring all hubs to the last version", RosterModel::can_finish)
}

pub(super) fn reaches_last_version() -> RosterProperty {
    RosterProperty::sometimes("all hubs have the last version", RosterModel::is_finished)
}

pub(super) fn reaches_second_attempt() -> RosterProperty {
    RosterProperty::sometimes("officers finish after they abandoned proposals", |model, state| {
        state.has_abandoned && model.is_finished(state)
    })
}

pub(super) fn reaches_resolution() -> RosterProperty {
    RosterProperty::sometimes("all hubs have resolved a conflict", |model, state| {
        model.is_finished(state) && state.hubs.iter().all(|hub| model.facts(hub).has_resolution)
    })
}

pub(super) fn reaches_split() -> RosterProperty {
    RosterProperty::sometimes("two hubs are split", |model, state| !list_splits(model, state).is_empty())
}

pub(super) fn reaches_removal_by_twin() -> RosterProperty {
    RosterProperty::sometimes("one of two twins removes a hub", |model, state| {
        state.hubs.iter().any(|hub| model.facts(hub).is_hub_taken_out)
    })
}

pub(super) fn reaches_use_of_leaked_keys() -> RosterProperty {
    RosterProperty::sometimes("leaked keys have signed a rival", |_, state| {
        state.has_leaked && state.hubs.iter().all(|hub| hub.has_rival)
    })
}

fn reports_conflict(model: &RosterModel, hub: &Hub) -> bool {
    hub.has_rival || model.facts(hub).is_disputed
}

/// The pairs of hubs that have seen all rosters, and still differ.
fn list_splits(model: &RosterModel, state: &State) -> Vec<[Hub; 2]> {
    let mut splits = Vec::new();
    for (first, second) in [(0, 1), (0, 2), (1, 2)] {
        let pair = [state.hubs[first], state.hubs[second]];
        let [one, other] = pair.map(|hub| model.facts(&hub));

        let is_agreed = one.effective == other.effective && one.is_disputed == other.is_disputed;
        if !is_agreed && model.has_seen_all(state, first) && model.has_seen_all(state, second) {
            splits.push(pair);
        }
    }
    splits
}
