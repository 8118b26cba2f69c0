//! `cresset case` and `cresset object note`.

use clap::{Args, Subcommand};
use cresset_api::client::ControlClient;
use cresset_api::publish::print_published;
use cresset_api::{CommandResult, Output};
use cresset_hub::text::{format_utc_time, title_with_exercise_marker};

use super::text::{country_or_placeholder, escape_and_wrap_paragraph};
use crate::cases::{CaseDetail, CaseEntry, CaseFilter, CaseForm, CaseList, NoteForm, TimelineEntry};
use crate::control;

const OLDER: &str = "Older entries are left out.\n";

/// The subcommands of `cresset case`.
#[derive(Debug, Subcommand)]
pub enum CaseCommand {
    /// List joint cases, the most recently changed first.
    List {
        /// Only cases that are not closed.
        #[arg(long)]
        open: bool,
        /// Maximum number of cases to list.
        #[arg(long, value_name = "N", default_value_t = 100)]
        limit: usize,
    },
    /// Show a case with its objects, notes, requests and answers.
    Show {
        /// UUID of the case.
        id: String,
    },
    /// Open a case with other hubs.
    Open {
        /// Title of the case, on one line.
        #[arg(long, value_name = "TEXT")]
        title: String,
        /// What the case is about.
        #[arg(long, value_name = "TEXT")]
        description: Option<String>,
        /// clear, green, amber, amber+strict or red.
        #[arg(long, value_name = "TLP")]
        label: String,
        /// The other hubs that take part, by country or domain.
        #[arg(long, value_name = "HUBS", required = true)]
        to: Vec<String>,
        /// Mark the case as part of an exercise.
        #[arg(long)]
        exercise: bool,
        /// Show the plan, and release nothing.
        #[arg(long)]
        dry_run: bool,
    },
    /// Add an object, a note or both to a case. It goes to the hubs that hold the case and the object.
    Add {
        /// UUID of the case.
        case: String,
        /// UUID of the object to add.
        #[arg(long, value_name = "UUID")]
        object: Option<String>,
        /// The note.
        #[command(flatten)]
        note: NoteArguments,
    },
}

/// The subcommands of `cresset object note`.
#[derive(Debug, Subcommand)]
pub enum NoteCommand {
    /// List the notes on an object.
    List {
        /// UUID of the object.
        object: String,
    },
    /// Add a note to an object. It goes to the hubs that hold the object.
    Add {
        /// UUID of the object.
        object: String,
        /// The note.
        #[command(flatten)]
        note: NoteArguments,
    },
}

/// The options of a note.
#[derive(Debug, Args)]
pub struct NoteArguments {
    /// Text of the note.
    #[arg(long, value_name = "TEXT")]
    text: Option<String>,
    /// A stricter TLP than the inherited one.
    #[arg(long, value_name = "TLP")]
    label: Option<String>,
    /// Publish it as the next version of this hub's note or addition with this UUID.
    #[arg(long, value_name = "UUID")]
    replaces: Option<String>,
    /// Show the plan, and release nothing.
    #[arg(long)]
    dry_run: bool,
}

/// Runs `cresset case`.
pub fn run_case_command(client: &ControlClient, command: &CaseCommand, output: Output) -> CommandResult {
    match command {
        &CaseCommand::List { open, limit } => {
            output.print_success(&client.call(control::LIST_CASES, &CaseFilter { open, limit })?, format_case_list)
        }
        CaseCommand::Show { id } => {
            output.print_success(&client.call(control::SHOW_CASE.at(id), &())?, format_case_detail)
        }
        CaseCommand::Open { title, description, label, to, exercise, dry_run } => {
            let form = CaseForm {
                title: title.clone(),
                description: description.clone().unwrap_or_default(),
                label: label.clone(),
                to: to.clone(),
                exercise: *exercise,
            };
            print_published(&client.call(control::OPEN_CASE.with_parameter("dry_run", dry_run), &form)?, output)
        }
        CaseCommand::Add { case, object, note } => note.submit(client, case, object.as_deref(), output),
    }
}

/// Runs `cresset object note`.
pub fn run_note_command(client: &ControlClient, command: &NoteCommand, output: Output) -> CommandResult {
    match command {
        NoteCommand::List { object } => {
            let list = client.call(control::LIST_NOTES.at(object), &())?;
            output.print_success(&list, |list| format_timeline(&list.notes, list.more.then_some(OLDER), "No notes.\n"))
        }
        NoteCommand::Add { object, note } => note.submit(client, object, None, output),
    }
}

impl NoteArguments {
    fn submit(&self, client: &ControlClient, about: &str, object: Option<&str>, output: Output) -> CommandResult {
        let form = NoteForm {
            about: about.to_owned(),
            text: self.text.clone().unwrap_or_default(),
            object: object.unwrap_or_default().to_owned(),
            label: self.label.clone().unwrap_or_default(),
            replaces: self.replaces.clone().unwrap_or_default(),
        };
        print_published(&client.call(control::ADD_NOTE.with_parameter("dry_run", self.dry_run), &form)?, output)
    }
}

fn format_case_list(list: &CaseList) -> String {
    if list.cases.is_empty() {
        return "No cases. `cresset case open` opens one.".to_owned();
    }
    let more = if list.more { "There are more; raise --limit.\n" } else { "" };
    list.cases.iter().map(format_case_heading).collect::<String>() + more
}

fn format_case_heading(case: &CaseEntry) -> String {
    let state = if case.closed { "  closed" } else { "" };
    let line = format!(
        "{}  {}  from {}  {}{state}\n",
        case.id,
        format_utc_time(case.updated),
        country_or_placeholder(&case.from),
        case.tlp
    );
    line + &escape_and_wrap_paragraph(&title_with_exercise_marker(&case.title, case.exercise), 2)
}

fn format_case_detail(detail: &CaseDetail) -> String {
    let entries = format_timeline(&detail.timeline, detail.more.then_some(OLDER), "Nothing has been added.\n");
    format!("{}{}\n{entries}", format_case_heading(&detail.case), escape_and_wrap_paragraph(&detail.description, 2))
}

fn format_timeline(entries: &[TimelineEntry], first_line: Option<&str>, if_empty: &str) -> String {
    if entries.is_empty() {
        return if_empty.to_owned();
    }
    Vec::from_iter(first_line.map(str::to_owned).into_iter().chain(entries.iter().map(format_timeline_entry)))
        .join("\n")
}

fn format_timeline_entry(entry: &TimelineEntry) -> String {
    let kind = title_with_exercise_marker(entry.kind.label(), entry.exercise);
    let changed = if entry.changed { "  changed" } else { "" };
    let mut out = format!(
        "{}  {}  {}  {kind}  {}{changed}\n",
        format_utc_time(entry.at),
        country_or_placeholder(&entry.from),
        entry.tlp,
        entry.id
    );
    if let Some(object) = &entry.object {
        let title = title_with_exercise_marker(&object.title, object.exercise);
        out += &escape_and_wrap_paragraph(
            &format!("{} ({}, {}) {title}", object.id, country_or_placeholder(&object.from), object.tlp),
            2,
        );
    }
    out + &escape_and_wrap_paragraph(&entry.text, 4)
}
