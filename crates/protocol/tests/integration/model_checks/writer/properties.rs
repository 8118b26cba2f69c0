//! What must hold in every state of the writer model, and which states a check must reach to mean anything.

use stateright::Property;

use super::model::WriterModel;
use super::runs::{Log, Promise};
use super::state::State;

type WriterProperty = Property<WriterModel>;

/// Also rules out a longer head that does not continue a shorter one.
pub(super) fn one_root_per_size() -> WriterProperty {
    WriterProperty::always("never two roots for one size", |_, state| {
        let longest = state.signatures.last().unwrap();
        state.signatures.iter().all(|log| longest.starts_with(log))
    })
}

pub(super) fn peers_see_no_fork() -> WriterProperty {
    WriterProperty::always("the stored note never contradicts a peer's copy", |_, state| {
        let is_consistent =
            |log: &Log| log.starts_with(&state.database.signed) || state.database.signed.starts_with(log);
        state.peers.iter().all(is_consistent)
    })
}

pub(super) fn no_acknowledged_leaf_lost() -> WriterProperty {
    WriterProperty::always("no acknowledged leaf is lost", |model, state| {
        let is_gate_open = state.current.as_ref().is_some_and(|process| process.is_gate_open);
        state.iter_promises().all(|(leaf, promise)| match promise {
            // A backup may lack the leaf, which must keep the gate closed until a peer gives it back. Or it has the leaf
            // in the pending head, which is signed again.
            Promise::Signed { index } if was_restored(model, state) => {
                !is_gate_open || state.database.keeps(leaf, Promise::Pending { index })
            }
            _ => state.database.keeps(leaf, promise),
        })
    })
}

pub(super) fn reaches_all_signed() -> WriterProperty {
    WriterProperty::sometimes("all leaves are signed after all faults", |model, state| {
        let budget = state.budget;
        budget.failures + budget.crashes + budget.restores + budget.failovers == 0 && is_all_signed(model, state)
    })
}

pub(super) fn reaches_unsigned_promises() -> WriterProperty {
    WriterProperty::sometimes("the writer is down with a queued and a pending leaf", |_, state| {
        let has_queued = state.promises.contains(&Some(Promise::Queued));
        let has_pending = state.iter_promises().any(|(_, promise)| matches!(promise, Promise::Pending { .. }));
        state.current.is_none() && has_queued && has_pending
    })
}

pub(super) fn reaches_lost_signature() -> WriterProperty {
    WriterProperty::sometimes("the writer is down between a signature and its note", |_, state| {
        state.current.is_none() && state.signatures.last() != Some(&state.database.signed)
    })
}

pub(super) fn reaches_recovery() -> WriterProperty {
    WriterProperty::sometimes("the writer continues a log that a peer gave back", |_, state| {
        state.has_recovered && state.peers.iter().all(|log| state.database.signed > *log)
    })
}

pub(super) fn reaches_two_signers() -> WriterProperty {
    WriterProperty::sometimes("two writers use the token at once", |_, state| {
        [&state.current, &state.replaced].iter().all(|process| process.as_ref().is_some_and(|p| p.signing.is_some()))
    })
}

fn was_restored(model: &WriterModel, state: &State) -> bool {
    state.budget.restores < model.setting.budget.restores
}

fn is_all_signed(model: &WriterModel, state: &State) -> bool {
    (1..=model.setting.budget.appends).all(|leaf| state.database.signed.leaves().contains(&leaf))
}
