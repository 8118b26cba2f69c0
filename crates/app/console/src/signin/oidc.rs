//! Single sign-on: the authorization code flow of OpenID Connect, with PKCE (RFC 7636).
//!
//! State, nonce and verifier are derived from one secret in a cookie, so an unauthenticated sign-in attempt uses no server memory.

use std::time::{Duration, Instant};

use axum::http::{Method, header};
use cresset_gateway::config::OidcConfig;
use cresset_gateway::oidc::TokenVerifier;
use cresset_gateway::outbound::{AllowList, EgressSettings, OutboundClient, read_secret};
use cresset_ui::SessionSecret;
use data_encoding::{BASE64, BASE64URL_NOPAD};
use serde::Deserialize;
use serde_json::{Map, Value};
use sha2::{Digest, Sha256};
use tokio::sync::{Mutex, OnceCell};
use url::Url;
use url::form_urlencoded::{Serializer, byte_serialize};
use zeroize::Zeroizing;

use crate::config::{OpenError, SignOnConfig};

const ANSWER_BYTES_MAX: usize = 256 << 10;
/// Kept short, because a user is waiting for the response.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);
/// Minimum time between discovery attempts, so that unauthenticated users cannot flood a provider that is down.
const DISCOVERY_PAUSE: Duration = Duration::from_secs(2);

/// The organisation's identity provider. Errors are for the operator's log and quote no token.
pub(crate) struct OidcProvider {
    settings: SignOnConfig,
    client_secret: Option<Zeroizing<String>>,
    egress: EgressSettings,
    issuer: OutboundClient,
    endpoints: OnceCell<OidcEndpoints>,
    last_discovery: Mutex<Option<Instant>>,
}

struct OidcEndpoints {
    authorization: Url,
    token: OutboundClient,
    /// An error matters only to a sign-in that needs UserInfo.
    user_info: Result<OutboundClient, String>,
    verifier: TokenVerifier,
    /// The provider offers `client_secret_post` and not `client_secret_basic`.
    wants_secret_in_body: bool,
}

#[derive(Deserialize)]
struct OidcDiscoveryDocument {
    issuer: String,
    authorization_endpoint: String,
    token_endpoint: String,
    jwks_uri: String,
    userinfo_endpoint: Option<String>,
    token_endpoint_auth_methods_supported: Option<Vec<String>>,
}

#[derive(Deserialize)]
struct OidcTokenResponse {
    id_token: String,
    access_token: Option<String>,
}

impl OidcProvider {
    /// Validates the settings. Discovery is deferred to the first sign-in, so that the hub can start while the provider is down.
    pub(crate) fn open(settings: &SignOnConfig) -> Result<Self, OpenError> {
        let SignOnConfig { ca, networks, proxy, client_secret_file, .. } = settings.clone();
        let egress = EgressSettings { ca, allow_list: AllowList(networks), proxy, ..EgressSettings::default() };
        Ok(Self {
            client_secret: client_secret_file.as_deref().map(read_secret).transpose()?,
            issuer: OutboundClient::new(&settings.issuer, &egress)?,
            settings: settings.clone(),
            egress,
            endpoints: OnceCell::new(),
            last_discovery: Mutex::new(None),
        })
    }

    /// Where the browser goes to sign in.
    pub(super) async fn build_authorization_url(
        &self,
        attempt: &SessionSecret,
        callback: &str,
    ) -> Result<String, String> {
        let mut url = self.get_or_discover_endpoints().await?.authorization.clone();
        let challenge = BASE64URL_NOPAD.encode(&Sha256::digest(attempt.derive_for_label("verifier")));
        url.query_pairs_mut().extend_pairs([
            ("response_type", "code"),
            ("scope", if self.settings.claim == "sub" { "openid" } else { "openid profile email" }),
            ("client_id", &self.settings.client_id),
            ("redirect_uri", callback),
            ("state", &attempt.derive_for_label("state")),
            ("nonce", &attempt.derive_for_label("nonce")),
            ("code_challenge", &challenge),
            ("code_challenge_method", "S256"),
        ]);
        Ok(url.into())
    }

