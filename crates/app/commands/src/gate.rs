//! `cresset gate open`.

use clap::Subcommand;
use cresset_api::client::Client;
use cresset_api::orders::GateAnswer;
use cresset_api::recovery::GateRequest;
use cresset_api::{ExitCode, Outcome, Output};
use cresset_hub::text::{clean, time};

#[derive(Debug, Subcommand)]
pub enum GateCommand {
    /// Allow signing although too few hubs confirmed the log. Two Unix users must run this within ten minutes.
    Open(GateRequest),
}

pub fn open(client: &Client, request: &GateRequest, output: Output) -> Outcome {
    let answer: GateAnswer = client.post("/v1/gate", request)?;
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
