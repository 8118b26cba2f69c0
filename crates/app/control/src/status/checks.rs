//! Judges deadlines, connections, clocks and deliveries, for `status`, `peer list`, `doctor`, the service log and the console.

use cresset_api::output::pluralise_count;
use cresset_cli::deadlines::{Deadline, DeadlineLevel};
use cresset_hub::publish::queued::{self, QueueReason};
use cresset_hub::text::{format_time_span, format_utc_time};
use cresset_protocol::ids::UnixSeconds;
use cresset_protocol::limits::CLOCK_SKEW_SECONDS_MAX;
pub use cresset_token::{TokenCheck as Finding, TokenCheckStatus as Verdict};

use super::types::{PeerConnectionState, PeerResponse, PeerStatus, QueuedObjects};

/// Clocks that differ by no more than this agree. It is well below the skew at which hubs reject each other's statements.
const CLOCK_TOLERANCE_S: u64 = 60;
const CLOCK_CHECK: &str = "clock";
/// The remedy for a wrong local clock.
pub const SET_CLOCK: &str = "set the clock of this machine, and synchronise it with NTP";
const CALL: &str = "if it lasts, call that hub (`cresset peer contacts`)";

/// A finding with its remedy; `None` if all is well.
pub(super) fn format_warning(finding: &Finding) -> Option<String> {
    finding.remedy.map(|remedy| format!("{}; {remedy}", finding.finding))
}

/// Judges a deadline.
pub fn check_deadline(deadline: &Deadline, now: UnixSeconds) -> Finding {
    let name = deadline.kind.name();
    match deadline.urgency_level(now) {
        DeadlineLevel::Ok => Finding::ok(name, deadline.describe_expiry(now)),
        DeadlineLevel::Due => Finding::warn(name, deadline.describe_expiry(now), deadline.kind.remedy()),
        DeadlineLevel::Failed => Finding::fail(name, deadline.describe_expiry(now), deadline.kind.remedy()),
    }
}

/// Names each active hub that is not connected, with the cause. Fails once the attempts to reach all of them have failed.
pub fn check_connections(peers: &[PeerResponse]) -> Vec<Finding> {
    const CHECK: &str = "other hubs";
    let active: Vec<&PeerResponse> = peers.iter().filter(|peer| peer.standing == PeerStatus::Active).collect();
    let mut findings = Vec::new();
    let is_unreachable =
        |peer: &&PeerResponse| peer.connection == PeerConnectionState::Away && describe_failed_dial(peer).is_some();
    if !active.is_empty() && active.iter().all(is_unreachable) {
        let remedy = "nothing is sent or received: check this hub's firewall, proxy, certificate and clock";
        findings.push(Finding::fail(CHECK, "no other hub is connected", remedy));
    }
    findings
        .extend(active.iter().filter_map(|peer| Some(Finding::warn(CHECK, describe_disconnected_peer(peer)?, CALL))));
    if findings.is_empty() {
        findings.push(Finding::ok(CHECK, format!("{0} of {0} connected", active.len())));
    }
    findings
}

/// Says that an active hub has no full session, and why.
pub(super) fn describe_disconnected_peer(peer: &PeerResponse) -> Option<String> {
    if peer.connection == PeerConnectionState::Connected {
        return None;
    }

    let cause = describe_connection_problem(peer)?;
    let since = peer.away_since.map(|since| format!("; away since {}", format_utc_time(since))).unwrap_or_default();
    Some(format!("{} {} is not connected: {cause}{since}", peer.country, peer.domain))
}

/// Why an active hub has no full, direct session; `None` if it has one.
pub fn describe_connection_problem(peer: &PeerResponse) -> Option<String> {
    if peer.standing != PeerStatus::Active {
        return None;
    }
    Some(match (peer.connection, describe_failed_dial(peer)) {
        (PeerConnectionState::Connected, None) => format!("connected through {}", peer.carrier.as_ref()?),
        (PeerConnectionState::Connected, Some(dial)) => format!("connected through {}; {dial}", peer.carrier.as_ref()?),
        (PeerConnectionState::Limited, _) => {
            "only rosters are exchanged, because the rosters differ or one hub has barred the other".to_owned()
        }
        (PeerConnectionState::Away, dial) => dial.unwrap_or_else(|| "the next attempt has not ended yet".to_owned()),
    })
}

