//! What a hub does to a submitted document before it is parsed: [`decode`], then the format's
//! [`normalise`](crate::Format::normalise), [`summarise`](crate::Format::summarise) and [`amend`](crate::Format::amend).

use cresset_protocol::ids::GroupId;

pub use crate::misp::intake::{Amendment, EventSummary as Summary, IntakeError, Normalised, StatedLabel, decode};

/// What a format may use of the hub to normalise a document.
#[derive(Clone, Copy)]
pub struct Context<'a> {
    /// For deriving missing UUIDs: it keeps whoever sees one from confirming a guess about the content.
    pub secret: &'a [u8; 32],
    /// The sharing groups that the hub knows.
    pub groups: &'a [GroupId],
}
