//! Configuration: one TOML file, every key documented, unknown keys refused.

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::io::IsTerminal;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use cresset_analysis::{exploited, reference};
use cresset_attachments::AttachmentsConfig;
use cresset_control::export::fetched::AuditorsConfig;
use cresset_control::export::scheduled::AuditExportConfig;
use cresset_csaf::{ProviderConfig, SourceConfig};
use cresset_feeds::ListSourceConfig;
use cresset_gateway::config::GatewayConfig;
use cresset_hub::config::{
    ActivityConfig, CertificateConfig, HubConfig, HubNetworkConfig, LogConfig, PolicyConfig, PublishConfig,
    ReviewConfig, StorageConfig, WithdrawalConfig,
};
use cresset_hub::duration::parse_seconds;
use cresset_hub::review::quality::{LoadWarningListsError, QualityChecks};
use cresset_interop::{KnownFeed, KnownFeeds};
use cresset_misp::connector::{ConnectorConfig, FeedConfig, ServerConfig};
use cresset_policy::detectors::{
    AssetIndex, Detectors, InternalAssetError, NationalSources, NetworkTable, NetworkTableError,
};
use cresset_token::pin::PromptSource;
use cresset_token::{KeyStoreConfig, PinSource};
use serde::Deserialize;
use thiserror::Error;

use crate::timestamps::{AuthorityClient, TimestampConfig};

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
    pub(crate) auditors: AuditorsConfig,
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
    pub(crate) exploited: Vec<cresset_analysis::SourceSection>,
    /// Files and URLs with catalogues of actors, malware and techniques.
    pub(crate) reference: Vec<cresset_analysis::SourceSection>,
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
    auditors: AuditorsConfig,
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
    exploited: Vec<cresset_analysis::SourceSection>,
    #[serde(default)]
    reference: Vec<cresset_analysis::SourceSection>,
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
            auditors: file.auditors,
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
    require_hybrid: bool,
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

        apply_known_feeds(&config.known_feed, &mut config.list, &text).map_err(ConfigError::Source)?;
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
        let assets = AssetIndex::new(&self.hub.policy.internal_networks, &self.hub.policy.internal_domains)?;
        let networks =
            self.hub.policy.networks_file.as_deref().map(load_network_table).transpose()?.unwrap_or_default();
        let sources = NationalSources {
            telemetry: self.hub.policy.telemetry_sources.clone(),
            notifications: self.hub.policy.notification_sources.clone(),
        };
        Ok(Detectors { assets: assets.into(), networks, sources, pseudonyms: None })
    }

    /// Loads the checks that run before a release.
    pub(crate) fn load_quality_checks(&self) -> Result<QualityChecks, ConfigError> {
        QualityChecks::load(&self.hub.publish).map_err(ConfigError::Warninglists)
    }

    /// Makes relative paths relative to `directory`, which holds the configuration file.
    ///
    /// Earlier releases used the working directory. If more of the files exist there, this fails, so that an upgrade
    /// cannot start the hub on empty directories.
    fn resolve_paths(&mut self, directory: &Path, working_directory: &Path) -> Result<(), ConfigError> {
        // Look for the roster directory, because a `data_dir` such as "." would exist under either base.
        let roster = self.hub.data_dir.join("roster");
        let mut paths = collect_paths_mut(self);
        paths.retain(|path| path.is_relative());

        let expected: Vec<&PathBuf> = paths.iter().map(|path| &**path).chain([&roster]).collect();
        let count_existing = |base: &Path| expected.iter().filter(|path| base.join(path).exists()).count();
        if count_existing(working_directory) > count_existing(directory) {
            return Err(ConfigError::PathsInWorkingDirectory { directory: working_directory.to_owned() });
        }

        for path in paths {
            *path = directory.join(&*path);
        }
        self.hub.configured_paths = collect_paths_mut(self).into_iter().map(|path| path.clone()).collect();

        for keys in std::iter::once(&mut self.hub.keys).chain(&mut self.hub.former_keys) {
            resolve_profile_path(keys, directory);
        }
        Ok(())
    }

    /// Checks what parsing alone cannot. `path` names the file in errors.
    fn validate(&self, path: &Path) -> Result<(), ConfigError> {
        cresset_notify::validate(&self.notify)?;
        self.check_unique_names(path)?;
        exploited::check_sources(&self.exploited).map_err(ConfigError::Source)?;
        reference::check_sources(&self.reference).map_err(ConfigError::Source)?;
        ListSourceConfig::check_all(&self.list).map_err(ConfigError::Source)?;
        cresset_siem::validate_names_and_indexes(&self.siem)
            .map_err(|(name, source)| ConfigError::Siem { name, source })?;
        cresset_transfer::validate_import_configs(
            &self.transfer_in,
            self.transfer_out.iter().map(|out| &out.directory),
        )?;

        if let Some(former) = &self.hub.former_keys
            && former.overlaps(&self.hub.keys)
        {
            return Err(ConfigError::SameKeys { path: path.to_owned() });
        }
        Ok(())
    }

    /// Refuses two connectors of one kind with the same name. MISP servers and feeds count as one kind.
    fn check_unique_names(&self, path: &Path) -> Result<(), ConfigError> {
        if let Some(name) = self.find_duplicate_misp_connector() {
            return Err(ConfigError::SameName { path: path.to_owned(), name });
        }
        if let Some(name) = find_repeated_name(self.csaf.iter().map(|source| &source.name)) {
            return Err(ConfigError::SameName { path: path.to_owned(), name });
        }
        if let Some(name) = find_repeated_name(self.taxii.iter().map(|source| &source.name)) {
            return Err(ConfigError::SameTaxiiName { path: path.to_owned(), name });
        }
        Ok(())
    }

    /// Returns the name of the first MISP server or feed that has the name or the id of an earlier one.
    fn find_duplicate_misp_connector(&self) -> Option<String> {
        let servers = self.misp.iter().map(|server| (&server.name, &server.id));
        let feeds = self.feed.iter().map(|feed| (&feed.name, &feed.id));

        let mut names = BTreeSet::new();
        let mut ids = BTreeSet::new();
        for (name, id) in servers.chain(feeds) {
            // Connectors with the same id would share their sync state, and confuse each other's events.
            let id = id.as_ref().unwrap_or(name);
            if !names.insert(name) || !ids.insert(id) {
                return Some(name.clone());
            }
        }
        None
    }

    /// Checks that the console and the API identify users in the same way.
    pub(crate) fn check_same_oidc_provider(&self) -> Result<(), cresset_console::OpenError> {
        if let (Some(console), Some(api)) = (&self.console.oidc, &self.national.oidc)
            && (&console.issuer, &console.claim) != (&api.issuer, &api.claim)
        {
            return Err(cresset_console::OpenError::TwoProviders);
        }
        Ok(())
    }

    pub(crate) fn validate_siem_configs(&self) -> Result<(), ConfigError> {
        self.siem.iter().try_for_each(|siem| {
            cresset_siem::validate_config(siem).map_err(|source| ConfigError::Siem { name: siem.name.clone(), source })
        })
    }
}

