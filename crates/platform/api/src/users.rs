//! Decides whether a Unix user id identifies a person.
//!
//! A user can act under each of their subordinate ids, in a user namespace or through a set-uid program created in one. Such an id
//! identifies nobody, and must not count as a second person.

use std::io::ErrorKind;

/// `USER:FIRST:COUNT`, one range a line (subuid(5)).
const SUBORDINATE: &str = "/etc/subuid";

/// Whether a Unix user id identifies one person, that is, it is nobody's subordinate id.
pub(crate) fn is_non_subordinate_uid(uid: u32) -> bool {
    match std::fs::read_to_string(SUBORDINATE) {
        Ok(ranges) => !is_subordinate(&ranges, uid),
        Err(error) => {
            if error.kind() != ErrorKind::NotFound {
                tracing::error!(%error, "cannot read {SUBORDINATE}: subordinate ids cannot be excluded from two-person approvals");
            }
            true
        }
    }
}

fn is_subordinate(ranges: &str, uid: u32) -> bool {
    let holds = |range: &str| {
        let (rest, count) = range.trim().rsplit_once(':')?;
        let (_user, first) = rest.rsplit_once(':')?;
        let first: u64 = first.parse().ok()?;
        let count: u64 = count.parse().ok()?;
        Some((first..first.saturating_add(count)).contains(&u64::from(uid)))
    };
    ranges.lines().filter_map(holds).any(|holds| holds)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_that_somebody_was_given_beside_his_own_are_nobody() {
        let ranges = "alice:100000:65536\n# bob\n\nbob:165536:65536\n1003:300000:1\n";
        let check = |uid, expected| assert_eq!(is_subordinate(ranges, uid), expected, "{uid}");
        for person in [0, 1_001, 99_999, 231_072, 300_001, u32::MAX] {
            check(person, false);
        }
        for subordinate in [100_000, 165_535, 165_536, 231_071, 300_000] {
            check(subordinate, true);
        }
    }
}
