//! Configuration: one TOML file, every key documented, unknown keys refused.

mod error;
mod known_feeds;
mod paths;
mod validation;

use std::io::IsTerminal;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use cresset_analysis::{exploited, reference};
use cresset_attachments::AttachmentsConfig;
use cresset_control::export::scheduled::AuditExportConfig;
use cresset_csaf::{ProviderConfig, SourceConfig};
use cresset_feeds::ListSourceConfig;
use cresset_gateway::config::GatewayConfig;
use cresset_hub::config::{
    ActivityConfig, CertificateConfig, HubConfig, HubNetworkConfig, LogConfig, PolicyConfig, PublishConfig,
    ReviewConfig, StorageConfig, WithdrawalConfig,
};
use cresset_hub::review::quality::QualityChecks;
use cresset_interop::KnownFeed;
use cresset_misp::connector::{ConnectorConfig, FeedConfig, ServerConfig};
use cresset_policy::detectors::{Detectors, InternalAssets, NationalSources, NetworkTable};
use cresset_token::pin::PromptSource;
use cresset_token::{KeyStoreConfig, PinSource};

use serde::Deserialize;

use crate::timestamps::{AuthorityClient, TimestampConfig};

pub(crate) use error::ConfigError;

pub(crate) const DEFAULT_PATH: &str = "/etc/cresset/cresset.toml";

/// The commented file that `cresset hub init` writes; a test parses it.
pub(crate) const EXAMPLE: &str = include_str!("../../deploy/config/cresset.toml");

/// The parsed configuration file, with the core hub's sections grouped in `hub`.
#[derive(Clone, Debug, Deserialize)]
#[serde(from = "RawConfigFile")]
pub(crate) struct Config {
    pub(crate) hub: HubConfig,
    pub(crate) api: ControlApiConfig,
    pub(crate) metrics: MetricsConfig,
    pub(crate) tls: TlsConfig,
    pub(crate) timestamps: Option<TimestampConfig>,
    pub(crate) audit_export: Option<AuditExportConfig>,
    /// The HTTPS API for the hub's organisation and constituents.
    pub(crate) national: GatewayConfig,
    pub(crate) attachments: AttachmentsConfig,
    pub(crate) console: cresset_console::ConsoleConfig,
    /// MISP servers that events are exchanged with.
    pub(crate) misp: Vec<ServerConfig>,
    /// Feeds whose events this hub publishes.
    pub(crate) feed: Vec<FeedConfig>,
    /// TAXII collections whose objects this hub publishes.
    pub(crate) taxii: Vec<cresset_taxii::client::SourceConfig>,
    /// Mail and webhook channels.
    pub(crate) notify: Vec<cresset_notify::ChannelConfig>,
    pub(crate) csaf_provider: ProviderConfig,
    /// CSAF providers whose advisories this hub publishes.
    pub(crate) csaf: Vec<SourceConfig>,
    /// Files and URLs with lists of exploited vulnerabilities.
    pub(crate) exploited: Vec<exploited::SourceConfig>,
    /// Files and URLs with catalogues of actors, malware and techniques.
    pub(crate) reference: Vec<reference::ReferenceConfig>,
    /// Lists of indicators that this hub downloads and publishes as feeds.
    pub(crate) list: Vec<ListSourceConfig>,
    /// The operator's entries for the table of known feeds.
    pub(crate) known_feed: Vec<KnownFeed>,
    /// Lets other hubs privately test whether this hub knows a value. Off if absent.
    pub(crate) matching: Option<cresset_matching::MatchingConfig>,
    /// Search engines and syslog servers that get indicators.
    pub(crate) siem: Vec<cresset_siem::SiemConfig>,
    /// Data lake exports: directories and buckets that receive tables or the log.
    pub(crate) lake: Vec<cresset_lake::LakeConfig>,
    /// Hubs of other consortia that this hub writes files for.
    pub(crate) transfer_out: Vec<cresset_transfer::export::ExportConfig>,
    /// Partners whose files this hub imports.
    pub(crate) transfer_in: Vec<cresset_transfer::ImportConfig>,
}

