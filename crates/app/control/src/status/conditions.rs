//! Reports what needs attention to notification channels, the service log and the work queue.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use cresset_cli::deadlines::{Deadline, DeadlineKind};
use cresset_gateway::TargetStatus;
use cresset_gateway::accounts::Accounts;
use cresset_gateway::work::{WorkItem, WorkKind, WorkSource, derive_version};
use cresset_hub::access::{AccountId, Reader};
use cresset_hub::error::ServiceError;
use cresset_hub::text::format_utc_time;
use cresset_notify::{ConditionSource, HubCondition, NotificationTopic};
use cresset_protocol::ids::{SECONDS_PER_DAY, UnixSeconds};
use cresset_protocol::object::marking::Tlp;
use data_encoding::HEXLOWER;

use super::StatusService;
use super::checks::{self, Verdict};
use super::types::PeerResponse;

/// Days before the expiry of an API key at which it is reported; 0 is the expiry itself.
const REMINDER_DAYS: [u64; 4] = [0, 1, 7, 21];
/// After this long, an API key's expiry is assumed to be intentional and is no longer reported.
const EXPIRED_S_MAX: u64 = 7 * SECONDS_PER_DAY;
/// If more API keys than this expire at the same time, they share one reminder. An import can create thousands.
const KEYS_NAMED_MAX: usize = 5;
/// How long a peer or the issuing service may be away before it is reported; longer than a restart or upgrade takes.
const AWAY_S: u64 = 600;

/// Finds conditions that operators are notified of, such as expiring certificates and disconnected peers.
pub struct HubConditions {
    pub status: StatusService,
    pub accounts: Arc<Accounts>,
}

impl ConditionSource for HubConditions {
    fn list_conditions(&self, topic: NotificationTopic) -> Result<Vec<HubCondition>, ServiceError> {
        Ok(match topic {
            NotificationTopic::Reviews => Vec::from_iter(self.build_overdue_review_reminder()?),
            NotificationTopic::Expiry => self.collect_expiry_conditions(),
            NotificationTopic::Peers => self.collect_peer_conditions(),
            _ => Vec::new(),
        })
    }
}

impl HubConditions {
    /// A reminder for each day on which reviews are overdue.
    fn build_overdue_review_reminder(&self) -> Result<Option<HubCondition>, ServiceError> {
        let overdue = cresset_hub::review::count_backlog(&self.status.review)?.overdue;
        let text = format!("Overdue review items: {overdue}. Run: cresset review list");
        Ok((overdue > 0).then(|| HubCondition {
            key: (self.status.log.now().0 / SECONDS_PER_DAY).to_string(),
            text,
            after_s: 0,
        }))
    }

    fn collect_expiry_conditions(&self) -> Vec<HubCondition> {
        let now = self.status.log.now();
        let mut all = Vec::from_iter(
            self.status.collect_deadlines().iter().map(|deadline| build_deadline_reminder(deadline, now)),
        );
        let mut by_end = BTreeMap::<UnixSeconds, Vec<AccountId>>::new();
        for account in self.accounts.snapshot().all().filter(|account| account.is_enabled()) {
            if let Some(end) = account.keys.iter().map(|key| key.expires).max() {
                by_end.entry(end).or_default().push(account.id);
            }
        }
        all.extend(by_end.iter().flat_map(|(end, accounts)| build_key_expiry_reminders(accounts, *end, now)));
        all.into_iter().flatten().collect()
    }

    fn collect_peer_conditions(&self) -> Vec<HubCondition> {
        let peers = self.status.list_peers();
        let away = peers.peers.iter().filter_map(|peer| {
            Some((
                peer.hub.clone(),
                format!(
                    "{}. For its duty officer, run: cresset peer contacts",
                    checks::describe_disconnected_peer(peer)?
                ),
            ))
        });
        let clock = peers.clock_warning.clone().map(|text| ("clock".to_owned(), text));
        away.chain(clock).map(|(key, text)| HubCondition { key, text, after_s: AWAY_S }).collect()
    }
}

/// The condition for a deadline that is due. Its key differs for each reminder, so that each is sent.
fn build_deadline_reminder(deadline: &Deadline, now: UnixSeconds) -> Option<HubCondition> {
    let key = format!("{}/{}/{}", deadline.describe_subject(), deadline.at, deadline.compute_reminder_number(now)?);
    let after_s = if deadline.kind == DeadlineKind::IssuingService { AWAY_S } else { 0 };
    Some(HubCondition { key, text: deadline.format_warning_if_due(now)?, after_s })
}

