//! Per-peer rate limits, applied before any signature is checked or any disk is read.

use std::num::NonZeroU32;

use cresset_protocol::ids::HubId;
use governor::{DefaultKeyedRateLimiter, Quota, RateLimiter};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RateLimitedResource {
    /// Gossip messages that a neighbour forwards, whoever wrote them.
    GossipMessages,
    /// Gossip volume in KiB.
    GossipKib,
    LogRequests,
    /// Roster requests that send or fetch something. Each may cost up to 64 hybrid signature checks.
    RosterRequests,
    ProposalRequests,
    Streams,
    AttachmentRequests,
    /// Requests to a carrier. Each may cost another hub a handshake.
    Circuits,
}

/// The limits of all peers. Reconnecting does not reset them, and the roster bounds their number.
pub(crate) struct RateLimits {
    gossip_messages: DefaultKeyedRateLimiter<HubId>,
    gossip_kib: DefaultKeyedRateLimiter<HubId>,
    log_requests: DefaultKeyedRateLimiter<HubId>,
    roster_requests: DefaultKeyedRateLimiter<HubId>,
    circuits: DefaultKeyedRateLimiter<HubId>,
    proposal_requests: DefaultKeyedRateLimiter<HubId>,
    streams: DefaultKeyedRateLimiter<HubId>,
    attachment_requests: DefaultKeyedRateLimiter<HubId>,
}

impl Default for RateLimits {
    fn default() -> Self {
        let limit = |per_second: u32, burst: u32| {
            let [per_second, burst] = [per_second, burst].map(|n| NonZeroU32::new(n).unwrap_or(NonZeroU32::MIN));
            RateLimiter::keyed(Quota::per_second(per_second).allow_burst(burst))
        };
        Self {
            gossip_messages: limit(1_000, 4_000),
            gossip_kib: limit(64 << 10, 256 << 10),
            log_requests: limit(50, 200),
            roster_requests: limit(2, 60),
            circuits: limit(20, 256),
            proposal_requests: limit(1, 30),
            streams: limit(500, 1_000),
            attachment_requests: limit(1_000, 1_000),
        }
    }
}

impl RateLimits {
    /// Charges `amount` to a peer, and returns whether that is within its limit.
    pub(crate) fn try_consume(&self, peer: HubId, resource: RateLimitedResource, amount: usize) -> bool {
        let limiter = match resource {
            RateLimitedResource::GossipMessages => &self.gossip_messages,
            RateLimitedResource::GossipKib => &self.gossip_kib,
            RateLimitedResource::LogRequests => &self.log_requests,
            RateLimitedResource::RosterRequests => &self.roster_requests,
            RateLimitedResource::Circuits => &self.circuits,
            RateLimitedResource::ProposalRequests => &self.proposal_requests,
            RateLimitedResource::Streams => &self.streams,
            RateLimitedResource::AttachmentRequests => &self.attachment_requests,
        };

        let amount = NonZeroU32::new(u32::try_from(amount).unwrap_or(u32::MAX));
        amount.is_none_or(|amount| matches!(limiter.check_key_n(&peer, amount), Ok(Ok(()))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_are_per_peer_and_per_resource() {
        let a = HubId([1; 16]);
        let b = HubId([2; 16]);
        let limits = RateLimits::default();
        assert!(!limits.try_consume(a, RateLimitedResource::RosterRequests, 61), "more than the burst");
        assert!(limits.try_consume(a, RateLimitedResource::RosterRequests, 60));
        assert!(!limits.try_consume(a, RateLimitedResource::RosterRequests, 60));
        assert!(limits.try_consume(b, RateLimitedResource::RosterRequests, 60));
        assert!(limits.try_consume(a, RateLimitedResource::LogRequests, 1));
    }
}
