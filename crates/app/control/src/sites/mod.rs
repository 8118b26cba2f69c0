//! Declared sites: national domains and networks that a hub asks all hubs never to block.

pub mod commands;

use std::sync::Arc;

use axum::Router;
use cresset_api::caller::Caller;
use cresset_api::orders::OperatorActionLog;
use cresset_api::output::join_abridged;
use cresset_api::{Call, Operation, Routes};
use cresset_hub::benign::{BenignValueService, HubSites};
use cresset_hub::error::ServiceError;
use cresset_hub::log::LocalLog;
use cresset_hub::sites::SiteDeclarationService;
use cresset_protocol::membership::roster::HubEntry;
use serde::{Deserialize, Serialize};

use crate::benign::{ORDER_BYTES_MAX, RECORDED_VALUES_MAX, resolve_uid_and_entry_options};

/// Manages the sites that hubs declare as benign.
#[derive(Clone)]
pub struct DeclaredSites {
    pub(super) log: Arc<LocalLog>,
    pub(super) sites: Arc<SiteDeclarationService>,
    pub(super) benign: Arc<BenignValueService>,
    pub(super) action_log: OperatorActionLog,
}

/// Request: `hub`.
/// Response: `hubs`: for each the `object` of its declaration (21), its `status`, the sites that are `guarded` and
/// `not_guarded`, the number of `invalid` ones, and this hub's `refusals`.
const LIST: Operation<SitesQuery, SitesResponse> = Operation::get("/v1/sites");

/// Request: `{"order": "declare", "sites": ["..."], "reason": "..."}`, or `retract`; `refuse` and `accept` also take
/// `hub`.
/// Response: as `GET /v1/sites` for the hub concerned, and the number of `recipients` of a declaration.
const CHANGE: Operation<SitesRequest, SitesResponse> = Operation::post("/v1/sites").up_to(ORDER_BYTES_MAX);

pub(crate) fn routes(sites: DeclaredSites) -> Router {
    Routes::new(sites)
        .blocking(LIST, list_sites)
        .blocking(CHANGE, |sites, call, request| sites.apply_and_record_change(call.caller, request))
        .finish()
}

fn list_sites(control: &DeclaredSites, _: &Call, query: SitesQuery) -> Result<SitesResponse, ServiceError> {
    let hub = query.hub.map(|hub| control.find_hub(&hub)).transpose()?;
    Ok(SitesResponse { hubs: control.list(hub.as_ref()), recipients: None })
}

impl DeclaredSites {
    /// The declarations and refusals of all hubs, or of one.
    pub fn list(&self, only: Option<&HubEntry>) -> Vec<HubSites> {
        let mut hubs = self.benign.list_declared_sites();
        hubs.retain(|sites| only.is_none_or(|hub| hub.domain == sites.hub));
        hubs
    }

    /// Applies a request and records the operator who made it. Blocks the thread.
    pub fn apply_and_record_change(
        &self,
        caller: Caller,
        request: SitesRequest,
    ) -> Result<SitesResponse, ServiceError> {
        let SitesRequest { order: action, hub, sites, reason } = request;
        let (uid, options) = resolve_uid_and_entry_options(caller, reason, None)?;
        let hub = self.find_hub(&hub.unwrap_or_else(|| self.log.me.to_string()))?;
        self.check_action_applies(&action, &hub)?;

        // Declarations are sent to the other hubs. Refusing or accepting their sites is local.
        let (verb, recipients) = match action {
            SitesAction::Declare => ("declare", Some(self.sites.declare(&sites)?)),
            SitesAction::Retract => ("retract", Some(self.sites.retract(&sites)?)),
            SitesAction::Refuse => {
                self.benign.refuse_sites(&hub.id, &sites, &options)?;
                ("refuse", None)
            }
            SitesAction::Accept => {
                self.benign.remove_site_refusals(&hub.id, &sites)?;
                ("accept", None)
            }
        };

        let site_list = if sites.is_empty() { "all".to_owned() } else { join_abridged(&sites, RECORDED_VALUES_MAX) };
        self.action_log.record_action(uid, format!("{verb} sites of {}: {site_list}", hub.domain), options.reason);
        Ok(SitesResponse { hubs: self.list(Some(&hub)), recipients })
    }

    /// Refuses an action on this hub's sites that is meant for another hub's, and the reverse.
    fn check_action_applies(&self, action: &SitesAction, hub: &HubEntry) -> Result<(), ServiceError> {
        let is_own_hub = hub.id == self.log.me;
        match action {
            SitesAction::Declare | SitesAction::Retract if !is_own_hub => {
                Err(ServiceError::usage_error("a hub declares and retracts only its own sites"))
            }
            SitesAction::Refuse | SitesAction::Accept if is_own_hub => {
                Err(ServiceError::usage_error("only the sites of another hub can be refused or accepted")
                    .with_hint("`cresset blocklist sites remove` removes a site of this hub"))
            }
            _ => Ok(()),
        }
    }

    fn find_hub(&self, hub: &str) -> Result<HubEntry, ServiceError> {
        self.log.membership.snapshot().roster.find(hub).cloned().map_err(ServiceError::not_found_with_message)
    }
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SitesQuery {
    /// Only this hub, by country, domain or id.
    pub hub: Option<String>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SitesRequest {
    /// What to do.
    pub order: SitesAction,
    /// To refuse or accept: the other hub, by country, domain or id.
    pub hub: Option<String>,
    /// Domains, addresses or networks. For `refuse` and `accept`, an empty list means all sites of the hub.
    #[serde(default)]
    pub sites: Vec<String>,
    /// The reason, which is recorded at this hub only.
    pub reason: String,
}

/// What a request does with its sites.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum SitesAction {
    /// Adds the sites to this hub's declaration.
    Declare,
    /// Removes the sites from this hub's declaration.
    Retract,
    /// Ignores another hub's declaration of the sites.
    Refuse,
    /// Undoes `Refuse`.
    Accept,
}

/// The hubs' site declarations; after a change, only the changed one.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SitesResponse {
    /// The hubs with a declaration or a refusal.
    pub hubs: Vec<HubSites>,
    /// After `declare` or `retract`: how many other hubs get the declaration.
    pub recipients: Option<usize>,
}
