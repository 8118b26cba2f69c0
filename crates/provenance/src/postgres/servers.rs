//! The servers of one database: how to log in, which is the primary, whether it could lose acknowledged commits, and
//! the pool of connections for reading.
//!
//! A pooled connection is taken for one statement only, so that nested reads cannot exhaust the pool.

use std::net::{IpAddr, Ipv6Addr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::channel;
use std::time::Duration;

use cresset_pinning::PinningVerifier;
use parking_lot::{Condvar, Mutex, MutexGuard};
use postgres::Config;
use postgres::config::SslMode;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use rustls::{ClientConfig, RootCertStore};
use tokio_postgres_rustls::MakeRustlsConnect;
use zeroize::Zeroizing;

use super::connection::{CONNECT_TIMEOUT, Connection, PgSession, PgSessionError, READ_TIMEOUT};
use crate::error::PostgresError;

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

const DEFAULT_PORT: u16 = 5432;
const HOSTS_MAX: usize = 16;
/// Leaves room in PostgreSQL's 63 bytes for the application name, which contains the schema.
const SCHEMA_BYTES_MAX: usize = 40;

/// The databases of one hub.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    /// The main database, which holds the store, the anti-rollback fence and the shared files.
    pub database: DatabaseSettings,
    /// A separate database for the data keys. If it has no WAL archive or backups, erasure also covers the backups of `database`.
    pub key_database: Option<DatabaseSettings>,
    /// Accepts servers without a synchronous standby. Losing such a server loses acknowledged commits.
    pub single_server: bool,
}

/// One database and the servers that replicate it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DatabaseSettings {
    /// Each server as `host`, `host:port`, `[address]:port` or `/socket/directory[:port]`. The primary is found among them.
    pub hosts: Vec<String>,
    pub name: String,
    /// Schema of the tables, such as `cresset`; created if it is missing.
    pub schema: String,
    /// The role to log in as.
    pub user: String,
    /// File with the role's password.
    pub password_file: Option<PathBuf>,
    /// PEM file of the servers' CAs, or of their own certificates. Turns TLS on; required except for loopback and sockets.
    pub ca_file: Option<PathBuf>,
}

/// One entry of `hosts`.
#[derive(Debug, PartialEq, Eq)]
struct Address {
    host: String,
    port: u16,
}

impl Settings {
    pub(super) fn validate(&self) -> Result<(), PostgresError> {
        let main = &self.database;
        let Some(keys) = &self.key_database else { return Ok(()) };
        if (&keys.name, &keys.schema) == (&main.name, &main.schema) && keys.hosts.iter().any(|h| main.hosts.contains(h))
        {
            return Err(invalid_setting_error(
                "key_database",
                "it is the main database; leave it out to keep the keys there",
            ));
        }
        Ok(())
    }
}

impl DatabaseSettings {
    /// Validates the settings and returns the servers.
    fn validate_and_parse_hosts(&self) -> Result<Vec<Address>, PostgresError> {
        if !(1..=HOSTS_MAX).contains(&self.hosts.len()) {
            return Err(invalid_setting_error("hosts", format!("expected 1 to {HOSTS_MAX} servers")));
        }
        for (setting, value) in [("name", &self.name), ("user", &self.user)] {
            if value.is_empty() {
                return Err(invalid_setting_error(setting, "it is empty"));
            }
        }

        self.check_schema_name()?;
        self.hosts.iter().map(|text| self.parse_host(text)).collect()
    }

    /// Allows only a plain identifier, because the name goes into SQL text.
    fn check_schema_name(&self) -> Result<(), PostgresError> {
        let is_plain = self.schema.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'_');
        if !is_plain || !self.schema.starts_with(char::is_alphabetic) || self.schema.len() > SCHEMA_BYTES_MAX {
            let reason = format!("use a letter and then a-z, 0-9 or _, up to {SCHEMA_BYTES_MAX} in all");
            return Err(invalid_setting_error("schema", reason));
        }
        Ok(())
    }

    /// Parses one entry of `hosts`. A remote server needs TLS.
    fn parse_host(&self, text: &str) -> Result<Address, PostgresError> {
        let Some(address) = Address::parse(text) else {
            let reason = format!("`{text}` is not a host, host:port or socket directory");
            return Err(invalid_setting_error("hosts", reason));
        };

        if self.ca_file.is_none() && !address.is_local() {
            let reason = format!("`{text}` is not on loopback, so TLS and its CA are required");
            return Err(invalid_setting_error("ca_file", reason));
        }
        Ok(address)
    }
}

