//! `cresset hub leave`.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use cresset_api::client::{ClientError, ControlClient};
use cresset_api::{CommandResult, Output, Table, files};
use cresset_hub::text::escape_untrusted;

use super::{LeavingRequest, LeavingResponse, RetainedObject};

pub(crate) const EXAMPLES: &[&str] = &["cresset hub leave --dry-run"];

/// Interval at which the hub is polled for progress.
const LOOK_PERIOD: Duration = Duration::from_secs(1);

#[derive(Debug, Args)]
pub struct LeaveArguments {
    /// Show what would happen, and change nothing.
    #[arg(long, required_unless_present = "confirm", conflicts_with = "confirm")]
    dry_run: bool,
    /// Leave now. Give this hub's domain to confirm; this cannot be undone.
    #[arg(long, value_name = "DOMAIN", requires = "reason")]
    confirm: Option<String>,
    /// Reason; recorded with your user id.
    #[arg(long, value_name = "TEXT")]
    reason: Option<String>,
    /// Keep another hub's object on a legal ground, which is recorded in the log; repeatable.
    #[arg(long, value_name = "UUID=GROUND", value_parser = parse_hold)]
    hold: Vec<RetainedObject>,
    /// Where to write the proof for the officers.
    #[arg(long, short, value_name = "FILE")]
    out: Option<PathBuf>,
}

fn parse_hold(text: &str) -> Result<RetainedObject, &'static str> {
    let (object, ground) = text.split_once('=').ok_or("expected UUID=GROUND")?;
    Ok(RetainedObject { object: object.to_owned(), ground: ground.to_owned() })
}

pub fn run_leave_command(client: &ControlClient, arguments: &LeaveArguments, output: Output) -> CommandResult {
    let confirm = match &arguments.confirm {
        Some(domain) if !arguments.dry_run => domain,
        _ => {
            let answer = client.call(super::PROGRESS, &())?;
            return output.print_success(&answer, |answer| render_dry_run(answer, &arguments.hold));
        }
    };

    let request = LeavingRequest {
        confirm: confirm.clone(),
        reason: arguments.reason.clone().unwrap_or_default(),
        holds: arguments.hold.clone(),
    };
    let answer = leave_and_wait(client, &request)?;
    if let (Some(closed), Some(out)) = (&answer.closed, &arguments.out) {
        files::write_decoded_hex(out, &closed.departure)?;
    }
    output.print_success(&answer, |answer| render_departure(answer, arguments))
}

/// Sends the request and waits for completion. If interrupted, the hub carries on, and the same command resumes waiting.
fn leave_and_wait(client: &ControlClient, request: &LeavingRequest) -> Result<LeavingResponse, ClientError> {
    let mut answer = client.call(super::LEAVE, request)?;
    let mut last_progress = String::new();
    while answer.closed.is_none() {
        let left: u64 = answer.objects.iter().map(|held| held.objects).sum();
        let progress = match &answer.trouble {
            Some(trouble) => format!("waiting: {}", escape_untrusted(trouble)),
            None => format!("destroying other hubs' data: {left} objects, {} envelopes", answer.envelopes),
        };
        if progress != last_progress {
            eprintln!("{progress}");
            last_progress = progress;
        }
        std::thread::sleep(LOOK_PERIOD);
        answer = client.call(super::PROGRESS, &())?;
    }
    Ok(answer)
}

/// Renders what leaving the consortium would destroy and keep or, if it has begun, who requested it.
fn render_dry_run(answer: &LeavingResponse, holds: &[RetainedObject]) -> String {
    if let Some(decision) = &answer.ordered {
        let state = if answer.closed.is_some() { "has left" } else { "is leaving" };
        return format!(
            "{} {state}, as requested by user {}: {}\n",
            answer.domain,
            decision.uid,
            escape_untrusted(&decision.reason)
        );
    }

    let mut table = Table::new(2);
    for held in &answer.objects {
        table.add_row([&held.objects.to_string(), &format!("objects of {}", held.hub)]);
    }
    table.add_row([&answer.envelopes.to_string(), "encrypted envelopes that it keeps for others to fetch"]);
    table.add_row([&answer.backups.to_string(), "encrypted backups that it keeps for other hubs"]);
    table.add_row([&answer.contacts.to_string(), "contact lists of other hubs"]);
    table.add_row([&answer.audience_keys.to_string(), "group decryption keys received from other hubs"]);
    table.add_row([&answer.encryption_keys.to_string(), "of its own keys for decrypting what other hubs send"]);

    let retained = if holds.is_empty() {
        "  nothing: use --hold for objects that you are legally required to keep\n".to_owned()
    } else {
        holds.iter().map(|hold| format!("  {} stays: {}\n", hold.object, escape_untrusted(&hold.ground))).collect()
    };
    let waiting = match answer.deliveries {
        0 => String::new(),
        count => {
            format!(
                "{count} deliveries of this hub are pending; they are retried until the officers record that it has left.\n"
            )
        }
    };

    format!(
        "{domain} would leave the consortium for good. Nothing has changed yet.\n\nDestroyed, and stated in its log object by object:\n{}\nKept on \
         legal grounds, and stated:\n{retained}\nThen its log ends with CLOSE: it publishes and receives nothing more. Its own objects and its log stay here, \
         and its log at every other hub.\n{waiting}\nTo leave: cresset hub leave --confirm {domain} --reason TEXT --out FILE\n",
        table.render(),
        domain = answer.domain,
    )
}

fn render_departure(answer: &LeavingResponse, arguments: &LeaveArguments) -> String {
    let file = arguments.out.as_ref().map_or("the file that --out writes".to_owned(), |out| out.display().to_string());
    let last = answer.closed.as_ref().map_or(0, |closed| closed.index);
    let kept = match answer.holds.len() {
        0 => "No data of other hubs is left here.".to_owned(),
        some => format!("Only {some} objects of other hubs remain here, on the legal grounds recorded in the log."),
    };
    format!(
        "{} has left; leaf {last} ends its log. {kept}\n\nNext:\n  1. Send {file} to the officers: `cresset-pki roster next --left FILE`.\n  2. Let this \
         node run until they have listed the hub as gone: others may still lack the end of its log.\n  3. Destroy its backups, the recovery file and \
         every supplement to it: they hold keys that this node has destroyed.\n",
        answer.domain
    )
}
