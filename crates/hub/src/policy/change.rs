//! Putting other bundles in force: the log says so first, then everybody decides under them.

use std::sync::Arc;
use std::time::{Duration, Instant};

use cresset_crypto::RandomnessError;
use cresset_network::NetworkHandle;
use cresset_policy::Engine;
use cresset_policy::engine::ENGINE_VERSION;
use cresset_protocol::ids::{Binding, UnixSeconds};
use cresset_protocol::log::kinds::KindTag;
use cresset_protocol::log::public::{PolicyShare, PublicShare};
use cresset_protocol::suite::Suite;
use cresset_provenance::AppendAnswer;
use cresset_provenance::log_writer::Lane;

use super::selection::{self, Selection};
use super::{Alone, InForce, Policy, distribution, history};
use crate::log::is_durable;
use crate::log::records::LeafMaker;
use crate::policy::error::PolicyError;

/// How often it is looked whether something is missing, or the log may have other leaves than before.
const LOOK_PERIOD: Duration = Duration::from_secs(1);
/// How often peers are asked for a bundle: rosters come out of the same budget.
const ASK_PERIOD: Duration = Duration::from_secs(5);
/// How often the history is brought up to date, so that a start has little of the log to read.
const HISTORY_PERIOD: Duration = Duration::from_secs(60);

/// Follows roster and log for as long as the node runs.
pub async fn run(policy: Arc<Policy>, network: NetworkHandle) {
    let mut rosters = policy.membership.changes();
    let mut gate_was_open = false;
    let (mut asked, mut read) = (None::<Instant>, Instant::now());
    loop {
        let roster_is_new = tokio::time::timeout(LOOK_PERIOD, rosters.changed()).await.is_ok();
        let gate_is_open = policy.log.writer.status().gate_open;
        // Behind a closed gate the log may have come back from peers.
        if roster_is_new || gate_is_open != gate_was_open || policy.fault().is_some() {
            let settled = tokio::task::block_in_place(|| settle(&policy));
            let may_ask = roster_is_new || asked.is_none_or(|asked| asked.elapsed() >= ASK_PERIOD);
            if let Err(PolicyError::ConsortiumMissing(bundle)) = settled
                && may_ask
            {
                asked = Some(Instant::now());
                if distribution::fetch(&policy, &network, &bundle).await {
                    // What is still wrong is kept as the fault, and looked at again.
                    let _ = tokio::task::block_in_place(|| settle(&policy));
                }
            }
        }
        gate_was_open = gate_is_open;
        if read.elapsed() >= HISTORY_PERIOD {
            read = Instant::now();
            if let Err(error) = tokio::task::block_in_place(|| history::logged(&policy.store, &policy.log.id)) {
                tracing::error!(%error, "the log cannot be read for changes of the policy");
            }
        }
    }
}

/// Puts in force what roster and log ask for, if it is not. Until that is done nothing is released.
pub fn settle(policy: &Policy) -> Result<(), PolicyError> {
    let _changing = policy.changing();
    settle_alone(policy, &policy.alone())
}

pub(super) fn settle_alone(policy: &Policy, alone: &Alone<'_>) -> Result<(), PolicyError> {
    let settled = try_to_settle(policy, alone);
    if let Err(fault) = &settled {
        let known = policy.write().fault.replace(fault.clone());
        if known.is_none_or(|known| known.to_string() != fault.to_string()) {
            tracing::warn!(%fault, "the policy that should be in force is not");
        }
    }
    settled
}

fn try_to_settle(policy: &Policy, alone: &Alone<'_>) -> Result<(), PolicyError> {
    if matches!(policy.fault(), Some(PolicyError::Unsure)) && policy.log.writer.status().outstanding > 0 {
        return Err(PolicyError::Unsure);
    }
    let selection = selection::wanted(&policy.store, &policy.log.id, &policy.membership)?;
    let known = policy.current();
    let engine = if selection.is(known.bundles()) { known } else { Arc::new(selection.engine()?) };
    if !selection::is_logged(&policy.store, &policy.log.id, &engine)? {
        return log_and_enact(policy, alone, &selection, engine, policy.log.now());
    }
    enact(policy, &selection, engine);
    Ok(())
}

/// Says in the log what is in force from here on, and puts it in force. Between the two nothing is decided on.
pub(super) fn log_and_enact(
    policy: &Policy,
    _alone: &Alone<'_>,
    selection: &Selection,
    engine: Arc<Engine>,
    at: UnixSeconds,
) -> Result<(), PolicyError> {
    if !policy.log.writer.status().gate_open {
        return Err(PolicyError::NotLogged);
    }
    match append(policy, &engine, at).map_err(|_| PolicyError::NotLogged)? {
        answer if is_durable(&answer) => {}
        answer => {
            tracing::warn!(?answer, "a change of the policy is not in the log");
            if !matches!(answer, AppendAnswer::Unavailable) {
                return Err(PolicyError::NotLogged);
            }
            // Until it is clear, nobody knows under which policy a decision would stand in the log.
            policy.write().fault = Some(PolicyError::Unsure);
            return Err(PolicyError::Unsure);
        }
    }
    tracing::info!(bundles = ?engine.bundles(), "another policy is in force");
    enact(policy, selection, engine);
    Ok(())
}

fn enact(policy: &Policy, selection: &Selection, engine: Arc<Engine>) {
    *policy.write() = InForce { engine, consortium: selection.consortium(), fault: None };
}

/// Behind every decision that was made before, and before every one that comes, whatever their lanes.
fn append(policy: &Policy, engine: &Engine, at: UnixSeconds) -> Result<AppendAnswer, RandomnessError> {
    let maker = LeafMaker { consortium: &policy.log.consortium, log: &policy.log.id, time: at, urgent: false };
    let leaf = maker.public(&PublicShare::Policy(share(engine)), Binding([0; 32]))?;
    Ok(policy.log.writer.append_and_wait(vec![leaf], Lane::Barrier))
}

/// What a POLICY leaf says of an engine.
pub fn share(engine: &Engine) -> PolicyShare {
    PolicyShare {
        kind: KindTag,
        suite: Suite::Hybrid2026,
        bundles: engine.bundles().to_vec(),
        engine: ENGINE_VERSION.to_owned(),
    }
}
