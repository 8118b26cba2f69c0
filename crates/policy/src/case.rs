//! Test cases for policies: a decision input and the expected decision.
//!
//! Inputs use the schema's attribute names (`resource.tlp = "GREEN"`), as explanations do.

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use cresset_protocol::ids::{Country, GroupId, HubId, UnixSeconds};
use cresset_protocol::membership::roster::{HubStatus, PqCustody};
use cresset_protocol::object::marking::Pap;
use serde_json::{Map, Value};
use thiserror::Error;

use crate::decision::{Decision, Obligation, Outcome};
use crate::input::words::PolicyEnum;
use crate::input::{
    CONTRIBUTION_TIER_MAX, CarrierScope, Client, ClientKind, DecisionContext, DecisionInput, DetectorFindings,
    HubPrincipal, Lane, MarkingClass, ObjectFacts, OriginHub, PolicyAction, Principal,
};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PolicyTestCase {
    /// The author's description of the case.
    pub what: String,
    /// The input to decide.
    pub input: DecisionInput,
    pub expected: ExpectedDecision,
}

/// The expected decision. Fields that are `None` are not checked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExpectedDecision {
    /// Whether the content is expected to be released or withheld.
    pub outcome: Outcome,
    /// The id of a rule that must be among the deciding rules.
    pub rule: Option<String>,
    /// The exact set of obligations.
    pub obligations: Option<BTreeSet<Obligation>>,
}

impl PolicyTestCase {
    /// Reads a test case from its JSON table. Unknown keys are errors, so that a typo cannot make a test pass.
    pub fn read(case: &Map<String, Value>) -> Result<Self, CaseError> {
        let mut fields = CaseTableReader::new(case);
        let what = fields.read_text("what")?.unwrap_or_default();
        let question = read_action(&mut fields)?;
        let resource = fields.read_table("resource")?;
        let principal = fields.read_table("principal")?;
        let context = fields.read_table("context")?;
        let expected = read_expected_decision(&mut fields)?;
        fields.reject_unknown_keys()?;

        let mut situation = read_context(context)?;
        let marking = read_marking_and_object_facts(resource, &mut situation)?;

        let principal = read_principal(question, principal)?;

        let input = DecisionInput { question, marking, principal, situation };
        check_input_is_well_formed(&input)?;
        Ok(Self { what, input, expected })
    }
}

/// Reads the `principal` table. The action determines which kind of principal it describes.
fn read_principal(action: PolicyAction, table: CaseTableReader<'_>) -> Result<Principal, CaseError> {
    match action {
        PolicyAction::Release | PolicyAction::Admit | PolicyAction::Withdraw => {
            read_hub_principal(table).map(Principal::Hub)
        }
        PolicyAction::Relay => read_carrier_scope(table).map(Principal::Carrier),
        PolicyAction::Serve | PolicyAction::Export | PolicyAction::Train | PolicyAction::Read => {
            read_client(table).map(Principal::Client)
        }
    }
}

impl ExpectedDecision {
    pub fn is_met_by(&self, decision: &Decision) -> bool {
        let by_rule = self.rule.as_ref().is_none_or(|id| decision.rules.iter().any(|rule| rule.id == *id));
        let obliges = self.obligations.as_ref().is_none_or(|obligations| *obligations == decision.obligations);
        self.outcome == decision.outcome && by_rule && obliges
    }
}

impl fmt::Display for ExpectedDecision {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.outcome == Outcome::Permit { "released" } else { "held" })?;
        if let Some(rule) = &self.rule {
            write!(f, " by {rule}")?;
        }
        match &self.obligations {
            Some(duties) if duties.is_empty() => f.write_str(", without obligations"),
            Some(duties) => {
                write!(f, " after {}", duties.iter().map(|duty| duty.name()).collect::<Vec<_>>().join(", "))
            }
            None => Ok(()),
        }
    }
}

/// Parses `question`, which defaults to `release`.
fn read_action(fields: &mut CaseTableReader<'_>) -> Result<PolicyAction, CaseError> {
    let Some(name) = fields.read_text("question")? else { return Ok(PolicyAction::Release) };
    let Some(question) = PolicyAction::ALL.into_iter().find(|question| question.name() == name) else {
        let expected = PolicyAction::ALL.map(PolicyAction::name).join(", ");
        return Err(CaseError::Value { name: "question".to_owned(), value: name, expected });
    };
    Ok(question)
}

