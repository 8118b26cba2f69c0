//! What the auditor asks of a replay.

use cresset_protocol::ids::{ConsortiumId, UnixSeconds};
use cresset_protocol::membership::chain::RosterChain;

use crate::demand::Demand;
use crate::facts::Keep;
use crate::progress::Observer;
use crate::source::Source;

/// What to replay and what to demand.
pub struct Request<'s> {
    /// The bundles.
    pub sources: Vec<&'s dyn Source>,
    /// The consortium, as the auditor knows it from elsewhere.
    pub consortium: Option<ConsortiumId>,
    /// When a leaf counts as witnessed.
    pub demand: Demand,
    /// Private openings are not expected.
    pub public_only: bool,
    /// Leaves dated later need no confirmation.
    pub until: Option<UnixSeconds>,
    /// Hubs in scope, by domain, country code or hub id; empty: those that exported the bundles.
    pub hubs: Vec<String>,
}

/// What else a replay can be asked for.
#[derive(Clone, Default)]
pub struct Options<'o> {
    /// Private records before this time are not expected, as those after [`Request::until`] are not.
    pub since: Option<UnixSeconds>,
    /// Accepts bundles that their hubs limited to the records that concern these hubs.
    pub concerning: Vec<String>,
    /// What to keep for questions.
    pub keep: Keep,
    /// Is told how far the replay is.
    pub observer: Option<Observer<'o>>,
}

/// What the auditor has of other consortia.
#[derive(Clone, Default)]
#[non_exhaustive]
pub struct PartnerEvidence<'s> {
    /// Their roster chains, by which the origins of imports are verified.
    pub rosters: Vec<RosterChain>,
    /// Their bundles. Those of each consortium are replayed from its own id, and the worst verdict counts.
    pub sources: Vec<&'s dyn Source>,
    /// The ids of those that the roster does not list as partners, such as an isolated network that only receives.
    pub consortia: Vec<ConsortiumId>,
}
