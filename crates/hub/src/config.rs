//! The sections of the configuration file that the hub itself reads.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::num::NonZeroU32;
use std::path::PathBuf;

use cresset_network::Routing;
use cresset_network::proxy::{Proxy, ProxyError};
use cresset_protocol::ids::SECONDS_PER_DAY;
use cresset_protocol::membership::syntax::DEFAULT_NETWORK;
use cresset_token::KeyStoreConfig;
use serde::Deserialize;

use crate::duration;

/// Everything that the services of a hub are configured with.
#[derive(Clone, Debug)]
pub struct HubConfig {
    /// The data directory: see `docs/reference/data-directory.md`.
    pub data_dir: PathBuf,
    /// Where the private signing keys are.
    pub keys: KeyStoreConfig,
    /// The previous key store, while the hub moves to another token.
    pub former_keys: Option<KeyStoreConfig>,
    /// Connections to other hubs.
    pub network: HubNetworkConfig,
    /// The log writer.
    pub log: LogConfig,
    /// The store.
    pub storage: StorageConfig,
    /// Renewal of the certificate.
    pub certificate: CertificateConfig,
    pub publish: PublishConfig,
    /// The review queue.
    pub review: ReviewConfig,
    /// What this hub does about withdrawals.
    pub withdrawal: WithdrawalConfig,
    /// The activity record.
    pub activity: ActivityConfig,
    /// Settings of the detectors.
    pub policy: PolicyConfig,
    /// Every path that the configuration file names. A migration leaves such files where they are.
    pub configured_paths: Vec<PathBuf>,
}

impl HubConfig {
    /// The defaults for a data directory and a key store.
    pub fn new(data_dir: PathBuf, keys: KeyStoreConfig) -> Self {
        Self {
            data_dir,
            keys,
            former_keys: None,
            network: HubNetworkConfig::default(),
            log: LogConfig::default(),
            storage: StorageConfig::default(),
            certificate: CertificateConfig::default(),
            publish: PublishConfig::default(),
            review: ReviewConfig::default(),
            withdrawal: WithdrawalConfig::default(),
            activity: ActivityConfig::default(),
            policy: PolicyConfig::default(),
            configured_paths: Vec::new(),
        }
    }

    /// The directory of the RocksDB database.
    pub fn database_dir(&self) -> PathBuf {
        self.data_dir.join("db")
    }

    /// The directory of the anti-rollback fence, which records each checkpoint before it is signed.
    pub fn fence_dir(&self) -> PathBuf {
        self.log.fence_dir.clone().unwrap_or_else(|| self.data_dir.join("fence"))
    }

    /// The directory of the objects' data keys, outside the database.
    pub fn data_keys_dir(&self) -> PathBuf {
        self.data_dir.join("erase")
    }
}

/// `[network]`
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct HubNetworkConfig {
    /// Addresses to listen on; empty for a hub that only dials.
    pub listen: Vec<SocketAddr>,
    /// Labels of the networks that this hub is on, the preferred one first: endpoints on others are not dialled.
    pub networks: Vec<String>,
    /// The HTTP proxy for connections to hubs and to the issuing service.
    pub proxy: Option<String>,
    /// A file with `USER:PASSWORD` for the proxy.
    pub proxy_credentials_file: Option<PathBuf>,
    /// Whether this hub's sessions may pass through a carrier when no direct path exists.
    pub use_carriers: bool,
    /// As a carrier, the MiB per second that this hub forwards for each pair of hubs, in each direction.
    pub carrier_mib_per_s: Option<NonZeroU32>,
}

impl HubNetworkConfig {
    /// The configured proxy.
    ///
    /// # Errors
    /// [`ProxyError`] if its URL or credentials are unusable.
    pub fn load_proxy(&self) -> Result<Option<Proxy>, ProxyError> {
        match (&self.proxy, self.proxy_credentials_file.as_deref()) {
            (Some(url), credentials) => Proxy::new(url, credentials).map(Some),
            (None, Some(_)) => Err(ProxyError::Missing),
            (None, None) => Ok(None),
        }
    }