/// The file as it is written. `serde(flatten)` would lose unknown keys and the positions of errors.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RawConfigFile {
    data_dir: PathBuf,
    keys: KeyStoreConfig,
    former_keys: Option<KeyStoreConfig>,
    #[serde(default)]
    network: HubNetworkConfig,
    #[serde(default)]
    api: ControlApiConfig,
    #[serde(default)]
    metrics: MetricsConfig,
    #[serde(default)]
    tls: TlsConfig,
    timestamps: Option<TimestampConfig>,
    audit_export: Option<AuditExportConfig>,
    #[serde(default)]
    log: LogConfig,
    #[serde(default)]
    storage: StorageConfig,
    #[serde(default)]
    certificate: CertificateConfig,
    #[serde(default)]
    national: GatewayConfig,
    #[serde(default)]
    attachments: AttachmentsConfig,
    #[serde(default)]
    console: cresset_console::ConsoleConfig,
    #[serde(default)]
    misp: Vec<ServerConfig>,
    #[serde(default)]
    feed: Vec<FeedConfig>,
    #[serde(default)]
    taxii: Vec<cresset_taxii::client::SourceConfig>,
    #[serde(default)]
    notify: Vec<cresset_notify::ChannelConfig>,
    #[serde(default)]
    csaf_provider: ProviderConfig,
    #[serde(default)]
    csaf: Vec<SourceConfig>,
    #[serde(default)]
    exploited: Vec<exploited::SourceConfig>,
    #[serde(default)]
    reference: Vec<reference::ReferenceConfig>,
    #[serde(default)]
    list: Vec<ListSourceConfig>,
    #[serde(default)]
    known_feed: Vec<KnownFeed>,
    matching: Option<cresset_matching::MatchingConfig>,
    #[serde(default)]
    siem: Vec<cresset_siem::SiemConfig>,
    #[serde(default)]
    lake: Vec<cresset_lake::LakeConfig>,
    #[serde(default)]
    transfer_out: Vec<cresset_transfer::export::ExportConfig>,
    #[serde(default)]
    transfer_in: Vec<cresset_transfer::ImportConfig>,
    #[serde(default)]
    publish: PublishConfig,
    #[serde(default)]
    review: ReviewConfig,
    #[serde(default)]
    withdrawal: WithdrawalConfig,
    #[serde(default)]
    activity: ActivityConfig,
    #[serde(default)]
    policy: PolicyConfig,
}

impl From<RawConfigFile> for Config {
    /// Rearranges the parsed configuration file for use in the program. In the file, all sections are at the top
    /// level, but the core of the hub takes its own as one value, `hub`. Nothing is validated or changed here.
    fn from(file: RawConfigFile) -> Self {
        let hub = HubConfig {
            data_dir: file.data_dir,
            keys: file.keys,
            former_keys: file.former_keys,
            network: file.network,
            log: file.log,
            storage: file.storage,
            certificate: file.certificate,
            publish: file.publish,
            review: file.review,
            withdrawal: file.withdrawal,
            activity: file.activity,
            policy: file.policy,
            // Filled in when the relative paths are resolved.
            configured_paths: Vec::new(),
        };

        Self {
            hub,
            api: file.api,
            metrics: file.metrics,
            tls: file.tls,
            timestamps: file.timestamps,
            audit_export: file.audit_export,
            national: file.national,
            attachments: file.attachments,
            console: file.console,
            misp: file.misp,
            feed: file.feed,
            taxii: file.taxii,
            notify: file.notify,
            csaf_provider: file.csaf_provider,
            csaf: file.csaf,
            exploited: file.exploited,
            reference: file.reference,
            list: file.list,
            known_feed: file.known_feed,
            matching: file.matching,
            siem: file.siem,
            lake: file.lake,
            transfer_out: file.transfer_out,
            transfer_in: file.transfer_in,
        }
    }
}