    /// Exchanges the authorization code for an ID token (RFC 6749 section 4.1.3), and returns the token's subject. `attempt` is the
    /// secret in the browser's sign-in cookie, and `callback` is the URL to which it returned.
    pub(super) async fn exchange_code_for_subject(
        &self,
        attempt: &SessionSecret,
        callback: &str,
        code: &str,
    ) -> Result<String, String> {
        let endpoints = self.get_or_discover_endpoints().await?;
        // The provider decides whether the client's credentials go in a header or in the body.
        let OidcEndpoints { token: token_endpoint, wants_secret_in_body, .. } = endpoints;
        let secret = self.client_secret.as_ref().map(|secret| secret.as_str());
        let (authorization, client_fields) =
            encode_client_credentials(&self.settings.client_id, secret, *wants_secret_in_body);

        // The PKCE verifier proves that the code was issued for this sign-in attempt.
        let body = Serializer::new(String::new())
            .append_pair("grant_type", "authorization_code")
            .append_pair("code", code)
            .append_pair("redirect_uri", callback)
            .append_pair("code_verifier", &attempt.derive_for_label("verifier"))
            .extend_pairs(client_fields)
            .finish();
        let mut request = token_endpoint
            .build_post_request()
            .header(header::CONTENT_TYPE, "application/x-www-form-urlencoded")
            .body(body);
        if let Some(authorization) = authorization {
            request = request.header(header::AUTHORIZATION, authorization);
        }

        // Limit the wait and the size of the answer. A refusal contains no ID token, so it fails to parse.
        let response = token_endpoint
            .send(request.timeout(ANSWER_TIMEOUT), ANSWER_BYTES_MAX)
            .await
            .map_err(|error| error.to_string())?;
        let tokens: OidcTokenResponse = serde_json::from_slice(&response.body).map_err(|_| {
            format!(
                "the token endpoint returned {} without an ID token: check `client_id` and the secret",
                response.status
            )
        })?;

        // The verifier awaits this future only if it needs claims that the ID token lacks.
        let user_info = self.fetch_user_info(tokens.access_token.as_deref());
        let subject =
            endpoints.verifier.verify_id_token(&tokens.id_token, &attempt.derive_for_label("nonce"), user_info).await;
        subject.map_err(|reason| format!("the ID token was rejected: {reason}"))
    }

    /// Fetches the user's claims (OpenID Connect Core 1.0 section 5.3).
    async fn fetch_user_info(&self, access_token: Option<&str>) -> Result<Map<String, Value>, String> {
        let client = self.get_or_discover_endpoints().await?.user_info.as_ref().map_err(String::clone)?;
        let access_token = access_token.ok_or("the token endpoint returned no access token")?;
        let request = client.build_get_request().bearer_auth(access_token).timeout(ANSWER_TIMEOUT);
        let response = client.send(request, ANSWER_BYTES_MAX).await.map_err(|error| error.to_string())?;
        if !response.status.is_success() {
            return Err(format!("the endpoint returned {}", response.status));
        }
        serde_json::from_slice(&response.body)
            .map_err(|_| "the response is not a JSON object: turn off signed UserInfo responses".to_owned())
    }

    async fn get_or_discover_endpoints(&self) -> Result<&OidcEndpoints, String> {
        self.endpoints.get_or_try_init(|| self.discover_endpoints()).await
    }

    /// Fetches the provider's OpenID configuration, at most once in each [`DISCOVERY_PAUSE`].
    async fn discover_endpoints(&self) -> Result<OidcEndpoints, String> {
        let mut last_attempt = self.last_discovery.lock().await;
        if last_attempt.is_some_and(|last_attempt| last_attempt.elapsed() < DISCOVERY_PAUSE) {
            return Err("OpenID discovery failed a moment ago; try again shortly".to_owned());
        }

        let request =
            self.issuer.build_request(Method::GET, ".well-known/openid-configuration").timeout(ANSWER_TIMEOUT);
        let response = self.issuer.send(request, ANSWER_BYTES_MAX).await;
        *last_attempt = Some(Instant::now());

        let response = response.map_err(|error| error.to_string())?;
        let document: OidcDiscoveryDocument = serde_json::from_slice(&response.body)
            .map_err(|_| format!("`issuer` returned {} without an OpenID configuration", response.status))?;
        self.build_endpoint_clients(document)
    }

