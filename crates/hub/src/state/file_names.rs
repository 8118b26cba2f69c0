//! The names of the hub's own files. Only these are backed up, and moved to or from PostgreSQL.

/// Whether the hub keeps a file of this name in that folder of the data directory. The anti-rollback fence and the
/// journal do not count.
pub fn is_state_file(folder: &str, name: &str) -> bool {
    list_patterns(folder).iter().any(|pattern| match pattern.split_once('*') {
        Some((start, end)) => name.strip_prefix(start).is_some_and(|rest| rest.ends_with(end)),
        None => *pattern == name,
    })
}

/// In these patterns, `*` is a number or an id.
fn list_patterns(folder: &str) -> &'static [&'static str] {
    match folder {
        "roster" => &[
            "consortium",
            "unconfirmed",
            "switched",
            "chain.cbor",
            "version-*.cbor",
            "rivals.cbor",
            "after-leak.cbor",
            "certificates.cbor",
            "revocations.cbor",
            "suspensions.cbor",
            "past-suspensions.cbor",
            "brake.cbor",
            "leaving.cbor",
        ],
        "national" => &[
            "accounts.cbor",
            "account-changes.cbor",
            "revoked-accounts.cbor",
            "local-tags.cbor",
            "certificate.pem",
            "key.pem",
        ],
        "fence" => &["erased-objects.cbor", "activity-complete"],
        "keys" => &[
            "manifest.cbor",
            "manifest-*.cbor",
            "next-manifest-*.cbor",
            "log-*-begun",
            "encryption-*.wrapped",
            "pseudonyms.wrapped",
            "groups.wrapped",
            "escrow.cbor",
            "escrow-by-default",
            "recovery-public-key.cbor",
            "recovery-key-ids.cbor",
            "new-token.cbor",
        ],
        _ => &[],
    }
}
