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
pub use self::{ExpectedDecision as Expected, PolicyTestCase as Case}; // former names
mod error;

mod fields;

/// A policy test case.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PolicyTestCase {
    /// The author's description of the case.
    pub what: String,
    /// The input to decide.
    pub input: DecisionInput,
    /// The expected decision.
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
        let mut fields = CaseTableReader::of(case);
        let what = fields.text("what")?.unwrap_or_default();
        let question = read_action(&mut fields)?;
        let resource = fields.table("resource")?;
        let principal = fields.table("principal")?;
        let context = fields.table("context")?;
        let expected = expected(&mut fields)?;
        fields.end()?;

        let mut situation = situation(context)?;
        let marking = marking(resource, &mut situation)?;

        // The action determines which kind of principal the table describes.
        let principal = match question {
            PolicyAction::Release | PolicyAction::Admit | PolicyAction::Withdraw => Principal::Hub(hub(principal)?),
            PolicyAction::Relay => Principal::Carrier(carrier(principal)?),
            PolicyAction::Serve | PolicyAction::Export | PolicyAction::Train | PolicyAction::Read => {
                Principal::Client(client(principal)?)
            }
        };

        let input = DecisionInput { question, marking, principal, situation };
        check_export(&input)?;
        Ok(Self { what, input, expected })
    }
}

impl ExpectedDecision {
    /// Whether a decision is what was expected.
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
    let Some(name) = fields.text("question")? else { return Ok(PolicyAction::Release) };
    let Some(question) = PolicyAction::ALL.into_iter().find(|question| question.action() == name) else {
        let expected = PolicyAction::ALL.map(PolicyAction::action).join(", ");
        return Err(CaseError::Value { name: "question".to_owned(), value: name, expected });
    };
    Ok(question)
}

/// Parses `expect = "held by RULE"` and the optional `obligations = [...]`.
fn expected(fields: &mut CaseTableReader<'_>) -> Result<ExpectedDecision, CaseError> {
    let text = fields.text("expect")?.ok_or_else(|| fields.missing("expect"))?;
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
    Ok(ExpectedDecision { outcome, rule, obligations: fields.obligations("obligations")? })
}

/// An export needs `context.surface`. Enrichment queries third parties, so its client kind must be `anyone`.
fn check_export(input: &DecisionInput) -> Result<(), CaseError> {
    match (&input.principal, input.situation.surface) {
        _ if input.is_sound() => Ok(()),
        (Principal::Client(client), Some(surface)) => Err(CaseError::Value {
            name: "principal.kind".to_owned(),
            value: format!("{} (with {})", client.kind.word(), surface.word()),
            expected: ClientKind::Anyone.word().to_owned(),
        }),
        _ => Err(CaseError::Missing { name: "context.surface".to_owned() }),
    }
}

/// Reads a test case's `context` table, in which only `ownCountry` is required.
fn situation(mut context: CaseTableReader<'_>) -> Result<DecisionContext, CaseError> {
    let own_country = context.country("ownCountry")?.ok_or_else(|| context.missing("ownCountry"))?;
    let now = context.seconds("now")?.unwrap_or(NOW);

    let mut situation = DecisionContext {
        lane: context.word("lane")?.unwrap_or(Lane::Normal),
        only: context.flag("only")?,
        addressed_groups: context.groups("addressedGroups")?.unwrap_or_default(),
        own_hub: context.hub("ownHub")?,
        own_groups: context.groups("ownGroups")?.unwrap_or_default(),
        exercise: context.flag("exercise")?,
        ..DecisionContext::new(now, own_country)
    };
    if context.flag("direct")? {
        situation = situation.with_direct_delivery(true);
    }
    if context.flag("history")? {
        situation = situation.with_history(true);
    }
    situation.owner = context.flag("owner")?;
    if let Some(destination) = context.word("surface")? {
        situation = situation.towards(destination);
    }

    context.end()?;
    Ok(situation)
}

/// The default time of a case: the start of 2026.
const NOW: UnixSeconds = UnixSeconds(1_767_225_600);

