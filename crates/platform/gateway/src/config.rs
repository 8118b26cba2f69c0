//! The `[national]` section of the configuration.

use std::net::SocketAddr;
use std::path::PathBuf;

use cresset_hub::access::DefaultPap;
use ipnet::IpNet;
use serde::de::Error;
use serde::{Deserialize, Deserializer};
use url::Url;

/// `[national]`
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct GatewayConfig {
    /// Address of the HTTPS listener; without one the API is off.
    pub listen: Option<SocketAddr>,
    /// The base of the addresses that the API gives out; without one, the host that each request names.
    #[serde(deserialize_with = "origin")]
    pub url: Option<String>,
    /// Reverse proxies that may state the address of a client.
    #[serde(deserialize_with = "crate::outbound::deserialise_networks")]
    pub trusted_proxies: Vec<IpNet>,
    /// The oldest TLS version that clients may use.
    pub tls_min_version: TlsVersion,
    /// Certificate chain in PEM; without one the hub makes a self-signed certificate for clients to pin.
    pub certificate: Option<PathBuf>,
    /// Its private key in PEM.
    pub key: Option<PathBuf>,
    /// Authorities whose client certificates may identify an account, in PEM.
    pub client_ca: Option<PathBuf>,
    /// Concurrent connections from one address; an IPv6 /64 counts as one.
    pub connections_per_address: usize,
    /// Identity provider whose tokens may identify an account.
    pub oidc: Option<OidcConfig>,
    /// Directory of tag taxonomies, for gateways that list them.
    pub taxonomies: Option<PathBuf>,
    /// Directory of message catalogues that add languages, or correct the shipped ones.
    pub languages: Option<PathBuf>,
    /// Formats that are converted to MISP events for pulling MISP servers and for the feed.
    pub misp_formats: Vec<EventFormat>,
    /// PAP of objects that state none, by source.
    pub default_pap: DefaultPap,
    /// Whether assistants may read at `/mcp`.
    pub mcp: bool,
    /// The values of the header `Origin` that a request to `/mcp` may have. Most clients send none.
    pub mcp_origins: Vec<String>,
}

impl Default for GatewayConfig {
    fn default() -> Self {
        Self {
            listen: None,
            url: None,
            trusted_proxies: Vec::new(),
            tls_min_version: TlsVersion::Tls13,
            certificate: None,
            key: None,
            client_ca: None,
            connections_per_address: 64,
            oidc: None,
            taxonomies: None,
            languages: None,
            misp_formats: Vec::new(),
            default_pap: DefaultPap::default(),
            mcp: false,
            mcp_origins: Vec::new(),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
pub enum TlsVersion {
    /// TLS 1.2, with ECDHE and AEAD only.
    #[serde(rename = "1.2")]
    Tls12,
    /// TLS 1.3.
    #[serde(rename = "1.3")]
    Tls13,
}

cresset_hub::states! {
    /// A format whose objects can be converted to events, named as in the registry of formats.
    EventFormat {
        /// STIX documents.
        Stix = "stix",
        /// CSAF advisories.
        Csaf = "csaf",
        /// Batches of IntelMQ events.
        Intelmq = "intelmq",
        /// YARA rules.
        Yara = "yara",
        /// Sigma rules.
        Sigma = "sigma",
    }
}

/// `[national.oidc]`
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct OidcConfig {
    /// The `iss` claim of its tokens.
    pub issuer: String,
    /// The `iss` claim of its access tokens, if that is not `issuer`, as with AD FS.
    pub access_token_issuer: Option<String>,
    /// The `aud` claim that names this hub.
    pub audience: String,
    /// The `aud` claim of tokens for AI assistants. They are valid only at `/mcp`, whatever else their account may do.
    pub assistant_audience: Option<String>,
    /// The scopes that an assistant's client asks the provider for.
    #[serde(default)]
    pub assistant_scopes: Vec<String>,
    /// The claim that identifies the caller.
    #[serde(default = "default_claim")]
    pub claim: String,
    /// File with the provider's key set (JWKS).
    pub keys: Option<PathBuf>,
    /// URL of the key set, in place of `keys`.
    pub keys_url: Option<String>,
    /// That server's certificate or authority in PEM; the system's authorities if absent.
    pub ca: Option<PathBuf>,
    /// Non-public networks that the server may be in.
    #[serde(default, deserialize_with = "crate::outbound::deserialise_networks")]
    pub networks: Vec<IpNet>,
    /// HTTP proxy for requests to that server.
    pub proxy: Option<String>,
}

fn default_claim() -> String {
    "sub".to_owned()
}

/// Deserialises a public URL without a path. Accepts only HTTPS and loopback origins, because credentials are sent there.
pub fn origin<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<String>, D::Error> {
    let text = String::deserialize(deserializer)?;
    let is_local = |url: &Url| matches!(url.host_str(), Some("localhost" | "127.0.0.1" | "[::1]"));
    let is_secure = |url: &Url| url.scheme() == "https" || (url.scheme() == "http" && is_local(url));
    let url = Url::parse(&text).ok().filter(|url| is_secure(url) && url.path() == "/" && url.query().is_none());
    let invalid =
        || D::Error::custom(format!("invalid URL `{text}`: expected one like https://hub.example, without a path"));
    Ok(Some(url.ok_or_else(invalid)?.origin().ascii_serialization()))
}
