//! Checks release decisions against policy: tracks the policy in force along a log, re-evaluates each RELEASE's
//! decision table (the logged policy inputs and results), and compares the inputs with the roster and the views.

use cresset_policy::release::ReleaseError;
use cresset_policy::replay::{ReplayResult, replay};
use cresset_policy::{BundleSet, HubPrincipal, Interventions, Lane, Layer, ReleaseAudit};
use cresset_protocol::codec;
use cresset_protocol::hash::sha256;
use cresset_protocol::ids::{HubId, LeafIndex, PolicyDigest};
use cresset_protocol::limits::RELEASE_AUDIT_BYTES_MAX;
use cresset_protocol::log::leaf::Leaf;
use cresset_protocol::log::private::ReleaseShare;
use cresset_protocol::log::public::PolicyShare;
use cresset_protocol::log::record::{AuditPart, Opening};
use cresset_protocol::membership::chain::RosterChain;
use cresset_protocol::membership::roster::{HubEntry, HubStatus};
use cresset_protocol::membership::snapshot::VerifiedRoster;
use serde::Serialize;

use crate::bundle::AUDIT_FRAME_BYTES;
use crate::formatting::{format_error, sanitise_for_terminal};
use crate::verdict::Verdict;
use crate::views::OpenRelease;

/// Maximum number of policy changes reported per log. Further ones are only counted.
const POLICIES_MAX: usize = 1_000;

/// A policy that came into force.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct PolicyInForce {
    /// The index of the POLICY leaf. Later decisions were made under this policy.
    pub from: u64,
    /// When the policy came into force, by the hub's clock.
    pub time: u64,
    /// The policy engine that evaluates it.
    pub engine: String,
    /// The policy bundles that make up the policy, starting with the built-in baseline.
    pub bundles: Vec<BundleInForce>,
}

/// One policy bundle (a versioned set of rules) of a policy in force.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct BundleInForce {
    pub digest: String,
    /// Layer, name and version, if the policy bundle is available.
    pub name: Option<String>,
}

/// The policy changes recorded by a log's POLICY leaves.
#[derive(Default)]
pub(crate) struct PolicyTracker {
    pub(crate) in_force: Option<Vec<PolicyDigest>>,
    pub(crate) changes: Vec<PolicyInForce>,
    pub(crate) omitted: u64,
}

impl PolicyTracker {
    pub(crate) fn record_change(&mut self, from: u64, time: u64, share: PolicyShare, known: &BundleSet) {
        if self.changes.len() < POLICIES_MAX {
            let bundles = share.bundles.iter().map(|digest| BundleInForce::from_digest(digest, known)).collect();
            self.changes.push(PolicyInForce { from, time, engine: sanitise_for_terminal(&share.engine), bundles });
        } else {
            self.omitted += 1;
        }
        self.in_force = Some(share.bundles);
    }
}

/// Checks the policy bundles that a RELEASE refers to, and returns the problem, if any.
pub(crate) fn find_release_fault(
    in_force: Option<&[PolicyDigest]>,
    share: &ReleaseShare,
    rosters: Option<&RosterChain>,
    known: &BundleSet,
) -> Option<&'static str> {
    match in_force {
        Some(in_force) if in_force == share.bundles => {}
        Some(_) => return Some("decided under policy bundles that were not in force"),
        None => return Some("no POLICY leaf before it says which policy was in force"),
    }

    // A policy bundle counts as the consortium's only if the quorum-signed roster lists it.
    let agreed = rosters?.version(share.roster_version)?.body().policy;
    if agreed.is_some_and(|agreed| !share.bundles.contains(&agreed)) {
        return Some("decided without the policy bundle of its roster");
    }

    let is_consortium_layer = |digest: &&PolicyDigest| known.get(digest).is_some_and(|b| b.layer == Layer::Consortium);
    let has_unlisted_bundle = share.bundles.iter().filter(is_consortium_layer).any(|digest| Some(*digest) != agreed);
    has_unlisted_bundle.then_some("decided under a consortium's policy bundle that its roster does not name")
}

impl BundleInForce {
    fn from_digest(digest: &PolicyDigest, known: &BundleSet) -> Self {
        let name = known.get(digest).map(|bundle| {
            format!("{} {} version {}", bundle.layer.name(), sanitise_for_terminal(&bundle.name), bundle.version)
        });
        Self { digest: digest.to_string(), name }
    }
}

impl std::fmt::Display for PolicyInForce {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let names = self.bundles.iter().map(|bundle| bundle.name.as_deref().unwrap_or(&bundle.digest));
        f.write_str(&names.collect::<Vec<_>>().join(", "))
    }
}

/// How many seconds a decision may be dated after its leaf. Both times come from the same hub's clock.
const CLOCK_SECONDS_MAX: u64 = 300;

