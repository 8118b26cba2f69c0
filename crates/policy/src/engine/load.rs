//! Loads bundles into an engine. Rejects invalid policies, and upper layers that could permit more than the baseline.
//!
//! It also rejects comparisons that can never hold, such as `resource.tlp == "AMBR"` or `principal == Hub::"LU"`. Cedar checks
//! types, not string values, so a `forbid` with a misspelt value would load and silently protect nothing.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, RwLock};

use cedar_policy::{
    ActionConstraint, Effect, EntityUid, Policy, PolicyId, PolicySet, Schema, ValidationMode, ValidationWarning,
    Validator,
};
use cresset_protocol::ids::{Country, GroupId, HubId, ObjectUuid};
use cresset_protocol::membership::roster::{HubStatus, PqCustody};
use cresset_protocol::object::cti::{CtiObject, ObjectKind};
use cresset_protocol::object::marking::{HeldReason, IdentifierRole, Pap, Tlp};
use serde_json::Value;

use super::{ActionPolicies, Engine, EngineError, OBLIGE, RuleAnnotationError, collect_deciding_rule_ids};
use crate::bundle::{Layer, PolicyBundle};
use crate::cedar::{CLASS, CONTENT, EntityBuilder};
use crate::decision::{Obligation, Rule};
use crate::input::words::PolicyEnum;
use crate::input::{Anchoring, CarrierScope, ClientKind, ExportSurface, Lane, PersonalData, PolicyAction, Sector};
use crate::sharing::{self, SharingTable};
use crate::statement;

const RELAY: &str = PolicyAction::Relay.name();
const WITHDRAW: &str = PolicyAction::Withdraw.name();
/// Rules without `@rank` are reported after ranked ones.
const RANK_DEFAULT: u32 = 1_000;

fn build_engine(bundles: &[PolicyBundle]) -> Result<Engine, EngineError> {
    let mut builder = EngineBuilder::new(validate_layers_and_get_baseline(bundles)?)?;
    bundles.iter().try_for_each(|bundle| builder.add_bundle(bundle))?;
    Ok(Engine { bundles: bundles.iter().map(PolicyBundle::digest).collect(), ..builder.engine })
}

/// Requires the built-in baseline first, then ascending layers. Upper layers may carry an older schema as long as their policies
/// validate against ours, so that hubs sharing a bundle can be upgraded one at a time.
fn validate_layers_and_get_baseline(bundles: &[PolicyBundle]) -> Result<&PolicyBundle, EngineError> {
    let baseline = bundles.first().filter(|bundle| bundle.layer == Layer::Baseline).ok_or(EngineError::Layers)?;
    if !bundles.is_sorted_by(|a, b| a.layer < b.layer) {
        return Err(EngineError::Layers);
    }
    // The built-in baseline cannot be replaced.
    if *baseline == PolicyBundle::baseline() { Ok(baseline) } else { Err(EngineError::Baseline) }
}

fn list_action_names() -> impl Iterator<Item = &'static str> {
    PolicyAction::ALL.into_iter().map(PolicyAction::name).chain([OBLIGE, LABEL])
}

/// Builds an engine one bundle at a time.
pub(crate) struct EngineBuilder {
    /// Incomplete; must not decide until all bundles are added.
    engine: Engine,
    validator: Validator,
}

