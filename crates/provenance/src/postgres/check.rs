//! Rejects a server whose configuration could lose acknowledged commits.

use super::connection::{Connection, READ_TIMEOUT};
use super::servers::PgServers;
use crate::error::PostgresError;

/// Minimum PostgreSQL version. It added `idle_session_timeout`, which releases the lock of a stalled writer.
const VERSION_MIN: i32 = 14;

const QUERY: &str = "SELECT current_setting('server_version_num')::int / 10000, current_setting('fsync'),
    current_setting('synchronous_commit'), current_setting('synchronous_standby_names'),
    (SELECT count(*) FROM pg_stat_replication)";

/// A database that passed the check.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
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

#[cfg(test)]
mod tests {
    use super::*;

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
