//! Notes and joint cases (`protocol-spec/17-alerts.md`, section 5).
//!
//! Both are MISP events, so they need no protocol of their own. A case is an event without attributes. A note, or an addition to a
//! case, is an annotation event of the hub that wrote it, and is derived from the objects that it names. This module reads them
//! and drafts their documents, which are published like any other, and sends a case's entries to the hubs that join it.

mod draft;
mod forms;
mod labels;
mod new_case;
mod newcomers;
mod notes;
mod read;
mod views;
mod work;

pub use crate::case_identity::{DESCRIPTION_REPORT, is_case};
pub use draft::PublishDraft;
pub use forms::{CaseForm, NoteForm};
pub use labels::{HUBS_TAG_PREFIX, format_hubs_tag};
pub use notes::{find_annotated_object, has_red_notes, list_object_notes};
pub use read::CaseFilter;
pub use views::{CaseDetail, CaseEntry, CaseList, LinkedObject, NoteList, TimelineEntry, TimelineEntryKind};
pub use work::CaseWork;
