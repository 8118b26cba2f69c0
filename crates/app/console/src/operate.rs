//! The pages about the hub itself: consortium, health, connections, declared sites, policy and logs. They show no content.

use askama::Template;
use axum::Router;
use axum::extract::State;
use axum::routing::get;
use cresset_control::contacts::ContactEntry;
use cresset_control::log::LogEntriesResponse;
use cresset_gateway::{ConnectorDirection, TargetStatus};
use cresset_hub::benign::{DeclarationStatus, HubSites};
use cresset_hub::history::{HistoryProgress, OutgoingHistory};
use cresset_hub::log::anchoring::AnchoringLevel;
use cresset_protocol::membership::roster::HubEntry;
use cresset_tasks::block_in_place;
use cresset_ui::text::{capitalise_first_letter, format_count_with_noun, humanise_identifier, look_up_country_name};
use cresset_ui::{
    CountryShade, EuropeMap, FormFields, Page, PageError, PageResult, Role, StatusTone, Viewer,
    build_download_response, render, render_with_status,
};

use crate::alerts::forms::list_recipient_options;
use crate::navigation;
use crate::operations::{
    AccessEntry, HealthCheck, HealthLevel, Leaf, MemberHubRow, Operations, OperatorServices, PolicyInForce,
    TlpReleasePreview, suggest_connection_remedy,
};

pub(crate) fn routes(operations: &OperatorServices) -> Router {
    Router::new()
        .route("/consortium", get(show_consortium))
        .route("/health", get(show_health))
        .route("/connections", get(show_connections))
        .route("/sites", get(show_sites))
        .route("/policy", get(show_policy))
        .route("/log", get(show_log))
        .route("/log/proof", get(download_proof))
        .route("/log/access", get(show_access_log))
        .with_state(operations.clone())
}

impl HealthLevel {
    fn tone(self) -> StatusTone {
        match self {
            Self::Ok => StatusTone::Ok,
            Self::Warning => StatusTone::Warn,
            Self::Fault => StatusTone::Bad,
        }
    }
}

#[derive(Template)]
#[template(path = "operate/consortium.html")]
struct ConsortiumPage {
    page: Page,
    lead: String,
    map: EuropeMap,
    members: Vec<MemberHubRow>,
    history: HistoryProgress,
}

/// Shows every hub of the roster with its status, on a map and in a table.
async fn show_consortium(State(operations): Operations, viewer: Viewer) -> PageResult {
    // Only operators see the progress of history transfers, whose counts include objects that a viewer may not read.
    let history = if viewer.may_make_changes() {
        block_in_place(|| operations.history.progress())?
    } else {
        HistoryProgress::default()
    };

    let mut members = block_in_place(|| operations.monitor.list_members())?;
    // The worst status is drawn last, so it colours a country that has several hubs. The table lists it first.
    members.sort_by_key(|member| member.verdict);
    let map = draw_status_map(&members);
    members.sort_by_cached_key(|member| (std::cmp::Reverse(member.verdict), look_up_country_name(&member.country)));

    let roster = viewer.context().hub.membership().roster.clone();
    let connected = members.iter().filter(|member| !member.is_local && member.verdict == HealthLevel::Ok).count();
    let others = format_count_with_noun(members.len().saturating_sub(1), "other hub");
    let lead =
        format!("{}, roster version {}. {connected} of {others} connected.", roster.body().name, roster.version());

    render(&ConsortiumPage { page: viewer.new_page(navigation::CONSORTIUM, "Consortium"), lead, map, members, history })
}

fn draw_status_map(members: &[MemberHubRow]) -> EuropeMap {
    let mut map = EuropeMap::new("The hubs by status. The table has the same facts.");
    for member in members {
        map.shade_country(
            &member.country,
            CountryShade::Tone(member.tone()),
            format!("{}: {}", member.domain, member.status),
        );
    }

    let legend = [
        (StatusTone::Info, "This hub"),
        (StatusTone::Ok, "Connected"),
        (StatusTone::Warn, "Away"),
        (StatusTone::Bad, "Excluded"),
    ];
    for (tone, meaning) in legend {
        map.add_legend_entry(CountryShade::Tone(tone), meaning);
    }
    map
}

