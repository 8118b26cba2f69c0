//! Configuration: one TOML file, every key documented, unknown keys refused.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use cresset_policy::detectors::{Detectors, Internal, InternalError, NationalSources, NetworkTable, NetworkTableError};
use cresset_protocol::membership::endpoint::DEFAULT_NETWORK;
use cresset_token::KeyStoreConfig;
use ipnet::IpNet;
use serde::Deserialize;
use thiserror::Error;

use crate::national::default_pap::DefaultPap;
use crate::national::link::{FeedSettings, MispSettings};
use crate::quality::{Checks, Demands, ListsError};
use crate::{duration, outbound};

/// Where the configuration is when nobody says otherwise.
pub(crate) const DEFAULT_PATH: &str = "/etc/cresset/cresset.toml";

/// The commented file that `cresset init` writes; a test parses it.
pub(crate) const EXAMPLE: &str = include_str!("../../deploy/config/cresset.toml");

/// The whole file.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Config {
    /// Everything that this hub keeps: see `docs/guides/data-directory.md`.
    pub(crate) data_dir: PathBuf,
    /// Where the private signing keys are.
    pub(crate) keys: KeyStoreConfig,
    /// Where they were before, while the hub moves to another token.
    #[serde(default)]
    pub(crate) former_keys: Option<KeyStoreConfig>,
    /// Hub to hub.
    #[serde(default)]
    pub(crate) network: Network,
    /// Control API.
    #[serde(default)]
    pub(crate) api: Api,
    /// Prometheus metrics.
    #[serde(default)]
    pub(crate) metrics: Metrics,
    /// The writer.
    #[serde(default)]
    pub(crate) log: Log,
    /// The store.
    #[serde(default)]
    pub(crate) storage: Storage,
    /// Renewal of the certificate.
    #[serde(default)]
    pub(crate) certificate: Certificate,
    /// Own organisation and constituents.
    #[serde(default)]
    pub(crate) national: National,
    /// MISP servers that events are exchanged with.
    #[serde(default)]
    pub(crate) misp: Vec<MispSettings>,
    /// Feeds whose events this hub publishes.
    #[serde(default)]
    pub(crate) feed: Vec<FeedSettings>,
    /// Publishing.
    #[serde(default)]
    pub(crate) publish: Publish,
    /// What waits for a person.
    #[serde(default)]
    pub(crate) review: Review,
    /// What is recognised before a release.
    #[serde(default)]
    pub(crate) policy: Policy,
}

/// `[network]`
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct Network {
    /// Addresses to listen on; empty for a hub that only dials.
    pub(crate) listen: Vec<SocketAddr>,
    /// Labels of the networks that this hub is on, the preferred one first: endpoints on others are not dialled.
    pub(crate) networks: Vec<String>,
}

/// `[api]`
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct Api {
    /// Unix socket of the control API; its directory's permissions are the access control.
    pub(crate) socket: PathBuf,
}

/// `[metrics]`
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct Metrics {
    /// Address to serve metrics on.
    pub(crate) listen: SocketAddr,
}

/// `[log]`
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct Log {
    /// How long a publish waits for its signature before it answers pending, in seconds.
    pub(crate) sign_wait_s: u64,
    /// How long a restarted node waits for a peer before it signs, in seconds.
    pub(crate) gate_wait_s: u64,
    /// The fence; best on another file system than the database, and never in its backups.
    pub(crate) fence_dir: Option<PathBuf>,
}

/// `[storage]`
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct Storage {
    /// Days to keep envelopes of others.
    pub(crate) relay_retention_days: u32,
    /// Bytes that they may take; beyond it the oldest go first.
    pub(crate) relay_bytes: u64,
}

/// `[certificate]`
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct Certificate {
    /// Issuing desk, HOST:PORT, that renews the certificate; without one an operator exchanges files.
    pub(crate) desk: Option<String>,
}

