//! Notes and joint cases (`protocol-spec/17-alerts.md`, section 5).
//!
//! Both are MISP events, so they need no protocol of their own. A case is an event without attributes. A note, or an addition to a
//! case, is an annotation event of the hub that wrote it, and is derived from the objects that it names. This module reads them
//! and drafts their documents, which are published like any other, and sends a case's entries to the hubs that join it.

mod draft;
mod new_case;
mod notes;
mod work;

pub use self::draft::{CaseForm, HUBS_TAG_PREFIX, NoteForm, PublishDraft, format_hubs_tag};
pub use self::new_case::restate_case_hubs;
pub use self::notes::{
    CaseDetail, CaseEntry, CaseList, LinkedObject, NoteList, TimelineEntry, TimelineEntryKind, find_annotated_object,
    has_red_notes, list_object_notes,
};
pub use crate::case_identity::{DESCRIPTION_REPORT, is_case};
pub use notes::CaseFilter;
pub use work::CaseWork;
