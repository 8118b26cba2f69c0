//! `cresset hub gate open` and `cresset hub next-generation`.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use cresset_api::client::ControlClient;
use cresset_api::orders::GateResponse;
use cresset_api::{CommandResult, ExitCode, Output, Table, files};
use cresset_hub::text::{escape_untrusted, format_utc_time};

use super::{GateRequest, GenerationReason, GenerationRequest, GenerationResponse};

pub(crate) const EXAMPLES: &[&str] = &[
    "cresset hub gate open --reason \"clean shutdown, fence disk replaced\"",
    "cresset hub next-generation --reason forked -o next.request",
];

#[derive(Debug, Subcommand)]
pub enum GateCommand {
    /// Allow signing although too few hubs confirmed the log. Two Unix users must run this within ten minutes.
    Open(GateRequest),
}

pub fn approve_signing_override(client: &ControlClient, request: &GateRequest, output: Output) -> CommandResult {
    let answer = client.call(super::OPEN_GATE, request)?;
    output.print(&answer, render_override_approvals);
    Ok(if answer.open { ExitCode::Ok } else { ExitCode::Pending })
}

fn render_override_approvals(answer: &GateResponse) -> String {
    let approvals = answer
        .words
        .iter()
        .map(|approval| format!("  user {}: {}\n", approval.uid, escape_untrusted(&approval.reason)));
    let approvals: String = approvals.collect();
    match answer.until {
        Some(until) => {
            format!(
                "Recorded:\n{approvals}A second user must also run `cresset hub gate open` before {}.\n",
                format_utc_time(until)
            )
        }
        None => format!("The gate is open; the hub signs from now on. Recorded:\n{approvals}"),
    }
}

#[derive(Debug, Args)]
pub struct NextGenerationArguments {
    /// Why the current log cannot continue.
    #[arg(long, value_enum)]
    pub(crate) reason: GenerationReason,
    /// Where to write the request.
    #[arg(long, short, value_name = "FILE")]
    pub(crate) out: PathBuf,
}

pub fn request_next_generation(
    client: &ControlClient,
    arguments: &NextGenerationArguments,
    output: Output,
) -> CommandResult {
    let request = GenerationRequest { reason: arguments.reason };
    let answer = client.call(super::NEXT_GENERATION, &request)?;
    files::write_decoded_hex(&arguments.out, &answer.request)?;
    output.print_success(&answer, |answer| render_generation_request(answer, arguments))
}

fn render_generation_request(answer: &GenerationResponse, arguments: &NextGenerationArguments) -> String {
    let mut table = Table::new(0);
    table.add_row(["request", &arguments.out.display().to_string()]);
    table.add_row(["new log", &format!("{} ({})", answer.origin, answer.log_id)]);
    table.add_row(["continues", &format!("{} at size {}", answer.continues, answer.size)]);
    if answer.dropped > 0 {
        table.add_row([
            "dropped",
            &format!("{} leaves; their objects are published again in the new log", answer.dropped),
        ]);
    }
    format!(
        "{}\nNext: send it to the officers, who list it with `cresset-pki roster next --generation FILE`. This hub resumes \
         automatically once their roster arrives. Run `cresset hub backup` now: the new log has new keys.\n",
        table.render()
    )
}
