//! An identity provider on the loopback interface. Its authorization code is the subject and the nonce, joined by a dot.

use std::future::ready;
use std::sync::{Arc, OnceLock};

use axum::Router;
use axum::http::HeaderMap;
use axum::routing::{get, post};
use cresset_console::ConsoleConfig;
use cresset_gateway::oidc::fixture::SigningKey;
use cresset_gateway::outbound::fixture::TestServer;
use serde_json::json;

/// Starts a provider, and returns it with a console configuration that trusts it.
pub(super) fn start() -> (TestServer, ConsoleConfig) {
    let url = Arc::new(OnceLock::<String>::new());
    let key = Arc::new(SigningKey::generate());
    let issuer = url.clone();
    let keys = key.key_set().to_string();
    let discovery = move || {
        let issuer = issuer.get().unwrap();
        let [authorize, token, keys] = ["authorize", "token", "keys"].map(|path| format!("{issuer}/{path}"));
        let mut found =
            json!({ "issuer": issuer, "authorization_endpoint": authorize, "token_endpoint": token, "jwks_uri": keys });
        found["userinfo_endpoint"] = json!(format!("{issuer}/userinfo"));
        ready(found.to_string())
    };
    let issuer = url.clone();
    let token = move |form: String| {
        let code = form.split('&').find_map(|field| field.strip_prefix("code=")).unwrap();
        let (subject, nonce) = code.split_once('.').unwrap();
        let token = key.sign(json!({ "iss": issuer.get(), "aud": "console", "sub": subject, "nonce": nonce }));
        ready(json!({ "id_token": token, "access_token": subject }).to_string())
    };
    let user_info = |headers: HeaderMap| {
        let subject = headers["authorization"].to_str().unwrap().strip_prefix("Bearer ").unwrap();
        ready(json!({ "sub": subject, "preferred_username": subject }).to_string())
    };
    let routes = Router::new()
        .route("/.well-known/openid-configuration", get(discovery))
        .route("/keys", get(move || ready(keys.clone())))
        .route("/userinfo", get(user_info))
        .route("/token", post(token));
    let server = TestServer::start(routes);
    let issuer = url.get_or_init(|| server.url());
    let ca = server.egress().ca;
    let oidc = json!({ "issuer": issuer, "client_id": "console", "ca": ca, "networks": ["127.0.0.0/8"] });
    (server, serde_json::from_value(json!({ "oidc": oidc })).unwrap())
}
