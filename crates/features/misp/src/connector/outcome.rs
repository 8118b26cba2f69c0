//! What a connector has done with an event.

use minicbor::{Decode, Encode};

use self::SyncOutcome::*;

cresset_hub::states! {
    /// The result of syncing one event.
    #[derive(Default, Encode, Decode)]
    #[cbor(index_only)]
    SyncOutcome {
        /// Listed by the server, and not processed yet.
        #[default]
        #[n(0)]
        Waiting = "waiting",
        /// This hub published the event.
        #[n(1)]
        Published = "published",
        /// This hub will publish the event when its hold window ends.
        #[n(2)]
        OnHold = "on-hold",
        /// This hub already has the listed version.
        #[n(3)]
        Unchanged = "unchanged",
        /// The event belongs to another hub or owner.
        #[n(4)]
        NotOurs = "not-ours",
        /// No other hub may receive the event.
        #[n(5)]
        Refused = "refused",
        /// The event cannot be parsed.
        #[n(6)]
        Unreadable = "unreadable",
        /// The event exceeds the size limit.
        #[n(7)]
        TooLarge = "too-large",
        /// The event was listed, but the server did not return it.
        #[n(8)]
        Gone = "gone",
        /// This hub pushed the event.
        #[n(9)]
        Pushed = "given",
        /// The server already had the event.
        #[n(10)]
        Known = "known",
        /// The server rejected the event.
        #[n(11)]
        Declined = "declined",
        /// The push failed.
        #[n(12)]
        Failed = "failed",
        /// The event was retracted from the server.
        #[n(13)]
        Retracted = "taken-back",
        /// The server still has something that should be retracted.
        #[n(14)]
        StillThere = "still-there",
        /// Pulled and published, but no longer listed by the server.
        #[n(15)]
        Unlisted = "unlisted",
        /// Pulled and published, then deleted on the server.
        #[n(16)]
        Deleted = "deleted",
        /// Deleted or unpublished on the server, and withdrawn from the other hubs.
        #[n(17)]
        Withdrawn = "withdrawn",
        /// The server accepted the event but dropped part of it.
        #[n(18)]
        Incomplete = "incomplete",
        /// Pulled and published, then unpublished on the server without being edited.
        #[n(19)]
        Unpublished = "unpublished",
    }
}

impl SyncOutcome {
    /// Whether this hub offered the event to the server. Such an event is never pulled back and published.
    pub(super) const fn was_offered(self) -> bool {
        matches!(self, Pushed | Incomplete | Known | Declined | Failed | Retracted | StillThere)
    }

    /// Whether the event came from the server: then it is never pushed.
    pub(super) const fn is_from_server(self) -> bool {
        !self.was_offered()
    }

    /// Whether the event was pulled and published, and was still in the server's last index.
    pub(super) const fn is_published_and_listed(self) -> bool {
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

    pub(super) const fn needs_attention(self) -> bool {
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
