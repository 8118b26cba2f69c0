//! The matching service with its settings: who takes part, and how an object is sent to them under the release policy.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use cresset_alerts::{AlertAuthor, AlertService, HubName};
use cresset_gateway::accounts::Accounts;
use cresset_gateway::connector::{ConnectorHandle, ConnectorSchedule};
use cresset_gateway::{ConnectorDirection, GatewayContext, HubInfo};
use cresset_hub::access::{AccessService, ObjectHandle, OutputTarget, Principal, Reader};
use cresset_hub::error::ServiceError;
use cresset_hub::order::PublishParameters;
use cresset_hub::publish::{PlannedPublish, Publisher, plan_already_marked_object};
use cresset_hub::tables::{Table, TableRows};
use cresset_interop::Format;
use cresset_interop::matching::{MATCH_MEDIA_TYPE, MatchBody, MatchFormat, MatchMessage};
use cresset_policy::Addressing;
use cresset_protocol::ids::{HubId, ObjectUuid};
use cresset_protocol::membership::roster::HubEntry;
use parking_lot::Mutex;
use serde::Deserialize;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use crate::records::{MatchRecordStore, MatchSecretStore};

/// The roster role of the hubs that take part.
pub const ROLE: &str = "matching";
/// The name of the configuration section, also used as the connector kind.
const SECTION: &str = "matching";
/// How often the offer is checked, and the maximum retry delay after building it failed.
const OFFER_EVERY_S: u64 = 5;
const OFFER_RETRY_S: u64 = 60;
/// How often postponed messages are retried. New messages are processed on arrival.
const MESSAGES_EVERY_S: u64 = 2;

/// Sends queries to other hubs and answers theirs. Methods that are not `async` block.
pub struct MatchingService {
    pub(crate) hub: HubInfo,
    pub(crate) access: Arc<AccessService>,
    pub(crate) publisher: Arc<Publisher>,
    pub(crate) accounts: Arc<Accounts>,
    pub(crate) alerts: Arc<AlertService>,
    /// `None` if this hub offers nothing.
    pub(crate) config: Option<MatchingConfig>,
    pub(crate) records: MatchRecordStore,
    pub(crate) secrets: MatchSecretStore,
    /// Maps each `account` setting to the account id that it first resolved to.
    pub(crate) pins: TableRows,
    /// Held while the offer is checked or made.
    pub(crate) offering: Mutex<()>,
    pub(crate) candidates: Mutex<MatchableCandidates>,
    /// When the offer was last compared with the stored objects; 0 if that is due now.
    pub(crate) surveyed_at: AtomicU64,
    /// Held from reading a quota to sending the reply.
    pub(crate) answering: Mutex<()>,
    /// Held while the record of a sent query is modified.
    pub(crate) asking: Mutex<()>,
    /// Notified when the record of a sent query changes.
    pub(crate) results: watch::Sender<()>,
    pub(crate) offer_health: ConnectorHandle,
    pub(crate) message_health: ConnectorHandle,
    pub(crate) stop: CancellationToken,
    /// Readers stop scanning when this is dropped.
    pub(crate) alive: Arc<()>,
}

/// Caches the ids of this hub's potentially matchable objects, to avoid a full scan each time.
#[derive(Default)]
pub(crate) struct MatchableCandidates {
    pub(crate) ids: BTreeSet<ObjectUuid>,
    pub(crate) scanned_at: Option<u64>,
}

impl MatchingService {
    /// Creates the service. `config` is the hub's `[matching]` section, if any.
    ///
    /// Private matching lets hubs ask each other whether they know a value, without showing it. Without `config`,
    /// this hub offers no values of its own. No task is started here.
    pub fn new(context: &GatewayContext, alerts: Arc<AlertService>, config: Option<MatchingConfig>) -> Self {
        let hub = &context.hub;
        let storage = &context.storage;

        // Two background jobs report their health: one keeps the offer (keyed hashes of our values) current, and
        // the other handles queries and replies.
        let offer_schedule = ConnectorSchedule::from_interval_s(OFFER_EVERY_S).with_retry_max(OFFER_RETRY_S);
        let message_schedule = ConnectorSchedule::from_interval_s(MESSAGES_EVERY_S);

        Self {
            hub: hub.clone(),
            access: context.access.clone(),
            publisher: context.publisher.clone(),
            accounts: context.accounts.clone(),
            alerts,
            config,
            records: MatchRecordStore::new(storage),
            secrets: MatchSecretStore::new(storage),
            pins: storage.open(Table::MatchingAccounts),
            offering: Mutex::default(),
            candidates: Mutex::default(),
            surveyed_at: AtomicU64::new(0),
            answering: Mutex::default(),
            asking: Mutex::default(),
            results: watch::Sender::new(()),
            offer_health: ConnectorHandle::new(hub, SECTION, "offer", ConnectorDirection::Push, offer_schedule),
            message_health: ConnectorHandle::new(hub, SECTION, "queries", ConnectorDirection::Both, message_schedule),
            stop: CancellationToken::new(),
            alive: Arc::default(),
        }
    }

