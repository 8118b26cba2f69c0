//! Decides whom to dial and when: every hub of the roster that is not connected, with back-off. No I/O.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use cresset_protocol::ids::HubId;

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
    pub(crate) fn take_due_hubs(&mut self, now: Instant, connected: impl Fn(&HubId) -> bool) -> Vec<(HubId, u32)> {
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
    pub(crate) fn record_failure(&mut self, hub: &HubId, now: Instant) {
        if let Some(target) = self.targets.get_mut(hub) {
            let pause = compute_backoff(hub, target.failures);
            *target =
                DialTarget { failures: target.failures.saturating_add(1), not_before: now + pause, dialling: false };
        }
    }

    /// Dials every hub again soon, because a new path has appeared. A carrier can cause this at will, so it never delays a dial.
    pub(crate) fn reset_backoff(&mut self, now: Instant) {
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