/// `[national]`
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct National {
    /// Address of the HTTPS listener; without one nobody is served.
    pub(crate) listen: Option<SocketAddr>,
    /// Certificate chain in PEM; without one the hub makes a certificate that clients pin.
    pub(crate) certificate: Option<PathBuf>,
    /// Its private key in PEM.
    pub(crate) key: Option<PathBuf>,
    /// Authorities whose client certificates may stand for an account, in PEM.
    pub(crate) client_ca: Option<PathBuf>,
    /// Connections of one address at a time; an IPv6 network of 64 bits counts as one.
    pub(crate) connections_per_address: usize,
    /// Identity provider whose tokens may stand for an account.
    pub(crate) oidc: Option<Oidc>,
    /// Directory of taxonomies in MISP's own form.
    pub(crate) taxonomies: Option<PathBuf>,
    /// PAP of events that state none, by source.
    pub(crate) default_pap: DefaultPap,
}

impl Default for National {
    fn default() -> Self {
        Self {
            listen: None,
            certificate: None,
            key: None,
            client_ca: None,
            connections_per_address: 64,
            oidc: None,
            taxonomies: None,
            default_pap: DefaultPap::default(),
        }
    }
}

/// `[national.oidc]`
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Oidc {
    /// The provider, as its tokens name it.
    pub(crate) issuer: String,
    /// This hub, as the provider names it.
    pub(crate) audience: String,
    /// What in a token says who it is for.
    #[serde(default = "subject")]
    pub(crate) claim: String,
    /// File with the provider's key set.
    #[serde(default)]
    pub(crate) keys: Option<PathBuf>,
    /// Where the provider publishes it.
    #[serde(default)]
    pub(crate) keys_url: Option<String>,
    /// Certificates that that server may show or be signed by, in PEM; those of the system if absent.
    #[serde(default)]
    pub(crate) ca: Option<PathBuf>,
    /// Networks beside the public internet where that server may be.
    #[serde(default, deserialize_with = "outbound::networks")]
    pub(crate) networks: Vec<IpNet>,
}

fn subject() -> String {
    "sub".to_owned()
}

/// `[publish]`
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct Publish {
    /// How long a publish can be taken back before it goes out, in seconds. The URGENT lane does not wait.
    #[serde(deserialize_with = "duration::deserialize")]
    pub(crate) hold: u64,
    /// Folder of MISP warning lists: values on them are likely false positives.
    pub(crate) warninglists: Option<PathBuf>,
    /// How long a publish with such values can be taken back, in seconds.
    #[serde(deserialize_with = "duration::deserialize")]
    pub(crate) hold_listed: u64,
    /// What an object should say of itself.
    pub(crate) quality: Demands,
}

/// `[review]`
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct Review {
    /// In which time somebody should look at what waits, in seconds.
    #[serde(deserialize_with = "duration::deserialize")]
    pub(crate) due: u64,
    /// Another hub's object with more units waits for a person.
    pub(crate) units_max: u64,
}

impl Default for Review {
    fn default() -> Self {
        Self { due: 24 * 3_600, units_max: 250_000 }
    }
}

/// `[policy]`
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct Policy {
    /// Networks of the hub's own side: addresses in them are a victim's.
    pub(crate) internal_networks: Vec<String>,
    /// Domains of the hub's own side, subdomains included.
    pub(crate) internal_domains: Vec<String>,
    /// File that says whose networks are whose, so that an address can leave as its autonomous system or country.
    pub(crate) networks_file: Option<PathBuf>,
    /// Sources of raw telemetry: their objects stay national by default.
    pub(crate) telemetry_sources: BTreeSet<String>,
    /// Sources of victims' notifications: likewise.
    pub(crate) notification_sources: BTreeSet<String>,
}

impl Default for Network {
    fn default() -> Self {
        Self { listen: vec![SocketAddr::from(([0, 0, 0, 0], 7443))], networks: vec![DEFAULT_NETWORK.into()] }
    }
}

impl Default for Api {
    fn default() -> Self {
        Self { socket: PathBuf::from("/run/cresset/cresset.sock") }
    }
}

impl Default for Metrics {
    fn default() -> Self {
        Self { listen: SocketAddr::from(([127, 0, 0, 1], 9464)) }
    }
}