/// Parses `expect = "held by RULE"` and the optional `obligations = [...]`.
fn read_expected_decision(fields: &mut CaseTableReader<'_>) -> Result<ExpectedDecision, CaseError> {
    let text = fields.read_text("expect")?.ok_or_else(|| fields.missing_key_error("expect"))?;
    let words: Vec<&str> = text.split_whitespace().collect();
    let (outcome, rule) = match words[..] {
        ["released"] => (Outcome::Permit, None),
        ["released", "by", rule] => (Outcome::Permit, Some(rule.to_owned())),
        ["held"] => (Outcome::Forbid, None),
        ["held", "by", rule] => (Outcome::Forbid, Some(rule.to_owned())),
        _ => {
            let expected = "`held`, `released`, `held by RULE` or `released by RULE`".to_owned();
            return Err(CaseError::Value { name: "expect".to_owned(), value: text.clone(), expected });
        }
    };
    Ok(ExpectedDecision { outcome, rule, obligations: fields.read_obligations("obligations")? })
}

/// An export needs `context.surface`. Enrichment queries third parties, so its client kind must be `anyone`.
fn check_input_is_well_formed(input: &DecisionInput) -> Result<(), CaseError> {
    match (&input.principal, input.situation.surface) {
        _ if input.is_well_formed() => Ok(()),
        (Principal::Client(client), Some(surface)) => Err(CaseError::Value {
            name: "principal.kind".to_owned(),
            value: format!("{} (with {})", client.kind.word(), surface.word()),
            expected: ClientKind::Anyone.word().to_owned(),
        }),
        _ => Err(CaseError::Missing { name: "context.surface".to_owned() }),
    }
}

/// Reads the `context` table of a test case that an operator wrote for their sharing rules. It gives the
/// circumstances of the decision under test: who decides, when, and to whom the data is addressed. Only
/// `ownCountry`, the deciding hub's country, is required. Absent flags are false.
fn read_context(mut context: CaseTableReader<'_>) -> Result<DecisionContext, CaseError> {
    let own_country = context.read_country("ownCountry")?.ok_or_else(|| context.missing_key_error("ownCountry"))?;

    // The default is a fixed time, so that a test gives the same result on any day.
    let now = context.read_time("now")?.unwrap_or(NOW);

    let mut situation = DecisionContext {
        // The lane is the priority. `only` limits the data to the hubs that were addressed.
        lane: context.read_enum("lane")?.unwrap_or(Lane::Normal),
        only: context.read_flag("only")?,
        addressed_groups: context.read_groups("addressedGroups")?.unwrap_or_default(),
        own_hub: context.read_hub("ownHub")?,
        own_groups: context.read_groups("ownGroups")?.unwrap_or_default(),
        exercise: context.read_flag("exercise")?,
        ..DecisionContext::new(now, own_country)
    };

    // `direct` (not relayed) and `history` (older data for a new member) share one stored flag. Set it only when
    // true, so that the absence of one key does not clear the other.
    if context.read_flag("direct")? {
        situation = situation.with_direct_delivery(true);
    }
    if context.read_flag("history")? {
        situation = situation.with_history(true);
    }

    // For a withdrawal: whether the requester owns the object. For an export: the channel that it leaves by.
    situation.owner = context.read_flag("owner")?;
    situation.surface = context.read_enum("surface")?;

    // Any key that was not read above is an error, so that a misspelling cannot go unnoticed.
    context.reject_unknown_keys()?;
    Ok(situation)
}

/// The default time of a case: the start of 2026.
const NOW: UnixSeconds = UnixSeconds(1_767_225_600);

/// Reads the `resource` table of a test case that an operator wrote for their sharing rules. It describes the
/// imaginary data to be decided on. Returns the data's handling restrictions (its marking), and stores the facts
/// about the whole object in `situation`. Only `tlp` is required.
fn read_marking_and_object_facts(
    mut resource: CaseTableReader<'_>,
    situation: &mut DecisionContext,
) -> Result<MarkingClass, CaseError> {
    situation.object = read_object_facts(&mut resource, situation.own_country)?;

    let class = MarkingClass {
        // The two standard labels: TLP limits who may see the data, and PAP what they may do with it.
        tlp: resource.read_enum("tlp")?.ok_or_else(|| resource.missing_key_error("tlp"))?,
        pap: resource.read_enum("pap")?.unwrap_or(Pap::Amber),
        // Who may receive it.
        releasable_to: resource.read_countries("releasableTo")?,
        not_releasable_to: resource.read_countries("notReleasableTo")?.unwrap_or_default(),
        releasable_to_hubs: resource.read_hubs("releasableToHubs")?,
        not_releasable_to_hubs: resource.read_hubs("notReleasableToHubs")?.unwrap_or_default(),
        groups: resource.read_groups("groups")?,
        // How and when it may be used.
        purposes: resource.read_string_set("purposes")?,
        lawful_bases: resource.read_string_set("lawfulBases")?,
        classified: resource.read_flag("classified")?,
        exercise: resource.read_flag("exercise")?,
        not_before: resource.read_time("notBefore")?,
        destroy_by: resource.read_time("destroyBy")?,
        licences: resource.read_string_set("licences")?,
        strip_attribution: resource.read_flag("stripAttribution")?,
        // What parsers and detectors would have found.
        identifier_role: resource.read_enum("role")?.unwrap_or_default(),
        tlp_is_default: resource.read_flag("tlpIsDefault")?,
        held: resource.read_enum("held")?,
        findings: DetectorFindings {
            personal_data: resource.read_enum_set("personalData")?,
            victim_countries: resource.read_countries("victimCountries")?.unwrap_or_default(),
            victim_sectors: resource.read_enum_set("victimSectors")?,
            coarser: resource.read_enum_set("coarser")?,
        },
    };

    // Any key that was not read above is an error.
    resource.reject_unknown_keys()?;
    Ok(class)
}

