//! Connecting to the servers of one database, and finding its primary.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::channel;
use std::time::Duration;

use postgres::Config;
use postgres::config::SslMode;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use rustls::{ClientConfig, RootCertStore};
use tokio_postgres_rustls::MakeRustlsConnect;
use zeroize::Zeroizing;

use super::connection::{CONNECT_TIMEOUT, Connection, PgSessionError};
use super::settings::{Address, DatabaseSettings, invalid_setting_error};
use crate::error::PostgresError;
use crate::pinning::PinningVerifier;

/// After this much silence, the server ends the lock's session and either side closes a connection.
pub(super) const SILENCE_MAX: Duration = Duration::from_secs(20);
/// Maximum connection threads per server. Each attempt to reach a hung server leaves one thread blocked.
const THREADS_MAX: usize = 64;
/// Forces index scans regardless of statistics, and suppresses server messages below warning level.
const SESSION_OPTIONS: &str = "-c enable_seqscan=off -c enable_bitmapscan=off -c jit=off \
    -c plan_cache_mode=force_generic_plan -c client_min_messages=warning -c statement_timeout=0 -c lock_timeout=0 \
    -c default_transaction_isolation=read\\ committed \
    -c tcp_keepalives_idle=5 -c tcp_keepalives_interval=5 -c tcp_keepalives_count=3 -c tcp_user_timeout=20000";

/// What a connection is for; `pg_stat_activity` shows it.
#[derive(Clone, Copy)]
pub(super) enum ConnectionPurpose {
    Read,
    Write,
    Lock,
}

pub(super) struct PgServers {
    pub(super) database: String,
    pub(super) schema: String,
    pub(super) single_server: bool,
    servers: Vec<Server>,
    user: String,
    password_file: Option<PathBuf>,
    has_ca: bool,
    tls: MakeRustlsConnect,
}

struct Server {
    name: String,
    address: Address,
    /// Each connection's thread holds a clone.
    threads: Arc<()>,
}

impl PgServers {
    pub(super) fn new(settings: &DatabaseSettings, single_server: bool) -> Result<Self, PostgresError> {
        let addresses = settings.validate_and_parse_hosts()?.into_iter().zip(settings.hosts.clone());
        settings.password_file.as_deref().map(read_password).transpose()?;
        Ok(Self {
            database: settings.name.clone(),
            schema: settings.schema.clone(),
            single_server,
            servers: addresses.map(|(address, name)| Server { name, address, threads: Arc::default() }).collect(),
            user: settings.user.clone(),
            password_file: settings.password_file.clone(),
            has_ca: settings.ca_file.is_some(),
            tls: build_tls_connector(settings.ca_file.as_deref())?,
        })
    }

    pub(super) fn server_count(&self) -> usize {
        self.servers.len()
    }

    pub(super) fn host(&self, server: usize) -> &str {
        self.servers.get(server).map_or("", |server| &server.name)
    }

    pub(super) fn application_name(&self, purpose: ConnectionPurpose) -> String {
        let purpose = match purpose {
            ConnectionPurpose::Read => "read",
            ConnectionPurpose::Write => "write",
            ConnectionPurpose::Lock => "lock",
        };
        format!("cresset {purpose} {}", self.schema)
    }

    /// Opens a connection to the PostgreSQL server with index `server`, which may be the primary or a standby.
    ///
    /// It uses TLS if a CA is configured and the address is not a Unix socket. `purpose` becomes part of the
    /// session's application name, by which a new writer process finds and ends the sessions of its predecessor.
    pub(super) fn connect(&self, server: usize, purpose: ConnectionPurpose) -> Result<Connection, PgSessionError> {
        let Server { address, threads, .. } =
            self.servers.get(server).ok_or_else(|| PgSessionError::new("unknown server"))?;

        // Each connection has a thread, which stays blocked while the server hangs. Each holds a clone of `threads`,
        // so the reference count tells us when to stop piling up more.
        if Arc::strong_count(threads) > THREADS_MAX {
            return Err(PgSessionError::new("too many connections to this server are hanging"));
        }

        let mut config = self.build_client_config(address, purpose);

        // Read each time, so that a new password needs no restart.
        if let Some(file) = &self.password_file {
            config.password(read_password(file).map_err(|error| PgSessionError::new(error.to_string()))?.as_bytes());
        }
        Connection::open(config, self.tls.clone(), server, Arc::clone(threads))
    }