    /// The settings for the proxy and for carriers.
    ///
    /// # Errors
    /// [`ProxyError`] if the proxy settings are unusable.
    pub fn build_routing(&self) -> Result<Routing, ProxyError> {
        const MIB: NonZeroU32 = NonZeroU32::new(1 << 20).expect("not zero");
        let mut routing = Routing { proxy: self.load_proxy()?, use_carriers: self.use_carriers, ..Routing::default() };
        if let Some(mib) = self.carrier_mib_per_s {
            routing.carrier_bytes_per_s = mib.saturating_mul(MIB);
        }
        Ok(routing)
    }
}

impl Default for HubNetworkConfig {
    fn default() -> Self {
        Self {
            listen: vec![SocketAddr::from(([0, 0, 0, 0], 7443))],
            networks: vec![DEFAULT_NETWORK.into()],
            proxy: None,
            proxy_credentials_file: None,
            use_carriers: true,
            carrier_mib_per_s: None,
        }
    }
}

/// `[log]`
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct LogConfig {
    /// Seconds that a publish waits for its signature before it reports `pending`.
    pub sign_wait_s: u64,
    /// How long a restarted node waits for a peer before it signs, in seconds.
    pub gate_wait_s: u64,
    /// The anti-rollback fence directory. It should be on another file system than the database, and must not be in its backups.
    pub fence_dir: Option<PathBuf>,
}

impl Default for LogConfig {
    fn default() -> Self {
        Self { sign_wait_s: 15, gate_wait_s: 20, fence_dir: None }
    }
}

/// `[storage]`
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct StorageConfig {
    /// Days to keep envelopes that are relayed for other hubs.
    pub relay_retention_days: u32,
    /// Maximum total size of relayed envelopes. The oldest are deleted first.
    pub relay_bytes: u64,
    /// The storage back end.
    pub backend: BackendKind,
    /// The PostgreSQL database.
    pub database: Option<DatabaseConfig>,
    /// A separate database for the data keys.
    pub key_database: Option<DatabaseConfig>,
    /// Accepts PostgreSQL without a synchronous standby.
    pub single_server: bool,
    /// The name or address at which gateway processes reach this machine while it is the writer.
    pub advertise: Option<String>,
    /// Whether the recovery file can replace a lost token.
    pub escrow: bool,
}

impl Default for StorageConfig {
    fn default() -> Self {
        Self {
            relay_retention_days: 7,
            relay_bytes: 10 << 30,
            backend: BackendKind::Embedded,
            database: None,
            key_database: None,
            single_server: false,
            advertise: None,
            escrow: true,
        }
    }
}

/// `[storage] backend`
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum BackendKind {
    /// RocksDB and files in the data directory.
    Embedded,
    /// PostgreSQL.
    Postgres,
}

/// `[storage.database]` and `[storage.key_database]`
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct DatabaseConfig {
    /// Every server of the cluster.
    pub hosts: Vec<String>,
    pub name: String,
    /// Schema of the tables.
    pub schema: String,
    /// The role to log in as.
    pub user: String,
    pub password_file: Option<PathBuf>,
    /// The authorities of the servers' certificates, in PEM.
    pub ca_file: Option<PathBuf>,
}

impl Default for DatabaseConfig {
    fn default() -> Self {
        let [name, schema, user] = ["cresset"; 3].map(str::to_owned);
        Self { hosts: Vec::new(), name, schema, user, password_file: None, ca_file: None }
    }
}

/// `[certificate]`
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct CertificateConfig {
    /// HOST:PORT of the issuing service that renews the certificate, in place of the address in the roster.
    pub desk: Option<String>,
}

/// `[publish]`
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct PublishConfig {
    /// Seconds in which a publish can be cancelled. The URGENT lane does not wait.
    #[serde(deserialize_with = "duration::deserialize")]
    pub hold: u64,
    /// Directory of MISP warning lists, whose values are likely false positives.
    pub warninglists: Option<PathBuf>,
    /// Seconds in which a publish with values on a warning list can be cancelled.
    #[serde(deserialize_with = "duration::deserialize")]
    pub hold_listed: u64,
    /// The quality requirements for published objects.
    pub quality: QualityRequirements,
    /// Retention classes by name: how long every holder may keep what is published under one.
    pub retention: BTreeMap<String, RetentionPeriod>,
}

