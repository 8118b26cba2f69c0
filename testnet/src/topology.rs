//! The directory of a test network: one directory per hub and officer, free loopback ports, generated configuration.

use std::collections::BTreeMap;
use std::fs::{DirBuilder, OpenOptions};
use std::io::Write;
use std::net::Ipv4Addr;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use cresset_test_support::ports;
use serde::{Deserialize, Serialize};

/// Countries that demonstrations use, in the order in which hubs are numbered.
pub(crate) const COUNTRIES: [(&str, &str); 27] = [
    ("AT", "Austria"),
    ("LU", "Luxembourg"),
    ("EE", "Estonia"),
    ("FR", "France"),
    ("ES", "Spain"),
    ("PT", "Portugal"),
    ("FI", "Finland"),
    ("IE", "Ireland"),
    ("NL", "Netherlands"),
    ("SI", "Slovenia"),
    ("CZ", "Czechia"),
    ("GR", "Greece"),
    ("DE", "Germany"),
    ("IT", "Italy"),
    ("PL", "Poland"),
    ("RO", "Romania"),
    ("BE", "Belgium"),
    ("SE", "Sweden"),
    ("HU", "Hungary"),
    ("BG", "Bulgaria"),
    ("DK", "Denmark"),
    ("SK", "Slovakia"),
    ("HR", "Croatia"),
    ("LT", "Lithuania"),
    ("LV", "Latvia"),
    ("CY", "Cyprus"),
    ("MT", "Malta"),
];
/// Hubs that one test network may have.
pub(crate) const HUBS_MAX: usize = COUNTRIES.len();
/// Label of the network that all hubs are on, unless a scenario divides them.
pub(crate) const NETWORK: &str = "loopback";
/// Names the PostgreSQL servers that every hub is to use, as HOST:PORT separated by commas.
const POSTGRES_VARIABLE: &str = "CRESSET_TESTNET_POSTGRES";
/// PIN of every token of a test network: demonstrations only.
const DEMONSTRATION_PIN: &str = "cresset-demo";

/// A test network on disk.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Topology {
    /// Everything is below this directory.
    pub(crate) root: PathBuf,
    /// The hubs, by default in the order of [`COUNTRIES`].
    pub(crate) hubs: Vec<HubSite>,
    /// Officers' directories.
    pub(crate) officers: Vec<PathBuf>,
    /// Directory of the root authority's token.
    pub(crate) root_authority: PathBuf,
    /// Directory of the issuing authority's token.
    pub(crate) issuing_authority: PathBuf,
    /// Consortium id, once founded.
    pub(crate) consortium: Option<String>,
    /// Port of the issuing service, if the roster names one.
    pub(crate) desk_port: Option<u16>,
    /// Process id of the issuing service, if it was left running.
    pub(crate) desk_pid: Option<u32>,
}

/// One hub of a test network.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct HubSite {
    /// Two letters.
    pub(crate) country: String,
    /// The country's name, for output.
    pub(crate) name: String,
    /// DNS name; never resolved, the roster holds loopback addresses.
    pub(crate) domain: String,
    pub(crate) directory: PathBuf,
    /// Port towards the other hubs.
    pub(crate) port: u16,
    /// Label of the network that it is on: hubs of different networks do not dial each other.
    pub(crate) network: String,
    /// A second endpoint for the roster: port and label.
    pub(crate) elsewhere: Option<(u16, String)>,
    pub(crate) metrics_port: u16,
    /// Port of the national HTTPS API.
    pub(crate) national_port: u16,
    /// Port of the console, if it has one.
    #[serde(default)]
    pub(crate) console_port: Option<u16>,
    /// API keys of the accounts that `up` added, by name.
    #[serde(default)]
    pub(crate) accounts: BTreeMap<String, String>,
    /// For a second machine of a hub: the directory of the first, which has the token and the certificate.
    #[serde(skip)]
    pub(crate) first_machine: Option<PathBuf>,
    /// PostgreSQL servers; empty for the embedded store.
    #[serde(default)]
    pub(crate) postgres: Vec<String>,
    /// Process id, if the hub was left running.
    pub(crate) pid: Option<u32>,
    /// Where it runs, if not on this machine's loopback interface.
    #[serde(skip)]
    pub(crate) namespace: Option<Namespace>,
}