impl Address {
    fn parse(text: &str) -> Option<Self> {
        let (host, port) = match text.rsplit_once(':') {
            // The colons of a bracketed IPv6 address do not introduce a port.
            Some((host, port)) if !text.ends_with(']') => (host, port.parse().ok().filter(|port| *port != 0)?),
            _ => (text, DEFAULT_PORT),
        };

        let is_name = !host.is_empty() && host.bytes().all(|b| b.is_ascii_alphanumeric() || b"-._".contains(&b));
        let host = match host.strip_prefix('[') {
            Some(rest) => rest.strip_suffix(']').filter(|address| address.parse::<Ipv6Addr>().is_ok())?,
            None if is_name || host.starts_with('/') => host,
            None => return None,
        };
        Some(Self { host: host.to_owned(), port })
    }

    fn is_socket(&self) -> bool {
        self.host.starts_with('/')
    }

    fn is_local(&self) -> bool {
        self.is_socket() || self.host == "localhost" || self.host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
    }
}

fn invalid_setting_error(setting: &'static str, reason: impl Into<String>) -> PostgresError {
    PostgresError::Settings { setting, reason: reason.into() }
}

/// Minimum PostgreSQL version. It added `idle_session_timeout`, which releases the lock of a stalled writer.
const VERSION_MIN: i32 = 14;

const QUERY: &str = "SELECT current_setting('server_version_num')::int / 10000, current_setting('fsync'),
    current_setting('synchronous_commit'), current_setting('synchronous_standby_names'),
    (SELECT count(*) FROM pg_stat_replication)";

/// A database that passed the check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DatabaseStatus {
    pub name: String,
    /// The primary server, as named in the settings.
    pub primary: String,
    /// Major version of PostgreSQL.
    pub version: i32,
    /// The value of `synchronous_commit`.
    pub synchronous_commit: String,
    /// The value of `synchronous_standby_names`.
    pub synchronous_standby_names: String,
    /// Connected standbys.
    pub standbys: u64,
}

pub(super) fn check_primary(servers: &PgServers, primary: &Connection) -> Result<DatabaseStatus, PostgresError> {
    let name = servers.database.clone();
    let host = servers.host(primary.server).to_owned();
    let (status, fsync) = primary.run_job_with_timeout(READ_TIMEOUT, move |session| {
        let row = session.client.query_one(QUERY, &[])?;
        let status = DatabaseStatus {
            name,
            primary: host,
            version: row.try_get(0)?,
            synchronous_commit: row.try_get(2)?,
            synchronous_standby_names: row.try_get(3)?,
            standbys: row.try_get::<_, i64>(4)?.unsigned_abs(),
        };
        Ok((status, row.try_get::<_, String>(1)?))
    })?;
    check_durability_settings(&status, &fsync, servers.single_server)?;
    Ok(status)
}

/// Refuses a server whose settings could lose an acknowledged commit. With `single_server`, no standby is required.
fn check_durability_settings(status: &DatabaseStatus, fsync: &str, single_server: bool) -> Result<(), PostgresError> {
    let refuse = |reason, remedy| Err(PostgresError::Unsafe { host: status.primary.clone(), reason, remedy });
    if status.version < VERSION_MIN {
        let reason = format!("version {} lacks idle_session_timeout", status.version);
        return refuse(reason, "use version 14 or later");
    }
    if fsync != "on" {
        return refuse("fsync is off, so a power cut loses commits".into(), "set fsync = on");
    }

    let commit = status.synchronous_commit.as_str();
    let waits_for_standby = matches!(commit, "on" | "remote_apply");
    if commit == "off" || (!single_server && !waits_for_standby) {
        let reason = format!("synchronous_commit is `{commit}`, so commits return before they are safe");
        return refuse(reason, "set synchronous_commit = on");
    }
    check_standbys(status, single_server)
}

