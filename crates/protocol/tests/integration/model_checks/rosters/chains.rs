//! The rosters that can be proposed, and the real chains that hubs build from them.
//!
//! A state of the model names a chain by a number. Each distinct call of `RosterChain::accept` is made once.

use std::collections::HashMap;
use std::sync::Mutex;

use cresset_protocol::codec;
use cresset_protocol::ids::{HubId, PolicyDigest, RosterDigest};
use cresset_protocol::membership::chain::RosterAcceptance;
use cresset_protocol::membership::digest::{consortium_id, roster_digest};
use cresset_protocol::membership::roster::{HubStatus, RosterBody};
use cresset_protocol::membership::{RosterChain, VerifiedRoster};

use crate::membership::fixtures::{FakeVerifier, NOW, founding_body, hub, officer, sign};

/// The first four can be founding officers. The others replace them.
pub(super) const ROLES: [&str; 7] =
    ["officer-1", "officer-2", "officer-3", "officer-4", "officer-5", "officer-6", "officer-7"];
pub(super) const FOUNDERS: Officers = 0b000_1111;
pub(super) const SUCCESSORS: Officers = 0b111_0000;

/// The hub that rosters remove. It takes no part in the model.
const FOURTH_HUB: HubId = HubId([4; 16]);

/// A set of officers, with one bit for each of [`ROLES`].
pub(super) type Officers = u8;

/// How a proposal differs from the draft that the chain gives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Change {
    Policy,
    RemoveHub,
    ActivateHub,
    ReplaceOfficers,
    /// The proposal that officers make after they have abandoned the others.
    SecondAttempt,
}

pub(super) struct Proposal {
    /// The changes that lead to this proposal, for counterexamples.
    pub(super) name: String,
    pub(super) change: Change,
    /// Counts the versions after the initial one, from 0.
    pub(super) round: usize,
    /// The proposals that a chain must accept first, in order.
    pub(super) ancestors: Vec<usize>,
    /// The officers whose tools offer to sign it. Nobody, if `check_unsigned` refuses it.
    pub(super) officers: Officers,
    body: RosterBody,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct ChainId(u16);

impl ChainId {
    /// Versions 0 and 1, which every hub has at the start.
    pub(super) const INITIAL: Self = Self(0);
}

/// What the properties ask about a chain.
#[derive(Clone, Copy)]
pub(super) struct ChainFacts {
    /// The roster that determines membership.
    pub(super) effective: RosterDigest,
    /// The number of versions after the initial one.
    pub(super) rounds: usize,
    pub(super) is_disputed: bool,
    pub(super) has_resolution: bool,
    pub(super) has_new_officers: bool,
    pub(super) is_replacement_final: bool,
    /// Some roster of the chain removes the fourth hub, though it may be one of two twins.
    pub(super) has_removal: bool,
    pub(super) is_removal_final: bool,
    pub(super) is_hub_active: bool,
    pub(super) is_hub_taken_out: bool,
}

/// The result of offering a roster to a chain.
#[derive(Clone, Copy)]
pub(super) struct Outcome {
    pub(super) chain: ChainId,
    /// The roster is a valid twin that the chain does not store, so the hub must keep the evidence itself.
    pub(super) is_rival: bool,
}

pub(super) struct Chains {
    pub(super) proposals: Vec<Proposal>,
    cache: Mutex<Cache>,
}

struct Cache {
    chains: Vec<KnownChain>,
    /// Chains count as equal if they stored the same rosters in the same order, whoever signed them.
    ids: HashMap<(ChainId, usize), ChainId>,
}

struct KnownChain {
    chain: RosterChain,
    facts: ChainFacts,
    /// By proposal and set of signers.
    outcomes: Vec<[Option<Outcome>; 1 << ROLES.len()]>,
}

impl KnownChain {
    fn new(chain: RosterChain, proposals: usize) -> Self {
        Self { facts: collect_facts(&chain), chain, outcomes: vec![[None; _]; proposals] }
    }
}

impl Chains {
    /// Proposes each change of `rounds` after every roster, and after every pair of twins, of the round before.
    pub(super) fn new(officers: usize, quorum: u32, rounds: &[&[Change]]) -> Self {
        let initial = found_consortium(officers, quorum);
        let mut proposals = Vec::new();
        add_proposals(&mut proposals, &initial, &[], rounds);

        let cache = Cache { chains: vec![KnownChain::new(initial, proposals.len())], ids: HashMap::new() };
        Self { proposals, cache: Mutex::new(cache) }
    }

    pub(super) fn facts(&self, chain: ChainId) -> ChainFacts {
        self.cache.lock().unwrap().chains[usize::from(chain.0)].facts
    }

