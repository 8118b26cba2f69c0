//! Policy-enforced reads of stored objects, whatever their format.
//!
//! [`AccessService`] makes a [`Reader`] for one [`Principal`] and one [`OutputTarget`]. The reader asks the policy engine about every unit on every
//! read, and is the only source of an [`AuthorisedView`]. Gateways have no other way to an object's content.
//!
//! Decisions use the catalog's summaries, so an object is opened only to return it or to confirm a match, and never if it is
//! hidden. The exception is a principal with assets, which must be compared with the victim values in the object.
//!
//! Start with [`Reader::open`] in `open.rs`, which lists the steps of a read and what it refuses.

mod attachment;
mod changes;
mod contacts;
mod correlation;
mod extracts;
mod grant;
mod handle;
mod history;
mod lineage;
mod list;
mod memos;
mod open;
mod output;
mod reach;
mod reader;
mod service;
mod sources;
mod transfer;

pub use crate::activity::{AccessAction, AccessRecord, AccountId};
pub use crate::catalog::{
    DraftProfile, Feed, Follower, Query, RemovedVersion, ScanDirection, SearchTerm, TermMatcher, TimePosition,
    TimelineQuery, ValueMatches,
};
pub use attachment::AuthorisedManifest;
pub use changes::{ChangePage, LiveVersion, ReadCheckpoint};
pub use correlation::{
    COMMON_ABOVE, Correlation, CorrelationHit, EntityTerms, FEATURES_MAX, NameMatch, ObjectNames, RELATED_MAX,
    SharedFeature,
};
#[cfg(test)]
pub(crate) use extracts::load_decryptable_layer_rows;
pub use extracts::{Extract, ExtractKind, Extracted, Extractor, RowWriter, ScannedObject};
pub use grant::{ReadGrant, Visibility};
pub use handle::{Memo, ObjectHandle};
pub use history::{Unavailability, UnitHistory, VersionStatus};
pub use lineage::InheritedMarkings;
pub use list::{ObjectDescription, VisibleObject};
pub use open::AuthorisedView;
pub use output::{CarriedMarkings, Exit, OutputTarget, READERS_MAX, ReadLane, TransferBoundary};
pub use reach::ObjectTimes;
pub use reader::{ALL_OBJECTS, Principal, Reader, ScanStep};
pub use service::{AccessService, AnchoringSummary, DefaultPap, GrowthLimit, HeldBackObject, HeldBackObjects};
pub use sources::{ObjectSource, Reporter, SourceGrouper, SourceGroups};
pub use transfer::{
    DeliveredVersions, OpenOfferOutcome, OriginPublication, TransferAssessment, TransferDisclosure, TransferOffer,
    TransferReader, VerifiableView,
};