fn build_key_expiry_reminders(accounts: &[AccountId], end: UnixSeconds, now: UnixSeconds) -> Vec<Option<HubCondition>> {
    if accounts.len() > KEYS_NAMED_MAX {
        return vec![build_expiry_reminder("A batch of API keys", end, now, "Run: cresset account list --expiring 21")];
    }
    let of_account = |id: &AccountId| {
        build_expiry_reminder(
            &format!("The API key of account {id}"),
            end,
            now,
            &format!("Run: cresset account key {id}"),
        )
    };
    accounts.iter().map(of_account).collect()
}

/// The condition for the expiry of API keys. Its key differs for each reminder day, so that each reminder is sent.
fn build_expiry_reminder(what: &str, end: UnixSeconds, now: UnixSeconds, remedy: &str) -> Option<HubCondition> {
    let left = end.0.saturating_sub(now.0);
    let days = REMINDER_DAYS.into_iter().find(|days| left <= days * SECONDS_PER_DAY)?;
    let text =
        format!("{what} {} {}. {remedy}", if left == 0 { "expired at" } else { "expires at" }, format_utc_time(end.0));
    let is_recent = now.0.saturating_sub(end.0) < EXPIRED_S_MAX;
    is_recent.then(|| HubCondition { key: format!("{what}/{}/{days}", end.0), text, after_s: 0 })
}

const PERIOD: Duration = Duration::from_secs(30);

/// Logs each warning when it appears or changes, and daily while it lasts. Never returns.
pub async fn log_warnings_periodically(status: StatusService) {
    let mut logged = BTreeSet::new();
    loop {
        let current = collect_current_warnings(&status);
        for (_, has_failed, text) in current.difference(&logged) {
            if *has_failed {
                tracing::error!("{text}");
            } else {
                tracing::warn!("{text}");
            }
        }

        logged = current;
        tokio::time::sleep(PERIOD).await;
    }
}

/// Checks clocks, deadlines and free space, and returns each warning as its day, whether it is a failure, and its text.
fn collect_current_warnings(status: &StatusService) -> BTreeSet<(u64, bool, String)> {
    let now = status.log.now();
    let findings = cresset_tasks::block_in_place(|| {
        let mut findings = vec![checks::check_clocks(&status.list_peers().peers, now)];
        findings.extend(checks::check_confirmed_time(status.log.confirmed_clock.lag_s()));
        findings.extend(status.collect_deadlines().iter().map(|deadline| checks::check_deadline(deadline, now)));
        findings
    });

    // The day is part of each entry, so that a lasting warning counts as new once a day.
    let day = now.0 / SECONDS_PER_DAY;
    let mut current = BTreeSet::new();
    for finding in &findings {
        if let Some(text) = checks::format_warning(finding) {
            current.insert((day, finding.verdict == Verdict::Fail, text));
        }
    }
    current.extend(status.disk.format_space_warning().map(|text| (day, status.log.disk.is_full(), text)));
    current
}

/// A shorter absence is a restart of either hub, and no work.
const ABSENCE_GRACE_S: u64 = 30;
const VERSION_LIFETIME: Duration = Duration::from_secs(5);

/// The members that have been away for longer than a restart takes.
pub struct AbsentHubs(pub StatusService);

impl AbsentHubs {
    /// Each with the start of its absence.
    fn list_peers(&self) -> Vec<(PeerResponse, u64)> {
        let now = self.0.log.now().0;
        let is_lasting = |since: &u64| now.saturating_sub(self.0.started.0.max(*since)) >= ABSENCE_GRACE_S;
        let peers = self.0.list_peers().peers.into_iter();
        peers.filter_map(|peer| peer.away_since.filter(is_lasting).map(|since| (peer, since))).collect()
    }
}

impl WorkSource for AbsentHubs {
    fn prefixes(&self) -> &'static [&'static str] {
        &["hub"]
    }

    fn list_work(&self, _: &Reader<'_>) -> Result<Vec<WorkItem>, ServiceError> {
        let build_item = |(peer, since): (PeerResponse, u64)| WorkItem {
            title: format!("{} {} is not connected", peer.country, peer.domain),
            summary: "If it lasts, call its duty contact".to_owned(),
            path: "/consortium".to_owned(),
            command: "cresset peer contacts".to_owned(),
            ..WorkItem::new(WorkKind::AbsentHub, format!("hub-{}", peer.domain), Tlp::Green, since)
        };
        Ok(self.list_peers().into_iter().map(build_item).collect())
    }

    fn version(&self) -> Result<u64, ServiceError> {
        Ok(derive_version(Vec::from_iter(self.list_peers().into_iter().map(|(peer, _)| peer.hub))))
    }

    fn version_lifetime(&self) -> Duration {
        VERSION_LIFETIME
    }
}

/// The hub's own retries get over a shorter outage, such as a restart of the other system.
const OUTAGE_GRACE_S: u64 = 300;

