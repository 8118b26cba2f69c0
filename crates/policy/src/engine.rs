//! The policy engine: evaluates the active Cedar policy bundles and caches the decisions.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::{Arc, PoisonError, RwLock};

use cedar_policy::{Authorizer, Decision as CedarDecision, EntityUid, Policy, PolicyId, PolicySet, Response, Schema};
use cresset_protocol::codec;
use cresset_protocol::hash::sha256;
use cresset_protocol::ids::{HubId, PolicyDigest};
use cresset_protocol::membership::roster::{HubStatus, PqCustody};
use cresset_protocol::object::marking::Tlp;

use crate::bundle::{Layer, PolicyBundle};
use crate::cedar::{CedarInput, EntityBuilder, IdentifierForm, is_embargoed, is_expired};
use crate::decision::{DEFAULT_DENY, Decision, EVALUATION_FAILED, Obligation, Outcome, Rule};
use crate::input::{CarrierScope, Client, DecisionContext, DecisionInput, HubPrincipal, MarkingClass, PolicyAction};
use crate::sharing::{NOTICES, SharingTable};

mod load;

pub use crate::error::{EngineError, RuleAnnotationError};
pub(crate) use load::{EngineBuilder, includes_action, is_impossible_policy_warning, list_words};

/// The engine version recorded with every decision. It identifies behaviour, so it is kept across a Cedar update that passes the
/// `released_engines` test. If any decision changes, see [`mod@crate::replay`].
pub const ENGINE_VERSION: &str = "cedar-policy/4.14 cresset-policy/3";

/// Ends the engine version of a history release, in which `context.history` is set. Verifiers that predate history report these
/// releases as not replayed, instead of as invalid.
pub const HISTORY_SUFFIX: &str = "+history";

/// Follows [`ENGINE_VERSION`], before any `+history`, in a table that records a source or a ceiling. Earlier verifiers report
/// such a table as not replayed.
pub const TERMS_SUFFIX: &str = "+terms";

/// Maximum number of cached decisions. A full cache is cleared, which affects only speed.
const DECISIONS_CACHED_MAX: usize = 1 << 16;

/// The Cedar action whose `permit` rules attach obligations, such as redactions, to a release.
const OBLIGE: &str = "oblige";

/// Evaluates decision inputs against a set of loaded bundles.
pub struct Engine {
    policies_by_action: BTreeMap<&'static str, ActionPolicies>,
    schema: Schema,
    rules: BTreeMap<String, Arc<Rule>>,
    obligations: BTreeMap<String, Obligation>,
    /// Whether any obligation generalises identifiers.
    generalises: bool,
    /// The default TLP that each rule assigns to unlabelled content, by rule id.
    defaults: BTreeMap<String, Tlp>,
    bundles: Vec<PolicyDigest>,
    schema_digest: [u8; 32],
    reads_clock: bool,
    reads_anchoring: bool,
    reads_source: bool,
    sharing: SharingTable,
    mentions_sector: bool,
    mentions_public_body: bool,
    /// Whether a rule reads when an embargo or a retention period ends, and not only whether it has.
    mentions_deadline: bool,
    entity_builder: EntityBuilder,
    cache: RwLock<HashMap<[u8; 32], Arc<Decision>>>,
}

/// The policies of one action. Split by action because Cedar evaluates every policy in a set.
struct ActionPolicies {
    action: EntityUid,
    policies: PolicySet,
}

/// An input in two variants. `generalised` is set, and decides the action, if policy blurs the identifier (to its /24, say).
struct CedarInputs {
    exact: CedarInput,
    generalised: Option<CedarInput>,
}

impl Engine {
    /// Creates an engine with only the built-in baseline policy.
    ///
    /// # Errors
    /// Fails only if the built-in baseline is invalid, which a test rules out.
    pub fn baseline() -> Result<Self, EngineError> {
        Self::with_bundles(&[PolicyBundle::baseline()])
    }

    /// Digests of the bundles in force, baseline first.
    pub fn bundles(&self) -> &[PolicyDigest] {
        &self.bundles
    }

    /// SHA-256 of the schema.
    pub fn schema_digest(&self) -> [u8; 32] {
        self.schema_digest
    }

    /// The sharing table of the national bundle. Empty if there is none.
    pub fn sharing(&self) -> &SharingTable {
        &self.sharing
    }

