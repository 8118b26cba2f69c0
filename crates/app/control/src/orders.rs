//! `cresset peer`, `cresset sharing` and `cresset audit orders`: blocks, the emergency stop, and the record of operator actions.

use axum::Router;
use clap::{Args, Subcommand};
use cresset_api::client::ControlClient;
use cresset_api::orders::{
    EmergencyStopRequest, EmergencyStopResponse, OperatorActionList, OperatorActionLog, OperatorAttribution,
};
use cresset_api::{CommandResult, Operation, Output, Routes, Table};
use cresset_cli::period;
use cresset_hub::text::{escape_untrusted, format_utc_time};
use cresset_protocol::ids::UnixSeconds;

use crate::activity::types::SinceQuery;
use crate::quarantine::{QuarantineArguments, run_quarantine_command};

/// Request: `{"order": "block", "hub": "EE", "reason": "..."}`; `unblock` likewise, `stop` and `start` with a reason.
/// Response: what is stopped now: blocked hubs, releases, and the domains that are `quarantined`; after `unblock` and
/// `start` also `missed`, as in the status.
const BRAKE: Operation<EmergencyStopRequest, EmergencyStopResponse> = Operation::post("/v1/brake");

/// Request: `since`.
/// Response: the `orders` of 11.5, with Unix user, time and reason: the newest 10,000, or the first since that time;
/// `truncated` if there are more.
const LIST: Operation<SinceQuery, OperatorActionList> = Operation::get("/v1/orders");

pub(crate) fn routes(actions: OperatorActionLog) -> Router {
    Routes::new(actions)
        .blocking(BRAKE, |actions, call, request| actions.apply_emergency_request(call.caller, request))
        .blocking(LIST, |actions, _, query| match query.since {
            Some(since) => actions.list_actions_since(since),
            None => actions.list_actions(),
        })
        .finish()
}

pub(crate) const EXAMPLES: &[&str] = &[
    "cresset sharing stop --reason \"wrong TLP in a feed\"",
    "cresset sharing start --reason \"feed corrected\"",
    "cresset peer block EE --reason \"suspected breach\"",
    "cresset peer unblock EE --reason \"keys replaced\"",
    "cresset peer quarantine EE --since 2026-12-01T08:00Z --reason \"breach confirmed\"",
    "cresset peer quarantine EE --lift --reason \"false objects withdrawn\"",
    "cresset audit orders",
    "cresset audit orders --since 7d",
];

#[derive(Debug, Subcommand)]
pub enum PeerCommand {
    /// Disconnect a hub and send it nothing. Its new objects wait here; its withdrawals still apply.
    Block(PeerBlockArguments),
    /// Unblock a hub, admit its waiting objects and send it the updates that it missed.
    Unblock(PeerBlockArguments),
    /// Set aside all that a hub has sent since a time, in every output and connector. Nothing is destroyed.
    Quarantine(QuarantineArguments),
}

#[derive(Debug, Args)]
pub struct PeerBlockArguments {
    /// Country, domain or hub id.
    hub: String,
    /// Reason; recorded with your user id.
    #[arg(long, value_name = "TEXT")]
    pub(crate) reason: String,
}

#[derive(Debug, Subcommand)]
pub enum ReleaseCommand {
    /// Stop publishing and serving this hub's content. Receiving continues.
    Stop(ReleaseSwitchArguments),
    /// Resume sharing.
    Start(ReleaseSwitchArguments),
}

#[derive(Debug, Args)]
pub struct ReleaseSwitchArguments {
    /// Reason; recorded with your user id.
    #[arg(long, value_name = "TEXT")]
    reason: String,
}

#[derive(Debug, Args)]
pub struct OrdersArguments {
    /// Only actions since then: a duration (24h, 7d), a year, month or day (2026-12-01), or a time, in UTC.
    #[arg(long, value_name = "WHEN", value_parser = period::parse_start)]
    since: Option<UnixSeconds>,
}

pub fn run_peer_command(client: &ControlClient, command: &PeerCommand, output: Output) -> CommandResult {
    let request = match command {
        PeerCommand::Quarantine(arguments) => return run_quarantine_command(client, arguments, output),
        PeerCommand::Block(arguments) => {
            EmergencyStopRequest::Block { hub: arguments.hub.clone(), reason: arguments.reason.clone() }
        }
        PeerCommand::Unblock(arguments) => {
            EmergencyStopRequest::Unblock { hub: arguments.hub.clone(), reason: arguments.reason.clone() }
        }
    };
    output.print_success(&client.call(BRAKE, &request)?, render_emergency_stop)
}

pub fn run_release_command(client: &ControlClient, command: &ReleaseCommand, output: Output) -> CommandResult {
    let request = match command {
        ReleaseCommand::Stop(arguments) => EmergencyStopRequest::Stop { reason: arguments.reason.clone() },
        ReleaseCommand::Start(arguments) => EmergencyStopRequest::Start { reason: arguments.reason.clone() },
    };
    output.print_success(&client.call(BRAKE, &request)?, render_emergency_stop)
}

pub fn list_operator_actions(client: &ControlClient, arguments: &OrdersArguments, output: Output) -> CommandResult {
    let answer = client.call(LIST, &SinceQuery { since: arguments.since.map(|time| time.0) })?;
    output.print_success(&answer, |answer| {
        let mut table = Table::with_heading(0, &["when", "user", "order", "why"]);
        for record in &answer.orders {
            let OperatorAttribution { uid, reason, at } = &record.by;
            table.add_row([&format_utc_time(*at), &uid.to_string(), &record.order, reason]);
        }

        let more = if answer.truncated { "There are more. Choose another start with --since.\n" } else { "" };
        table.render() + more
    })
}

fn render_emergency_stop(answer: &EmergencyStopResponse) -> String {
    let by = |action: &OperatorAttribution| {
        format!("user {} since {}: {}", action.uid, format_utc_time(action.at), escape_untrusted(&action.reason))
    };
    let blocked =
        answer.blocked.iter().map(|hub| format!("{} {} is blocked by {}\n", hub.country, hub.domain, by(&hub.by)));
    let mut text: String = blocked.collect();
    match &answer.stopped {
        Some(action) => text.push_str(&format!("Releases are stopped by {}\n", by(action))),
        None if answer.blocked.is_empty() => {
            text.push_str("Nothing is stopped: releases are enabled, and no hub is blocked.\n")
        }
        None => text.push_str("Releases to the other hubs continue.\n"),
    }
    for domain in &answer.quarantined {
        text.push_str(&format!("{domain} stays in quarantine until `cresset peer quarantine {domain} --lift`.\n"));
    }
    text.extend(answer.missed.iter().map(|missed| format!("{}.\n", escape_untrusted(&missed.to_string()))));
    text
}
