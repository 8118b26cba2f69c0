//! `cresset-pki desk`: the issuing service, at which hubs renew their certificates automatically.
//!
//! Plain HTTP is enough: requests are signed with the hub's roster keys, the newest roster decides the outcome, and responses are
//! public. Replaying a request gains nothing.

mod callers;

use std::fs;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, SystemTime};

use axum::Router;
use axum::body::Body;
use axum::extract::{ConnectInfo, State};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::serve::ListenerExt;
use clap::Args;
use cresset_crypto::Verifier;
use cresset_protocol::codec;
use cresset_protocol::limits::ENROLMENT_BYTES_MAX;
use cresset_protocol::membership::RosterChain;
use cresset_protocol::membership::renewal::RenewalRequest;
use cresset_protocol::membership::roster::HubStatus;
use cresset_protocol::membership::welcome::CertificateDer;
use serde_json::json;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::Semaphore;
use x509_cert::Certificate;
use x509_cert::der::Encode;

use self::callers::ConnectionLimitListener;
use crate::certificate::{CertificateError, public_key};
use crate::clock::{self, DAY};
use crate::error::{PkiError, Result};
use crate::issuing::{AuthorityArguments, IssuingAuthority};
use crate::membership::ChainArguments;
use crate::report::CommandReport;
use crate::{crl, membership};

/// Maximum concurrent requests; others get 503.
const CONCURRENT_MAX: usize = 2;
const BODY_TIMEOUT: Duration = Duration::from_secs(10);
/// Minimum interval between new certificates for a hub. Repeated requests get the same certificate.
const PAUSE_SECONDS: u64 = DAY;
const RETRY_AFTER_SECONDS: &str = "60";

#[derive(Clone, Debug, Args)]
pub(crate) struct IssuingServiceArguments {
    #[command(flatten)]
    authority: AuthorityArguments,
    /// The chain is read again when its file changes.
    #[command(flatten)]
    chain: ChainArguments,
    /// Address and port to listen on.
    #[arg(long, value_name = "ADDRESS")]
    listen: SocketAddr,
}

/// Modification time and size, to detect changes to a file.
type FileState = (SystemTime, u64);

struct IssuingService {
    authority: IssuingAuthority,
    arguments: IssuingServiceArguments,
    /// Cached because verifying the chain is expensive and anybody can send requests.
    chain: Mutex<Option<(FileState, Arc<RosterChain>)>>,
    places: Semaphore,
}

pub(crate) fn run(arguments: &IssuingServiceArguments) -> Result<CommandReport> {
    let desk = IssuingService {
        authority: IssuingAuthority::open(&arguments.authority)?,
        arguments: arguments.clone(),
        chain: Mutex::default(),
        places: Semaphore::new(CONCURRENT_MAX),
    };
    // Fail at start-up on a wrong path or consortium id.
    desk.chain()?;
    if let Some(warning) = desk.authority.warning(clock::now()) {
        tracing::warn!("{warning}");
    }
    let address = arguments.listen;
    let serving = tokio::runtime::Runtime::new().and_then(|runtime| runtime.block_on(serve(Arc::new(desk), address)));
    serving.map_err(|source| PkiError::Serve { address, source })?;
    Ok(CommandReport::new(vec!["The issuing service has stopped.".to_owned()], json!({ "listen": address })))
}

async fn serve(desk: Arc<IssuingService>, address: SocketAddr) -> std::io::Result<()> {
    let callers = ConnectionLimitListener::listen(address).await?;
    let mut interrupted = signal(SignalKind::interrupt())?;
    let mut ended = signal(SignalKind::terminate())?;
    tracing::info!(address = %axum::serve::Listener::local_addr(&callers)?, "the issuing desk is open");
    let router = Router::new()
        .route("/v1/certificate", post(certificate))
        .route("/v1/crl", get(revocation_list))
        .with_state(desk)
        .into_make_service_with_connect_info::<SocketAddr>();
    let end = async move {
        tokio::select! {
            _ = interrupted.recv() => {}
            _ = ended.recv() => {}
        }
    };
    // axum provides `ConnectInfo` for a custom listener only through `tap_io`.
    axum::serve(callers.tap_io(|_| {}), router).with_graceful_shutdown(end).await
}

async fn certificate(
    State(desk): State<Arc<IssuingService>>,
    ConnectInfo(from): ConnectInfo<SocketAddr>,
    body: Body,
) -> Response {
    let body = tokio::time::timeout(BODY_TIMEOUT, axum::body::to_bytes(body, ENROLMENT_BYTES_MAX)).await;
    let Ok(Ok(request)) = body else { return StatusCode::BAD_REQUEST.into_response() };
    match work(desk, move |desk| desk.answer(&request)).await {
        Ok(certificates) => ([(header::CONTENT_TYPE, "application/cbor")], certificates).into_response(),
        Err(error) => refuse(&error, from),
    }
}