impl EngineBuilder {
    /// Starts building a Cedar policy engine that has no policies yet. Of `baseline`, the built-in rule set, it
    /// takes only the schema, which declares the attributes that rules may use. Fails if that cannot be parsed.
    pub(crate) fn new(baseline: &PolicyBundle) -> Result<Self, EngineError> {
        // `history`, `source` and `notice` are newer than the schema, and are patched in here. Editing the schema
        // would change the baseline's digest, by which existing logs and saved decisions refer to it.
        let schema_text = baseline.schema.replacen("type Release = {", "type Release = { history: Bool,", 1);
        let schema_text =
            schema_text.replacen("entity CtiObject = {", "entity CtiObject = { source: String, notice?: Bool,", 1);
        let (schema, _warnings) =
            Schema::from_cedarschema_str(&schema_text).map_err(|e| build_policy_text_error(baseline, e))?;

        // Cedar evaluates every policy in a set, so each action gets a set of its own.
        let entity_builder = EntityBuilder::new()?;
        let mut policies_by_action = BTreeMap::new();
        for name in list_action_names() {
            let action = entity_builder.build_action_uid(name);
            policies_by_action.insert(name, ActionPolicies { action, policies: PolicySet::new() });
        }

        // Start empty. The maps, and the flags that say what the rules depend on, are filled as policies are added.
        let engine = Engine {
            policies_by_action,

            // Descriptions of the reasons that the program gives by itself, without a Cedar policy.
            rules: Rule::built_in_rules().into_iter().map(|rule| (rule.id.clone(), Arc::new(rule))).collect(),
            obligations: BTreeMap::new(),
            generalises: false,
            defaults: BTreeMap::new(),
            bundles: Vec::new(),
            schema_digest: baseline.schema_digest(),
            reads_clock: false,
            reads_anchoring: false,
            reads_source: false,
            sharing: SharingTable::default(),
            mentions_sector: false,
            mentions_public_body: false,
            mentions_deadline: false,
            schema,
            entity_builder,
            cache: RwLock::default(),
        };
        Ok(Self { validator: Validator::new(engine.schema.clone()), engine })
    }

    /// The engine with the rules that were added so far.
    pub(crate) const fn engine(&self) -> &Engine {
        &self.engine
    }

    pub(crate) const fn validator(&self) -> &Validator {
        &self.validator
    }

    /// A rule of one layer by its `@id`.
    pub(crate) fn find_rule(&self, layer: Layer, id: &str) -> Option<Arc<Rule>> {
        self.engine.rules.get(&qualify_rule_id(layer, id)).or_else(|| self.engine.rules.get(id)).cloned()
    }

    pub(crate) fn add_bundle(&mut self, bundle: &PolicyBundle) -> Result<(), EngineError> {
        if let Some(excess) = statement::find_exceeded_limit(&bundle.policies) {
            return Err(build_policy_text_error(bundle, excess));
        }

        let table = sharing::read_embedded(&bundle.policies).map_err(|e| build_policy_text_error(bundle, e))?;
        if table != SharingTable::default() {
            if bundle.layer != Layer::National {
                return Err(build_policy_text_error(bundle, "only a hub's national policy can have a sharing.toml"));
            }
            self.engine.sharing = table;
        }

        let parsed: PolicySet =
            bundle.policies.parse().map_err(|e: cedar_policy::ParseErrors| build_policy_text_error(bundle, e))?;
        if parsed.templates().next().is_some() {
            return Err(build_policy_text_error(bundle, "templates are not supported"));
        }

        let result = self.validator.validate(&parsed, ValidationMode::Strict);
        if let Some(error) = result.validation_errors().next() {
            return Err(build_policy_text_error(bundle, error));
        }
        if let Some(warning) = result.validation_warnings().find(|warning| is_impossible_policy_warning(warning)) {
            return Err(build_policy_text_error(bundle, warning));
        }

        parsed.policies().try_for_each(|policy| self.add_policy(bundle, policy))
    }

    /// Checks one Cedar policy and its annotations, and adds it to the set of each action that it covers.
    fn add_policy(&mut self, bundle: &PolicyBundle, policy: &Policy) -> Result<(), EngineError> {
        let annotation_error = |fault| {
            let name = policy.annotation("id").map_or_else(|| policy.id().to_string(), str::to_owned);
            EngineError::Annotation { bundle: bundle.name.clone(), policy: name, fault }
        };

        let rule = self.parse_rule(bundle.layer, policy).map_err(annotation_error)?;
        let id = rule.id.clone();
        self.check_only_restricts(bundle, policy, &id)?;
        self.register_rule(rule, policy).map_err(annotation_error)?;

        // Cedar checks types but not values, so a `forbid` with a misspelt value would protect nothing.
        let json = policy.to_json().map_err(|e| build_policy_text_error(bundle, e))?;
        if let Some(ImpossibleComparison { attribute, word, known }) = find_impossible_comparison(&json) {
            return Err(EngineError::Word { bundle: bundle.name.clone(), policy: id, attribute, word, known });
        }
        self.record_used_attributes(&json);

        self.add_to_action_sets(bundle, policy, &id)
    }