    /// Prepares single sign-on from the identity provider's discovery document, in which it lists its URLs. Returns
    /// the address to which browsers are sent, HTTP clients for the token and user-info endpoints, and a verifier
    /// for the provider's tokens. Fails if the document is about another issuer or a required URL is unusable.
    fn build_endpoint_clients(&self, document: OidcDiscoveryDocument) -> Result<OidcEndpoints, String> {
        // The document must be about the issuer that was asked (OpenID Connect Discovery 1.0 section 4.3).
        if document.issuer != self.settings.issuer {
            return Err(format!(
                "the provider reports its issuer as `{}`: set `issuer` to that value",
                document.issuer
            ));
        }

        // `jwks_uri` is where the provider publishes the keys that sign its tokens.
        let verifier_config = self.build_verifier_config(document.jwks_uri);
        let authorization = parse_authorization_endpoint(&document.authorization_endpoint)?;

        // Providers differ in whether they want our client secret in a header or in the request body.
        let methods = document.token_endpoint_auth_methods_supported.unwrap_or_default();
        Ok(OidcEndpoints {
            wants_secret_in_body: needs_secret_in_body(&methods),
            authorization,
            token: self.create_client(&document.token_endpoint)?,
            // This endpoint is optional, so its error is kept until it is needed.
            user_info: match &document.userinfo_endpoint {
                Some(url) => self.create_client(url),
                None => Err("the provider has no `userinfo_endpoint`".to_owned()),
            },
            verifier: TokenVerifier::open(&verifier_config).map_err(|error| error.to_string())?,
        })
    }

    /// Creates an HTTP client for one of the provider's endpoints.
    fn create_client(&self, url: &str) -> Result<OutboundClient, String> {
        OutboundClient::new(url, &self.egress).map_err(|error| error.to_string())
    }

    /// Configures the verification of ID tokens with the keys that the provider publishes at `keys_url`.
    fn build_verifier_config(&self, keys_url: String) -> OidcConfig {
        let SignOnConfig { issuer, client_id: audience, claim, ca, networks, proxy, .. } = self.settings.clone();
        OidcConfig {
            issuer,
            access_token_issuer: None,
            audience,
            assistant_audience: None,
            claim,
            keys: None,
            keys_url: Some(keys_url),
            ca,
            networks,
            proxy,
        }
    }
}

/// Parses the URL to which browsers are sent to sign in, which must use HTTPS.
fn parse_authorization_endpoint(endpoint: &str) -> Result<Url, String> {
    match Url::parse(endpoint) {
        Ok(url) if url.scheme() == "https" => Ok(url),
        _ => Err("the provider's authorization endpoint is not an HTTPS URL".to_owned()),
    }
}

/// Whether the client secret must go in the request body, because the provider does not offer HTTP Basic.
fn needs_secret_in_body(methods: &[String]) -> bool {
    let offers = |name: &str| methods.iter().any(|method| method == name);
    offers("client_secret_post") && !offers("client_secret_basic")
}

/// The `Authorization` header or the form fields that identify the client, never both (RFC 6749 section 2.3).
fn encode_client_credentials<'a>(
    id: &'a str,
    secret: Option<&'a str>,
    wants_secret_in_body: bool,
) -> (Option<String>, Vec<(&'static str, &'a str)>) {
    match secret {
        None => (None, vec![("client_id", id)]),
        Some(secret) if wants_secret_in_body => (None, vec![("client_id", id), ("client_secret", secret)]),
        Some(secret) => {
            // RFC 6749 section 2.3.1 encodes both parts.
            let [id, secret] = [id, secret].map(|part| String::from_iter(byte_serialize(part.as_bytes())));
            (Some(format!("Basic {}", BASE64.encode(format!("{id}:{secret}").as_bytes()))), Vec::new())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::encode_client_credentials;

    #[test]
    fn the_client_is_named_in_one_place() {
        assert_eq!(encode_client_credentials("a", Some("b/"), false), (Some("Basic YTpiJTJG".to_owned()), vec![]));
        let form = vec![("client_id", "a"), ("client_secret", "b/")];
        assert_eq!(encode_client_credentials("a", Some("b/"), true), (None, form));
        assert_eq!(encode_client_credentials("a", None, false), (None, vec![("client_id", "a")]));
    }
}