impl MemberHubRow {
    fn tone(&self) -> StatusTone {
        if self.is_local { StatusTone::Info } else { self.verdict.tone() }
    }
}

impl ConsortiumPage {
    fn format_history_state(&self, history: &OutgoingHistory) -> String {
        humanise_identifier(history.state.name())
    }

    fn format_addresses(&self, contact: &ContactEntry) -> String {
        [contact.phones.as_slice(), &contact.emails].concat().join(" · ")
    }
}

#[derive(Template)]
#[template(path = "operate/health.html")]
struct HealthPage {
    page: Page,
    verdict: HealthLevel,
    headline: String,
    checks: Vec<HealthCheck>,
}

async fn show_health(State(operations): Operations, viewer: Viewer) -> PageResult {
    let mut checks = block_in_place(|| operations.monitor.run_health_checks())?;
    checks.sort_by_key(|check| std::cmp::Reverse(check.verdict));
    let verdict = checks.first().map_or(HealthLevel::Ok, |check| check.verdict);
    let count = checks.iter().filter(|check| check.verdict == verdict).count();
    let headline = match verdict {
        HealthLevel::Ok => "This hub is healthy".to_owned(),
        HealthLevel::Warning => format!("This hub works, with {}", format_count_with_noun(count, "warning")),
        HealthLevel::Fault => format!("This hub has {}", format_count_with_noun(count, "fault")),
    };
    render(&HealthPage { page: viewer.new_page(navigation::HEALTH, "Health"), verdict, headline, checks })
}

impl HealthCheck {
    fn verdict_label(&self) -> &'static str {
        match self.verdict {
            HealthLevel::Ok => "OK",
            HealthLevel::Warning => "Warning",
            HealthLevel::Fault => "Fault",
        }
    }
}

#[derive(Template)]
#[template(path = "operate/connections.html")]
struct ConnectionsPage {
    page: Page,
    connections: Vec<TargetStatus>,
    /// Whether to show backlog sizes. Needs TLP:RED clearance, because they also count objects hidden from the viewer.
    shows_backlog: bool,
}

async fn show_connections(State(operations): Operations, viewer: Viewer) -> PageResult {
    let mut connections = block_in_place(|| operations.monitor.list_connections());
    connections.sort_by_key(|connection| connection.error.is_none());
    let page = viewer.new_page(navigation::CONNECTIONS, "Connections");
    render(&ConnectionsPage { page, connections, shows_backlog: viewer.account.cleared })
}

impl ConnectionsPage {
    /// The type of system and the direction, such as `MISP, pull`.
    fn format_kind_and_direction(&self, target: &TargetStatus) -> String {
        let direction = match target.direction {
            ConnectorDirection::Push => "push",
            ConnectorDirection::Pull => "pull",
            ConnectorDirection::Both => "pull and push",
            ConnectorDirection::Off => "off",
        };

        let kind = match target.kind.as_str() {
            "misp" => "MISP",
            "feed" => "MISP feed",
            "taxii" => "TAXII",
            "csaf" => "CSAF",
            "list" => "List of indicators",
            "exploited" => "Exploited vulnerabilities",
            "reference" => "Reference data",
            "matching" => "Private matching",
            "notify" => "Notifications",
            "lake" => "Data lake",
            "transfer_in" | "transfer_out" => "Transfer",
            "siem" => "SIEM",
            "audit_export" => "Audit export",
            "timestamps" => "Time stamps",
            other => other,
        };

        format!("{kind}, {direction}")
    }
}

#[derive(Template)]
#[template(path = "operate/sites.html")]
struct SitesPage {
    page: Page,
    hubs: Vec<HubSites>,
}