fn describe_failed_dial(peer: &PeerResponse) -> Option<String> {
    let dial = peer.last_dial.as_ref()?;
    Some(format!("{}, last tried {}: {}", dial.address, format_utc_time(dial.time), dial.failure.as_ref()?))
}

/// Health check that compares this hub's clock with those of the connected hubs. A difference alone does not show
/// which side is wrong, so a clock is called wrong only if a majority of the hubs agree on another time.
pub fn check_clocks(peers: &[PeerResponse], now: UnixSeconds) -> Finding {
    // Collect how far each peer's clock is from ours, and describe those outside the tolerance.
    let connected = Vec::from_iter(peers.iter().filter(|peer| peer.connection == PeerConnectionState::Connected));
    let mut offsets: Vec<i64> = connected.iter().filter_map(|peer| peer.clock_offset_s).collect();
    let deviations: Vec<String> = connected.iter().filter_map(|peer| describe_clock_deviation(peer)).collect();

    if offsets.is_empty() {
        return Finding::ok(CLOCK_CHECK, format!("{}; no other hub to compare with", format_utc_time(now.0)));
    }
    if deviations.is_empty() {
        return Finding::ok(
            CLOCK_CHECK,
            format!("{}, agrees with {}", format_utc_time(now.0), pluralise_count(offsets.len(), "other hub")),
        );
    }

    // The clocks disagree, so take a vote. This hub votes too, with an offset of 0 from itself.
    offsets.push(0);
    let voters = connected.len() + 1;
    let deviations = deviations.join(", ");

    if majority_agrees_with_offset(0, &offsets, voters) {
        return Finding::warn(CLOCK_CHECK, format!("{deviations}; this hub agrees with the majority"), CALL);
    }

    let Some(common) = offsets.iter().find(|&&candidate| majority_agrees_with_offset(candidate, &offsets, voters))
    else {
        let remedy = "check this machine with `timedatectl`, then call the other hub";
        return Finding::warn(
            CLOCK_CHECK,
            format!("{deviations}; without a majority, either clock may be wrong"),
            remedy,
        );
    };

    let own_offset = format_clock_offset(common.saturating_neg());
    let text = format!("this hub's clock is {own_offset}; most other hubs agree with each other");
    if common.unsigned_abs() > CLOCK_SKEW_SECONDS_MAX {
        Finding::fail(CLOCK_CHECK, text, SET_CLOCK)
    } else {
        Finding::warn(CLOCK_CHECK, text, SET_CLOCK)
    }
}

/// Warns while the clock is `lag_s` seconds ahead of the confirmed time.
pub fn check_confirmed_time(lag_s: u64) -> Option<Finding> {
    if lag_s == 0 {
        return None;
    }

    let lead = format_time_span(lag_s.saturating_add(30));
    let text = format!(
        "a jump or downtime of {lead} is not confirmed by other hubs, so destruction and the end of embargoes wait"
    );
    Some(Finding::warn(
        "time",
        text,
        "check this machine with `timedatectl`; after a day, the hub believes its own clock",
    ))
}

/// Says how far a peer's clock is from ours, if that is known and outside the tolerance.
fn describe_clock_deviation(peer: &PeerResponse) -> Option<String> {
    let offset_s = peer.clock_offset_s?;
    if offset_s.unsigned_abs() <= CLOCK_TOLERANCE_S {
        return None;
    }
    Some(format!("the clock of {} is {}", peer.country, format_clock_offset(offset_s)))
}

