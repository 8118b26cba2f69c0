//! The policy in force, its history, and adopting a national bundle, with what it would recall or share.

pub mod commands;
#[cfg(test)]
mod tests;
pub mod text;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use axum::Router;
use cresset_api::caller::Caller;
use cresset_api::orders::{OperatorActionLog, OperatorActionRecord, OperatorAttribution, validate_operator_reason};
use cresset_api::output::pluralise_count;
use cresset_api::routes::run_blocking;
use cresset_api::{Call, Operation, Routes, Table};
use cresset_gateway::GatewayContext;
use cresset_hub::error::ServiceError;
use cresset_hub::log::LocalLog;
use cresset_hub::log::two_person::OperatorApproval;
use cresset_hub::policy::history::LoggedPolicyChange;
use cresset_hub::policy::national::{self, AdoptionError, NationalPolicyProposal, PolicyChangeOutcome};
use cresset_hub::policy::{self, PolicyService};
use cresset_hub::publish::Publisher;
use cresset_hub::review::Waiting;
use cresset_policy::bundle::BUNDLE_BYTES_MAX;
use cresset_policy::engine::ENGINE_VERSION;
use cresset_policy::sharing::OPERATORS;
use cresset_policy::{Engine, Layer, PolicyBundle};
use cresset_protocol::ids::{ObjectUuid, PolicyDigest, UnixSeconds};
use cresset_protocol::membership::snapshot::VerifiedRoster;
use cresset_provenance::Store;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::connectors::ConnectorRegistry;

/// Allows for JSON escaping.
const ESCAPED_BUNDLE_BYTES_MAX: usize = 2 * BUNDLE_BYTES_MAX;

/// Response: the bundles in force with their text.
const SHOW: Operation<(), PolicyResponse> = Operation::get("/v1/policy");

/// Response: every change, and who ordered it.
const HISTORY: Operation<(), PolicyHistoryResponse> = Operation::get("/v1/policy/history");

/// Request: `{"name": "national", "policies": "...", "reason": "..."}`, `version`.
/// Response: puts a national bundle in force. If that lifts a rule that requires a second person, only once a second
/// user has ordered the same within ten minutes (`second_word_until`). `effects` counts what now waits to be recalled or shared.
const ADOPT: Operation<AdoptPolicyRequest, PolicyResponse> =
    Operation::post("/v1/policy").up_to(ESCAPED_BUNDLE_BYTES_MAX);

/// Request: `{"policies": "..."}`, `from`.
/// Response: the `effects` that adopting them would have on a page of stored objects, and `next`, the `from` of the next page.
const PREVIEW: Operation<PreviewRequest, PreviewResponse> =
    Operation::post("/v1/policy/preview").up_to(ESCAPED_BUNDLE_BYTES_MAX).reading();

/// Request: `{"reason": "..."}`.
/// Response: goes back to the national bundle before, as `POST /v1/policy` would.
const ROLL_BACK: Operation<RollbackRequest, PolicyResponse> = Operation::post("/v1/policy/rollback");

/// The prefix of recorded operator actions that change the policy.
const ORDER: &str = "policy: ";

/// Request: `{"policies": "..."}`.
/// Response: pairs of a rule's id and a source, country or group in it that this hub does not know.
const UNKNOWN_NAMES: Operation<PreviewRequest, Vec<(String, String)>> =
    Operation::post("/v1/policy/unknown-names").up_to(ESCAPED_BUNDLE_BYTES_MAX).reading();

/// The history of policy changes, and the engine that was active when it was read. Cached, because reading it scans the log.
type PolicyChangeCache = (Arc<Engine>, Vec<LoggedPolicyChange>);

/// Reads and changes the active policy.
#[derive(Clone)]
pub struct PolicyAdminService {
    pub(super) publisher: Arc<Publisher>,
    pub(super) store: Arc<Store>,
    pub(super) log: Arc<LocalLog>,
    pub(super) policy: Arc<PolicyService>,
    pub(super) action_log: OperatorActionLog,
    pub(super) history: Arc<Mutex<Option<PolicyChangeCache>>>,
}

pub(crate) fn routes(policies: PolicyAdminService) -> Router {
    Routes::new(policies)
        .blocking(SHOW, |policies, _, ()| policies.load_active_policy())
        .blocking(HISTORY, load_history)
        .blocking(PREVIEW, |policies, _, request| policies.preview_policy(&request))
        .awaiting(ADOPT, async |policies, call, request| Ok(policies.adopt_policy(call.caller, request).await?))
        .awaiting(ROLL_BACK, async |policies, call, request| {
            Ok(policies.roll_back_policy(call.caller, request).await?)
        })
        .finish()
}

