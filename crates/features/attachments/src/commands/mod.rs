//! `cresset object attachment`, except for `add`.

mod add;
mod progress;

use std::fs::{self, File, TryLockError};
use std::io::{self, Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use aws_lc_rs::digest::{Context, SHA256};
use clap::{Args, Subcommand};
use cresset_api::client::{ClientError, ControlClient};
use cresset_api::error::{ApiErrorBody, ErrorCode};
use cresset_api::output::{format_byte_size, plans};
use cresset_api::{CommandError, CommandResult, Output, files};
use cresset_hub::duration;
use cresset_hub::text::escape_untrusted;
use cresset_policy::plan::file::PLAN_FILE_BYTES_MAX;
use cresset_protocol::object::marking::Tlp;
use data_encoding::HEXLOWER;
use indicatif::ProgressBar;
use rustix::fs::{Advice, fadvise};
use serde::Serialize;

use crate::control::{self, APPROVE, ApprovalQuery, AttachmentList, AttachmentQuery, DropContentResponse};
use crate::https::{AttachmentSummary, ContentState};
use progress::{new_progress_bar, print_note, print_resume_note};

const PAUSE: Duration = Duration::from_millis(100);
/// Longest polling interval for TLP:RED, where every poll adds an entry to the access log.
const RED_PAUSE: Duration = Duration::from_secs(10);
/// Attempts per download. On a retry the hub reports why the download broke off, or refetches a damaged copy.
const ATTEMPTS: usize = 3;

const BUFFER_BYTES: usize = 1 << 20;
/// Bytes between syncs. Syncing gigabytes at once would stall the log of a hub on the same disk for seconds.
const SYNC_BYTES: u64 = 8 << 20;

/// The examples that `--help` shows.
pub const EXAMPLES: &[&str] = &[
    "cresset object attachment add cable2.tif --kind imagery --label amber --to EE,FI",
    "cresset object attachment approve cable2.plan cable2.tif",
    "cresset object attachment list",
    "cresset object attachment get 5f1c2d8e-0d3c-4a3d-9f5e-1f0a2b3c4d5e --out cable2.tif",
    "cresset object attachment remove 5f1c2d8e-0d3c-4a3d-9f5e-1f0a2b3c4d5e",
];

/// The subcommands of `cresset object attachment`.
#[derive(Debug, Subcommand)]
pub enum AttachmentCommand {
    /// Store a large file, and tell other hubs that they can fetch it. Repeat the command to resume it.
    Add(Box<add::AddArguments>),
    /// Approve an attachment's release plan. You must be a different Unix user than the one who adds it.
    Approve(ApproveArguments),
    /// List attachments, and whether their content is at this hub.
    List(AttachmentQuery),
    /// Fetch the content from its origin if necessary, and save it. Repeat the command to resume it.
    Get(GetArguments),
    /// Delete this hub's copy of another hub's content, or your own unfinished upload.
    Remove {
        /// UUID of the attachment or upload.
        #[arg(value_name = "UUID")]
        id: String,
    },
}

/// Runs `cresset object attachment`.
pub fn run_attachment_command(client: &ControlClient, command: &AttachmentCommand, output: Output) -> CommandResult {
    match command {
        AttachmentCommand::Add(arguments) => add::run_add_command(client, arguments, output),
        AttachmentCommand::Approve(arguments) => run_approve_command(client, arguments, output),
        AttachmentCommand::List(query) => output.print_success(&client.call(control::LIST, query)?, format_list),
        AttachmentCommand::Get(arguments) => run_get_command(client, arguments, output),
        AttachmentCommand::Remove { id } => {
            output.print_success(&drop_copy_or_cancel_upload(client, id)?, format_drop_response)
        }
    }
}

fn drop_copy_or_cancel_upload(client: &ControlClient, id: &str) -> Result<DropContentResponse, ClientError> {
    match client.call(control::DROP_COPY.at(id), &()) {
        Err(ClientError::Refused(refusal)) if refusal.code == ErrorCode::NotFound => {
            client.call(control::CANCEL_UPLOAD.at(id), &()).map_err(|_| ClientError::Refused(refusal))
        }
        answer => answer,
    }
}

fn format_drop_response(answer: &DropContentResponse) -> String {
    match answer.dropped {
        true => format!("The content of {} is deleted at this hub.", answer.id),
        false => format!("This hub has no copy of {}.", answer.id),
    }
}

fn format_list(list: &AttachmentList) -> String {
    let mut out = String::new();
    for attachment in &list.attachments {
        out.push_str(&format_attachment(attachment));
    }
    if let Some(next) = list.next {
        out.push_str(&format!("There are more: add --cursor {next}.\n"));
    }

    if out.is_empty() { "No attachments.".to_owned() } else { out }
}

/// Formats one attachment for `cresset object attachment list`. The first line has its id, sender, kind, TLP label, size
/// and whether the content is at this hub. Indented lines follow with the title, and any problem with fetching it.
/// The manifest is the description that the sender has published.
fn format_attachment(attachment: &AttachmentSummary) -> String {
    let manifest = &attachment.manifest;

    // The first word of the sender's name is enough for a list.
    let origin = attachment.origin.as_deref().and_then(|name| name.split(' ').next());
    let state = format_state(attachment);

    // Other hubs choose the title and the name, so both are cleaned before they reach a terminal.
    let mut out = format!(
        "{}  from {}  {}  {}  {}  {state}\n  {}",
        manifest.id.hyphenated(),
        origin.unwrap_or("a hub"),
        manifest.description.kind,
        manifest.tlp.label(),
        format_byte_size(manifest.size),
        escape_untrusted(&manifest.description.title),
    );

    // The title defaults to the file name, which then need not be repeated.
    if manifest.description.name != manifest.description.title {
        out.push_str(&format!(" ({})", escape_untrusted(&manifest.description.name)));
    }
    out.push('\n');

    if let Some(problem) = &attachment.problem {
        out.push_str(&format!("  {}\n", escape_untrusted(problem)));
    }
    out
}

/// Formats the state of the content, with the progress of an unfinished fetch.
fn format_state(attachment: &AttachmentSummary) -> String {
    match attachment.state {
        ContentState::Fetching | ContentState::Failed => {
            let percent = attachment.bytes_here.saturating_mul(100) / attachment.manifest.size.max(1);
            format!("{} {percent} %", attachment.state)
        }
        state => state.to_string(),
    }
}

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

fn run_get_command(client: &ControlClient, arguments: &GetArguments, output: Output) -> CommandResult {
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
/// Without `wait_s` there is no time limit.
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

#[derive(Debug, Args)]
pub struct ApproveArguments {
    /// Plan file from `cresset object attachment add --plan-out`.
    plan: PathBuf,
    /// The file that you reviewed.
    file: PathBuf,
    /// Reason; recorded with your user id.
    #[arg(long, value_name = "TEXT")]
    reason: Option<String>,
}

fn run_approve_command(client: &ControlClient, arguments: &ApproveArguments, output: Output) -> CommandResult {
    let plan = files::read_file_or_stdin(&arguments.plan, PLAN_FILE_BYTES_MAX)?;
    let hashed = File::open(&arguments.file).and_then(|mut file| hash_file(&mut file));
    let (hash, _) = hashed.map_err(|source| CommandError::file_error(&arguments.file, source))?;
    let sha256 = HEXLOWER.encode(hash.finish().as_ref());
    let query = ApprovalQuery { sha256, reason: arguments.reason.clone().unwrap_or_default() };
    output.print_success(&client.upload(APPROVE, &query, plan)?, |plan| plans::format_plan_response(plan, output))
}

struct PartialDownload {
    path: PathBuf,
    bytes: u64,
    file: File,
    hash: Context,
}

impl PartialDownload {
    /// Opens or creates the partial file with mode 0600, and hashes any content from an earlier run.
    fn open(path: PathBuf) -> io::Result<Self> {
        let mut file = File::options().read(true).append(true).create(true).mode(0o600).open(&path)?;
        file.try_lock().map_err(|error| match error {
            TryLockError::WouldBlock => io::Error::other("another command is writing it"),
            TryLockError::Error(error) => error,
        })?;
        let (hash, bytes) = hash_file(&mut file)?;
        Ok(Self { path, bytes, file, hash })
    }

    fn append(&mut self, piece: &[u8]) -> io::Result<()> {
        self.file.write_all(piece)?;
        self.hash.update(piece);

        let before = self.bytes;
        self.bytes += piece.len() as u64;
        if before / SYNC_BYTES != self.bytes / SYNC_BYTES {
            self.file.sync_data()?;
            // Best effort: leave the page cache to the hub's database.
            let _ = fadvise(&self.file, 0, None, Advice::DontNeed);
        }
        Ok(())
    }

    /// Renames the file to `name` if its digest matches. Otherwise deletes it and returns `false`.
    fn verify_and_rename_or_delete(self, sha256: &str, name: &Path, overwrites: bool) -> io::Result<bool> {
        if HEXLOWER.encode(self.hash.finish().as_ref()) != sha256 {
            return fs::remove_file(&self.path).map(|()| false);
        }
        self.file.sync_all()?;

        // Unlike renaming, linking fails if the name was taken meanwhile. Some file systems have no links.
        if !overwrites && fs::hard_link(&self.path, name).is_ok() {
            return fs::remove_file(&self.path).map(|()| true);
        }
        if !overwrites && name.symlink_metadata().is_ok() {
            return Err(io::ErrorKind::AlreadyExists.into());
        }
        fs::rename(&self.path, name).map(|()| true)
    }
}

/// Hashes a file, and returns the unfinished SHA-256 state and the number of bytes read.
fn hash_file(file: &mut File) -> io::Result<(Context, u64)> {
    let mut hash = Context::new(&SHA256);
    let mut bytes = 0;
    let mut buffer = vec![0; BUFFER_BYTES];
    loop {
        let count = file.read(&mut buffer)?;
        if count == 0 {
            return Ok((hash, bytes));
        }
        hash.update(buffer.get(..count).unwrap_or_default());
        bytes += count as u64;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OF_ABC: &str = "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad";

    #[test]
    fn a_part_is_resumed_checked_and_overwrites_nothing_unasked() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("part");
        let name = directory.path().join("name");
        let with = |piece: &[u8]| {
            let mut part = PartialDownload::open(path.clone()).unwrap();
            part.append(piece).unwrap();
            part
        };
        assert!(!with(b"abx").verify_and_rename_or_delete(OF_ABC, &name, false).unwrap());
        assert!(!path.exists() && !name.exists());

        let first = with(b"a");
        assert!(PartialDownload::open(path.clone()).is_err(), "two commands write one file");
        drop(first);
        fs::write(&name, "precious").unwrap();
        assert_eq!(
            with(b"bc").verify_and_rename_or_delete(OF_ABC, &name, false).unwrap_err().kind(),
            io::ErrorKind::AlreadyExists
        );
        assert_eq!(fs::read(&name).unwrap(), b"precious");
        assert!(with(b"").verify_and_rename_or_delete(OF_ABC, &name, true).unwrap());
        assert_eq!((fs::read(&name).unwrap(), path.exists()), (b"abc".to_vec(), false));
    }
}