/// Reads a test case's `resource` table, in which only `tlp` is required. Returns the marking, and puts the facts
/// about the whole object into `situation`.
fn marking(mut resource: CaseTableReader<'_>, situation: &mut DecisionContext) -> Result<MarkingClass, CaseError> {
    situation.object = read_object_facts(&mut resource, situation.own_country)?;

    let class = MarkingClass {
        tlp: resource.word("tlp")?.ok_or_else(|| resource.missing("tlp"))?,
        pap: resource.word("pap")?.unwrap_or(Pap::Amber),
        // Who may receive it.
        releasable_to: resource.countries("releasableTo")?,
        not_releasable_to: resource.countries("notReleasableTo")?.unwrap_or_default(),
        releasable_to_hubs: resource.hubs("releasableToHubs")?,
        not_releasable_to_hubs: resource.hubs("notReleasableToHubs")?.unwrap_or_default(),
        groups: resource.groups("groups")?,
        // How and when it may be used.
        purposes: resource.texts("purposes")?,
        lawful_bases: resource.texts("lawfulBases")?,
        classified: resource.flag("classified")?,
        exercise: resource.flag("exercise")?,
        not_before: resource.seconds("notBefore")?,
        destroy_by: resource.seconds("destroyBy")?,
        licences: resource.texts("licences")?,
        strip_attribution: resource.flag("stripAttribution")?,
        // What parsers and detectors would have found.
        identifier_role: resource.word("role")?.unwrap_or_default(),
        tlp_is_default: resource.flag("tlpIsDefault")?,
        held: resource.word("held")?,
        findings: DetectorFindings {
            personal_data: resource.words("personalData")?,
            victim_countries: resource.countries("victimCountries")?.unwrap_or_default(),
            victim_sectors: resource.words("victimSectors")?,
            coarser: resource.words("coarser")?,
        },
    };

    // Any key that was not read above is an error.
    resource.end()?;
    Ok(class)
}

fn read_object_facts(resource: &mut CaseTableReader<'_>, own_country: Country) -> Result<ObjectFacts, CaseError> {
    // Either key alone is enough to give the object an origin.
    let origin = match (resource.hub("origin")?, resource.country("originCountry")?) {
        (None, None) => None,
        (hub, country) => Some(OriginHub { hub: hub.unwrap_or(SOMEBODY), country: country.unwrap_or(own_country) }),
    };

    Ok(ObjectFacts {
        kind: resource.word("kind")?.unwrap_or_default(),
        origin,
        logged: resource.seconds("logged")?,
        anchoring: resource.word("anchoring")?,
    })
}

/// The default hub id of a case.
const SOMEBODY: HubId = HubId([0; 16]);

fn hub(mut principal: CaseTableReader<'_>) -> Result<HubPrincipal, CaseError> {
    let country: Country = principal.country("country")?.ok_or_else(|| principal.missing("country"))?;
    let mut roles = principal.texts("roles")?;
    roles.extend(principal.tier("contribution")?.map(|tier| format!("contribution-{tier}")));

    let hub = HubPrincipal {
        hub: principal.hub("id")?.unwrap_or(SOMEBODY),
        country,
        jurisdiction: principal.country("jurisdiction")?.unwrap_or(country),
        status: principal.word("status")?.unwrap_or(HubStatus::Active),
        roles,
        groups: principal.groups("groups")?.unwrap_or_default(),
        named: principal.flag("named")?,
        pq: principal.word("pqCustody")?.unwrap_or(PqCustody::Token),
        refused_by: principal.groups("refusedBy")?.unwrap_or_default(),
    };
    principal.end()?;
    Ok(hub)
}

fn carrier(mut principal: CaseTableReader<'_>) -> Result<CarrierScope, CaseError> {
    let scope = principal.word("scope")?.ok_or_else(|| principal.missing("scope"))?;
    principal.end()?;
    Ok(scope)
}

fn client(mut principal: CaseTableReader<'_>) -> Result<Client, CaseError> {
    let defaults = Client::new(principal.word::<ClientKind>("kind")?.ok_or_else(|| principal.missing("kind"))?);
    let client = Client {
        cleared: principal.flag("cleared")?,
        need_to_know: principal.optional_flag("needToKnow")?.unwrap_or(defaults.need_to_know),
        sector: principal.word("sector")?,
        groups: principal.groups("groups")?.unwrap_or_default(),
        public_body: principal.flag("publicBody")?,
        ..defaults
    };
    principal.end()?;
    Ok(client)
}

#[cfg(test)]
mod tests;
