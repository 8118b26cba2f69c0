//! The outbound settings that every connector's section has, and the TLS configuration that follows from them.
//!
//! Passwords and keys for other servers are kept in files, so that the configuration can be shown.

use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use cresset_hub::publish::submit::parse_intake_options;
use cresset_pinning::{PinningVerifier, key_exchange, system_ca_bundle_path};
use cresset_protocol::object::marking::Tlp;
use ipnet::IpNet;
use rustls::client::WantsClientCert;
use rustls::client::danger::ServerCertVerifier;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::{CertificateError, ClientConfig, ConfigBuilder, Error};
use serde::{Deserialize, Deserializer};
use zeroize::Zeroizing;

use super::fallback::WithFallback;
use super::{AllowList, OutboundError};
use crate::listener::ANNOUNCED_CERTIFICATE;

/// Far above any password, API key or token.
const SECRET_BYTES_MAX: usize = 16 << 10;

/// TLS, proxy and allow-list settings for connecting to a server.
#[derive(Clone, Debug, Default)]
pub struct EgressSettings {
    /// The server's certificate or CA in PEM; the system's CAs if absent.
    pub ca: Option<PathBuf>,
    /// Whether the system's authorities are trusted besides `ca`.
    pub adds_system_authorities: bool,
    /// Client certificate in PEM, followed by any intermediates.
    pub certificate: Option<PathBuf>,
    /// The client certificate's key in PEM.
    pub key: Option<PathBuf>,
    /// Non-public networks that the server may be in.
    pub allow_list: AllowList,
    /// HTTP proxy to use.
    pub proxy: Option<String>,
}

impl EgressSettings {
    /// Creates settings without a client certificate. Connectors use [`outbound_section!`](crate::outbound_section) instead.
    pub fn new(ca: Option<&Path>, networks: &[IpNet], proxy: Option<&str>) -> Self {
        let ca = ca.map(Path::to_owned);
        let proxy = proxy.map(str::to_owned);
        Self { ca, proxy, allow_list: AllowList(networks.to_vec()), ..Self::default() }
    }

    /// The TLS settings, also for a client library that makes its own connections to addresses from
    /// [`AllowList::resolve_allowed_addresses`](super::AllowList::resolve_allowed_addresses).
    pub fn load_tls_config(&self) -> Result<ClientConfig, OutboundError> {
        self.load_tls_config_with(self.load_verifier()?, key_exchange::provider())
    }

    /// The TLS settings with those for a server that rejects a large ClientHello.
    pub(super) fn load_tls_configs(&self) -> Result<WithFallback<ClientConfig>, OutboundError> {
        let verifier = self.load_verifier()?;
        let load = |provider| self.load_tls_config_with(verifier.clone(), provider);
        Ok(WithFallback::new(
            load(key_exchange::provider())?,
            key_exchange::small_hello_provider().map(load).transpose()?,
        ))
    }

    fn load_verifier(&self) -> Result<Arc<PinningVerifier>, OutboundError> {
        load_server_certificate_verifier(self.ca.as_deref(), self.adds_system_authorities).map(Arc::new)
    }

    fn load_tls_config_with(
        &self,
        verifier: Arc<PinningVerifier>,
        provider: Arc<CryptoProvider>,
    ) -> Result<ClientConfig, OutboundError> {
        let builder = client_config_builder(verifier, provider)?;
        let (certificate, key) = match (&self.certificate, &self.key) {
            (None, None) => return Ok(builder.with_no_client_auth()),
            (Some(certificate), Some(key)) => (certificate, key),
            _ => return Err(OutboundError::IncompleteIdentity),
        };

        let unusable = || OutboundError::Identity(certificate.clone(), key.clone());
        let chain = CertificateDer::pem_file_iter(certificate).and_then(Iterator::collect).map_err(|_| unusable())?;
        let key = PrivateKeyDer::from_pem_file(key).map_err(|_| unusable())?;
        builder.with_client_auth_cert(chain, key).map_err(|_| unusable())
    }

    /// Verifies a server's certificate chain (leaf first), for client libraries that accept no TLS configuration. The library must
    /// already have verified the handshake signature.
    pub fn verify_server(&self, host: &str, chain: Vec<Vec<u8>>) -> Result<(), OutboundError> {
        let name = ServerName::try_from(host).map_err(|_| OutboundError::Host(host.to_owned()))?;
        let chain: Vec<CertificateDer<'_>> = chain.into_iter().map(CertificateDer::from).collect();
        let (own, others) = chain.split_first().ok_or(OutboundError::Untrusted(Error::NoCertificatesPresented))?;
        let verifier = load_server_certificate_verifier(self.ca.as_deref(), false)?;
        let verified = verifier.verify_server_cert(own, others, &name, &[], UnixTime::now());
        verified.map(drop).map_err(OutboundError::Untrusted)
    }
}