fn load_network_table(path: &Path) -> Result<NetworkTable, ConfigError> {
    let text = std::fs::read_to_string(path).map_err(|source| ConfigError::Read { path: path.to_owned(), source })?;
    NetworkTable::parse(&text).map_err(|source| ConfigError::Networks { path: path.to_owned(), source })
}

/// Completes `lists`, and makes this process read lists with the operator's `entries`. `text` is the configuration file.
fn apply_known_feeds(entries: &[KnownFeed], lists: &mut [ListSourceConfig], text: &str) -> Result<(), String> {
    if entries.is_empty() && lists.is_empty() {
        return Ok(());
    }

    let known = KnownFeeds::with_entries(entries)?;
    for entry in entries {
        if let Some(every) = &entry.every {
            parse_seconds(every)
                .map_err(|reason| format!("[[known_feed]] `{}` cannot be used: {reason}", entry.name))?;
        }
    }

    // A parsed section does not show whether its interval is stated or the default.
    let file: toml::Table = toml::from_str(text).map_err(|error| error.to_string())?;
    let sections = file.get("list").and_then(toml::Value::as_array).into_iter().flatten();
    for (list, section) in lists.iter_mut().zip(sections) {
        list.apply_known_feed(&known, section.get("every").is_some())?;
    }

    known.install();
    Ok(())
}

/// Resolves a token's profile against `base` if it is an existing file. Without a slash, it is a name.
fn resolve_profile_path(keys: &mut KeyStoreConfig, base: &Path) {
    let KeyStoreConfig::Pkcs11(token) = keys else { return };
    let Some(profile) = &mut token.profile else { return };

    let file = base.join(&*profile);
    if profile.contains('/') && file.exists() {
        *profile = file.to_string_lossy().into_owned();
    }
}

