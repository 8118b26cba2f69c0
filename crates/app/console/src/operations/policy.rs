//! The policy in force, its history, and what it would release to a hub.

use std::sync::Arc;

use cresset_control::policy::{BundleName, PolicyAdminService, PolicyChange};
use cresset_hub::error::ServiceError;
use cresset_hub::order::PublishParameters;
use cresset_hub::publish::{self, Publisher};
use cresset_policy::explain::explain;
use cresset_policy::release::ReleaseAudit;
use cresset_policy::{Engine, Obligation, Rule};
use cresset_protocol::diagnostic::Diagnostic;
use cresset_protocol::ids::HubId;
use cresset_protocol::object::cti::UnitKind;
use cresset_protocol::object::marking::Tlp;
use serde_json::json;

use super::release::UnitGroupDecision;

#[derive(Clone, Debug)]
pub(crate) struct PolicyInForce {
    /// The active policy bundles, baseline first.
    pub(crate) bundles: Vec<BundleName>,
    pub(crate) rules: Vec<Arc<Rule>>,
    /// The policy error that currently blocks all releases, if any.
    pub(crate) fault: Option<String>,
    /// All policy changes, newest first.
    pub(crate) history: Vec<PolicyChange>,
}

/// The policy decisions for a sample indicator with a given TLP.
#[derive(Clone, Debug)]
pub(crate) struct TlpReleasePreview {
    pub(crate) tlp: Tlp,
    /// If the publisher names no recipient, and if it names the hub.
    pub(crate) outcomes: [UnitGroupDecision; 2],
}

/// Reads the policy; changing it stays on the command line.
pub(crate) struct PolicyReader {
    pub(super) publisher: Arc<Publisher>,
    pub(super) policies: PolicyAdminService,
}

impl PolicyReader {
    pub(crate) fn load_active_policy(&self) -> Result<PolicyInForce, ServiceError> {
        let engine = self.publisher.policy().current_engine();
        Ok(PolicyInForce {
            bundles: self.policies.load_active_policy()?.bundles.into_iter().map(|text| text.bundle).collect(),
            rules: engine.rules().cloned().collect(),
            fault: self.publisher.policy().fault().map(|fault| fault.problem().one_line()),
            history: self.policies.list_changes()?.into_iter().rev().collect(),
        })
    }

    /// Previews, for each TLP, whether the hub with this domain would receive an indicator.
    pub(crate) fn preview_releases(&self, domain: &str) -> Result<Vec<TlpReleasePreview>, ServiceError> {
        let snapshot = self.publisher.membership().snapshot();
        let hub = snapshot.roster.find(domain).map_err(ServiceError::usage_error)?.id;
        let mut named = PublishParameters::default();
        named.addressing.to.insert(hub);
        let preview = |tlp| {
            let unaddressed = self.preview_sample_release(tlp, &PublishParameters::default(), &hub)?;
            Ok(TlpReleasePreview { tlp, outcomes: [unaddressed, self.preview_sample_release(tlp, &named, &hub)?] })
        };
        Tlp::ALL.into_iter().map(preview).collect()
    }

    /// Does a dry run of a sample event. It uses a file hash, which is never personal data.
    fn preview_sample_release(
        &self,
        tlp: Tlp,
        parameters: &PublishParameters,
        hub: &HubId,
    ) -> Result<UnitGroupDecision, ServiceError> {
        let event = build_sample_event(tlp);
        let planned = publish::parse_and_plan(&self.publisher, event.to_string().as_bytes(), parameters)?;

        let outcome = planned.first().and_then(|planned| {
            let plan = &planned.plan;
            let engine = self.publisher.policy().current_engine();
            let at = plan.audit.recipients.iter().position(|recipient| recipient.hub == *hub)?;
            let unit = u32::try_from(plan.units.iter().position(|unit| unit.kind == UnitKind::Attribute)?).ok()?;
            explain_decisions(&engine, &plan.audit, at).into_iter().find(|outcome| outcome.units.contains(&unit))
        });
        outcome.ok_or_else(|| ServiceError::usage_error("choose a hub other than this one"))
    }
}

/// Builds a MISP event with this TLP and one attribute.
fn build_sample_event(tlp: Tlp) -> serde_json::Value {
    json!({ "Event": {
        "uuid": "00000000-0000-4000-8000-000000000001", "timestamp": "1", "info": "Example", "distribution": "3",
        "Tag": [{ "name": tlp.label().to_lowercase() }],
        "Attribute": [{
            "uuid": "00000000-0000-4000-8000-000000000002", "type": "sha256", "category": "Payload delivery",
            "distribution": "5", "value": "ab".repeat(32),
        }],
    }})
}

pub(crate) const NEEDS_APPROVAL: &str = "needs a second person";

/// Explains the decisions in `table` for the recipient at this index.
pub(super) fn explain_decisions(engine: &Engine, table: &ReleaseAudit, recipient: usize) -> Vec<UnitGroupDecision> {
    let change = |duty: &Obligation| if *duty == Obligation::SecondPerson { NEEDS_APPROVAL } else { duty.done() };
    let decisions = explain(engine, table, recipient).into_iter().map(|decision| UnitGroupDecision {
        is_released: decision.outcome == cresset_policy::Outcome::Permit,
        rule: decision
            .reasons
            .into_iter()
            .map(|reason| reason.rule)
            .min_by_key(|rule| engine.obligation(&rule.id).is_some()),
        changes: decision.obligations.iter().map(change).collect(),
        units: decision.units,
    });
    decisions.collect()
}
