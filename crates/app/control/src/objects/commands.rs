//! `cresset show`.

use std::path::{Path, PathBuf};

use clap::Args;
use cresset_api::client::ControlClient;
use cresset_api::{CommandError, CommandResult, ExitCode, Output, files};
use cresset_hub::log::anchoring::AnchoringLevel;
use cresset_hub::text::escape_untrusted;

use super::text;
use super::types::{Conversion, ObjectQuery, ObjectResponse};
use crate::log::static_log;

#[derive(Debug, Args)]
pub struct ShowArguments {
    /// UUID of the object, or enough of its first digits to name only one.
    pub(crate) uuid: String,
    /// Wait up to this many seconds for the object to arrive (at most 300).
    #[arg(long, value_name = "SECONDS")]
    pub(crate) wait: Option<u64>,
    /// Also write a proof (C2SP tlog-proof) that the object is in its publisher's log.
    #[arg(long, value_name = "FILE")]
    pub(crate) proof: Option<PathBuf>,
    /// Also save its content as stored here: the rule file, the file shared unchanged, or the JSON document.
    #[arg(long, short, value_name = "FILE")]
    pub(crate) out: Option<PathBuf>,
    /// Convert it to a STIX bundle or a MISP event, and report what is lost. Without `--out` the result goes to standard output.
    #[arg(long = "as", value_name = "FORMAT", value_parser = ["stix", "misp"])]
    pub(crate) convert_to: Option<String>,
}

/// Runs `cresset show`: fetches an object from the hub and prints it. If asked, also writes its content or the
/// proof that it is in its publisher's log, or converts it to another format. The exit code is `Integrity` if the
/// check of that proof failed.
pub fn show_object(client: &ControlClient, arguments: &ShowArguments, output: Output) -> CommandResult {
    let answer =
        client.call(super::SHOW.at(&arguments.uuid), &ObjectQuery { wait_s: arguments.wait, version: None })?;

    if let Some(file) = &arguments.proof {
        fetch_and_write_proof(client, &answer, file)?;
    }

    // A log entry that is not signed yet (`Pending`) has no proof, which is not a sign of damage.
    let is_intact = answer.included || answer.anchoring.level == AnchoringLevel::Pending;
    let exit_code = if is_intact { ExitCode::Ok } else { ExitCode::Integrity };

    // A conversion takes the place of the usual output.
    if let Some(format) = &arguments.convert_to {
        let conversion = client.call(super::CONVERT.at(&answer.summary.uuid).at(format), &())?;
        write_conversion(&conversion, arguments.out.as_deref(), output)?;
        return Ok(exit_code);
    }

    if let Some(path) = &arguments.out {
        write_content(&answer, path)?;
    }

    output.print(&answer, |answer| text::render_object(answer, output.verbose));
    Ok(exit_code)
}

/// Fetches the proof that an object is in its publisher's log, and writes it to a file.
fn fetch_and_write_proof(client: &ControlClient, answer: &ObjectResponse, file: &Path) -> Result<(), CommandError> {
    let leaf = &answer.summary.leaf;
    let index = leaf.index.ok_or(CommandError::Unsigned)?;
    files::write(file, static_log::fetch_proof(client, Some(&leaf.origin), index)?.as_bytes())
}

/// Writes the file that an object wraps, or else its JSON document.
fn write_content(answer: &ObjectResponse, path: &Path) -> Result<(), CommandError> {
    let content = match answer.extract_wrapped_file() {
        Some(file) => file,
        None => serde_json::to_vec_pretty(&answer.native).map_err(CommandError::Json)?,
    };
    if content.is_empty() {
        let hint = "its publisher has not released the content to this hub";
        return Err(CommandError::input_error(path, "nothing to write: the content is withheld", hint));
    }
    files::write_private(path, &content)
}

/// Writes a converted object to `file` or to standard output, and reports what the conversion lost.
fn write_conversion(conversion: &Conversion, file: Option<&Path>, output: Output) -> Result<(), CommandError> {
    let document = serde_json::to_string_pretty(&conversion.native).map_err(CommandError::Json)?;
    let losses: String =
        conversion.losses.iter().map(|loss| format!("not converted: {}\n", escape_untrusted(loss))).collect();

    if let Some(file) = file {
        files::write_private(file, document.as_bytes())?;
        output.print(conversion, |_| format!("wrote {}\n{losses}", file.display()));
    } else {
        output.print(conversion, |_| document);
        eprint!("{losses}");
    }
    Ok(())
}
