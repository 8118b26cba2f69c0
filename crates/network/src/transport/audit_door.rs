//! Admits auditors at the hub's endpoint (`protocol-spec/26-audit-fetch.md`).
//!
//! An auditor has no signing key, so it proves itself by opening a secret that is sealed to the key in the roster. The
//! seal is bound to the TLS session, so a hub that the auditor calls cannot pass on another hub's challenge. Until the
//! answer is right, the hub reads only two values of a fixed length.

use std::io;

use aws_lc_rs::constant_time::verify_slices_are_equal;
use cresset_crypto::{encryption_key_id, hpke_seal, random_secret};
use cresset_protocol::codec::{self, CodecError};
use cresset_protocol::ids::EncryptionKeyId;
use cresset_protocol::limits::AUDIT_MESSAGE_BYTES_MAX;
use cresset_protocol::log::audit_fetch::{
    AUDIT_ALPN, AUDIT_EXPORTER_LABEL, AuditRefusal, AuditResponse, CHALLENGE_BYTES, ExportPosition, challenge_info,
};
use cresset_protocol::membership::associate::Associate;
use futures::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use futures_rustls::server::TlsStream;
use parking_lot::Mutex;
use rustls::server::ClientHello;
use tokio::sync::mpsc;

use super::membership::MembershipReader;

/// Requests that wait while another is served.
pub(crate) const REQUESTS_WAITING_MAX: usize = 4;

/// The request of an auditor that has proven its key.
pub(crate) struct AuditRequest {
    pub(crate) auditor: Associate,
    pub(crate) address: String,
    pub(crate) position: ExportPosition,
    pub(crate) stream: Box<dyn AsyncWrite + Unpin + Send>,
}

pub(crate) struct AuditDoor {
    membership: MembershipReader,
    /// `None` until somebody serves requests.
    requests: Mutex<Option<mpsc::Sender<AuditRequest>>>,
}

impl AuditDoor {
    pub(super) fn new(membership: MembershipReader) -> Self {
        Self { membership, requests: Mutex::default() }
    }

    /// Admits auditors for as long as the receiver exists.
    pub(crate) fn open(&self) -> mpsc::Receiver<AuditRequest> {
        let (sender, receiver) = mpsc::channel(REQUESTS_WAITING_MAX);
        *self.requests.lock() = Some(sender);
        receiver
    }

    /// Without a listed auditor, the hub does not know this protocol.
    pub(super) fn is_open_for(&self, hello: &ClientHello<'_>) -> bool {
        hello.alpn().is_some_and(|names| names.eq([AUDIT_ALPN])) && self.membership.borrow().auditors().next().is_some()
    }

    pub(crate) fn is_listed(&self, auditor: &Associate) -> bool {
        self.membership.borrow().auditors().any(|listed| listed.encryption == auditor.encryption)
    }

    /// Challenges the peer, and queues its request. The caller must apply a timeout.
    pub(super) async fn admit<S>(&self, mut tls: TlsStream<S>, address: String) -> Result<(), AuditError>
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let admitted = async {
            let auditor = self.challenge(&mut tls).await?;
            let position = read_position(&mut tls).await?;

            let requests = self.requests.lock().clone();
            let place = requests.and_then(|requests| requests.try_reserve_owned().ok());
            Ok((auditor, position, place.ok_or(AuditRefusal::Busy)?))
        };

        let admitted: Result<_, AuditError> = admitted.await;
        if let Err(AuditError::Refused(refusal)) = admitted {
            write_response(&mut tls, &AuditResponse::Refused(refusal)).await?;
        }
        let (auditor, position, place) = admitted?;
        place.send(AuditRequest { auditor, address, position, stream: Box::new(tls) });
        Ok(())
    }

    async fn challenge<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        tls: &mut TlsStream<S>,
    ) -> Result<Associate, AuditError> {
        let mut key = EncryptionKeyId([0; _]);
        tls.read_exact(&mut key.0).await?;
        let membership = self.membership.borrow().clone();
        let auditor = membership.auditors().find(|auditor| encryption_key_id(&auditor.encryption) == key);
        let auditor = auditor.ok_or(AuditRefusal::NotListed)?;

        let exporter = tls.get_ref().1.export_keying_material([0; CHALLENGE_BYTES], AUDIT_EXPORTER_LABEL, None);
        let info = challenge_info(&membership.consortium, &exporter.map_err(io::Error::other)?);
        let secret = random_secret::<CHALLENGE_BYTES>().map_err(io::Error::other)?;
        let sealed = hpke_seal(&auditor.encryption, &info, &[], &*secret).map_err(io::Error::other)?;
        write_response(tls, &AuditResponse::Challenge(sealed)).await?;

        let mut answer = [0; CHALLENGE_BYTES];
        tls.read_exact(&mut answer).await?;
        verify_slices_are_equal(&answer, &*secret).map_err(|_| AuditRefusal::WrongAnswer)?;
        Ok(auditor.clone())
    }
}

async fn read_position<R: AsyncRead + Unpin>(stream: &mut R) -> Result<ExportPosition, AuditError> {
    let mut head = [0; 4];
    stream.read_exact(&mut head).await?;
    let length = u32::from_be_bytes(head) as usize;
    if length > AUDIT_MESSAGE_BYTES_MAX {
        return Err(AuditError::RequestTooLarge { length });
    }

    let mut message = vec![0; length];
    stream.read_exact(&mut message).await?;
    Ok(codec::decode(&message, AUDIT_MESSAGE_BYTES_MAX)?)
}

pub(crate) async fn write_response<W: AsyncWrite + Unpin>(stream: &mut W, response: &AuditResponse) -> io::Result<()> {
    let message = codec::encode(response);
    stream.write_all(&[&(message.len() as u32).to_be_bytes(), message.as_slice()].concat()).await?;
    stream.flush().await
}

/// Why an auditor's connection ends without an archive.
#[derive(Debug, thiserror::Error)]
pub enum AuditError {
    /// The connection failed or stalled.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The auditor is told this.
    #[error("refused: {0:?}")]
    Refused(#[from] AuditRefusal),
    /// The request exceeds its limit.
    #[error("a request of {length} bytes is too large")]
    RequestTooLarge {
        /// The announced length.
        length: usize,
    },
    /// The request does not decode.
    #[error("malformed request")]
    Malformed(#[from] CodecError),
}
