//! Limits on concurrent handshakes: per direction, so that an inbound flood never stops us from dialling, and per
//! source, so that one sender cannot fill the inbound limit.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::Arc;

use cresset_protocol::limits::{HANDSHAKES_CONCURRENT_MAX, HANDSHAKES_PER_SOURCE_MAX};
use libp2p::Multiaddr;
use libp2p::core::multiaddr::Protocol;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::handshake::HandshakeError;
use super::hello::Role;

/// Host bits of an IPv6 address, which the owner of a subnet can choose freely.
const SUBNET_BITS: u32 = 64;

#[derive(Clone)]
pub(crate) struct HandshakeSlots {
    inbound: Arc<Semaphore>,
    outbound: Arc<Semaphore>,
    sources: HandshakesPerSource,
}

/// Inbound connections that have not finished their handshake, by source.
#[derive(Clone, Default)]
struct HandshakesPerSource(Arc<Mutex<BTreeMap<IpAddr, usize>>>);

/// One inbound connection counted against its source until dropped.
pub(crate) struct HandshakeCountGuard {
    sources: HandshakesPerSource,
    source: Option<IpAddr>,
}

impl HandshakeSlots {
    pub(crate) fn new() -> Self {
        let new_pool = || Arc::new(Semaphore::new(HANDSHAKES_CONCURRENT_MAX));
        Self { inbound: new_pool(), outbound: new_pool(), sources: HandshakesPerSource::default() }
    }

    /// Waits for a free slot in its direction.
    pub(crate) async fn acquire(&self, role: Role) -> Result<OwnedSemaphorePermit, HandshakeError> {
        let slots = match role {
            Role::Dialer => &self.outbound,
            Role::Listener => &self.inbound,
        };
        slots.clone().acquire_owned().await.map_err(|_| HandshakeError::Session)
    }

    /// Counts an inbound connection. Loopback is exempt, or a local proxy would make all hubs one source.
    pub(crate) fn register_inbound_handshake(&self, from: &Multiaddr) -> Result<HandshakeCountGuard, HandshakeError> {
        let source = extract_source_ip(from).filter(|ip| !ip.is_loopback()).map(mask_ipv6_to_subnet);
        if let Some(source) = source {
            let mut counts = self.sources.0.lock();
            let count = counts.entry(source).or_default();
            if *count >= HANDSHAKES_PER_SOURCE_MAX {
                return Err(HandshakeError::TooMany { sender: source });
            }
            *count += 1;
        }
        Ok(HandshakeCountGuard { sources: self.sources.clone(), source })
    }
}

impl Drop for HandshakeCountGuard {
    fn drop(&mut self) {
        let Some(source) = self.source else { return };
        let mut counts = self.sources.0.lock();
        if let Some(count) = counts.get_mut(&source) {
            *count = count.saturating_sub(1);
            if *count == 0 {
                counts.remove(&source);
            }
        }
    }
}

fn extract_source_ip(address: &Multiaddr) -> Option<IpAddr> {
    match address.iter().next()? {
        Protocol::Ip4(ip) => Some(ip.into()),
        Protocol::Ip6(ip) => Some(IpAddr::from(ip).to_canonical()),
        // Carried connections count as one source, so that they cannot crowd out direct ones.
        _ => Some(Ipv4Addr::UNSPECIFIED.into()),
    }
}

fn mask_ipv6_to_subnet(ip: IpAddr) -> IpAddr {
    match ip {
        IpAddr::V4(_) => ip,
        IpAddr::V6(ip) => Ipv6Addr::from_bits(ip.to_bits() >> SUBNET_BITS << SUBNET_BITS).into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fill(
        places: &HandshakeSlots,
        from: impl Fn(usize) -> String,
    ) -> Result<Vec<HandshakeCountGuard>, HandshakeError> {
        (0..=HANDSHAKES_PER_SOURCE_MAX).map(|n| places.register_inbound_handshake(&from(n).parse().unwrap())).collect()
    }

    #[test]
    fn one_source_has_no_more_than_its_share_and_gets_it_back() {
        let places = HandshakeSlots::new();
        let full = |from: fn(usize) -> String| matches!(fill(&places, from), Err(HandshakeError::TooMany { .. }));
        // The counts of a failed attempt are dropped with it, so each line starts afresh.
        assert!(full(|n| format!("/ip4/192.0.2.1/tcp/{}", 1_000 + n)));
        assert!(full(|n| format!("/ip4/192.0.2.1/tcp/{}", 1_000 + n)));
        assert!(full(|n| format!("/ip6/2001:db8::{n:x}/tcp/1")), "a subnet is one source");
        assert!(full(|n| format!("/ip6/::ffff:192.0.2.1/tcp/{}", 1_000 + n)));
        assert!(!full(|n| format!("/ip4/192.0.2.{n}/tcp/1")));
        assert!(!full(|n| format!("/ip4/127.0.0.1/tcp/{}", 1_000 + n)));
        assert!(places.sources.0.lock().is_empty());
    }

    #[tokio::test]
    async fn a_flood_from_outside_leaves_every_place_for_dialling() {
        let places = HandshakeSlots::new();
        let mut taken = Vec::new();
        for _ in 0..HANDSHAKES_CONCURRENT_MAX {
            taken.push(places.acquire(Role::Listener).await.unwrap());
        }
        assert_eq!(places.inbound.available_permits(), 0);
        assert_eq!(places.outbound.available_permits(), HANDSHAKES_CONCURRENT_MAX);
        assert!(places.acquire(Role::Dialer).await.is_ok());
    }
}