/// A network namespace for one hub.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Namespace {
    /// Id of the process that keeps the namespace alive.
    pub(crate) holder: u32,
    /// The hub's address.
    pub(crate) address: Ipv4Addr,
}

impl Topology {
    /// Lays out the directories of a new network.
    pub(crate) fn create(root: &Path, hubs: usize, officers: usize) -> Result<Self> {
        if hubs == 0 || hubs > HUBS_MAX {
            bail!("a test network has 1 to {HUBS_MAX} hubs, not {hubs}");
        }
        let countries: Vec<&str> = COUNTRIES.iter().take(hubs).map(|(country, _)| *country).collect();
        Self::create_for_countries(root, &countries, officers)
    }

    /// Lays out a test network under `root`, which must not exist yet. Creates a directory for each country's hub,
    /// for each of the `officers` (who sign the member list), and for the two certificate authorities. Saves this
    /// layout for later commands, and starts nothing.
    pub(crate) fn create_for_countries(root: &Path, countries: &[&str], officers: usize) -> Result<Self> {
        let hubs = resolve_countries(countries)?;
        if root.exists() {
            bail!("`{}` exists already\nhint: cresset-testnet down --dir {0}, or another --dir", root.display());
        }
        create_directory(root)?;

        let sites = hubs.iter().map(|(country, name)| HubSite::create(root, country, name));
        let topology = Self {
            root: root.to_owned(),
            hubs: sites.collect::<Result<_>>()?,
            officers: (1..=officers).map(|n| root.join(format!("officer-{n}"))).collect(),
            root_authority: root.join("root-authority"),
            issuing_authority: root.join("issuing-authority"),

            // Unknown until the consortium is founded, and its certificate service (the "desk") runs.
            consortium: None,
            desk_port: None,
            desk_pid: None,
        };

        // Each key holder needs a folder for its software key store (token).
        for directory in topology.officers.iter().chain([&topology.root_authority, &topology.issuing_authority]) {
            create_directory_with_pin(directory)?;
        }
        topology.save()?;
        Ok(topology)
    }

    /// Reads a network that `create` laid out.
    pub(crate) fn load(root: &Path) -> Result<Self> {
        let path = root.join("testnet.json");
        let text = std::fs::read_to_string(&path)
            .with_context(|| format!("there is no test network in `{}`", root.display()))?;
        serde_json::from_str(&text).with_context(|| format!("`{}` is damaged", path.display()))
    }

    /// Writes `testnet.json`.
    pub(crate) fn save(&self) -> Result<()> {
        let text = serde_json::to_string_pretty(self)?;
        std::fs::write(self.root.join("testnet.json"), text).context("cannot write testnet.json")
    }
}

/// Returns the code and name of each Member State in `codes`. Fails on an unknown or repeated one.
fn resolve_countries(codes: &[&str]) -> Result<Vec<(&'static str, &'static str)>> {
    let mut countries = Vec::new();
    for wanted in codes {
        match COUNTRIES.iter().find(|(code, _)| code.eq_ignore_ascii_case(wanted)) {
            Some(country) if !countries.contains(country) => countries.push(*country),
            Some(_) => bail!("`{wanted}` is named twice"),
            None => bail!("`{wanted}` is not the code of a Member State"),
        }
    }
    Ok(countries)
}