/// Shows the sites that hubs ask others never to block. These declarations are TLP:CLEAR, so every viewer may see them.
async fn show_sites(State(operations): Operations, viewer: Viewer) -> PageResult {
    let hubs = block_in_place(|| operations.sites.list(None));
    render(&SitesPage { page: viewer.new_page(navigation::SITES, "Declared sites"), hubs })
}

impl SitesPage {
    fn declaration_status_tone(&self, hub: &HubSites) -> StatusTone {
        if hub.status == DeclarationStatus::Accepted { StatusTone::Ok } else { StatusTone::Warn }
    }
}

#[derive(Template)]
#[template(path = "operate/policy.html")]
struct PolicyPage {
    page: Page,
    form: FormFields,
    hubs: Vec<(String, String)>,
    previews: Vec<TlpReleasePreview>,
    policy: PolicyInForce,
}

/// Shows the hub's sharing rules, and previews what they would release to the hub named in the form's `recipient`.
/// This lets an operator check the effect of the rules without publishing anything.
async fn show_policy(State(operations): Operations, viewer: Viewer, mut form: FormFields) -> PageResult {
    let hub = &viewer.context().hub;
    let page = viewer.new_page(navigation::POLICY, "Policy");

    // The first hub is previewed until the viewer chooses one.
    let hubs = list_recipient_options(hub, hub.membership().roster.hubs().iter());
    let recipient = form.optional_text("recipient").or_else(|| hubs.first().map(|(domain, _)| domain.clone()));

    let mut policy = block_in_place(|| operations.policies.load_active_policy())?;

    // National rules come first, because this hub's staff wrote them.
    policy.rules.sort_by_cached_key(|rule| (std::cmp::Reverse(rule.layer), rule.clause.is_none(), rule.clause.clone()));

    // The rules are shown even if the preview fails.
    let previews =
        recipient.map_or(Ok(Vec::new()), |domain| block_in_place(|| operations.policies.preview_releases(&domain)));
    let previews = match previews {
        Ok(previews) => previews,
        // The page already shows the policy error that caused this failure.
        Err(_) if policy.fault.is_some() => Vec::new(),
        Err(error) => {
            // Report any other failure at the field in which the hub was chosen.
            form.add_service_error("recipient", error)?;
            Vec::new()
        }
    };
    render_with_status(form.status(), &PolicyPage { page, form, hubs, previews, policy })
}

const LEAVES: u64 = 25;
const ACCESSES: u64 = 100;

#[derive(Template)]
#[template(path = "operate/log.html")]
struct LogPage {
    page: Page,
    form: FormFields,
    logs: Vec<(String, String)>,
    consortium: String,
    log: LogEntriesResponse,
    leaves: Vec<Leaf>,
    /// Sentences that explain the confirmation threshold, the log's progress towards it, and what to do.
    confirmation: Vec<String>,
    found: Option<Leaf>,
    /// The `before` parameter of the link to older leaves.
    older: Option<u64>,
}

#[derive(Template)]
#[template(path = "operate/access.html")]
struct AccessPage {
    page: Page,
    entries: Vec<AccessEntry>,
    older: Option<u64>,
}

/// Shows one page of a hub's append-only log, newest leaf (entry) first. In the form, `origin` selects the log,
/// `before` the page, and `leaf` an entry to look up.
async fn show_log(State(operations): Operations, viewer: Viewer, mut form: FormFields) -> PageResult {
    let origin = form.optional_text("origin");
    let origin = origin.as_deref();
    let before = form.text("before").parse().ok();

    let confirmation = block_in_place(|| operations.logs.load_confirmation_status(origin))?.explain_status();
    let (log, leaves) = block_in_place(|| operations.logs.list_leaves(origin, before, LEAVES))?;

    // A failed search becomes a field error, so that the log is still shown.
    let mut found = None;
    match form.optional_text("leaf").map(|sought| block_in_place(|| operations.logs.find_leaf(origin, &sought))) {
        Some(Ok(None)) => form.add_error("leaf", "This log has no such leaf."),
        Some(Ok(leaf)) => found = leaf,
        Some(Err(error)) => form.add_service_error("leaf", error)?,
        None => {}
    }

    // Offer the logs of all hubs, with the current one selected.
    let roster = viewer.context().hub.membership().roster.clone();
    let logs = list_log_options(roster.hubs());
    let form = form.with_value("origin", &log.origin);

    // Link to the next page, unless this one reaches the start of the log.
    let older = leaves.last().map(|leaf| leaf.entry.index).filter(|index| *index > 0);

    let page = viewer.new_page(navigation::LOG, "Log");
    let consortium = roster.consortium().to_string();
    render_with_status(
        form.status(),
        &LogPage { page, form, logs, consortium, log, leaves, confirmation, found, older },
    )
}