/// Requires a synchronous standby unless `single_server` is set. A configured standby must also be connected.
fn check_standbys(status: &DatabaseStatus, single_server: bool) -> Result<(), PostgresError> {
    let has_standby_configured = !status.synchronous_standby_names.trim().is_empty();
    if !single_server && !has_standby_configured {
        let reason =
            "there is no synchronous standby (synchronous_standby_names is empty), so a failover loses commits";
        let remedy = "add one (Patroni: synchronous_mode and synchronous_mode_strict), or, for a trial or on synchronously replicated disks, set single_server = true";
        return Err(PostgresError::Unsafe { host: status.primary.clone(), reason: reason.into(), remedy });
    }

    if has_standby_configured && status.standbys == 0 {
        let detail = format!("{}: no synchronous standby is connected, so commits would wait", status.primary);
        return Err(PostgresError::Unavailable { detail });
    }
    Ok(())
}

/// Pool size. Small enough for several processes to share PostgreSQL's default limit of 100 connections.
const CONNECTIONS_MAX: usize = 8;

pub(super) struct Pool {
    pub(super) servers: Arc<PgServers>,
    server: AtomicUsize,
    /// Set for a writer, whose reads must come from the primary that it writes to.
    epoch: Option<i64>,
    state: Mutex<PoolState>,
    returned: Condvar,
}

#[derive(Default)]
struct PoolState {
    idle: Vec<Connection>,
    /// Connections in use, by server: those stuck at a failed server must not block the next one.
    busy: Vec<usize>,
}

impl Pool {
    pub(super) fn new(servers: &Arc<PgServers>, server: usize, epoch: Option<i64>) -> Self {
        let servers = Arc::clone(servers);
        let server = AtomicUsize::new(server);
        Self { servers, server, epoch, state: Mutex::default(), returned: Condvar::new() }
    }

    pub(super) fn server(&self) -> usize {
        self.server.load(Ordering::Relaxed)
    }

    pub(super) fn host(&self) -> &str {
        self.servers.host(self.server())
    }

    pub(super) fn switch_to(&self, server: usize) {
        if self.server.swap(server, Ordering::Relaxed) != server {
            self.state.lock().idle.clear();
            self.returned.notify_all();
        }
    }

