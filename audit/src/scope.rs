//! Selects the logs under audit. The auditor or signed data determine them, never the bundle's manifest alone.

use std::collections::BTreeMap;

use cresset_protocol::ids::LogId;
use cresset_protocol::log::bundle::BundledLog;
use cresset_protocol::log::checkpoint::Origin;
use cresset_protocol::membership::chain::RosterChain;
use cresset_protocol::membership::roster::HubEntry;
use data_encoding::HEXLOWER;
use serde::Serialize;

use crate::bundle::Bundle;
use crate::formatting::sanitise_for_terminal;
use crate::membership::find_log_entry;
use crate::request::ReplayRequest;
use crate::verdict::{Findings, Verdict};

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
    let rosters = chain.map(RosterChain::in_force).unwrap_or_default();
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
