//! The `[console]` section of the configuration, and why a console cannot start with it.

use std::net::SocketAddr;
use std::path::PathBuf;

use cresset_gateway::listener::ListenerError;
use cresset_gateway::outbound::{OutboundError, SecretError};
use ipnet::IpNet;
use serde::Deserialize;
use thiserror::Error;

/// The `[console]` section: the web console's address, TLS settings and single sign-on.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct ConsoleConfig {
    /// Address of the console; without one it is off. A loopback address without certificates serves plain HTTP, any other HTTPS.
    pub listen: Option<SocketAddr>,
    /// The console's public URL, if it differs from the hub's domain and the listening port.
    #[serde(deserialize_with = "cresset_gateway::config::origin")]
    pub url: Option<String>,
    /// Certificate chain in PEM; without one, the hub's self-signed certificate.
    pub certificate: Option<PathBuf>,
    /// The certificate's private key in PEM.
    pub key: Option<PathBuf>,
    /// Authorities whose client certificates may identify an account, in PEM.
    pub client_ca: Option<PathBuf>,
    /// Single sign-on.
    pub oidc: Option<SignOnConfig>,
}

/// The `[console.oidc]` section: single sign-on with OpenID Connect.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SignOnConfig {
    /// The identity provider, as its `iss` claim names it. Its endpoints and keys are discovered from there.
    pub issuer: String,
    /// The console's client ID at the provider.
    pub client_id: String,
    /// File with the client secret; none for a public client.
    pub client_secret_file: Option<PathBuf>,
    /// The claim that is matched against an account's subject.
    #[serde(default = "default_claim")]
    pub claim: String,
    /// The provider's certificate or authority in PEM; the system's authorities if absent.
    pub ca: Option<PathBuf>,
    /// Non-public networks that the provider may be in.
    #[serde(default, deserialize_with = "cresset_gateway::outbound::deserialise_networks")]
    pub networks: Vec<IpNet>,
    /// HTTP proxy for requests to the provider.
    pub proxy: Option<String>,
}

impl ConsoleConfig {
    /// The console's public URL, without a trailing slash; `None` if the console is off.
    pub fn public_url(&self, domain: &str) -> Option<String> {
        let address = self.listen?;
        Some(self.url.clone().unwrap_or_else(|| match (self.is_plain_http(), address.ip().is_loopback()) {
            (true, _) => format!("http://{address}"),
            (false, true) => format!("https://{address}"),
            (false, false) => format!("https://{domain}:{}", address.port()),
        }))
    }

    /// All file paths in this section.
    pub fn paths_mut(&mut self) -> impl Iterator<Item = &mut Option<PathBuf>> {
        let oidc = self.oidc.iter_mut().flat_map(|oidc| [&mut oidc.client_secret_file, &mut oidc.ca]);
        [&mut self.certificate, &mut self.key, &mut self.client_ca].into_iter().chain(oidc)
    }

    /// Whether the console serves plain HTTP. True for a loopback address without TLS settings.
    pub fn is_plain_http(&self) -> bool {
        let has_tls_settings = self.certificate.is_some() || self.key.is_some() || self.client_ca.is_some();
        self.listen.is_some_and(|address| address.ip().is_loopback()) && !has_tls_settings
    }
}

fn default_claim() -> String {
    "sub".to_owned()
}

/// Why the console failed to start.
#[derive(Debug, Error)]
pub enum OpenError {
    /// Only one of certificate and key is configured.
    #[error("[console] needs both `certificate` and `key`, or neither")]
    IncompleteIdentity,
    /// The address or a certificate is unusable.
    #[error("the listener in [console] cannot be used")]
    Listener(#[from] ListenerError),
    /// The identity provider's address or settings are invalid.
    #[error("the identity provider in [console.oidc] cannot be used")]
    Provider(#[from] OutboundError),
    /// The console and the API use different providers. An account has one subject, so their users could impersonate each other.
    #[error(
        "[console.oidc] and [national.oidc] must name the same `issuer` and `claim`; if access tokens have another \
         issuer, as with AD FS, set `access_token_issuer` in [national.oidc]"
    )]
    TwoProviders,
    /// The console's URL cannot be stored for gateway processes.
    #[error(transparent)]
    Store(#[from] cresset_provenance::StoreError),
    /// The client secret cannot be read.
    #[error("the client secret in [console.oidc] cannot be used")]
    Secret(#[from] SecretError),
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn url(settings: Value) -> Option<String> {
        serde_json::from_value::<ConsoleConfig>(settings).ok()?.public_url("hub.example")
    }

    #[test]
    fn plain_http_is_for_loopback_only() {
        assert_eq!(url(json!({})), None);
        assert_eq!(url(json!({"listen": "127.0.0.1:8444"})).unwrap(), "http://127.0.0.1:8444");
        assert_eq!(url(json!({"listen": "127.0.0.1:8444", "client_ca": "ca.pem"})).unwrap(), "https://127.0.0.1:8444");
        assert_eq!(url(json!({"listen": "0.0.0.0:8444"})).unwrap(), "https://hub.example:8444");
    }

    #[test]
    fn the_url_is_a_secure_origin() {
        let with = |text: &str| url(json!({"listen": "127.0.0.1:8444", "url": text}));
        assert_eq!(with("https://Console.example:443/").unwrap(), "https://console.example");
        assert_eq!(["http://console.example", "https://console.example/hub", "console"].map(with), [None, None, None]);
    }
}