fn load_history(control: &PolicyAdminService, _: &Call, (): ()) -> Result<PolicyHistoryResponse, ServiceError> {
    let mut changes = control.list_changes()?;
    let times = Vec::from_iter(changes.iter().map(|change| change.at));
    let orders = control.action_log.find_actions_at(&times)?;

    for change in &mut changes {
        let order = orders.iter().find(|record| record.by.at == change.at && record.order.starts_with(ORDER));
        change.by = order.map(|record| record.by.clone());
    }
    Ok(PolicyHistoryResponse { changes })
}

impl PolicyAdminService {
    pub fn load_active_policy(&self) -> Result<PolicyResponse, ServiceError> {
        let engine = self.policy.current_engine();
        let bundles = engine.bundles().iter().map(|digest| load_bundle_text(self, digest)).collect::<Result<_, _>>()?;
        let fault = self.policy.fault().map(|fault| fault.to_string());
        Ok(PolicyResponse {
            engine: ENGINE_VERSION.to_owned(),
            bundles,
            fault,
            second_word_until: None,
            effects: Effects::default(),
        })
    }

    /// Lists the policy changes, oldest first, without their operators. Blocks the thread.
    pub fn list_changes(&self) -> Result<Vec<PolicyChange>, ServiceError> {
        let engine = self.policy.current_engine();
        let mut cache = self.history.lock();
        let is_current = |(cached_engine, changes): &PolicyChangeCache| {
            Arc::ptr_eq(cached_engine, &engine)
                && changes.last().is_some_and(|last| last.index.is_some() && last.bundles == engine.bundles())
        };
        if !cache.as_ref().is_some_and(is_current) {
            *cache = Some((engine, policy::history::load_logged_and_queued_changes(&self.store, &self.log.id)?));
        }

        let changes = cache.iter().flat_map(|(_, changes)| changes).map(|change| {
            let names = change.bundles.iter().map(|digest| Ok(load_bundle_text(self, digest)?.bundle));
            let bundles = names.collect::<Result<_, ServiceError>>()?;
            Ok(PolicyChange { index: change.index.map(|index| index.0), at: change.at.0, bundles, by: None })
        });
        changes.collect()
    }

    /// Counts what adopting these policies would recall or share. Blocks the thread.
    pub fn preview_policy(&self, request: &PreviewRequest) -> Result<PreviewResponse, ServiceError> {
        let engine = national::build_dry_run_engine(&self.policy, &request.policies)?;
        let from = request.from.as_deref().map(ObjectUuid::parse_hyphenated).transpose();
        let from = from.map_err(|_| ServiceError::usage_error("`from` is not a UUID"))?;

        let page = self.publisher.find_policy_effects(&engine, from.unwrap_or(ObjectUuid([0; 16])))?;
        Ok(PreviewResponse {
            effects: Effects::count(&page.entries, &self.log.membership.snapshot().roster),
            examined: page.examined,
            next: page.next.as_ref().map(ObjectUuid::hyphenated),
        })
    }

    /// Lets the effects of the policy in force wait in the inbox, and describes both.
    async fn list_effects_in_inbox(&self) -> Result<PolicyResponse, ServiceError> {
        let publisher = self.publisher.clone();
        let entries = run_blocking(move || publisher.wait_for_policy_effects()).await?;
        let effects = Effects::count(&entries, &self.log.membership.snapshot().roster);
        Ok(PolicyResponse { effects, ..self.load_active_policy()? })
    }

    /// Activates a national policy bundle.
    pub async fn adopt_policy(
        &self,
        caller: Caller,
        request: AdoptPolicyRequest,
    ) -> Result<PolicyResponse, ServiceError> {
        let by = self.build_operator_attribution(caller, request.reason)?;
        let control = self.clone();
        let approval = to_approval(&by);
        let proposal =
            NationalPolicyProposal { name: request.name, version: request.version, policies: request.policies };

        let outcome = run_blocking(move || Ok(national::adopt_bundle(&control.policy, &proposal, &approval))).await?;
        if matches!(outcome, Err(AdoptionError::Same)) {
            // A crash or a full inbox may have cut the first listing short.
            self.list_effects_in_inbox().await?;
        }
        let adopted = match outcome? {
            PolicyChangeOutcome::Done(adopted) => adopted,
            PolicyChangeOutcome::SecondWord(until) => {
                return self.record_first_approval("adopt another policy", by, until);
            }
        };

        self.action_log.append_to_access_log(OperatorActionRecord {
            order: format!("{ORDER}adopt {}", format_bundle_identity(&adopted)),
            by,
        });
        self.list_effects_in_inbox().await
    }

