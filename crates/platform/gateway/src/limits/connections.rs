//! Limits what each client may use, with bounded memory: open connections, rate and concurrency. A greedy or idle
//! client thus delays only itself.
//!
//! Before authentication, clients are told apart by IP prefix.

use std::collections::HashMap;
use std::future::{Ready, ready};
use std::hash::Hash;
use std::io;
use std::net::IpAddr;
use std::num::NonZeroU32;
use std::sync::Arc;

use axum_server::accept::Accept;
use governor::{DefaultKeyedRateLimiter, Quota, RateLimiter};
use ipnet::IpNet;
use parking_lot::Mutex;
use tokio::net::TcpStream;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tower_http::add_extension::AddExtension;

use super::proxies::TrustedProxies;

/// A thousand constituents may fetch their block lists in the same minute, and must leave room for all other clients.
const CONNECTIONS_MAX: usize = 2_048;
/// The connection limit per site (IPv4 /24 or IPv6 /48), as a multiple of the limit per address.
const SITE_FACTOR: usize = 4;

/// Maximum number of tracked keys. Idle keys are evicted at this limit.
const KEYS_MAX: usize = 65_536;

#[derive(Clone)]
pub(crate) struct ConnectionLimit {
    permits: Arc<Semaphore>,
    counts_by_prefix: Arc<Mutex<HashMap<IpNet, usize>>>,
    per_address: usize,
    proxies: TrustedProxies,
}

pub(crate) struct ConnectionPermit {
    /// `None` for a trusted proxy, whose clients are counted instead.
    _address: Option<AddressPermit>,
    _permit: OwnedSemaphorePermit,
}

/// One of the places of an address and of its site.
pub(crate) struct AddressPermit {
    prefixes: [IpNet; 2],
    limit: ConnectionLimit,
}

impl ConnectionLimit {
    pub(crate) fn new(per_address: usize) -> Self {
        Self {
            permits: Arc::new(Semaphore::new(CONNECTIONS_MAX)),
            counts_by_prefix: Arc::default(),
            per_address,
            proxies: TrustedProxies::default(),
        }
    }

    /// Exempts the connections of these proxies from the limits by address.
    pub(crate) fn with_trusted_proxies(self, proxies: TrustedProxies) -> Self {
        Self { proxies, ..self }
    }

    fn try_acquire(&self, address: IpAddr) -> io::Result<ConnectionPermit> {
        let permit = self.permits.clone().try_acquire_owned().map_err(|_| io::Error::other("too many connections"))?;
        let own = if self.proxies.contains(address) { None } else { Some(self.try_acquire_address(address)?) };
        Ok(ConnectionPermit { _address: own, _permit: permit })
    }

    /// Counts a connection, or a request that a trusted proxy has forwarded.
    pub(crate) fn try_acquire_address(&self, address: IpAddr) -> io::Result<AddressPermit> {
        let mut counts = self.counts_by_prefix.lock();
        let from = [client_prefix(address), site_prefix(address)];
        let is_full = |(from, max): (&IpNet, usize)| counts.get(from).is_some_and(|count| *count >= max);
        if from.iter().zip([self.per_address, self.per_address.saturating_mul(SITE_FACTOR)]).any(is_full) {
            return Err(io::Error::other("too many connections from one address or site"));
        }

        from.iter().for_each(|from| *counts.entry(*from).or_default() += 1);
        Ok(AddressPermit { prefixes: from, limit: self.clone() })
    }
}

impl Drop for AddressPermit {
    fn drop(&mut self) {
        let mut counts = self.limit.counts_by_prefix.lock();
        for from in &self.prefixes {
            match counts.get_mut(from) {
                Some(count) if *count > 1 => *count -= 1,
                _ => drop(counts.remove(from)),
            }
        }
    }
}

impl<S> Accept<TcpStream, S> for ConnectionLimit {
    type Stream = TcpStream;
    type Service = AddExtension<S, Arc<ConnectionPermit>>;
    type Future = Ready<io::Result<(TcpStream, Self::Service)>>;

    fn accept(&self, stream: TcpStream, service: S) -> Self::Future {
        // With Nagle's algorithm the first response waits some 40 ms for the client to acknowledge the TLS session tickets.
        let address = stream.set_nodelay(true).and_then(|()| stream.peer_addr());
        let permit = address.and_then(|address| self.try_acquire(address.ip()));
        // The service, and with it the permit, lives as long as the connection.
        ready(permit.map(|permit| (stream, AddExtension::new(service, Arc::new(permit)))))
    }
}

/// The smallest allocation of one ISP customer: an IPv4 address or an IPv6 /64.
pub(crate) fn client_prefix(address: IpAddr) -> IpNet {
    truncate_to_prefix(address, 32, 64)
}

/// The largest typical allocation of one ISP customer: an IPv4 /24 or an IPv6 /48.
fn site_prefix(address: IpAddr) -> IpNet {
    truncate_to_prefix(address, 24, 48)
}

fn truncate_to_prefix(address: IpAddr, bits_v4: u8, bits_v6: u8) -> IpNet {
    let address = address.to_canonical();
    IpNet::new_assert(address, if address.is_ipv4() { bits_v4 } else { bits_v6 }).trunc()
}

pub(crate) struct RateLimit<K: Hash + Eq + Clone>(DefaultKeyedRateLimiter<K>);

