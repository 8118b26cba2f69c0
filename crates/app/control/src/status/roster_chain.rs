//! Warns before the roster chain is full.

use cresset_protocol::limits::{ROSTER_CHAIN_BYTES_MAX, ROSTER_CHAIN_MAX};
use cresset_protocol::membership::RosterChain;

/// Versions grow with the consortium, so the second half fills sooner than the first.
const WARN_FROM_PERCENT: usize = 50;

/// Returns a warning once the chain has used half of either of its limits.
pub(super) fn describe_chain_usage(chain: &RosterChain) -> Option<String> {
    // Signatures are left out: where size is the nearer limit, the bodies are many times larger.
    let bytes = chain.iter().map(|roster| roster.signed().body.len()).sum();
    describe_usage(chain.iter().count(), bytes)
}

fn describe_usage(versions: usize, bytes: usize) -> Option<String> {
    let percent = (versions * 100 / ROSTER_CHAIN_MAX).max(bytes * 100 / ROSTER_CHAIN_BYTES_MAX);
    if percent < WARN_FROM_PERCENT {
        return None;
    }

    Some(format!(
        "the roster chain is {percent}% full after {versions} versions, and a full one takes no removal or renewal; \
         ask the officers to put several changes into each version"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn half_of_either_limit_causes_a_warning() {
        assert_eq!(describe_usage(2_047, 255 << 20), None);
        assert!(describe_usage(2_048, 1 << 20).unwrap().contains("50% full after 2048 versions"));
        assert!(describe_usage(140, 384 << 20).unwrap().contains("75% full after 140 versions"));
    }
}
