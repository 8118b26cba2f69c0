//! Finds the STIX objects that an account sees, in the order in which they were added.

mod collection;
mod copies;
mod document;
mod filter;
mod owners;
mod page;
mod properties;
mod timeline;

use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;

use cresset_gateway::GatewayContext;
use cresset_hub::access::{Access, AccountId};
use cresset_hub::publish::Publisher;
use cresset_hub::publish::UnderWay;
use cresset_interop::Formats;
use cresset_protocol::ids::ObjectUuid;

pub(crate) use collection::Collection;
pub(crate) use copies::Session;
pub(crate) use document::{Document, Object, term_of, uuid_of};
pub(crate) use filter::{Filter, Versions};
pub(crate) use page::{Found, Page};
use timeline::Timeline;

/// Ids of converted objects that are remembered.
const HINTS_MAX: u64 = 200_000;

/// What all reads share.
pub(crate) struct Library {
    pub(crate) access: Arc<Access>,
    pub(crate) formats: Formats,
    /// Only for who owns what: content is read through `access`.
    publisher: Arc<Publisher>,
    pub(crate) timeline: Timeline,
    /// A conversion derives some ids, which the catalog does not know: this says in which document an account was last served one. Keys
    /// are keyed hashes, and a hint is followed only through a reader.
    hints: moka::sync::Cache<u64, ObjectUuid>,
    hasher: RandomState,
    /// Documents that are being opened, so that a page waits for one that is read ahead.
    opening: UnderWay,
}

impl Library {
    pub(crate) fn new(context: &GatewayContext) -> Self {
        Self {
            access: context.access.clone(),
            formats: context.access.formats().clone(),
            publisher: context.publisher.clone(),
            timeline: Timeline::new(context),
            hints: moka::sync::Cache::builder()
                .max_capacity(HINTS_MAX)
                .eviction_policy(moka::policy::EvictionPolicy::lru())
                .build(),
            hasher: RandomState::new(),
            opening: UnderWay::default(),
        }
    }

    fn hint_key(&self, account: AccountId, id: &str) -> u64 {
        self.hasher.hash_one((account, id))
    }
}