impl HubSite {
    /// Prepares the place for one test hub: a new directory below `root` with a folder for its key store, and free
    /// ports. The hub is not yet configured or started.
    pub(crate) fn create(root: &Path, country: &str, name: &str) -> Result<Self> {
        let directory = root.join(country.to_lowercase());
        create_directory_with_pin(&directory)?;

        // One port each for other hubs, for metrics, and for the HTTPS API of the country's own tools.
        let [port, metrics_port, national_port] = ports::reserve_free_ports()?;

        // An environment variable may list PostgreSQL hosts to use instead of the embedded database.
        let postgres = match std::env::var(POSTGRES_VARIABLE) {
            Ok(hosts) => hosts.split_terminator(',').map(str::to_owned).collect(),
            Err(_) => Vec::new(),
        };

        Ok(Self {
            country: country.to_owned(),
            name: name.to_owned(),
            domain: format!("hub.{}.example", country.to_lowercase()),
            directory,
            port,
            network: NETWORK.to_owned(),
            elsewhere: None,
            metrics_port,
            national_port,
            console_port: None,
            accounts: BTreeMap::new(),
            first_machine: None,
            postgres,
            pid: None,
            namespace: None,
        })
    }

    /// Where the other hubs reach it.
    pub(crate) fn address(&self) -> Ipv4Addr {
        self.namespace.map_or(Ipv4Addr::LOCALHOST, |namespace| namespace.address)
    }

    pub(crate) fn config_file(&self) -> PathBuf {
        self.directory.join("cresset.toml")
    }

    /// Socket of its control API.
    pub(crate) fn control_socket_path(&self) -> PathBuf {
        self.directory.join("api.sock")
    }

    pub(crate) fn data_directory(&self) -> PathBuf {
        self.directory.join("data")
    }

    /// A duplicate of this hub in another directory and on other ports, like a forgotten standby.
    pub(crate) fn clone_with_directory_and_ports(&self, directory: PathBuf) -> Result<Self> {
        let [port, metrics_port, national_port] = ports::reserve_free_ports()?;
        Ok(Self { directory, port, metrics_port, national_port, pid: None, ..self.clone() })
    }

    /// A second machine of the hub, as a standby or a gateway process needs it: the same token, an empty disk and other ports.
    pub(crate) fn create_second_machine_site(&self, directory: PathBuf) -> Result<Self> {
        let created = DirBuilder::new().mode(0o700).create(&directory);
        created.with_context(|| format!("cannot create `{}`", directory.display()))?;
        let console_port = self.console_port.map(|_| ports::reserve_free_port()).transpose()?;
        let machine = Self {
            console_port,
            first_machine: Some(self.directory.clone()),
            ..self.clone_with_directory_and_ports(directory)?
        };

        let mut text = std::fs::read_to_string(self.config_file())?;
        for (old, new) in self.ports().zip(machine.ports()) {
            text = text.replace(&format!("127.0.0.1:{old}"), &format!("127.0.0.1:{new}"));
        }
        for name in ["data", "api.sock", "software-keys"] {
            let [old, new] = [self, &machine].map(|site| site.directory.join(name).display().to_string());
            text = text.replace(&old, &new);
        }
        std::fs::write(machine.config_file(), text)?;
        Ok(machine)
    }

    fn ports(&self) -> impl Iterator<Item = u16> {
        [self.port, self.metrics_port, self.national_port].into_iter().chain(self.console_port)
    }

    pub(crate) fn token_directory(&self) -> &Path {
        self.first_machine.as_ref().unwrap_or(&self.directory)
    }

    /// The national API's certificate, shared by all machines of the hub.
    pub(crate) fn api_certificate_path(&self) -> PathBuf {
        self.token_directory().join("data/national/certificate.pem")
    }

    pub(crate) fn log_file(&self) -> PathBuf {
        self.directory.join("hub.log")
    }

    /// Adds a `[[notify]]` section to its configuration.
    pub(crate) fn add_notification_channel(&self, name: &str, settings: &str) -> Result<()> {
        self.append_config(&format!("[[notify]]\nname = {name:?}\n{settings}"))
    }

