//! The commands that only ask: `show`, `log`, `peers`, `status`.

use super::{CommandError, Outcome, block_on, files, static_log};
use crate::cli::{LogArguments, ShowArguments};
use crate::client::{Client, Query, percent_encode};
use crate::control::log::LogAnswer;
use crate::control::objects::ObjectAnswer;
use crate::control::status::{PeersAnswer, StatusAnswer};
use crate::exit_code::ExitCode;
use crate::output::{Output, views};

pub(crate) fn show(client: &Client, arguments: &ShowArguments, output: Output) -> Outcome {
    let path = format!("/v1/objects/{}", percent_encode(&arguments.uuid));
    let answer: ObjectAnswer = block_on(client.get(&path, Query::default().with("wait_s", arguments.wait)))?;
    if let Some(file) = &arguments.proof {
        let leaf = &answer.summary.leaf;
        let index = leaf.index.ok_or(CommandError::Unsigned)?;
        files::write(file, static_log::proof(client, Some(&leaf.origin), index)?.as_bytes())?;
    }
    output.print(&answer, views::object);
    Ok(if answer.included || answer.anchoring.level == "pending" { ExitCode::Ok } else { ExitCode::Integrity })
}

pub(crate) fn log(client: &Client, arguments: &LogArguments, output: Output) -> Outcome {
    let query = Query::default()
        .with("origin", arguments.origin.as_ref())
        .with("from", arguments.from)
        .with("limit", arguments.limit);
    let answer: LogAnswer = block_on(client.get("/v1/log", query))?;
    output.print(&answer, views::log);
    Ok(ExitCode::Ok)
}

pub(crate) fn peers(client: &Client, output: Output) -> Outcome {
    let answer: PeersAnswer = block_on(client.get("/v1/peers", Query::default()))?;
    output.print(&answer, views::peers);
    Ok(ExitCode::Ok)
}

pub(crate) fn status(client: &Client, output: Output) -> Outcome {
    let answer: StatusAnswer = block_on(client.get("/v1/status", Query::default()))?;
    output.print(&answer, views::status);
    Ok(ExitCode::Ok)
}
