//! One connection, on a thread of its own: the client runs an async runtime, which must not be entered from another one, and it
//! has no timeout for a server that stops answering.

use std::collections::HashMap;
use std::error::Error as _;
use std::io;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::time::Duration;

use parking_lot::Mutex;
use postgres::error::{Severity, SqlState};
use postgres::types::ToSql;
use postgres::{Client, Config, Row, SimpleQueryMessage, Statement};
use rustls::CertificateError;
use tokio_postgres_rustls::MakeRustlsConnect;

use crate::error::PostgresError;

pub(super) const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
pub(super) const READ_TIMEOUT: Duration = Duration::from_secs(15);
/// Long enough for Patroni to replace a synchronous standby.
pub(super) const WRITE_TIMEOUT: Duration = Duration::from_secs(40);

type Job = Box<dyn FnOnce(&mut PgSession) + Send>;

/// A PostgreSQL connection on its own thread. Dropping it closes the connection once the current job has ended.
pub(super) struct Connection {
    jobs: Sender<Job>,
    /// Index in `hosts`.
    pub(super) server: usize,
}

pub(super) struct PgSession {
    pub(super) client: Client,
    statements: HashMap<String, Statement>,
    warning: Arc<Mutex<Option<String>>>,
}

#[derive(Clone, Debug)]
pub(super) struct PgSessionError {
    /// The SQLSTATE, if the error came from the server.
    pub(super) code: Option<SqlState>,
    /// The transaction was rolled back, and the session goes on.
    pub(super) is_rolled_back: bool,
    pub(super) detail: String,
    /// Advice for the operator, if retrying cannot help.
    pub(super) remedy: Option<&'static str>,
}

impl Connection {
    /// Connects on a new thread, which holds `permit` until it exits.
    pub(super) fn open(
        config: Config,
        tls: MakeRustlsConnect,
        server: usize,
        permit: Arc<()>,
    ) -> Result<Self, PgSessionError> {
        let (jobs, inbox) = channel::<Job>();
        let (report, connected) = channel();

        std::thread::Builder::new().name("postgres".into()).spawn(move || {
            let _permit = permit;
            connect_and_run_jobs(config, tls, &report, inbox);
        })?;

        let outcome = connected.recv_timeout(CONNECT_TIMEOUT)?;
        outcome?;
        Ok(Self { jobs, server })
    }

    /// Runs a job on the connection's thread. After a timeout the job may still be running, so drop the connection.
    pub(super) fn run_job_with_timeout<T: Send + 'static>(
        &self,
        timeout: Duration,
        job: impl FnOnce(&mut PgSession) -> Result<T, PgSessionError> + Send + 'static,
    ) -> Result<T, PgSessionError> {
        let (report, done) = channel();
        drop(self.jobs.send(Box::new(move |session| drop(report.send(job(session))))));
        done.recv_timeout(timeout)?
    }
}

/// Connects, reports the outcome, and then runs the jobs in `inbox` until the [`Connection`] is dropped.
fn connect_and_run_jobs(
    config: Config,
    tls: MakeRustlsConnect,
    report: &Sender<Result<(), PgSessionError>>,
    inbox: Receiver<Job>,
) {
    match PgSession::connect(config, tls) {
        Ok(mut session) => {
            drop(report.send(Ok(())));
            for job in inbox {
                job(&mut session);
            }
        }
        Err(error) => drop(report.send(Err(error))),
    }
}

/// Connects, and fails if a pooler such as PgBouncer dropped the session options: the schema would be wrong, and the lock shared.
fn connect_rejecting_poolers(config: &Config, tls: MakeRustlsConnect) -> Result<Client, PgSessionError> {
    let mut client = config.connect(tls)?;
    let messages = client.simple_query("SELECT 1 WHERE current_setting('plan_cache_mode') = 'force_generic_plan'")?;
    if messages.iter().any(|message| matches!(message, SimpleQueryMessage::Row(_))) {
        return Ok(client);
    }
    let fault = PgSessionError::new("the session's options did not reach the server");
    Err(PgSessionError { remedy: Some(POOLER), ..fault })
}

impl PgSession {
    /// Connects, and keeps the server's latest warning so that a commit can check for it.
    fn connect(mut config: Config, tls: MakeRustlsConnect) -> Result<Self, PgSessionError> {
        let warning = Arc::new(Mutex::new(None));
        let last_warning = Arc::clone(&warning);
        config.notice_callback(move |notice| *last_warning.lock() = Some(notice.message().to_owned()));

        let client = connect_rejecting_poolers(&config, tls)?;
        Ok(Self { client, statements: HashMap::new(), warning })
    }

    /// Prepares the statement at its first use.
    pub(super) fn query(&mut self, sql: &str, parameters: &[&(dyn ToSql + Sync)]) -> Result<Vec<Row>, PgSessionError> {
        let statement = match self.statements.get(sql) {
            Some(statement) => statement.clone(),
            None => {
                let statement = self.client.prepare(sql)?;
                self.statements.insert(sql.to_owned(), statement.clone());
                statement
            }
        };
        Ok(self.client.query(&statement, parameters)?)
    }