    /// Offers a proposal with the signatures of `signers`. The chain alone decides whether they suffice.
    pub(super) fn offer(&self, id: ChainId, proposal: usize, signers: Officers) -> Outcome {
        let mut cache = self.cache.lock().unwrap();
        let known = &cache.chains[usize::from(id.0)];
        if let Some(outcome) = known.outcomes[proposal][usize::from(signers)] {
            return outcome;
        }

        let mut chain = known.chain.clone();
        let signed = sign(&self.proposals[proposal].body, &to_roles(signers));
        let acceptance = chain.accept(&signed, NOW, &FakeVerifier);

        let is_stored = chain.by_digest(&roster_digest(&signed.body)).is_some();
        let mut outcome = Outcome { chain: id, is_rival: false };
        if let Ok(RosterAcceptance::Twin(evidence)) = &acceptance {
            evidence.verify(&chain, NOW, &FakeVerifier).expect("evidence of a conflict must verify");
            outcome.is_rival = !is_stored;
        }

        if is_stored && matches!(acceptance, Ok(RosterAcceptance::Newer(_) | RosterAcceptance::Twin(_))) {
            let unused = ChainId(u16::try_from(cache.chains.len()).unwrap());
            outcome.chain = *cache.ids.entry((id, proposal)).or_insert(unused);
            if outcome.chain == unused {
                cache.chains.push(KnownChain::new(chain, self.proposals.len()));
            }
        } else {
            assert!(chain.to_file() == known.chain.to_file(), "a roster that is not stored has changed the chain");
        }

        cache.chains[usize::from(id.0)].outcomes[proposal][usize::from(signers)] = Some(outcome);
        outcome
    }
}

fn found_consortium(officers: usize, quorum: u32) -> RosterChain {
    let roles = &ROLES[..officers];
    let body = RosterBody { officers: roles.iter().copied().map(officer).collect(), quorum, ..founding_body() };
    let founding = sign(&body, roles);
    let mut chain = RosterChain::found(&consortium_id(&founding.body), &founding, &FakeVerifier).unwrap();

    let hubs = vec![hub(1, "AT"), hub(2, "EE"), hub(3, "LU"), hub(4, "PT")];
    let first = RosterBody { hubs, ..chain.draft() };
    chain.accept(&sign(&first, roles), NOW, &FakeVerifier).unwrap();
    chain
}

/// Adds the proposals that follow `chain`, and then those that follow them.
fn add_proposals(proposals: &mut Vec<Proposal>, chain: &RosterChain, ancestors: &[usize], rounds: &[&[Change]]) {
    let Some((changes, later_rounds)) = rounds.split_first() else { return };

    let mut valid = Vec::new();
    for change in *changes {
        let proposal = propose(proposals, chain, ancestors, *change);
        if proposal.officers != 0 {
            valid.push(proposals.len());
        }
        proposals.push(proposal);
    }

    for (position, first) in valid.iter().enumerate() {
        let single = extend_chain(chain, &proposals[*first]);
        add_proposals(proposals, &single, &[ancestors, &[*first]].concat(), later_rounds);

        for second in &valid[position + 1..] {
            let disputed = extend_chain(&single, &proposals[*second]);
            add_proposals(proposals, &disputed, &[ancestors, &[*first, *second]].concat(), later_rounds);
        }
    }
}

fn propose(earlier: &[Proposal], chain: &RosterChain, ancestors: &[usize], change: Change) -> Proposal {
    let mut body = chain.draft();
    // Proposals of one version must differ even if their changes have no effect.
    body.policy = Some(PolicyDigest([change as u8; 32]));
    match change {
        Change::Policy | Change::SecondAttempt => {}
        Change::RemoveHub => body.hubs[3].status = HubStatus::Removed,
        Change::ActivateHub => body.hubs[3].status = HubStatus::Active,
        Change::ReplaceOfficers => {
            body.officers = to_roles(SUCCESSORS).into_iter().map(officer).collect();
            body.quorum = 2;
        }
    }

    let is_signable = chain.check_unsigned(&codec::encode(&body), NOW).is_ok();
    let officers = if is_signable { list_officers(&chain.effective()) } else { 0 };

    let parents = &ancestors[ancestors.len().saturating_sub(body.predecessors.len())..];
    let parent_names = Vec::from_iter(parents.iter().map(|parent| earlier[*parent].name.as_str()));
    let name = format!("{change:?}({})", parent_names.join(" + "));

    Proposal { name, change, round: count_rounds(chain), ancestors: ancestors.to_vec(), officers, body }
}

fn extend_chain(chain: &RosterChain, proposal: &Proposal) -> RosterChain {
    let mut extended = chain.clone();
    extended.accept(&sign(&proposal.body, &to_roles(proposal.officers)), NOW, &FakeVerifier).unwrap();
    extended
}

fn collect_facts(chain: &RosterChain) -> ChainFacts {
    let effective = chain.effective();
    let before = chain.before(&effective).unwrap();
    let removes_hub =
        |roster: &VerifiedRoster| roster.hub(&FOURTH_HUB).is_some_and(|hub| hub.status == HubStatus::Removed);

    ChainFacts {
        effective: effective.digest(),
        rounds: count_rounds(chain),
        is_disputed: chain.is_disputed(),
        has_resolution: chain.iter().any(|roster| roster.body().predecessors.len() == 2),
        has_new_officers: list_officers(&effective) == SUCCESSORS,
        is_replacement_final: list_officers(before) == SUCCESSORS,
        has_removal: chain.iter().any(|roster| removes_hub(roster)),
        is_removal_final: removes_hub(before),
        is_hub_active: effective.is_active(&FOURTH_HUB),
        is_hub_taken_out: chain.taken_out_by_twins().contains(&FOURTH_HUB),
    }
}

fn count_rounds(chain: &RosterChain) -> usize {
    usize::try_from(chain.current().version().0).unwrap() - 1
}

fn list_officers(roster: &VerifiedRoster) -> Officers {
    let mut officers = 0;
    for officer in &roster.body().officers {
        officers |= 1 << ROLES.iter().position(|role| *role == officer.role).unwrap();
    }
    officers
}

fn to_roles(officers: Officers) -> Vec<&'static str> {
    (0..ROLES.len()).filter(|bit| officers & (1 << bit) != 0).map(|bit| ROLES[bit]).collect()
}
