//! Dials every hub of the roster that is not connected, with back-off: first its endpoints, and then through carriers.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU8;
use std::time::{Duration, Instant};

use cresset_protocol::ids::HubId;
use cresset_protocol::membership::roster::Endpoint;
use libp2p::swarm::dial_opts::{DialOpts, PeerCondition};
use libp2p::swarm::{ConnectionId, DialError, Swarm};
use libp2p::{Multiaddr, PeerId, TransportError};
use tokio::task::JoinSet;

use crate::behaviour::Behaviour;
use crate::carrier::Routing;
use crate::peers::{DialAttempt, Peers};
use crate::proxy::format_host_and_port;
use crate::transport::{Clock, Membership, MembershipReader, Tunnel, peer_id};
use crate::{NetworkParts, resolve, to_multiaddr};

/// Causes logged for one hub between two sessions. The peer can influence their text.
const LOGGED_CAUSES_MAX: usize = 32;

pub(crate) struct Dialling {
    pub(crate) schedule: Dialer,
    /// Attempts that wait for their addresses. The owner passes each result to [`Self::dial`].
    pub(crate) resolving: JoinSet<(PendingDial, Vec<Multiaddr>)>,
    running: BTreeMap<ConnectionId, PendingDial>,
    /// The carriers that this hub can use now.
    carriers: BTreeSet<HubId>,
    logged_causes: BTreeMap<HubId, BTreeSet<String>>,
    membership: MembershipReader,
    peers: Peers,
    clock: Clock,
    networks: Vec<String>,
    routing: Routing,
}

pub(crate) struct PendingDial {
    hub: HubId,
    peer: PeerId,
    endpoints: Vec<Endpoint>,
    /// Why the endpoints failed, once the attempt has moved on to carriers.
    direct_failure: Option<String>,
}

impl Dialling {
    pub(crate) fn new(parts: &NetworkParts, routing: Routing, peers: Peers) -> Self {
        Self {
            schedule: Dialer::new(parts.identity.hub),
            resolving: JoinSet::new(),
            running: BTreeMap::new(),
            carriers: BTreeSet::new(),
            logged_causes: BTreeMap::new(),
            membership: parts.membership.clone(),
            peers,
            clock: parts.clock.clone(),
            networks: parts.networks.clone(),
            routing,
        }
    }

    /// Begins the attempts that are due. A hub with only a carried session is still dialled, because a direct path is better.
    pub(crate) fn start_due_dials(&mut self, now: Instant, direct: &BTreeSet<HubId>) {
        let membership = self.membership.borrow().clone();
        self.refresh_carriers(&membership, direct, now);

        for (hub, failures) in self.schedule.take_due_hubs(now, |hub| direct.contains(hub)) {
            let Some(dial) = self.choose_key_and_endpoints(&membership, hub, failures) else {
                self.schedule.record_failure(&hub, now);
                continue;
            };
            self.resolving.spawn(resolve_addresses(dial, self.routing.proxy.is_some()));
        }
    }

    /// Notes which of the directly connected hubs can serve as carriers. A new carrier is a new path, so the hubs
    /// that were unreachable are dialled again soon.
    fn refresh_carriers(&mut self, membership: &Membership, direct: &BTreeSet<HubId>, now: Instant) {
        let is_usable =
            |hub: &HubId| self.routing.use_carriers && membership.may_carry(hub) && self.peers.is_full_and_direct(hub);
        let carriers: BTreeSet<HubId> = direct.iter().copied().filter(is_usable).collect();
        if !carriers.is_subset(&self.carriers) {
            self.schedule.reset_backoff(now);
        }
        self.carriers = carriers;
    }

    /// Picks the key and the endpoints for an attempt. `None` if the roster has no key for `hub`.
    fn choose_key_and_endpoints(&self, membership: &Membership, hub: HubId, failures: u32) -> Option<PendingDial> {
        let member = membership.hub(&hub)?;

        // During a key rotation a hub has two TLS keys; failed dials alternate between them.
        let key = member.tls_keys.get(failures as usize % member.tls_keys.len().max(1))?;
        let endpoints = resolve::select(&member.endpoints, &self.networks);
        Some(PendingDial { hub, peer: peer_id(key), endpoints, direct_failure: None })
    }