/// Trusts only the certificate that the writer announced, and asks for that one.
pub(crate) fn pinned_tls_config(certificate: &[u8]) -> Result<ClientConfig, Error> {
    let certificates = [CertificateDer::from(certificate)];
    let verifier = PinningVerifier::new(&certificates, &certificates).ok_or(CertificateError::BadEncoding)?;
    let mut tls = client_config_builder(Arc::new(verifier), key_exchange::provider())?.with_no_client_auth();
    tls.alpn_protocols = vec![b"http/1.1".to_vec(), ANNOUNCED_CERTIFICATE.to_vec()];
    Ok(tls)
}

/// TLS 1.2 or 1.3: national servers may be old.
fn client_config_builder(
    verifier: Arc<PinningVerifier>,
    provider: Arc<CryptoProvider>,
) -> Result<ConfigBuilder<ClientConfig, WantsClientCert>, Error> {
    let config = ClientConfig::builder_with_provider(provider);
    Ok(config.with_safe_default_protocol_versions()?.dangerous().with_custom_certificate_verifier(verifier))
}

fn load_server_certificate_verifier(ca: Option<&Path>, adds_system: bool) -> Result<PinningVerifier, OutboundError> {
    let system = system_ca_bundle_path();
    let path = ca.or(system).ok_or(OutboundError::NoAuthorities)?;
    let unusable = || OutboundError::Authority(path.to_owned());
    let certificates = CertificateDer::pem_file_iter(path).map_err(|_| unusable())?;
    let certificates: Vec<CertificateDer<'static>> = certificates.collect::<Result<_, _>>().map_err(|_| unusable())?;

    // Only a file that the operator names can pin a server; the system's list holds authorities.
    let pinned: &[CertificateDer<'_>] = if ca.is_some() { &certificates } else { &[] };
    let mut authorities = certificates.clone();
    if ca.is_some()
        && adds_system
        && let Some(system) = system
    {
        authorities.extend(CertificateDer::pem_file_iter(system).into_iter().flatten().map_while(Result::ok));
    }
    PinningVerifier::new(&authorities, pinned).ok_or_else(unusable)
}

/// Declares a configuration section with its own fields followed by `ca`, `certificate`, `key`, `networks` and `proxy`, and gives it
/// the methods `egress` and `paths`. `paths:` names the section's own fields that hold a path.
///
/// A shared struct with `#[serde(flatten)]` would accept unknown keys and lose the positions of errors.
#[macro_export]
macro_rules! outbound_section {
    (
        $(#[$attribute:meta])*
        $visibility:vis struct $name:ident { $($fields:tt)* }
        $(paths: $($path:ident),+)?
    ) => {
        $(#[$attribute])*
        $visibility struct $name {
            $($fields)*
            /// The server's certificate or authority in PEM; the system's authorities if absent.
            $visibility ca: Option<::std::path::PathBuf>,
            /// Client certificate in PEM, followed by any intermediates.
            $visibility certificate: Option<::std::path::PathBuf>,
            /// The client certificate's key in PEM.
            $visibility key: Option<::std::path::PathBuf>,
            /// Non-public networks that the server may be in.
            #[serde(default)]
            $visibility networks: $crate::outbound::AllowList,
            /// HTTP proxy to use.
            $visibility proxy: Option<String>,
        }

        impl $name {
            /// How the server is reached.
            $visibility fn egress(&self) -> $crate::outbound::EgressSettings {
                $crate::outbound::EgressSettings {
                    ca: self.ca.clone(),
                    adds_system_authorities: false,
                    certificate: self.certificate.clone(),
                    key: self.key.clone(),
                    allow_list: self.networks.clone(),
                    proxy: self.proxy.clone(),
                }
            }

            /// The files and directories that the section names.
            $visibility fn paths(&mut self) -> Vec<&mut ::std::path::PathBuf> {
                let paths = [
                    self.ca.as_mut(),
                    self.certificate.as_mut(),
                    self.key.as_mut(),
                    $($(Option::<&mut ::std::path::PathBuf>::from(&mut self.$path),)+)?
                ];
                paths.into_iter().flatten().collect()
            }
        }
    };
}

/// Like [`outbound_section!`], for a connector whose objects this hub publishes. Adds the keys that state their terms.
#[macro_export]
macro_rules! source_section {
    ($(#[$attribute:meta])* $visibility:vis struct $name:ident { $($fields:tt)* } $($paths:tt)*) => {
        $crate::outbound_section! {
            $(#[$attribute])*
            $visibility struct $name {
                $($fields)*
                /// The TLP of objects that state none.
                #[serde(default, deserialize_with = "cresset_gateway::outbound::deserialise_label")]
                $visibility label: Option<::cresset_protocol::object::marking::Tlp>,
                /// Hubs to address.
                #[serde(default)]
                $visibility to: Vec<String>,
                /// Sharing groups to address.
                #[serde(default)]
                $visibility groups: Vec<String>,
                /// The retention class or period of each version.
                $visibility retention: Option<String>,
            }
            $($paths)*
        }

        impl $name {
            /// The terms that it states, if it is in the section of this name.
            $visibility fn terms(&self, section: &str) -> ::cresset_hub::publish::request::PublishQuery {
                ::cresset_hub::publish::request::PublishQuery {
                    source: Some(format!("{section}:{}", self.name)),
                    label: self.label.map(|label| label.label().to_owned()),
                    to: Some(self.to.join(",")),
                    group: Some(self.groups.join(",")),
                    retention: self.retention.clone(),
                    ..Default::default()
                }
            }
        }
    };
}

/// Reads the key `label` of a [`source_section!`].
pub fn deserialise_label<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Tlp>, D::Error> {
    let options = parse_intake_options(Some(&String::deserialize(deserializer)?), None);
    options.map(|options| options.label).map_err(serde::de::Error::custom)
}

/// Reads a secret of one line, without the white space around it.
pub fn read_secret(path: &Path) -> Result<Zeroizing<String>, SecretError> {
    // Allocated once: growing would leave copies of the secret behind.
    let mut text = Zeroizing::new(String::with_capacity(SECRET_BYTES_MAX + 1));
    File::open(path)
        .and_then(|file| file.take(SECRET_BYTES_MAX as u64 + 1).read_to_string(&mut text))
        .map_err(|error| SecretError::Unreadable(path.to_owned(), error.to_string()))?;
    let secret = text.trim();
    if secret.is_empty() || text.len() > SECRET_BYTES_MAX || secret.contains(char::is_control) {
        return Err(SecretError::Invalid(path.to_owned()));
    }
    Ok(Zeroizing::new(secret.to_owned()))
}

/// Why a secret could not be read. The error never includes the file's content.
#[derive(Debug, thiserror::Error)]
pub enum SecretError {
    /// The file cannot be read.
    #[error("cannot read `{}`: {}", .0.display(), .1)]
    Unreadable(PathBuf, String),
    /// It is empty, too long, or has several lines.
    #[error("`{}` must hold the secret alone, on one line of at most {SECRET_BYTES_MAX} bytes", .0.display())]
    Invalid(PathBuf),
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use serde::Deserialize;
    use serde_json::json;

    use super::*;

    outbound_section! {
        #[derive(Debug, Deserialize)]
        #[serde(deny_unknown_fields)]
        struct Section {
            key_file: PathBuf,
        }
        paths: key_file
    }

    #[test]
    fn a_section_has_the_outbound_keys_and_refuses_unknown_ones() {
        let settings = json!({ "key_file": "a", "certificate": "b", "key": "c", "networks": ["10.1.2.3"] });
        let mut section: Section = serde_json::from_value(settings).unwrap();
        let egress = section.egress();
        assert_eq!((egress.ca, egress.certificate, egress.key), (None, Some("b".into()), Some("c".into())));
        assert_eq!(egress.allow_list.0[0].to_string(), "10.1.2.3/32");
        assert_eq!(section.paths().len(), 3);

        let error = serde_json::from_value::<Section>(json!({ "key_file": "a", "proxi": "b" })).unwrap_err();
        assert!(error.to_string().contains("unknown field `proxi`"), "{error}");
    }

    #[test]
    fn a_secret_is_one_trimmed_line() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("key");
        assert!(matches!(read_secret(&path), Err(SecretError::Unreadable(..))));
        std::fs::write(&path, " pass word\r\n").unwrap();
        assert_eq!(*read_secret(&path).unwrap(), "pass word");
        for invalid in ["\n".to_owned(), "one\ntwo".to_owned(), "x".repeat(SECRET_BYTES_MAX + 1)] {
            std::fs::write(&path, invalid).unwrap();
            assert!(matches!(read_secret(&path), Err(SecretError::Invalid(_))));
        }
    }
}
