//! The auditor's side of one connection: it answers the hub's challenge, and receives one archive.

use std::io::{self, Write};
use std::time::Duration;

use cresset_audit::bundle::BundleReadError;
use cresset_crypto::{EncryptionKeyPair, encryption_key_id, hpke_open};
use cresset_protocol::codec;
use cresset_protocol::ids::ConsortiumId;
use cresset_protocol::limits::{
    AUDIT_ARCHIVE_BYTES_MAX, AUDIT_ARCHIVE_SECONDS_MAX, AUDIT_MESSAGE_BYTES_MAX, HANDSHAKE_SECONDS_MAX,
};
use cresset_protocol::log::audit_fetch::{
    AUDIT_EXPORTER_LABEL, ArchiveHead, AuditRefusal, AuditResponse, CHALLENGE_BYTES, ExportPosition, challenge_info,
};
use cresset_protocol::membership::roster::{Endpoint, HubEntry};
use rustls::{AlertDescription, CertificateError};
use thiserror::Error;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::client::TlsStream;

use super::tls;
use crate::error::PkiError;

/// Time for the hub to serve other auditors first, and to write the archive.
const PREPARATION_SECONDS_MAX: u64 = 300;
const SILENCE_SECONDS_MAX: u64 = 30;
const CHUNK_BYTES: usize = 256 << 10;

/// Writes the hub's archive that follows `position` to `out`. The first endpoint that challenges the auditor is used.
pub(super) async fn fetch_archive(
    hub: &HubEntry,
    consortium: &ConsortiumId,
    key: &EncryptionKeyPair,
    position: &ExportPosition,
    out: &mut impl Write,
) -> Result<ArchiveHead, FetchError> {
    let mut connected = Err(FetchError::NoEndpoint);
    for endpoint in &hub.endpoints {
        connected = within(HANDSHAKE_SECONDS_MAX, connect_and_answer(hub, endpoint, consortium, key)).await;
        if matches!(connected, Ok(_) | Err(FetchError::Refused(_))) {
            break;
        }
    }
    let mut stream = connected?;

    let request = codec::encode(position);
    let exchange = async {
        stream.write_all(&[&(request.len() as u32).to_be_bytes(), request.as_slice()].concat()).await?;
        stream.flush().await?;
        receive_archive(&mut stream, out).await
    };
    within(PREPARATION_SECONDS_MAX + AUDIT_ARCHIVE_SECONDS_MAX, exchange).await
}

async fn connect_and_answer(
    hub: &HubEntry,
    endpoint: &Endpoint,
    consortium: &ConsortiumId,
    key: &EncryptionKeyPair,
) -> Result<TlsStream<TcpStream>, FetchError> {
    let mut stream = tls::connect(endpoint, &hub.tls_keys).await?;
    stream.write_all(encryption_key_id(key.public()).as_bytes()).await?;
    stream.flush().await?;
    let AuditResponse::Challenge(sealed) = read_response(&mut stream).await? else { return Err(FetchError::Malformed) };

    // Only a secret that was sealed for this connection opens, so the answer is of no use elsewhere.
    let exporter = stream.get_ref().1.export_keying_material([0; CHALLENGE_BYTES], AUDIT_EXPORTER_LABEL, None);
    let info = challenge_info(consortium, &exporter.map_err(io::Error::other)?);
    stream.write_all(&hpke_open(key, &info, &[], &sealed).map_err(|_| FetchError::Malformed)?).await?;
    Ok(stream)
}

async fn receive_archive(
    stream: &mut (impl AsyncRead + Unpin),
    out: &mut impl Write,
) -> Result<ArchiveHead, FetchError> {
    let AuditResponse::Archive(head) = within(PREPARATION_SECONDS_MAX, read_response(stream)).await? else {
        return Err(FetchError::Malformed);
    };
    if head.bytes > AUDIT_ARCHIVE_BYTES_MAX {
        return Err(AuditRefusal::TooLarge.into());
    }

    let mut archive = stream.take(head.bytes);
    let mut chunk = Vec::with_capacity(CHUNK_BYTES);
    while archive.limit() > 0 {
        if within(SILENCE_SECONDS_MAX, archive.read_buf(&mut chunk)).await? == 0 {
            return Err(FetchError::Closed);
        }
        out.write_all(&chunk).map_err(FetchError::Write)?;
        chunk.clear();
    }
    Ok(head)
}

