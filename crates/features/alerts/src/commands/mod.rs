//! `cresset alert`, `cresset case` and `cresset object note`.
//!
//! The hub validates the arguments, so that all interfaces report the same errors.

mod cases;
mod text;

use std::path::PathBuf;

use clap::{Args, Subcommand};
use cresset_api::client::ControlClient;
use cresset_api::{CommandError, CommandResult, ExitCode, Output, files};
use cresset_interop::alert::MessageKind;
use serde_json::Value;

use crate::control;
use crate::forms::{AlertForm, ClearForm, EarlyWarningForm, FORM_BYTES_MAX, MessageForm, SensorForm, UpdateForm};
use crate::views::{AlertFilter, AlertSendResult};

pub use self::cases::{CaseCommand, NoteCommand, run_case_command, run_note_command};

/// The subcommands of `cresset alert`.
#[derive(Debug, Subcommand)]
pub enum AlertCommand {
    /// Send an alert or a sensor report.
    Send(Box<SendArguments>),
    /// List alerts, newest first, with the contacts to call for overdue acknowledgements.
    List {
        /// Only alerts without an all-clear.
        #[arg(long)]
        open: bool,
        /// Maximum number of alerts to list.
        #[arg(long, value_name = "N", default_value_t = 50)]
        limit: usize,
    },
    /// Show an alert, and who has received and acknowledged it.
    Show {
        /// UUID of the alert.
        id: String,
    },
    /// Acknowledge an alert: tell its sender that a person at this hub has seen it.
    Ack {
        /// UUID of the alert.
        id: String,
    },
    /// Update an alert that this hub sent. The label and the recipients stay the same.
    Update(Box<UpdateArguments>),
    /// Give the all-clear for an alert that this hub sent.
    Clear {
        /// UUID of the alert.
        id: String,
        /// Reason for the all-clear.
        #[arg(long, value_name = "TEXT")]
        note: Option<String>,
    },
    /// Prepare the early warning for the CSIRTs network and EU-CyCLONe; send it with --send.
    EarlyWarning {
        /// UUID of the alert.
        id: String,
        /// Send the early warning instead of showing a draft.
        #[arg(long)]
        send: bool,
        /// Title to use instead of the alert's.
        #[arg(long, value_name = "TEXT")]
        title: Option<String>,
        /// Description to use instead of the alert's.
        #[arg(long, value_name = "TEXT")]
        description: Option<String>,
        /// Your assessment.
        #[arg(long, value_name = "TEXT")]
        note: Option<String>,
    },
    /// Ask other hubs for information.
    Ask {
        /// UUID of the object or alert that the request is about.
        about: Option<String>,
        /// The message.
        #[command(flatten)]
        message: MessageArguments,
    },
    /// Answer a request for information.
    Answer {
        /// UUID of the request.
        request: String,
        /// The message.
        #[command(flatten)]
        message: MessageArguments,
        /// Also send the answer to the other hubs that hold the object which the request is about.
        #[arg(long, conflicts_with = "to")]
        all_holders: bool,
    },
    /// Report an object, or one part of it such as an attribute, as a false positive.
    FalsePositive {
        /// UUID of the object.
        object: String,
        /// The message.
        #[command(flatten)]
        message: MessageArguments,
    },
    /// List requests, answers and false-positive reports.
    Messages {
        /// Only messages about this object or request.
        #[arg(conflicts_with_all = ["open", "limit"])]
        about: Option<String>,
        /// Only other hubs' requests that this hub has not answered.
        #[arg(long)]
        open: bool,
        /// Maximum number of messages to list.
        #[arg(long, value_name = "N", default_value_t = 50)]
        limit: usize,
    },
}

