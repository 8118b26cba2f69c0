//! `cresset review contribution`: documents that accounts submit for an operator to publish.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use axum::Router;
use clap::Subcommand;
use cresset_api::caller::Caller;
use cresset_api::client::ControlClient;
use cresset_api::orders::{OperatorActionLog, validate_operator_reason};
use cresset_api::output::publish;
use cresset_api::{CommandResult, ExitCode, Operation, Output, Routes, Table, files};
use cresset_gateway::accounts::Accounts;
use cresset_hub::catalog::ownership::Owner;
use cresset_hub::error::ServiceError;
use cresset_hub::log::LocalLog;
use cresset_hub::publish::request::PublishQuery;
use cresset_hub::publish::response::{PublishResponse, UnitLabel};
use cresset_hub::publish::{Publisher, parse_and_mark_single_object};
use cresset_hub::review::{Contributor, Numbered};
use cresset_hub::text::{escape_untrusted, format_utc_time};
use cresset_interop::misp::MISP_MEDIA_TYPE;
use cresset_misp::contributions::Contributions;
use serde::{Deserialize, Serialize};

use crate::objects::label_unit;
use crate::review::cases::format_unit_value;

/// Response: the contributions that wait for an operator.
const LIST: Operation<(), ContributionList> = Operation::get("/v1/contributions");

/// Response: one contribution with its units, its document, and the stored objects and STIX ids that it `replaces`.
const SHOW: Operation<(), ContributionResponse> = Operation::get("/v1/contributions/{id}");

/// Request: `{"id": 7}`, `group`, `to`, `dry_run`.
/// Response: publishes it, as `POST /v1/publish` does.
const PUBLISH: Operation<PublishContribution, PublishResponse> = Operation::post("/v1/contributions/publish");

/// Request: `{"id": 7, "reason": "..."}`.
/// Response: refuses it; the author of a MISP event reads the reason, and a document of another format (`media_type` in
/// the list) is destroyed.
const REFUSE: Operation<RefuseContribution, ContributionSummary> = Operation::post("/v1/contributions/refuse");

const REPLACED_MAX: usize = 20;

/// Lists, publishes and rejects contributions.
#[derive(Clone)]
pub struct ContributionService {
    pub(super) log: Arc<LocalLog>,
    pub(super) publisher: Arc<Publisher>,
    /// Tells the authors of MISP events what became of them.
    pub(super) contributions: Arc<Contributions>,
    pub(super) action_log: OperatorActionLog,
}

pub(crate) fn routes(submissions: ContributionService, accounts: Arc<Accounts>) -> Router {
    Routes::new((submissions, accounts))
        .blocking(LIST, |(submissions, accounts), _, ()| submissions.list_contributions(accounts))
        .blocking(SHOW, |(submissions, accounts), call, ()| submissions.load_contribution(accounts, call.number()?))
        .awaiting(PUBLISH, async |(submissions, _), call, request| {
            Ok(submissions.publish_contribution(call.caller, request).await?)
        })
        .blocking(REFUSE, |(submissions, accounts), call, request| {
            submissions.refuse_contribution(accounts, call.caller, request)
        })
        .finish()
}

impl ContributionService {
    /// Lists the pending contributions, oldest first.
    pub fn list_contributions(&self, accounts: &Accounts) -> Result<ContributionList, ServiceError> {
        let mut contributions = Vec::new();
        for entry in self.publisher.review().list_contributions()? {
            let Some(contributor) = entry.1.contributor() else { continue };
            contributions.push(self.summarise(accounts, entry, contributor)?);
        }
        contributions.sort_by_key(|one| (one.since, one.id));
        Ok(ContributionList { contributions })
    }