async fn read_response(stream: &mut (impl AsyncRead + Unpin)) -> Result<AuditResponse, FetchError> {
    let length = stream.read_u32().await? as usize;
    if length > AUDIT_MESSAGE_BYTES_MAX {
        return Err(FetchError::Malformed);
    }

    let mut message = vec![0; length];
    stream.read_exact(&mut message).await?;
    match codec::decode(&message, AUDIT_MESSAGE_BYTES_MAX).map_err(|_| FetchError::Malformed)? {
        AuditResponse::Refused(refusal) => Err(refusal.into()),
        response => Ok(response),
    }
}

async fn within<T>(
    seconds: u64,
    step: impl Future<Output = Result<T, impl Into<FetchError>>>,
) -> Result<T, FetchError> {
    let outcome = tokio::time::timeout(Duration::from_secs(seconds), step).await;
    outcome.map_err(|_| FetchError::Silent)?.map_err(Into::into)
}

/// Why a hub's records were not fetched to their end. The text follows the hub's name.
#[derive(Debug, Error)]
pub(super) enum FetchError {
    #[error("the roster lists no endpoint; ask its operator for an export")]
    NoEndpoint,
    #[error("no answer in time; check that its firewall admits you")]
    Silent,
    #[error("no answer")]
    Connection(#[source] io::Error),
    #[error("it closed the connection; fetch again to continue")]
    Closed,
    #[error("it serves no auditor: its roster lists none, or it runs Cresset 0.5.0 or earlier")]
    NotServed,
    #[error("its TLS key is not the one in your roster; get the newest roster from an officer")]
    OtherKey,
    #[error(transparent)]
    Refused(#[from] AuditRefusal),
    #[error("its response is malformed; upgrade cresset-pki, or tell the officers")]
    Malformed,
    #[error("it sent an archive that is not its own; tell the officers")]
    ForeignArchive,
    #[error("it sent a damaged archive; fetch again, or tell the officers")]
    Damaged(#[from] BundleReadError),
    #[error("cannot write its archive")]
    Write(#[source] io::Error),
    #[error(transparent)]
    Local(#[from] PkiError),
}

impl From<io::Error> for FetchError {
    fn from(error: io::Error) -> Self {
        match error.get_ref().and_then(|inner| inner.downcast_ref()) {
            Some(rustls::Error::AlertReceived(AlertDescription::NoApplicationProtocol)) => Self::NotServed,
            Some(rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer)) => Self::OtherKey,
            _ if error.kind() == io::ErrorKind::UnexpectedEof => Self::Closed,
            _ => Self::Connection(error),
        }
    }
}

#[cfg(test)]
mod tests {
    use cresset_protocol::log::bundle_signature::Period;

    use super::*;

    async fn receive(announced: u64, sent: &[u8]) -> Result<Vec<u8>, FetchError> {
        let head = ArchiveHead { bytes: announced, period: Period::default(), is_last: true };
        let message = codec::encode(&AuditResponse::Archive(head));
        let response = [&(message.len() as u32).to_be_bytes(), message.as_slice(), sent].concat();

        let mut out = Vec::new();
        receive_archive(&mut response.as_slice(), &mut out).await.map(|_| out)
    }

    #[tokio::test]
    async fn an_archive_is_taken_only_whole_and_within_the_limits() {
        assert_eq!(receive(5, b"whole and more").await.unwrap(), b"whole");
        assert!(matches!(receive(5, b"cut").await, Err(FetchError::Closed)));

        let too_large = receive(AUDIT_ARCHIVE_BYTES_MAX + 1, b"").await;
        assert!(matches!(too_large, Err(FetchError::Refused(AuditRefusal::TooLarge))));
        assert!(matches!(read_response(&mut [0xff; 4].as_slice()).await, Err(FetchError::Malformed)));
    }
}
