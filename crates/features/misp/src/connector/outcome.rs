//! What a connector has done with an event.

use minicbor::{Decode, Encode};

use self::Outcome::*;

/// The outcome for an event.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
pub enum Outcome {
    /// Listed there, and not processed yet.
    #[default]
    #[n(0)]
    Waiting,
    /// This hub published it.
    #[n(1)]
    Published,
    /// This hub publishes it when its hold window is over.
    #[n(2)]
    OnHold,
    /// This hub has that version.
    #[n(3)]
    Unchanged,
    /// Another hub shares it.
    #[n(4)]
    NotOurs,
    /// No other hub may get it.
    #[n(5)]
    Refused,
    /// It cannot be read.
    #[n(6)]
    Unreadable,
    /// It exceeds the size limit.
    #[n(7)]
    TooLarge,
    /// It was listed and is not there.
    #[n(8)]
    Gone,
    /// This hub pushed it.
    #[n(9)]
    Pushed,
    /// The server had it already.
    #[n(10)]
    Known,
    /// The server rejects it.
    #[n(11)]
    Declined,
    /// The push failed.
    #[n(12)]
    Failed,
    /// It was retracted from the server.
    #[n(13)]
    Retracted,
    /// The server still has something that should be retracted.
    #[n(14)]
    StillThere,
    /// This hub published it for the server, which does not list it any more.
    #[n(15)]
    Unlisted,
    /// This hub published it for the server, where it was deleted since.
    #[n(16)]
    Deleted,
    /// It was deleted or unpublished there, and this hub withdrew it from the other hubs.
    #[n(17)]
    Withdrawn,
    /// The server accepted it, and dropped a part.
    #[n(18)]
    Incomplete,
    /// This hub published it for the server, where it was unpublished since, without a change.
    #[n(19)]
    Unpublished,
}

impl Outcome {
    /// Its stable name in reports.
    pub(super) const fn code(self) -> &'static str {
        match self {
            Waiting => "waiting",
            Published => "published",
            OnHold => "on-hold",
            Unchanged => "unchanged",
            NotOurs => "not-ours",
            Refused => "refused",
            Unreadable => "unreadable",
            TooLarge => "too-large",
            Gone => "gone",
            Pushed => "given",
            Known => "known",
            Declined => "declined",
            Failed => "failed",
            Retracted => "taken-back",
            StillThere => "still-there",
            Unlisted => "unlisted",
            Deleted => "deleted",
            Withdrawn => "withdrawn",
            Incomplete => "incomplete",
            Unpublished => "unpublished",
        }
    }

    /// Whether the event was offered to the server: then it is never published for that server.
    pub(super) const fn was_offered(self) -> bool {
        matches!(self, Pushed | Incomplete | Known | Declined | Failed | Retracted | StillThere)
    }

    /// Whether the event came from the server: then it is never pushed.
    pub(super) const fn is_from_there(self) -> bool {
        !self.was_offered()
    }

    /// Whether this hub published it for the server, and the server's last index still had it.
    pub(super) const fn is_out(self) -> bool {
        matches!(self, Published | OnHold | Unchanged)
    }

    /// Whether it has disappeared from the server's index.
    pub(super) const fn is_missing(self) -> bool {
        matches!(self, Unlisted | Deleted | Unpublished | Withdrawn)
    }

    /// Whether both sides have the event, so that its sightings are synced.
    pub(super) const fn is_on_both_sides(self) -> bool {
        matches!(self, Published | Unchanged | NotOurs | Pushed | Incomplete | Known)
    }

    /// Whether it may need attention.
    pub(super) const fn is_noteworthy(self) -> bool {
        matches!(
            self,
            Waiting
                | Refused
                | Unreadable
                | TooLarge
                | Declined
                | Failed
                | StillThere
                | Deleted
                | Unpublished
                | Incomplete
        )
    }
}
