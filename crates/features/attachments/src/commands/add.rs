//! `cresset object attachment add`.

use std::fs::{self, File, Metadata};
use std::io::{self, Read, Seek, SeekFrom};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use clap::Args;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use cresset_api::client::{ClientError, ControlClient, stream_body};
use cresset_api::error::{ApiErrorBody, ErrorCode};
use cresset_api::output::publish::exit_code;
use cresset_api::publish::LaneArgument;
use cresset_api::{CommandError, CommandResult, ExitCode, Operation, Output, files, inputs, output};
use cresset_cli::period;
use cresset_hub::duration;
use cresset_hub::publish::request::{Lane, PublishQuery};
use cresset_hub::publish::response::PublishResponse;
use cresset_interop::alert::Geometry;
use cresset_interop::attachment::{AttachmentDescription, AttachmentKind};
use cresset_policy::plan::file::PLAN_FILE_BYTES_MAX;
use cresset_protocol::ids::UnixSeconds;
use data_encoding::BASE64;
use indicatif::ProgressBar;
use serde::de::IgnoredAny;

use super::progress::{new_progress_bar, print_note, print_resume_note};
use crate::control::{self, AppendQuery, DropContentResponse, UploadProgress};
use crate::upload::NewUpload;

/// Bytes sent per request. Bounded because the hub reads a rejected request in full, so that the client receives the error.
const PART_BYTES: u64 = 256 << 20;
const GEOMETRY_BYTES_MAX: usize = 512 << 10;

#[derive(Debug, Args)]
pub struct AddArguments {
    /// A file of at most 64 GiB. The hub looks for labels only in text, documents and archives.
    file: PathBuf,
    /// The kind of content. Captures and sensor data go only to the hubs named with --to or --group.
    #[arg(long, value_parser = kind_parser())]
    kind: AttachmentKind,
    /// TLP label: clear, green, amber, amber+strict, red.
    #[arg(long, value_name = "TLP")]
    label: String,
    /// A one-line description. The file's name stays at this hub.
    #[arg(long, value_name = "TEXT")]
    title: Option<String>,
    /// The alert or other object that the file belongs to.
    #[arg(long, value_name = "UUID")]
    about: Option<String>,
    /// When the content was recorded: 2026-03-31 (UTC), RFC 3339 or Unix time.
    #[arg(long, value_name = "TIME", value_parser = period::parse_start)]
    recorded: Option<UnixSeconds>,
    /// The terms under which the content may be used.
    #[arg(long, value_name = "TEXT")]
    licence: Option<String>,
    /// A GeoJSON Point, LineString or Polygon with the location that the content shows.
    #[arg(long, value_name = "FILE")]
    geometry: Option<PathBuf>,
    /// The media type to report to recipients.
    #[arg(long, value_name = "TYPE", default_value = "application/octet-stream")]
    media_type: String,
    /// Sharing groups by name or id, comma-separated.
    #[arg(long, value_name = "GROUP,..")]
    group: Option<String>,
    /// Hubs by country, domain or id, comma-separated.
    #[arg(long, value_name = "HUB,..")]
    to: Option<String>,
    /// Send TLP:GREEN and TLP:CLEAR only to the hubs named with --to or --group.
    #[arg(long)]
    only: bool,
    /// Priority with which the attachment is announced to other hubs.
    #[arg(long, value_enum, default_value = "normal")]
    lane: LaneArgument,
    /// Wait this long before sending (90s, 5m, 24h; 0 for no wait). `cresset publish undo` cancels it.
    #[arg(long, value_name = "DURATION", value_parser = duration::parse_seconds)]
    hold: Option<u64>,
    /// All hubs, including this one, destroy the attachment at this time (2027-06-30, 2027-06-30T12:00:00Z).
    #[arg(long, value_name = "TIME")]
    destroy_by: Option<String>,
    /// Destroy the attachment after a period (90d, 12h), or as set by a retention class in the configuration.
    #[arg(long, value_name = "CLASS")]
    retention: Option<String>,
    /// An object that this is derived from, as UUID or UUID@VERSION, or a file that lists them. Repeatable. The hub withdraws it when one of them is withdrawn.
    #[arg(long, value_name = "UUID|LIST")]
    derived_from: Vec<String>,
    /// Show who could fetch the file, and store nothing.
    #[arg(long, conflicts_with_all = ["hold", "plan", "plan_out"])]
    dry_run: bool,
    /// Store the file and save its release plan, for `cresset object attachment approve`. Nothing is sent.
    #[arg(long, value_name = "PLAN", conflicts_with = "plan")]
    plan_out: Option<PathBuf>,
    /// Send the file according to this approved plan. Repeat the options with which the plan was made.
    #[arg(long, value_name = "PLAN")]
    plan: Option<PathBuf>,
}

