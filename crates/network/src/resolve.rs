//! Resolves roster endpoints to socket addresses. Host names use the system resolver, with a timeout.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use cresset_protocol::membership::roster::Endpoint;
use futures::future::join_all;

const RESOLVE_TIMEOUT: Duration = Duration::from_secs(5);
/// Addresses tried for one hub, over all its endpoints.
const ADDRESSES_MAX: usize = 16;
/// Maximum addresses per host name, to leave room for the hub's other endpoints.
const ADDRESSES_PER_NAME_MAX: usize = 4;

/// Returns the endpoints on `networks` in order of preference, or all endpoints if `networks` is empty.
pub fn select(endpoints: &[Endpoint], networks: &[String]) -> Vec<Endpoint> {
    if networks.is_empty() {
        return endpoints.to_vec();
    }

    let mut selected = Vec::new();
    for network in networks {
        selected.extend(endpoints.iter().filter(|endpoint| endpoint.network == *network).cloned());
    }
    selected
}

/// Resolves endpoints concurrently, keeping their order and skipping failures.
pub async fn resolve(endpoints: &[Endpoint]) -> Vec<SocketAddr> {
    let mut found = Vec::new();
    for address in join_all(endpoints.iter().map(resolve_endpoint)).await.into_iter().flatten() {
        if !found.contains(&address) {
            found.push(address);
        }
    }
    found.truncate(ADDRESSES_MAX);
    found
}

async fn resolve_endpoint(endpoint: &Endpoint) -> Vec<SocketAddr> {
    if let Ok(ip) = endpoint.host.parse::<IpAddr>() {
        return vec![SocketAddr::new(ip, endpoint.port)];
    }

    let lookup = tokio::net::lookup_host((endpoint.host.as_str(), endpoint.port));
    match tokio::time::timeout(RESOLVE_TIMEOUT, lookup).await {
        Ok(Ok(addresses)) => addresses.take(ADDRESSES_PER_NAME_MAX).collect(),
        _ => {
            tracing::debug!(host = endpoint.host, "the endpoint's name does not resolve");
            Vec::new()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn endpoints(texts: &[&str]) -> Vec<Endpoint> {
        texts.iter().map(|text| text.parse().unwrap()).collect()
    }

    /// A hub on the internet and on a closed government network, twice on each.
    #[test]
    fn only_endpoints_on_our_networks_are_dialled_the_preferred_network_first() {
        let all = endpoints(&["hub.example:1", "10.0.0.7:2@testa", "[2001:db8::1]:3", "10.0.0.8:4@testa"]);
        let check = |networks: &[&str], ports: &[u16]| {
            let networks: Vec<String> = networks.iter().map(|network| (*network).to_owned()).collect();
            let selected: Vec<u16> = select(&all, &networks).iter().map(|endpoint| endpoint.port).collect();
            assert_eq!(selected, ports, "{networks:?}");
        };
        check(&["testa", "internet"], &[2, 4, 1, 3]);
        check(&["internet"], &[1, 3]);
        check(&["testa"], &[2, 4]);
        check(&["elsewhere"], &[]);
        check(&[], &[1, 2, 3, 4]);
    }

    #[tokio::test]
    async fn literals_need_no_resolver_and_a_name_that_fails_keeps_back_no_other() {
        let found =
            resolve(&endpoints(&["no-such-host.invalid:1", "[::1]:2", "127.0.0.1:3", "127.0.0.1:3@testa"])).await;
        assert_eq!(found, ["[::1]:2".parse().unwrap(), "127.0.0.1:3".parse().unwrap()]);
    }
}
