//! Who publishes an edition.

use cresset_protocol::ids::ObjectUuid;

/// Who publishes an edition. Each organisation has its own feed names, and so have the operators.
#[derive(Clone, Copy, Debug)]
pub enum FeedPublisher {
    /// An operator with this Unix user.
    Operator(Option<u32>),
    /// A connector, which shares the operators' feed names.
    Connector,
    /// An account of this organisation.
    Organisation(ObjectUuid),
}

impl FeedPublisher {
    /// The Unix user, if an operator publishes.
    pub(in crate::publish) fn user(self) -> Option<u32> {
        match self {
            Self::Operator(user) => user,
            Self::Connector | Self::Organisation(_) => None,
        }
    }

    /// The organisation, if one of its accounts publishes.
    pub(in crate::publish) fn organisation(self) -> Option<ObjectUuid> {
        match self {
            Self::Organisation(organisation) => Some(organisation),
            Self::Operator(_) | Self::Connector => None,
        }
    }
}
