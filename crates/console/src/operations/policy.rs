//! The policy in force, its history, and what it would release to a hub.

use std::sync::Arc;

use cresset_hub::error::ServiceError;
use cresset_hub::order::PublishOrder;
use cresset_hub::policy::history::{self, Change};
use cresset_hub::publish::{self, Publisher};
use cresset_policy::explain::explain;
use cresset_policy::release::ReleaseAudit;
use cresset_policy::{Engine, Obligation, Rule};
use cresset_protocol::diagnostic::Diagnostic;
use cresset_protocol::ids::{HubId, PolicyDigest, UnixSeconds};
use cresset_protocol::object::cti::UnitKind;
use cresset_protocol::object::marking::Tlp;
use parking_lot::Mutex;
use serde_json::json;

use super::release::Outcome;

/// The policy in force.
#[derive(Clone, Debug)]
pub(crate) struct PolicyInForce {
    /// Its bundles, baseline first.
    pub(crate) bundles: Vec<Bundle>,
    /// Their rules.
    pub(crate) rules: Vec<Arc<Rule>>,
    /// Why nothing is released under it.
    pub(crate) fault: Option<String>,
    /// Every change, the newest first.
    pub(crate) history: Vec<PolicyChange>,
}

/// A set of rules.
#[derive(Clone, Debug)]
pub(crate) struct Bundle {
    /// `baseline`, `consortium` or `national`; empty if the bundle is not stored any more.
    pub(crate) layer: &'static str,
    /// Its name and version.
    pub(crate) name: String,
    /// Hexadecimal digest.
    pub(crate) digest: String,
}

/// A policy that came into force.
#[derive(Clone, Debug)]
pub(crate) struct PolicyChange {
    /// When.
    pub(crate) at: UnixSeconds,
    /// Its leaf in this hub's log; absent while that waits for the writer.
    pub(crate) index: Option<u64>,
    /// Its bundles.
    pub(crate) bundles: Vec<Bundle>,
}

/// The decisions on an indicator with one TLP.
#[derive(Clone, Debug)]
pub(crate) struct Preview {
    /// The TLP.
    pub(crate) tlp: Tlp,
    /// If the publisher names no recipient.
    pub(crate) unaddressed: Outcome,
    /// If the publisher names the hub.
    pub(crate) addressed: Outcome,
}

impl Preview {
    /// Unaddressed, then addressed.
    pub(crate) fn outcomes(&self) -> [&Outcome; 2] {
        [&self.unaddressed, &self.addressed]
    }
}

/// Reads the policy; changing it stays on the command line.
pub(crate) struct PolicyReader {
    publisher: Arc<Publisher>,
    /// The changes up to an engine. Reading them again goes through every leaf that was logged since.
    history: Mutex<Option<(Arc<Engine>, Vec<Change>)>>,
}

impl PolicyReader {
    /// What is in force, and what was.
    pub(crate) fn in_force(&self) -> Result<PolicyInForce, ServiceError> {
        let engine = self.publisher.policy.current();
        let change = |change: &Change| {
            let index = change.index.map(|index| index.0);
            Ok(PolicyChange { at: change.at, index, bundles: self.bundles(&change.bundles)? })
        };
        Ok(PolicyInForce {
            bundles: self.bundles(engine.bundles())?,
            rules: engine.rules().cloned().collect(),
            fault: self.publisher.policy.fault().map(|fault| fault.problem().one_line()),
            history: self.changes()?.iter().rev().map(change).collect::<Result<_, ServiceError>>()?,
        })
    }

    /// What the hub with this domain would get of an indicator under each TLP.
    pub(crate) fn preview(&self, domain: &str) -> Result<Vec<Preview>, ServiceError> {
        let snapshot = self.publisher.membership.snapshot();
        let hub = snapshot.roster.find(domain).map_err(|error| ServiceError::usage(error.to_string()))?.id;
        let mut named = PublishOrder::default();
        named.addressing.to.insert(hub);
        let preview = |tlp| {
            let unaddressed = self.try_out(tlp, &PublishOrder::default(), &hub)?;
            Ok(Preview { tlp, unaddressed, addressed: self.try_out(tlp, &named, &hub)? })
        };
        Tlp::ALL.into_iter().map(preview).collect()
    }

    pub(super) fn new(publisher: Arc<Publisher>) -> Self {
        let reader = Self { publisher, history: Mutex::default() };
        // The start has just read the log, so this is quick. After an error the page tries again and reports it.
        let _ = reader.changes();
        reader
    }

    fn changes(&self) -> Result<Vec<Change>, ServiceError> {
        let (engine, mut known) = (self.publisher.policy.current(), self.history.lock());
        if let Some((of, changes)) = &*known
            && Arc::ptr_eq(of, &engine)
            && changes.last().is_some_and(|last| last.index.is_some() && last.bundles == engine.bundles())
        {
            return Ok(changes.clone());
        }
        let changes = history::changes(&self.publisher.store, &self.publisher.log.id)?;
        *known = Some((engine, changes.clone()));
        Ok(changes)
    }

    fn bundles(&self, digests: &[PolicyDigest]) -> Result<Vec<Bundle>, ServiceError> {
        let bundle = |digest: &PolicyDigest| {
            let stored = cresset_hub::policy::stored(&self.publisher.store, digest)?;
            let (layer, name) = stored
                .map(|bundle| (bundle.layer.name(), format!("{} version {}", bundle.name, bundle.version)))
                .unwrap_or_default();
            Ok(Bundle { layer, name, digest: digest.to_string() })
        };
        digests.iter().map(bundle).collect()
    }

    /// Plans an event with one file hash, which names no person. Nothing is stored.
    fn try_out(&self, tlp: Tlp, order: &PublishOrder, hub: &HubId) -> Result<Outcome, ServiceError> {
        let event = json!({ "Event": {
            "uuid": "00000000-0000-4000-8000-000000000001", "timestamp": "1", "info": "Example", "distribution": "3",
            "Tag": [{ "name": tlp.label().to_lowercase() }],
            "Attribute": [{
                "uuid": "00000000-0000-4000-8000-000000000002", "type": "sha256", "category": "Payload delivery",
                "distribution": "5", "value": "ab".repeat(32),
            }],
        }});
        let planned = publish::plan(&self.publisher, event.to_string().as_bytes(), order)?;
        let outcome = planned.first().and_then(|planned| {
            let (plan, engine) = (&planned.plan, self.publisher.policy.current());
            let at = plan.audit.recipients.iter().position(|recipient| recipient.hub == *hub)?;
            let unit = u32::try_from(plan.units.iter().position(|unit| unit.kind == UnitKind::Attribute)?).ok()?;
            outcomes(&engine, &plan.audit, at).into_iter().find(|outcome| outcome.units.contains(&unit))
        });
        outcome.ok_or_else(|| ServiceError::usage("choose another hub than this one"))
    }
}

/// The decisions of a table on the recipient at a position.
pub(super) fn outcomes(engine: &Engine, table: &ReleaseAudit, recipient: usize) -> Vec<Outcome> {
    let change =
        |duty: &Obligation| if *duty == Obligation::SecondPerson { "needs a second person" } else { duty.done() };
    let explained = explain(engine, table, recipient).into_iter();
    explained
        .map(|one| Outcome {
            is_released: one.outcome == cresset_policy::Outcome::Permit,
            rule: one
                .reasons
                .into_iter()
                .map(|reason| reason.rule)
                .min_by_key(|rule| engine.obligation(&rule.id).is_some()),
            changes: one.obligations.iter().map(change).collect(),
            units: one.units,
        })
        .collect()
}