/// Decision inputs that are verified against the roster and the log.
pub(crate) const VERIFIED_INPUTS: [&str; 6] = [
    "that every hub of the roster was decided on",
    "country, jurisdiction, standing, roles and key custody of every recipient",
    "country of the deciding hub",
    "lane",
    "exercise, from the container's marking",
    "that the time is not after the leaf's",
];
/// Decision inputs that the deciding hub claims, and that cannot be verified.
pub(crate) const CLAIMED_INPUTS: [&str; 4] = [
    "markings of the units, and what was found in their values",
    "kind of the object",
    "whom it was addressed to",
    "members of sharing groups",
];

pub(crate) struct ReleaseEvaluation {
    pub(crate) open: OpenRelease,
    pub(crate) table: Option<ReleaseAudit>,
    /// The number of decisions that were reproduced; `None` if re-evaluation failed or gave another result.
    pub(crate) decisions: Option<u64>,
    pub(crate) faults: Vec<(Verdict, String)>,
}

impl ReleaseEvaluation {
    /// The result for a RELEASE whose decision table is missing or unusable.
    fn without_table(index: LeafIndex, share: ReleaseShare, verdict: Verdict, fault: String) -> Self {
        Self {
            open: OpenRelease::new(index, share, None),
            table: None,
            decisions: None,
            faults: vec![(verdict, fault)],
        }
    }

    /// Summarises the release in one sentence. `audit` is its encoded table.
    pub(crate) fn describe(&self, audit: Option<&[u8]>) -> String {
        let Some(table) = &self.table else {
            return self.faults.first().map_or_default(|(_, fault)| format!("release: {fault}"));
        };

        let replayed = if self.decisions.is_some() { "every decision was reproduced" } else { "NOT confirmed" };
        let kind = if table.is_history() { "history release" } else { "release" };
        format!(
            "{kind} of {} units in {} marking classes to {} of {} hubs; {replayed}{}{}",
            table.unit_count(),
            table.classes.len(),
            self.open.recipients.as_ref().map_or(0, |hubs| hubs.len()),
            table.recipients.len(),
            format_approval(table),
            audit.and_then(Interventions::of_record).map_or_default(|overrides| format!("; {overrides}"))
        )
    }
}

/// Repeats a hub's logged decision to share an object (a RELEASE), to see whether it followed the rules in
/// `policies`. `share` is the record, and `audit` its auditor-only table of who may get which part, with the facts
/// behind each decision. `origin` is the deciding hub, and `chain` the verified member lists (rosters). Returns all
/// faults found, together with what later checks need.
pub(crate) fn evaluate_release(
    index: LeafIndex,
    leaf: &Leaf,
    share: ReleaseShare,
    audit: Option<&[u8]>,
    origin: Option<&HubId>,
    chain: Option<&RosterChain>,
    policies: &BundleSet,
) -> ReleaseEvaluation {
    // Without a readable table, there is nothing to repeat.
    let Some(bytes) = audit else {
        let fault = "the decision table of this RELEASE is not shown".to_owned();
        return ReleaseEvaluation::without_table(index, share, Verdict::Incomplete, fault);
    };
    let table = match verify_and_decode_table(bytes, &share) {
        Ok(table) => table,
        Err((verdict, fault)) => return ReleaseEvaluation::without_table(index, share, verdict, fault),
    };

    // First check the inputs of the decisions, as far as the log and the roster can confirm them.
    let mut faults = find_table_and_leaf_mismatches(&table, &share, leaf);
    faults.extend(find_table_and_roster_mismatches(&table, &share, origin, chain));
    if let Err(error) = table.check_approval() {
        faults.push((Verdict::Invalid, error.to_string()));
    }

    // Then check that the policy gives the logged results for these inputs.
    let decisions = replay_decisions(&table, policies).map_err(|fault| faults.push(fault)).ok();

    // The release stays open until the entries that carry it out have been compared with it.
    let open = OpenRelease::new(index, share, Some(&table));
    ReleaseEvaluation { open, table: Some(table), decisions, faults }
}

/// Decodes a decision table, after checking that it is the one that the RELEASE names.
fn verify_and_decode_table(bytes: &[u8], share: &ReleaseShare) -> Result<ReleaseAudit, (Verdict, String)> {
    if sha256(&[bytes]) != share.audit_digest {
        return Err((Verdict::Invalid, "the RELEASE names another decision table".to_owned()));
    }

    ReleaseAudit::from_bytes(bytes).map_err(|error| match error {
        ReleaseError::OtherEngine(_) => (Verdict::Incomplete, format!("NOT-REPLAYED: {error}")),
        _ => (Verdict::Invalid, format_error(error)),
    })
}

/// Decodes a record's auditor-only part, and verifies it against the record's opening.
pub(crate) fn decode_audit_part(bytes: &[u8], opening: &Opening) -> Result<AuditPart, String> {
    let part: AuditPart = codec::decode(bytes, RELEASE_AUDIT_BYTES_MAX + AUDIT_FRAME_BYTES).map_err(format_error)?;
    part.check(opening).map_err(format_error)?;
    Ok(part)
}

