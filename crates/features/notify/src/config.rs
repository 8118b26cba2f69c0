//! The `[[notify]]` sections of the configuration, and the subscriptions with which operators override them at run
//! time.
//!
//! Destinations and ceilings can only be set in the configuration.

use std::collections::BTreeSet;
use std::fmt;
use std::path::PathBuf;

use cresset_alerts::{Alert, SECTORS, Severity};
use cresset_gateway::accounts::Account;
use cresset_gateway::outbound::is_loopback;
use cresset_gateway::outbound_section;
use cresset_hub::access::AccountId;
use cresset_hub::duration;
use cresset_hub::error::ServiceError;
use cresset_protocol::diagnostic::{Diagnostic, Problem};
use cresset_protocol::object::marking::Tlp;
use lettre::message::Mailbox;
use serde::{Deserialize, Deserializer, Serialize};
use thiserror::Error;
use url::{Host, Url};

const CHANNELS_MAX: usize = 100;
const NAME_BYTES_MAX: usize = 64;
const RECIPIENTS_MAX: usize = 100;
const WATCHED_VALUES_MAX: usize = 5_000;
const DIGEST_DEFAULT_S: u64 = 3_600;
/// Prints a webhook key in the form that Standard Webhooks libraries expect.
pub(crate) const KEY_COMMAND: &str = "echo whsec_$(openssl rand -base64 32)";

outbound_section! {
    /// One channel: a webhook if it has `url`, mail if it has `smtp`.
    #[derive(Clone, Deserialize)]
    #[serde(deny_unknown_fields)]
    pub struct ChannelConfig {
        /// The channel's name in commands, and the key of its stored state.
        pub name: String,
        /// The topics to report.
        #[serde(default = "default_topics")]
        pub(crate) subscribe: BTreeSet<NotificationTopic>,
        /// The strictest TLP label whose content the channel may carry.
        #[serde(default = "default_ceiling", deserialize_with = "deserialize_tlp")]
        pub(crate) ceiling: Tlp,
        /// The lowest severity of alerts.
        pub(crate) severity: Option<Severity>,
        /// If not empty, alerts that list sectors must include one of these.
        #[serde(default)]
        pub(crate) sectors: Vec<String>,
        /// Values to look for in arriving objects.
        #[serde(default)]
        pub(crate) watch: Vec<String>,
        /// The id of the one constituent whose digests go to this channel's destination.
        pub(crate) account: Option<String>,
        /// The minimum interval between digests.
        digest: Option<String>,
        /// The webhook. Its path is often a secret, and is never shown.
        pub(crate) url: Option<String>,
        /// The body that the webhook expects.
        pub(crate) format: Option<WebhookFormat>,
        /// Host and port of the mail server.
        pub(crate) smtp: Option<String>,
        pub(crate) tls: Option<SmtpSecurity>,
        pub(crate) from: Option<String>,
        #[serde(default)]
        pub(crate) to: Vec<String>,
        /// The user at the mail server.
        pub(crate) user: Option<String>,
        /// The OAuth token endpoint, if the mail server wants a token instead of a password.
        pub(crate) token_url: Option<String>,
        /// The hub's client id at `token_url`.
        pub(crate) client_id: Option<String>,
        /// The scope to request at `token_url`.
        pub(crate) scope: Option<String>,
        /// File with the user's password, the client secret, or the webhook's signing key.
        pub key_file: Option<PathBuf>,
    }
    paths: key_file
}