    /// Restores the previous national policy bundle.
    pub async fn roll_back_policy(
        &self,
        caller: Caller,
        request: RollbackRequest,
    ) -> Result<PolicyResponse, ServiceError> {
        let by = self.build_operator_attribution(caller, request.reason)?;
        let control = self.clone();
        let approval = to_approval(&by);
        let before = match run_blocking(move || Ok(national::roll_back(&control.policy, &approval)?)).await? {
            PolicyChangeOutcome::Done(before) => before,
            PolicyChangeOutcome::SecondWord(until) => {
                return self.record_first_approval("go back to the policy before", by, until);
            }
        };
        let before = before.map_or_else(|| "none".to_owned(), |before| format_bundle_identity(&before));
        self.action_log.append_to_access_log(OperatorActionRecord { order: format!("{ORDER}go back to {before}"), by });
        self.list_effects_in_inbox().await
    }

    /// Stores a consortium policy bundle, and activates it if the roster refers to it.
    pub(super) async fn import_policy(&self, bundle: PolicyBundle) -> Result<ImportedPolicy, ServiceError> {
        let digest = policy::import_bundle(&self.policy, &bundle)?;
        let agreed = self.log.membership.snapshot().roster.body().policy == Some(digest);
        if agreed {
            let control = self.clone();
            run_blocking(move || Ok(policy::apply_required_policy(&control.policy)?)).await?;
        }
        Ok(ImportedPolicy { name: bundle.name, version: bundle.version, digest: digest.to_string(), agreed })
    }

    /// Records the first of two required approvals. The active policy does not change yet.
    fn record_first_approval(
        &self,
        what: &str,
        by: OperatorAttribution,
        until: UnixSeconds,
    ) -> Result<PolicyResponse, ServiceError> {
        self.action_log.append_to_access_log(OperatorActionRecord { order: format!("first of two words: {what}"), by });
        Ok(PolicyResponse { second_word_until: Some(until.0), ..self.load_active_policy()? })
    }

    fn build_operator_attribution(&self, caller: Caller, reason: String) -> Result<OperatorAttribution, ServiceError> {
        let uid = caller.require_uid()?;
        Ok(OperatorAttribution { uid, reason: validate_operator_reason(reason)?, at: self.log.now().0 })
    }
}

fn format_bundle_identity(bundle: &PolicyBundle) -> String {
    format!("{} version {} ({})", bundle.name, bundle.version, bundle.digest())
}

fn to_approval(by: &OperatorAttribution) -> OperatorApproval {
    OperatorApproval { uid: by.uid, about: String::new(), reason: by.reason.clone(), at: UnixSeconds(by.at) }
}

/// The name and text of a bundle, or only its digest if it is no longer stored.
fn load_bundle_text(control: &PolicyAdminService, digest: &PolicyDigest) -> Result<BundleText, ServiceError> {
    let bundle = policy::load_stored_bundle(&control.store, digest)?;
    let title = bundle.as_ref().map(|it| BundleTitle { layer: it.layer, name: it.name.clone(), version: it.version });
    let policies = bundle.map_or_default(|bundle| bundle.policies);
    Ok(BundleText { bundle: BundleName { digest: digest.to_string(), title }, policies })
}

/// A consortium policy bundle that was imported.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ImportedPolicy {
    pub name: String,
    pub version: u64,
    pub digest: String,
    /// Whether the current roster refers to this policy bundle, which puts it in force.
    pub agreed: bool,
}

/// The active policy.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct PolicyResponse {
    /// The version of the policy engine.
    pub engine: String,
    /// The baseline, consortium and national bundles, where present.
    pub bundles: Vec<BundleText>,
    /// The policy error that blocks all releases, if any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fault: Option<String>,
    /// If the change awaits a second user's approval: the deadline, in POSIX seconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub second_word_until: Option<u64>,
    /// After a change: what waits in the inbox because of it.
    #[serde(default)]
    pub effects: Effects,
}

/// Asks what a national policy would do to stored objects.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PreviewRequest {
    /// Cedar text.
    pub policies: String,
    /// The UUID at which the page starts.
    pub from: Option<String>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct PreviewResponse {
    pub effects: Effects,
    /// The number of own objects that were decided again.
    pub examined: usize,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
}