    /// Returns a contribution with its document and units.
    pub fn load_contribution(&self, accounts: &Accounts, id: u64) -> Result<ContributionResponse, ServiceError> {
        let (entry, contributor) = self.publisher.find_contribution(id)?;
        let native = self.publisher.review().load_document(entry.0)?;
        let native = native.ok_or_else(|| ServiceError::not_found("the contribution's document"))?.to_vec();

        let mut summary = self.summarise(accounts, entry, contributor)?;
        let replaces = self.find_objects_replaced_by(accounts, contributor, summary.media_type.as_deref(), &native)?;
        summary.taken |= replaces.iter().any(|replaced| replaced.foreign);

        let format = self.publisher.find_format(summary.media_type.as_deref());
        let object = parse_and_mark_single_object(&self.publisher, format, &native)?;
        let units = object.units.iter().enumerate();
        let units = units.map(|(at, unit)| ContributedUnit {
            unit: label_unit(at, &unit),
            value: format_unit_value(format.schema(), &unit),
        });
        let native = String::from_utf8(native).map_err(ServiceError::integrity_error)?;
        Ok(ContributionResponse { summary, units: units.collect(), native, replaces })
    }

    /// Lists the stored objects that publishing a contribution would overwrite, so that an operator sees this before
    /// approving it. A contribution is a document (`native`) from an account that may not publish directly. Each
    /// result has its owner's name, and is `foreign` if the contributor may not change it.
    fn find_objects_replaced_by(
        &self,
        accounts: &Accounts,
        contributor: Contributor,
        media_type: Option<&str>,
        native: &[u8],
    ) -> Result<Vec<ReplacedObject>, ServiceError> {
        // Owners are stored as ids, so prepare to look up their names.
        let accounts = accounts.snapshot();
        let membership = self.log.membership.snapshot();
        let organisation_names: BTreeMap<_, _> =
            accounts.all().map(|account| (account.organisation.uuid, &account.organisation.name)).collect();

        let mut replaced = Vec::new();
        for content in self.publisher.find_replaced_content(media_type, native)? {
            let owner = match content.owner {
                Owner::Operator => "this hub's operators".to_owned(),
                Owner::Hub(id) => membership.roster.hub(&id).map_or_else(|| id.to_string(), |hub| hub.domain.clone()),
                Owner::Organisation(uuid) => match organisation_names.get(&uuid) {
                    Some(&name) => name.clone(),
                    None => "a polled source or former account".to_owned(),
                },
            };
            let foreign = !Owner::Organisation(contributor.organisation).may_change(content.owner);
            replaced.push(ReplacedObject { id: content.id, object: content.object.hyphenated(), owner, foreign });
        }
        Ok(replaced)
    }

    /// Publishes a contribution like any other document.
    pub async fn publish_contribution(
        &self,
        caller: Caller,
        request: PublishContribution,
    ) -> Result<PublishResponse, ServiceError> {
        let PublishContribution { id, group, to, dry_run } = request;
        let query = PublishQuery { group, to, dry_run, ..PublishQuery::default() };
        let (report, accepted) = self.contributions.publish(caller.uid, id, query).await?;

        if let Some((uid, event)) = caller.uid.zip(accepted) {
            let action = format!("publish contribution {id} ({})", event.hyphenated());
            self.action_log.record_action(uid, action, String::new());
        }
        Ok(report)
    }

    /// Rejects a contribution. The author of a MISP event can read the reason; any other document is destroyed.
    pub fn refuse_contribution(
        &self,
        accounts: &Accounts,
        caller: Caller,
        request: RefuseContribution,
    ) -> Result<ContributionSummary, ServiceError> {
        let uid = caller.require_uid()?;
        let reason = validate_operator_reason(request.reason)?;
        let (entry, contributor) = self.publisher.find_contribution(request.id)?;
        let refused = self.summarise(accounts, entry, contributor)?;
        self.contributions.reject(request.id, reason.clone())?;
        self.action_log.record_action(uid, format!("refuse contribution {} ({})", refused.id, refused.event), reason);
        Ok(refused)
    }

    fn summarise(
        &self,
        accounts: &Accounts,
        entry: Numbered,
        contributor: Contributor,
    ) -> Result<ContributionSummary, ServiceError> {
        let taken = self.publisher.is_contribution_taken(&entry)?;
        let (account, organisation) = name_contributor(accounts, contributor);
        let (number, waiting) = entry;
        Ok(ContributionSummary {
            id: waiting.publish_id(number),
            event: waiting.uuid.hyphenated(),
            version: waiting.version.0,
            title: waiting.title,
            account,
            organisation,
            since: waiting.since.0,
            taken,
            media_type: waiting.order.media_type.filter(|media_type| media_type != MISP_MEDIA_TYPE),
        })
    }
}