fn kind_parser() -> impl TypedValueParser<Value = AttachmentKind> {
    let names = PossibleValuesParser::new(AttachmentKind::ALL.iter().map(|kind| kind.name()));
    names.map(|name: String| AttachmentKind::from_name(&name).unwrap_or_default())
}

/// Uploads a file to the hub, then publishes it or saves its release plan.
///
/// A release plan says which hubs would get the file, so that a person can approve it before it is published.
pub(super) fn run_add_command(client: &ControlClient, arguments: &AddArguments, output: Output) -> CommandResult {
    let path = arguments.file.as_path();
    let file_error = |source| CommandError::file_error(path, source);
    let file = open_regular_file(path)?;
    let request = build_upload_request(arguments, &file.metadata().map_err(file_error)?)?;

    // If the file belongs to a shared object, such as an alert, make sure that the hub has that object.
    if let Some(about) = &request.description.about {
        reject_unknown_object(client, about)?;
    }

    // A dry run needs only the description, so no content is sent.
    if arguments.dry_run {
        let response = client.call(control::DRY_RUN, &request)?;
        return Ok(print_response(&response, output));
    }

    // Read the plan first, so that a wrong path fails before a long upload.
    let approved_plan = match &arguments.plan {
        Some(plan_path) => Some(files::read_file_or_stdin(plan_path, PLAN_FILE_BYTES_MAX)?),
        None => None,
    };

    // Send the content, resuming an earlier attempt if there is one. Nothing is published yet.
    let upload = start_or_resume_upload(client, arguments, &request)?;
    upload_or_cancel_if_changed(client, path, &file, &request, &upload, output)?;

    // With `--plan-out`, only save the plan for approval. Otherwise publish, under the approved plan if one was
    // given.
    match &arguments.plan_out {
        Some(plan_path) => save_and_print_plan(client, &upload.id, plan_path, output),
        None => finish_upload(client, &upload.id, approved_plan, output),
    }
}

/// Starts an upload, or resumes an earlier one of the same request. A plan is only valid for the upload it was made from.
fn start_or_resume_upload(
    client: &ControlClient,
    arguments: &AddArguments,
    request: &NewUpload,
) -> Result<UploadProgress, CommandError> {
    let path = arguments.file.as_path();
    let upload = client.call(control::BEGIN_UPLOAD, request)?;
    if arguments.plan.is_some() && upload.offset == 0 {
        cancel_upload(client, &upload.id)?;
        let hint = "give the same file and options as with --plan-out, within a day";
        return Err(CommandError::input_error(path, "the hub has no upload of this file that matches the plan", hint));
    }
    Ok(upload)
}

fn cancel_upload(client: &ControlClient, id: &str) -> Result<DropContentResponse, ClientError> {
    client.call(control::CANCEL_UPLOAD.at(id), &())
}

