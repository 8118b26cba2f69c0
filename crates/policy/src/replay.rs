//! Re-evaluation of logged decisions, for the auditor.
//!
//! A log spans upgrades, so every released engine stays replayable. To change what the engine answers, give
//! [`ENGINE_VERSION`](crate::engine::ENGINE_VERSION) a new name and add it to `EVALUATORS`. The earlier entry keeps its name and
//! points to the earlier behaviour: a copy of the code that changed, or the earlier Cedar as a renamed dependency. A new baseline
//! alone needs no new engine, because records name their bundles by digest.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex, PoisonError};

use cresset_protocol::codec;
use cresset_protocol::hash::sha256;
use cresset_protocol::ids::{HubId, PolicyDigest};

use crate::bundle::PolicyBundle;
use crate::engine::Engine;
use crate::input::{CarrierScope, DecisionInput};
use crate::release::{RecordedDecision, ReleaseAudit, strip_engine_suffixes};

/// An engine that decisions can be replayed with.
struct Evaluator {
    /// The engine version in release records. A literal, so that changing the current version cannot rename a released engine.
    name: &'static str,
    replay: fn(&ReleaseAudit, &BundleSet) -> ReplayResult,
}

/// Every released engine, oldest first. Entries are never removed.
const EVALUATORS: &[Evaluator] =
    &[Evaluator { name: "cedar-policy/4.14 cresset-policy/3", replay: replay_with_current_engine }];

/// Names of the engines whose decisions this program replays, oldest first.
pub fn engine_versions() -> impl Iterator<Item = &'static str> {
    EVALUATORS.iter().map(|evaluator| evaluator.name)
}

/// Limits of the caches. A full one is cleared, which affects only speed.
const ENGINES_CACHED_MAX: usize = 16;
const TABLES_CACHED_MAX: usize = 1 << 16;

/// The policy bundles available to an auditor, by digest.
#[derive(Clone, Debug, Default)]
pub struct BundleSet {
    bundles: BTreeMap<PolicyDigest, PolicyBundle>,
    /// Thousands of records use the same bundles, and threads may be on both sides of a change.
    engines: Arc<Mutex<Vec<Arc<Engine>>>>,
    /// The number of decisions in each confirmed table, by [`digest_decisions`].
    confirmed: Arc<Mutex<HashMap<[u8; 32], usize>>>,
}

impl BundleSet {
    /// Creates a set that contains only the built-in baseline policy.
    pub fn with_baseline() -> Self {
        let mut set = Self::default();
        set.insert(PolicyBundle::baseline());
        set
    }

    /// Adds a bundle under its own digest.
    pub fn insert(&mut self, bundle: PolicyBundle) -> PolicyDigest {
        let digest = bundle.digest();
        self.bundles.insert(digest, bundle);
        digest
    }

    /// Looks a bundle up.
    pub fn get(&self, digest: &PolicyDigest) -> Option<&PolicyBundle> {
        self.bundles.get(digest)
    }

    /// Returns an engine loaded with the policy bundles that have these digests.
    ///
    /// # Errors
    /// A message if a bundle is missing or fails to load.
    pub fn engine(&self, digests: &[PolicyDigest]) -> Result<Arc<Engine>, String> {
        let mut engines = self.engines.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(engine) = engines.iter().find(|engine| engine.bundles() == digests) {
            return Ok(Arc::clone(engine));
        }

        let bundle =
            |digest| self.get(digest).cloned().ok_or_else(|| format!("policy bundle `{digest}` is not available"));
        let bundles: Vec<PolicyBundle> = digests.iter().map(bundle).collect::<Result<_, _>>()?;
        let engine = Arc::new(Engine::with_bundles(&bundles).map_err(|e| e.to_string())?);
        if engines.len() >= ENGINES_CACHED_MAX {
            engines.clear();
        }
        engines.push(Arc::clone(&engine));
        Ok(engine)
    }

    /// [`replay_decisions`], unless a table with the same questions and answers has been confirmed.
    fn replay_once(&self, audit: &ReleaseAudit, engine: &Engine) -> ReplayResult {
        let digest = digest_decisions(audit, engine);
        let lock = || self.confirmed.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(&decisions) = lock().get(&digest) {
            return ReplayResult::Confirmed { decisions };
        }

        let result = replay_decisions(audit, engine);
        if let ReplayResult::Confirmed { decisions } = result {
            let mut confirmed = lock();
            if confirmed.len() >= TABLES_CACHED_MAX {
                confirmed.clear();
            }
            confirmed.insert(digest, decisions);
        }
        result
    }
}

