//! What operators are told about missed updates.

use std::fmt;

use serde::{Deserialize, Serialize};

/// Counting stops at this many objects for each hub.
pub(super) const COUNTED_MAX: usize = 10_000;
/// How many of them are named.
pub(super) const NAMED_MAX: usize = 5;

/// The objects of which one hub has missed an update.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MissedUpdates {
    /// Two-letter country code.
    pub country: String,
    /// DNS name.
    pub domain: String,
    /// The number of objects, up to 10,000.
    pub count: usize,
    /// The UUIDs of up to five of them.
    pub objects: Vec<String>,
    /// What happens next.
    pub state: MissedUpdatesState,
}

crate::states! {
    /// Whether missed updates can be sent.
    MissedUpdatesState {
        /// The hub is blocked or suspended, or this hub may not release.
        Waiting = "waiting",
        /// They are being released.
        Sending = "sending",
        /// They need a person: they have TLP:RED parts or a second person, or the policy has changed.
        Unsent = "unsent",
    }
}

impl fmt::Display for MissedUpdates {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let objects = match self.count {
            1 => "1 object".to_owned(),
            count if count >= COUNTED_MAX => format!("at least {count} objects"),
            count => format!("{count} objects"),
        };
        let next = match self.state {
            MissedUpdatesState::Waiting => "this hub sends them by itself as soon as it may release to that hub again",
            MissedUpdatesState::Unsent => "this hub may not send them by itself; publish them again, or withdraw them",
            MissedUpdatesState::Sending => {
                "this hub now sends the current version of each, or a notice that it is superseded"
            }
        };
        write!(f, "{} {} has missed updates of {objects}; {next}", self.country, self.domain)?;
        if self.state == MissedUpdatesState::Unsent {
            write!(f, ", beginning with {}", self.objects.join(", "))?;
        }
        Ok(())
    }
}