    /// Builds the settings of a connection, except for the password.
    fn build_client_config(&self, address: &Address, purpose: ConnectionPurpose) -> Config {
        let mut config = Config::new();
        config
            .host(&address.host)
            .port(address.port)
            .dbname(&self.database)
            .user(&self.user)
            .application_name(&self.application_name(purpose))
            .options(&format!("{SESSION_OPTIONS} -c search_path=\"{}\"", self.schema))
            .ssl_mode(if self.has_ca && !address.is_socket() { SslMode::Require } else { SslMode::Disable })
            .connect_timeout(CONNECT_TIMEOUT)
            // Notice a server that vanishes: probe an idle connection several times within the allowed silence.
            .tcp_user_timeout(SILENCE_MAX)
            .keepalives_idle(SILENCE_MAX / 4)
            .keepalives_interval(SILENCE_MAX / 4);
        config
    }

    /// Asks all servers at once, so that a dead one does not delay a takeover.
    pub(super) fn connect_to_primary(self: &Arc<Self>) -> Result<Connection, PostgresError> {
        let (report, reports) = channel();
        for server in 0..self.server_count() {
            let servers = Arc::clone(self);
            let report = report.clone();
            let ask = move || drop(report.send((server, servers.connect_if_primary(server))));
            std::thread::Builder::new().name("postgres-find".into()).spawn(ask).map_err(PgSessionError::from)?;
        }
        drop(report);

        let mut faults = Vec::new();
        for (server, outcome) in reports {
            match outcome {
                Ok(connection) => return Ok(connection),
                Err(fault) => faults.push((server, fault)),
            }
        }
        Err(self.combine_errors(faults))
    }

    fn connect_if_primary(&self, server: usize) -> Result<Connection, PgSessionError> {
        let connection = self.connect(server, ConnectionPurpose::Lock)?;
        let is_standby = connection.run_job_with_timeout(CONNECT_TIMEOUT, |session| {
            Ok(session.query_one("SELECT pg_is_in_recovery()", &[])?.try_get(0)?)
        })?;
        if is_standby { Err(PgSessionError::new("it is a standby")) } else { Ok(connection) }
    }

    /// Combines the errors of all servers into one.
    pub(super) fn combine_errors(&self, mut faults: Vec<(usize, PgSessionError)>) -> PostgresError {
        faults.sort_by_key(|(server, _)| *server);
        let each = faults.iter().map(|(server, fault)| format!("{}: {}", self.host(*server), fault.detail));
        let detail = each.collect::<Vec<_>>().join("; ");
        let any_in = |classes| faults.iter().any(|(_, fault)| fault.has_sqlstate_class(classes));
        if any_in(&["28", "3D"]) || detail.contains("password missing") {
            PostgresError::Login { detail }
        } else if any_in(&["42P01"]) {
            PostgresError::Empty { schema: self.schema.clone() }
        } else if let Some(remedy) = faults.iter().find_map(|(_, fault)| fault.remedy) {
            PostgresError::Misconfigured { detail, remedy }
        } else {
            PostgresError::Unavailable { detail }
        }
    }
}

fn read_password(file: &Path) -> Result<Zeroizing<String>, PostgresError> {
    let unreadable =
        |error| invalid_setting_error("password_file", format!("cannot read `{}`: {error}", file.display()));
    let text = Zeroizing::new(std::fs::read_to_string(file).map_err(unreadable)?);
    match text.trim_end_matches(['\r', '\n']) {
        "" => Err(invalid_setting_error("password_file", format!("`{}` is empty", file.display()))),
        password => Ok(Zeroizing::new(password.to_owned())),
    }
}

fn build_tls_connector(ca_file: Option<&Path>) -> Result<MakeRustlsConnect, PostgresError> {
    let config = ClientConfig::builder_with_provider(cresset_pinning::key_exchange::provider())
        .with_safe_default_protocol_versions()
        .map_err(|error| invalid_setting_error("ca_file", error.to_string()))?;
    let config = match ca_file {
        Some(file) => config.dangerous().with_custom_certificate_verifier(Arc::new(load_verifier(file)?)),
        None => config.with_root_certificates(RootCertStore::empty()),
    };
    Ok(MakeRustlsConnect::new(config.with_no_client_auth()))
}

fn load_verifier(file: &Path) -> Result<PinningVerifier, PostgresError> {
    let certificates = CertificateDer::pem_file_iter(file).and_then(Iterator::collect::<Result<Vec<_>, _>>);
    let certificates = certificates
        .map_err(|error| invalid_setting_error("ca_file", format!("cannot read `{}`: {error}", file.display())))?;
    PinningVerifier::new(&certificates, &certificates)
        .ok_or_else(|| invalid_setting_error("ca_file", format!("`{}` holds no certificate", file.display())))
}