#[derive(Debug, Args)]
pub struct SendArguments {
    /// Title of the alert, on one line.
    #[arg(long, value_name = "TEXT")]
    title: String,
    /// low, medium, high or critical.
    #[arg(long)]
    severity: String,
    /// clear, green, amber, amber+strict or red.
    #[arg(long, value_name = "TLP")]
    label: String,
    /// Only these hubs, by country or domain. AMBER needs this or --group; RED needs this.
    #[arg(long, value_name = "HUBS")]
    to: Vec<String>,
    /// Only the members of these sharing groups.
    #[arg(long, value_name = "GROUPS")]
    group: Vec<String>,
    /// When you became aware: a time, or how long ago, such as 20m [default: now].
    #[arg(long, value_name = "WHEN")]
    aware_at: Option<String>,
    /// Mark the alert as part of an exercise.
    #[arg(long)]
    exercise: bool,
    #[command(flatten)]
    details: AlertDetailArguments,
}

#[derive(Debug, Args)]
pub struct UpdateArguments {
    /// UUID of the alert.
    id: String,
    /// What changed.
    #[arg(long, value_name = "TEXT")]
    note: Option<String>,
    /// A new title.
    #[arg(long, value_name = "TEXT")]
    title: Option<String>,
    /// A new severity.
    #[arg(long)]
    severity: Option<String>,
    #[command(flatten)]
    details: AlertDetailArguments,
}

/// Options shared by new alerts and updates.
#[derive(Debug, Args)]
struct AlertDetailArguments {
    /// Description, as plain text.
    #[arg(long, value_name = "TEXT")]
    description: Option<String>,
    /// threat, vulnerability, incident, large-scale, sensor or other.
    #[arg(long)]
    kind: Option<String>,
    /// Affected NIS2 sectors, such as energy,health; or undersea. In an update, `none` removes them.
    #[arg(long, visible_alias = "sectors", value_name = "SECTORS")]
    sector: Vec<String>,
    /// Affected countries, such as EE,FI.
    #[arg(long, visible_alias = "countries", value_name = "COUNTRIES")]
    country: Vec<String>,
    /// UUIDs of objects with the details.
    #[arg(long, value_name = "UUIDS")]
    related: Vec<String>,
    /// Acknowledgement deadline: a time, a duration or none. New alerts default to 15m if critical and 1h if high.
    #[arg(long, value_name = "WHEN")]
    acknowledge_by: Option<String>,
    /// For a sensor report: the kind of sensor, such as das, sonar or ais.
    #[arg(long, value_name = "KIND", requires = "geometry")]
    sensor: Option<String>,
    /// For a sensor report: a GeoJSON file with a point, line or area.
    #[arg(long, value_name = "FILE", requires = "sensor")]
    geometry: Option<PathBuf>,
    /// For a sensor report: the cable, pipeline or site.
    #[arg(long, value_name = "TEXT", requires = "sensor")]
    asset: Option<String>,
    /// For a sensor report: a reference to imagery; may be repeated.
    #[arg(long, value_name = "URL", requires = "sensor")]
    imagery: Vec<String>,
}

#[derive(Debug, Args)]
pub struct MessageArguments {
    /// Text of the message.
    #[arg(long, value_name = "TEXT")]
    text: String,
    /// UUID of one unit of the object, such as a MISP attribute.
    #[arg(long, value_name = "UUID")]
    unit: Option<String>,
    /// A stricter TLP than the object's; required without an object.
    #[arg(long, value_name = "TLP")]
    label: Option<String>,
    /// Only these hubs of the object's audience.
    #[arg(long, value_name = "HUBS")]
    to: Vec<String>,
}