/// The result of replaying one record.
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use]
pub enum ReplayResult {
    /// Every decision matches the log.
    Confirmed {
        /// Decisions evaluated.
        decisions: usize,
    },
    /// The first decision that differs from the log.
    Differs {
        /// Index of the marking class.
        class: u32,
        /// The recipient; none for the relay decision of the class.
        hub: Option<HubId>,
        logged: String,
        found: String,
    },
    /// The record contradicts itself.
    Malformed {
        /// A description of the inconsistency.
        reason: String,
    },
    /// The record could not be evaluated. This must never be treated as success.
    NotReplayed {
        /// Why the record could not be evaluated.
        reason: String,
    },
}

/// Evaluates every decision of a record again, with the engine and the bundles that it names.
pub fn replay(audit: &ReleaseAudit, bundles: &BundleSet) -> ReplayResult {
    if let Err(error) = audit.check() {
        return ReplayResult::Malformed { reason: error.to_string() };
    }
    let engine = strip_engine_suffixes(&audit.engine);
    match EVALUATORS.iter().find(|evaluator| evaluator.name == engine) {
        Some(evaluator) => (evaluator.replay)(audit, bundles),
        None => ReplayResult::NotReplayed { reason: format!("decided by engine `{}`", audit.engine) },
    }
}

/// [`replay`] with the evaluator that hubs use today.
fn replay_with_current_engine(audit: &ReleaseAudit, bundles: &BundleSet) -> ReplayResult {
    match bundles.engine(&audit.bundles) {
        Ok(engine) if engine.schema_digest() != audit.schema => {
            ReplayResult::Malformed { reason: "the schema digest does not match the bundles".to_owned() }
        }
        Ok(engine) => bundles.replay_once(audit, &engine),
        Err(reason) => ReplayResult::NotReplayed { reason },
    }
}

/// Hashes all that [`replay_decisions`] depends on. The engine knows what its rules see of a class and of the situation.
fn digest_decisions(audit: &ReleaseAudit, engine: &Engine) -> [u8; 32] {
    let mut encoded = codec::encode(&(
        (&audit.engine, &audit.bundles, audit.ceiling),
        (&audit.recipients, &audit.answers, &audit.decisions, &audit.relay),
    ));
    for class in &audit.classes {
        let input = DecisionInput::relay(class.clone(), CarrierScope::All, audit.build_decision_context());
        encoded.extend(engine.compute_cache_key(&input));
    }
    sha256(&[&encoded])
}

/// Evaluates every logged decision again with `engine`, and reports the first that comes out differently.
fn replay_decisions(audit: &ReleaseAudit, engine: &Engine) -> ReplayResult {
    let mut decisions = 0;
    for (class, marking) in (0u32..).zip(&audit.classes) {
        match replay_class(audit, engine, class) {
            Ok(confirmed) => decisions += confirmed,
            Err(failure) => return failure,
        }

        // Each marking class also has one decision on who may relay its ciphertext.
        let replayed = engine.relay(marking, &audit.build_decision_context());
        let logged = audit.relay.get(class as usize).copied();
        if logged != Some(replayed) {
            let logged = logged.map_or("nothing", |scope| scope.words()).to_owned();
            return ReplayResult::Differs { class, hub: None, logged, found: replayed.words().to_owned() };
        }
        decisions += 1;
    }

    ReplayResult::Confirmed { decisions }
}

/// Evaluates one marking class again for each recipient. Returns the number of decisions, or the first failure.
fn replay_class(audit: &ReleaseAudit, engine: &Engine, class: u32) -> Result<usize, ReplayResult> {
    let mut decisions = 0;
    for (index, recipient) in audit.recipients.iter().enumerate() {
        let (Some(input), Some(logged)) = (audit.input(class, index), audit.answer(class, index)) else {
            return Err(ReplayResult::Malformed { reason: "a decision is missing".to_owned() });
        };

        // Policy was never asked about what lies outside a history grant, so there is nothing to replay.
        if audit.is_history() && *logged == RecordedDecision::outside_history_grant() {
            continue;
        }

        let replayed = RecordedDecision::from(engine.decide(&input).as_ref());
        if replayed != *logged {
            let logged = logged.to_string();
            return Err(ReplayResult::Differs { class, hub: Some(recipient.hub), logged, found: replayed.to_string() });
        }
        decisions += 1;
    }
    Ok(decisions)
}

impl std::fmt::Display for RecordedDecision {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:?} by {}", self.outcome, self.rules.join(", "))?;
        let duties: Vec<&str> = self.obligations.iter().map(|duty| duty.name()).collect();
        if duties.is_empty() { Ok(()) } else { write!(f, " with {}", duties.join(", ")) }
    }
}
