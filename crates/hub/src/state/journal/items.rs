//! What the journal covers. To make a restriction survive a restore, add its row or file here.

/// Prefixes of rows. Each change costs two more syncs, so these hold people's decisions and no bulk data.
pub(super) const ROWS: &[&str] = &[
    "benign/",
    "blocklist/",
    "hold/last-cancelled",
    "policy/national/",
    "private/false-positives/",
    "private/legal-hold/",
    "private/matching/received/",
    "private/matching/usage/",
    "private/own-log/openings/",
    "private/subscriptions/",
    "private/withdrawal/order/",
    "retention/pruned/",
    "superseded/decided/",
    "superseded/delivered/",
    "transfer-members/",
];

/// Files, by their path in the data directory. Rosters and suspensions come back from other hubs.
pub(super) const FILES: [&str; 5] = [
    "national/account-changes.cbor",
    "national/accounts.cbor",
    "roster/brake.cbor",
    "roster/leaving.cbor",
    "roster/revocations.cbor",
];

pub(super) fn is_journaled_item(item: &str) -> bool {
    ROWS.iter().any(|prefix| item.starts_with(prefix)) || FILES.contains(&item)
}