/// A policy bundle with its Cedar source.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct BundleText {
    /// The bundle's digest and name.
    pub bundle: BundleName,
    /// Cedar text.
    pub policies: String,
}

/// Identifies a policy bundle.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct BundleName {
    /// Digest, hexadecimal.
    pub digest: String,
    /// Its layer, name and version; absent if the bundle is no longer stored.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub title: Option<BundleTitle>,
}

/// The layer, name and version that a policy bundle declares.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct BundleTitle {
    pub layer: Layer,
    pub name: String,
    pub version: u64,
}

/// Every change, as the hub's own log has it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct PolicyHistoryResponse {
    /// Oldest first.
    pub changes: Vec<PolicyChange>,
}

/// A policy that came into force.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct PolicyChange {
    /// Index of its log entry; absent until that is written.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub index: Option<u64>,
    /// When, POSIX seconds.
    pub at: u64,
    /// Its bundles, baseline first.
    pub bundles: Vec<BundleName>,
    /// The operator who made the change, and why; absent if a roster or another program version caused it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub by: Option<OperatorAttribution>,
}

/// Puts a national bundle in force.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AdoptPolicyRequest {
    /// Name of the bundle.
    pub name: String,
    /// Its version; the next one if absent.
    pub version: Option<u64>,
    /// Cedar text.
    pub policies: String,
    /// The reason, which is recorded.
    pub reason: String,
}

/// Restores the previous national bundle.
#[derive(Clone, Debug, Serialize, Deserialize, clap::Args)]
#[serde(deny_unknown_fields)]
pub struct RollbackRequest {
    /// Reason; recorded with your user id.
    #[arg(long, value_name = "TEXT")]
    pub reason: String,
}

/// The stored objects that wait, or would wait, because of a policy. The keys are the inbox's causes.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Effects(pub BTreeMap<String, EffectGroup>);

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EffectGroup {
    /// The number of objects.
    pub count: usize,
    /// The countries that would lose or get any of them.
    pub countries: BTreeSet<String>,
}

impl Effects {
    fn count(entries: &[Waiting], roster: &VerifiedRoster) -> Self {
        let mut effects = Self::default();
        for entry in entries {
            let countries = entry.hubs.iter().filter_map(|hub| Some(roster.hub(hub)?.country.to_string()));
            effects.add(entry.cause_names().concat(), EffectGroup { count: 1, countries: countries.collect() });
        }
        effects
    }

    fn add(&mut self, cause: String, more: EffectGroup) {
        let group = self.0.entry(cause).or_default();
        group.count += more.count;
        group.countries.extend(more.countries);
    }

    fn render(&self) -> String {
        let mut table = Table::new(0);
        for (cause, EffectGroup { count, countries }) in &self.0 {
            let countries = Vec::from_iter(countries.iter().map(String::as_str)).join(", ");
            let effect = if cause.starts_with("recall:") {
                format!("{} went to {countries}", pluralise_count(*count, "object"))
            } else {
                let whom = if countries.is_empty() { "constituents" } else { &countries };
                format!("{} could go to {whom}", pluralise_count(*count, "kept object"))
            };
            table.add_row([cause.as_str(), &effect]);
        }
        table.render()
    }
}

#[derive(Clone)]
pub(crate) struct KnownNames {
    pub(crate) policies: PolicyAdminService,
    pub(crate) context: GatewayContext,
    pub(crate) connectors: Arc<ConnectorRegistry>,
}

pub(crate) fn name_routes(names: KnownNames) -> Router {
    Routes::new(names).blocking(UNKNOWN_NAMES, find_unknown_names).finish()
}

/// A misspelt name in a sharing table would silently select nothing.
fn find_unknown_names(
    names: &KnownNames,
    _: &Call,
    request: PreviewRequest,
) -> Result<Vec<(String, String)>, ServiceError> {
    let snapshot = names.policies.log.membership.snapshot();
    let mut known = BTreeSet::from([OPERATORS.to_owned()]);
    known.extend(snapshot.roster.hubs().iter().map(|hub| hub.country.to_string()));
    for group in snapshot.groups.values() {
        known.extend([format!("group:{}", group.name), format!("group:{}", group.id)]);
    }
    known.extend(names.context.accounts.snapshot().all().map(|account| account.source()));
    known.extend(names.connectors.list_statuses().iter().map(|status| format!("{}:{}", status.kind, status.name)));

    let engine = national::build_dry_run_engine(&names.policies.policy, &request.policies)?;
    Ok(engine.sharing().find_unknown_names(&known))
}
