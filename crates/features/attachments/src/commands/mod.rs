//! `cresset object attachment`.

mod add;
mod get;
mod progress;

use clap::Subcommand;
use cresset_api::client::{ClientError, ControlClient};
use cresset_api::error::ErrorCode;
use cresset_api::output::format_byte_size;
use cresset_api::{CommandResult, Output};
use cresset_hub::text::escape_untrusted;

use crate::control::{self, AttachmentList, AttachmentQuery, DropContentResponse};
use crate::https::{AttachmentSummary, ContentState};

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
    Approve(get::ApproveArguments),
    /// List attachments, and whether their content is at this hub.
    List(AttachmentQuery),
    /// Fetch the content from its origin if necessary, and save it. Repeat the command to resume it.
    Get(get::GetArguments),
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
        AttachmentCommand::Approve(arguments) => get::run_approve_command(client, arguments, output),
        AttachmentCommand::List(query) => output.print_success(&client.call(control::LIST, query)?, format_list),
        AttachmentCommand::Get(arguments) => get::run_get_command(client, arguments, output),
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