async fn revocation_list(
    State(desk): State<Arc<IssuingService>>,
    ConnectInfo(from): ConnectInfo<SocketAddr>,
) -> Response {
    match work(desk, |desk| desk.revocation_list()).await {
        Ok(Some(list)) => ([(header::CONTENT_TYPE, "application/pkix-crl")], list).into_response(),
        Ok(None) => StatusCode::NOT_FOUND.into_response(),
        Err(error) => refuse(&error, from),
    }
}

/// Runs a blocking task, or returns `Busy` if no slot is free.
async fn work<T: Send + 'static>(
    desk: Arc<IssuingService>,
    task: impl FnOnce(&IssuingService) -> Result<T> + Send + 'static,
) -> Result<T> {
    let run = move || {
        let _place = desk.places.try_acquire().map_err(|_| PkiError::Busy)?;
        task(&desk)
    };
    tokio::task::spawn_blocking(run).await.unwrap_or(Err(PkiError::Busy))
}

/// Maps an error to a response without revealing internal errors.
fn refuse(error: &PkiError, from: SocketAddr) -> Response {
    tracing::warn!(%from, %error, "request rejected");
    match error {
        PkiError::Busy => {
            (StatusCode::SERVICE_UNAVAILABLE, [(header::RETRY_AFTER, RETRY_AFTER_SECONDS)]).into_response()
        }
        PkiError::Renewal(_) | PkiError::NotListed(_) | PkiError::Revoked(_) => {
            (StatusCode::FORBIDDEN, error.to_string()).into_response()
        }
        _ => StatusCode::INTERNAL_SERVER_ERROR.into_response(),
    }
}

impl IssuingService {
    /// Handles a renewal request and returns the encoded certificate chain, leaf first.
    fn answer(&self, request: &[u8]) -> Result<Vec<u8>> {
        let request = RenewalRequest::from_bytes(request)?;
        let chain = self.chain()?;
        let roster = chain.settled()?;
        let body = request.authenticate(&roster, clock::now(), &Verifier)?;
        let hub = roster.hub(&body.hub).filter(|hub| hub.status == HubStatus::Active);
        let hub = hub.ok_or_else(|| PkiError::NotListed(body.hub.to_string()))?;
        let key = body.certificate_key(hub);

        let mut issued = self.authority.issued(&hub.id)?;
        issued.retain(|one| public_key(one).is_ok_and(|certified| certified == *key));
        let revoked = self.newest_list()?.as_ref().map_or_else(Vec::new, crl::entries);
        let is_revoked = |one: &Certificate| {
            revoked.iter().any(|entry| entry.serial == one.tbs_certificate().serial_number().as_bytes())
        };
        // A revoked key is never renewed automatically; the next certificate must be issued by hand.
        if issued.iter().any(is_revoked) {
            return Err(PkiError::Revoked(hub.id.to_string()));
        }
        let certificates = match issued.iter().find(|one| is_recent(one)) {
            Some(recent) => self.authority.with_issuers(recent)?,
            None => self.authority.certify(&chain, &hub.id, key)?,
        };
        tracing::info!(hub = %hub.id, domain = hub.domain, "certificate sent");
        Ok(codec::encode(&certificates.map(CertificateDer).to_vec()))
    }

    fn revocation_list(&self) -> Result<Option<Vec<u8>>> {
        let list = self.newest_list()?;
        Ok(list.map(|list| list.to_der()).transpose().map_err(CertificateError::from)?)
    }

    fn newest_list(&self) -> Result<Option<x509_cert::crl::CertificateList>> {
        crl::newest(&self.arguments.authority.ceremony.join(crl::FILE), &self.authority)
    }

    /// The roster chain, reloaded if its file has changed.
    fn chain(&self) -> Result<Arc<RosterChain>> {
        let path = &self.arguments.chain.roster;
        let file = fs::metadata(path).and_then(|file| Ok((file.modified()?, file.len())));
        let file = file.map_err(|source| PkiError::Read { path: path.clone(), source })?;
        let mut known = self.chain.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((_, chain)) = known.as_ref().filter(|(of, _)| *of == file) {
            return Ok(chain.clone());
        }
        let chain = Arc::new(membership::load(&self.arguments.chain)?);
        *known = Some((file, chain.clone()));
        Ok(chain)
    }
}

fn is_recent(certificate: &Certificate) -> bool {
    let issued = certificate.tbs_certificate().validity().not_before.to_unix_duration().as_secs();
    clock::now().0.saturating_sub(issued) < PAUSE_SECONDS
}
