//! Policy-enforced reads of stored objects, whatever their format.
//!
//! [`Access`] makes a [`Reader`] for one [`Principal`] and one [`Output`]. The reader asks the policy engine about every unit on every
//! read, and is the only source of an [`AuthorisedView`]. Gateways have no other way to an object's content.
//!
//! Decisions use the catalog's summaries, so an object is opened only to return it or to confirm a match, and never if it is
//! hidden. The exception is a principal with assets, which must be compared with the victim values in the object.

mod account_id;
mod attachment;
mod audit;
mod batch;
mod boundary;
mod cache;
mod changes;
mod contacts;
mod correlation;
mod decision;
mod default_pap;
mod handle;
mod history;
mod inventory;
mod lineage;
mod list;
mod narrowing;
mod output;
mod principal;
mod reach;
mod reader;
mod service;
mod timeline;
mod transfer;

pub use account_id::AccountId;
pub use attachment::AuthorisedManifest;
pub use audit::{AccessRecord, Action};
pub use boundary::Boundary;
pub use cache::Memo;
pub use changes::Checkpoint;
pub use correlation::{COMMON_ABOVE, Correlation, FEATURES_MAX, Hit, RELATED_MAX, Shared};
pub use decision::{Grant, Visibility};
pub use default_pap::DefaultPap;
pub use handle::ObjectHandle;
pub use history::{Unavailable, UnitHistory};
pub use inventory::{ChangePage, LiveVersion};
pub use list::{Description, Listed};
pub use output::{Marks, Output};
pub use principal::Principal;
pub use reader::{ALL_OBJECTS, AuthorisedView, Reader, Step};
pub use service::{Access, AnchoringSummary, READERS_MAX};
pub use transfer::{Delivered, Disclosure, Examined, Offer, Opened, Publication, TransferReader, VerifiableView};

pub use crate::catalog::{Direction, Feed, Follower, Found, Matcher, Position, Query, Removal, Term, Timeline};
