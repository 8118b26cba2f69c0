//! Transfer agreements with partner consortia, and the partners' roster chains (`protocol-spec/18-transfers.md`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cresset_federation::{CachingVerifier, Partner, PartnerLinkKind, Partners};
use cresset_protocol::ids::{ConsortiumId, HubId, RosterVersion, UnixSeconds};
use cresset_protocol::limits::ROSTER_CHAIN_BYTES_MAX;
use cresset_protocol::membership::chain::RosterChain;
use cresset_protocol::membership::snapshot::VerifiedRoster;

use crate::bundle::Bundle;
use crate::evidence::chain_of_file;
use crate::formatting::format_error;
use crate::source::PARTNERS_DIRECTORY;
use crate::verdict::{Findings, Verdict};

/// Tolerance for clock skew, and for the delay between permitting a transfer and logging it.
pub(crate) const GRACE_SECONDS: u64 = 300;
/// How many hexadecimal digits of its id are displayed for a consortium without a name.
const ID_DIGITS: usize = 12;

/// The partner entries of every roster in force, and the available roster chains of the partners.
#[derive(Default)]
pub(crate) struct PartnerAgreements {
    /// Sorted by roster version.
    versions: Vec<(Arc<VerifiedRoster>, Partners)>,
    pub(crate) chains: BTreeMap<ConsortiumId, RosterChain>,
    pub(crate) verifier: CachingVerifier,
    pub(crate) has_bridge: bool,
}

/// The hub, time and roster version of a logged import or export.
#[derive(Clone, Copy)]
pub(crate) struct TransferContext {
    pub(crate) hub: HubId,
    pub(crate) time: u64,
    /// The newest roster version that the hub must have adopted by that time.
    pub(crate) known_roster: RosterVersion,
}

impl PartnerAgreements {
    pub(crate) fn from_chain(chain: Option<&RosterChain>) -> Self {
        let rosters = chain.map(RosterChain::in_force).unwrap_or_default();
        // A roster with a malformed extension is valid, and has no partners.
        let version =
            |roster: &Arc<VerifiedRoster>| (roster.clone(), Partners::from_roster(roster).unwrap_or_default());
        let mut agreements = Self { versions: rosters.into_iter().map(version).collect(), ..Self::default() };
        let has_bridge = agreements.entries().any(|partner| partner.link == PartnerLinkKind::Bridge);
        agreements.has_bridge = has_bridge;
        agreements
    }

    /// The partner entries of all roster versions, oldest first.
    pub(crate) fn entries(&self) -> impl Iterator<Item = &Partner> {
        self.versions.iter().flat_map(|(_, partners)| partners.all())
    }

    /// The roster's latest name for a consortium, or else the start of its id.
    pub(crate) fn partner_name(&self, consortium: &ConsortiumId) -> String {
        let entry = self.entries().filter(|partner| partner.consortium == *consortium).last();
        entry.map_or_else(|| consortium.to_string().chars().take(ID_DIGITS).collect(), |partner| partner.name.clone())
    }

