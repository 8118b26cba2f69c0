//! Test cases for policies: a decision input and the expected decision.
//!
//! Inputs use the schema's attribute names (`resource.tlp = "GREEN"`), as explanations do.

use std::collections::BTreeSet;
use std::fmt;

use cresset_protocol::ids::{Country, HubId, UnixSeconds};
use cresset_protocol::membership::roster::{HubStatus, PqCustody};
use cresset_protocol::object::marking::Pap;
use serde_json::{Map, Value};

use self::fields::CaseTableReader;
use crate::decision::{Decision, Outcome};
use crate::input::words::PolicyEnum;
use crate::input::{
    CarrierScope, Client, ClientKind, DecisionContext, DecisionInput, DetectorFindings, HubPrincipal, Lane,
    MarkingClass, ObjectFacts, OriginHub, PolicyAction, Principal,
};
use crate::obligation::Obligation;

pub use self::error::CaseError;
mod error;

mod fields;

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
    let Some(question) = PolicyAction::ALL.into_iter().find(|question| question.action() == name) else {
        let expected = PolicyAction::ALL.map(PolicyAction::action).join(", ");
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
    if let Some(destination) = context.read_enum("surface")? {
        situation = situation.with_destination(destination);
    }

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

#[cfg(test)]
mod tests;
