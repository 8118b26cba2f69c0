//! The inbox: the work queue in sections, and the new hits of a person's saved searches.

use askama::Template;
use axum::Extension;
use cresset_alerts::Severity;
use cresset_analysis::pages::SavedSearchCards;
use cresset_control::inbox::types::InboxEntry;
use cresset_gateway::work::{WorkItem, WorkKind, WorkState};
use cresset_ui::text::humanise_identifier;
use cresset_ui::{Page, PageResult, Viewer, render};

use super::handover::Queue;
use crate::navigation;

#[derive(Template)]
#[template(path = "inbox.html")]
struct InboxPage {
    page: Page,
    /// Only those that have entries.
    sections: Vec<(Section, Vec<InboxEntry>)>,
    omitted: usize,
    saved: SavedSearchCards,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Section {
    Calls,
    Warnings,
    Decisions,
    News,
    AbsentHubs,
    Connections,
    InHand,
}

impl Section {
    const ALL: [Self; 7] =
        [Self::Calls, Self::Warnings, Self::Decisions, Self::News, Self::AbsentHubs, Self::Connections, Self::InHand];

    fn of(item: &WorkItem) -> Self {
        match (item.state, item.kind) {
            (WorkState::InHand | WorkState::Closed, _) => Self::InHand,
            (WorkState::Unread, _) => Self::News,
            (WorkState::Waiting, WorkKind::Escalation) => Self::Calls,
            (WorkState::Waiting, WorkKind::Alert) => Self::Warnings,
            (WorkState::Waiting, WorkKind::AbsentHub) => Self::AbsentHubs,
            (WorkState::Waiting, WorkKind::Connection) => Self::Connections,
            (WorkState::Waiting, _) => Self::Decisions,
        }
    }

    fn heading(&self) -> &'static str {
        match self {
            Self::Calls => "Hubs to call",
            Self::Warnings => "Warnings to acknowledge",
            Self::Decisions => "Requests and decisions",
            Self::News => "To read",
            Self::AbsentHubs => "Absent hubs",
            Self::Connections => "Failing connections",
            Self::InHand => "In hand",
        }
    }
}

pub(super) async fn show_inbox(Extension(queue): Queue, viewer: Viewer) -> PageResult {
    let page = viewer.new_page(navigation::INBOX, "Inbox");
    let context = viewer.context().clone();
    let reading = viewer.read(move |reader| {
        let inbox = queue.list(reader)?;
        let saved = SavedSearchCards::new(&context, reader, &page)?;
        Ok(InboxPage { page, sections: group_into_sections(&inbox.items), omitted: inbox.omitted, saved })
    });
    render(&reading.await?)
}

fn group_into_sections(entries: &[InboxEntry]) -> Vec<(Section, Vec<InboxEntry>)> {
    let entries_of =
        |section| Vec::from_iter(entries.iter().filter(|entry| Section::of(&entry.item) == section).cloned());
    Section::ALL.into_iter().map(|section| (section, entries_of(section))).filter(|(_, all)| !all.is_empty()).collect()
}

impl InboxPage {
    /// The CSS classes and the text of a row's badge.
    fn badge(&self, entry: &InboxEntry) -> (&'static str, String) {
        let item = &entry.item;
        match (item.severity, item.kind) {
            (Some(Severity::Critical), _) => ("severity bad solid", "Critical".to_owned()),
            (Some(Severity::High), _) => ("severity bad", "High".to_owned()),
            (Some(Severity::Medium), _) => ("severity warn", "Medium".to_owned()),
            (Some(Severity::Low), _) => ("severity idle", "Low".to_owned()),
            (None, WorkKind::Alert | WorkKind::Escalation) => ("severity", "Sealed".to_owned()),
            (None, WorkKind::Hold) => ("", "On hold".to_owned()),
            (None, WorkKind::AbsentHub) => ("warn", "Away".to_owned()),
            (None, WorkKind::Connection) => ("warn", "Failing".to_owned()),
            (None, kind) => ("", humanise_identifier(kind)),
        }
    }

    /// A TLP:RED alert has no severity here, and must be opened before it is acknowledged.
    fn offers_acknowledgement(&self, entry: &InboxEntry) -> bool {
        self.page.handles_alerts && Section::of(&entry.item) == Section::Warnings && entry.item.severity.is_some()
    }

    fn offers_done(&self, entry: &InboxEntry) -> bool {
        self.page.may_act && Section::of(&entry.item) == Section::InHand
    }

    fn is_unread(&self, entry: &InboxEntry) -> bool {
        entry.item.state == WorkState::Unread
    }

    fn is_absent_hub(&self, entry: &InboxEntry) -> bool {
        entry.item.kind == WorkKind::AbsentHub
    }
}