    /// Adds a policy to the set of each action that it covers.
    fn add_to_action_sets(&mut self, bundle: &PolicyBundle, policy: &Policy, rule_id: &str) -> Result<(), EngineError> {
        // Cedar reports deciding policies by id, so the policy takes the id of its rule.
        let renamed = policy.new_id(PolicyId::new(rule_id));
        let actions = policy.action_constraint();
        for set in self.engine.policies_by_action.values_mut() {
            if includes_action(&actions, &set.action) {
                set.policies.add(renamed.clone()).map_err(|e| build_policy_text_error(bundle, e))?;
            }
        }
        Ok(())
    }

    /// Reads a rule's metadata from the annotations of its policy. `@id` and `@words` are required.
    fn parse_rule(&self, layer: Layer, policy: &Policy) -> Result<Rule, RuleAnnotationError> {
        let id = policy.annotation("id").filter(|id| is_valid_rule_id(id)).ok_or(RuleAnnotationError::Id)?;
        let reason =
            policy.annotation("words").filter(|reason| !reason.is_empty()).ok_or(RuleAnnotationError::Words)?;
        let rank = match policy.annotation("rank") {
            Some(rank) => rank.parse().map_err(|_| RuleAnnotationError::Rank)?,
            None => RANK_DEFAULT,
        };

        // Prefix an id that a lower layer uses, so that a new consortium rule cannot stop a national policy from loading.
        let is_used_below = self.engine.rules.get(id).is_some_and(|other| other.layer != layer);
        Ok(Rule {
            id: if is_used_below { qualify_rule_id(layer, id) } else { id.to_owned() },
            words: reason.to_owned(),
            clause: policy.annotation("clause").map(str::to_owned),
            review: policy.annotation("review") == Some("true"),
            rank,
            layer,
        })
    }

    /// Stores a rule under its id, with the obligation or default label that it carries.
    fn register_rule(&mut self, rule: Rule, policy: &Policy) -> Result<(), RuleAnnotationError> {
        if let Some(obligation) = self.parse_obligation(policy)? {
            // Generalising releases victim data, which only the national layer may decide.
            let generalises = obligation.forms().is_some();
            if generalises && rule.layer != Layer::National {
                return Err(RuleAnnotationError::ObligationNational);
            }
            self.engine.generalises |= generalises;
            self.engine.obligations.insert(rule.id.clone(), obligation);
        }

        if let Some(tlp) = self.parse_default_tlp(policy)? {
            self.engine.defaults.insert(rule.id.clone(), tlp);
        }

        if self.engine.rules.insert(rule.id.clone(), Arc::new(rule)).is_some() {
            return Err(RuleAnnotationError::IdTwice);
        }
        Ok(())
    }

    /// Notes which optional inputs a policy reads. Callers and caches may ignore those that no policy reads.
    fn record_used_attributes(&mut self, policy: &Value) {
        self.engine.reads_clock |=
            reads_attribute(policy, "context", "now") || reads_attribute(policy, "resource", "logged");
        self.engine.reads_anchoring |= reads_attribute(policy, "resource", "anchoring");
        self.engine.reads_source |= reads_attribute(policy, "resource", "source");

        // Search the whole rule, because it can reach an entity through any expression.
        let whole_rule = policy.to_string();
        self.engine.mentions_sector |= whole_rule.contains("sector");
        self.engine.mentions_public_body |= whole_rule.contains("publicBody");
        self.engine.mentions_deadline |= whole_rule.contains("notBefore") || whole_rule.contains("destroyBy");
    }

    fn parse_obligation(&self, policy: &Policy) -> Result<Option<Obligation>, RuleAnnotationError> {
        let obliges = policy.effect() == Effect::Permit && self.has_only_action(policy, OBLIGE);
        match (policy.annotation("obligation"), obliges) {
            (Some(name), true) => Obligation::from_name(name).map(Some).ok_or(RuleAnnotationError::ObligationUnknown),
            (None, false) => Ok(None),
            _ => Err(RuleAnnotationError::ObligationMisplaced),
        }
    }

