//! The subcommands of `cresset report` that show and change the draft.

use std::path::PathBuf;

use clap::{ArgGroup, Args, Subcommand};
use cresset_api::client::ControlClient;
use cresset_api::{CommandError, CommandResult, Output, Table};

use super::request::{ReportScope, post_retrying_while_busy, read_text};
use crate::control::{CHANGE_DRAFT, ControlDraftRequest};
use crate::draft::{DraftChange, DraftView, EntryChange, EntryState, TextChange};
use crate::entries::split_and_sanitise_lines;

#[derive(Debug, Subcommand)]
pub(super) enum DraftCommand {
    /// Show the draft, and the entries that you can pin, drop or comment on.
    Draft(ReportScope),
    /// Write the draft's key points, actions or assessment.
    Write(WriteArguments),
    /// Make an entry or any object a key point, or move one.
    Pin {
        #[command(flatten)]
        entry: EntryArguments,
        /// Its place among the pinned entries, starting at 1 [default: last].
        #[arg(long, value_name = "NUMBER")]
        position: Option<usize>,
    },
    /// Leave an entry out of the report.
    Remove(EntryArguments),
    /// Comment on an entry.
    Comment {
        #[command(flatten)]
        entry: EntryArguments,
        /// The comment; an empty one deletes it.
        text: String,
    },
    /// Unpin an entry, or bring back a dropped one.
    Reset(EntryArguments),
    /// Delete the draft's texts, pins and comments, to start the next report.
    Clear(ReportScope),
}

#[derive(Debug, Args)]
pub(super) struct EntryArguments {
    /// An id from `cresset report draft`, such as an object's UUID or a CVE id.
    entry: String,
    #[command(flatten)]
    scope: ReportScope,
}

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("texts").args(["key_point", "action", "assessment", "label"]).required(true).multiple(true)))]
pub(super) struct WriteArguments {
    /// A key point. Repeat the option for more; together they replace the earlier ones.
    #[arg(long, value_name = "TEXT")]
    key_point: Vec<String>,
    /// Something that readers should do. Repeat the option for more; together they replace the earlier ones.
    #[arg(long, value_name = "TEXT")]
    action: Vec<String>,
    /// A text file with your assessment; `-` for standard input.
    #[arg(long, value_name = "FILE")]
    assessment: Option<PathBuf>,
    /// The TLP of the draft's texts and comments [default: as before; green in a new draft].
    #[arg(long, value_name = "TLP")]
    label: Option<String>,
    #[command(flatten)]
    scope: ReportScope,
}

/// Sends the subcommand's change to the hub, and prints the resulting draft.
pub(super) fn run_draft_command(client: &ControlClient, command: &DraftCommand, output: Output) -> CommandResult {
    let scope = command.scope();
    let change = DraftChange { report: scope.to_request(), ..command.to_change()? };
    let request = ControlDraftRequest { account: scope.account.clone(), change };

    let lists_all = matches!(command, DraftCommand::Draft(_));
    output.print_success(&post_retrying_while_busy(client, CHANGE_DRAFT, &request)?, |draft| {
        let listed = if lists_all { format_entries(draft, EntryState::Listed, "Other entries") } else { String::new() };
        let warnings: String = draft.warnings.iter().map(|warning| format!("\n{warning}")).collect();
        format!(
            "{}{listed}{warnings}\nfor the report, run `cresset report --draft --out week.html`\n",
            format_texts_and_decisions(draft)
        )
    })
}

impl DraftCommand {
    fn scope(&self) -> &ReportScope {
        match self {
            Self::Draft(scope) | Self::Clear(scope) => scope,
            Self::Pin { entry, .. } | Self::Remove(entry) | Self::Reset(entry) | Self::Comment { entry, .. } => {
                &entry.scope
            }
            Self::Write(texts) => &texts.scope,
        }
    }

    /// Returns the change that the subcommand asks for, without its period and audience.
    fn to_change(&self) -> Result<DraftChange, CommandError> {
        let mut change = DraftChange::default();
        match self {
            Self::Draft(_) => {}
            Self::Pin { entry, position } => {
                change.entry = Some(EntryChange { position: *position, ..entry.to_change(Some(EntryState::Pinned)) });
            }
            Self::Remove(entry) => change.entry = Some(entry.to_change(Some(EntryState::Dropped))),
            Self::Reset(entry) => change.entry = Some(entry.to_change(Some(EntryState::Listed))),
            Self::Comment { entry, text } => {
                change.entry = Some(EntryChange { comment: Some(text.clone()), ..entry.to_change(None) });
            }
            Self::Write(texts) => change.texts = Some(texts.to_change()?),
            Self::Clear(_) => change.clear = true,
        }
        Ok(change)
    }
}

impl EntryArguments {
    fn to_change(&self, state: Option<EntryState>) -> EntryChange {
        EntryChange { id: self.entry.clone(), state, position: None, comment: None }
    }
}

impl WriteArguments {
    fn to_change(&self) -> Result<TextChange, CommandError> {
        let join_lines = |items: &[String]| if items.is_empty() { None } else { Some(items.join("\n")) };
        Ok(TextChange {
            key_points: join_lines(&self.key_point),
            actions: join_lines(&self.action),
            assessment: self.assessment.as_deref().map(read_text).transpose()?,
            label: self.label.clone(),
            revision: None,
        })
    }
}

fn format_texts_and_decisions(draft: &DraftView) -> String {
    let mut out = format!("Draft of the situation report; its texts are {}\n", draft.label);
    for (title, text) in
        [("Key points", &draft.key_points), ("What to do", &draft.actions), ("Assessment", &draft.assessment)]
    {
        let mut table = Table::new(4);
        split_and_sanitise_lines(text).iter().for_each(|line| table.add_row([line]));
        out += &table.render_section(title);
    }
    out + &format_entries(draft, EntryState::Pinned, "Pinned") + &format_entries(draft, EntryState::Dropped, "Dropped")
}

fn format_entries(draft: &DraftView, state: EntryState, title: &str) -> String {
    let mut table = Table::new(4);
    for entry in draft.entries.iter().filter(|entry| entry.state == state) {
        table.add_row([&entry.id, &entry.headline]);
        if let Some(comment) = &entry.comment {
            table.add_row(["", &format!("comment: {}", comment.replace('\n', " "))]);
        }
    }
    table.render_section(title)
}