    pub(crate) fn dial(&mut self, swarm: &mut Swarm<Behaviour>, dial: PendingDial, addresses: Vec<Multiaddr>) {
        let is_carried = self.peers.details(&dial.hub).carrier.is_some();
        let mut options = DialOpts::peer_id(dial.peer)
            .addresses(addresses)
            .condition(if is_carried { PeerCondition::NotDialing } else { PeerCondition::DisconnectedAndNotDialing })
            // Dialling from the listening port could cause a TCP simultaneous open, in which both ends act as TLS client.
            .allocate_new_port();
        if dial.direct_failure.is_some() {
            // One carrier at a time, so that no more of them than necessary learn of the pair.
            options = options.override_dial_concurrency_factor(NonZeroU8::MIN);
        }
        let options = options.build();

        let connection = options.connection_id();
        self.running.insert(connection, dial);
        if let Err(error) = swarm.dial(options) {
            self.handle_dial_failure(swarm, connection, &error);
        }
    }

    /// Handles a failed attempt to connect to another hub. A direct attempt, which a firewall may have blocked, is
    /// retried through the carriers (hubs that relay for others). If no path is left, records the cause for the
    /// operator, and delays the next attempt.
    pub(crate) fn handle_dial_failure(
        &mut self,
        swarm: &mut Swarm<Behaviour>,
        connection: ConnectionId,
        error: &DialError,
    ) {
        let Some(mut dial) = self.running.remove(&connection) else { return };
        let hub = dial.hub;
        let Some(cause) = self.describe_failure(&dial, error) else {
            // We gave up the attempt ourselves, so there is nothing to report. Just try again later.
            return self.schedule.record_failure(&hub, Instant::now());
        };

        let is_connected = self.peers.get(&hub).is_some();
        let circuits = self.list_circuits_to(hub);

        // Retry through the carriers once. If that fails too, this function is called again.
        if dial.direct_failure.is_none() && !is_connected && !circuits.is_empty() {
            dial.direct_failure = Some(cause);
            return self.dial(swarm, dial, circuits);
        }

        // No path is left. The failure is worth logging only if the hub has not connected in another way.
        let cause = dial.prepend_direct_failure(cause);
        self.schedule.record_failure(&hub, Instant::now());
        if !is_connected {
            self.log_dial_failure_once(&dial, &cause);
        }
        self.record_attempt(&dial, Some(cause));
    }

    /// Lists the addresses that reach `hub` through each of the other carriers.
    fn list_circuits_to(&self, hub: HubId) -> Vec<Multiaddr> {
        let carriers = self.carriers.iter().filter(|carrier| **carrier != hub);
        carriers.map(|&carrier| Tunnel::Carrier { carrier, to: hub }.to_multiaddr()).collect()
    }

    /// Logs why a dial failed. Dials repeat every few seconds, so each distinct cause is logged only once.
    fn log_dial_failure_once(&mut self, dial: &PendingDial, cause: &str) {
        let hub = dial.hub;
        let logged = self.logged_causes.entry(hub).or_default();
        if logged.len() < LOGGED_CAUSES_MAX && logged.insert(cause.to_owned()) {
            let country = self.format_country_or_id(&hub);
            tracing::warn!(%hub, %country, address = %dial.format_endpoints(), %cause, "cannot connect to a hub");
        }
    }

    /// A session with `hub` began, whichever side dialled.
    pub(crate) fn handle_session_established(&mut self, hub: HubId, connection: ConnectionId) {
        self.logged_causes.remove(&hub);
        if let Some(dial) = self.running.remove(&connection) {
            self.record_attempt(&dial, dial.direct_failure.clone());
        }
    }

    fn record_attempt(&self, dial: &PendingDial, failure: Option<String>) {
        let attempt = DialAttempt { address: dial.format_endpoints(), time: (self.clock)(), failure };
        self.peers.update_details(dial.hub, |details| details.last_dial = Some(attempt));
    }

    /// The cause for an operator, or `None` if this hub gave up the attempt itself.
    fn describe_failure(&self, dial: &PendingDial, error: &DialError) -> Option<String> {
        let cause = match error {
            DialError::DialPeerConditionFalse(_) | DialError::Aborted | DialError::Denied { .. } => return None,
            DialError::NoAddresses if dial.endpoints.is_empty() => {
                "the roster lists no endpoint on this hub's networks"
            }
            DialError::NoAddresses => "the host name does not resolve",
            DialError::WrongPeerId { .. } | DialError::LocalPeerId { .. } => {
                "another hub, or another of its keys, answered"
            }
            DialError::Transport(errors) => return Some(self.describe_transport_errors(errors)),
        };
        Some(cause.to_owned())
    }

