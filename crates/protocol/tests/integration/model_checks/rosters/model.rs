//! Officers who sign proposals, thieves of their keys, and a network that shows any roster to any hub in any order.

use std::collections::HashMap;
use std::fmt;
use std::sync::{Arc, Mutex};

use stateright::{Model, Property};

use super::chains::{ChainFacts, ChainId, Chains, Change, FOUNDERS, Officers, ROLES, SUCCESSORS};

const HUBS: usize = 3;
const PROPOSALS_MAX: usize = 32;
const ROUNDS_MAX: usize = 3;

#[derive(Clone, Copy)]
pub(super) struct Setting {
    pub(super) officers: usize,
    pub(super) quorum: u32,
    /// The changes that can be proposed for each further version.
    pub(super) rounds: &'static [&'static [Change]],
    /// Keys that sign every proposal from the start.
    pub(super) stolen: Officers,
    /// All founding keys can leak once this holds for every hub.
    pub(super) leak_after: Option<fn(&ChainFacts) -> bool>,
    pub(super) abandonment: Abandonment,
    pub(super) defect: Option<Defect>,
}

/// What officers can do, once, if no proposal for the first version has a quorum of their signatures.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Abandonment {
    Never,
    /// They move their journals away, and agree to sign only a new proposal. The old signatures still exist.
    Agreed,
    /// They move their journals away, but may still sign the old proposals.
    WithoutAgreement,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Defect {
    NoJournal,
    /// Hubs forget a twin that their chain does not store.
    DiscardsEvidence,
    /// Hubs do not apply `RosterChain::taken_out_by_twins`.
    IgnoresRemovalByTwin,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct State {
    /// The signers of each proposal.
    signatures: [Officers; PROPOSALS_MAX],
    /// The officers whose journal has an entry for each round.
    journals: [Officers; ROUNDS_MAX],
    /// Sorted, because hubs are interchangeable.
    pub(super) hubs: [Hub; HUBS],
    pub(super) has_leaked: bool,
    pub(super) has_abandoned: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Hub {
    chain: ChainId,
    /// The hub keeps a twin of a final version beside its chain.
    pub(super) has_rival: bool,
}

/// A proposal's index, which counterexamples show by its name.
#[derive(Clone, PartialEq)]
pub(super) struct ProposalId(usize, Arc<str>);

impl fmt::Debug for ProposalId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.1)
    }
}

#[derive(Clone, Debug, PartialEq)]
pub(super) enum Action {
    Sign {
        officer: usize,
        proposal: ProposalId,
    },
    /// `hub` is a position in the sorted [`State::hubs`], and `signers` is a bit set.
    Offer {
        hub: usize,
        proposal: ProposalId,
        signers: Officers,
    },
    Abandon,
    Leak,
}

pub(super) struct RosterModel {
    pub(super) setting: Setting,
    properties: Vec<Property<Self>>,
    chains: Chains,
    ids: Vec<ProposalId>,
    finishable: Mutex<HashMap<State, bool>>,
}

impl RosterModel {
    pub(super) fn new(setting: Setting, properties: &[Property<Self>]) -> Self {
        let chains = Chains::new(setting.officers, setting.quorum, setting.rounds);
        let proposals = chains.proposals.iter().enumerate();
        let ids = Vec::from_iter(proposals.map(|(index, proposal)| ProposalId(index, proposal.name.as_str().into())));
        assert!(ids.len() <= PROPOSALS_MAX);

        Self { setting, properties: properties.to_vec(), chains, ids, finishable: Mutex::default() }
    }

    pub(super) fn facts(&self, hub: &Hub) -> ChainFacts {
        self.chains.facts(hub.chain)
    }

    /// Whether no roster that exists would change anything at this hub.
    pub(super) fn has_seen_all(&self, state: &State, hub: usize) -> bool {
        let mut offers = Vec::new();
        self.add_offers(state, hub, &mut offers);
        offers.is_empty()
    }

    /// Whether all hubs have the same undisputed roster of the last version.
    pub(super) fn is_finished(&self, state: &State) -> bool {
        let first = self.facts(&state.hubs[0]).effective;
        let mut chains = state.hubs.iter().map(|hub| self.facts(hub));
        chains.all(|chain| chain.effective == first && !chain.is_disputed && chain.rounds == self.setting.rounds.len())
    }

    /// Whether some sequence of actions leads to a finished state.
    ///
    /// Stateright's `eventually` would demand that of every sequence. The search ends because no action can be undone.
    pub(super) fn can_finish(&self, state: &State) -> bool {
        if let Some(known) = self.finishable.lock().unwrap().get(state) {
            return *known;
        }

        let can_finish = self.is_finished(state) || self.next_states(state).iter().any(|next| self.can_finish(next));
        self.finishable.lock().unwrap().insert(state.clone(), can_finish);
        can_finish
    }