/// Returns mutable references to the paths of files and directories in all sections of the configuration, so that
/// the caller can resolve the relative ones in a single loop. A new setting that holds a path must be added here.
fn collect_paths_mut(config: &mut Config) -> Vec<&mut PathBuf> {
    let hub = &mut config.hub;
    let national = &mut config.national;
    let mut paths = vec![&mut hub.data_dir, &mut config.api.socket];

    // The current and the former key store.
    for keys in std::iter::once(&mut hub.keys).chain(&mut hub.former_keys) {
        match keys {
            KeyStoreConfig::File(files) => paths.push(&mut files.directory),
            KeyStoreConfig::Pkcs11(token) => {
                paths.extend(&mut token.software_keys);
                if let PinSource::File(pin) = &mut token.pin {
                    paths.push(&mut pin.path);
                }
            }
        }
    }

    // Settings that may be absent. Those that are set are added at the end.
    let mut optional = vec![&mut hub.log.fence_dir, &mut hub.publish.warninglists, &mut hub.policy.networks_file];
    optional.extend([&mut national.certificate, &mut national.key, &mut national.client_ca, &mut national.taxonomies]);
    optional.push(&mut national.languages);
    optional.push(&mut hub.network.proxy_credentials_file);
    optional.extend(config.console.paths_mut());
    optional.push(&mut config.attachments.directory);
    let databases = hub.storage.database.iter_mut().chain(&mut hub.storage.key_database);
    optional.extend(databases.flat_map(|database| [&mut database.password_file, &mut database.ca_file]));
    optional.extend(national.oidc.iter_mut().flat_map(|oidc| [&mut oidc.keys, &mut oidc.ca]));

    // Connections to external systems, and exports. Each kind of section may be absent, and most may be repeated.
    paths.extend(config.misp.iter_mut().flat_map(|section| section.paths()));
    paths.extend(config.feed.iter_mut().flat_map(|section| section.paths()));
    paths.extend(config.taxii.iter_mut().flat_map(|section| section.paths()));
    paths.extend(config.csaf.iter_mut().flat_map(|section| section.paths()));
    paths.extend(config.list.iter_mut().flat_map(|section| section.paths()));
    paths.extend(config.reference.iter_mut().flat_map(|section| section.paths()));
    paths.extend(config.exploited.iter_mut().flat_map(|section| section.paths()));
    paths.extend(config.siem.iter_mut().flat_map(|section| section.paths()));
    paths.extend(config.lake.iter_mut().flat_map(|section| section.paths()));
    paths.extend(config.transfer_out.iter_mut().flat_map(|section| section.paths_mut()));
    paths.extend(config.transfer_in.iter_mut().map(|section| &mut section.directory));
    paths.extend(config.notify.iter_mut().flat_map(|section| section.paths()));
    paths.extend(config.timestamps.iter_mut().flat_map(|section| section.paths()));
    paths.extend(config.audit_export.iter_mut().map(|section| &mut section.directory));

    paths.extend(optional.into_iter().flatten());
    paths
}

/// Returns the first name that occurs a second time.
fn find_repeated_name<'a>(mut names: impl Iterator<Item = &'a String>) -> Option<String> {
    let mut seen = BTreeSet::new();
    names.find(|name| !seen.insert(*name)).cloned()
}

#[derive(Debug, Error)]
pub(crate) enum ConfigError {
    #[error("the warning lists of [publish] cannot be used")]
    Warninglists(#[source] LoadWarningListsError),
    #[error(transparent)]
    Notify(#[from] cresset_notify::ConfigError),
    #[error(transparent)]
    Proxy(#[from] cresset_network::proxy::ProxyError),
    #[error("[timestamps] cannot be used")]
    Timestamps(#[source] cresset_gateway::outbound::OutboundError),
    #[error("{0}")]
    Source(String),
    #[error("[[siem]] `{name}` cannot be used")]
    Siem { name: String, source: cresset_siem::SiemError },
    #[error(transparent)]
    Lake(#[from] cresset_lake::ConfigError),
    #[error(transparent)]
    TransferOut(#[from] cresset_transfer::export::ConfigError),
    #[error(transparent)]
    TransferIn(#[from] cresset_transfer::ImportConfigError),
    #[error("cannot read `{}`", path.display())]
    Read { path: PathBuf, source: std::io::Error },
    #[error("`{}` is not a valid configuration", path.display())]
    Parse { path: PathBuf, source: Box<toml::de::Error> },
    #[error(
        "the configuration's relative paths were found in `{}`, not next to the file; make them absolute",
        directory.display()
    )]
    PathsInWorkingDirectory { directory: PathBuf },
    #[error("`{}` names the same token or `software_keys` in [keys] and [former_keys]", path.display())]
    SameKeys { path: PathBuf },
    #[error("`{}` uses the name `{name}` for two [[taxii]] entries", path.display())]
    SameTaxiiName { path: PathBuf, name: String },
    #[error("`{}` uses the name `{name}` for two [[misp]], [[feed]] or [[csaf]] entries", path.display())]
    SameName { path: PathBuf, name: String },
    #[error("[{first}] and [{second}] both listen on port {port}")]
    SamePort { first: &'static str, second: &'static str, port: u16 },
    /// `[policy]` contains an invalid network or domain.
    #[error(transparent)]
    Internal(#[from] InternalAssetError),
    #[error("`{}` is not a valid network table", path.display())]
    Networks { path: PathBuf, source: NetworkTableError },
}
