//! MISP events as one account sees them.
//!
//! The hub's reader decides what is visible. [`EventReader`] turns the result into MISP's form, and adds what only this gateway knows:
//! drafts, local tags, numeric ids, annotations of other organisations, tombstones for servers that pull, and objects of other formats as events.

mod annotations;
mod arrivals;
mod drafts;
mod events;
mod history;
mod index;
mod listing;
mod published;
mod sync;
mod timestamps;
mod view;

pub(crate) use self::arrivals::{Ending, TimeUse};
pub(crate) use self::index::{IndexExtract, ListWithEtag};
pub(crate) use self::published::RelatedEvents;
pub(crate) use annotations::SightingReporterScope;
pub(crate) use drafts::{OVERTAKEN, VisibleDrafts};
pub use events::{EventReader, MispEventService};
pub(crate) use listing::{ListedEvent, ListingScope};
pub(crate) use sync::{EventContext, EventFingerprint, KnownElements};
pub(crate) use timestamps::LastFetches;
pub(crate) use view::EventView;