    /// Runs `work` on the blocking thread pool.
    pub async fn run_blocking_with_service<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&Self) -> Result<T, ServiceError> + Send + 'static,
    ) -> Result<T, ServiceError> {
        let matching = self.clone();
        let stopped = |_| ServiceError::internal("private matching stopped unexpectedly");
        cresset_tasks::spawn_blocking(move || work(&matching)).await.map_err(stopped)?
    }

    /// Returns a reader with the access rights of `principal`, including TLP:RED.
    pub fn reader(&self, principal: Principal) -> Reader<'_> {
        self.access.reader(principal, OutputTarget::INTERACTIVE, Arc::downgrade(&self.alive)).with_red()
    }

    pub(crate) fn message_reader(&self) -> Reader<'_> {
        self.reader(AlertAuthor::operator().principal()).restrict_to_format(MATCH_MEDIA_TYPE)
    }

    /// Returns `None` if the message is expired, withdrawn or unreadable.
    pub(crate) fn open_message(&self, handle: &ObjectHandle) -> Result<Option<MatchMessage>, ServiceError> {
        Ok(self.message_reader().open(handle)?.and_then(|opened| MatchMessage::from_view(opened.view()).ok()))
    }

    pub(crate) fn now(&self) -> u64 {
        self.hub.now().0
    }

    pub(crate) fn needs_approval(&self) -> bool {
        self.config.as_ref().is_some_and(|config| config.answer == ApprovalMode::Ask)
    }

    /// Whether a hub is active and has the `matching` role.
    pub(crate) fn is_participant(&self, id: &HubId) -> bool {
        let snapshot = self.hub.membership();
        snapshot.may_receive(id) && snapshot.roster.hub(id).is_some_and(|hub| hub.roles.contains(ROLE))
    }

    /// The other hubs that take part; an error if this one does not.
    pub(crate) fn list_other_participants(&self) -> Result<BTreeSet<HubId>, ServiceError> {
        let me = self.hub.id();
        let snapshot = self.hub.membership();
        if !self.is_participant(&me) {
            return Err(ServiceError::usage_error("this hub is not an active member with the roster role `matching`")
                .with_hint("the officers assign the role with `cresset-pki roster next --roles HUB=matching`"));
        }
        Ok(snapshot.roster.hubs().iter().map(|hub| hub.id).filter(|id| *id != me && self.is_participant(id)).collect())
    }

    /// Looks up a hub by country, domain or id.
    pub(crate) fn find_hub(&self, name: &str) -> Result<HubId, ServiceError> {
        self.hub.membership().roster.find(name.trim()).map(|hub| hub.id).map_err(ServiceError::usage_error)
    }

    /// Returns the name for a hexadecimal hub id. Falls back to the id if the hub has left the roster.
    pub(crate) fn find_hub_name(&self, id: &str) -> HubName {
        let snapshot = self.hub.membership();
        match HubId::from_hex(id).ok().and_then(|id| snapshot.roster.hub(&id)) {
            Some(hub) => HubName { country: hub.country.to_string(), domain: hub.domain.clone() },
            None => HubName { country: String::new(), domain: id.to_owned() },
        }
    }

    /// Evaluates policy for a message without scanning its content: it has no text, and random digits cause false positives.
    pub(crate) fn plan_message_release(
        &self,
        id: ObjectUuid,
        body: MatchBody,
        to: BTreeSet<HubId>,
    ) -> Result<OutgoingMatchObject, ServiceError> {
        let document = MatchMessage::new(id, self.hub.now(), body).to_json();
        let parsed = MatchFormat.parse_one(&document).map_err(ServiceError::internal)?;
        drop(document);
        let parameters = build_parameters(MATCH_MEDIA_TYPE, to);
        let planned = plan_already_marked_object(&self.publisher, parsed, &parameters)?.pop();
        let planned = planned.ok_or_else(|| ServiceError::internal("no release plan for the message"))?;
        Ok(OutgoingMatchObject { planned, parameters })
    }

    /// Evaluates policy for an ordinary document, including the usual content checks.
    pub(crate) fn plan_document_release(
        &self,
        media_type: &str,
        document: &[u8],
        to: HubId,
    ) -> Result<OutgoingMatchObject, ServiceError> {
        let parameters = build_parameters(media_type, [to].into());
        Ok(OutgoingMatchObject {
            planned: self.publisher.plan_with_minimum_marking(document, None, &parameters)?,
            parameters,
        })
    }

    pub(crate) fn publish_planned_object(&self, outgoing: OutgoingMatchObject) -> Result<(), ServiceError> {
        self.publisher.release_now(outgoing.planned).map(drop)
    }

    /// Fails if the hub cannot publish, for example during an emergency stop.
    pub(crate) fn check_can_publish(&self) -> Result<(), ServiceError> {
        let not_yet =
            |reason: String| ServiceError::retryable_error(format!("this hub cannot send at the moment: {reason}"));
        self.publisher.check_ready().map_err(not_yet)
    }
}

