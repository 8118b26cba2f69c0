//! The inputs and options of a replay.

use cresset_protocol::ids::{ConsortiumId, UnixSeconds};
use cresset_protocol::membership::chain::RosterChain;

use crate::demand::ConfirmationRequirement;
use crate::facts::RetainedData;
use crate::progress::ProgressObserver;
use crate::source::BundleSource;

/// The bundles to replay, and the requirements that they must meet.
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
}

/// Rosters and bundles of partner consortia.
#[derive(Clone, Default)]
#[non_exhaustive]
pub struct PartnerEvidence<'s> {
    /// The partners' roster chains, used to verify the origins of imports.
    pub rosters: Vec<RosterChain>,
    /// The partners' bundles. Each consortium is verified against its own id, and the worst verdict counts.
    pub sources: Vec<&'s dyn BundleSource>,
    /// The ids of consortia that the roster does not list as partners, such as an isolated network that only receives.
    pub consortia: Vec<ConsortiumId>,
}
