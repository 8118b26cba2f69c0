//! How a request identifies an event or an element.

use cresset_protocol::ids::ObjectUuid;

use super::number::number_of;

/// The identifier of an event or element in a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum EventName {
    Uuid(ObjectUuid),
    /// By numeric ID on this server.
    Number(u64),
}

impl EventName {
    /// Reads a UUID or a number.
    pub fn parse(text: &str) -> Option<Self> {
        let uuid = ObjectUuid::parse_hyphenated(text).ok().map(Self::Uuid);
        uuid.or_else(|| text.parse().ok().map(Self::Number))
    }

    /// Whether this identifies the event or element with the given UUID.
    pub fn is_of(self, uuid: &ObjectUuid) -> bool {
        match self {
            Self::Uuid(own) => own == *uuid,
            Self::Number(number) => number == number_of(uuid),
        }
    }
}