pub(crate) fn new_id() -> ObjectUuid {
    ObjectUuid(Uuid::new_v4().into_bytes())
}

/// Checks a message's kind from its metadata, to avoid opening an offer of several megabytes.
pub(crate) fn is_of_kind(handle: &ObjectHandle, kind: &str) -> bool {
    handle.has_purpose(&format!("match-{kind}"))
}

/// An object that policy has evaluated, ready for release.
pub(crate) struct OutgoingMatchObject {
    planned: PlannedPublish,
    parameters: PublishParameters,
}

impl OutgoingMatchObject {
    /// Returns the reason if policy withholds any part of the object from `hub`.
    pub(crate) fn find_withholding_reason(&self, hub: &HubId) -> Option<String> {
        let plan = &self.planned.plan;
        if plan.audit.needs_second_person() {
            return Some(
                "a rule requires approval by a second person, which private matching does not support".to_owned(),
            );
        }
        let Some(of_hub) = plan.hubs.iter().find(|planned| planned.hub == *hub) else {
            return Some("it is not in the roster".to_owned());
        };
        if of_hub.view.is_some() && of_hub.held.is_empty() {
            return None;
        }

        let rule = of_hub.held.iter().flat_map(|unit| unit.rules.iter()).next();
        Some(rule.map_or_else(|| "no rule permits it".to_owned(), |rule| rule.words.clone()))
    }

    /// Returns the hubs that may receive the object, or an error with the policy reason if there are none.
    pub(crate) fn require_recipients(&self) -> Result<BTreeSet<HubId>, ServiceError> {
        let addressed = &self.parameters.addressing.to;
        let recipients =
            BTreeSet::from_iter(addressed.iter().copied().filter(|hub| self.find_withholding_reason(hub).is_none()));
        if !recipients.is_empty() {
            return Ok(recipients);
        }
        Err(match addressed.first().and_then(|hub| self.find_withholding_reason(hub)) {
            Some(reason) => ServiceError::usage_error(format!("policy denies release to every hub: {reason}"))
                .with_hint("`cresset policy show` lists the rules in force"),
            None => ServiceError::usage_error("no other active hub has the roster role `matching`")
                .with_hint("the officers assign the role with `cresset-pki roster next --roles HUB=matching`"),
        })
    }
}

fn build_parameters(media_type: &str, to: BTreeSet<HubId>) -> PublishParameters {
    let addressing = Addressing { to, only: true, ..Addressing::default() };
    PublishParameters { addressing, media_type: Some(media_type.to_owned()), ..PublishParameters::default() }
}

/// The default quota. At this rate, one hub needs 32 days to try every address of a /16.
const PER_DAY: u64 = 2_048;

/// `[matching]`. Without the section a hub can ask, but offers nothing and refuses every query.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct MatchingConfig {
    /// Only matchable objects that this account may read are offered. The default is the access of the hub's own systems.
    pub account: Option<String>,
    /// Whether answers need manual approval.
    pub answer: ApprovalMode,
    /// The quota of query elements, including padding, per hub and UTC day.
    pub per_day: u64,
    /// Quota overrides, keyed by a hub's country, domain or id.
    pub per_day_for: BTreeMap<String, u64>,
}

/// Whether answers need manual approval.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ApprovalMode {
    /// Answer automatically within the quota.
    Auto,
    /// An operator approves each query, seeing only the querying hub and the query's size.
    Ask,
}

impl Default for MatchingConfig {
    fn default() -> Self {
        Self { account: None, answer: ApprovalMode::Auto, per_day: PER_DAY, per_day_for: BTreeMap::new() }
    }
}

impl MatchingConfig {
    /// Returns a hub's quota. An entry for the hub takes precedence over one for its country.
    pub(crate) fn find_quota(&self, hub: &HubEntry) -> u64 {
        let named = |name: &String| self.per_day_for.iter().find(|(key, _)| key.eq_ignore_ascii_case(name));
        list_id_domain_and_country(hub).iter().find_map(named).map_or(self.per_day, |(_, quota)| *quota)
    }

    /// Returns a key of `per_day_for` that matches none of `hubs`.
    pub(crate) fn find_unknown_hub(&self, hubs: &[HubEntry]) -> Option<&String> {
        self.per_day_for
            .keys()
            .find(|key| !hubs.iter().flat_map(list_id_domain_and_country).any(|name| key.eq_ignore_ascii_case(&name)))
    }
}

fn list_id_domain_and_country(hub: &HubEntry) -> [String; 3] {
    [hub.id.to_string(), hub.domain.clone(), hub.country.to_string()]
}