/// The names of its account and organisation. A removed account has only its pseudonym.
pub(crate) fn name_contributor(accounts: &Accounts, contributor: Contributor) -> (String, String) {
    match accounts.snapshot().get(&contributor.account) {
        Some(account) => (account.name.clone(), account.organisation.name.clone()),
        None => (contributor.account.to_string(), String::new()),
    }
}

/// The contributions that await an operator.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ContributionList {
    /// Oldest first.
    pub contributions: Vec<ContributionSummary>,
}

/// A submitted document.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ContributionSummary {
    /// The contribution's id in commands. It changes whenever the author edits the event.
    pub id: u64,
    /// Hyphenated UUID of the event.
    pub event: String,
    pub version: u64,
    pub title: String,
    /// Name of the account that submitted it; its pseudonym if the account is removed.
    pub account: String,
    /// Name of its organisation.
    pub organisation: String,
    /// When it was submitted, in POSIX seconds.
    pub since: u64,
    /// Whether somebody else has published an event with this UUID. That event may be hidden from the author.
    #[serde(default)]
    pub taken: bool,
    /// Its format, unless it is a MISP event.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub media_type: Option<String>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PublishContribution {
    pub id: u64,
    /// Sharing groups by name or hexadecimal id, comma-separated.
    pub group: Option<String>,
    /// Hubs by country, domain or hexadecimal id, comma-separated.
    pub to: Option<String>,
    /// Only show the plan, without releasing anything.
    #[serde(default)]
    pub dry_run: bool,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RefuseContribution {
    pub id: u64,
    /// The reason, which is shown to the author.
    pub reason: String,
}

/// A submitted document that awaits an operator's decision (`GET /v1/contributions/{id}`).
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ContributionResponse {
    /// The contribution's metadata.
    pub summary: ContributionSummary,
    /// The document's units (its separately labelled parts), with the markings that a release would use.
    pub units: Vec<ContributedUnit>,
    /// The document.
    pub native: String,
    /// The stored objects and STIX objects that it would replace.
    #[serde(default)]
    pub replaces: Vec<ReplacedObject>,
}

/// A stored object that a contribution would replace with a new version.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ReplacedObject {
    /// Its STIX id, or the UUID of a whole object.
    pub id: String,
    /// UUID of the stored object that contains it.
    pub object: String,
    /// Display name of its owner.
    pub owner: String,
    /// Whether the owner is not the contributor, in which case the contribution cannot be published.
    pub foreign: bool,
}

/// A unit of a contribution, with its value.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ContributedUnit {
    /// Position, TLP label and type of the unit.
    pub unit: UnitLabel,
    pub value: String,
}

pub(crate) const EXAMPLES: &[&str] = &[
    "cresset review contribution list",
    "cresset review contribution show 3",
    "cresset review contribution approve 3 --group energy",
    "cresset review contribution reject 3 --reason \"duplicate\"",
];

#[derive(Debug, Subcommand)]
pub enum ContributionCommand {
    /// List the pending contributions, oldest first.
    List,
    /// Show a contribution.
    Show {
        /// Its number in `cresset review contribution list`.
        id: u64,
        /// Also save the document to a file, for example to make a plan for approval.
        #[arg(long, short, value_name = "FILE")]
        out: Option<PathBuf>,
    },
    /// Approve a contribution and publish it, under the same rules as `cresset publish`.
    Approve {
        /// Its number in `cresset review contribution list`.
        id: u64,
        /// Sharing groups by name or id, comma-separated.
        #[arg(long, value_name = "GROUP,..")]
        group: Option<String>,
        /// Hubs by country, domain or id, comma-separated.
        #[arg(long, value_name = "HUB,..")]
        to: Option<String>,
        /// Show who would receive what, and send nothing.
        #[arg(long)]
        dry_run: bool,
    },
    /// Reject a contribution. The author of a MISP event sees the reason; any other document is deleted.
    Reject {
        /// Its number in `cresset review contribution list`.
        id: u64,
        /// Reason; shown to the author.
        #[arg(long, value_name = "TEXT")]
        reason: String,
    },
}