    fn parse_default_tlp(&self, policy: &Policy) -> Result<Option<Tlp>, RuleAnnotationError> {
        let labels = policy.effect() == Effect::Permit && self.has_only_action(policy, LABEL);
        match (policy.annotation("tlp"), labels) {
            (Some(word), true) => {
                Tlp::from_word(word).filter(|tlp| *tlp != Tlp::Clear).map(Some).ok_or(RuleAnnotationError::TlpUnknown)
            }
            (None, false) => Ok(None),
            _ => Err(RuleAnnotationError::TlpMisplaced),
        }
    }

    /// Checks that an upper-layer policy can only tighten. It may `forbid`, or `permit` the action `oblige`; the consortium may
    /// also `permit` `relay` and `label`. It may not `forbid` `oblige` or `label`, which would lift an obligation or a stricter
    /// default label.
    fn check_only_restricts(&self, bundle: &PolicyBundle, policy: &Policy, id: &str) -> Result<(), EngineError> {
        let touches = |action: &str| {
            includes_action(&policy.action_constraint(), &self.engine.entity_builder.build_action_uid(action))
        };
        let is_only = |actions: &[&str]| actions.iter().any(|action| self.has_only_action(policy, action));

        let is_allowed = match (bundle.layer, policy.effect()) {
            (Layer::Baseline, _) => true,
            (_, Effect::Forbid) if touches(OBLIGE) || touches(LABEL) => false,
            (_, Effect::Forbid) if touches(WITHDRAW) => {
                return Err(EngineError::Withdrawal { bundle: bundle.name.clone(), policy: id.to_owned() });
            }
            (_, Effect::Forbid) => true,
            (Layer::Consortium, Effect::Permit) => is_only(&[OBLIGE, RELAY, LABEL]),
            (Layer::National, Effect::Permit) => is_only(&[OBLIGE]),
        };
        if is_allowed {
            Ok(())
        } else {
            Err(EngineError::Widens { bundle: bundle.name.clone(), policy: id.to_owned() })
        }
    }

    fn has_only_action(&self, policy: &Policy, action: &str) -> bool {
        let ActionConstraint::Eq(uid) = policy.action_constraint() else { return false };
        uid == self.engine.entity_builder.build_action_uid(action)
    }
}

pub(crate) fn includes_action(actions: &ActionConstraint, action: &EntityUid) -> bool {
    match actions {
        ActionConstraint::Any => true,
        ActionConstraint::Eq(uid) => uid == action,
        ActionConstraint::In(uids) => uids.contains(action),
    }
}

/// The qualified id of a rule whose `@id` is also used in a lower layer.
fn qualify_rule_id(layer: Layer, id: &str) -> String {
    format!("{}/{id}", layer.name())
}

/// Whether Cedar reports that a policy can never apply. Such a `forbid` would silently protect nothing.
pub(crate) fn is_impossible_policy_warning(warning: &ValidationWarning) -> bool {
    matches!(warning, ValidationWarning::ImpossiblePolicy(_) | ValidationWarning::InvalidActionApplication(_))
}

fn is_valid_rule_id(id: &str) -> bool {
    let allowed = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
    !id.is_empty() && id.len() <= 64 && id.chars().all(allowed)
}

/// Whether a policy reads an attribute of a variable, or the variable as a whole. Walks Cedar's JSON form of the policy.
fn reads_attribute(json: &Value, owner: &str, attribute: &str) -> bool {
    match json {
        Value::Object(map) => map.iter().any(|(operator, operand)| match operator.as_str() {
            "Var" => operand == owner,
            // A rule can also reach the resource by its id.
            "." | "has" if operand.get("attr").is_some_and(|name| name == attribute) => true,
            "." | "has" if operand.pointer("/left/Var").is_some_and(|name| name == owner) => false,
            _ => reads_attribute(operand, owner, attribute),
        }),
        Value::Array(items) => items.iter().any(|item| reads_attribute(item, owner, attribute)),
        _ => false,
    }
}

fn build_policy_text_error(bundle: &PolicyBundle, reason: impl fmt::Display) -> EngineError {
    EngineError::Text { bundle: bundle.name.clone(), reason: reason.to_string() }
}

