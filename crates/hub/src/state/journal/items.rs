//! What the journal covers: the tables that are declared as journaled, and these files.

use crate::tables::JOURNALED_PREFIXES;

/// Files, by their path in the data directory. Rosters and suspensions come back from other hubs.
pub(super) const FILES: [&str; 6] = [
    "fence/erased-objects.cbor",
    "national/account-changes.cbor",
    "national/accounts.cbor",
    "roster/brake.cbor",
    "roster/leaving.cbor",
    "roster/revocations.cbor",
];

pub(super) fn is_journaled_item(item: &str) -> bool {
    JOURNALED_PREFIXES.iter().any(|prefix| item.starts_with(prefix)) || FILES.contains(&item)
}
