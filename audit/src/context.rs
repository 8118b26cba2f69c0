//! State that all logs of one replay share.

use std::collections::{BTreeMap, BTreeSet};

use cresset_policy::BundleSet;
use cresset_protocol::ids::{ConsortiumId, HubId, LogId};
use cresset_protocol::log::bundle_signature::Period;
use cresset_protocol::membership::chain::RosterChain;

use crate::facts::RetainedData;
use crate::journey::{DeferredStatements, JourneyIndex};
use crate::partners::PartnerAgreements;
use crate::request::StageProgress;
use crate::scope::AuditScope;
use crate::signature::VerifiedBundleSignature;
use crate::suspensions::Suspensions;
use crate::tiles::ReplayedTree;
use crate::verdict::Findings;

/// The read-only inputs against which every log of a replay is checked.
pub(crate) struct ReplayContext<'a> {
    pub(crate) consortium: ConsortiumId,
    pub(crate) chain: Option<RosterChain>,
    pub(crate) scope: AuditScope,
    /// The logs whose owner's bundle, with the private records, is available.
    pub(crate) opened: BTreeSet<LogId>,
    /// The longest replica of every log, which other logs' statements are compared with.
    pub(crate) trees: BTreeMap<LogId, ReplayedTree<'a>>,
    pub(crate) policies: BundleSet,
    pub(crate) suspensions: Suspensions,
    pub(crate) agreements: PartnerAgreements,
    pub(crate) public_only: bool,
    pub(crate) period: Period,
    /// See [`crate::replay::ReplayOptions::concerning`].
    pub(crate) concerning: Vec<HubId>,
    /// Verified signatures by the digest of their bundle.
    pub(crate) signatures: BTreeMap<[u8; 32], VerifiedBundleSignature>,
    pub(crate) keep: RetainedData,
    pub(crate) progress: StageProgress<'a>,
}

impl ReplayContext<'_> {
    /// Whether this log's private records are audited, so that a missing one affects the verdict.
    pub(crate) fn audits_private_records_of_log(&self, log: &LogId) -> bool {
        !self.public_only && self.scope.contains(log)
    }
}

/// The results accumulated across all logs of a replay.
#[derive(Default)]
pub(crate) struct ReplayAccumulator {
    pub(crate) findings: Findings,
    pub(crate) journeys: JourneyIndex,
    pub(crate) statements: DeferredStatements,
}

#[derive(Clone, Debug)]
pub(crate) struct LogOwner {
    pub(crate) hub: HubId,
    pub(crate) domain: String,
    pub(crate) country: String,
    /// Whether the log should still grow: its hub is active and has not replaced it with a newer log.
    pub(crate) active: bool,
}