    /// The keys that have signed everything.
    fn list_stolen_keys(&self, state: &State) -> Officers {
        if state.has_leaked { (1 << self.setting.officers) - 1 } else { self.setting.stolen }
    }

    /// Adds each offer that changes the hub.
    fn add_offers(&self, state: &State, hub: usize, actions: &mut Vec<Action>) {
        for id in &self.ids {
            let signatures = state.signatures[id.0] | self.list_stolen_keys(state);

            // One foreign signature invalidates a roster, so the two groups of officers are tried apart.
            for signers in [signatures & FOUNDERS, signatures & SUCCESSORS] {
                if signers != 0 && self.offer(state.hubs[hub], id.0, signers) != state.hubs[hub] {
                    actions.push(Action::Offer { hub, proposal: id.clone(), signers });
                }
            }
        }
    }

    fn offer(&self, hub: Hub, proposal: usize, signers: Officers) -> Hub {
        let outcome = self.chains.offer(hub.chain, proposal, signers);
        let keeps_rival = outcome.is_rival && self.setting.defect != Some(Defect::DiscardsEvidence);
        Hub { chain: outcome.chain, has_rival: hub.has_rival || keeps_rival }
    }

    /// The honest officers who would sign a proposal now.
    fn list_willing_officers(&self, state: &State, index: usize) -> Officers {
        let proposal = &self.chains.proposals[index];
        let is_open = match proposal.change {
            // Only thieves bring a removed hub back.
            Change::ActivateHub => false,
            Change::SecondAttempt => state.has_abandoned,
            _ => proposal.round > 0 || !state.has_abandoned || self.setting.abandonment != Abandonment::Agreed,
        };

        let journal = if self.setting.defect == Some(Defect::NoJournal) { 0 } else { state.journals[proposal.round] };
        let willing = proposal.officers & !(self.list_stolen_keys(state) | state.signatures[index] | journal);
        if is_open && willing != 0 && self.can_verify_ancestors(state, index) { willing } else { 0 }
    }

    /// Whether somebody can show an officer a valid chain that the proposal continues.
    fn can_verify_ancestors(&self, state: &State, index: usize) -> bool {
        let mut chain = ChainId::INITIAL;
        for ancestor in &self.chains.proposals[index].ancestors {
            let signatures = state.signatures[*ancestor] | self.list_stolen_keys(state);
            let signers = signatures & self.chains.proposals[*ancestor].officers;
            let next = self.chains.offer(chain, *ancestor, signers).chain;
            if next == chain {
                return false;
            }
            chain = next;
        }
        true
    }

    /// Officers judge by their own signatures and by the hubs. They cannot know what a thief has signed.
    fn can_abandon(&self, state: &State) -> bool {
        if self.setting.abandonment == Abandonment::Never || state.has_abandoned {
            return false;
        }

        let is_in_first_round = state.journals[0] != 0 && state.journals[1] == 0;
        let lacks_quorum = state.signatures.iter().all(|signers| signers.count_ones() < self.setting.quorum);
        is_in_first_round && lacks_quorum && state.hubs.iter().all(|hub| hub.chain == ChainId::INITIAL)
    }

    fn can_leak(&self, state: &State) -> bool {
        let Some(condition) = self.setting.leak_after else { return false };
        !state.has_leaked && state.hubs.iter().all(|hub| condition(&self.facts(hub)))
    }
}

impl Model for RosterModel {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        let hubs = [Hub { chain: ChainId::INITIAL, has_rival: false }; HUBS];
        vec![State { signatures: [0; _], journals: [0; _], hubs, has_leaked: false, has_abandoned: false }]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        for hub in 0..HUBS {
            self.add_offers(state, hub, actions);
        }

        for id in &self.ids {
            let willing = self.list_willing_officers(state, id.0);
            for officer in (0..ROLES.len()).filter(|officer| willing & (1 << officer) != 0) {
                actions.push(Action::Sign { officer, proposal: id.clone() });
            }
        }

        if self.can_abandon(state) {
            actions.push(Action::Abandon);
        }
        if self.can_leak(state) {
            actions.push(Action::Leak);
        }
    }

    fn next_state(&self, state: &State, action: Action) -> Option<State> {
        let mut next = state.clone();
        match action {
            Action::Sign { officer, proposal } => {
                next.signatures[proposal.0] |= 1 << officer;
                next.journals[self.chains.proposals[proposal.0].round] |= 1 << officer;
            }
            Action::Offer { hub, proposal, signers } => {
                next.hubs[hub] = self.offer(state.hubs[hub], proposal.0, signers);
                next.hubs.sort();
            }
            Action::Abandon => {
                next.has_abandoned = true;
                next.journals = [0; _];
            }
            Action::Leak => {
                next.has_leaked = true;
                // What the founders signed themselves no longer matters, and forgetting it merges states.
                for officers in next.signatures.iter_mut().chain(&mut next.journals) {
                    *officers &= SUCCESSORS;
                }
            }
        }
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        self.properties.clone()
    }
}