/// A retention period in seconds, written like `90d` or `12h`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub struct RetentionPeriod(pub u64);

impl TryFrom<String> for RetentionPeriod {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        // MISP's own retention tags write months as `6m`, which must not pass as minutes.
        let seconds = duration::parse_seconds(&text).ok().filter(|seconds| *seconds > 0 && !text.ends_with(['m', 'M']));
        seconds.map(Self).ok_or_else(|| format!("`{text}` is not a valid retention period; use a form like 90d or 12h"))
    }
}

/// `[activity]`
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct ActivityConfig {
    /// How long the activity record is kept.
    pub keep: RetentionPeriod,
}

impl Default for ActivityConfig {
    fn default() -> Self {
        Self { keep: RetentionPeriod(400 * SECONDS_PER_DAY) }
    }
}

/// `[review]`
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct ReviewConfig {
    /// Seconds after which a review case is overdue.
    #[serde(deserialize_with = "duration::deserialize")]
    pub due: u64,
    /// Objects of other hubs with more units are held for review. The default admits the largest list, with a tag on each value.
    pub units_max: u64,
}

impl Default for ReviewConfig {
    fn default() -> Self {
        Self { due: 24 * 3_600, units_max: 1_100_000 }
    }
}

/// `[withdrawal]`
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct WithdrawalConfig {
    /// Seconds from a withdrawal to the destruction of this hub's copy: the time in which a legal hold can be placed.
    #[serde(deserialize_with = "duration::deserialize")]
    pub destroy_after: u64,
    /// Seconds that a starting hub waits for other hubs to tell it what was withdrawn while it was away.
    #[serde(deserialize_with = "duration::deserialize")]
    pub start_wait: u64,
}

impl Default for WithdrawalConfig {
    fn default() -> Self {
        Self { destroy_after: 72 * 3_600, start_wait: 10 }
    }
}

/// `[policy]`
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct PolicyConfig {
    /// The hub's own networks: addresses in them count as a victim's.
    pub internal_networks: Vec<String>,
    /// The hub's own domains, subdomains included.
    pub internal_domains: Vec<String>,
    /// File that maps networks to owners, so that an address can be generalised to its autonomous system or country.
    pub networks_file: Option<PathBuf>,
    /// Sources of raw telemetry: their objects stay national by default.
    pub telemetry_sources: BTreeSet<String>,
    /// Sources of victims' notifications: their objects stay national by default.
    pub notification_sources: BTreeSet<String>,
    /// Who may approve when a rule requires a second person.
    pub second_person: SecondPersonRule,
}

/// `[policy] second_person`
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum SecondPersonRule {
    /// Unix users, and console accounts however they signed in.
    #[default]
    Any,
    /// Only people who signed in to the console by OpenID Connect or with a client certificate.
    OidcOrCertificate,
}

/// `[publish.quality]`
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct QualityRequirements {
    /// How to handle an object that misses a requirement.
    pub(crate) gate: QualityEnforcement,
    /// Required fields, besides labels.
    pub(crate) needs: BTreeSet<RequiredField>,
    /// Taxonomies from which an object must have a label. `|` separates alternatives.
    pub(crate) labels: Vec<String>,
}

impl Default for QualityRequirements {
    fn default() -> Self {
        let needs = BTreeSet::from([RequiredField::Title, RequiredField::Confidence, RequiredField::Seen]);
        Self { gate: QualityEnforcement::Off, needs, labels: vec!["rsit".to_owned()] }
    }
}

/// How to handle an object that misses a quality requirement.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum QualityEnforcement {
    /// Quality is not checked.
    #[default]
    Off,
    /// The object is released with a warning.
    Warn,
    /// The object is not released.
    Require,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum RequiredField {
    Title,
    Confidence,
    /// When its indicators were seen.
    Seen,
}
