//! The inputs and options of a replay, and the observer of its progress.

use std::cell::Cell;
use std::num::NonZeroUsize;

use cresset_protocol::ids::{ConsortiumId, UnixSeconds};
use cresset_protocol::membership::chain::RosterChain;

use crate::demand::ConfirmationRequirement;
use crate::facts::RetainedData;
use crate::source::BundleSource;

/// The bundles to replay, and the requirements that they must meet.
#[derive(Clone)]
pub struct ReplayRequest<'s> {
    pub sources: Vec<&'s dyn BundleSource>,
    /// The consortium id, which the auditor obtained from a trusted source.
    pub consortium: Option<ConsortiumId>,
    /// The confirmations that a leaf needs to count as witnessed.
    pub demand: ConfirmationRequirement,
    /// Whether to audit only public records, so that the bundles may omit private ones.
    pub public_only: bool,
    /// End of the audited period. Later leaves need no confirmation.
    pub until: Option<UnixSeconds>,
    /// Hubs in scope, by domain, country code or hub id; empty: those that exported the bundles.
    pub hubs: Vec<String>,
}

/// Additional options for a replay.
#[derive(Clone, Default)]
pub struct ReplayOptions<'o> {
    /// Start of the audited period, which ends at [`ReplayRequest::until`]. Private records outside it may be absent.
    pub since: Option<UnixSeconds>,
    /// Accept partial bundles that contain only the records that concern these hubs.
    pub concerning: Vec<String>,
    /// The data to retain for queries.
    pub keep: RetainedData,
    /// A callback for progress updates.
    pub observer: Option<ProgressObserver<'o>>,
    /// Lets the replay check transfers at both ends.
    pub partners: PartnerEvidence<'o>,
    /// How many threads check leaves, if not one for each core. It does not change the result.
    pub threads: Option<NonZeroUsize>,
}

/// Rosters and bundles of partner consortia.
#[derive(Clone, Default)]
pub struct PartnerEvidence<'s> {
    /// The partners' roster chains, used to verify the origins of imports.
    pub rosters: Vec<RosterChain>,
    /// The partners' bundles. Each consortium is verified against its own id, and the worst verdict counts.
    pub sources: Vec<&'s dyn BundleSource>,
    /// The ids of consortia that the roster does not list as partners, such as an isolated network that only receives.
    pub consortia: Vec<ConsortiumId>,
}

/// The current stage of a replay.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplayStage {
    /// Comparing the files of one bundle with its manifest.
    Files,
    /// Replaying the leaves of all bundles.
    Leaves,
}

/// A progress callback. It receives the stage, the work done and the stage's total work.
pub type ProgressObserver<'o> = &'o dyn Fn(ReplayStage, u64, u64);

pub(crate) struct StageProgress<'o> {
    observer: Option<ProgressObserver<'o>>,
    stage: ReplayStage,
    done: Cell<u64>,
    total: u64,
}

impl<'o> StageProgress<'o> {
    pub(crate) fn new(observer: Option<ProgressObserver<'o>>, stage: ReplayStage, total: u64) -> Self {
        Self { observer, stage, done: Cell::new(0), total }
    }

    pub(crate) fn advance(&self, by: u64) {
        self.done.set(self.done.get().saturating_add(by));
        if let Some(observer) = self.observer {
            observer(self.stage, self.done.get(), self.total);
        }
    }
}