/// Whether more than half of the `voters` have a clock offset close to `candidate`.
fn majority_agrees_with_offset(candidate: i64, offsets: &[i64], voters: usize) -> bool {
    let agreeing = offsets.iter().filter(|other| other.abs_diff(candidate) <= CLOCK_TOLERANCE_S).count();
    agreeing * 2 > voters
}

/// An offset, to the nearest minute.
fn format_clock_offset(offset: i64) -> String {
    format!("{} {}", format_time_span(offset.unsigned_abs() + 30), if offset > 0 { "ahead" } else { "behind" })
}

/// Warns of direct deliveries that make no progress.
pub fn build_stalled_delivery_warning(waiting: &QueuedObjects) -> Option<Finding> {
    let remedy = match waiting.to.reason {
        QueueReason::Sending => return None,
        QueueReason::NotAccepted => CALL,
        _ => "delivery resumes with the connection; if it is urgent, call that hub (`cresset peer contacts`)",
    };
    let state = queued::describe_recipients(std::slice::from_ref(&waiting.to)).concat();
    let more = if waiting.count > waiting.objects.len() { ", ..." } else { "" };
    let text = format!("{} {state}: {}{more}", pluralise_count(waiting.count, "object"), waiting.objects.join(", "));
    Some(Finding::warn("outbox", text, remedy))
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;
    use crate::status::types::LastDial;

    const NOW: UnixSeconds = UnixSeconds(1_790_000_000);

    fn peer(country: &str, offset: Option<i64>) -> PeerResponse {
        let peer = json!({
            "country": country, "domain": "hub.example", "hub": "00", "standing": "active", "connection": "connected",
            "mirrored": 0, "lag": 0, "log": "growing", "pq": "software", "clock_offset_s": offset,
        });
        from_value(peer).unwrap()
    }

    fn away(country: &str) -> PeerResponse {
        let dial = LastDial { address: "hub.example:7443".into(), time: NOW.0, failure: Some("refused".into()) };
        PeerResponse { connection: PeerConnectionState::Away, last_dial: Some(dial), ..peer(country, None) }
    }

    #[test]
    fn only_a_hub_that_reaches_nobody_fails() {
        let verdicts =
            |peers: &[PeerResponse]| Vec::from_iter(check_connections(peers).into_iter().map(|one| one.verdict));
        assert_eq!(verdicts(&[away("EE"), away("LU")]), [Verdict::Fail, Verdict::Warn, Verdict::Warn]);
        assert_eq!(verdicts(&[peer("EE", None), away("LU")]), [Verdict::Warn]);
        let left = PeerResponse { standing: PeerStatus::Left, ..away("LU") };
        let inbound = PeerResponse { connection: PeerConnectionState::Connected, ..away("EE") };
        assert_eq!(verdicts(&[left, inbound]), [Verdict::Ok]);
        assert_eq!(
            describe_disconnected_peer(&away("LU")).unwrap(),
            "LU hub.example is not connected: hub.example:7443, last tried 2026-09-21T14:13:20Z: refused"
        );
    }

    #[test]
    fn the_majority_decides_whose_clock_is_wrong() {
        for (peers, verdict, text) in [
            ([peer("EE", Some(2)), peer("LU", Some(-1))], Verdict::Ok, "agrees with 2 other hubs"),
            ([away("EE"), peer("LU", None)], Verdict::Ok, "no other hub to compare with"),
            ([peer("EE", Some(1_199)), peer("LU", Some(0))], Verdict::Warn, "EE is 20 min ahead; this hub agrees"),
            ([peer("AT", Some(-1_200)), peer("LU", Some(-1_201))], Verdict::Fail, "this hub's clock is 20 min ahead"),
            ([peer("EE", Some(-1_200)), away("LU")], Verdict::Warn, "either clock may be wrong"),
            ([peer("EE", Some(i64::MIN)), peer("LU", Some(i64::MAX))], Verdict::Warn, "either clock may be wrong"),
        ] {
            let found = check_clocks(&peers, NOW);
            assert!(found.verdict == verdict && found.finding.contains(text), "{found:?}");
        }
    }
}
