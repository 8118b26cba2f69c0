//! How the writer process announces its address to read-only gateway processes, and authenticates their forwarded requests.

use std::net::{Ipv6Addr, SocketAddr};
use std::sync::Arc;

use aws_lc_rs::constant_time::verify_slices_are_equal;
use axum::extract::{ConnectInfo, Request, State};
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use axum::middleware::{Next, from_fn_with_state, map_request_with_state};
use axum::response::{IntoResponse, Response};
use axum_server::tls::TlsInfo;
use cresset_hub::activity::{ActivityLog, ActivityRecord};
use cresset_hub::tables::{Table, TableRows};
use cresset_provenance::StoreError;
use data_encoding::BASE64;
use serde::{Deserialize, Serialize};

use crate::body::read_body;
use crate::listener::Listener;
use crate::storage::GatewayStorage;

const SECRET: HeaderName = HeaderName::from_static("cresset-gateway-secret");
const CLIENT_ADDRESS: HeaderName = HeaderName::from_static("cresset-client-address");
const CLIENT_CERTIFICATE: HeaderName = HeaderName::from_static("cresset-client-certificate");
/// Marks a request whose body has a gateway process's own activity records. Its value is the secret. [`SECRET`] would
/// not do, because it is added to whatever a client sends.
pub(super) const ACTIVITY: HeaderName = HeaderName::from_static("cresset-activity");
const ACTIVITY_BYTES_MAX: usize = 4 << 20;

/// How one listener of the writer is reached.
#[derive(Serialize, Deserialize)]
pub(super) struct WriterAnnouncement {
    /// `https://HOST:PORT`
    pub(super) url: String,
    /// The listener's certificate in DER, which is pinned.
    pub(super) certificate: Vec<u8>,
    pub(super) secret: String,
}

/// Announces to gateway processes that the listener `name` is at `host`, and makes it accept forwarded requests. A listener without
/// TLS is not announced. This call blocks.
pub fn announce_and_accept_forwarding(
    storage: &GatewayStorage,
    activity: Arc<ActivityLog>,
    name: &str,
    host: &str,
    listener: Listener,
) -> Result<Listener, StoreError> {
    if listener.certificate.is_empty() {
        return open_announcement_store(storage).commit(name, None).map(|()| listener);
    }

    let mut secret = [0; 32];
    aws_lc_rs::rand::fill(&mut secret).map_err(|_| StoreError::Inconsistent { what: "random source" })?;
    let host = if host.parse::<Ipv6Addr>().is_ok() { format!("[{host}]") } else { host.to_owned() };
    let announcement = WriterAnnouncement {
        url: format!("https://{host}:{}", listener.address().port()),
        certificate: listener.certificate.clone(),
        secret: BASE64.encode(&secret),
    };

    open_announcement_store(storage).set_json(name, &announcement)?;
    Ok(listener.with_router_wrapper(|routes| {
        let announcement = Arc::new(announcement);
        routes
            .layer(map_request_with_state(announcement.clone(), restore_client_identity))
            .layer(from_fn_with_state((announcement, activity), accept_activity_records))
    }))
}

pub(super) fn open_announcement_store(storage: &GatewayStorage) -> TableRows {
    storage.open(Table::WriterAddresses)
}

impl WriterAnnouncement {
    fn is_secret(&self, header: Option<&HeaderValue>) -> bool {
        header.is_some_and(|header| verify_slices_are_equal(header.as_bytes(), self.secret.as_bytes()).is_ok())
    }

    /// Sets the headers with the secret and the client's address and certificate, overwriting any that the client sent.
    pub(super) fn set_client_headers(&self, request: &Request, headers: &mut HeaderMap) {
        let address = request.extensions().get::<ConnectInfo<SocketAddr>>().map(|address| address.0.to_string());
        let certificate = request.extensions().get::<Arc<TlsInfo>>().and_then(|tls| tls.peer_certificates.first());
        let certificate = certificate.map(|der| BASE64.encode(der));
        for (name, text) in
            [(SECRET, Some(self.secret.clone())), (CLIENT_ADDRESS, address), (CLIENT_CERTIFICATE, certificate)]
        {
            match text.and_then(|text| HeaderValue::try_from(text).ok()) {
                Some(value) => headers.insert(name, value),
                None => headers.remove(name),
            };
        }
    }
}

async fn restore_client_identity(State(announcement): State<Arc<WriterAnnouncement>>, mut request: Request) -> Request {
    let [secret, address, certificate] =
        [SECRET, CLIENT_ADDRESS, CLIENT_CERTIFICATE].map(|name| request.headers_mut().remove(name));
    if !announcement.is_secret(secret.as_ref()) {
        return request;
    }

    if let Some(address) = address.and_then(|text| text.to_str().ok()?.parse::<SocketAddr>().ok()) {
        request.extensions_mut().insert(ConnectInfo(address));
    }
    let mut tls = TlsInfo::default();
    tls.peer_certificates.extend(certificate.and_then(|text| BASE64.decode(text.as_bytes()).ok()));
    request.extensions_mut().insert(Arc::new(tls));
    request
}

/// Middleware that takes the activity records of gateway processes, and passes all other requests on.
async fn accept_activity_records(
    State((announcement, activity)): State<(Arc<WriterAnnouncement>, Arc<ActivityLog>)>,
    request: Request,
    next: Next,
) -> Response {
    if !announcement.is_secret(request.headers().get(ACTIVITY)) {
        return next.run(request).await;
    }

    let body = read_body(request.into_body(), ACTIVITY_BYTES_MAX).await.unwrap_or_default();
    let Ok(records) = minicbor::decode::<Vec<ActivityRecord>>(&body) else {
        return StatusCode::BAD_REQUEST.into_response();
    };
    for record in records {
        activity.enqueue(record);
    }
    StatusCode::NO_CONTENT.into_response()
}
