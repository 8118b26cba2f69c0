//! What all logs of one replay share: the verified consortium id, rosters and signatures that they are checked against,
//! and which of them are under audit.
//!
//! The auditor or signed data determine them, never the bundle's manifest alone.

use std::collections::{BTreeMap, BTreeSet};

use cresset_policy::{BundleSet, PolicyBundle};
use cresset_protocol::ids::{ConsortiumId, HubId, LogId, RosterDigest, RosterVersion};
use cresset_protocol::log::bundle::{BundledLog, policy_path};
use cresset_protocol::log::bundle_signature::Period;
use cresset_protocol::log::checkpoint::Origin;
use cresset_protocol::membership::chain::RosterChain;
use cresset_protocol::membership::roster::HubEntry;
use data_encoding::HEXLOWER;
use serde::Serialize;

use crate::bundle::Bundle;
use crate::checkpoints::VerifiedNotes;
use crate::facts::RetainedData;
use crate::formatting::{HubNameTable, format_error, sanitise_for_terminal};
use crate::journey::{DeferredStatements, JourneyIndex};
use crate::membership::{self, find_log_entry};
use crate::request::{ReplayOptions, ReplayRequest, StageProgress};
use crate::signature::VerifiedBundleSignature;
use crate::suspensions::Suspensions;
use crate::tiles::ReplayedTree;
use crate::transfers::PartnerAgreements;
use crate::verdict::{Findings, Verdict};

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
    pub(crate) threads: usize,
    pub(crate) verified_notes: VerifiedNotes,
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

