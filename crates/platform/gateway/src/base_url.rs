//! The address under which clients reach the API.

use std::convert::Infallible;
use std::sync::Arc;

use axum::extract::FromRequestParts;
use axum::http::header::HOST;
use axum::http::request::Parts;
use axum::http::uri::Authority;
use axum::http::{Extensions, HeaderMap, Uri};

/// An extractor for the scheme and host of links: `[national] url`, or else the host that the request names, if any.
///
/// `X-Forwarded-Host` is ignored, because most proxies pass on what the client sent.
#[derive(Clone, Debug, Default)]
pub struct BaseUrl(pub Option<Arc<str>>);

impl BaseUrl {
    /// The listener puts the configured URL into the extensions.
    pub(crate) fn resolve(extensions: &Extensions, uri: &Uri, headers: &HeaderMap) -> Self {
        if let Some(configured @ Self(Some(_))) = extensions.get::<Self>() {
            return configured.clone();
        }
        let header = || Authority::try_from(headers.get(HOST)?.as_bytes()).ok();
        Self(uri.authority().cloned().or_else(header).map(|host| format!("https://{host}").into()))
    }

    /// The URL of a path that begins with a slash. It is relative if the host is unknown.
    pub fn join(&self, path: &str) -> String {
        format!("{}{path}", self.0.as_deref().unwrap_or_default())
    }
}

impl<S: Sync> FromRequestParts<S> for BaseUrl {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Infallible> {
        Ok(Self::resolve(&parts.extensions, &parts.uri, &parts.headers))
    }
}
