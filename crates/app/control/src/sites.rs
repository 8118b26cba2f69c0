//! `cresset blocklist sites`: national domains and networks that a hub asks all hubs never to block.

use std::sync::Arc;

use axum::Router;
use clap::{Args, Subcommand};
use cresset_api::caller::Caller;
use cresset_api::client::ControlClient;
use cresset_api::orders::OperatorActionLog;
use cresset_api::output::join_abridged;
use cresset_api::{Call, CommandResult, Operation, Output, Routes, Table};
use cresset_hub::benign::{BenignValueService, HubSites};
use cresset_hub::error::ServiceError;
use cresset_hub::log::LocalLog;
use cresset_hub::sites::SiteDeclarationService;
use cresset_hub::text::{escape_untrusted, format_utc_time};
use cresset_protocol::membership::roster::HubEntry;
use serde::{Deserialize, Serialize};

use crate::benign::{ORDER_BYTES_MAX, RECORDED_VALUES_MAX, resolve_uid_and_entry_options};

/// Request: `hub`.
/// Response: `hubs`: for each the `object` of its declaration (21), its `status`, the sites that are `guarded` and
/// `not_guarded`, the number of `invalid` ones, and this hub's `refusals`.
const LIST: Operation<SitesQuery, SitesResponse> = Operation::get("/v1/sites");

/// Request: `{"order": "declare", "sites": ["..."], "reason": "..."}`, or `retract`; `refuse` and `accept` also take
/// `hub`.
/// Response: as `GET /v1/sites` for the hub concerned, and the number of `recipients` of a declaration.
const CHANGE: Operation<SitesRequest, SitesResponse> = Operation::post("/v1/sites").up_to(ORDER_BYTES_MAX);

/// Manages the sites that hubs declare as benign.
#[derive(Clone)]
pub struct DeclaredSites {
    pub(super) log: Arc<LocalLog>,
    pub(super) sites: Arc<SiteDeclarationService>,
    pub(super) benign: Arc<BenignValueService>,
    pub(super) action_log: OperatorActionLog,
}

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

pub(crate) const EXAMPLES: &[&str] = &[
    "cresset blocklist sites add bank.example eid.example --reason \"national logins\"",
    "cresset blocklist sites remove bank.example --reason \"closed\"",
    "cresset blocklist sites reject EE shop.example --reason \"serves malware\"",
    "cresset blocklist sites approve EE shop.example --reason \"cleaned\"",
    "cresset blocklist sites list EE",
];

#[derive(Debug, Subcommand)]
pub enum SitesCommand {
    /// Ask all hubs to keep sites of your country out of their block lists. The sites are sent as TLP:CLEAR.
    Add(OwnSitesArguments),
    /// Remove sites from this hub's declaration.
    Remove(OwnSitesArguments),
    /// Ignore sites that another hub declares, now and later.
    Reject(PeerSitesArguments),
    /// Undo `cresset blocklist sites reject`.
    Approve(PeerSitesArguments),
    /// Show who has declared which sites, and what is refused here.
    List {
        /// Only this hub, by country or domain.
        hub: Option<String>,
    },
}

#[derive(Debug, Args)]
pub struct OwnSitesArguments {
    /// Domains, addresses, or networks up to /24 (IPv6: /48). A domain covers its subdomains.
    #[arg(value_name = "SITE", required = true)]
    sites: Vec<String>,
    /// Reason; recorded at this hub with your user id.
    #[arg(long, value_name = "TEXT")]
    reason: String,
}

#[derive(Debug, Args)]
pub struct PeerSitesArguments {
    /// The other hub, by country or domain.
    hub: String,
    /// Domains, addresses or networks [default: the whole hub].
    #[arg(value_name = "SITE")]
    sites: Vec<String>,
    /// Reason; recorded at this hub with your user id.
    #[arg(long, value_name = "TEXT")]
    reason: String,
}

pub fn run_sites_command(client: &ControlClient, command: &SitesCommand, output: Output) -> CommandResult {
    let (action, hub, sites, reason) = match command {
        SitesCommand::Add(own) => (SitesAction::Declare, None, &own.sites, &own.reason),
        SitesCommand::Remove(own) => (SitesAction::Retract, None, &own.sites, &own.reason),
        SitesCommand::Reject(peer) => (SitesAction::Refuse, Some(&peer.hub), &peer.sites, &peer.reason),
        SitesCommand::Approve(peer) => (SitesAction::Accept, Some(&peer.hub), &peer.sites, &peer.reason),
        SitesCommand::List { hub } => {
            return output.print_success(&client.call(LIST, &SitesQuery { hub: hub.clone() })?, render_declared_sites);
        }
    };
    let request = SitesRequest { order: action, hub: hub.cloned(), sites: sites.clone(), reason: reason.clone() };
    output.print_success(&client.call(CHANGE, &request)?, render_declared_sites)
}

fn render_declared_sites(response: &SitesResponse) -> String {
    if response.hubs.is_empty() {
        return "No sites are declared or refused. The built-in sites of the member states are kept out of block lists.\n".to_owned();
    }
    let hubs = Vec::from_iter(response.hubs.iter().map(render_hub_sites)).join("\n");
    match response.recipients {
        None => hubs,
        Some(0) => format!("{hubs}No other hub gets the declaration: none is active, or policy withholds it.\n"),
        Some(1) => format!("{hubs}Released to 1 other hub.\n"),
        Some(count) => format!("{hubs}Released to {count} other hubs.\n"),
    }
}

fn render_hub_sites(hub: &HubSites) -> String {
    let mut text = format!("{} {}: {}\n", hub.country, hub.hub, hub.status.label());
    if let Some((object, stored)) = hub.object.as_ref().zip(hub.stored) {
        text.push_str(&format!("  Declaration {object}, stored {}\n", format_utc_time(stored)));
    }
    let mut table = Table::new(4);
    hub.guarded.iter().for_each(|site| table.add_row([site, "guarded"]));
    hub.not_guarded.iter().for_each(|site| table.add_row([site, "ignored"]));
    text.push_str(&table.render());
    if hub.invalid > 0 {
        text.push_str(&format!("  Values that are ignored because they break a rule or limit: {}\n", hub.invalid));
    }
    for refusal in &hub.refusals {
        let site = refusal.site.as_deref().unwrap_or("all sites");
        text += &format!(
            "  Refused {site} ({}, {}): {}\n",
            refusal.by,
            format_utc_time(refusal.at),
            escape_untrusted(&refusal.reason)
        );
    }
    text
}