    /// Reads the partners' roster chains that the hubs added to their bundles.
    pub(crate) fn load_partner_roster_chains(&mut self, bundles: &[Bundle<'_>], findings: &mut Findings) {
        let partners: BTreeSet<ConsortiumId> = self.entries().map(|partner| partner.consortium).collect();
        for consortium in &partners {
            let path = format!("{PARTNERS_DIRECTORY}/{consortium}.cbor");
            for bundle in bundles {
                match read_partner_chain(bundle, &path, consortium) {
                    Ok(Some(chain)) => self.merge_roster_chain(chain, findings),
                    Ok(None) => {}
                    Err(reason) => findings.of_bundle(Verdict::Invalid, format!("`{path}`: {reason}")),
                }
            }
        }
    }

    /// Keeps the longest roster chain of each consortium, and reports chains that diverge.
    pub(crate) fn merge_roster_chain(&mut self, chain: RosterChain, findings: &mut Findings) {
        let consortium = chain.founding().consortium();
        let Some(known) = self.chains.remove(&consortium) else {
            self.chains.insert(consortium, chain);
            return;
        };

        let length = |chain: &RosterChain| (chain.current().version(), chain.iter().count());
        let (short, long) = if length(&chain) > length(&known) { (known, chain) } else { (chain, known) };
        if let Some(twin) = short.iter().find(|roster| long.by_digest(&roster.digest()).is_none()) {
            let name = self.partner_name(&consortium);
            let version = twin.version();
            findings.of_bundle(Verdict::Diverged, format!("partner `{name}` has two rosters of version {version}"));
        }
        self.chains.insert(consortium, long);
    }

    /// Finds the agreement that allowed a hub to exchange data with another `consortium` at the time of `transfer`,
    /// or says why there was none. Agreements are entries in the member list (roster), of which several versions
    /// may apply. The hub gets the benefit of the doubt: the entry that allows the most confidential data (the
    /// highest TLP ceiling) wins.
    pub(crate) fn find_permitting_agreement(
        &self,
        transfer: &TransferContext,
        consortium: &ConsortiumId,
    ) -> Result<&Partner, &'static str> {
        // Narrow the entries down one condition at a time, so that the error names the one that failed.
        let mut candidates = Vec::new();
        for (roster, partners) in self.list_rosters_possibly_in_force(transfer) {
            if let Some(partner) = partners.find_by_consortium(consortium) {
                candidates.push((roster, partner));
            }
        }
        if candidates.is_empty() {
            return Err("the roster lists no such partner");
        }

        // An agreement names the one hub that may deal with the partner.
        candidates.retain(|(_, partner)| partner.hub == transfer.hub);
        if candidates.is_empty() {
            return Err("the roster names another hub for that partner");
        }

        // The same roster must list that hub as fit for the job.
        candidates.retain(|(roster, partner)| partner.check(roster.body()).is_ok());
        if candidates.is_empty() {
            return Err("the hub is not active, or its roles do not allow this link type (bridge or air gap)");
        }

        // The agreement must not have ended, except within a short grace period before the transfer.
        let mut entries: Vec<&Partner> = candidates.into_iter().map(|(_, partner)| partner).collect();
        entries.retain(|partner| partner.is_in_force(UnixSeconds(transfer.time.saturating_sub(GRACE_SECONDS))));
        entries.into_iter().max_by_key(|partner| partner.ceiling).ok_or("the agreement had ended")
    }

    /// Whether the hub has the role that this link type (bridge or air gap) requires, in any roster that it may have used.
    pub(crate) fn has_role_for_link(&self, transfer: &TransferContext, link: PartnerLinkKind) -> bool {
        self.list_rosters_possibly_in_force(transfer)
            .any(|(roster, _)| roster.hub(&transfer.hub).is_some_and(|hub| PartnerLinkKind::for_hub(hub) == link))
    }

    /// The rosters that the hub may have used: the version that it had logged, and any issued since.
    fn list_rosters_possibly_in_force(
        &self,
        transfer: &TransferContext,
    ) -> impl Iterator<Item = &(Arc<VerifiedRoster>, Partners)> {
        let known = transfer.known_roster;
        let latest = transfer.time.saturating_add(GRACE_SECONDS);
        self.versions.iter().filter(move |(roster, _)| {
            roster.version() == known || (roster.version() > known && roster.body().issued.0 <= latest)
        })
    }
}

fn read_partner_chain(
    bundle: &Bundle<'_>,
    path: &str,
    consortium: &ConsortiumId,
) -> Result<Option<RosterChain>, String> {
    let bytes = bundle.read_file_outside_manifest(path, ROSTER_CHAIN_BYTES_MAX).map_err(format_error)?;
    bytes.map(|bytes| chain_of_file(&bytes, consortium)).transpose()
}
