//! Searches, merges, annotates and exports events as a MISP server does, without I/O.
//!
//! It works on the [served events](cresset_interop::misp::served) of `cresset-interop`, to which its traits add methods. It is a
//! crate of its own because it computes: it is optimised, and the gateway `cresset-misp` is not.

mod annotations;
mod clusters;
mod contribution;
mod criteria;
mod deleted;
mod draft;
mod edits;
mod for_server;
mod galaxies;
mod history;
mod index;
mod merge;
mod packed;
mod placeholders;
mod plain_search;
mod pushed;
mod raw;
mod restrictions;
mod revision;
mod sighting;
mod split;
mod table;
mod terms;
#[cfg(test)]
mod tests;

pub use annotations::{
    Annotated, Annotation, AnnotationError, AnnotationTarget, Annotator, NewAnnotation, new_annotation_event,
};
pub use clusters::{ClusterError, CustomCluster, PushedClusters, WithClusters};
pub use contribution::{Contribution, Creator};
pub use criteria::{
    IndexFeature, IndexSelection, Page, RestSearchScope, ResultOrder, SearchCriteria, SightingCriteria, SortKey,
    TagCriteria, refuse_unknown,
};
pub use deleted::{empty_file, forget_all, forget_deleted, has_file, nothing_said};
pub use draft::Draft;
pub use edits::{Editable, ElementAddition, ElementEdit, ElementList};
pub use for_server::{ForServer, lower_distribution, unstamp_deleted_objects};
pub use galaxies::{Galaxies, Taxonomy, TaxonomyError};
pub use history::{DocumentWriter, EventHistory, EventOutline};
pub use index::{IndexEntry, IndexPart, PackedEntry, shorten_title};
pub use merge::{MergeContext, MergeError, MergedEvent, merge_packed};
pub use packed::{PackedEvent, PackedServedEvent};
pub use placeholders::Placeholders;
pub use plain_search::plain_matches;
pub use pushed::{has_push_mark, restore_pushed_distribution};
pub use restrictions::DraftRestrictions;
pub use revision::{Revision, stated_version};
pub use sighting::{
    ServedSighting, SightingReport, SightingReportSubject, SightingsByAttribute, WithSightings, pushed_sightings,
};
pub use split::{EventMember, SplitEvent, join_event, member_of};
pub use table::CsvColumns;
pub use terms::CriteriaError;