    /// The rules of the sharing table that keep an own object with these classes until a second person approves it, whoever is
    /// addressed.
    pub fn second_person_rules(&self, classes: &[MarkingClass], context: &DecisionContext) -> Vec<Arc<Rule>> {
        if !self.sharing.limits.iter().any(|limit| limit.second_person) {
            return Vec::new();
        }

        // These rules do not look at the recipient, so any hub will do.
        let anybody = HubPrincipal {
            hub: HubId([0; HubId::LEN]),
            country: context.own_country,
            jurisdiction: context.own_country,
            status: HubStatus::Active,
            roles: BTreeSet::new(),
            groups: BTreeSet::new(),
            named: false,
            pq: PqCustody::Token,
            refused_by: BTreeSet::new(),
        };
        let mut rules = BTreeMap::new();
        for class in classes {
            let input = DecisionInput::release(class.clone(), anybody.clone(), context.clone());
            let key = sha256(&[OBLIGE.as_bytes(), &self.compute_cache_key(&input)]);
            let decision = self.get_or_decide(key, || self.evaluate_limits_obligations(&input));
            rules.extend(decision.rules.iter().map(|rule| (rule.id.clone(), rule.clone())));
        }
        rules.into_values().collect()
    }

    /// Names the limits whose obligation applies to an input, even if the input itself is forbidden.
    fn evaluate_limits_obligations(&self, input: &DecisionInput) -> Decision {
        let exact = self.entity_builder.build_input(input, IdentifierForm::Exact, None).ok();
        let Some(obliging) = exact.and_then(|exact| self.run_authorizer(&exact, OBLIGE, None)) else {
            return self.build_denial(BTreeSet::from([EVALUATION_FAILED]));
        };
        let mut rule_ids = collect_deciding_rule_ids(&obliging);
        rule_ids.retain(|id| self.is_limit(id));
        self.build_permit(BTreeSet::new(), rule_ids)
    }

    /// Whether a rule was compiled from a `[[limit]]`.
    pub fn is_limit(&self, rule: &str) -> bool {
        self.rule(rule).is_some_and(|rule| rule.layer == Layer::National) && self.sharing.limit_of_rule(rule).is_some()
    }

    pub fn rule(&self, id: &str) -> Option<&Arc<Rule>> {
        self.rules.get(id)
    }

    /// Whether a rule takes part in the decisions about an action.
    pub(crate) fn has_rule_for(&self, action: PolicyAction, rule: &str) -> bool {
        self.policies_by_action
            .get(action.name())
            .is_some_and(|set| set.policies.policy(&PolicyId::new(rule)).is_some())
    }

    /// The obligation that a rule imposes, if any.
    pub fn obligation(&self, rule: &str) -> Option<Obligation> {
        self.obligations.get(rule).copied()
    }

    /// Whether this engine has every `second-person` rule of `other`, unchanged. If so, every release that needed approval under
    /// `other` still does, because no rule can lift an obligation.
    pub fn keeps_second_person(&self, other: &Self) -> bool {
        for (rule, obligation) in &other.obligations {
            if *obligation != Obligation::SecondPerson {
                continue;
            }

            let Some(previous) = other.serialise_obligation_rule(rule) else { return false };
            if self.serialise_obligation_rule(rule) != Some(previous) {
                return false;
            }
        }
        true
    }

    fn serialise_obligation_rule(&self, rule: &str) -> Option<serde_json::Value> {
        self.policies_by_action.get(OBLIGE)?.policies.policy(&PolicyId::new(rule))?.to_json().ok()
    }

    /// Every rule, by id.
    pub fn rules(&self) -> impl Iterator<Item = &Arc<Rule>> {
        self.rules.values()
    }

    /// Returns a rule's action (the input's, or `oblige`), its policy, and the Cedar input that it was evaluated on.
    pub(crate) fn find_policy_and_input(
        &self,
        input: &DecisionInput,
        rule: &str,
    ) -> Option<(&EntityUid, &Policy, CedarInput)> {
        let id = PolicyId::new(rule);
        let find = |action: &str| {
            let rulebook = self.policies_by_action.get(action)?;
            Some((&rulebook.action, rulebook.policies.policy(&id)?))
        };

        let CedarInputs { exact, generalised } = self.build_cedar_inputs(input, None)?;
        match find(input.question.name()) {
            Some((action, policy)) => Some((action, policy, generalised.unwrap_or(exact))),
            None => find(OBLIGE).map(|(action, policy)| (action, policy, exact)),
        }
    }