/// Uploads the rest of a file, and cancels the upload if the file has changed meanwhile.
///
/// Uploading a large file takes long, and another program may still be writing it. `request` has the size and a
/// fingerprint of the file's metadata from before the upload, and `upload` says how much the hub already has.
fn upload_or_cancel_if_changed(
    client: &ControlClient,
    path: &Path,
    file: &File,
    request: &NewUpload,
    upload: &UploadProgress,
    output: Output,
) -> Result<(), CommandError> {
    let file_error = |source| CommandError::file_error(path, source);
    let id = &upload.id;

    // If the transfer breaks off, tell the user how to go on.
    print_resume_note(output, upload.offset, upload.size);
    let resume_hint = format!(
        "Repeat the command within a day to resume it. `cresset object attachment remove {id}` cancels the upload."
    );
    let stored_bytes = upload_content(client, path, file, upload).inspect_err(|_| print_note(output, &resume_hint))?;

    // A write during the upload could leave the hub with a mix of old and new content.
    let has_changed = stored_bytes != request.size
        || Some(compute_fingerprint(&file.metadata().map_err(file_error)?)) != request.fingerprint;
    if has_changed {
        cancel_upload(client, id)?;
        let hint = "add it again when it is complete";
        return Err(CommandError::input_error(path, "it changed while it was read", hint));
    }
    Ok(())
}

fn open_regular_file(path: &Path) -> Result<File, CommandError> {
    let file_error = |source| CommandError::file_error(path, source);

    // Check before opening, because opening a pipe blocks until it has a writer.
    if !fs::metadata(path).map_err(file_error)?.is_file() {
        let hint = "save a stream to a file, and pack a directory with tar";
        return Err(CommandError::input_error(path, "it is not a regular file", hint));
    }
    File::open(path).map_err(file_error)
}

/// Asks the hub to publish a complete upload, and prints the result.
fn finish_upload(client: &ControlClient, id: &str, approved_plan: Option<Vec<u8>>, output: Output) -> CommandResult {
    let response = client.upload(control::FINISH_UPLOAD.at(id), &(), approved_plan.unwrap_or_default());

    let hint = format!("The hub keeps the upload for a day. `cresset object attachment remove {id}` deletes it.");
    Ok(print_response(&response.inspect_err(|_| print_note(output, &hint))?, output))
}

/// Writes the release plan of an upload to `path`, and prints the result.
fn save_and_print_plan(client: &ControlClient, id: &str, path: &Path, output: Output) -> CommandResult {
    let response = client.call(control::PLAN.at(id), &())?;
    let plan = response.plan.as_ref().and_then(|plan| BASE64.decode(plan.file.as_bytes()).ok());
    files::write(path, &plan.ok_or(CommandError::BadAnswer)?)?;
    Ok(print_response(&response, output))
}

/// Fails if `about` does not exist, because a manifest cannot be corrected later. The upload itself reports other errors.
fn reject_unknown_object(client: &ControlClient, about: &str) -> Result<(), ClientError> {
    // The crate that declares this operation is above this one.
    let show_object = Operation::<(), IgnoredAny>::get("/v1/objects/{uuid}");
    match client.call(show_object.at(about), &()) {
        Err(ClientError::Refused(refusal)) if refusal.code == ErrorCode::NotFound => {
            Err(ClientError::Refused(ApiErrorBody {
                error: format!("--about names {about}, and this hub has no such object"),
                hint: Some(
                    "check the UUID with `cresset alert list` or `cresset list`, or publish it first".to_owned(),
                ),
                ..refusal
            }))
        }
        _ => Ok(()),
    }
}

fn print_response(answer: &PublishResponse, output: Output) -> ExitCode {
    output.print(answer, |answer| output::publish::PublishText::new(output).format_response(answer));
    exit_code(answer)
}

