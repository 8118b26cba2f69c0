//! Serves events as a MISP server does, by adding the fields that MISP clients expect to the rebuilt document.
//!
//! The native document is preserved, except for server-specific fields: numeric IDs, the host organisation and the distribution.
//! The distribution comes from the markings, never from the document.
//!
//! The conversion to STIX starts from a served event. What only the MISP gateway needs is in `cresset-misp-events`.

mod annotation_event;
mod conform;
mod event;
mod fields;
mod markings;
mod portions;
mod sharing_groups;
#[cfg(test)]
pub(crate) mod tests;
mod tree;

pub use self::event::{Organisation, ServedEvent, ServerContext, organisation_to_fields};
pub use self::fields::{
    EventName, Numbering, PORTABLE_PREFIX_BYTES, candidate_number, derive_v4_uuid, derive_v8_uuid, is_misp_uuid,
    make_uuids_portable, number_of, number_of_name, portable_uuid,
};
pub use annotation_event::{annotated_event_uuid, annotation_event_uuid, annotation_events, is_annotation_event};
pub use conform::ORIGINAL;
pub use event::{add_labels_and_complete_tags, append_local_tags};
pub use fields::{
    DELETABLE, DELETED, Fields, TITLE_MISSING, append_member, copy_selected_non_null_fields, is_true, members,
    members_mut, retain_members, scalar_to_string, set_defaults, set_fields, tag_names, text_field, timestamp_of,
    to_fields, uuid_at, uuid_of,
};
pub use markings::{ElementLabels, EventLabels};
pub use portions::EventPortions;
pub use tree::{Element, ElementKind, is_local, is_unexported};
