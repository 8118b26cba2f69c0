//! `cresset show`.

use std::path::{Path, PathBuf};

use clap::Args;
use cresset_api::client::{ClientError, ControlClient};
use cresset_api::output::publish::format_leaf_position;
use cresset_api::{CommandError, CommandResult, ExitCode, Output, Table, files};
use cresset_hub::log::anchoring::AnchoringLevel;
use cresset_hub::publish::queued;
use cresset_hub::text::{escape_untrusted, format_utc_time, title_with_exercise_marker};
use cresset_interop::short_name;
use data_encoding::BASE64;

use super::ExhibitQuery;
use super::{Conversion, ObjectOverview, ObjectQuery, ObjectResponse, ObjectValue};
use crate::log::describe_log_witness_status;

pub(crate) const EXAMPLES: &[&str] = &["cresset show 5f1c2d8e-0d3c-4a3d-9f5e-1f0a2b3c4d5e", "cresset show 5f1c2d8e -v"];

#[derive(Debug, Args)]
pub struct ShowArguments {
    /// UUID of the object, or enough of its first digits to name only one.
    uuid: String,
    /// Wait up to this many seconds for the object to arrive (at most 300).
    #[arg(long, value_name = "SECONDS")]
    wait: Option<u64>,
    /// Also write an exhibit for `cresset-audit verify`: the released content of the newest version, with its signed records.
    #[arg(long, value_name = "FILE")]
    proof: Option<PathBuf>,
    /// Enclose only what this hub was sent: its country or domain [default: what any hub was sent].
    #[arg(long, value_name = "HUB", requires = "proof")]
    sent_to: Option<String>,
    /// Also save its content as stored here: the rule file, the file shared unchanged, or the JSON document.
    #[arg(long, short, value_name = "FILE")]
    out: Option<PathBuf>,
    /// Convert it to a STIX bundle or a MISP event, and report what is lost. Without `--out` the result goes to standard output.
    #[arg(long = "as", value_name = "FORMAT", value_parser = ["stix", "misp"])]
    convert_to: Option<String>,
}