cresset_hub::states! {
    /// What a channel can subscribe to.
    #[derive(PartialOrd, Ord)]
    NotificationTopic {
        /// Alerts, their updates and all-clears.
        Alerts = "alerts",
        /// Alerts that were not acknowledged in time.
        Overdue = "overdue",
        /// This hub's early warnings, for an address outside its organisation.
        EarlyWarning = "early-warning",
        /// Other hubs' requests for information, answers and false-positive reports.
        Requests = "requests",
        /// Joint cases that other hubs open or add to.
        Cases = "cases",
        /// Objects with a watched value.
        Watch = "watch",
        /// Reviews that are overdue.
        Reviews = "reviews",
        /// Keys, certificates and the roster, before they expire.
        Expiry = "expiry",
        /// Disconnected hubs.
        Peers = "peers",
        /// Digests for a constituent about objects that newly concern it.
        Concerns = "concerns",
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum SmtpSecurity {
    Starttls,
    Tls,
    None,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum WebhookFormat {
    /// Text for Mattermost and Slack, and fields for programs.
    #[default]
    Json,
    /// An Adaptive Card, for a workflow of Microsoft Teams.
    Teams,
}

pub(crate) enum Destination {
    Webhook(Url),
    Mail(MailRoute),
}

#[derive(Clone)]
pub(crate) struct MailRoute {
    pub(crate) host: String,
    pub(crate) port: u16,
    pub(crate) security: SmtpSecurity,
    pub(crate) from: Mailbox,
    pub(crate) to: Vec<Mailbox>,
}

/// An invalid channel setting.
#[derive(Debug, Error)]
#[error("{}", self.problem())]
pub struct ConfigError {
    channel: String,
    pub(crate) key: &'static str,
    pub(crate) reason: Problem,
}

impl Diagnostic for ConfigError {
    fn problem(&self) -> Problem {
        self.reason.clone().context(format!("[[notify]] `{}`: `{}`", self.channel, self.key))
    }
}

/// Validates the settings without reading any files.
pub fn validate(configs: &[ChannelConfig]) -> Result<(), ConfigError> {
    let mut names = BTreeSet::new();
    for config in configs {
        config.require_valid_setting(names.insert(&config.name), "name", "two channels have this name")?;
        config.require_valid_setting(
            names.len() <= CHANNELS_MAX,
            "name",
            format!("at most {CHANNELS_MAX} channels are allowed"),
        )?;
        config.validate_name_ceiling_and_subscription()?;
        config.parse_destination()?;
    }
    Ok(())
}

impl ChannelConfig {
    /// Whether the channel sends early warnings outside the hub's organisation.
    pub(crate) fn sends_early_warnings(&self) -> bool {
        self.is_subscribed_to(NotificationTopic::EarlyWarning)
    }

    pub(crate) fn is_subscribed_to(&self, topic: NotificationTopic) -> bool {
        self.subscribe.contains(&topic)
    }

    /// Whether the channel sends this constituent's notices: as its one account, or else to its contact address.
    pub(crate) fn serves(&self, account: &Account) -> bool {
        let has_destination = match &self.account {
            Some(only) => *only == account.id.to_string(),
            None => account.email.is_some(),
        };
        has_destination && self.is_subscribed_to(NotificationTopic::Concerns)
    }

    pub(crate) fn digest_interval_s(&self) -> u64 {
        self.digest.as_deref().and_then(|text| duration::parse_seconds(text).ok()).unwrap_or(DIGEST_DEFAULT_S)
    }

    /// Whether an alert passes the `severity` and `sectors` filters. An alert without sectors matches every sector.
    pub(crate) fn matches_alert(&self, alert: &Alert) -> bool {
        let shares_sector = alert.sectors.iter().any(|sector| self.sectors.contains(sector));
        self.severity.is_none_or(|lowest| alert.severity >= lowest)
            && (shares_sector || self.sectors.is_empty() || alert.sectors.is_empty())
    }

    pub(crate) fn parse_destination(&self) -> Result<Destination, ConfigError> {
        match (&self.url, &self.smtp) {
            (Some(url), None) => self.parse_webhook(url).map(Destination::Webhook),
            (None, Some(server)) => self.parse_mail_route(server).map(Destination::Mail),
            _ => Err(self.setting_error("url", "set either `url` for a webhook or `smtp` for mail")),
        }
    }

    pub(crate) fn describe_destination(&self) -> String {
        let text = match self.parse_destination() {
            Ok(Destination::Webhook(url)) => format!("webhook at {}", url.origin().ascii_serialization()),
            Ok(Destination::Mail(MailRoute { host, port, to, .. })) => {
                let to: Vec<&str> = to.iter().map(|mailbox| mailbox.email.as_ref()).collect();
                format!("mail to {} through {host}:{port}", to.join(", "))
            }
            Err(_) => String::new(),
        };
        match self.is_subscribed_to(NotificationTopic::Concerns) && self.account.is_none() {
            true => format!("each constituent's contact address; test messages are sent by {text}"),
            false => text,
        }
    }

    pub(crate) fn setting_error(&self, key: &'static str, reason: impl ToString) -> ConfigError {
        self.unusable_setting_error(key, &Problem::new(reason.to_string()))
    }

    pub(crate) fn unusable_setting_error(&self, key: &'static str, error: &impl Diagnostic) -> ConfigError {
        ConfigError { channel: self.name.clone(), key, reason: error.problem() }
    }

    fn require_valid_setting(&self, holds: bool, key: &'static str, reason: impl ToString) -> Result<(), ConfigError> {
        if holds { Ok(()) } else { Err(self.setting_error(key, reason)) }
    }

    /// Validates the channel's name, TLP ceiling, topics and filters. The error names the first setting that is
    /// wrong.
    ///
    /// A channel is one `[[notify]]` section: a mail or webhook destination, and the kinds of event (topics) that
    /// it gets. Its ceiling is the strictest label whose content it may carry.
    fn validate_name_ceiling_and_subscription(&self) -> Result<(), ConfigError> {
        let is_plain = self.name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte));
        let is_valid_name = is_plain && (1..=NAME_BYTES_MAX).contains(&self.name.len());
        self.require_valid_setting(
            is_valid_name,
            "name",
            format!("use 1 to {NAME_BYTES_MAX} letters, digits, `-`, `_` or `.`"),
        )?;
        self.require_valid_setting(
            self.ceiling != Tlp::Red,
            "ceiling",
            "TLP:RED is never sent; the highest is `amber+strict`",
        )?;
        self.require_valid_setting(!self.subscribe.is_empty(), "subscribe", "name at least one topic")?;

        // Early warnings go to EU bodies, and digests to the organisations that the hub serves. Both leave our own
        // organisation, so stricter rules apply to their channels.
        if let Some(topic) = self.subscribe.iter().find(|topic| !NotificationTopic::ADJUSTABLE.contains(topic)) {
            self.validate_outside_topic(*topic)?;
        }
        self.validate_digest_settings()?;

        // Last come the filters. A misspelt sector would otherwise silently match no alert.
        if let Some(sector) = self.sectors.iter().find(|sector| !SECTORS.contains(&sector.as_str())) {
            return Err(self.setting_error("sectors", format!("unknown sector `{sector}`; use {}", SECTORS.join(", "))));
        }
        self.validate_watch_list()
    }

    /// A channel that leaves the organisation carries nothing else, and has no filter. Early warnings go up to TLP:AMBER.
    fn validate_outside_topic(&self, topic: NotificationTopic) -> Result<(), ConfigError> {
        let outside = format!("`{topic}` goes outside your organisation");
        let is_alone = self.subscribe.len() == 1;
        self.require_valid_setting(is_alone, "subscribe", format!("{outside}; give it a channel of its own"))?;

        let has_valid_ceiling = self.ceiling <= Tlp::Amber || !self.sends_early_warnings();
        self.require_valid_setting(has_valid_ceiling, "ceiling", format!("{outside}; the highest is `amber`"))?;

        let is_unfiltered = self.severity.is_none() && self.sectors.is_empty();
        self.require_valid_setting(
            is_unfiltered,
            "subscribe",
            format!("`severity` and `sectors` do not apply to `{topic}`"),
        )
    }

    fn validate_watch_list(&self) -> Result<(), ConfigError> {
        let has_watch_list = !self.watch.is_empty();
        let is_paired = self.is_subscribed_to(NotificationTopic::Watch) == has_watch_list;
        self.require_valid_setting(is_paired, "watch", "list values here and `watch` in `subscribe`, or neither")?;
        self.require_valid_setting(
            self.watch.iter().all(|value| !value.trim().is_empty()),
            "watch",
            "a value is empty",
        )?;
        self.require_valid_setting(
            self.watch.len() <= WATCHED_VALUES_MAX,
            "watch",
            format!("at most {WATCHED_VALUES_MAX} values"),
        )
    }

    fn validate_digest_settings(&self) -> Result<(), ConfigError> {
        if !self.is_subscribed_to(NotificationTopic::Concerns) {
            self.require_valid_setting(self.account.is_none(), "account", "applies to `concerns` only")?;
            return self.require_valid_setting(self.digest.is_none(), "digest", "applies to `concerns` only");
        }

        if let Some(interval) = &self.digest {
            duration::parse_seconds(interval).map_err(|error| self.setting_error("digest", error))?;
        }
        let is_id = self.account.as_deref().is_none_or(|id| AccountId::parse(id).is_some());
        self.require_valid_setting(is_id, "account", "use the id that `cresset account list` shows")?;
        let lacks_account = self.url.is_some() && self.account.is_none();
        self.require_valid_setting(!lacks_account, "account", "missing; a webhook is for one constituent")
    }

    fn validate_oauth(&self) -> Result<(), ConfigError> {
        if self.token_url.is_none() {
            self.require_valid_setting(self.client_id.is_none(), "client_id", "needs `token_url`")?;
            return self.require_valid_setting(self.scope.is_none(), "scope", "needs `token_url`");
        }
        let is_complete = self.client_id.is_some() && self.user.is_some() && self.key_file.is_some();
        self.require_valid_setting(is_complete, "token_url", "needs `client_id`, `user` and `key_file`")
    }

    /// Checks the settings of a notification channel that posts to a webhook, and returns its parsed URL. Notices
    /// can be confidential, so the connection must be encrypted or local, and the receiver must be able to
    /// authenticate them. The error names the first setting that is wrong.
    fn parse_webhook(&self, url: &str) -> Result<Url, ConfigError> {
        // A webhook would silently ignore the settings for mail, including its OAuth sign-in.
        let mail_only = "applies to mail only";
        self.require_valid_setting(self.tls.is_none(), "tls", mail_only)?;
        self.require_valid_setting(self.from.is_none(), "from", mail_only)?;
        self.require_valid_setting(self.to.is_empty(), "to", mail_only)?;
        self.require_valid_setting(self.user.is_none(), "user", mail_only)?;
        self.require_valid_setting(self.token_url.is_none(), "token_url", mail_only)?;
        self.validate_oauth()?;

        let url = Url::parse(url).map_err(|error| self.setting_error("url", format!("invalid URL: {error}")))?;

        // Allow plain HTTP only if the request never leaves the host. Through a proxy, it might.
        let is_local = url.host_str().is_some_and(is_loopback) && self.proxy.is_none();
        let is_protected = url.scheme() == "https" || (url.scheme() == "http" && is_local);
        self.require_valid_setting(is_protected, "url", "use https; plain http is for loopback only")?;

        let is_anonymous = url.username().is_empty() && url.password().is_none();
        self.require_valid_setting(is_anonymous, "url", "must not contain a user or password")?;

        // The workflows of Microsoft Teams check no signature; their URL is the secret.
        let is_authenticated = self.key_file.is_some() || self.format == Some(WebhookFormat::Teams);
        let missing = format!("missing; generate a signing key with `{KEY_COMMAND}`");
        self.require_valid_setting(is_authenticated, "key_file", missing)?;
        Ok(url)
    }

    /// Validates the settings of a mail channel. `server` is `HOST:PORT`.
    fn parse_mail_route(&self, server: &str) -> Result<MailRoute, ConfigError> {
        let invalid =
            || self.setting_error("smtp", format!("invalid server `{server}`; use a form like mail.example:587"));
        let (host, port) = server.rsplit_once(':').ok_or_else(invalid)?;
        let port = port.parse::<u16>().map_err(|_| invalid())?;
        Host::parse(host).map_err(|_| invalid())?;

        // Port 465 speaks TLS from the start (RFC 8314). Other ports upgrade with STARTTLS.
        let security = self.tls.unwrap_or(if port == 465 { SmtpSecurity::Tls } else { SmtpSecurity::Starttls });
        self.require_valid_setting(
            security != SmtpSecurity::None || is_loopback(host),
            "tls",
            "`none` is for loopback only",
        )?;

        let is_proxy_valid = self.proxy.is_none() || self.token_url.is_some();
        self.require_valid_setting(is_proxy_valid, "proxy", "applies to webhooks and `token_url` only")?;
        self.require_valid_setting(self.format.is_none(), "format", "applies to webhooks only")?;
        self.validate_oauth()?;
        let is_paired = self.user.is_some() == self.key_file.is_some();
        self.require_valid_setting(is_paired, "user", "set both `user` and `key_file`, or neither")?;

        let has_recipients = (1..=RECIPIENTS_MAX).contains(&self.to.len());
        self.require_valid_setting(has_recipients, "to", format!("list 1 to {RECIPIENTS_MAX} addresses"))?;
        let sender = self.from.as_ref().ok_or_else(|| self.setting_error("from", "missing"))?;

        Ok(MailRoute {
            host: host.trim_matches(['[', ']']).to_owned(),
            port,
            security,
            from: self.parse_mailbox("from", sender)?,
            to: self.to.iter().map(|address| self.parse_mailbox("to", address)).collect::<Result<_, _>>()?,
        })
    }

    fn parse_mailbox(&self, key: &'static str, text: &str) -> Result<Mailbox, ConfigError> {
        parse_mailbox(text).ok_or_else(|| self.setting_error(key, format!("invalid address `{}`", text.escape_debug())))
    }

    pub(crate) fn subscription(&self) -> Subscription {
        Subscription {
            topics: self.subscribe.clone(),
            severity: self.severity,
            sectors: self.sectors.clone(),
            watch: self.watch.clone(),
        }
    }

    /// The same destination and ceiling with another subscription.
    pub(crate) fn with_subscription(&self, subscription: Subscription) -> Result<Self, ConfigError> {
        if !self.subscription().has_only_internal_topics() || !subscription.has_only_internal_topics() {
            return Err(self.setting_error(
                "subscribe",
                "topics that go outside your organisation can be set only in the configuration file",
            ));
        }
        let Subscription { topics, severity, sectors, watch } = subscription;
        if watch.iter().map(String::len).sum::<usize>() > WATCHED_BYTES_MAX {
            return Err(self.setting_error("watch", format!("at most {} MiB of values", WATCHED_BYTES_MAX >> 20)));
        }
        let changed = Self { subscribe: topics, severity, sectors, watch, ..self.clone() };
        changed.validate_name_ceiling_and_subscription()?;
        Ok(changed)
    }
}

impl fmt::Debug for ChannelConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ChannelConfig").field("name", &self.name).finish_non_exhaustive()
    }
}

