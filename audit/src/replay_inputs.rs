//! Loads and verifies what all logs of a replay are checked against: consortium id, rosters, signatures and policies.

use std::collections::{BTreeMap, BTreeSet};

use cresset_policy::{BundleSet, PolicyBundle};
use cresset_protocol::ids::{ConsortiumId, HubId, RosterDigest, RosterVersion};
use cresset_protocol::log::bundle::policy_path;
use cresset_protocol::membership::chain::RosterChain;

use crate::bundle::Bundle;
use crate::formatting::{HubNameTable, format_error};
use crate::membership;
use crate::request::{ReplayOptions, ReplayRequest};
use crate::signature::VerifiedBundleSignature;
use crate::verdict::{Findings, Verdict};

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
