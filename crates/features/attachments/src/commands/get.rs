//! `cresset object attachment get`.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use clap::Args;
use cresset_api::client::{ClientError, ControlClient};
use cresset_api::error::{ApiErrorBody, ErrorCode};
use cresset_api::output::format_byte_size;
use cresset_api::{CommandError, CommandResult, Output};
use cresset_hub::duration;
use cresset_hub::text::escape_untrusted;
use cresset_protocol::object::marking::Tlp;
use indicatif::ProgressBar;
use serde::Serialize;

use super::partial_download::PartialDownload;
use super::progress::{new_progress_bar, print_note, print_resume_note};
use crate::control;
use crate::https::{AttachmentSummary, ContentState};

const PAUSE: Duration = Duration::from_millis(100);
/// Longest polling interval for TLP:RED, where every poll adds an entry to the access log.
const RED_PAUSE: Duration = Duration::from_secs(10);
/// Attempts per download. On a retry the hub reports why the download broke off, or refetches a damaged copy.
const ATTEMPTS: usize = 3;

#[derive(Debug, Args)]
pub struct GetArguments {
    /// UUID of the attachment.
    #[arg(value_name = "UUID")]
    id: String,
    /// Save the content to this file after verifying its SHA-256. Without this option, it is only fetched to the hub.
    #[arg(long, short, value_name = "FILE")]
    out: Option<PathBuf>,
    /// Replace FILE if it exists.
    #[arg(long, requires = "out")]
    force: bool,
    /// Wait at most this long for the fetch (90s, 5m; 0 only starts it), then exit with code 6. The hub keeps fetching.
    #[arg(long, value_name = "DURATION", value_parser = duration::parse_seconds)]
    wait: Option<u64>,
}

#[derive(Serialize)]
struct GetAttachmentOutput {
    #[serde(flatten)]
    attachment: AttachmentSummary,
    #[serde(skip_serializing_if = "Option::is_none")]
    file: Option<String>,
}

pub(super) fn run_get_command(client: &ControlClient, arguments: &GetArguments, output: Output) -> CommandResult {
    let out = arguments.out.as_deref();
    if let Some(out) = out {
        check_output_path(out, arguments.force)?;
    }

    let attachment = fetch_and_wait(client, &arguments.id, arguments.wait, output)?;
    if let Some(out) = out {
        download_and_verify_file(client, &attachment, out, arguments, output)?;
    }
    output.print_success(
        &GetAttachmentOutput { attachment, file: out.map(|out| out.display().to_string()) },
        format_result,
    )
}

/// Refuses to replace anything but a regular file, and that only with `force`.
fn check_output_path(out: &Path, force: bool) -> Result<(), CommandError> {
    let Ok(found) = out.symlink_metadata() else { return Ok(()) };
    if !found.is_file() {
        let hint = "give --out the name of a new file";
        return Err(CommandError::input_error(out, "it exists and is not a regular file", hint));
    }
    if !force {
        let hint = "choose another name, or replace it with --force";
        return Err(CommandError::input_error(out, "the file exists", hint));
    }
    Ok(())
}

fn format_result(result: &GetAttachmentOutput) -> String {
    let manifest = &result.attachment.manifest;
    let size = format_byte_size(manifest.size);
    let tlp = manifest.tlp.label();
    match &result.file {
        Some(file) => {
            format!(
                "Saved {} ({size}, {tlp}). Its SHA-256 matches the manifest:\n{}",
                escape_untrusted(file),
                manifest.sha256
            )
        }
        None => format!("The content of {} ({size}, {tlp}) is at this hub.", manifest.id.hyphenated()),
    }
}

/// Asks the hub to fetch an attachment from its origin, and polls until it has arrived or `wait_s` seconds have
/// passed.
///
/// An attachment is a large file that stays at the hub that published it until somebody wants it.  Without `wait_s` there is no time limit.
fn fetch_and_wait(
    client: &ControlClient,
    id: &str,
    wait_s: Option<u64>,
    output: Output,
) -> Result<AttachmentSummary, CommandError> {
    let started_at = Instant::now();
    let mut printed_problem = None;
    let mut status = client.call(control::FETCH.at(id), &())?;
    let bar = new_progress_bar("fetching", status.bytes_here, status.manifest.size);

    while status.state == ContentState::Fetching {
        print_problem_if_new(&status, &mut printed_problem, &bar, output);

        // Running out of time ends only this command. The hub goes on fetching.
        let time_left = Duration::from_secs(wait_s.unwrap_or(u64::MAX)).saturating_sub(started_at.elapsed());
        if time_left.is_zero() {
            return Err(still_fetching_error(&status));
        }

        // Reading TLP:RED is logged, so the pause between polls depends on the label.
        let pause = choose_poll_interval(status.manifest.tlp, started_at);
        std::thread::sleep(pause.min(time_left));
        status = client.call(control::SHOW.at(id), &())?;
        bar.set_position(status.bytes_here);
    }

    if status.state == ContentState::Here { Ok(status) } else { Err(fetch_failed_error(status)) }
}