    /// Runs a job on a pooled connection to the current server. Waits if all connections to that server are in use.
    pub(super) fn run_on_pooled_connection<T: Send + 'static>(
        &self,
        job: impl FnOnce(&mut PgSession) -> Result<T, PgSessionError> + Send + 'static,
    ) -> Result<T, PgSessionError> {
        // Claim a place in the pool, and release the lock before talking to the server.
        let mut state = self.wait_for_free_connection_slot()?;
        let server = self.server();
        state.busy.push(server);
        let idle = state.idle.pop().filter(|connection| connection.server == server);
        drop(state);

        let connection = match idle {
            Some(connection) => Ok(connection),
            None => self.connect(server, ConnectionPurpose::Read),
        };
        let outcome =
            connection.and_then(|connection| Ok((connection.run_job_with_timeout(READ_TIMEOUT, job)?, connection)));
        self.release_connection_slot(server, outcome)
    }

    /// Gives a place in the pool back, and keeps the connection for reuse if its job has succeeded.
    fn release_connection_slot<T>(
        &self,
        server: usize,
        outcome: Result<(T, Connection), PgSessionError>,
    ) -> Result<T, PgSessionError> {
        let mut state = self.state.lock();
        if let Some(position) = state.busy.iter().position(|busy| *busy == server) {
            state.busy.swap_remove(position);
        }
        self.returned.notify_one();

        match outcome {
            Ok((value, connection)) => {
                state.idle.push(connection);
                Ok(value)
            }
            Err(error) => {
                // The other connections to this server are probably broken too.
                state.idle.retain(|connection| connection.server != server);
                Err(error)
            }
        }
    }

    /// Locks the pool once the current server has fewer than the maximum of busy connections.
    fn wait_for_free_connection_slot(&self) -> Result<MutexGuard<'_, PoolState>, PgSessionError> {
        let is_full = |state: &mut PoolState| {
            let server = self.server();
            state.busy.iter().filter(|busy| **busy == server).count() >= CONNECTIONS_MAX
        };
        let mut state = self.state.lock();
        self.returned.wait_while_for(&mut state, is_full, READ_TIMEOUT);
        if is_full(&mut state) {
            return Err(PgSessionError::new("all connections are busy"));
        }
        Ok(state)
    }

    /// A connection outside the pool.
    pub(super) fn connect(&self, server: usize, purpose: ConnectionPurpose) -> Result<Connection, PgSessionError> {
        let connection = self.servers.connect(server, purpose)?;
        let epoch = self.epoch;
        connection.run_job_with_timeout(CONNECT_TIMEOUT, move |session| {
            session.client.batch_execute("SET idle_session_timeout = 0")?;
            let sql = "SELECT FROM writer WHERE epoch = $1 AND NOT pg_is_in_recovery()";
            match epoch {
                Some(epoch) if session.query(sql, &[&epoch])?.is_empty() => {
                    Err(PgSessionError::new("the server is no longer this writer's primary"))
                }
                _ => Ok(()),
            }
        })?;
        Ok(connection)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings(host: &str) -> DatabaseSettings {
        let [name, schema, user] = ["cresset"; 3].map(str::to_owned);
        DatabaseSettings { hosts: vec![host.to_owned()], name, schema, user, password_file: None, ca_file: None }
    }

    fn faulty(settings: &DatabaseSettings) -> Option<&'static str> {
        match settings.validate_and_parse_hosts() {
            Err(PostgresError::Settings { setting, .. }) => Some(setting),
            _ => None,
        }
    }

    #[test]
    fn plain_connections_stay_on_this_machine() {
        for host in ["localhost", "127.0.0.2:5433", "[::1]", "[::1]:1", "/run/postgresql", "/run/postgresql:5433"] {
            assert_eq!(faulty(&settings(host)), None, "{host}");
        }
        for host in ["db.example", "192.0.2.1:5432", "[2001:db8::1]:5432", "localhost.example"] {
            assert_eq!(faulty(&settings(host)), Some("ca_file"), "{host}");
            assert_eq!(faulty(&DatabaseSettings { ca_file: Some("ca.pem".into()), ..settings(host) }), None);
        }
    }

    #[test]
    fn invalid_hosts_and_schemas_are_named() {
        for host in ["", ":5432", "localhost:0", "localhost:x", "::1", "postgres://localhost", "a,b"] {
            assert_eq!(faulty(&settings(host)), Some("hosts"), "{host}");
        }
        for schema in ["", "1a", "a;b", "A", "ä"] {
            assert_eq!(faulty(&DatabaseSettings { schema: schema.into(), ..settings("localhost") }), Some("schema"));
        }
    }

    #[test]
    fn each_unsafe_setting_is_named() {
        // Version, fsync, synchronous_commit, standby names, standbys, single server, expected error text.
        let cases = [
            (15, "on", "on", "*", 1, false, None),
            (15, "on", "remote_apply", "a", 2, false, None),
            (15, "on", "local", "", 0, true, None),
            (13, "on", "on", "*", 1, false, Some("version 13")),
            (15, "off", "on", "", 0, true, Some("fsync is off")),
            (15, "on", "off", "", 0, true, Some("synchronous_commit is `off`")),
            (15, "on", "local", "*", 1, false, Some("synchronous_commit is `local`")),
            (15, "on", "remote_write", "*", 1, false, Some("synchronous_commit is `remote_write`")),
            (15, "on", "on", "", 2, false, Some("synchronous_standby_names is empty")),
            (15, "on", "on", "*", 0, false, Some("no synchronous standby is connected")),
        ];
        for (version, fsync, commit, names, standbys, single_server, expected) in cases {
            let status = DatabaseStatus {
                name: "cresset".into(),
                primary: "localhost".into(),
                version,
                synchronous_commit: commit.into(),
                synchronous_standby_names: names.into(),
                standbys,
            };
            let refusal = check_durability_settings(&status, fsync, single_server).err().map(|error| error.to_string());
            assert_eq!(refusal.is_some(), expected.is_some(), "{refusal:?}");
            assert!(refusal.unwrap_or_default().contains(expected.unwrap_or_default()), "{expected:?}");
        }
    }
}
