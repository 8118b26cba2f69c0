//! Which user ids stand for a person.
//!
//! Whoever has subordinate ids can act under each of them: in a user namespace, or outside of one by a set-uid program that was made
//! there. Such an id is no second person, and says nothing about who asks.

use std::io::ErrorKind;

/// `USER:FIRST:COUNT`, one range a line (subuid(5)).
const SUBORDINATE: &str = "/etc/subuid";

/// Whether nobody else can act under this id.
pub(crate) fn is_person(uid: u32) -> bool {
    match std::fs::read_to_string(SUBORDINATE) {
        Ok(ranges) => !is_subordinate(&ranges, uid),
        Err(error) => {
            if error.kind() != ErrorKind::NotFound {
                tracing::error!(%error, "cannot read {SUBORDINATE}: one person may pass for two");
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