/// The examples that `--help` shows.
pub const EXAMPLES: &[&str] = &[
    "cresset alert send --title \"Wiper in energy grids\" --severity high --label green --sector energy",
    "cresset alert list --open",
    "cresset alert show 5f1c2d8e-0d3c-4a3d-9f5e-1f0a2b3c4d5e",
    "cresset alert ack 5f1c2d8e-0d3c-4a3d-9f5e-1f0a2b3c4d5e",
    "cresset alert update 5f1c2d8e-0d3c-4a3d-9f5e-1f0a2b3c4d5e --severity critical",
    "cresset alert clear 5f1c2d8e-0d3c-4a3d-9f5e-1f0a2b3c4d5e",
    "cresset alert early-warning 5f1c2d8e-0d3c-4a3d-9f5e-1f0a2b3c4d5e --send",
    "cresset alert ask 5f1c2d8e-0d3c-4a3d-9f5e-1f0a2b3c4d5e --text \"Which versions?\"",
    "cresset alert answer 5f1c2d8e-0d3c-4a3d-9f5e-1f0a2b3c4d5e --text \"All before 4.2\"",
    "cresset alert false-positive 5f1c2d8e-0d3c-4a3d-9f5e-1f0a2b3c4d5e --text \"A public resolver\"",
    "cresset alert messages --open",
    "cresset case list --open",
    "cresset case show ca5ef11e-0d3c-4c3d-a55e-1f0a2b3c4d5e",
    "cresset case open --title \"Phishing against grid operators\" --label amber --to EE,LU",
    "cresset case add ca5ef11e-0d3c-4c3d-a55e-1f0a2b3c4d5e --object 5f1c2d8e-0d3c-4a3d-9f5e-1f0a2b3c4d5e",
    "cresset object note list 5f1c2d8e-0d3c-4a3d-9f5e-1f0a2b3c4d5e",
    "cresset object note add 5f1c2d8e-0d3c-4a3d-9f5e-1f0a2b3c4d5e --text \"Sinkholed since Monday\"",
];

/// Runs `cresset alert`: sends the subcommand to the hub's control socket, and prints the response.
///
/// Duty officers use it to warn other hubs and to respond to their warnings. The running hub does the work; each
/// arm only builds a request and chooses how to format the answer.
pub fn run_alert_command(client: &ControlClient, command: &AlertCommand, output: Output) -> CommandResult {
    match command {
        AlertCommand::Send(arguments) => {
            let sent = client.call(control::SEND_ALERT, &build_alert_form(arguments)?)?;
            Ok(print_sent("Alert", &sent, output))
        }
        AlertCommand::List { open, limit } => {
            let alerts = client.call(control::LIST_ALERTS, &AlertFilter { open: *open, since: None, limit: *limit })?;
            output.print_success(&alerts, text::format_alert_list)
        }
        AlertCommand::Show { id } => {
            output.print_success(&client.call(control::SHOW_ALERT.at(id), &())?, text::format_alert_detail)
        }
        AlertCommand::Ack { id } => {
            output.print_success(&client.call(control::ACKNOWLEDGE.at(id), &())?, text::format_acknowledgement)
        }

        // An update and the closing all-clear are later versions of an alert that this hub has sent.
        AlertCommand::Update(arguments) => {
            let sent = client.call(control::UPDATE_ALERT.at(&arguments.id), &build_update_form(arguments)?)?;
            Ok(print_sent("Update of alert", &sent, output))
        }
        AlertCommand::Clear { id, note } => {
            let sent = client.call(control::CLEAR_ALERT.at(id), &ClearForm { note: text_or_empty(note) })?;
            Ok(print_sent("All-clear for alert", &sent, output))
        }

        // Pass an alert on to the EU's crisis networks. Without `--send`, this is only a preview.
        AlertCommand::EarlyWarning { id, send, title, description, note } => {
            let form = EarlyWarningForm {
                title: text_or_empty(title),
                description: text_or_empty(description),
                note: text_or_empty(note),
            };
            send_or_preview_early_warning(client, id, &form, *send, output)
        }

        // The rest deal with messages between hubs: questions, answers and reports of false positives.
        AlertCommand::Ask { about, message } => {
            let form = build_message_form(MessageKind::Request, about.as_ref(), message);
            send_message(client, MessageKind::Request, &form, output)
        }
        AlertCommand::Answer { request, message, all_holders } => {
            let mut form = build_message_form(MessageKind::Answer, Some(request), message);

            // The answer may also go to every hub that has the object in question.
            form.all_holders = *all_holders;
            send_message(client, MessageKind::Answer, &form, output)
        }
        AlertCommand::FalsePositive { object, message } => {
            let form = build_message_form(MessageKind::FalsePositive, Some(object), message);
            send_message(client, MessageKind::FalsePositive, &form, output)
        }
        AlertCommand::Messages { about, open, limit } => {
            let messages = match about {
                Some(about) => client.call(control::SHOW_THREAD.at(about), &())?,
                None => {
                    client.call(control::LIST_MESSAGES, &AlertFilter { open: *open, since: None, limit: *limit })?
                }
            };
            output.print_success(&messages, text::format_message_list)
        }
    }
}