/// TLS on all connections but those between hubs, which are always hybrid.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct TlsConfig {
    /// Refuses peers without a hybrid post-quantum key exchange.
    pub(crate) require_hybrid: bool,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct ControlApiConfig {
    /// Unix socket of the control API; its directory's permissions are the access control.
    pub(crate) socket: PathBuf,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct MetricsConfig {
    pub(crate) listen: SocketAddr,
}

impl Default for ControlApiConfig {
    fn default() -> Self {
        Self { socket: PathBuf::from("/run/cresset/cresset.sock") }
    }
}

impl Default for MetricsConfig {
    fn default() -> Self {
        Self { listen: SocketAddr::from(([127, 0, 0, 1], 9464)) }
    }
}

impl Config {
    /// Reads and validates the configuration file, and resolves the relative paths in it.
    pub(crate) fn load(path: &Path) -> Result<Self, ConfigError> {
        let (mut config, text) = Self::read(path)?;

        // If the working directory is unavailable, `path` must be absolute, because it was just read.
        let working_directory = std::env::current_dir().unwrap_or_default();
        config.resolve_paths(working_directory.join(path).parent().unwrap_or(path), &working_directory)?;
        if std::env::var_os("CREDENTIALS_DIRECTORY").is_none() && std::io::stdin().is_terminal() {
            config.replace_credentials_with_prompts();
        }

        known_feeds::apply_known_feeds(&config.known_feed, &mut config.list, &text).map_err(ConfigError::List)?;
        config.validate(path)?;

        // Every command loads the file before it connects, so none can miss the setting.
        cresset_pinning::key_exchange::configure_once(config.tls.require_hybrid);
        Ok(config)
    }

    /// Parses the file without validating it. Also returns its text.
    pub(crate) fn read(path: &Path) -> Result<(Self, String), ConfigError> {
        let text =
            std::fs::read_to_string(path).map_err(|source| ConfigError::Read { path: path.to_owned(), source })?;
        let config = Self::parse(&text)
            .map_err(|source| ConfigError::Parse { path: path.to_owned(), source: Box::new(source) })?;
        Ok((config, text))
    }

    /// A systemd credential exists only inside the service. A person who runs `enrol` or `doctor` types the PIN instead.
    fn replace_credentials_with_prompts(&mut self) {
        for keys in std::iter::once(&mut self.hub.keys).chain(&mut self.hub.former_keys) {
            if let KeyStoreConfig::Pkcs11(token) = keys
                && matches!(token.pin, PinSource::Credential(_))
            {
                token.pin = PinSource::Prompt(PromptSource {});
            }
        }
    }

    fn parse(text: &str) -> Result<Self, toml::de::Error> {
        toml::from_str(text)
    }

    pub(crate) fn collect_misp_connector_configs(&self) -> Vec<ConnectorConfig> {
        self.misp.iter().map(Into::into).chain(self.feed.iter().map(Into::into)).collect()
    }

    pub(crate) fn build_timestamp_client(&self) -> Result<Option<AuthorityClient>, ConfigError> {
        self.timestamps.as_ref().map(TimestampConfig::build_client).transpose().map_err(ConfigError::Timestamps)
    }

    /// Accounts, certificate and local tags of the gateways.
    pub(crate) fn gateway_state_dir(&self) -> PathBuf {
        self.hub.data_dir.join("national")
    }

    pub(crate) fn attachments_dir(&self) -> PathBuf {
        self.attachments.resolve_directory(&self.hub.data_dir)
    }

    pub(crate) fn load_detectors(&self) -> Result<Detectors, ConfigError> {
        let internal = InternalAssets::new(&self.hub.policy.internal_networks, &self.hub.policy.internal_domains)?;
        let networks =
            self.hub.policy.networks_file.as_deref().map(load_network_table).transpose()?.unwrap_or_default();
        let sources = NationalSources {
            telemetry: self.hub.policy.telemetry_sources.clone(),
            notifications: self.hub.policy.notification_sources.clone(),
        };
        Ok(Detectors { internal, networks, sources, pseudonyms: None })
    }

    /// Loads the checks that run before a release.
    pub(crate) fn load_quality_checks(&self) -> Result<QualityChecks, ConfigError> {
        QualityChecks::load(&self.hub.publish).map_err(ConfigError::Warninglists)
    }
}

fn load_network_table(path: &Path) -> Result<NetworkTable, ConfigError> {
    let text = std::fs::read_to_string(path).map_err(|source| ConfigError::Read { path: path.to_owned(), source })?;
    NetworkTable::parse(&text).map_err(|source| ConfigError::Networks { path: path.to_owned(), source })
}

#[cfg(test)]
mod tests {
    use cresset_hub::config::QualityRequirements;

    use super::*;

    #[test]
    fn the_example_that_init_writes_parses_to_the_defaults() {
        let config = Config::parse(EXAMPLE).unwrap();
        assert_eq!(config.hub.network.listen, HubNetworkConfig::default().listen);
        assert_eq!(config.api.socket, ControlApiConfig::default().socket);
        assert_eq!(config.metrics.listen, MetricsConfig::default().listen);
        assert_eq!((config.hub.log.sign_wait_s, config.hub.log.gate_wait_s), (15, 20));
        assert_eq!(config.hub.storage.relay_retention_days, StorageConfig::default().relay_retention_days);
        assert_eq!(config.hub.storage.relay_bytes, StorageConfig::default().relay_bytes);
    }

    #[test]
    fn the_example_says_what_the_defaults_are() {
        let uncommented = [
            ("# relay_", "relay_"),
            ("# networks = [\"internet", "networks = [\"internet"),
            ("# hold", "hold"),
            ("# gate =", "gate ="),
            ("# needs =", "needs ="),
            ("# labels =", "labels ="),
            ("# due ", "due "),
            ("# units_max", "units_max"),
        ];
        let text = uncommented.iter().fold(EXAMPLE.to_owned(), |text, (from, to)| text.replace(from, to));
        let config = Config::parse(&text).unwrap();
        assert_eq!(config.hub.network.networks, HubNetworkConfig::default().networks);
        assert_eq!((config.hub.storage.relay_retention_days, config.hub.storage.relay_bytes), (7, 10 << 30));
        assert_eq!((config.hub.publish.hold, config.hub.review.due, config.hub.review.units_max), (0, 86_400, 250_000));
        assert_eq!((config.hub.publish.hold_listed, config.hub.publish.quality), (0, QualityRequirements::default()));
    }

    #[test]
    fn the_example_names_servers_and_feeds_as_they_are_read() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("cresset.toml");
        let (before, links) = EXAMPLE.split_once("# [[misp]]").unwrap();
        let lines = links.lines().filter_map(|line| line.strip_prefix("# "));
        let lines: Vec<&str> = lines.filter(|line| line.starts_with('[') || line.contains(" = ")).collect();
        let text = format!("{before}\n[[misp]]\n{}", lines.join("\n"));
        std::fs::write(&path, &text).unwrap();
        let config = Config::load(&path).unwrap();
        let server = &config.misp[0];
        let feed = &config.feed[0];
        assert_eq!((server.every, server.networks.0.len(), server.pull, feed.every), (300, 1, true, 3_600));
        assert_eq!((config.taxii[0].every, config.taxii[0].label.map(|tlp| tlp.label())), (900, Some("TLP:GREEN")));
        std::fs::write(&path, text.replace("open-feed", "national")).unwrap();
        assert!(matches!(Config::load(&path), Err(ConfigError::SameName { name, .. }) if name == "national"));
    }

    /// Uses the `[policy]` settings from the example configuration.
    #[test]
    fn detectors_know_what_the_configuration_names() {
        let folder = tempfile::tempdir().unwrap();
        let table = folder.path().join("networks.csv");
        let with = |policy: &str| Config::parse(&EXAMPLE.replace("[policy]", &format!("[policy]\n{policy}"))).unwrap();
        let config = with(&format!(
            "internal_networks = [\"193.0.2.0/24\"]\ninternal_domains = [\"ministry.example\"]\nnetworks_file = {table:?}\n\
             telemetry_sources = [\"sensor\"]\nnotification_sources = [\"desk\"]"
        ));
        assert!(matches!(config.load_detectors(), Err(ConfigError::Read { .. })));
        std::fs::write(&table, "192.0.2.0/24,AS64500,AT\n").unwrap();
        let detectors = config.load_detectors().unwrap();
        assert_eq!((detectors.networks.len(), detectors.sources.telemetry.len()), (1, 1));
        assert!(detectors.sources.notifications.contains("desk"));
        std::fs::write(&table, "192.0.2.0/24\n").unwrap();
        assert!(matches!(config.load_detectors(), Err(ConfigError::Networks { .. })));
        assert!(with("internal_networks = [\"intranet\"]").load_detectors().is_err());
    }

    #[test]
    fn a_hub_moves_to_another_token_only() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("cresset.toml");
        let load = |former: &str| {
            std::fs::write(&path, format!("{EXAMPLE}\n[former_keys]\nkind = \"file\"\ndirectory = \"{former}\"\n"))
                .unwrap();
            let text = std::fs::read_to_string(&path).unwrap();
            let keys = "[keys]\nkind = \"file\"\ndirectory = \"/keys\"\n";
            let (before, rest) = text.split_once("[keys]").unwrap();
            std::fs::write(&path, format!("{before}{keys}[network]{}", rest.split_once("[network]").unwrap().1))
                .unwrap();
            Config::load(&path)
        };
        assert!(load("/former").unwrap().hub.former_keys.is_some());
        assert!(matches!(load("/keys"), Err(ConfigError::SameKeys { .. })));
    }

    #[test]
    fn an_identity_provider_is_named_as_the_example_says() {
        let (before, section) = EXAMPLE.split_once("# [national.oidc]").unwrap();
        let section = section.split("\n\n").next().unwrap().replace("\n# ", "\n");
        let config = Config::parse(&format!("{before}[national.oidc]{section}")).unwrap();
        let oidc = config.national.oidc.unwrap();
        assert_eq!((oidc.claim.as_str(), oidc.keys.is_some(), oidc.keys_url.is_some()), ("sub", false, true));
    }

    #[test]
    fn private_matching_is_configured_as_the_example_says() {
        let (before, section) = EXAMPLE.split_once("# [matching]").unwrap();
        let section = section.split("\n\n").next().unwrap().replace("\n# ", "\n");
        let matching = Config::parse(&format!("{before}[matching]{section}")).unwrap().matching.unwrap();
        assert_eq!(
            cresset_matching::MatchingConfig { account: None, per_day_for: [].into(), ..matching },
            Default::default()
        );
        assert!(Config::parse(EXAMPLE).unwrap().matching.is_none());
    }

    #[test]
    fn an_unknown_key_is_refused_by_name() {
        let error = Config::parse(&format!("{EXAMPLE}\n[storage2]\nx = 1\n")).unwrap_err();
        assert!(error.to_string().contains("storage2"), "{error}");
    }
}
