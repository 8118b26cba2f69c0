//! A channel's data sources, and the principal with which it reads them.

use std::collections::BTreeSet;
use std::net::Ipv6Addr;
use std::sync::Arc;
use std::time::Duration;

use cresset_alerts::cases::CaseWork;
use cresset_alerts::{AlertEntry, AlertFilter, AlertService, MessageEntry};
use cresset_api::reading::internal_principal;
use cresset_constituents::ConcernService;
use cresset_gateway::{GatewayContext, HubInfo};
use cresset_hub::access::{
    AccessService, AuthorisedView, CarriedMarkings, Exit, OutputTarget, Principal, Reader, SearchTerm, TermMatcher,
};
use cresset_hub::error::ServiceError;
use cresset_interop::observable::SearchValue;
use cresset_interop::topic::Topic;
use cresset_policy::{Client, ClientKind, ExportSurface};
use cresset_protocol::ids::ObjectUuid;

use crate::config::{ChannelConfig, NotificationTopic};

const OUTPUT: OutputTarget =
    OutputTarget::for_third_party(Exit::Notify, ExportSurface::Misp, CarriedMarkings::Exercise);

/// The services that one channel reads from. Every method blocks.
pub(crate) struct ChannelSources {
    pub(crate) hub: HubInfo,
    pub(crate) access: Arc<AccessService>,
    pub(crate) alerts: Arc<AlertService>,
    pub(crate) cases: CaseWork,
    pub(crate) concerns: ConcernService,
    /// Begins the links in mails to constituents; empty if none is configured.
    pub(crate) public_url: String,
    pub(crate) conditions: Arc<dyn ConditionSource>,
    /// How often overdue alerts and the hub's conditions are checked.
    pub(crate) state_period: Duration,
    watched: Vec<String>,
    pub(crate) terms: Vec<Vec<SearchTerm>>,
    principal: Principal,
    /// Readers stop scanning when this is dropped.
    alive: Arc<()>,
}

#[derive(Clone)]
pub(crate) struct ChannelSourcesFactory {
    pub(crate) context: GatewayContext,
    pub(crate) alerts: Arc<AlertService>,
    pub(crate) conditions: Arc<dyn ConditionSource>,
    /// How often overdue alerts and the hub's conditions are checked.
    pub(crate) state_period: Duration,
}

impl ChannelSourcesFactory {
    pub(crate) fn create_sources(&self, config: &ChannelConfig) -> ChannelSources {
        let client = match config.sends_early_warnings() {
            true => cresset_alerts::AlertAuthor::external_recipient().principal().client,
            false => Client::new(ClientKind::Person),
        };
        ChannelSources {
            hub: self.context.hub.clone(),
            access: self.context.access.clone(),
            alerts: self.alerts.clone(),
            cases: CaseWork(self.alerts.clone()),
            concerns: ConcernService::new(&self.context).with_alerts(self.alerts.clone()),
            public_url: self.context.public_url.clone().unwrap_or_default(),
            conditions: self.conditions.clone(),
            state_period: self.state_period,
            watched: config.watch.clone(),
            terms: config.watch.iter().map(|value| parse_search_terms(value)).collect(),
            principal: internal_principal(&format!("notify/{}", config.name), client),
            alive: Arc::default(),
        }
    }
}