    pub(super) fn query_one(&mut self, sql: &str, parameters: &[&(dyn ToSql + Sync)]) -> Result<Row, PgSessionError> {
        self.query(sql, parameters)?.pop().ok_or_else(|| PgSessionError::new("the query returned no row"))
    }

    /// Runs one statement as a transaction. Fails on a warning, the only sign that the wait for the standby was cancelled.
    pub(super) fn execute_and_commit(
        &mut self,
        sql: &str,
        parameters: &[&(dyn ToSql + Sync)],
    ) -> Result<Row, PgSessionError> {
        self.take_warning();
        let row = self.query_one(sql, parameters)?;
        match self.take_warning() {
            Some(warning) => Err(PgSessionError::new(warning)),
            None => Ok(row),
        }
    }

    fn take_warning(&self) -> Option<String> {
        self.warning.lock().take()
    }
}

impl PgSessionError {
    pub(super) fn new(detail: impl Into<String>) -> Self {
        Self { code: None, is_rolled_back: false, detail: detail.into(), remedy: None }
    }

    /// Whether the SQLSTATE starts with one of these.
    pub(super) fn has_sqlstate_class(&self, classes: &[&str]) -> bool {
        self.code.as_ref().is_some_and(|code| classes.iter().any(|class| code.code().starts_with(class)))
    }

    /// Whether another connection may succeed: this one broke, or conflicted with recovery, or its server is shutting down.
    pub(super) fn is_transient(&self) -> bool {
        self.code.is_none() || self.has_sqlstate_class(&["08", "40", "57", "53300"])
    }
}

impl From<postgres::Error> for PgSessionError {
    fn from(error: postgres::Error) -> Self {
        // Without the server's DETAIL, which can quote rows.
        let detail = match (error.as_db_error(), error.source()) {
            (Some(reported), _) => reported.message().to_owned(),
            (None, Some(cause)) => format!("{error}: {cause}"),
            (None, None) => error.to_string(),
        };
        let is_rolled_back = error.as_db_error().is_some_and(|error| error.parsed_severity() == Some(Severity::Error));
        Self { code: error.code().cloned(), is_rolled_back, detail, remedy: suggest_remedy(&error) }
    }
}

impl From<RecvTimeoutError> for PgSessionError {
    fn from(error: RecvTimeoutError) -> Self {
        Self::new(match error {
            RecvTimeoutError::Timeout => "the server did not answer in time",
            RecvTimeoutError::Disconnected => "the connection is closed",
        })
    }
}

impl From<io::Error> for PgSessionError {
    fn from(error: io::Error) -> Self {
        Self::new(format!("cannot start a thread: {error}"))
    }
}

impl From<PgSessionError> for PostgresError {
    fn from(fault: PgSessionError) -> Self {
        match fault.remedy {
            Some(remedy) => Self::Misconfigured { detail: fault.detail, remedy },
            None if fault.is_transient() => Self::Unavailable { detail: fault.detail },
            None => Self::Statement { detail: fault.detail },
        }
    }
}

const POOLER: &str = "this is a connection pooler such as PgBouncer; put PostgreSQL's own port into `hosts`, because \
    the writer's lock needs a session of its own";
const NO_TLS: &str = "set ssl = on at the server; if this is a pooler's port, put PostgreSQL's own into `hosts`";
const WRONG_NAME: &str = "only subjectAltName counts, not the common name: use a name from it in `hosts`, reissue the certificate \
    with the name, or add the server's own certificate to `ca_file`";
const NOT_VALID_NOW: &str = "renew the server's certificate, or correct this machine's clock";
const UNTRUSTED: &str = "`ca_file` must hold the authority of the server's certificate, or that certificate itself if it is \
    self-signed; it must be X.509 version 3, so issue it with a subjectAltName";

/// What the operator must change, if the error is recognised.
fn suggest_remedy(error: &postgres::Error) -> Option<&'static str> {
    // These two errors have no specific code, so match on their text.
    if let Some(reported) = error.as_db_error() {
        let is_pooler = reported.message().to_ascii_lowercase().starts_with("unsupported startup parameter");
        return if is_pooler { Some(POOLER) } else { None };
    }
    let cause = error.source()?;
    if cause.to_string() == "server does not support TLS" {
        return Some(NO_TLS);
    }

    // A TLS error arrives wrapped in an I/O error.
    let tls_error = cause.downcast_ref::<io::Error>()?.get_ref()?.downcast_ref::<rustls::Error>()?;
    let rustls::Error::InvalidCertificate(problem) = tls_error else { return None };
    Some(match problem {
        CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. } => WRONG_NAME,
        CertificateError::Expired
        | CertificateError::ExpiredContext { .. }
        | CertificateError::NotValidYet
        | CertificateError::NotValidYetContext { .. } => NOT_VALID_NOW,
        _ => UNTRUSTED,
    })
}
