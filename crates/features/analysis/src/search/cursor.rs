//! Pagination cursors. A cursor reveals no more than the last hit does, so it needs no encryption and survives a restart.

use cresset_hub::access::TimePosition;
use cresset_protocol::ids::{ObjectUuid, UnixSeconds};

use crate::error::QueryError;

/// The position of a page's last hit, and whether words were matched as prefixes.
#[derive(Clone, Copy)]
pub(super) struct ObjectSearchCursor {
    pub(super) after: TimePosition,
    pub(super) as_prefixes: bool,
}

impl ObjectSearchCursor {
    pub(super) fn encode(self) -> String {
        let TimePosition { stored, uuid } = self.after;
        format!("{}{:016x}{:032x}", u8::from(self.as_prefixes), stored.0, u128::from_be_bytes(uuid.0))
    }

    pub(super) fn decode(text: &str) -> Result<Self, QueryError> {
        let read = || {
            let stored = UnixSeconds(u64::from_str_radix(text.get(1..17)?, 16).ok()?);
            let uuid = ObjectUuid(u128::from_str_radix(text.get(17..)?, 16).ok()?.to_be_bytes());
            Some(Self { after: TimePosition { stored, uuid }, as_prefixes: text.starts_with('1') })
        };
        read().filter(|cursor| cursor.encode() == text).ok_or_else(invalid)
    }
}

pub(super) fn invalid() -> QueryError {
    QueryError::new("cursor", "the cursor does not continue this search; start again without it")
}