impl ChannelSources {
    /// Returns a reader that cannot see TLP:RED.
    pub(crate) fn reader_without_red(&self) -> Reader<'_> {
        self.access.reader(self.principal.clone(), OUTPUT, Arc::downgrade(&self.alive))
    }

    /// Use only for [`AlertService`] listings, which omit TLP:RED content. It lets the duty officer learn that a TLP:RED alert arrived.
    pub(crate) fn create_listing_reader_with_red(&self) -> Reader<'_> {
        let mut principal = self.principal.clone();
        principal.client.cleared = principal.client.kind.is_own();
        self.access.reader(principal, OUTPUT, Arc::downgrade(&self.alive)).with_red()
    }

    /// The current version of an alert; `None` if it is withdrawn or hidden.
    pub(crate) fn load_alert(&self, id: &str) -> Result<Option<AlertEntry>, ServiceError> {
        ObjectUuid::parse_hyphenated(id)
            .map_or(Ok(None), |id| self.alerts.find_entry(&self.create_listing_reader_with_red(), &id))
    }

    /// Requests, answers and reports that were stored at or after a time.
    pub(crate) fn list_messages_since(&self, time: u64) -> Result<Vec<MessageEntry>, ServiceError> {
        self.alerts.list_messages(
            &self.create_listing_reader_with_red(),
            &AlertFilter { open: false, since: Some(time), limit: usize::MAX },
        )
    }

    /// Returns one message, or `None` if it is withdrawn or hidden.
    pub(crate) fn load_message(&self, id: &str, stored: u64) -> Result<Option<MessageEntry>, ServiceError> {
        let Ok(uuid) = ObjectUuid::parse_hyphenated(id) else { return Ok(None) };
        let find = |entries: Vec<MessageEntry>| entries.into_iter().find(|entry| entry.id == id);
        match find(self.alerts.read_thread(&self.reader_without_red(), &uuid)?) {
            Some(entry) => Ok(Some(entry)),
            // Fall back to the listing, which is limited in length but includes TLP:RED messages without opening them.
            None => self.list_messages_since(stored).map(find),
        }
    }

    /// Returns the watched values found in the visible part of an object.
    pub(crate) fn find_watched_values(&self, object: &AuthorisedView) -> BTreeSet<&str> {
        self.find_watched_positions(object)
            .into_iter()
            .filter_map(|at| self.watched.get(at))
            .map(String::as_str)
            .collect()
    }

    /// Returns the watch list positions of the matches. Unlike the values, positions may be stored unencrypted.
    pub(crate) fn find_watched_positions(&self, object: &AuthorisedView) -> BTreeSet<usize> {
        let schema = self.access.formats().schema(&object.view().share().media_type);
        let matcher = TermMatcher::new(&self.terms);
        object.view().units().iter().flat_map(|unit| matcher.match_unit(schema, &unit)).collect()
    }
}

/// Every entry is searched as a value. `tag:NAME` also matches a tag, and `KIND:NAME` (such as `actor:Sandworm`) a topic.
fn parse_search_terms(text: &str) -> Vec<SearchTerm> {
    let named = match text.strip_prefix("tag:") {
        Some(name) => Some(SearchTerm::Tag(name.to_owned())),
        None => Topic::parse(text).map(SearchTerm::Topic),
    };
    std::iter::once(SearchTerm::Value(SearchValue::read(text))).chain(named).collect()
}

/// Says why a watched value is a mistyped address, network or topic, which would never match. Any other text is a value.
pub(crate) fn find_mistake_in_watched_value(text: &str) -> Option<String> {
    let kind = SearchValue::read(text).kind();
    let (host, length) = text.split_once('/').unwrap_or((text, "0"));
    let is_dotted = host.split('.').count() == 4 && host.bytes().all(|byte| byte == b'.' || byte.is_ascii_digit());
    let looks_like_network = (is_dotted || host.parse::<Ipv6Addr>().is_ok()) && length.parse::<u16>().is_ok();
    if looks_like_network && kind != "network" && !kind.ends_with(" address") {
        return Some(format!("`{text}` is no valid address or network."));
    }

    let (prefix, name) = text.split_once(':')?;
    let is_word = prefix.bytes().all(|byte| byte.is_ascii_lowercase());
    let looks_like_topic = is_word && !name.contains(['/', '\\', ':']) && matches!(kind, "text" | "file name");
    let is_known = !name.is_empty() && parse_search_terms(text).len() > 1;
    (looks_like_topic && !is_known).then(|| format!("`{text}` names no tag or topic. Write it like `actor:Sandworm`."))
}

/// A state that is reported once, and again only after it has ended and returned.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HubCondition {
    /// Identifies the condition within its topic. The key is stored, so it must not contain object content.
    pub key: String,
    /// What is wrong and what to do, in one line. It is TLP:GREEN.
    pub text: String,
    /// Seconds that the condition must last before it is reported.
    pub after_s: u64,
}

/// The source of [`NotificationTopic::Reviews`], [`NotificationTopic::Expiry`] and [`NotificationTopic::Peers`].
pub trait ConditionSource: Send + Sync {
    /// Returns the topic's current conditions. May block.
    fn list_conditions(&self, topic: NotificationTopic) -> Result<Vec<HubCondition>, ServiceError>;
}