    /// Adds a console on a port of its own to its configuration, and returns the port.
    pub(crate) fn add_console(&self) -> Result<u16> {
        let port = ports::reserve_free_port()?;
        self.append_config(&format!("[console]\nlisten = \"127.0.0.1:{port}\""))?;
        Ok(port)
    }

    /// Adds lines to the end of its configuration.
    pub(crate) fn append_config(&self, lines: &str) -> Result<()> {
        let file = OpenOptions::new().append(true).open(self.config_file());
        file.and_then(|mut file| writeln!(file, "\n{lines}"))
            .with_context(|| format!("cannot write `{}`", self.config_file().display()))
    }

    /// Writes the configuration of a hub whose keys are in its directory, on a softtoken or in files.
    pub(crate) fn write_config(&self, softtoken: &Option<PathBuf>) -> Result<()> {
        let directory = self.directory.display();
        let text = format!(
            "data_dir = \"{directory}/data\"\n\n[keys]\n{keys}\n[network]\nlisten = [\"{address}:{port}\"]\n\
             networks = [\"{network}\"]\n\n[api]\nsocket = \"{socket}\"\n\n[metrics]\nlisten = \"127.0.0.1:{metrics}\"\n\n\
             [log]\ngate_wait_s = 20\n\n{storage}[national]\nlisten = \"127.0.0.1:{national}\"\n",
            keys = keystore_toml(&self.directory, softtoken, &self.domain),
            storage = self.storage_toml(),
            address = self.address(),
            port = self.port,
            network = self.network,
            socket = self.control_socket_path().display(),
            metrics = self.metrics_port,
            national = self.national_port,
        );
        std::fs::write(self.config_file(), text)
            .with_context(|| format!("cannot write `{}`", self.config_file().display()))
    }

    /// Each hub gets a new schema, which stays in the database.
    fn storage_toml(&self) -> String {
        if self.postgres.is_empty() {
            return String::new();
        }
        format!(
            "[storage]\nbackend = \"postgres\"\nsingle_server = {}\n\n[storage.database]\nhosts = {:?}\nname = \"postgres\"\n\
             schema = \"hub_{}_{}\"\n\n",
            self.postgres.len() == 1,
            self.postgres,
            std::process::id(),
            self.metrics_port,
        )
    }
}

/// `[keys]` for the softtoken of a directory, or for files in it.
pub(crate) fn keystore_toml(directory: &Path, softtoken: &Option<PathBuf>, label: &str) -> String {
    match softtoken {
        Some(module) => format!(
            "kind = \"pkcs11\"\nmodule = \"{}\"\ntoken = {{ label = \"{label}\" }}\npin = {{ source = \"file\", path = \"{}\" }}\n\
             software_keys = \"{}\"\n",
            module.display(),
            pin_file(directory).display(),
            directory.join("software-keys").display(),
        ),
        None => format!("kind = \"file\"\ndirectory = \"{}\"\n", directory.join("private-keys").display()),
    }
}

pub(crate) fn pin_file(directory: &Path) -> PathBuf {
    directory.join("pin")
}

/// A directory for a token, with its PIN.
pub(crate) fn create_directory_with_pin(directory: &Path) -> Result<()> {
    create_directory(directory)?;
    let mut options = OpenOptions::new();
    let file = options.write(true).create_new(true).mode(0o600).open(pin_file(directory));
    file.and_then(|mut file| file.write_all(DEMONSTRATION_PIN.as_bytes())).context("cannot write the PIN file")
}

/// Where `up` puts a network unless it is told otherwise.
pub(crate) fn default_directory() -> PathBuf {
    std::env::temp_dir().join("cresset-testnet")
}

/// Configurations name files by their full paths.
pub(crate) fn absolute_path(path: &Path) -> Result<PathBuf> {
    std::path::absolute(path).with_context(|| format!("`{}` is not a path", path.display()))
}

fn create_directory(path: &Path) -> Result<()> {
    let created = DirBuilder::new().recursive(true).mode(0o700).create(path);
    created.with_context(|| format!("cannot create `{}`", path.display()))
}
