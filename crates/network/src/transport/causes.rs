//! Why a connection failed, in words for an operator.

use std::io::{self, ErrorKind};

use rustls::AlertDescription;

use super::handshake::HandshakeError;

pub(crate) fn describe_io_error(error: &io::Error) -> String {
    let cause = match error.kind() {
        ErrorKind::ConnectionRefused => "connection refused (nothing listens there, or a firewall rejects it)",
        ErrorKind::TimedOut => "no response in time (the machine is down, or a firewall drops the packets)",
        ErrorKind::HostUnreachable | ErrorKind::NetworkUnreachable => "no route to the host",
        ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset | ErrorKind::BrokenPipe | ErrorKind::WriteZero => {
            "the other end closed the connection"
        }
        _ => return error.to_string(),
    };
    cause.to_owned()
}

pub(super) fn describe_handshake_error(error: &HandshakeError) -> String {
    match error {
        HandshakeError::Io(cause) => {
            let tls = cause.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>());
            match tls.and_then(describe_tls_error) {
                Some(description) => description.to_owned(),
                None => format!("{error}: {}", describe_io_error(cause)),
            }
        }
        HandshakeError::Hello(cause) => cause.to_string(),
        _ => match std::error::Error::source(error) {
            Some(cause) => format!("{error}: {cause}"),
            None => error.to_string(),
        },
    }
}

fn describe_tls_error(error: &rustls::Error) -> Option<&'static str> {
    match error {
        rustls::Error::AlertReceived(
            AlertDescription::CertificateUnknown
            | AlertDescription::BadCertificate
            | AlertDescription::CertificateExpired,
        ) => Some(
            "the peer refuses this hub's certificate (it is expired by the peer's clock, or not in the peer's roster)",
        ),
        rustls::Error::AlertReceived(AlertDescription::HandshakeFailure | AlertDescription::NoApplicationProtocol)
        | rustls::Error::InvalidMessage(_)
        | rustls::Error::PeerIncompatible(_) => {
            Some("the other end is not a hub (another service listens there, or a firewall inspects TLS)")
        }
        _ => None,
    }
}
