//! Recognises connection failures that retrying cannot fix.

use std::error::Error as _;
use std::io;

use rustls::CertificateError;

pub(super) const POOLER: &str = "this is a connection pooler such as PgBouncer; put PostgreSQL's own port into `hosts`, because \
    the writer's lock needs a session of its own";
const NO_TLS: &str = "set ssl = on at the server; if this is a pooler's port, put PostgreSQL's own into `hosts`";
const WRONG_NAME: &str = "only subjectAltName counts, not the common name: use a name from it in `hosts`, reissue the certificate \
    with the name, or add the server's own certificate to `ca_file`";
const NOT_VALID_NOW: &str = "renew the server's certificate, or correct this machine's clock";
const UNTRUSTED: &str = "`ca_file` must hold the authority of the server's certificate, or that certificate itself if it is \
    self-signed; it must be X.509 version 3, so issue it with a subjectAltName";

/// What the operator must change, if the error is recognised.
pub(super) fn suggest_remedy(error: &postgres::Error) -> Option<&'static str> {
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