fn read_object_facts(resource: &mut CaseTableReader<'_>, own_country: Country) -> Result<ObjectFacts, CaseError> {
    // Either key alone is enough to give the object an origin.
    let origin = match (resource.read_hub("origin")?, resource.read_country("originCountry")?) {
        (None, None) => None,
        (hub, country) => Some(OriginHub { hub: hub.unwrap_or(SOMEBODY), country: country.unwrap_or(own_country) }),
    };

    Ok(ObjectFacts {
        kind: resource.read_enum("kind")?.unwrap_or_default(),
        origin,
        logged: resource.read_time("logged")?,
        anchoring: resource.read_enum("anchoring")?,
        source: resource.read_text("source")?,
    })
}

/// The default hub id of a case.
const SOMEBODY: HubId = HubId([0; 16]);

fn read_hub_principal(mut principal: CaseTableReader<'_>) -> Result<HubPrincipal, CaseError> {
    let country: Country = principal.read_country("country")?.ok_or_else(|| principal.missing_key_error("country"))?;
    let mut roles = principal.read_string_set("roles")?;
    roles.extend(principal.read_tier("contribution")?.map(|tier| format!("contribution-{tier}")));

    let hub = HubPrincipal {
        hub: principal.read_hub("id")?.unwrap_or(SOMEBODY),
        country,
        jurisdiction: principal.read_country("jurisdiction")?.unwrap_or(country),
        status: principal.read_enum("status")?.unwrap_or(HubStatus::Active),
        roles,
        groups: principal.read_groups("groups")?.unwrap_or_default(),
        named: principal.read_flag("named")?,
        pq: principal.read_enum("pqCustody")?.unwrap_or(PqCustody::Token),
        refused_by: principal.read_groups("refusedBy")?.unwrap_or_default(),
    };
    principal.reject_unknown_keys()?;
    Ok(hub)
}

fn read_carrier_scope(mut principal: CaseTableReader<'_>) -> Result<CarrierScope, CaseError> {
    let scope = principal.read_enum("scope")?.ok_or_else(|| principal.missing_key_error("scope"))?;
    principal.reject_unknown_keys()?;
    Ok(scope)
}

fn read_client(mut principal: CaseTableReader<'_>) -> Result<Client, CaseError> {
    let defaults =
        Client::new(principal.read_enum::<ClientKind>("kind")?.ok_or_else(|| principal.missing_key_error("kind"))?);
    let client = Client {
        cleared: principal.read_flag("cleared")?,
        need_to_know: principal.read_optional_flag("needToKnow")?.unwrap_or(defaults.need_to_know),
        sector: principal.read_enum("sector")?,
        groups: principal.read_groups("groups")?.unwrap_or_default(),
        public_body: principal.read_flag("publicBody")?,
        ..defaults
    };
    principal.reject_unknown_keys()?;
    Ok(client)
}

/// An error from parsing a test case.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum CaseError {
    #[error("unknown key `{name}`: expected one of {known}")]
    Unknown {
        /// The key.
        name: String,
        /// The valid keys.
        known: String,
    },
    /// A required key is missing.
    #[error("`{name}` is missing")]
    Missing {
        /// The key.
        name: String,
    },
    #[error("invalid value {value} for `{name}`: expected {expected}")]
    Value {
        /// The key.
        name: String,
        value: String,
        /// A description of the valid values.
        expected: String,
    },
}

struct CaseTableReader<'a> {
    /// The key prefix for error messages, such as `resource.`.
    prefix: String,
    values: Option<&'a Map<String, Value>>,
    known_keys: Vec<&'static str>,
}

impl<'a> CaseTableReader<'a> {
    fn new(values: &'a Map<String, Value>) -> Self {
        Self { prefix: String::new(), values: Some(values), known_keys: Vec::new() }
    }

    /// Returns a nested table, treating a missing one as empty.
    fn read_table(&mut self, key: &'static str) -> Result<Self, CaseError> {
        let values = self.read_value_with(key, "a table", Value::as_object)?;
        Ok(Self { prefix: format!("{key}."), values, known_keys: Vec::new() })
    }

