//! Hub suspensions signed by an officer. They explain why a release excluded a hub that the roster lists as active.

use cresset_crypto::Verifier;
use cresset_protocol::codec;
use cresset_protocol::ids::{HubId, UnixSeconds};
use cresset_protocol::log::bundle::{SUSPENSIONS_BYTES_MAX, SUSPENSIONS_PATH};
use cresset_protocol::membership::chain::RosterChain;
use cresset_protocol::membership::suspension::{SignedSuspension, SuspensionBody, SuspensionError};
use serde::Serialize;

use crate::bundle::Bundle;
use crate::formatting::{format_error, sanitise_for_terminal};
use crate::membership::format_hub_name;
use crate::verdict::{Findings, Verdict};

/// An officer's suspension of a hub. If several statements give it different end times, the earliest applies.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct SuspensionReport {
    /// The hub's domain.
    pub hub: String,
    /// Role id of the officer.
    pub officer: String,
    /// The start of the suspension, in POSIX seconds.
    pub from: u64,
    /// The end of the suspension, in POSIX seconds.
    pub until: u64,
    /// The reason that the officer gave, followed by `(lifted early)` if the officer later shortened the suspension.
    pub reason: String,
}

/// Verified suspensions in the order of their issue.
#[derive(Default)]
pub(crate) struct Suspensions(Vec<SuspensionBody>);

impl Suspensions {
    /// Reads the suspensions in all bundles. One without a valid officer signature makes the result INVALID.
    pub(crate) fn read_and_verify(
        bundles: &[Bundle<'_>],
        chain: Option<&RosterChain>,
        findings: &mut Findings,
    ) -> Self {
        let mut suspensions = Vec::new();
        for bundle in bundles {
            match read_verified_suspensions(bundle, chain, findings) {
                Ok(verified) => suspensions.extend(verified),
                Err(fault) => findings.of_bundle(Verdict::Invalid, fault),
            }
        }

        // Several bundles may contain the same statement.
        suspensions.sort_by(|a, b| (a.issued, a.hub, &a.role, a.until).cmp(&(b.issued, b.hub, &b.role, b.until)));
        suspensions.dedup();
        Self(suspensions)
    }

    /// Explains why `hub` was excluded from releases at time `at`.
    pub(crate) fn explain_exclusion(&self, hub: &HubId, at: UnixSeconds) -> String {
        match self.find_suspension_in_force(hub, at) {
            Some(body) => {
                format!("suspended by `{}`: {}", sanitise_for_terminal(&body.role), sanitise_for_terminal(&body.reason))
            }
            None => {
                "blocked by the sender's operators, or by an officer's suspension that is not in the bundle".to_owned()
            }
        }
    }

    /// Returns the latest suspension of `hub` that had begun and not ended at time `at`.
    fn find_suspension_in_force(&self, hub: &HubId, at: UnixSeconds) -> Option<&SuspensionBody> {
        // The list is sorted, so the first statement of each suspension has the earliest end time.
        let mut shortest = self.0.chunk_by(is_same_suspension).filter_map(|statements| statements.first());
        shortest.rfind(|body| body.hub == *hub && body.issued <= at && at < body.until)
    }

    pub(crate) fn to_reports(&self, chain: &RosterChain) -> Vec<SuspensionReport> {
        let suspensions = self.0.chunk_by(is_same_suspension);
        let to_report = |statements: &[SuspensionBody]| {
            let shortest = statements.first()?;
            let original = statements.last()?;
            let note = if shortest.until < original.until { " (lifted early)" } else { "" };
            Some(SuspensionReport {
                hub: format_hub_name(chain, &original.hub),
                officer: sanitise_for_terminal(&original.role),
                from: original.issued.0,
                until: shortest.until.0,
                reason: sanitise_for_terminal(&original.reason) + note,
            })
        };
        suspensions.filter_map(to_report).collect()
    }
}

/// Whether two statements are about one suspension. An officer lifts it by signing it again with an earlier end.
fn is_same_suspension(a: &SuspensionBody, b: &SuspensionBody) -> bool {
    (a.issued, a.hub, &a.role) == (b.issued, b.hub, &b.role)
}

/// Returns a bundle's valid suspensions, and reports the others. Fails if their file is damaged.
fn read_verified_suspensions(
    bundle: &Bundle<'_>,
    chain: Option<&RosterChain>,
    findings: &mut Findings,
) -> Result<Vec<SuspensionBody>, String> {
    let file = bundle.read(SUSPENSIONS_PATH).map_err(format_error)?;

    // The officers' keys are in the rosters.
    let (Some(file), Some(chain)) = (file, chain) else { return Ok(Vec::new()) };
    let statements: Vec<SignedSuspension> = codec::decode(&file, SUSPENSIONS_BYTES_MAX)
        .map_err(|error| format!("`{SUSPENSIONS_PATH}`: {}", format_error(error)))?;

    let mut suspensions = Vec::new();
    for statement in statements {
        match statement.verify_as_stated(chain, bundle.manifest().created, &Verifier) {
            Ok(verified) => suspensions.push(verified.body().clone()),
            Err(error) => {
                // An unknown roster does not prove forgery: bundles omit conflicting rosters unless they were resolved.
                let is_gap = matches!(error, SuspensionError::UnknownRoster(_));
                let verdict = if is_gap { Verdict::Incomplete } else { Verdict::Invalid };
                findings.of_bundle(verdict, format!("an officer's suspension: {}", format_error(error)));
            }
        }
    }
    Ok(suspensions)
}