/// Sends an early warning, or without `send` only shows its draft.
fn send_or_preview_early_warning(
    client: &ControlClient,
    id: &str,
    form: &EarlyWarningForm,
    send: bool,
    output: Output,
) -> CommandResult {
    if send {
        let sent = client.call(control::SEND_EARLY_WARNING.at(id), form)?;
        output.print_success(&sent, text::format_early_warning_result)
    } else {
        let draft = client.call(control::DRAFT_EARLY_WARNING.at(id), form)?;
        output.print_success(&draft, text::format_early_warning_draft)
    }
}

fn send_message(client: &ControlClient, kind: MessageKind, form: &MessageForm, output: Output) -> CommandResult {
    let sent = client.call(control::SEND_MESSAGE, form)?;
    Ok(print_sent(text::message_kind_label(kind), &sent, output))
}

fn print_sent(what: &str, sent: &AlertSendResult, output: Output) -> ExitCode {
    output.print(sent, |sent| text::format_send_outcome(what, sent, "sent to no other hub"));
    if sent.waiting.is_some() { ExitCode::Pending } else { ExitCode::Ok }
}

fn text_or_empty(text: &Option<String>) -> String {
    text.clone().unwrap_or_default()
}

fn build_alert_form(arguments: &SendArguments) -> Result<AlertForm, CommandError> {
    let details = &arguments.details;
    Ok(AlertForm {
        id: String::new(),
        title: arguments.title.clone(),
        description: text_or_empty(&details.description),
        severity: arguments.severity.clone(),
        kind: text_or_empty(&details.kind),
        label: arguments.label.clone(),
        sectors: details.sector.clone(),
        countries: details.country.clone(),
        aware_at: text_or_empty(&arguments.aware_at),
        acknowledge_by: text_or_empty(&details.acknowledge_by),
        related: details.related.clone(),
        exercise: arguments.exercise,
        to: arguments.to.clone(),
        groups: arguments.group.clone(),
        sensor: build_sensor_form(details)?,
    })
}

fn build_update_form(arguments: &UpdateArguments) -> Result<UpdateForm, CommandError> {
    let details = &arguments.details;
    Ok(UpdateForm {
        note: text_or_empty(&arguments.note),
        title: text_or_empty(&arguments.title),
        description: text_or_empty(&details.description),
        severity: text_or_empty(&arguments.severity),
        kind: text_or_empty(&details.kind),
        sectors: details.sector.clone(),
        countries: details.country.clone(),
        related: details.related.clone(),
        acknowledge_by: text_or_empty(&details.acknowledge_by),
        sensor: build_sensor_form(details)?,
    })
}

fn build_sensor_form(details: &AlertDetailArguments) -> Result<Option<SensorForm>, CommandError> {
    let Some(file) = &details.geometry else { return Ok(None) };
    // Send invalid JSON as `false`, so that the hub's validation error describes the expected geometry.
    let geometry =
        serde_json::from_slice(&files::read_file_or_stdin(file, FORM_BYTES_MAX / 2)?).unwrap_or(Value::Bool(false));
    let imagery = details.imagery.clone();
    Ok(Some(SensorForm {
        kind: text_or_empty(&details.sensor),
        asset: text_or_empty(&details.asset),
        geometry,
        imagery,
    }))
}

fn build_message_form(kind: MessageKind, about: Option<&String>, arguments: &MessageArguments) -> MessageForm {
    MessageForm {
        kind: kind.name().to_owned(),
        about: about.cloned().unwrap_or_default(),
        unit: text_or_empty(&arguments.unit),
        text: arguments.text.clone(),
        label: text_or_empty(&arguments.label),
        to: arguments.to.clone(),
        all_holders: false,
    }
}