/// The connectors whose every attempt has failed for some minutes. A failing mail channel cannot say so itself.
pub struct FailingConnectors(pub StatusService);

impl FailingConnectors {
    /// Each with the time of its first failure.
    fn list_connectors(&self) -> Vec<(TargetStatus, u64)> {
        let now = self.0.log.now().0;
        let is_lasting = |since: &u64| now.saturating_sub(*since) >= OUTAGE_GRACE_S;
        let targets = self.0.targets.list_statuses().into_iter();
        targets.filter_map(|target| target.failing_since.filter(is_lasting).map(|since| (target, since))).collect()
    }
}

impl WorkSource for FailingConnectors {
    fn prefixes(&self) -> &'static [&'static str] {
        &["connection"]
    }

    fn list_work(&self, _: &Reader<'_>) -> Result<Vec<WorkItem>, ServiceError> {
        // The backlog is left out, because it also counts objects that the reader may not see.
        let build_item = |(target, since): (TargetStatus, u64)| WorkItem {
            title: format!("The connection {} ({}) fails", target.name, target.kind),
            summary: "No attempt has succeeded".to_owned(),
            details: Vec::from_iter(target.error.as_ref().map(|error| error.message.clone())),
            path: "/connections".to_owned(),
            command: "cresset doctor".to_owned(),
            ..WorkItem::new(WorkKind::Connection, derive_id(&target), Tlp::Green, since)
        };
        Ok(self.list_connectors().into_iter().map(build_item).collect())
    }

    fn version(&self) -> Result<u64, ServiceError> {
        Ok(derive_version(Vec::from_iter(self.list_connectors().iter().map(|(target, _)| derive_id(target)))))
    }

    fn version_lifetime(&self) -> Duration {
        VERSION_LIFETIME
    }
}

/// An id is part of an address, so a name with other than plain characters is written in hexadecimal.
fn derive_id(TargetStatus { kind, name, .. }: &TargetStatus) -> String {
    if name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte)) {
        return format!("connection-{kind}-{name}");
    }
    format!("connection-{kind}.{}", HEXLOWER.encode(name.as_bytes()))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use cresset_hub::lifecycle::renewal::certificate;

    use super::*;
    use crate::fixture::TestNode;

    #[test]
    fn the_expiry_of_an_api_key_is_reported_four_times() {
        let at = |day: u64| {
            build_expiry_reminder(
                "The key",
                UnixSeconds(100 * SECONDS_PER_DAY),
                UnixSeconds(day * SECONDS_PER_DAY),
                "Renew it.",
            )
        };
        let keys: BTreeSet<String> = (0..200).filter_map(at).map(|condition| condition.key).collect();
        assert_eq!(keys.len(), 4);
        assert_eq!((at(78), at(107)), (None, None));
        assert_eq!(at(100).unwrap().text, "The key expired at 1970-04-11T00:00:00Z. Renew it.");
    }

    #[test]
    fn the_keys_of_an_import_get_one_reminder() {
        let accounts = [0; 50].map(|_| AccountId::generate().unwrap());
        let count = |accounts: &[AccountId]| {
            build_key_expiry_reminders(accounts, UnixSeconds(SECONDS_PER_DAY), UnixSeconds(0)).iter().flatten().count()
        };
        assert_eq!((count(&accounts[..2]), count(&accounts[..])), (2, 1));
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_hub_reports_absent_peers_and_its_certificate() {
        let hub = TestNode::start(|_| ()).await;
        let directory = tempfile::tempdir().unwrap();
        let status = hub.control.status.clone();
        let accounts = Arc::new(Accounts::open(directory.path()).unwrap());
        let left = certificate::expiry_time(&status.lifecycle).0 - status.log.now().0;
        let conditions = HubConditions { status, accounts };
        let texts = |topic| Vec::from_iter(conditions.list_conditions(topic).unwrap().into_iter().map(|one| one.text));
        let countries: BTreeSet<String> =
            texts(NotificationTopic::Peers).iter().map(|text| text[..2].to_owned()).collect();
        assert_eq!(Vec::from_iter(countries), ["EE", "LU"]);
        assert!(texts(NotificationTopic::Reviews).is_empty());
        hub.pass(left - 3_600);
        let says = |start: &str| texts(NotificationTopic::Expiry).iter().any(|text| text.starts_with(start));
        assert!(says("certificate of at.hub.example expires on"));
        hub.pass(30 * 365 * SECONDS_PER_DAY);
        for what in
            ["certificate of at.hub.example", "certificate of the issuing CA", "certificate of the root", "the roster"]
        {
            assert!(says(&format!("{what} expired on")), "{what}");
        }
    }
}
