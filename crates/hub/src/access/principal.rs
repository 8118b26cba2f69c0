//! Who reads.

use std::sync::Arc;

use cresset_interop::assets::Assets;
use cresset_policy::Client;
use cresset_protocol::ids::ObjectUuid;

use super::account_id::AccountId;

/// An authenticated caller, as far as policy and the access log need to know it.
#[derive(Clone, Debug)]
pub struct Principal {
    /// Its pseudonym.
    pub account: AccountId,
    /// The organisation that it belongs to.
    pub organisation: ObjectUuid,
    /// The attributes that policy decides on.
    pub client: Client,
    /// With assets, it sees only those of the victims that policy shows it which lie inside them.
    pub assets: Option<Arc<Assets>>,
}
