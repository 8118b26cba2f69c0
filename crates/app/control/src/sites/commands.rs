//! `cresset blocklist sites`: national domains and networks that a hub asks all hubs never to block.

use clap::{Args, Subcommand};
use cresset_api::client::ControlClient;
use cresset_api::{CommandResult, Output, Table};
use cresset_hub::benign::HubSites;
use cresset_hub::text::{escape_untrusted, format_utc_time};

use super::{SitesAction, SitesQuery, SitesRequest, SitesResponse};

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
            return output
                .print_success(&client.call(super::LIST, &SitesQuery { hub: hub.clone() })?, render_declared_sites);
        }
    };
    let request = SitesRequest { order: action, hub: hub.cloned(), sites: sites.clone(), reason: reason.clone() };
    output.print_success(&client.call(super::CHANGE, &request)?, render_declared_sites)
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