    /// Joins the distinct causes for which the addresses of one attempt failed.
    fn describe_transport_errors(&self, errors: &[(Multiaddr, TransportError<std::io::Error>)]) -> String {
        // Sorted, so that the order in which addresses fail does not make a new cause.
        let mut causes = BTreeSet::new();
        for (address, error) in errors {
            let prefix = match Tunnel::parse_carrier(address) {
                Some(carrier) => format!("carrier {}: ", self.format_country_or_id(&carrier)),
                None => String::new(),
            };

            // libp2p displays an I/O error as an empty string.
            causes.insert(match error {
                TransportError::Other(cause) => format!("{prefix}{cause}"),
                error => error.to_string(),
            });
        }

        Vec::from_iter(causes).join("; ")
    }

    fn format_country_or_id(&self, hub: &HubId) -> String {
        self.membership.borrow().hub(hub).map_or_else(|| hub.to_string(), |member| member.country.to_string())
    }
}

impl PendingDial {
    /// Puts the cause of the failed direct attempt, if there was one before, in front of `cause`.
    fn prepend_direct_failure(&self, cause: String) -> String {
        match &self.direct_failure {
            Some(direct) => format!("{direct}; {cause}"),
            None => cause,
        }
    }

    fn format_endpoints(&self) -> String {
        let all: Vec<String> =
            self.endpoints.iter().map(|endpoint| format_host_and_port(&endpoint.host, endpoint.port)).collect();
        if all.is_empty() { "no address".to_owned() } else { all.join(", ") }
    }
}

/// Leaves names to the proxy, because a machine behind one often cannot resolve them.
async fn resolve_addresses(dial: PendingDial, has_proxy: bool) -> (PendingDial, Vec<Multiaddr>) {
    let addresses = if has_proxy {
        dial.endpoints
            .iter()
            .map(|endpoint| Tunnel::Proxy { host: endpoint.host.clone(), port: endpoint.port }.to_multiaddr())
            .collect()
    } else {
        resolve::resolve(&dial.endpoints).await.into_iter().map(to_multiaddr).collect()
    };
    (dial, addresses)
}

const BACKOFF_MIN: Duration = Duration::from_millis(500);
/// With jitter and the connect timeout, a restored link is dialled within 30 s.
const BACKOFF_MAX: Duration = Duration::from_secs(15);
/// The hub with the larger id waits this long before dialling, so that two hubs rarely dial each other at once.
const HEAD_START: Duration = Duration::from_millis(1_500);

pub(crate) struct Dialer {
    me: HubId,
    targets: BTreeMap<HubId, DialTarget>,
}

#[derive(Clone, Copy)]
struct DialTarget {
    failures: u32,
    not_before: Instant,
    dialling: bool,
}

impl Dialer {
    pub(crate) fn new(me: HubId) -> Self {
        Self { me, targets: BTreeMap::new() }
    }

    /// Sets the hubs to connect to, keeping the state of those that remain.
    pub(crate) fn set_targets(&mut self, hubs: impl Iterator<Item = HubId>, now: Instant) {
        let mut old = std::mem::take(&mut self.targets);
        for hub in hubs.filter(|hub| *hub != self.me) {
            let not_before = if self.me < hub { now } else { now + HEAD_START };
            let fresh = DialTarget { failures: 0, not_before, dialling: false };
            self.targets.insert(hub, old.remove(&hub).unwrap_or(fresh));
        }
    }

    /// Returns the hubs to dial now with their failure counts, and marks them as being dialled.
    fn take_due_hubs(&mut self, now: Instant, connected: impl Fn(&HubId) -> bool) -> Vec<(HubId, u32)> {
        let mut due = Vec::new();
        for (hub, target) in &mut self.targets {
            if !target.dialling && target.not_before <= now && !connected(hub) {
                target.dialling = true;
                due.push((*hub, target.failures));
            }
        }
        due
    }

    /// A dial ended without a session.
    fn record_failure(&mut self, hub: &HubId, now: Instant) {
        if let Some(target) = self.targets.get_mut(hub) {
            let pause = compute_backoff(hub, target.failures);
            *target =
                DialTarget { failures: target.failures.saturating_add(1), not_before: now + pause, dialling: false };
        }
    }

