//! The commands that only ask: `show`, `log`, `peers`, `status`.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use cresset_api::client::{Client, Query, percent_encode};
use cresset_api::convert::Conversion;
use cresset_api::objects::ObjectAnswer;
use cresset_api::{CommandError, ExitCode, Outcome, Output, files};
use cresset_hub::log::anchoring::Level;
use cresset_hub::text::clean;

use crate::output::views;
use crate::static_log::{self, ExportTilesArguments, ProveArguments};

#[derive(Debug, Args)]
pub struct ShowArguments {
    /// UUID of the object.
    pub(crate) uuid: String,
    /// Wait up to this many seconds for the object to arrive (at most 300).
    #[arg(long, value_name = "SECONDS")]
    pub(crate) wait: Option<u64>,
    /// Also write a proof (C2SP tlog-proof) that the object is in its publisher's log.
    #[arg(long, value_name = "FILE")]
    pub(crate) proof: Option<PathBuf>,
    /// Also save its content as this hub holds it: the rule file, the signed file or the JSON document.
    #[arg(long, value_name = "FILE")]
    pub(crate) out: Option<PathBuf>,
    /// Convert it to a STIX bundle or a MISP event, and report what is lost. Without `--out` the result goes to standard output.
    #[arg(long = "as", value_name = "FORMAT", value_parser = ["stix", "misp"])]
    pub(crate) convert_to: Option<String>,
}

#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true)]
pub struct LogArguments {
    #[command(subcommand)]
    pub command: Option<LogCommand>,
    /// Country, domain or origin of the log [default: this hub's log].
    pub(crate) origin: Option<String>,
    /// Index of the first entry [default: show the newest entries].
    #[arg(long, value_name = "N")]
    pub(crate) from: Option<u64>,
    /// Show at most this many entries.
    #[arg(long, value_name = "N")]
    pub(crate) limit: Option<u64>,
}

#[derive(Debug, Subcommand)]
pub enum LogCommand {
    /// Check all stored data for damage.
    Fsck(FsckArguments),
    /// Export a log as static files for a web server.
    ///
    /// The layout is C2SP tlog-tiles, without an Ed25519 signature. Use one directory per log; running it again adds the new entries.
    ExportTiles(ExportTilesArguments),
    /// Write an inclusion proof for one log entry (C2SP tlog-proof, without an Ed25519 signature).
    Prove(ProveArguments),
}

pub fn show(client: &Client, arguments: &ShowArguments, output: Output) -> Outcome {
    let path = format!("/v1/objects/{}", percent_encode(&arguments.uuid));
    let answer: ObjectAnswer = client.get_with(&path, Query::default().with("wait_s", arguments.wait))?;
    if let Some(file) = &arguments.proof {
        let leaf = &answer.summary.leaf;
        let index = leaf.index.ok_or(CommandError::Unsigned)?;
        files::write(file, static_log::proof(client, Some(&leaf.origin), index)?.as_bytes())?;
    }
    let code =
        if answer.included || answer.anchoring.level == Level::Pending { ExitCode::Ok } else { ExitCode::Integrity };
    if let Some(format) = &arguments.convert_to {
        let conversion: Conversion = client.get(&format!("{path}/as/{format}"))?;
        let document = serde_json::to_string_pretty(&conversion.native).map_err(CommandError::Json)?;
        let losses: String = conversion.losses.iter().map(|loss| format!("not converted: {}\n", clean(loss))).collect();
        match &arguments.out {
            Some(file) => {
                files::write_private(file, document.as_bytes())?;
                output.print(&conversion, |_| format!("wrote {}\n{losses}", file.display()));
            }
            None => {
                output.print(&conversion, |_| document);
                eprint!("{losses}");
            }
        }
        return Ok(code);
    }
    if let Some(path) = &arguments.out {
        match answer.file() {
            Some(file) if file.is_empty() => {
                let hint = "its publisher has not released the content to this hub";
                return Err(CommandError::input(path, "nothing to write: the content is withheld", hint));
            }
            Some(file) => files::write_private(path, &file)?,
            None => {
                files::write_private(path, &serde_json::to_vec_pretty(&answer.native).map_err(CommandError::Json)?)?
            }
        }
    }
    output.print(&answer, views::object);
    Ok(code)
}

pub fn log(client: &Client, arguments: &LogArguments, output: Output) -> Outcome {
    let query = Query::default()
        .with("origin", arguments.origin.as_ref())
        .with("from", arguments.from)
        .with("limit", arguments.limit);
    output.finish(&client.get_with("/v1/log", query)?, views::log)
}

pub fn peers(client: &Client, output: Output) -> Outcome {
    output.finish(&client.get("/v1/peers")?, views::peers)
}

pub fn status(client: &Client, output: Output) -> Outcome {
    output.finish(&client.get("/v1/status")?, views::status)
}

#[derive(Debug, Args)]
pub struct FsckArguments {
    /// Repair damage; the hub must be stopped. It fetches missing data from other hubs at its next start. Data that only a backup has is listed.
    #[arg(long)]
    pub repair: bool,
    /// Discard objects and drafts that cannot be decrypted. Try restoring a backup first.
    #[arg(long, requires = "repair")]
    pub discard_unreadable: bool,
}
