//! Exhaustive checks of the real roster chain and the real log writer, in small models of their environment.
//!
//! `docs/contributing/model-checks.md` states the bounds. Update it when you change a setting.

mod rosters;
mod writer;

use std::fmt::Debug;
use std::hash::Hash;

use stateright::{Checker, Expectation, HasDiscoveries, Model};

/// Visits every state of a model. No `always` property may fail, and each `sometimes` property must hold somewhere.
fn assert_properties_hold<M>(model: M)
where
    M: Model + Send + Sync + 'static,
    M::State: Clone + Debug + Hash + PartialEq + Send + Sync,
    M::Action: Clone + Debug + PartialEq,
{
    let checker = model.checker().finish_when(HasDiscoveries::AnyFailures).spawn_bfs().join();

    // A counterexample ends the search early, so it must be reported before any state that was not reached.
    for (name, path) in checker.discoveries() {
        let is_example = checker.model().property(name).expectation == Expectation::Sometimes;
        assert!(is_example, "\"{name}\" fails after {:?}", path.into_actions());
    }
    checker.assert_properties();
    println!("{} states", checker.unique_state_count());
}

/// Asserts that the only property of a model has a counterexample.
fn assert_property_fails<M>(model: M)
where
    M: Model + Send + Sync + 'static,
    M::State: Clone + Debug + Hash + PartialEq + Send + Sync,
    M::Action: Clone + Debug + PartialEq,
{
    let properties = model.properties();
    let [property] = properties.as_slice() else { panic!("name exactly one property that must fail") };

    let checker = model.checker().spawn_bfs().join();
    let actions = checker.assert_any_discovery(property.name).into_actions();
    assert!(!actions.is_empty(), "\"{}\" already fails in the initial state", property.name);
    println!("\"{}\" fails after {actions:?}", property.name);
}