    /// Decides an input, using the cache.
    pub fn decide(&self, input: &DecisionInput) -> Arc<Decision> {
        self.get_or_decide(self.compute_cache_key(input), || self.evaluate(input))
    }

    fn get_or_decide(&self, key: [u8; 32], evaluate: impl FnOnce() -> Decision) -> Arc<Decision> {
        let cached = self.cache.read().unwrap_or_else(PoisonError::into_inner).get(&key).cloned();
        if let Some(decision) = cached {
            return decision;
        }

        let decision = Arc::new(evaluate());
        let mut cache = self.cache.write().unwrap_or_else(PoisonError::into_inner);
        if cache.len() >= DECISIONS_CACHED_MAX {
            cache.clear();
        }
        cache.insert(key, decision.clone());
        decision
    }

    /// Decides an input without the cache.
    pub fn evaluate(&self, input: &DecisionInput) -> Decision {
        self.evaluate_or_deny(input, None)
    }

    /// The widest set of hubs that may relay encrypted content with this marking.
    pub fn relay(&self, marking: &MarkingClass, situation: &DecisionContext) -> CarrierScope {
        let may_carry = |scope: CarrierScope| {
            self.decide(&DecisionInput::relay(marking.clone(), scope, situation.clone())).is_permit()
        };
        // `All` includes the EEA hubs, so it requires both permits.
        match (may_carry(CarrierScope::Eea), may_carry(CarrierScope::All)) {
            (false, _) => CarrierScope::Nobody,
            (true, false) => CarrierScope::Eea,
            (true, true) => CarrierScope::All,
        }
    }

    fn evaluate_or_deny(&self, input: &DecisionInput, schema: Option<&Schema>) -> Decision {
        let answer = if input.is_well_formed() { self.try_evaluate(input, schema) } else { None };
        answer.unwrap_or_else(|| self.build_denial(BTreeSet::from([EVALUATION_FAILED])))
    }

    /// Evaluates an input with Cedar. Returns `None` if any policy fails to evaluate.
    fn try_evaluate(&self, input: &DecisionInput, schema: Option<&Schema>) -> Option<Decision> {
        let question = input.question;
        let CedarInputs { exact, generalised } = self.build_cedar_inputs(input, schema)?;
        let response = self.run_authorizer(generalised.as_ref().unwrap_or(&exact), question.name(), schema)?;
        let mut rule_ids = collect_deciding_rule_ids(&response);
        if response.decision() == CedarDecision::Deny {
            if rule_ids.is_empty() {
                rule_ids.insert(DEFAULT_DENY);
            }
            return Some(self.build_denial(rule_ids));
        }
        if !question.discloses_content() {
            return Some(self.build_permit(rule_ids, BTreeSet::new()));
        }

        // The context of `oblige` is a subset of every action's context, so the input can be reused.
        let obliging = self.run_authorizer(&exact, OBLIGE, None)?;
        Some(self.build_permit(rule_ids, collect_deciding_rule_ids(&obliging)))
    }

