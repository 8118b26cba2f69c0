//! One request to a hub's HTTPS API.

use std::sync::Arc;
use std::time::Duration;

use cresset_pinning::{PinningVerifier, system_ca_bundle_path};
use cresset_protocol::membership::proposals::{EXCHANGE_ROUTE, MESSAGE_BYTES_MAX, ProposalMessage};
use reqwest::header::CONTENT_TYPE;
use reqwest::redirect::Policy;
use reqwest::{Client, Proxy, StatusCode};
use rustls::ClientConfig;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;

use super::settings::HubAccount;
use crate::error::{PkiError, Result};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const READ_TIMEOUT: Duration = Duration::from_secs(45);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(180);

type Failure = Box<dyn std::error::Error>;

/// Sends a message, and returns the hub's unverified response.
pub(super) fn send_message(address: &str, account: &HubAccount, message: &ProposalMessage) -> Result<ProposalMessage> {
    ProposalMessage::from_bytes(&fetch_response_bytes(address, account, message)?).map_err(|_| PkiError::Hub {
        address: address.to_owned(),
        cause: "its response is not a message about proposals".to_owned(),
    })
}

/// Like [`send_message`], without parsing the response.
pub(super) fn fetch_response_bytes(address: &str, account: &HubAccount, message: &ProposalMessage) -> Result<Vec<u8>> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let response = runtime
        .map_err(Failure::from)
        .and_then(|runtime| runtime.block_on(post_and_read_response(address, account, message)));
    response.map_err(|failure| {
        // The outer errors of the HTTP client only repeat the address.
        let mut cause: &dyn std::error::Error = &*failure;
        while let Some(source) = cause.source() {
            cause = source;
        }
        PkiError::Hub { address: address.to_owned(), cause: cause.to_string() }
    })
}

async fn post_and_read_response(
    address: &str,
    account: &HubAccount,
    message: &ProposalMessage,
) -> Result<Vec<u8>, Failure> {
    let request = build_client(account)?.post(format!("{address}{EXCHANGE_ROUTE}")).bearer_auth(&account.key);
    let mut response = request.header(CONTENT_TYPE, "application/cbor").body(message.to_bytes()).send().await?;

    let status = response.status();
    if status == StatusCode::FORBIDDEN {
        return Err("it refuses the key, which must be a valid one of an account of the kind `officer`".into());
    } else if status == StatusCode::NOT_FOUND {
        return Err("this is not the HTTPS API of a hub of release 0.4.0 or later".into());
    } else if status != StatusCode::OK {
        return Err(format!("it responded with {status}").into());
    }

    let mut bytes = Vec::new();
    while let Some(chunk) = response.chunk().await? {
        if bytes.len() + chunk.len() > MESSAGE_BYTES_MAX {
            return Err(format!("its response exceeds {MESSAGE_BYTES_MAX} bytes").into());
        }
        bytes.extend_from_slice(&chunk);
    }
    Ok(bytes)
}

fn build_client(account: &HubAccount) -> Result<Client, Failure> {
    let tls = ClientConfig::builder_with_provider(cresset_pinning::key_exchange::provider())
        .with_safe_default_protocol_versions()?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(build_verifier(account.ca.as_deref())?))
        .with_no_client_auth();

    let mut builder = Client::builder()
        .use_preconfigured_tls(tls)
        .https_only(true)
        .redirect(Policy::none())
        // As at the hub, proxy variables of the environment are ignored.
        .no_proxy()
        .connect_timeout(CONNECT_TIMEOUT)
        .read_timeout(READ_TIMEOUT)
        .timeout(REQUEST_TIMEOUT);
    if let Some(proxy) = &account.proxy {
        builder = builder.proxy(Proxy::all(proxy.as_str())?);
    }
    Ok(builder.build()?)
}

fn build_verifier(ca: Option<&str>) -> Result<PinningVerifier, &'static str> {
    let parse = |pem: &[u8]| -> Vec<CertificateDer<'static>> {
        CertificateDer::pem_slice_iter(pem).map_while(|certificate| certificate.ok()).collect()
    };
    if let Some(pem) = ca {
        let certificates = parse(pem.as_bytes());
        return PinningVerifier::new(&certificates, &certificates).ok_or("the file of --ca has no certificate in PEM");
    }
    let system = system_ca_bundle_path().and_then(|path| std::fs::read(path).ok()).unwrap_or_default();
    PinningVerifier::new(&parse(&system), &[]).ok_or("this system trusts no certificate authority, so --ca is needed")
}