impl Engine {
    /// Loads the baseline policy bundle, followed by at most one consortium and one national bundle, in this order.
    ///
    /// # Errors
    /// A bundle that does not parse, does not validate against its schema, lacks `@id` or `@words`, repeats an id, names an
    /// unknown obligation, or could widen what the layers below allow.
    pub fn with_bundles(bundles: &[PolicyBundle]) -> Result<Self, EngineError> {
        statement::run_with_large_stack(|| build_engine(bundles))
    }

    /// The default TLP for a source's unlabelled content: the strictest among the matching rules. It is AMBER+STRICT if no rule
    /// matches or the source is empty, and RED if a rule fails to evaluate.
    pub fn default_tlp(&self, source: &str) -> Tlp {
        let source = normalise_source(source);
        if source.is_empty() {
            return Tlp::AmberStrict;
        }
        let Some(answer) = self.run_authorizer(&self.entity_builder.build_unlabelled_input(&source), LABEL, None)
        else {
            return Tlp::Red;
        };
        collect_deciding_rule_ids(&answer)
            .into_iter()
            .filter_map(|id| self.defaults.get(id).copied())
            .max()
            .unwrap_or(Tlp::AmberStrict)
    }

    /// Applies the source's default TLP to unlabelled units. Call this before planning or committing to the object.
    pub fn label(&self, object: &mut CtiObject) {
        if let Some(source) = &object.source {
            object.default_tlp(self.default_tlp(source));
        }
    }
}

#[derive(Debug, PartialEq, Eq)]
struct ImpossibleComparison {
    attribute: String,
    word: String,
    known: String,
}

/// The first impossible comparison of a policy in Cedar's JSON form.
fn find_impossible_comparison(policy: &Value) -> Option<ImpossibleComparison> {
    match policy {
        Value::Object(map) => {
            let find_in_operation = |(operator, operand): (&String, &Value)| {
                let compared =
                    if COMPARISONS.contains(&operator.as_str()) { find_impossible_operand(operand) } else { None };
                compared.or_else(|| find_impossible_comparison(operand))
            };
            find_impossible_entity_id(policy).or_else(|| map.iter().find_map(find_in_operation))
        }
        Value::Array(items) => items.iter().find_map(find_impossible_comparison),
        _ => None,
    }
}

/// Finds an entity id that no input can have. Cedar checks action ids itself.
fn find_impossible_entity_id(uid: &Value) -> Option<ImpossibleComparison> {
    let kind = uid.get("type")?.as_str()?;
    let id = uid.get("id")?.as_str()?;
    let ids = match kind {
        "Hub" => ValidValues::Hubs,
        "Carrier" => ValidValues::Words(CarrierScope::WORDS),
        "Client" => ValidValues::Words(ClientKind::WORDS),
        "CtiObject" => ValidValues::Words(&[CLASS]),
        "Unlabelled" => ValidValues::Words(&[CONTENT]),
        "Source" => ValidValues::Sources,
        _ => return None,
    };

    if ids.contains(id) {
        return None;
    }
    Some(ImpossibleComparison { attribute: kind.to_owned(), word: id.to_owned(), known: ids.to_string() })
}

const COMPARISONS: [&str; 5] = ["==", "!=", "contains", "containsAll", "containsAny"];

fn find_impossible_operand(sides: &Value) -> Option<ImpossibleComparison> {
    let left = sides.get("left")?;
    let right = sides.get("right")?;
    find_impossible_attribute_value(left, right).or_else(|| find_impossible_attribute_value(right, left))
}

fn find_impossible_attribute_value(attribute: &Value, literal: &Value) -> Option<ImpossibleComparison> {
    let access = attribute.get(".")?;
    let variable = access.get("left")?.get("Var")?.as_str()?;
    let name = access.get("attr")?.as_str()?;
    let values = ValidValues::from_attribute(variable, name)?;
    let word = extract_strings(literal).find(|word| !values.contains(word))?;
    Some(ImpossibleComparison {
        attribute: format!("{variable}.{name}"),
        word: word.to_owned(),
        known: values.to_string(),
    })
}

/// The texts of a literal: itself, or the members of a set.
fn extract_strings(json: &Value) -> impl Iterator<Item = &str> {
    let members = json.get("Set").and_then(Value::as_array);
    let each = members.map_or(std::slice::from_ref(json), Vec::as_slice);
    each.iter().filter_map(|value| value.get("Value")?.as_str())
}