    /// Fails if the table has a key that was never read.
    fn reject_unknown_keys(self) -> Result<(), CaseError> {
        let Some(values) = self.values else { return Ok(()) };
        match values.keys().find(|key| !self.known_keys.contains(&key.as_str())) {
            Some(key) => Err(CaseError::Unknown { name: self.qualify_key(key), known: self.known_keys.join(", ") }),
            None => Ok(()),
        }
    }

    fn missing_key_error(&self, key: &str) -> CaseError {
        CaseError::Missing { name: self.qualify_key(key) }
    }

    fn read_text(&mut self, key: &'static str) -> Result<Option<String>, CaseError> {
        self.read_value_with(key, "text", |value| value.as_str().map(str::to_owned))
    }

    fn read_flag(&mut self, key: &'static str) -> Result<bool, CaseError> {
        Ok(self.read_optional_flag(key)?.unwrap_or_default())
    }

    fn read_optional_flag(&mut self, key: &'static str) -> Result<Option<bool>, CaseError> {
        self.read_value_with(key, "true or false", Value::as_bool)
    }

    fn read_tier(&mut self, key: &'static str) -> Result<Option<u64>, CaseError> {
        let known = format!("a tier from 0 to {CONTRIBUTION_TIER_MAX}");
        self.read_value_with(key, &known, |value| {
            value.as_u64().filter(|tier| *tier <= u64::from(CONTRIBUTION_TIER_MAX))
        })
    }

    fn read_time(&mut self, key: &'static str) -> Result<Option<UnixSeconds>, CaseError> {
        Ok(self.read_value_with(key, "a time", Value::as_u64)?.map(UnixSeconds))
    }

    fn read_country(&mut self, key: &'static str) -> Result<Option<Country>, CaseError> {
        self.read_value_with(key, COUNTRY, |value| Country::parse(value.as_str()?).ok())
    }

    fn read_countries(&mut self, key: &'static str) -> Result<Option<BTreeSet<Country>>, CaseError> {
        self.read_value_with(key, COUNTRY, |value| parse_set(value, |text| Country::parse(text).ok()))
    }

    fn read_hub(&mut self, key: &'static str) -> Result<Option<HubId>, CaseError> {
        self.read_value_with(key, ID, |value| HubId::from_str(value.as_str()?).ok())
    }

    fn read_hubs(&mut self, key: &'static str) -> Result<Option<BTreeSet<HubId>>, CaseError> {
        self.read_value_with(key, ID, |value| parse_set(value, |text| HubId::from_str(text).ok()))
    }

    fn read_groups(&mut self, key: &'static str) -> Result<Option<BTreeSet<GroupId>>, CaseError> {
        self.read_value_with(key, ID, |value| parse_set(value, |text| GroupId::from_str(text).ok()))
    }

    fn read_string_set(&mut self, key: &'static str) -> Result<BTreeSet<String>, CaseError> {
        Ok(self
            .read_value_with(key, "a list of strings", |value| parse_set(value, |text| Some(text.to_owned())))?
            .unwrap_or_default())
    }

    fn read_obligations(&mut self, key: &'static str) -> Result<Option<BTreeSet<Obligation>>, CaseError> {
        let known = Obligation::ALL.map(Obligation::name).join(", ");
        self.read_value_with(key, &known, |value| parse_set(value, Obligation::from_name))
    }

    fn read_enum<T: PolicyEnum>(&mut self, key: &'static str) -> Result<Option<T>, CaseError> {
        self.read_value_with(key, &T::WORDS.join(", "), |value| T::from_word(value.as_str()?))
    }

    fn read_enum_set<T: PolicyEnum + Ord>(&mut self, key: &'static str) -> Result<BTreeSet<T>, CaseError> {
        Ok(self.read_value_with(key, &T::WORDS.join(", "), |value| parse_set(value, T::from_word))?.unwrap_or_default())
    }

    fn read_value_with<T>(
        &mut self,
        key: &'static str,
        expected: &str,
        read: impl FnOnce(&'a Value) -> Option<T>,
    ) -> Result<Option<T>, CaseError> {
        self.known_keys.push(key);
        let Some(value) = self.values.and_then(|values| values.get(key)) else { return Ok(None) };
        match read(value) {
            Some(parsed) => Ok(Some(parsed)),
            None => Err(CaseError::Value {
                name: self.qualify_key(key),
                value: value.to_string(),
                expected: expected.to_owned(),
            }),
        }
    }

    fn qualify_key(&self, key: &str) -> String {
        format!("{}{key}", self.prefix)
    }
}

const COUNTRY: &str = "a two-letter upper-case country code";
const ID: &str = "an id of 32 hexadecimal digits";

fn parse_set<T: Ord>(value: &Value, read: impl Fn(&str) -> Option<T>) -> Option<BTreeSet<T>> {
    value.as_array()?.iter().map(|member| read(member.as_str()?)).collect()
}