/// Uploads the rest of the file, and returns the offset that the hub reached.
///
/// The file goes in large parts, one request each, starting where an earlier attempt stopped. The result is less
/// than the announced size if the file has shrunk meanwhile.
fn upload_content(
    client: &ControlClient,
    path: &Path,
    file: &File,
    upload: &UploadProgress,
) -> Result<u64, CommandError> {
    let mut offset = upload.offset;
    let size = upload.size;
    let bar = new_progress_bar("storing", offset, size);

    while offset < size {
        let confirmed_offset = upload_part(client, path, file, upload, offset, &bar)?;

        // No progress means that the file has shrunk. The caller notices the missing bytes.
        if confirmed_offset <= offset {
            break;
        }
        offset = confirmed_offset;
    }

    Ok(offset)
}

/// Sends at most [`PART_BYTES`] of the file from `offset` on, and returns the offset that the hub confirms.
fn upload_part(
    client: &ControlClient,
    path: &Path,
    file: &File,
    upload: &UploadProgress,
    offset: u64,
    bar: &ProgressBar,
) -> Result<u64, CommandError> {
    let file_error = |source| CommandError::file_error(path, source);
    let mut part = file.try_clone().map_err(file_error)?;
    part.seek(SeekFrom::Start(offset)).map_err(file_error)?;
    let part = bar.wrap_read(part.take(PART_BYTES.min(upload.size - offset)));

    match client.upload(control::APPEND.at(&upload.id), &AppendQuery { offset }, stream_body(part)) {
        Ok(UploadProgress { offset, .. }) => Ok(offset),
        // The error came from reading the local file, not from the hub.
        Err(ClientError::Http(error)) if error.is_user() => Err(file_error(io::Error::other(error))),
        Err(error) => Err(error.into()),
    }
}

/// Builds the request that starts an upload, from the command line and the file's metadata.
fn build_upload_request(arguments: &AddArguments, metadata: &Metadata) -> Result<NewUpload, CommandError> {
    let description = describe_file(arguments)?;

    let query = PublishQuery {
        label: Some(arguments.label.clone()),
        group: arguments.group.clone(),
        to: arguments.to.clone(),
        only: arguments.only,
        lane: if matches!(arguments.lane, LaneArgument::Urgent) { Lane::Urgent } else { Lane::Normal },
        hold_s: arguments.hold,
        destroy_by: arguments.destroy_by.clone(),
        retention: arguments.retention.clone(),
        derived_from: inputs::parse_derived_from(&arguments.derived_from)?,
        plan_out: arguments.plan_out.is_some() || arguments.plan.is_some(),
        ..PublishQuery::default()
    };

    // The fingerprint lets a repeated command resume the upload, as long as the file is unchanged.
    let fingerprint = Some(compute_fingerprint(metadata));
    Ok(NewUpload { description, size: metadata.len(), query, fingerprint, tus_metadata: None })
}

/// Builds the attachment's description from the command line. It does not have the file's name.
fn describe_file(arguments: &AddArguments) -> Result<AttachmentDescription, CommandError> {
    let name = AttachmentDescription::withhold_name(&arguments.file.file_name().unwrap_or_default().to_string_lossy());
    Ok(AttachmentDescription {
        title: arguments.title.clone().unwrap_or_else(|| name.clone()),
        name,
        media_type: arguments.media_type.clone(),
        kind: arguments.kind,
        about: arguments.about.as_deref().map(str::to_lowercase),
        recorded_at: arguments.recorded.map(|time| time.0),
        licence: arguments.licence.clone(),
        geometry: arguments.geometry.as_deref().map(read_geometry).transpose()?,
    })
}

/// Identifies the file and detects writes to it from its metadata. Hashing it here as well would halve the upload speed.
fn compute_fingerprint(file: &Metadata) -> String {
    let times = [file.mtime(), file.mtime_nsec(), file.ctime(), file.ctime_nsec()];
    format!("{} {} {times:?}", file.ino(), file.len())
}

fn read_geometry(path: &Path) -> Result<Geometry, CommandError> {
    serde_json::from_slice(&files::read_file_or_stdin(path, GEOMETRY_BYTES_MAX)?).map_err(|error| {
        CommandError::input_error(path, error.to_string(), "it must hold one GeoJSON Point, LineString or Polygon")
    })
}
