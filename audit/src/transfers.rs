//! Transfers as one consortium knows them: the exports and imports in its logs, its agreements with partner consortia,
//! and the partners' roster chains (`protocol-spec/18-transfers.md`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cresset_federation::{CachingVerifier, Partner, PartnerLinkKind, Partners, ReceivingHub};
use cresset_protocol::ids::{
    ConsortiumId, HubId, LogId, ObjectRoot, ObjectUuid, ObjectVersion, RosterVersion, UnixSeconds,
};
use cresset_protocol::limits::ROSTER_CHAIN_BYTES_MAX;
use cresset_protocol::log::leaf::WithdrawReason;
use cresset_protocol::membership::chain::RosterChain;
use cresset_protocol::membership::snapshot::VerifiedRoster;
use cresset_protocol::object::marking::Tlp;

use crate::bundle::Bundle;
use crate::evidence::chain_of_file;
use crate::formatting::{HubNameTable, format_error};
use crate::source::PARTNERS_DIRECTORY;
use crate::verdict::{Findings, Verdict};

/// Identifies a version of an object and its exact content.
pub(crate) type TransferredObjectId = (ObjectUuid, ObjectVersion, ObjectRoot);

#[derive(Default)]
pub(crate) struct TransferRecords {
    /// Sorted by leaf index.
    pub(crate) exports: Vec<LoggedExport>,
    pub(crate) imports: BTreeMap<TransferredObjectId, LoggedImport>,
    /// The number of files sent to each consortium in the audited period, including heartbeats.
    pub(crate) files: BTreeMap<ConsortiumId, u64>,
    /// Each released object's top-level TLP label, which applies to any export. Recorded only if there is a bridge to a partner.
    pub(crate) containers: BTreeMap<(ObjectUuid, ObjectVersion), Tlp>,
}

/// One item of a Transfer record.
pub(crate) struct LoggedExport {
    pub(crate) leaf: u64,
    pub(crate) time: u64,
    pub(crate) receiver: ReceivingHub,
    pub(crate) link: PartnerLinkKind,
    pub(crate) file: u64,
    pub(crate) object: ObjectUuid,
    pub(crate) version: ObjectVersion,
    pub(crate) item: ExportedItem,
}

pub(crate) enum ExportedItem {
    View {
        root: ObjectRoot,
        format: Box<str>,
        /// The log that published it.
        origin: LogId,
        /// The strictest label that the transfer was allowed to carry.
        ceiling: Tlp,
    },
    Withdrawal(WithdrawReason),
}

/// An object version that a hub published with proof of its origin in another consortium.
pub(crate) struct LoggedImport {
    /// The index of the import's first PUBLISH leaf, or of its RELEASE if no other hub received it.
    pub(crate) leaf: u64,
    pub(crate) time: u64,
    /// The index of the last leaf that records this import.
    pub(crate) latest: u64,
    pub(crate) partner: ConsortiumId,
    /// The kind of link in the roster's partner entry; `None` if there is no entry.
    pub(crate) link: Option<PartnerLinkKind>,
    /// If set, the only partner hub from which files are accepted.
    pub(crate) sender: Option<HubId>,
    /// The strictest TLP label among the import's per-recipient views.
    pub(crate) tlp: Tlp,
    pub(crate) format: Box<str>,
    pub(crate) proof: OriginProofStatus,
    /// The sending hub and the number of its file, where the partner's bundles show them.
    pub(crate) file: Option<(HubId, u64)>,
}

/// The result of verifying an origin proof, ordered from best to worst.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum OriginProofStatus {
    /// This hub of the partner logged the object.
    Verified(HubId),
    /// The partner's roster is unavailable, or too old to verify the proof.
    NotChecked,
    Invalid,
}

impl OriginProofStatus {
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Verified(_) => "verified",
            Self::NotChecked => "NOT checked",
            Self::Invalid => "INVALID",
        }
    }
}

impl TransferRecords {
    /// Records one per-recipient view of an import. Across a version's views, the worst origin proof result is kept.
    pub(crate) fn record_import(&mut self, identity: TransferredObjectId, view: LoggedImport) {
        let LoggedImport { latest, tlp, proof, .. } = view;
        let first = self.imports.entry(identity).or_insert(view);
        first.latest = latest;
        first.tlp = first.tlp.max(tlp);
        first.proof = first.proof.max(proof);
    }

    /// Discards the data of leaves from index `size` on, because no valid checkpoint covers them.
    pub(crate) fn discard_unsigned_records(&mut self, size: u64) {
        self.exports.retain(|export| export.leaf < size);
        self.imports.retain(|_, import| import.leaf < size);
    }
}

pub(crate) struct TransferLedger {
    pub(crate) consortium: ConsortiumId,
    pub(crate) logs: BTreeMap<LogId, LogTransfers>,
    /// Every consortium that the rosters or the records name.
    pub(crate) partners: BTreeMap<ConsortiumId, PartnerConsortium>,
}

pub(crate) struct LogTransfers {
    pub(crate) hub: HubId,
    /// Whether this log's private records are audited, so that a missing one affects the verdict.
    pub(crate) is_audited: bool,
    /// The leaves of the audited period.
    pub(crate) period: std::ops::Range<u64>,
    pub(crate) records: TransferRecords,
}

pub(crate) struct PartnerConsortium {
    pub(crate) name: String,
    /// Our hubs that any roster version assigns to this partner.
    pub(crate) served_by: BTreeSet<HubId>,
    /// The partner's newest available roster version, and the names of its hubs.
    pub(crate) roster: Option<(RosterVersion, HubNameTable)>,
}

impl TransferLedger {
    /// The audited logs. Queries use only these.
    pub(crate) fn audited_logs(&self) -> impl Iterator<Item = (&LogId, &LogTransfers)> {
        self.logs.iter().filter(|(_, log)| log.is_audited)
    }

    pub(crate) fn partner_name(&self, consortium: &ConsortiumId) -> &str {
        self.partners.get(consortium).map_or("unlisted partner", |partner| &partner.name)
    }

    /// The short name of a partner's hub, if the partner's roster is available.
    pub(crate) fn partner_hub_name(&self, consortium: &ConsortiumId, hub: &HubId) -> Option<&str> {
        Some(self.partners.get(consortium)?.roster.as_ref()?.1.short_name(hub))
    }

    /// The short name of the hub that an import's proof shows to be its origin.
    pub(crate) fn origin_hub_name(&self, import: &LoggedImport) -> Option<&str> {
        match &import.proof {
            OriginProofStatus::Verified(hub) => self.partner_hub_name(&import.partner, hub),
            OriginProofStatus::NotChecked | OriginProofStatus::Invalid => None,
        }
    }
}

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
        let rosters = chain.map_or_default(RosterChain::in_force);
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