impl Default for Log {
    fn default() -> Self {
        Self { sign_wait_s: 15, gate_wait_s: 20, fence_dir: None }
    }
}

impl Default for Storage {
    fn default() -> Self {
        Self { relay_retention_days: 7, relay_bytes: 10 << 30 }
    }
}

impl Config {
    /// Reads and checks a file.
    pub(crate) fn load(path: &Path) -> Result<Self, ConfigError> {
        let text =
            std::fs::read_to_string(path).map_err(|source| ConfigError::Read { path: path.to_owned(), source })?;
        let config = Self::parse(&text)
            .map_err(|source| ConfigError::Parse { path: path.to_owned(), source: Box::new(source) })?;
        let servers = config.misp.iter().map(|server| (&server.name, &server.id));
        let links: Vec<_> = servers.chain(config.feed.iter().map(|feed| (&feed.name, &feed.id))).collect();
        let (mut names, mut ids) = (BTreeSet::new(), BTreeSet::new());
        let is_taken = |(name, id): &(&String, &Option<String>)| {
            // Two that remembered in one place would take each other's events for their own.
            !names.insert(name.to_string()) | !ids.insert(id.as_ref().unwrap_or(name).clone())
        };
        if let Some((name, _)) = links.into_iter().find(is_taken) {
            return Err(ConfigError::SameName { path: path.to_owned(), name: name.clone() });
        }
        match &config.former_keys {
            Some(former) if former.overlaps(&config.keys) => Err(ConfigError::SameKeys { path: path.to_owned() }),
            _ => Ok(config),
        }
    }

    fn parse(text: &str) -> Result<Self, toml::de::Error> {
        toml::from_str(text)
    }

    /// RocksDB.
    pub(crate) fn database_dir(&self) -> PathBuf {
        self.data_dir.join("db")
    }

    /// The fence.
    pub(crate) fn fence_dir(&self) -> PathBuf {
        self.log.fence_dir.clone().unwrap_or_else(|| self.data_dir.join("fence"))
    }

    /// Data keys of opened objects, outside the database.
    pub(crate) fn erase_dir(&self) -> PathBuf {
        self.data_dir.join("erase")
    }

    /// Roster chain, certificates, consortium id.
    pub(crate) fn roster_dir(&self) -> PathBuf {
        self.data_dir.join("roster")
    }

    /// Accounts and certificate of the national side.
    pub(crate) fn national_dir(&self) -> PathBuf {
        self.data_dir.join("national")
    }

    /// Detectors that know what is internal here.
    pub(crate) fn detectors(&self) -> Result<Detectors, ConfigError> {
        let internal = Internal::new(&self.policy.internal_networks, &self.policy.internal_domains)?;
        let networks = self.policy.networks_file.as_deref().map(networks).transpose()?.unwrap_or_default();
        let sources = NationalSources {
            telemetry: self.policy.telemetry_sources.clone(),
            notifications: self.policy.notification_sources.clone(),
        };
        Ok(Detectors { internal, networks, sources, pseudonyms: None })
    }

    /// What is checked before a release.
    pub(crate) fn checks(&self) -> Result<Checks, ConfigError> {
        Checks::load(&self.publish).map_err(ConfigError::Warninglists)
    }

    /// Wrapped encryption keys and the log manifest.
    pub(crate) fn keys_dir(&self) -> PathBuf {
        self.data_dir.join("keys")
    }
}

fn networks(path: &Path) -> Result<NetworkTable, ConfigError> {
    let text = std::fs::read_to_string(path).map_err(|source| ConfigError::Read { path: path.to_owned(), source })?;
    NetworkTable::parse(&text).map_err(|source| ConfigError::Networks { path: path.to_owned(), source })
}

