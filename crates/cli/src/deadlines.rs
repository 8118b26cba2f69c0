//! The dates by which somebody must act. Hubs and key holders take every threshold and text about them from here.

use cresset_protocol::envelope::encryption_key_id;
use cresset_protocol::ids::{HubId, SECONDS_PER_DAY, UnixSeconds};
use cresset_protocol::limits::ROSTER_GRACE_SECONDS;
use cresset_protocol::membership::RosterChain;
use cresset_protocol::membership::roster::{HubEntry, RosterBody};
use cresset_protocol::membership::summary::HubKeys;
use serde::{Deserialize, Serialize};

use crate::keys::{self, HubKey};

/// Days before a deadline at which a warning is repeated.
const REMINDER_DAYS: [u64; 7] = [180, 90, 60, 30, 14, 7, 1];
/// How often a warning is repeated after the deadline.
const OVERDUE_REMINDER_S: u64 = 7 * SECONDS_PER_DAY;
/// The least time that officers get to renew a roster.
const ROSTER_NOTICE_S_MIN: u64 = 14 * SECONDS_PER_DAY;

/// What runs out.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DeadlineKind {
    /// A hub's certificate.
    Certificate,
    /// The issuing CA's certificate.
    IssuingCa,
    /// The root certificate.
    Root,
    /// The roster in force.
    Roster,
    /// The certificate revocation list.
    RevocationList,
    /// A member's vetting.
    Vetting,
    /// The encryption keys that the roster lists ahead for a hub.
    EncryptionKeys,
    /// A failing issuing service, which must be back before the hub's certificate expires.
    IssuingService,
    /// The certificate of an HTTPS listener.
    HttpsCertificate,
    /// The yearly proof that the offline token of an officer or of the root still works.
    TokenCheck,
    /// The keys that sign a hub's log.
    LogKeyPair,
    /// A hub's authentication key.
    AuthenticationKey,
    /// The key of a hub's certificate.
    TlsKey,
    /// A hub's offline recovery key.
    RecoveryKey,
    /// The key to which partners encrypt their transfer files.
    TransferKey,
    /// The OpenPGP key that signs the advisories of the CSAF provider.
    CsafKey,
}

