//! Policy-enforced reads of stored objects, whatever their format.
//!
//! [`Access`] makes a [`Reader`] for one [`Principal`] and one surface. The reader asks the policy engine about every unit on every
//! read, and is the only source of an [`AuthorisedView`]. Gateways have no other way to an object's content.

mod account_id;
mod audit;
mod cache;
mod decision;
mod default_pap;
mod handle;
mod history;
mod prefetch;
mod principal;
mod reader;
mod service;

pub use account_id::AccountId;
pub use audit::{AccessRecord, Action};
pub use decision::{Grant, Visibility};
pub use default_pap::DefaultPap;
pub use handle::ObjectHandle;
pub use history::{Unavailable, UnitHistory};
pub use prefetch::prefetch;
pub use principal::Principal;
pub use reader::{ALL_OBJECTS, AuthorisedView, Reader, Step};
pub use service::{Access, AnchoringSummary, READERS_MAX};