    /// Dials every hub again soon, because a new path has appeared. A carrier can cause this at will, so it never delays a dial.
    fn reset_backoff(&mut self, now: Instant) {
        for (hub, target) in &mut self.targets {
            // The parity selects the TLS key of a hub that has two.
            target.failures %= 2;
            target.not_before = target.not_before.min(if self.me < *hub { now } else { now + HEAD_START });
        }
    }

    /// A session is established, whichever side dialled.
    pub(crate) fn record_connection(&mut self, hub: &HubId) {
        if let Some(target) = self.targets.get_mut(hub) {
            target.failures = 0;
            target.dialling = false;
        }
    }

    /// The last session with a hub ended.
    pub(crate) fn record_disconnection(&mut self, hub: &HubId, now: Instant) {
        if let Some(target) = self.targets.get_mut(hub) {
            let head_start = if self.me < *hub { Duration::ZERO } else { HEAD_START };
            target.not_before = now + BACKOFF_MIN + head_start;
            target.dialling = false;
        }
    }
}

/// Doubles from 0.5 s to 15 s, with up to a quarter of jitter.
fn compute_backoff(hub: &HubId, failures: u32) -> Duration {
    let base = BACKOFF_MIN.saturating_mul(1 << failures.min(10)).min(BACKOFF_MAX);
    let spread = hub.0.iter().fold(failures, |sum, byte| sum.wrapping_mul(31).wrapping_add(u32::from(*byte))) % 64;
    base + base * spread / 256
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failing_target_is_tried_less_and_less_and_a_new_session_resets_it() {
        let me = HubId([1; 16]);
        let other = HubId([2; 16]);
        let start = Instant::now();
        let mut dialer = Dialer::new(me);
        dialer.set_targets([me, other].into_iter(), start);
        assert_eq!(dialer.take_due_hubs(start, |_| false), [(other, 0)]);
        assert_eq!(dialer.take_due_hubs(start, |_| false), [], "a dial is under way");
        dialer.record_failure(&other, start);
        assert_eq!(dialer.take_due_hubs(start, |_| false), []);
        assert_eq!(dialer.take_due_hubs(start + Duration::from_secs(1), |_| false), [(other, 1)]);
        dialer.record_connection(&other);
        assert_eq!(dialer.take_due_hubs(start + Duration::from_secs(99), |_| true), []);
        dialer.record_disconnection(&other, start);
        assert_eq!(dialer.take_due_hubs(start + Duration::from_secs(1), |_| false), [(other, 0)]);
        assert!((0..40).all(|n| compute_backoff(&other, n) <= BACKOFF_MAX * 5 / 4 && compute_backoff(&other, n) >= BACKOFF_MIN));
    }

    #[test]
    fn timeouts_add_up_to_a_new_dial_within_30_s() {
        use crate::transport::{CONNECT_TIMEOUT, IDLE_TIMEOUT};
        let longest_pause = (0..64).map(|failures| compute_backoff(&HubId([2; 16]), failures)).max().unwrap();
        assert!(IDLE_TIMEOUT + BACKOFF_MIN + HEAD_START < Duration::from_secs(30));
        assert!(CONNECT_TIMEOUT + longest_pause < Duration::from_secs(30));
    }

    #[test]
    fn a_flapping_carrier_neither_delays_a_dial_nor_repeats_its_key() {
        let other = HubId([1; 16]);
        let start = Instant::now();
        let mut dialer = Dialer::new(HubId([2; 16]));
        dialer.set_targets([other].into_iter(), start);
        for _ in 0..7 {
            dialer.record_failure(&other, start);
        }
        dialer.reset_backoff(start);
        dialer.reset_backoff(start + HEAD_START / 2);
        assert_eq!(dialer.take_due_hubs(start + HEAD_START, |_| false), [(other, 1)]);
    }

    #[test]
    fn the_larger_id_waits_first() {
        let small = HubId([1; 16]);
        let large = HubId([2; 16]);
        let start = Instant::now();
        let mut dialer = Dialer::new(large);
        dialer.set_targets([small].into_iter(), start);
        assert_eq!(dialer.take_due_hubs(start, |_| false), []);
        assert_eq!(dialer.take_due_hubs(start + HEAD_START, |_| false), [(small, 0)]);
    }
}