impl DeadlineKind {
    /// The key that must be replaced by this date, if there is one.
    pub const fn key(self) -> Option<&'static HubKey> {
        match self {
            Self::LogKeyPair => Some(&keys::LOG),
            Self::AuthenticationKey => Some(&keys::AUTHENTICATION),
            Self::TlsKey => Some(&keys::TLS),
            Self::EncryptionKeys => Some(&keys::ENCRYPTION),
            Self::RecoveryKey => Some(&keys::RECOVERY),
            Self::TransferKey => Some(&keys::TRANSFER),
            Self::CsafKey => Some(&keys::CSAF),
            Self::HttpsCertificate => Some(&keys::HTTPS),
            _ => None,
        }
    }

    /// How many days ahead warnings begin. Whatever renews itself does so earlier, and so causes no warning.
    pub const fn advance_warning_days(self) -> u64 {
        match self {
            Self::RevocationList => 1,
            Self::Certificate | Self::HttpsCertificate => 21,
            Self::Vetting | Self::EncryptionKeys | Self::TokenCheck | Self::CsafKey => 30,
            Self::LogKeyPair | Self::AuthenticationKey | Self::TlsKey | Self::RecoveryKey | Self::TransferKey => 30,
            Self::Roster => 60,
            Self::IssuingCa | Self::Root | Self::IssuingService => 365,
        }
    }

    /// A short name for people.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Certificate => "certificate",
            Self::IssuingCa => "issuing CA",
            Self::Root => "root",
            Self::Roster => "roster",
            Self::RevocationList => "revocation list",
            Self::Vetting => "vetting",
            Self::EncryptionKeys => "encryption keys",
            Self::IssuingService => "issuing service",
            Self::HttpsCertificate => "HTTPS certificate",
            Self::TokenCheck => "token check",
            Self::LogKeyPair => "log key pair",
            Self::AuthenticationKey => "authentication key",
            Self::TlsKey => "TLS key",
            Self::RecoveryKey => "recovery key",
            Self::TransferKey => "transfer key",
            Self::CsafKey => "CSAF key",
        }
    }

    /// The name in JSON and metrics.
    pub fn code(self) -> String {
        self.name().to_lowercase().replace(' ', "_")
    }

    /// Who must act, and how.
    pub const fn remedy(self) -> &'static str {
        match self {
            Self::Certificate => {
                "the issuing service renews it; without one, the issuing CA runs `cresset-pki continue` and the hub \
                 `cresset hub enrol finish FILE`"
            }
            Self::IssuingCa => "the issuing CA and the root renew it with `cresset-pki continue`",
            Self::Root => "the root and the officers replace it: docs/guides/replace-the-root.md",
            Self::Roster => "the officers renew it with `cresset-pki continue`",
            Self::RevocationList => {
                "hubs keep working; without an issuing service, the issuing CA runs `cresset-pki crl` and the hub \
                 `cresset roster crl import FILE`"
            }
            Self::Vetting => {
                "the officers vet a hub and run `cresset-pki roster next --vetted HUB=DATE`; an associate applies again"
            }
            Self::EncryptionKeys => "the hub runs `cresset hub renew`, and keeps using its last key until then",
            Self::IssuingService => "tell the issuing CA, and check this hub's firewall or proxy",
            Self::HttpsCertificate => keys::HTTPS.replacement.text(),
            Self::LogKeyPair => keys::LOG.replacement.text(),
            Self::AuthenticationKey => keys::AUTHENTICATION.replacement.text(),
            Self::TlsKey => keys::TLS.replacement.text(),
            Self::RecoveryKey => keys::RECOVERY.replacement.text(),
            Self::TransferKey => keys::TRANSFER.replacement.text(),
            Self::CsafKey => keys::CSAF.replacement.text(),
            Self::TokenCheck => "its holder runs `cresset-pki token check`, and passes on the packet",
        }
    }

    /// How long after the deadline something stops working; `None` if nothing does.
    const fn grace_seconds(self) -> Option<u64> {
        match self {
            Self::Certificate | Self::IssuingCa | Self::Root | Self::IssuingService | Self::HttpsCertificate => Some(0),
            Self::Roster => Some(ROSTER_GRACE_SECONDS),
            Self::RevocationList | Self::Vetting | Self::EncryptionKeys | Self::TokenCheck | Self::CsafKey => None,
            Self::LogKeyPair | Self::AuthenticationKey | Self::TlsKey | Self::RecoveryKey | Self::TransferKey => None,
        }
    }
}

/// How urgent a deadline is. The numbers are the values of its metric.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeadlineLevel {
    /// Nothing to do yet.
    Ok = 0,
    /// Somebody must act.
    Due = 1,
    /// Something has stopped working.
    Failed = 2,
}

/// A date by which somebody must act.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Deadline {
    /// What runs out.
    pub kind: DeadlineKind,
    /// The member, listener or address concerned; empty for what the whole consortium shares.
    pub subject: String,
    /// The date, in POSIX seconds.
    pub at: u64,
    /// When warnings begin, in POSIX seconds.
    pub warn_from: u64,
    /// Why the issuing service fails.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cause: Option<String>,
}

impl Deadline {
    /// A deadline with the notice period of its kind.
    pub fn new(kind: DeadlineKind, subject: &str, at: UnixSeconds) -> Self {
        let warn_from = at.0.saturating_sub(kind.advance_warning_days() * SECONDS_PER_DAY);
        Self { kind, subject: subject.to_owned(), at: at.0, warn_from, cause: None }
    }