/// Writes a domain outside ASCII as `xn--…` (RFC 5890), which every mail server takes.
fn parse_mailbox(text: &str) -> Option<Mailbox> {
    let mut mailbox: Mailbox = text.parse().ok()?;
    let domain = mailbox.email.domain();
    if !domain.is_ascii() {
        mailbox.email = format!("{}@{}", mailbox.email.user(), Host::parse(domain).ok()?).parse().ok()?;
    }
    Some(mailbox)
}

fn deserialize_tlp<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Tlp, D::Error> {
    let options = cresset_hub::publish::submit::parse_intake_options(Some(&String::deserialize(deserializer)?), None);
    options.map(|options| options.label.unwrap_or(Tlp::Clear)).map_err(serde::de::Error::custom)
}

fn default_topics() -> BTreeSet<NotificationTopic> {
    [NotificationTopic::Alerts, NotificationTopic::Overdue, NotificationTopic::Requests].into()
}

const fn default_ceiling() -> Tlp {
    Tlp::Green
}

/// Maximum total size of an override's watched values, which are stored in one row.
const WATCHED_BYTES_MAX: usize = 4 << 20;

/// The settings `subscribe`, `severity`, `sectors` and `watch` of a channel.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Subscription {
    /// The topics to report.
    pub topics: BTreeSet<NotificationTopic>,
    /// The lowest severity of alerts.
    pub severity: Option<Severity>,
    /// If not empty, alerts that list sectors must include one of these.
    pub sectors: Vec<String>,
    /// Values to look for in arriving objects.
    pub watch: Vec<String>,
}