/// Runs a `cresset review contribution` subcommand and prints its result.
pub fn run_contribution_command(
    client: &ControlClient,
    command: &ContributionCommand,
    output: Output,
) -> CommandResult {
    match command {
        ContributionCommand::List => output.print_success(&client.call(LIST, &())?, render_list),
        ContributionCommand::Show { id, out } => {
            let answer = client.call(SHOW.at(id), &())?;
            if let Some(path) = out {
                files::write_private(path, answer.native.as_bytes())?;
            }
            output.print_success(&answer, render_contribution)
        }
        ContributionCommand::Approve { id, group, to, dry_run } => {
            let request = PublishContribution { id: *id, group: group.clone(), to: to.clone(), dry_run: *dry_run };
            let answer = client.call(PUBLISH, &request)?;
            output.print(&answer, |answer| publish::PublishText::new(output).format_response(answer));
            Ok(if *dry_run { ExitCode::Ok } else { publish::exit_code(&answer) })
        }
        ContributionCommand::Reject { id, reason } => {
            let request = RefuseContribution { id: *id, reason: reason.clone() };
            output.print_success(&client.call(REFUSE, &request)?, render_refusal)
        }
    }
}

/// Renders the pending contributions.
pub fn render_list(answer: &ContributionList) -> String {
    if answer.contributions.is_empty() {
        return "No contributions are pending.\n".to_owned();
    }
    let mut table = Table::with_heading(0, &["id", "since", "organisation", "account", "event"]);
    for line in &answer.contributions {
        let title = if line.taken { format!("{} (UUID taken)", line.title) } else { line.title.clone() };
        table.add_row([&line.id.to_string(), &format_utc_time(line.since), &line.organisation, &line.account, &title]);
    }
    format!("{}\n`cresset review contribution show ID` shows the details.\n", table.render())
}

/// Renders a contribution's content and the possible next steps.
pub fn render_contribution(answer: &ContributionResponse) -> String {
    let ContributionSummary { id, media_type, .. } = &answer.summary;

    // Only MISP events have no media type, and only their authors can read why they were refused.
    let refusal = if media_type.is_some() { "deletes it" } else { "rejects it and tells its author why" };

    let mut units = Table::with_heading(0, &["unit", "tlp", "what", "value"]);
    for contributed in &answer.units {
        units.add_row([
            &format!("#{}", contributed.unit.position),
            &contributed.unit.tlp,
            &contributed.unit.label,
            &contributed.value,
        ]);
    }

    format!(
        "{}\n{}\nWhat you can do\n\
             * `cresset review contribution approve {id} --dry-run` says who would get what\n\
             * `cresset review contribution approve {id}` publishes it\n\
             * `cresset review contribution reject {id} --reason ...` {refusal}\n",
        render_metadata_table(answer),
        units.render()
    )
}

/// Renders who contributed what, and which stored objects it would replace.
fn render_metadata_table(answer: &ContributionResponse) -> String {
    let ContributionSummary { event, version, title, account, organisation, since, taken, .. } = &answer.summary;

    let mut facts = Table::new(0);
    facts.add_row(["event", &format!("{event} version {version}")]);
    facts.add_row(["title", title]);
    facts.add_row(["from", &format!("{account}, {organisation}")]);
    facts.add_row(["since", &format_utc_time(*since)]);

    for replaced in answer.replaces.iter().take(REPLACED_MAX) {
        facts.add_row(["replaces", &format!("{} of {}", replaced.id, replaced.owner)]);
    }
    if answer.replaces.len() > REPLACED_MAX {
        facts.add_row(["", &format!("and {} more; --json lists all", answer.replaces.len() - REPLACED_MAX)]);
    }
    if *taken {
        facts.add_row(["UUID", "already used by another owner's object: reject this contribution. Do not mention that object to the author, who may not be allowed to see it"]);
    }
    facts.render()
}

fn render_refusal(line: &ContributionSummary) -> String {
    let event = escape_untrusted(&line.event);
    let account = escape_untrusted(&line.account);
    match line.media_type {
        None => format!("{event}: refused. {account} can read the reason.\n"),
        Some(_) => {
            format!("{event}: refused and deleted. Tell {account} why: only MISP clients can read the reason.\n")
        }
    }
}
