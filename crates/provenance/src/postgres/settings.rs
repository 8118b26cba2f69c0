//! Where the databases are and how to log in.

use std::net::{IpAddr, Ipv6Addr};
use std::path::PathBuf;

use crate::error::PostgresError;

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
pub(super) struct Address {
    pub(super) host: String,
    pub(super) port: u16,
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
    pub(super) fn validate_and_parse_hosts(&self) -> Result<Vec<Address>, PostgresError> {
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

    pub(super) fn is_socket(&self) -> bool {
        self.host.starts_with('/')
    }

    fn is_local(&self) -> bool {
        self.is_socket() || self.host == "localhost" || self.host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
    }
}

pub(super) fn invalid_setting_error(setting: &'static str, reason: impl Into<String>) -> PostgresError {
    PostgresError::Settings { setting, reason: reason.into() }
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
}
