//! What an organisation works on under the UUID of an event that somebody else published.
//!
//! Whoever is served that event sees it, and hears that their own cannot be shared. For everybody else there is no such event: what they
//! work on looks as before, and an operator of this hub decides about it.

use cresset_provenance::StoreError;
use serde_json::{Value, json};

use super::{Contribution, Entry, State};
use crate::national::reader::Reader;

/// What an organisation hears whose event cannot be shared any more.
pub(crate) const OVERTAKEN: &str = "Somebody else published an event with this UUID, so that yours cannot be shared. Delete yours here, and hand \
                                    in what is new in it under another UUID.";

impl Contribution {
    /// What its organisation is told beside the event that stands in its place.
    pub(super) fn standing_overtaken(&self) -> Value {
        json!({ "state": "overtaken", "since": self.since.0.to_string(), "reason": OVERTAKEN })
    }
}

impl Reader<'_> {
    /// Whether the caller sees an event of somebody else in the place of what the own organisation works on.
    pub(in crate::national) fn is_overtaken(&self, entry: &Entry) -> Result<bool, StoreError> {
        let Contribution { event, state, out, .. } = &entry.of;
        // Where the organisation itself went out, or is about to, what is out is its own.
        let is_nowhere = out.is_none() && !matches!(state, State::OnHold | State::Published);
        Ok(is_nowhere && self.sees(event)?)
    }
}
