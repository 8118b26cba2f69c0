//! The service, and what all its parts ask of the hub.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use cresset_alerts::{Alerts, Author, HubName};
use cresset_gateway::accounts::Accounts;
use cresset_gateway::connector::{Handle, Schedule};
use cresset_gateway::storage::KeyValues;
use cresset_gateway::{Direction, GatewayContext, HubInfo};
use cresset_hub::access::{Access, ObjectHandle, Output, Principal, Reader};
use cresset_hub::datasets::Dataset;
use cresset_hub::error::ServiceError;
use cresset_hub::publish::Publisher;
use cresset_interop::matching::{MATCH_MEDIA_TYPE, MatchMessage};
use cresset_protocol::ids::{HubId, ObjectUuid};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use crate::config::{Consent, MatchingConfig};
use crate::records::Records;
use crate::secrets::Secrets;

/// The roster role of the hubs that take part.
pub const ROLE: &str = "matching";
/// The section of the configuration, which is also the kind of its connectors.
const SECTION: &str = "matching";
/// How often the offer is looked at, and the longest pause after it could not be made.
const OFFER_EVERY_S: u64 = 5;
const OFFER_RETRY_S: u64 = 60;
/// How often messages that had to wait are tried again. New ones are handled when they arrive.
const MESSAGES_EVERY_S: u64 = 2;

/// Asks other hubs, and answers them. Methods that are not `async` block.
pub struct Matching {
    pub(crate) hub: HubInfo,
    pub(crate) access: Arc<Access>,
    pub(crate) publisher: Arc<Publisher>,
    pub(crate) accounts: Arc<Accounts>,
    pub(crate) alerts: Arc<Alerts>,
    /// `None` if this hub offers nothing.
    pub(crate) config: Option<MatchingConfig>,
    pub(crate) records: Records,
    pub(crate) secrets: Secrets,
    /// The id of the account that each `account` setting has chosen.
    pub(crate) pins: KeyValues,
    /// Held while the offer is checked or made.
    pub(crate) offering: Mutex<Candidates>,
    /// When this process last found the offer fit to stay.
    pub(crate) tended: AtomicU64,
    /// Held from reading a quota to sending the reply.
    pub(crate) answering: Mutex<()>,
    /// Held while the record of an own query changes.
    pub(crate) asking: Mutex<()>,
    /// Is notified when such a record has changed.
    pub(crate) results: watch::Sender<()>,
    pub(crate) offer_health: Handle,
    pub(crate) message_health: Handle,
    pub(crate) stop: CancellationToken,
    /// A reader stops scanning when this is gone.
    pub(crate) alive: Arc<()>,
}

/// The own objects that may be matchable, so that not all have to be looked through each time.
#[derive(Default)]
pub(crate) struct Candidates {
    pub(crate) ids: BTreeSet<ObjectUuid>,
    /// When they were last brought up to date.
    pub(crate) scanned: Option<u64>,
}

impl Matching {
    /// For a running hub, with its `[matching]` section if it has one.
    pub fn new(context: &GatewayContext, alerts: Arc<Alerts>, config: Option<MatchingConfig>) -> Self {
        let hub = &context.hub;
        let storage = &context.storage;
        let offer_schedule = Schedule::every(OFFER_EVERY_S).with_retry_max(OFFER_RETRY_S);
        Self {
            hub: hub.clone(),
            access: context.access.clone(),
            publisher: context.publisher.clone(),
            accounts: context.accounts.clone(),
            alerts,
            config,
            records: Records::new(storage),
            secrets: Secrets::new(storage),
            pins: storage.key_values(Dataset::MatchingAccounts),
            offering: Mutex::default(),
            tended: AtomicU64::new(0),
            answering: Mutex::default(),
            asking: Mutex::default(),
            results: watch::Sender::new(()),
            offer_health: Handle::new(hub, SECTION, "offer", Direction::Push, offer_schedule),
            message_health: Handle::new(hub, SECTION, "queries", Direction::Both, Schedule::every(MESSAGES_EVERY_S)),
            stop: CancellationToken::new(),
            alive: Arc::default(),
        }
    }

    /// Runs work that blocks.
    pub async fn blocking<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&Self) -> Result<T, ServiceError> + Send + 'static,
    ) -> Result<T, ServiceError> {
        let matching = self.clone();
        let stopped = |_| ServiceError::internal("private matching stopped unexpectedly");
        tokio::task::spawn_blocking(move || work(&matching)).await.map_err(stopped)?
    }

    /// A reader of all content, as somebody.
    pub fn reader(&self, principal: Principal) -> Reader<'_> {
        self.access.reader(principal, Output::INTERACTIVE, Arc::downgrade(&self.alive))
    }

    /// The reader of offers, queries and replies.
    pub(crate) fn messages(&self) -> Reader<'_> {
        self.reader(Author::operator().principal()).of_format(MATCH_MEDIA_TYPE)
    }

    /// `None` if it is expired, withdrawn or unreadable.
    pub(crate) fn open(&self, handle: &ObjectHandle) -> Result<Option<MatchMessage>, ServiceError> {
        Ok(self.messages().open(handle)?.and_then(|opened| MatchMessage::from_view(opened.view()).ok()))
    }

    pub(crate) fn now(&self) -> u64 {
        self.hub.now().0
    }

    pub(crate) fn needs_approval(&self) -> bool {
        self.config.as_ref().is_some_and(|config| config.answer == Consent::Ask)
    }

    /// Whether a hub is active and has the role.
    pub(crate) fn takes_part(&self, id: &HubId) -> bool {
        let snapshot = self.hub.membership();
        snapshot.may_receive(id) && snapshot.roster.hub(id).is_some_and(|hub| hub.roles.contains(ROLE))
    }

    /// The other hubs that take part; an error if this one does not.
    pub(crate) fn others(&self) -> Result<BTreeSet<HubId>, ServiceError> {
        let me = self.hub.id();
        let snapshot = self.hub.membership();
        if !self.takes_part(&me) {
            return Err(ServiceError::usage("this hub is not an active member with the roster role `matching`")
                .hint("the officers give the role with `cresset-pki roster next --roles HUB=matching`"));
        }
        Ok(snapshot.roster.hubs().iter().map(|hub| hub.id).filter(|id| *id != me && self.takes_part(id)).collect())
    }

    /// The hub that a person has named.
    pub(crate) fn find_hub(&self, name: &str) -> Result<HubId, ServiceError> {
        self.hub.membership().roster.find(name.trim()).map(|hub| hub.id).map_err(ServiceError::usage)
    }

    /// The name of a hub by the text of its id. One that has left the roster keeps that text.
    pub(crate) fn name_of(&self, id: &str) -> HubName {
        let snapshot = self.hub.membership();
        match HubId::from_hex(id).ok().and_then(|id| snapshot.roster.hub(&id)) {
            Some(hub) => HubName { country: hub.country.to_string(), domain: hub.domain.clone() },
            None => HubName { country: String::new(), domain: id.to_owned() },
        }
    }
}

pub(crate) fn new_id() -> ObjectUuid {
    ObjectUuid(Uuid::new_v4().into_bytes())
}

/// Whether a message is of a kind, by its record: an offer can have megabytes.
pub(crate) fn is_of_kind(handle: &ObjectHandle, kind: &str) -> bool {
    handle.has_purpose(&format!("match-{kind}"))
}
