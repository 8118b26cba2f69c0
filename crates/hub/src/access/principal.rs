//! The identity on whose behalf objects are read.

use std::sync::{Arc, LazyLock};

use cresset_interop::assets::Assets;
use cresset_policy::{Client, ClientKind};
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
    /// The assets that its organisation has registered.
    pub assets: Option<Arc<Assets>>,
}

impl Principal {
    /// The assets outside which it sees no victim. A constituent that has registered none sees no victim at all.
    pub(super) fn victim_scope(&self) -> Option<&Assets> {
        static NO_ASSETS: LazyLock<Assets> = LazyLock::new(Assets::default);
        self.assets.as_deref().or_else(|| (self.client.kind == ClientKind::Constituent).then(|| &*NO_ASSETS))
    }
}
