//! Why another hub's object was held or refused: one list of codes for records, metrics and output
//! (`docs/reference/not-taken.md`).

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

use minicbor::{Decode, Encode};

macro_rules! reasons {
    ($($(#[$doc:meta])* $number:literal $name:ident = $code:literal, $remedy:expr;)*) => {
        /// Why a received object was not accepted. A rejected object leaves no copy; a held one waits for review.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
        #[cbor(index_only)]
        pub enum NotAcceptedReason { $($(#[$doc])* #[n($number)] $name),* }

        impl NotAcceptedReason {
            /// Every reason.
            pub const ALL: &'static [Self] = &[$(Self::$name),*];

            /// Its code.
            pub const fn code(self) -> &'static str {
                match self { $(Self::$name => $code),* }
            }

            /// The remedy, if an operator cannot simply release the object.
            pub const fn remedy(self) -> Option<&'static str> {
                match self { $(Self::$name => $remedy),* }
            }
        }
    };
}

reasons! {
    /// The envelope does not decrypt to what its leaf commits to.
    0 NotOpened = "not-opened", Some("its owner publishes it again");
    /// It decrypts, but does not match its record.
    1 NotVerified = "not-verified", Some("its owner publishes it again");
    /// No roster in force lists the hub of its log.
    2 UnknownOrigin = "unknown-origin", Some("wait for a roster that lists the hub");
    /// A policy rule denies it.
    3 Policy = "policy", None;
    /// A marking that contradicts itself, or with which its hub should not have released it.
    4 Marking = "marking", None;
    /// Another hub published this UUID first.
    5 OtherOwner = "other-owner", Some("its hub publishes it under a UUID of its own");
    /// The same version was received earlier with different content.
    6 OtherContent = "other-content", Some("its owner publishes the next version, which replaces both");
    /// Its log forked, and it is in only one branch.
    7 Fork = "fork", Some("its hub continues in the next generation of its log and publishes it again");
    /// This software version cannot rebuild its native format.
    8 Format = "format", None;
    /// More units than `[review] units_max`.
    9 Size = "size", None;
    /// It carries a classification mark, for which this network is not approved.
    10 Classified = "classified", Some("its owner withdraws it");
    /// It came by transfer, and the proof of its origin does not verify.
    11 Origin = "origin", None;
}

/// Counts per reason since the start.
#[derive(Debug, Default)]
pub struct NotAcceptedCounts([AtomicU64; NotAcceptedReason::ALL.len()]);

impl NotAcceptedCounts {
    pub(crate) fn increment(&self, reason: NotAcceptedReason) {
        if let Some(count) = self.0.get(reason as usize) {
            count.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// The count of every code.
    pub fn counts_by_code(&self) -> BTreeMap<&'static str, u64> {
        let counts = self.0.iter().map(|count| count.load(Ordering::Relaxed));
        NotAcceptedReason::ALL.iter().map(|reason| reason.code()).zip(counts).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TABLE: &str = include_str!("../../../../docs/reference/not-taken.md");

    #[test]
    fn the_table_for_people_has_every_code_in_order() {
        let codes = TABLE.lines().filter_map(|line| line.strip_prefix("| `")?.split_once('`')).map(|(code, _)| code);
        assert_eq!(
            codes.collect::<Vec<_>>(),
            NotAcceptedReason::ALL.iter().map(|reason| reason.code()).collect::<Vec<_>>()
        );
    }

    #[test]
    fn every_reason_has_its_own_count() {
        let counts = NotAcceptedCounts::default();
        NotAcceptedReason::ALL.iter().for_each(|reason| counts.increment(*reason));
        counts.increment(NotAcceptedReason::Fork);
        assert_eq!((counts.counts_by_code()["fork"], counts.counts_by_code()["size"]), (2, 1));
        assert_eq!(counts.counts_by_code().len(), NotAcceptedReason::ALL.len());
    }
}
