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
    /// Reads a case.
    pub fn read(case: &Map<String, Value>) -> Result<Self, CaseError> {
        let mut fields = CaseTableReader::of(case);
        let what = fields.text("what")?.unwrap_or_default();
        let name = fields.text("question")?.unwrap_or_else(|| PolicyAction::Release.action().to_owned());
        let Some(question) = PolicyAction::ALL.into_iter().find(|one| one.action() == name) else {
            let expected = PolicyAction::ALL.map(PolicyAction::action).join(", ");
            return Err(CaseError::Value { name: "question".to_owned(), value: name, expected });
        };
        let resource = fields.table("resource")?;
        let principal = fields.table("principal")?;
        let context = fields.table("context")?;
        let expected = expected(&mut fields)?;
        fields.end()?;
        let mut situation = situation(context)?;
        let marking = marking(resource, &mut situation)?;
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

fn situation(mut context: CaseTableReader<'_>) -> Result<DecisionContext, CaseError> {
    let own_country = context.country("ownCountry")?.ok_or_else(|| context.missing("ownCountry"))?;
    let now = context.seconds("now")?.unwrap_or(NOW);
    let situation = DecisionContext {
        lane: context.word("lane")?.unwrap_or(Lane::Normal),
        only: context.flag("only")?,
        addressed_groups: context.groups("addressedGroups")?.unwrap_or_default(),
        own_hub: context.hub("ownHub")?,
        own_groups: context.groups("ownGroups")?.unwrap_or_default(),
        exercise: context.flag("exercise")?,
        // The two attributes belong to different actions, and share one field.
        direct: context.flag("direct")? | context.flag("history")?,
        owner: context.flag("owner")?,
        ..DecisionContext::new(now, own_country)
    };
    let situation = match context.word("surface")? {
        Some(destination) => situation.towards(destination),
        None => situation,
    };
    context.end()?;
    Ok(situation)
}

/// The default time of a case: the start of 2026.
const NOW: UnixSeconds = UnixSeconds(1_767_225_600);

fn marking(mut resource: CaseTableReader<'_>, situation: &mut DecisionContext) -> Result<MarkingClass, CaseError> {
    let origin = match (resource.hub("origin")?, resource.country("originCountry")?) {
        (None, None) => None,
        (hub, country) => {
            Some(OriginHub { hub: hub.unwrap_or(SOMEBODY), country: country.unwrap_or(situation.own_country) })
        }
    };
    situation.object = ObjectFacts {
        kind: resource.word("kind")?.unwrap_or_default(),
        origin,
        logged: resource.seconds("logged")?,
        anchoring: resource.word("anchoring")?,
    };
    let class = MarkingClass {
        tlp: resource.word("tlp")?.ok_or_else(|| resource.missing("tlp"))?,
        pap: resource.word("pap")?.unwrap_or(Pap::Amber),
        releasable_to: resource.countries("releasableTo")?,
        not_releasable_to: resource.countries("notReleasableTo")?.unwrap_or_default(),
        releasable_to_hubs: resource.hubs("releasableToHubs")?,
        not_releasable_to_hubs: resource.hubs("notReleasableToHubs")?.unwrap_or_default(),
        groups: resource.groups("groups")?,
        purposes: resource.texts("purposes")?,
        lawful_bases: resource.texts("lawfulBases")?,
        classified: resource.flag("classified")?,
        exercise: resource.flag("exercise")?,
        not_before: resource.seconds("notBefore")?,
        destroy_by: resource.seconds("destroyBy")?,
        licences: resource.texts("licences")?,
        strip_attribution: resource.flag("stripAttribution")?,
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
    resource.end()?;
    Ok(class)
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
    let plain = Client::new(principal.word::<ClientKind>("kind")?.ok_or_else(|| principal.missing("kind"))?);
    let client = Client {
        cleared: principal.flag("cleared")?,
        need_to_know: principal.optional_flag("needToKnow")?.unwrap_or(plain.need_to_know),
        sector: principal.word("sector")?,
        groups: principal.groups("groups")?.unwrap_or_default(),
        public_body: principal.flag("publicBody")?,
        ..plain
    };
    principal.end()?;
    Ok(client)
}

#[cfg(test)]
mod tests;
