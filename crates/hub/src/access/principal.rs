//! The identity on whose behalf objects are read.

use std::sync::Arc;

use cresset_interop::assets::Assets;
use cresset_policy::Client;
use cresset_protocol::ids::ObjectUuid;

use crate::activity::AccountId;

/// An authenticated caller, as far as policy and the access log need to know it.
#[derive(Clone, Debug)]
pub struct Principal {
    /// Its pseudonym.
    pub account: AccountId,
    /// The organisation that it belongs to.
    pub organisation: ObjectUuid,
    /// The attributes that policy decides on.
    pub client: Client,
    /// If set, the principal sees only victims that policy permits and that these assets cover.
    pub assets: Option<Arc<Assets>>,
}