/// The words of an attribute such as `resource.role`. Empty if it is no enumeration.
pub(crate) fn list_words(name: &str) -> &'static [&'static str] {
    match name.split_once('.').and_then(|(variable, attribute)| ValidValues::from_attribute(variable, attribute)) {
        Some(ValidValues::Words(words) | ValidValues::WordsOrNone(words)) => words,
        _ => &[],
    }
}

/// The valid values of a schema attribute.
enum ValidValues {
    Words(&'static [&'static str]),
    /// One of these, or the empty text for none.
    WordsOrNone(&'static [&'static str]),
    Countries,
    Groups,
    Hubs,
    Sources,
}

impl ValidValues {
    /// Returns the values that `variable.attribute` can have in a Cedar rule, or `None` if they are not restricted.
    /// Cedar checks only types, so without this table a misspelt `resource.tlp == "AMBR"` would load and never
    /// match. `principal` is who would get the data, `resource` the data, and `context` the circumstances.
    fn from_attribute(variable: &str, attribute: &str) -> Option<Self> {
        Some(match (variable, attribute) {
            // These are enumerations, with a fixed list of words.
            ("principal", "status") => Self::Words(HubStatus::WORDS),
            ("principal", "pqCustody") => Self::Words(PqCustody::WORDS),
            ("principal", "scope") => Self::Words(CarrierScope::WORDS),
            ("principal", "kind") => Self::Words(ClientKind::WORDS),
            ("principal", "sector") | ("resource", "victimSectors") => Self::Words(Sector::WORDS),
            ("resource", "kind") => Self::Words(ObjectKind::WORDS),
            ("resource", "anchoring") => Self::Words(Anchoring::WORDS),
            ("resource", "tlp") => Self::Words(Tlp::WORDS),
            ("resource", "pap") => Self::Words(Pap::WORDS),
            ("resource", "role") => Self::Words(IdentifierRole::WORDS),
            ("resource", "personalData") => Self::Words(PersonalData::WORDS),

            // The reason why data is held for review, which is empty if it is not held.
            ("resource", "held") => Self::WordsOrNone(HeldReason::WORDS),
            ("context", "lane") => Self::Words(Lane::WORDS),
            ("context", "surface") => Self::Words(ExportSurface::WORDS),

            // These have no fixed list, so only their form is checked.
            ("principal", "country" | "jurisdiction")
            | ("resource", "originCountry" | "releasableTo" | "notReleasableTo" | "victimCountries")
            | ("context", "ownCountry") => Self::Countries,
            (_, "groups" | "refusedBy" | "addressedGroups" | "ownGroups") => Self::Groups,
            _ => return None,
        })
    }

    fn contains(&self, word: &str) -> bool {
        match self {
            Self::Words(words) => words.contains(&word),
            Self::WordsOrNone(words) => word.is_empty() || words.contains(&word),
            Self::Countries => Country::parse(word).is_ok(),
            Self::Groups => GroupId::from_hex(word).is_ok(),
            Self::Hubs => HubId::from_hex(word).is_ok(),
            Self::Sources => !word.is_empty() && normalise_source(word) == word,
        }
    }
}

impl fmt::Display for ValidValues {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Words(words) | Self::WordsOrNone(words) => write!(f, "one of {}", words.join(", ")),
            Self::Countries => f.write_str("a two-letter upper-case country code"),
            Self::Groups => f.write_str("a sharing group's id, 32 hexadecimal digits"),
            Self::Hubs => f.write_str("a hub's id, 32 hexadecimal digits"),
            Self::Sources => f.write_str("a source name without surrounding spaces, or a lower-case UUID"),
        }
    }
}

/// The Cedar action whose rules assign a default TLP to unlabelled content.
pub(super) const LABEL: &str = "label";

/// Normalises a source name: trims it, and lower-cases it if it is a UUID.
fn normalise_source(source: &str) -> String {
    let source = source.trim();
    let lowercase = source.to_ascii_lowercase();
    if ObjectUuid::parse_hyphenated(&lowercase).is_ok() { lowercase } else { source.to_owned() }
}