/// Why there is no configuration.
#[derive(Debug, Error)]
pub(crate) enum ConfigError {
    /// The warning lists.
    #[error("the warning lists of [publish] cannot be used")]
    Warninglists(#[source] ListsError),
    /// The file cannot be read.
    #[error("cannot read `{}`", path.display())]
    Read {
        /// The file.
        path: PathBuf,
        /// Why.
        source: std::io::Error,
    },
    /// The file is not a valid configuration.
    #[error("`{}` is not a valid configuration", path.display())]
    Parse {
        /// The file.
        path: PathBuf,
        /// Line, column and key.
        source: Box<toml::de::Error>,
    },
    /// The hub would move to where it is.
    #[error("`{}` names the same token or `software_keys` in [keys] and [former_keys]", path.display())]
    SameKeys {
        /// The file.
        path: PathBuf,
    },
    /// Two servers or feeds could not be told apart.
    #[error("`{}` calls two of [[misp]] and [[feed]] `{name}`", path.display())]
    SameName {
        /// The file.
        path: PathBuf,
        /// Their name.
        name: String,
    },
    /// `[policy]` names something that is no network or domain.
    #[error(transparent)]
    Internal(#[from] InternalError),
    /// The table of networks.
    #[error("`{}` is no table of networks", path.display())]
    Networks {
        /// The file.
        path: PathBuf,
        /// Which line.
        source: NetworkTableError,
    },
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_example_that_init_writes_parses_to_the_defaults() {
        let config = Config::parse(EXAMPLE).unwrap();
        assert_eq!(config.network.listen, Network::default().listen);
        assert_eq!(config.api.socket, Api::default().socket);
        assert_eq!(config.metrics.listen, Metrics::default().listen);
        assert_eq!((config.log.sign_wait_s, config.log.gate_wait_s), (15, 20));
        assert_eq!(config.storage.relay_retention_days, Storage::default().relay_retention_days);
        assert_eq!(config.storage.relay_bytes, Storage::default().relay_bytes);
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
        assert_eq!(config.network.networks, Network::default().networks);
        assert_eq!((config.storage.relay_retention_days, config.storage.relay_bytes), (7, 10 << 30));
        assert_eq!((config.publish.hold, config.review.due, config.review.units_max), (0, 86_400, 250_000));
        assert_eq!((config.publish.hold_listed, config.publish.quality), (0, Demands::default()));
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
        let (server, feed) = (&config.misp[0], &config.feed[0]);
        assert_eq!((server.every, server.networks.len(), server.pull, feed.every), (300, 1, true, 3_600));
        std::fs::write(&path, text.replace("open-feed", "national")).unwrap();
        assert!(matches!(Config::load(&path), Err(ConfigError::SameName { name, .. }) if name == "national"));
    }

    /// What `[policy]` can say, as the example writes it.
    #[test]
    fn detectors_know_what_the_configuration_names() {
        let folder = tempfile::tempdir().unwrap();
        let table = folder.path().join("networks.csv");
        let with = |policy: &str| Config::parse(&EXAMPLE.replace("[policy]", &format!("[policy]\n{policy}"))).unwrap();
        let config = with(&format!(
            "internal_networks = [\"193.0.2.0/24\"]\ninternal_domains = [\"ministry.example\"]\nnetworks_file = {table:?}\n\
             telemetry_sources = [\"sensor\"]\nnotification_sources = [\"desk\"]"
        ));
        assert!(matches!(config.detectors(), Err(ConfigError::Read { .. })));
        std::fs::write(&table, "192.0.2.0/24,AS64500,AT\n").unwrap();
        let detectors = config.detectors().unwrap();
        assert_eq!((detectors.networks.len(), detectors.sources.telemetry.len()), (1, 1));
        assert!(detectors.sources.notifications.contains("desk"));
        std::fs::write(&table, "192.0.2.0/24\n").unwrap();
        assert!(matches!(config.detectors(), Err(ConfigError::Networks { .. })));
        assert!(with("internal_networks = [\"intranet\"]").detectors().is_err());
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
        assert!(load("/former").unwrap().former_keys.is_some());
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
    fn an_unknown_key_is_refused_by_name() {
        let error = Config::parse(&format!("{EXAMPLE}\n[storage2]\nx = 1\n")).unwrap_err();
        assert!(error.to_string().contains("storage2"), "{error}");
    }
}