/// Runs `cresset show`: fetches an object from the hub and prints it. If asked, also writes its content or its
/// exhibit, or converts it to another format. The exit code is `Integrity` if it is not in its publisher's log.
pub fn show_object(client: &ControlClient, arguments: &ShowArguments, output: Output) -> CommandResult {
    let answer =
        client.call(super::SHOW.at(&arguments.uuid), &ObjectQuery { wait_s: arguments.wait, version: None })?;

    if let Some(file) = &arguments.proof {
        write_exhibit(client, &answer, arguments.sent_to.clone(), file)?;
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

    output.print(&answer, |answer| render_object(answer, output.verbose));
    Ok(exit_code)
}

fn write_exhibit(
    client: &ControlClient,
    answer: &ObjectResponse,
    sent_to: Option<String>,
    path: &Path,
) -> Result<(), CommandError> {
    if answer.anchoring.level == AnchoringLevel::Pending {
        return Err(CommandError::Unsigned);
    }

    let exhibit = client.call(super::EXHIBIT.at(&answer.summary.uuid), &ExhibitQuery { sent_to })?;
    if exhibit.views == 0 {
        eprintln!("note: the exhibit has no content: no hub was sent any, or this hub no longer has it as it was sent");
    } else {
        eprintln!(
            "warning: the exhibit has the object's content, unencrypted; `cresset log prove` writes a proof without it"
        );
    }
    files::write_private(path, &BASE64.decode(exhibit.file.as_bytes()).map_err(|_| ClientError::Cut)?)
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

const INPUTS_SHOWN_MAX: usize = 64;

/// Renders an object: its title and origin, then its values or the file that it wraps. `verbose` adds its leaf, its
/// units and the whole document.
pub fn render_object(answer: &ObjectResponse, verbose: bool) -> String {
    let file = answer.extract_wrapped_file();
    let mut sections = vec![render_metadata(answer, verbose)];
    if file.is_none() {
        sections.push(render_values(&answer.overview));
    }
    if verbose {
        let mut units = Table::with_heading(0, &["unit", "tlp", "what"]);
        for unit in &answer.units {
            units.add_row([&format!("#{}", unit.position), &unit.tlp, &unit.label]);
        }
        sections.push(units.render());
    }

    match file {
        Some(file) => sections.push(render_file(file)),
        None if verbose => {
            sections.push(escape_lines(&serde_json::to_string_pretty(&answer.native).unwrap_or_default()));
        }
        None => sections.push("`-v` prints the whole document, and `--out FILE` saves it.\n".to_owned()),
    }
    sections.retain(|section| !section.is_empty());
    sections.join("\n")
}

/// Renders what an object is called, where it comes from, whether that is proven, and its sources.
fn render_metadata(answer: &ObjectResponse, verbose: bool) -> String {
    let ObjectResponse { summary, overview, .. } = answer;
    let title = if overview.title.is_empty() { "(none)" } else { &overview.title };

    let mut facts = Table::new(0);
    facts.add_row(["title", &title_with_exercise_marker(title, overview.exercise)]);
    facts.add_row(["object", &format!("{} version {}", summary.uuid, summary.version)]);
    match &answer.transferred {
        Some(origin) => facts.add_row(["from", &origin.to_string()]),
        None => facts.add_row(["from", &format!("{} ({})", summary.country, summary.origin)]),
    }
    facts.add_row(["format", if verbose { &summary.media_type } else { short_name(&summary.media_type) }]);
    facts.add_row(["strictest", &summary.tlp]);
    if !overview.tags.is_empty() {
        facts.add_row(["tags", &overview.tags.join(", ")]);
    }
    facts.add_row(["stored", &format_utc_time(summary.stored_at)]);
    for text in queued::describe_recipients(&answer.queued) {
        facts.add_row(["delivery", &format!("NOT DELIVERED: {text}")]);
    }

    add_log_rows(&mut facts, answer, verbose);

    for (position, input) in answer.derived_from.iter().take(INPUTS_SHOWN_MAX).enumerate() {
        let label = if position == 0 { "derived from" } else { "" };
        facts.add_row([label, &format!("{} version {}", input.uuid, input.version)]);
    }
    if answer.derived_from.len() > INPUTS_SHOWN_MAX {
        facts.add_row(["", &format!("and {} more; --json lists all", answer.derived_from.len() - INPUTS_SHOWN_MAX)]);
    }

    facts.render()
}

fn render_values(overview: &ObjectOverview) -> String {
    if overview.values.is_empty() {
        return String::new();
    }

    let mut table = Table::with_heading(0, &["tlp", "type", "value"]);
    for ObjectValue { type_name, value, tlp, comment } in &overview.values {
        table.add_row([tlp, type_name, value]);
        if let Some(comment) = comment {
            table.add_row(["", "", &format!("comment: {comment}")]);
        }
    }

    match overview.more_values {
        0 => table.render(),
        more => format!("{}and {more} more\n", table.render()),
    }
}

fn render_file(file: Vec<u8>) -> String {
    match String::from_utf8(file) {
        Ok(text) if text.is_empty() => "The content is withheld.\n".to_owned(),
        Ok(text) if !text.contains('\0') => escape_lines(&text.replace('\t', "    ")),
        _ => "A binary file; `--out FILE` saves it.\n".to_owned(),
    }
}

/// JSON already escapes control characters; `escape_untrusted` also exposes bidirectional overrides.
fn escape_lines(text: &str) -> String {
    text.lines().map(|line| escape_untrusted(line) + "\n").collect()
}

/// Adds whether the object is proven to be in its publisher's log, who has confirmed that, and with `verbose` its leaf.
fn add_log_rows(facts: &mut Table, answer: &ObjectResponse, verbose: bool) {
    let proof = match answer.anchoring.level {
        _ if answer.included => "in its publisher's signed log, verified just now",
        AnchoringLevel::Pending => "NOT VERIFIED: its log entry is not signed yet",
        _ => "NOT VERIFIED",
    };
    facts.add_row(["proof", proof]);

    let status = describe_log_witness_status(&answer.anchoring);
    if verbose {
        facts.add_row(["leaf", &format!("{}, {status}", format_leaf_position(&answer.summary.leaf))]);
    } else {
        facts.add_row(["status", &status]);
    }
    if !answer.anchoring.confirmed_by.is_empty() {
        facts.add_row(["", "this confirms the log entry, not that they have the object"]);
    }
}