/// Prints why the fetch is waiting, unless that is the `last` problem that was seen.
fn print_problem_if_new(status: &AttachmentSummary, last: &mut Option<String>, bar: &ProgressBar, output: Output) {
    if status.problem == *last {
        return;
    }

    last.clone_from(&status.problem);
    if let Some(problem) = &status.problem {
        bar.suspend(|| print_note(output, &format!("The fetch is waiting: {}", escape_untrusted(problem))));
    }
}

/// Returns the time between two polls for an attachment with the label `tlp`.
fn choose_poll_interval(tlp: Tlp, started_at: Instant) -> Duration {
    // Each poll for TLP:RED adds an entry to the access log, so those polls slow down over time.
    if tlp == Tlp::Red { started_at.elapsed().clamp(PAUSE, RED_PAUSE) } else { PAUSE }
}

fn still_fetching_error(status: &AttachmentSummary) -> CommandError {
    let cause = format!(
        "the hub has fetched {} of {}",
        format_byte_size(status.bytes_here),
        format_byte_size(status.manifest.size)
    );
    refusal_error(ErrorCode::Busy, cause, "the hub is still fetching; repeat the command later")
}

fn fetch_failed_error(status: AttachmentSummary) -> CommandError {
    let cause = status.problem.unwrap_or_else(|| format!("the fetch has ended, and the content is {}", status.state));
    refusal_error(ErrorCode::Failure, cause, status.hint.as_deref().unwrap_or("repeat the command to fetch it again"))
}

/// Downloads content from the hub into a partial file, and renames that to `out` if its SHA-256 matches the
/// manifest.
///
/// The manifest is the publisher's description of the attachment, with its size and hash. Renaming last means that
/// `out` never holds incomplete or corrupt content.
fn download_and_verify_file(
    client: &ControlClient,
    attachment: &AttachmentSummary,
    out: &Path,
    arguments: &GetArguments,
    output: Output,
) -> Result<(), CommandError> {
    // A partial file from an earlier run is continued.
    let manifest = &attachment.manifest;
    let path = out.with_file_name(format!("{}.part", manifest.id.hyphenated()));
    let mut part = PartialDownload::open(path.clone()).map_err(|source| CommandError::file_error(&path, source))?;
    print_resume_note(output, part.bytes, manifest.size);
    download_with_retries(client, &arguments.id, &mut part, manifest.size, arguments.wait, output)?;

    // A corrupt partial file is deleted, so that the next run starts afresh. `force` allows overwriting `out`.
    let is_intact = part
        .verify_and_rename_or_delete(&manifest.sha256, out, arguments.force)
        .map_err(|source| CommandError::file_error(out, source))?;
    if is_intact {
        return Ok(());
    }
    let cause = "the content does not have the SHA-256 of its manifest, and was not saved".to_owned();
    let hint = "repeat the command; if it fails again, tell the attachment's origin";
    Err(refusal_error(ErrorCode::Integrity, cause, hint))
}

/// Downloads what `part` lacks of `size` bytes, and retries if the transfer is cut.
fn download_with_retries(
    client: &ControlClient,
    id: &str,
    part: &mut PartialDownload,
    size: u64,
    wait_s: Option<u64>,
    output: Output,
) -> Result<(), CommandError> {
    let mut attempts = 1;
    while part.bytes < size {
        match download_remaining_bytes(client, id, part, size) {
            Err(CommandError::Client(ClientError::Cut)) if attempts < ATTEMPTS => {
                // Fetching again makes the hub replace a damaged copy, or report why the download broke off.
                attempts += 1;
                fetch_and_wait(client, id, wait_s, output)?;
            }
            result => return result,
        }
    }
    Ok(())
}

fn download_remaining_bytes(
    client: &ControlClient,
    id: &str,
    part: &mut PartialDownload,
    size: u64,
) -> Result<(), CommandError> {
    let from = part.bytes;
    let bar = new_progress_bar("saving", part.bytes, size);
    let written = client.download(control::DOWNLOAD.at(id), from, |piece| {
        bar.inc(piece.len() as u64);
        part.append(piece)
    })?;
    written.map_err(|source| CommandError::file_error(&part.path, source))
}

/// Builds an error that maps to the same exit code as the hub's error `code`.
fn refusal_error(code: ErrorCode, error: String, hint: &str) -> CommandError {
    ClientError::Refused(ApiErrorBody { code, error, hint: Some(hint.to_owned()) }).into()
}