    /// Builds a permit that names the rules of both sets, and carries the obligations of the second.
    fn build_permit<'a>(&self, mut rule_ids: BTreeSet<&'a str>, obliging_rule_ids: BTreeSet<&'a str>) -> Decision {
        let obligations = self.collect_obligations(&obliging_rule_ids);
        rule_ids.extend(obliging_rule_ids);
        Decision { outcome: Outcome::Permit, rules: self.list_rules_by_rank(rule_ids), obligations }
    }

    /// Converts an input for Cedar. Returns `None` if conversion or evaluation fails.
    fn build_cedar_inputs(&self, input: &DecisionInput, schema: Option<&Schema>) -> Option<CedarInputs> {
        let exact = self.entity_builder.build_input(input, IdentifierForm::Exact, schema).ok()?;
        let generalised = match self.is_released_generalised(input, &exact)? {
            true => Some(self.entity_builder.build_input(input, IdentifierForm::Generalised, schema).ok()?),
            false => None,
        };
        Some(CedarInputs { exact, generalised })
    }

    /// Whether policy replaces the identifier with a less precise value that exists, such as its /24. `None` if evaluation fails.
    fn is_released_generalised(&self, input: &DecisionInput, case: &CedarInput) -> Option<bool> {
        let coarser = &input.marking.findings.coarser;
        if !self.generalises || coarser.is_empty() || !input.question.discloses_content() {
            return Some(false);
        }
        let obliging = self.run_authorizer(case, OBLIGE, None)?;
        Some(Obligation::leave_a_form(&self.collect_obligations(&collect_deciding_rule_ids(&obliging)), coarser))
    }

    fn collect_obligations(&self, rules: &BTreeSet<&str>) -> BTreeSet<Obligation> {
        rules.iter().filter_map(|id| self.obligations.get(*id).copied()).collect()
    }

    /// Returns `None` if any policy fails to evaluate: Cedar skips it, and a skipped `forbid` could release too much.
    fn run_authorizer(&self, case: &CedarInput, action: &str, schema: Option<&Schema>) -> Option<Response> {
        let rulebook = self.policies_by_action.get(action)?;
        let request = case.build_request(&rulebook.action, schema).ok()?;
        let response = Authorizer::new().is_authorized(&request, &rulebook.policies, &case.entities);
        let complete = response.diagnostics().errors().next().is_none();
        complete.then_some(response)
    }

    fn build_denial(&self, ids: BTreeSet<&str>) -> Decision {
        Decision { outcome: Outcome::Forbid, rules: self.list_rules_by_rank(ids), obligations: BTreeSet::new() }
    }

    fn list_rules_by_rank(&self, ids: BTreeSet<&str>) -> Vec<Arc<Rule>> {
        let mut rules: Vec<_> = ids.into_iter().filter_map(|id| self.rules.get(id).cloned()).collect();
        rules.sort_by(|a, b| (a.rank, &a.id).cmp(&(b.rank, &b.id)));
        rules
    }

    /// Hashes the canonical input. Times that no policy reads are reduced to whether the embargo and the retention period
    /// have ended.
    pub(crate) fn compute_cache_key(&self, input: &DecisionInput) -> [u8; 32] {
        let mut marking = Cow::Borrowed(&input.marking);
        if !self.mentions_deadline && marking.not_before.or(marking.destroy_by).is_some() {
            marking = Cow::Owned(MarkingClass { not_before: None, destroy_by: None, ..input.marking.clone() });
        }

        let s = &input.situation;
        let phase = (is_embargoed(&input.marking, s), is_expired(&input.marking, s));
        let times = self.reads_clock.then_some((s.now, s.object.logged));
        let source = self.filter_source(s.object.source.as_deref());
        let canonical = codec::encode(&(
            (input.question, &*marking, &input.principal, phase, times, source),
            (s.lane, s.only, &s.addressed_groups, s.own_country, &s.own_groups, s.own_hub),
            (s.exercise, s.direct, s.owner, s.object.kind, s.object.origin, s.object.anchoring, s.surface),
        ));
        sha256(&[&canonical])
    }

    /// Whether any rule reads `resource.anchoring` (confirmation by other hubs). If none does, callers can skip that lookup.
    pub fn reads_anchoring(&self) -> bool {
        self.reads_anchoring
    }

    /// Whether any rule reads `resource.source`. If none does, callers can skip that lookup.
    pub fn reads_source(&self) -> bool {
        self.reads_source
    }

    /// Returns the source if it can change a decision.
    pub(crate) fn filter_source<'s>(&self, source: Option<&'s str>) -> Option<&'s str> {
        source.filter(|source| self.reads_source || (*source == NOTICES && !self.sharing.limits.is_empty()))
    }

    /// Resets the sector and `public_body` of a client if no rule mentions them. Every decision for the result equals that for
    /// `client`, so more clients can share a cache.
    pub fn normalise_client(&self, client: &Client) -> Client {
        let mut client = client.clone();
        if !self.mentions_sector {
            client.sector = None;
        }
        client.public_body &= self.mentions_public_body;
        client
    }

    /// Whether a rule reads the time. If none does, a decision changes only when an embargo or a retention period ends.
    pub fn reads_clock(&self) -> bool {
        self.reads_clock
    }

    /// The schema in force.
    pub fn schema(&self) -> &Schema {
        &self.schema
    }
}

impl std::fmt::Debug for Engine {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Engine")
            .field("bundles", &self.bundles)
            .field("rules", &self.rules.len())
            .finish_non_exhaustive()
    }
}

fn collect_deciding_rule_ids(response: &Response) -> BTreeSet<&str> {
    response.diagnostics().reason().map(AsRef::<str>::as_ref).collect()
}

#[cfg(test)]
mod tests;
