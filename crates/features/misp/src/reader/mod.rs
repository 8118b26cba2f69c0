//! MISP events as one account sees them.
//!
//! The hub's reader decides what is visible. [`EventReader`] turns the result into MISP's form, and adds what only this gateway knows:
//! drafts, local tags, numeric ids, annotations of other organisations, tombstones for servers that pull, and objects of other formats as events.

mod annotations;
mod arrival_updates;
mod arrivals;
mod caches;
mod converted;
mod drafts;
mod endings;
mod etags;
mod events;
mod fetches;
mod history;
mod index;
mod listing;
mod outlines;
mod pages;
mod published;
mod quarantine;
mod query;
mod read_ahead;
mod related;
mod sightings;
mod sync;
mod timestamps;
mod view;

pub(crate) use arrival_updates::TimeUse;
pub(crate) use drafts::{OVERTAKEN, VisibleDrafts};
pub(crate) use endings::Ending;
pub(crate) use etags::ListWithEtag;
pub use events::{EventReader, MispEventService};
pub(crate) use index::IndexExtract;
pub(crate) use listing::{ListedEvent, ListingScope};
pub(crate) use related::RelatedEvents;
pub(crate) use sightings::SightingReporterScope;
pub(crate) use sync::{EventContext, EventFingerprint, KnownElements};
pub(crate) use timestamps::LastFetches;
pub(crate) use view::EventView;
