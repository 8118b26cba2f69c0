//! What the journal covers. To make a restriction survive a restore, add its row or file here.

/// Prefix of the rows that are named after the directories into which the hub was backed up.
pub(super) const BACKUP_DIRECTORIES: &str = "attachments/backups/";

/// Prefixes of rows. Each change costs two more syncs here and in each backup directory,
/// so these hold people's decisions and no bulk data.
pub(super) const ROWS: &[&str] = &[
    BACKUP_DIRECTORIES,
    "benign/",
    "blocklist/",
    "hold/last-cancelled",
    "policy/national/",
    "private/csaf/provider/",
    "private/false-positives/",
    "private/legal-hold/",
    "private/matching/received/",
    "private/matching/usage/",
    "private/own-log/openings/",
    "private/subscriptions/",
    "private/transfer-key/",
    "private/withdrawal/order/",
    "retention/pruned/",
    "superseded/decided/",
    "superseded/delivered/",
    "suppression/entry/value/",
    "transfer-members/",
];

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
    ROWS.iter().any(|prefix| item.starts_with(prefix)) || FILES.contains(&item)
}