    /// Limits warnings to the last quarter of a certificate's life, so that a short-lived one does not warn all the time.
    pub fn limit_warnings_by_certificate_lifetime(self, issued: UnixSeconds) -> Self {
        let last_quarter = self.at - self.at.saturating_sub(issued.0) / 4;
        Self { warn_from: self.warn_from.max(last_quarter), ..self }
    }

    /// The expiry of a roster. A short one is due after half its life.
    pub fn from_roster(roster: &RosterBody) -> Self {
        let usual = Self::new(DeadlineKind::Roster, "", roster.expires);
        let notice = (usual.at.saturating_sub(roster.issued.0) / 2).max(ROSTER_NOTICE_S_MIN);
        Self { warn_from: usual.warn_from.max(usual.at.saturating_sub(notice)), ..usual }
    }

    /// The deadlines in a hub's roster entry.
    pub fn list_for_hub(hub: &HubEntry) -> Vec<Self> {
        let mut all = Vec::from_iter(hub.vet_again.map(|at| Self::new(DeadlineKind::Vetting, &hub.domain, at)));
        if let Some(last) = hub.encryption_keys.last() {
            // A hub from an earlier release, or on a new token, has a single key until its first renewal.
            let is_single = hub.encryption_keys.len() == 1;
            let life = if is_single { keys::YEAR_DAYS * SECONDS_PER_DAY } else { keys::ENCRYPTION_PERIOD_S };
            let end = UnixSeconds(last.active_from.0.saturating_add(life));
            all.push(Self::new(DeadlineKind::EncryptionKeys, &hub.domain, end));
        }
        all
    }

    /// The end of the lifetime of a key that began at `since`; `None` if the table of keys gives no number of days.
    pub fn from_key_start(kind: DeadlineKind, subject: &str, since: UnixSeconds) -> Option<Self> {
        Some(Self::new(kind, subject, kind.key()?.compute_expiry(since)?))
    }

    /// The deadlines of a hub's newest signing keys and of its recovery key. Their age follows from the roster chain.
    pub fn list_for_listed_keys(chain: &RosterChain, id: &HubId) -> Vec<Self> {
        let roster = chain.effective();
        let Some(hub) = roster.hub(id) else { return Vec::new() };
        let history = chain.list_hub_key_history(id);
        let find_listing = |has_key: &dyn Fn(&HubKeys) -> bool| {
            history.iter().find(|listing| has_key(&listing.keys)).map(|listing| listing.issued)
        };
        let recovery_key = encryption_key_id(&hub.recovery_key);

        let log_period = hub.current_log().and_then(|log| log.keys.last());
        let tls_listings = hub.tls_keys.iter().filter_map(|key| find_listing(&|entry| entry.tls_keys.contains(key)));
        let starts = [
            (DeadlineKind::LogKeyPair, log_period.map(|period| period.from)),
            (
                DeadlineKind::AuthenticationKey,
                find_listing(&|entry| entry.authentication_key == hub.authentication_key),
            ),
            (DeadlineKind::TlsKey, tls_listings.max()),
            (DeadlineKind::RecoveryKey, find_listing(&|entry| entry.recovery_key == recovery_key)),
        ];
        starts.into_iter().filter_map(|(kind, since)| Self::from_key_start(kind, &hub.domain, since?)).collect()
    }

    /// Whether somebody must act.
    pub const fn is_due(&self, now: UnixSeconds) -> bool {
        now.0 >= self.warn_from
    }

    /// How urgent it is.
    pub fn urgency_level(&self, now: UnixSeconds) -> DeadlineLevel {
        match self.kind.grace_seconds() {
            Some(grace) if now.0 >= self.at.saturating_add(grace) => DeadlineLevel::Failed,
            _ if self.is_due(now) => DeadlineLevel::Due,
            _ => DeadlineLevel::Ok,
        }
    }