/// A sustained rate with a burst size. Use only in constants, where a zero argument is a compile error.
pub(crate) const fn build_rate_quota(per_second: u32, burst: u32) -> Quota {
    let per_second = NonZeroU32::new(per_second).expect("a rate is above zero");
    Quota::per_second(per_second).allow_burst(NonZeroU32::new(burst).expect("a burst is above zero"))
}

impl<K: Hash + Eq + Clone> RateLimit<K> {
    pub(crate) fn new(quota: Quota) -> Self {
        Self(RateLimiter::keyed(quota))
    }

    /// Takes one token; `false` if there is none, or if there are too many keys to track.
    pub(crate) fn try_acquire(&self, key: &K) -> bool {
        if self.0.len() >= KEYS_MAX {
            self.0.retain_recent();
        }
        self.0.len() < KEYS_MAX && self.0.check_key(key).is_ok()
    }
}

/// One semaphore for each key. Keys are never evicted: they come from accounts, which outsiders cannot create.
pub struct KeyedSemaphore<K> {
    permits_each: usize,
    semaphores: Mutex<HashMap<K, Arc<Semaphore>>>,
}

impl<K: Eq + Hash> KeyedSemaphore<K> {
    /// Each key gets `permits_each` permits.
    pub fn new(permits_each: usize) -> Self {
        Self { permits_each, semaphores: Mutex::default() }
    }

    pub fn get_or_create(&self, key: K) -> Arc<Semaphore> {
        let mut semaphores = self.semaphores.lock();
        semaphores.entry(key).or_insert_with(|| Arc::new(Semaphore::new(self.permits_each))).clone()
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    #[test]
    fn connections_are_counted_by_address_and_released() {
        let limit = ConnectionLimit::new(2);
        let from = |last: u8| IpAddr::from(Ipv4Addr::new(192, 0, 2, last));
        let one = limit.try_acquire(from(1)).unwrap();
        let _two = limit.try_acquire(from(1)).unwrap();
        assert!(limit.try_acquire(from(1)).is_err());
        let other = limit.try_acquire(from(2)).unwrap();
        drop(one);
        assert!(limit.try_acquire(from(1)).is_ok());
        drop(other);
        assert_eq!(limit.counts_by_prefix.lock().len(), 2, "an address and its site");
        assert_eq!(limit.permits.available_permits(), CONNECTIONS_MAX - 1);
    }

    #[test]
    fn a_trusted_proxy_counts_only_towards_the_total() {
        let proxy = IpAddr::from(Ipv4Addr::new(192, 0, 2, 1));
        let limit = ConnectionLimit::new(1).with_trusted_proxies(TrustedProxies::new(&[proxy.into()]));
        let _taken: Vec<ConnectionPermit> = (0..CONNECTIONS_MAX).map(|_| limit.try_acquire(proxy).unwrap()).collect();
        assert!(limit.try_acquire(proxy).is_err());
    }

    #[tokio::test]
    async fn accepted_connections_send_without_delay() {
        let listener = tokio::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let _client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (stream, _) = ConnectionLimit::new(1).accept(listener.accept().await.unwrap().0, ()).await.unwrap();
        assert!(stream.nodelay().unwrap());
    }

    #[test]
    fn one_site_cannot_take_all_connections() {
        let limit = ConnectionLimit::new(2);
        let from = |text: String| text.parse::<IpAddr>().unwrap();
        let inside = |network: usize| limit.try_acquire(from(format!("2001:db8:1:{network}::1")));
        let taken: Vec<ConnectionPermit> = (0..2 * SITE_FACTOR).map(|network| inside(network).unwrap()).collect();
        assert!(inside(taken.len()).is_err(), "one customer has 65,536 networks");
        assert!(limit.try_acquire(from("2001:db8:2::1".into())).is_ok());
    }

    #[test]
    fn addresses_of_one_network_share_a_prefix() {
        let client = |text: &str| client_prefix(text.parse().unwrap());
        assert_eq!(client("2001:db8:1:2::1"), client("2001:db8:1:2:ffff::9"));
        assert_ne!(client("2001:db8:1:2::1"), client("2001:db8:1:3::1"));
        assert_eq!(client("::ffff:192.0.2.1"), client("192.0.2.1"));
        assert_ne!(client("192.0.2.1"), client("192.0.2.2"));

        let site = |text: &str| site_prefix(text.parse().unwrap());
        assert_eq!(site("2001:db8:1:2::1"), site("2001:db8:1:ffff::9"));
        assert_ne!(site("2001:db8:1::1"), site("2001:db8:2::1"));
        assert_eq!(site("192.0.2.1"), site("192.0.2.200"));
        assert_ne!(site("2001:db8:1::"), client("2001:db8:1::"), "a site and a client must be counted apart");
    }

    #[test]
    fn each_key_has_its_own_burst() {
        let limit = RateLimit::new(build_rate_quota(1, 3));
        assert_eq!([0; 4].map(|_| limit.try_acquire(&"a")), [true, true, true, false]);
        assert!(limit.try_acquire(&"b"));
    }

    #[test]
    fn each_key_has_its_own_permits() {
        let permits = KeyedSemaphore::new(2);
        let semaphores = [0; 2].map(|_| permits.get_or_create("a").try_acquire_owned().unwrap());
        assert!(permits.get_or_create("a").try_acquire_owned().is_err(), "a place too many");
        assert!(permits.get_or_create("b").try_acquire_owned().is_ok());
        drop(semaphores);
        assert!(permits.get_or_create("a").try_acquire_owned().is_ok(), "a place is lost");
    }
}