/// Checks the decision inputs against the RELEASE record and its leaf.
fn find_table_and_leaf_mismatches(table: &ReleaseAudit, share: &ReleaseShare, leaf: &Leaf) -> Vec<(Verdict, String)> {
    let mut faults = Vec::new();
    if table.object != share.uuid || table.version != share.version || table.bundles != share.bundles {
        let message = "the RELEASE and its decision table differ in object, version or policy".to_owned();
        faults.push((Verdict::Invalid, message));
    }
    if table.situation.now.0 > leaf.time.0.saturating_add(CLOCK_SECONDS_MAX) {
        faults.push((Verdict::Invalid, "decisions are dated after the leaf that logs them".to_owned()));
    }
    if (table.situation.lane == Lane::Urgent) != leaf.flags.urgent {
        faults.push((Verdict::Invalid, "the decision's priority lane does not match the leaf's".to_owned()));
    }
    faults
}

/// Evaluates every decision of the table again. Returns their number if all have the logged result.
fn replay_decisions(table: &ReleaseAudit, policies: &BundleSet) -> Result<u64, (Verdict, String)> {
    match replay(table, policies) {
        ReplayResult::Confirmed { decisions } => Ok(decisions as u64),
        ReplayResult::Differs { class, hub, logged, found } => {
            let whom = hub.map_or("carriers".to_owned(), |hub| format!("hub {hub}"));
            let message =
                format!("decision on class {class} for {whom} was logged as `{logged}` but evaluates to `{found}`");
            Err((Verdict::Invalid, message))
        }
        ReplayResult::Malformed { reason } => Err((Verdict::Invalid, format!("decision table: {reason}"))),
        ReplayResult::NotReplayed { reason } => Err((Verdict::Incomplete, format!("NOT-REPLAYED: {reason}"))),
    }
}

/// Formats the approval, if any, like `; published by user 1001, approved by user 1002`.
fn format_approval(table: &ReleaseAudit) -> String {
    let Some(approval) = &table.approval else { return String::new() };
    let users: Vec<String> = approval.approvers.iter().map(|approver| approver.user.to_string()).collect();
    format!("; published by user {}, approved by user {}", approval.publisher, users.join(", "))
}

/// Checks the decision inputs against the roster. Group memberships are encrypted there, so they cannot be checked.
fn find_table_and_roster_mismatches(
    table: &ReleaseAudit,
    share: &ReleaseShare,
    origin: Option<&HubId>,
    chain: Option<&RosterChain>,
) -> Vec<(Verdict, String)> {
    let Some(chain) = chain else { return Vec::new() };
    let roster = match crate::membership::find_referenced_roster(chain, share.roster_version, share.roster_digest) {
        Ok(roster) => roster,
        Err(fault) => return vec![fault],
    };

    let mut faults = Vec::new();
    if table.approval.as_ref().is_some_and(|approval| chain.by_digest(&approval.roster).is_none()) {
        faults.push("approved under a roster that is not the consortium's".to_owned());
    }

    // The sender wrote the table itself. A false country could get around a rule that limits data to certain countries.
    let sender = origin.and_then(|id| roster.hub(id));
    if origin.is_some() && sender.is_none() {
        faults.push("decided by a hub that its roster does not list".to_owned());
    }
    if let Some(hub) = find_hub_without_sharing_decision(table, origin, roster) {
        faults.push(format!("hub {} is in the roster but not in the decision table", hub.id));
    }
    if sender.is_some_and(|sender| sender.country != table.situation.own_country) {
        faults.push("the decision table states the wrong country for the deciding hub".to_owned());
    }

    // Every recipient must be a member, and be described as the roster describes it.
    for recipient in &table.recipients {
        if !roster.hub(&recipient.hub).is_some_and(|hub| matches_roster_entry(recipient, hub)) {
            faults.push(format!("the decision table's entry for hub {} does not match the roster", recipient.hub));
        }
    }
    faults.into_iter().map(|fault| (Verdict::Invalid, fault)).collect()
}

/// Finds a hub, other than the sender, without a decision. If the sender is unknown, one such hub is tolerated.
fn find_hub_without_sharing_decision<'r>(
    table: &ReleaseAudit,
    origin: Option<&HubId>,
    roster: &'r VerifiedRoster,
) -> Option<&'r HubEntry> {
    let has_decision = |hub: &HubId| table.recipients.binary_search_by_key(hub, |recipient| recipient.hub).is_ok();
    let mut missing = roster.hubs().iter().filter(|hub| Some(&hub.id) != origin && !has_decision(&hub.id));
    let tolerated = if origin.is_some() { 0 } else { 1 };
    missing.nth(tolerated)
}

fn matches_roster_entry(recipient: &HubPrincipal, hub: &HubEntry) -> bool {
    // An officer or the operators may exclude a hub that the roster lists as active. That only restricts sharing.
    let has_valid_status = hub.status == recipient.status || hub.status == HubStatus::Active;

    hub.country == recipient.country
        && hub.jurisdiction == recipient.jurisdiction
        && has_valid_status
        && hub.roles == recipient.roles
        && hub.pq == recipient.pq
}