/// Returns the consortium id to verify against. A mismatch is UNANCHORED, since it suggests a typo or mix-up, not tampering.
pub(crate) fn determine_consortium(
    request: &ReplayRequest<'_>,
    bundles: &[Bundle<'_>],
    findings: &mut Findings,
) -> Option<ConsortiumId> {
    let expected = request.consortium.or(bundles.first().map(|bundle| bundle.manifest().consortium))?;
    let others: BTreeSet<ConsortiumId> = bundles.iter().map(|bundle| bundle.manifest().consortium).collect();
    for found in others.into_iter().filter(|found| *found != expected) {
        let message = format!(
            "a bundle is of another consortium, {found}, not {expected}: check the id and the bundles that you named"
        );
        findings.of_bundle(Verdict::Unanchored, message);
    }
    Some(expected)
}

/// Returns the longest roster chain in the bundles, and reports chains that diverge.
pub(crate) fn verify_and_select_longest_chain(
    bundles: &[Bundle<'_>],
    consortium: &ConsortiumId,
    findings: &mut Findings,
) -> Option<RosterChain> {
    let mut longest: Option<(ChainRank, RosterChain)> = None;
    let mut all_rosters = BTreeSet::new();
    for bundle in bundles {
        let Some(chain) = membership::verify_rosters(bundle, consortium, findings) else { continue };
        all_rosters.extend(chain.iter().map(|roster| (roster.version(), roster.digest())));

        let digests: BTreeSet<RosterDigest> = chain.iter().map(|roster| roster.digest()).collect();
        let rank = ChainRank { version: chain.current().version(), rosters: digests.len(), digests };
        if longest.as_ref().is_none_or(|(known, _)| *known < rank) {
            longest = Some((rank, chain));
        }
    }

    // Only the longest chain can tell: two shorter ones may each end with one of the twins that it resolves.
    let (rank, chain) = longest?;
    if let Some((version, _)) = all_rosters.iter().find(|(_, digest)| !rank.digests.contains(digest)) {
        findings.of_bundle(Verdict::Diverged, format!("two rosters of version {version}, both signed by a quorum"));
    }
    Some(chain)
}

/// Orders chains by their content alone, so that it does not matter which bundle has which.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct ChainRank {
    version: RosterVersion,
    rosters: usize,
    digests: BTreeSet<RosterDigest>,
}

pub(crate) fn verify_bundle_signatures(
    bundles: &[Bundle<'_>],
    chain: Option<&RosterChain>,
    findings: &mut Findings,
) -> BTreeMap<[u8; 32], VerifiedBundleSignature> {
    let mut verified = BTreeMap::new();
    let Some(chain) = chain else { return verified };
    for bundle in bundles {
        match VerifiedBundleSignature::verify(bundle, chain) {
            Ok(signed) => verified.extend(signed.map(|signed| (bundle.digest(), signed))),
            Err(why) => findings.of_bundle(Verdict::Invalid, format!("invalid bundle signature: {why}")),
        }
    }
    verified
}

pub(crate) fn resolve_concerned_hubs(
    options: &ReplayOptions<'_>,
    chain: Option<&RosterChain>,
    findings: &mut Findings,
) -> Vec<HubId> {
    let found =
        chain.map_or(Ok(Vec::new()), |chain| HubNameTable::from_chain(chain).resolve_names(&options.concerning));
    found.unwrap_or_else(|unknown| {
        findings.of_bundle(Verdict::Incomplete, unknown);
        Vec::new()
    })
}

pub(crate) fn load_policies(bundles: &[Bundle<'_>], findings: &mut Findings) -> BundleSet {
    let mut policies = BundleSet::with_baseline();
    for bundle in bundles {
        for path in bundle.below("policy/") {
            let parsed = bundle.require(path).map_err(format_error);
            let parsed = parsed.and_then(|bytes| PolicyBundle::from_bytes(&bytes).map_err(format_error));
            match parsed {
                Ok(policy) if policy_path(&policy.digest()) == path => {
                    policies.insert(policy);
                }
                Ok(_) => {
                    findings.of_bundle(Verdict::Invalid, format!("`{path}` does not match the digest in its name"))
                }
                Err(reason) => findings.of_bundle(Verdict::Invalid, format!("`{path}`: {reason}")),
            }
        }
    }
    policies
}

/// Who chose the logs in scope.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum ScopeSource {
    /// The auditor specified hubs, and all their logs are in scope.
    Auditor,
    /// Every bundle proves which log it was exported for. Those logs and their later generations are in scope.
    Bundles,
    /// The auditor named no hub and a bundle does not prove its exporter, so every available log is in scope.
    Default,
}

/// The logs in scope, whether or not a bundle has them.
pub(crate) struct AuditScope {
    pub(crate) chosen_by: ScopeSource,
    /// The origin string of each log.
    pub(crate) logs: BTreeMap<LogId, String>,
}

impl AuditScope {
    /// Selects the logs under audit. A hub's export (bundle) holds its own log and copies of the others', and the
    /// hub must not be able to steer the audit away from its own. So the scope is the hubs that the auditor named,
    /// or else those that provably made the bundles. `chain` holds the verified member lists, which name each hub's
    /// logs.
    pub(crate) fn select_logs(
        request: &ReplayRequest<'_>,
        bundles: &[Bundle<'_>],
        chain: Option<&RosterChain>,
        findings: &mut Findings,
    ) -> Self {
        if !request.hubs.is_empty() {
            return Self::from_hub_names(&request.hubs, bundles, chain, findings);
        }

        let mut logs = BTreeMap::new();
        let mut chosen_by = ScopeSource::Bundles;
        for bundle in bundles {
            // The auditor-only parts of a log's records show whose bundle this is. Include the logs that the hub
            // started later, or it could hide recent activity by exporting an old one.
            let own_logs = bundle.list_proven_own_logs();
            for own in &own_logs {
                logs.extend(list_later_generations(own, chain));
                logs.insert(own.log, own.origin.to_string());
            }
            if !own_logs.is_empty() {
                continue;
            }

            // Nothing proves who exported this bundle, so audit every log rather than trust its manifest.
            chosen_by = ScopeSource::Default;
            logs.extend(bundled_logs(bundles).map(to_id_and_origin));

            // The lack of private records is also a fault, unless the auditor did not ask for them.
            if !request.public_only {
                let message = format!(
                    "bundle {} has no private records of the hub that exported it: ask that hub for a whole export, \
                     or audit the public part with `--public-only`",
                    HEXLOWER.encode(&bundle.digest())
                );
                findings.of_bundle(Verdict::Incomplete, message);
            }
        }

        Self { chosen_by, logs }
    }

    /// Selects every log that a roster or a bundle lists for the named hubs.
    fn from_hub_names(
        names: &[String],
        bundles: &[Bundle<'_>],
        chain: Option<&RosterChain>,
        findings: &mut Findings,
    ) -> Self {
        let mut logs = BTreeMap::new();
        for name in names {
            let mut hub_logs = list_roster_logs(chain, |hub| hub_matches_name(hub, name));
            hub_logs.extend(
                bundled_logs(bundles)
                    .filter(|log| log.origin.domain().eq_ignore_ascii_case(name))
                    .map(to_id_and_origin),
            );
            if hub_logs.is_empty() {
                findings.of_bundle(Verdict::Incomplete, describe_unknown_hub(name, chain));
            }
            logs.extend(hub_logs);
        }
        Self { chosen_by: ScopeSource::Auditor, logs }
    }

    pub(crate) fn contains(&self, log: &LogId) -> bool {
        self.logs.contains_key(log)
    }
}

fn bundled_logs<'b>(bundles: &'b [Bundle<'_>]) -> impl Iterator<Item = &'b BundledLog> {
    bundles.iter().flat_map(|bundle| &bundle.manifest().logs)
}

fn to_id_and_origin(listed: &BundledLog) -> (LogId, String) {
    (listed.log, listed.origin.to_string())
}

fn hub_matches_name(hub: &HubEntry, name: &str) -> bool {
    [&hub.country.to_string(), &hub.domain, &hub.id.to_string()].iter().any(|known| known.eq_ignore_ascii_case(name))
}

/// Every log that any roster in force lists for these hubs.
fn list_roster_logs(chain: Option<&RosterChain>, wanted: impl Fn(&HubEntry) -> bool) -> BTreeMap<LogId, String> {
    let rosters = chain.map_or_default(RosterChain::in_force);
    let hubs = rosters.into_iter().flat_map(|roster| roster.hubs()).filter(|hub| wanted(hub));
    hubs.flat_map(|hub| &hub.logs).map(|log| (log.id, log.origin.clone())).collect()
}

/// Returns the later generations of a log, so that a hub cannot present a closed log as its current one.
fn list_later_generations(own: &BundledLog, chain: Option<&RosterChain>) -> BTreeMap<LogId, String> {
    let owner = chain.and_then(|chain| find_log_entry(chain, &own.log)).map(|(hub, _)| hub.id);
    let mut logs = list_roster_logs(chain, |hub| Some(hub.id) == owner);
    logs.retain(|_, origin| Origin::parse(origin).is_ok_and(|origin| origin.generation() > own.origin.generation()));
    logs
}

fn describe_unknown_hub(name: &str, chain: Option<&RosterChain>) -> String {
    let roster = chain.map(RosterChain::current);
    let hubs = roster.iter().flat_map(|roster| roster.hubs());
    let known: Vec<String> = hubs.map(|hub| format!("{} ({})", hub.country, hub.domain)).collect();
    format!("no log of hub `{}`; the roster lists: {}", sanitise_for_terminal(name), known.join(", "))
}
