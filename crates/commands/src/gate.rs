//! `cresset gate open`.

use clap::{Args, Subcommand};
use cresset_api::client::Client;
use cresset_api::orders::GateAnswer;
use cresset_api::recovery::GateRequest;
use cresset_hub::text::{clean, time};

use crate::{ExitCode, Outcome, Output};

#[derive(Debug, Subcommand)]
pub enum GateCommand {
    /// Allow signing although too few hubs confirmed the log. Two Unix users must run this within ten minutes.
    Open(GateOpenArguments),
}

#[derive(Debug, Args)]
pub struct GateOpenArguments {
    /// Why you are sure that this disk has the newest state; recorded with your user id.
    #[arg(long, value_name = "TEXT")]
    pub(crate) reason: String,
}

pub fn open(client: &Client, arguments: &GateOpenArguments, output: Output) -> Outcome {
    let request = GateRequest { reason: arguments.reason.clone() };
    let answer: GateAnswer = client.post("/v1/gate", &request)?;
    output.print(&answer, text);
    Ok(if answer.open { ExitCode::Ok } else { ExitCode::Pending })
}

fn text(answer: &GateAnswer) -> String {
    let words = answer.words.iter().map(|word| format!("  user {}: {}\n", word.uid, clean(&word.reason)));
    let words: String = words.collect();
    match answer.until {
        Some(until) => format!(
            "Recorded:\n{words}A second user must say the same with `cresset gate open` before {}.\n",
            time(until)
        ),
        None => format!("The gate is open; the hub signs from now on. Recorded:\n{words}"),
    }
}