/// Who replaced the configured subscription, and when.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SubscriptionChange {
    /// The pseudonym of the account.
    pub account: String,
    /// In POSIX seconds.
    pub at: u64,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct SubscriptionOverride {
    pub(crate) subscription: Subscription,
    pub(crate) change: SubscriptionChange,
}

/// Why a subscription was not changed.
#[derive(Debug, Error)]
pub enum SubscribeError {
    /// The subscription is invalid, or may only be set in the configuration file.
    #[error(transparent)]
    Invalid(#[from] ConfigError),
    /// There is no such channel, or the change cannot be stored.
    #[error(transparent)]
    Service(#[from] ServiceError),
}

impl NotificationTopic {
    /// The topics that can be toggled at run time. The others send data outside the hub's organisation.
    pub const ADJUSTABLE: [Self; 8] = [
        Self::Alerts,
        Self::Overdue,
        Self::Requests,
        Self::Cases,
        Self::Watch,
        Self::Reviews,
        Self::Expiry,
        Self::Peers,
    ];
}

impl Subscription {
    /// Whether all its topics stay within the hub's organisation.
    pub fn has_only_internal_topics(&self) -> bool {
        self.topics.iter().all(|topic| NotificationTopic::ADJUSTABLE.contains(topic))
    }
}
