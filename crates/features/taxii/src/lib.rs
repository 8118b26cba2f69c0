//! TAXII 2.1: a server at `/taxii2/` that offers every stored object as STIX, and a client that polls other servers.
//!
//! A *document* is an object of the hub, in any format; an *object* is one of the STIX objects that it holds or converts to. Each
//! envelope that is posted or polled becomes one document.
//!
//! The crate is internal to the node: its API may change in any release.

mod api;
pub mod client;
pub mod commands;
mod gateway;
mod read;
#[cfg(test)]
mod tests;
mod time;
mod write;

pub use gateway::TaxiiGateway;

const TAXII_MEDIA_TYPE: &str = "application/taxii+json;version=2.1";
/// Headers with the `date_added` of a page's first and last object.
const ADDED_FIRST: &str = "x-taxii-date-added-first";
const ADDED_LAST: &str = "x-taxii-date-added-last";