    /// A number that rises whenever people should be reminded; `None` until the deadline is due.
    pub fn compute_reminder_number(&self, now: UnixSeconds) -> Option<u64> {
        let left = self.at.saturating_sub(now.0);
        let before = REMINDER_DAYS.into_iter().filter(|days| left <= days * SECONDS_PER_DAY).count() as u64;
        let after = now.0.checked_sub(self.at).map_or(0, |late| 1 + late / OVERDUE_REMINDER_S);
        self.is_due(now).then_some(before + after)
    }

    /// What runs out, such as `certificate of at.hub.example`.
    pub fn describe_subject(&self) -> String {
        let name = self.kind.name();
        match self.kind {
            DeadlineKind::Roster | DeadlineKind::RevocationList => format!("the {name}"),
            DeadlineKind::IssuingCa | DeadlineKind::Root => format!("certificate of the {name}"),
            DeadlineKind::EncryptionKeys => format!("supply of {name} of {}", self.subject),
            DeadlineKind::IssuingService => format!("the {name} at {}", self.subject),
            _ => format!("{name} of {}", self.subject),
        }
    }

    /// What runs out and when.
    pub fn describe_expiry(&self, now: UnixSeconds) -> String {
        let timestamp = i64::try_from(self.at).ok().and_then(|at| jiff::Timestamp::from_second(at).ok());
        let date = timestamp.unwrap_or(jiff::Timestamp::MAX).strftime("%Y-%m-%d").to_string();
        let when = match self.at.saturating_sub(now.0) / SECONDS_PER_DAY {
            _ if now.0 >= self.at => format!("expired on {date}"),
            0 => format!("expires on {date}, within a day"),
            1 => format!("expires on {date}, in 1 day"),
            days => format!("expires on {date}, in {days} days"),
        };
        match &self.cause {
            Some(cause) => format!("{} fails ({cause}), and this hub's certificate {when}", self.describe_subject()),
            None => format!("{} {when}", self.describe_subject()),
        }
    }

    /// The finding with its remedy, if the deadline is due.
    pub fn format_warning_if_due(&self, now: UnixSeconds) -> Option<String> {
        self.is_due(now).then(|| format!("{}: {}", self.describe_expiry(now), self.kind.remedy()))
    }
}

#[cfg(test)]
mod tests {
    use super::DeadlineLevel::{Due, Failed, Ok};
    use super::*;

    fn day(day: u64) -> UnixSeconds {
        UnixSeconds(day * SECONDS_PER_DAY)
    }

    #[test]
    fn a_certificate_that_is_renewed_at_two_thirds_never_warns() {
        for life in [6, 45, 90] {
            let deadline = Deadline::new(DeadlineKind::HttpsCertificate, "", day(life))
                .limit_warnings_by_certificate_lifetime(day(0));
            assert_eq!([life / 3 * 2, life - 1, life].map(|at| deadline.urgency_level(day(at))), [Ok, Due, Failed]);
        }
    }

    #[test]
    fn a_roster_fails_after_its_grace_period() {
        let roster = Deadline::new(DeadlineKind::Roster, "", day(100));
        assert_eq!([39, 40, 113, 114].map(|at| roster.urgency_level(day(at))), [Ok, Due, Due, Failed]);
        assert_eq!(roster.describe_expiry(day(95)), "the roster expires on 1970-04-11, in 5 days");
        assert_eq!(roster.describe_expiry(day(100)), "the roster expired on 1970-04-11");
    }

    #[test]
    fn reminders_go_on_after_the_deadline() {
        let vetting = Deadline::new(DeadlineKind::Vetting, "at.hub.example", day(100));
        let days: Vec<u64> = (1..1_000)
            .filter(|at| vetting.compute_reminder_number(day(*at)) != vetting.compute_reminder_number(day(at - 1)))
            .collect();
        assert_eq!(days[..7], [70, 86, 93, 99, 100, 107, 114]);
        assert_eq!(days.last(), Some(&996));
        assert_eq!(vetting.urgency_level(day(999)), Due);
    }
}
