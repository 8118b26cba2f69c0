//! `cresset-pki desk`: answers hubs that renew their certificates by themselves.
//!
//! A request authenticates itself: the hub's listed keys have signed it. Nothing is decided here that the newest roster has not
//! decided, and what goes out is public. So the desk speaks plain HTTP, and whoever repeats a request gains nothing.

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

use self::callers::Callers;
use crate::certificate::{CertificateError, public_key};
use crate::clock::{self, DAY};
use crate::error::PkiError;
use crate::issuing::{AuthorityArguments, IssuingAuthority};
use crate::membership::ChainArguments;
use crate::report::Report;
use crate::{crl, membership};

/// Requests in work at once; others are told to come back.
const CONCURRENT_MAX: usize = 2;
/// A request comes within this time or not at all.
const BODY_TIMEOUT: Duration = Duration::from_secs(10);
/// A hub gets one new certificate in this time, and the same one again if it asks again.
const PAUSE_SECONDS: u64 = DAY;
/// What a hub that is turned away waits at least.
const RETRY_AFTER_SECONDS: &str = "60";

#[derive(Clone, Debug, Args)]
pub(crate) struct DeskArguments {
    #[command(flatten)]
    authority: AuthorityArguments,
    /// The chain is read again when its file changes.
    #[command(flatten)]
    chain: ChainArguments,
    /// Address and port to listen on.
    #[arg(long, value_name = "ADDRESS")]
    listen: SocketAddr,
}

/// Time and size of a file: they change with its content.
type FileState = (SystemTime, u64);

struct Desk {
    authority: IssuingAuthority,
    arguments: DeskArguments,
    /// The last chain that was read, with time and size of its file: reading one takes long, and anybody can ask.
    chain: Mutex<Option<(FileState, Arc<RosterChain>)>>,
    places: Semaphore,
}

pub(crate) fn run(arguments: &DeskArguments) -> Result<Report, PkiError> {
    let desk = Desk {
        authority: IssuingAuthority::open(&arguments.authority)?,
        arguments: arguments.clone(),
        chain: Mutex::default(),
        places: Semaphore::new(CONCURRENT_MAX),
    };
    // A wrong path or consortium shows now, not at the first request.
    desk.chain()?;
    if let Some(warning) = desk.authority.warning(clock::now()) {
        tracing::warn!("{warning}");
    }
    let address = arguments.listen;
    let serving = tokio::runtime::Runtime::new().and_then(|runtime| runtime.block_on(serve(Arc::new(desk), address)));
    serving.map_err(|source| PkiError::Serve { address, source })?;
    Ok(Report::new(vec!["The desk is closed.".to_owned()], json!({ "listen": address })))
}

async fn serve(desk: Arc<Desk>, address: SocketAddr) -> std::io::Result<()> {
    let callers = Callers::listen(address).await?;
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
    // Without a tap axum tells handlers no address.
    axum::serve(callers.tap_io(|_| {}), router).with_graceful_shutdown(end).await
}

async fn certificate(
    State(desk): State<Arc<Desk>>,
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

async fn revocation_list(State(desk): State<Arc<Desk>>, ConnectInfo(from): ConnectInfo<SocketAddr>) -> Response {
    match work(desk, |desk| desk.revocation_list()).await {
        Ok(Some(list)) => ([(header::CONTENT_TYPE, "application/pkix-crl")], list).into_response(),
        Ok(None) => StatusCode::NOT_FOUND.into_response(),
        Err(error) => refuse(&error, from),
    }
}

/// Does something that blocks, in one of the few places.
async fn work<T: Send + 'static>(
    desk: Arc<Desk>,
    task: impl FnOnce(&Desk) -> Result<T, PkiError> + Send + 'static,
) -> Result<T, PkiError> {
    let run = move || {
        let _place = desk.places.try_acquire().map_err(|_| PkiError::Busy)?;
        task(&desk)
    };
    tokio::task::spawn_blocking(run).await.unwrap_or(Err(PkiError::Busy))
}

/// Says why, as far as it is the hub's business.
fn refuse(error: &PkiError, from: SocketAddr) -> Response {
    tracing::warn!(%from, %error, "a request is refused");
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

impl Desk {
    /// Certificates from the hub's own up to the root, as in a welcome bundle.
    fn answer(&self, request: &[u8]) -> Result<Vec<u8>, PkiError> {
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
        // An officer revoked it for a reason, and issues the next one by hand.
        if issued.iter().any(is_revoked) {
            return Err(PkiError::Revoked(hub.id.to_string()));
        }
        let certificates = match issued.iter().find(|one| is_recent(one)) {
            Some(recent) => self.authority.with_issuers(recent)?,
            None => self.authority.certify(&chain, &hub.id, key)?,
        };
        tracing::info!(hub = %hub.id, domain = hub.domain, "a certificate is handed out");
        Ok(codec::encode(&certificates.map(CertificateDer).to_vec()))
    }

    fn revocation_list(&self) -> Result<Option<Vec<u8>>, PkiError> {
        let list = self.newest_list()?;
        Ok(list.map(|list| list.to_der()).transpose().map_err(CertificateError::from)?)
    }

    fn newest_list(&self) -> Result<Option<x509_cert::crl::CertificateList>, PkiError> {
        crl::newest(&self.arguments.authority.ceremony.join(crl::FILE), &self.authority)
    }

    /// The chain as its file has it now.
    fn chain(&self) -> Result<Arc<RosterChain>, PkiError> {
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