/// Lists the logs of all hubs as `(origin, label)`, sorted by label.
fn list_log_options(hubs: &[HubEntry]) -> Vec<(String, String)> {
    let mut options = Vec::new();
    for hub in hubs {
        for log in &hub.logs {
            options.push((log.origin.to_string(), format!("{} ({})", look_up_country_name(hub.country), log.origin)));
        }
    }
    options.sort_by(|a, b| a.1.cmp(&b.1));
    options
}

async fn download_proof(State(operations): Operations, _: Viewer, query: FormFields) -> PageResult {
    let index: u64 = query.text("leaf").parse().map_err(|_| PageError::bad_request("Invalid leaf index."))?;
    let proof = block_in_place(|| operations.logs.prove_inclusion(query.optional_text("origin").as_deref(), index))?;
    Ok(build_download_response(&format!("leaf-{index}.tlog-proof"), "text/plain; charset=utf-8", proof))
}

async fn show_access_log(State(operations): Operations, viewer: Viewer, query: FormFields) -> PageResult {
    // The access log reveals reads of objects that other roles may not see.
    if viewer.role != Role::Auditor {
        return Err(PageError::forbidden("The access log is for auditors."));
    }
    let before = query.text("before").parse().ok();
    let (entries, older) = block_in_place(|| operations.logs.list_accesses(before, ACCESSES))?;
    render(&AccessPage { page: viewer.new_page(navigation::LOG, "Access log"), entries, older })
}

impl Leaf {
    /// Whether some Member States have confirmed the leaf, but fewer than an audit requires.
    fn is_partly_confirmed(&self) -> bool {
        self.level == AnchoringLevel::Confirmed && self.confirmed_by.len() < self.needed
    }

    fn format_confirmation_status(&self) -> String {
        if self.is_partly_confirmed() {
            format!("{} of {} confirmations", self.confirmed_by.len(), self.needed)
        } else {
            capitalise_first_letter(self.level)
        }
    }

    fn tone(&self) -> StatusTone {
        match self.level {
            AnchoringLevel::Confirmed if self.is_partly_confirmed() => StatusTone::Info,
            AnchoringLevel::Confirmed => StatusTone::Ok,
            AnchoringLevel::Signed => StatusTone::Info,
            AnchoringLevel::Pending => StatusTone::Idle,
            AnchoringLevel::Held => StatusTone::Bad,
        }
    }

    fn has_proof(&self) -> bool {
        self.level != AnchoringLevel::Pending
    }

    fn short_hash(&self) -> &str {
        self.entry.leaf_hash.get(..16).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use cresset_control::log::LeafResponse;

    use super::*;

    #[test]
    fn a_leaf_reads_as_confirmed_only_when_an_audit_would_agree() {
        let state = |states: &[&str]| {
            let kind = "PUBLISH".to_owned();
            let leaf_hash = String::new();
            let entry = LeafResponse { index: 0, kind, time: 0, urgent: false, leaf_hash, summary: None };
            let confirmed_by = states.iter().map(|state| (*state).to_owned()).collect();
            Leaf { entry, level: AnchoringLevel::Confirmed, confirmed_by, needed: 2 }.format_confirmation_status()
        };
        assert_eq!([state(&["EE"]), state(&["EE", "LU"])], ["1 of 2 confirmations", "Confirmed"]);
    }
}
