//! What all requests to one console share.

use std::sync::Arc;

use axum::http::{HeaderMap, header};
use cresset_gateway::GatewayContext;
use data_encoding::HEXLOWER;

use super::page::Layout;
use super::pivot::PivotLinkCodec;
use super::sessions::{SessionSecret, Sessions};
use super::submissions::Submissions;

/// State shared by all requests to a console.
pub struct ConsoleSite {
    /// The hub's services.
    pub context: GatewayContext,
    /// Sessions and sign-in links.
    pub sessions: Sessions,
    /// Encrypts the links to values, tags and topics.
    pub pivots: PivotLinkCodec,
    /// The navigation and the static files.
    pub layout: Arc<Layout>,
    pub(super) submissions: Submissions,
    /// The console's public origin, needed if a proxy rewrites the `Host` header.
    origin: Option<String>,
}

impl ConsoleSite {
    /// `origin` is the public URL of the console.
    pub fn new(context: &GatewayContext, origin: Option<String>, layout: Layout) -> Self {
        Self {
            context: context.clone(),
            sessions: Sessions::new(context),
            pivots: PivotLinkCodec::load_or_generate_key(context),
            layout: Arc::new(layout),
            submissions: Submissions::default(),
            origin,
        }
    }

    /// Browsers share cookies between the ports of a host, so the name tells hubs apart.
    fn cookie_name(&self, purpose: &str) -> String {
        format!("__Host-{purpose}-{}", HEXLOWER.encode(self.context.hub.id().0.get(..4).unwrap_or_default()))
    }

    /// The value of one of our cookies.
    pub fn read_cookie<'h>(&self, headers: &'h HeaderMap, purpose: &str) -> Option<&'h str> {
        let name = self.cookie_name(purpose);
        let lines = headers.get_all(header::COOKIE).iter().filter_map(|line| line.to_str().ok());
        let mut pairs = lines.flat_map(|line| line.split(';')).filter_map(|pair| pair.trim().split_once('='));
        pairs.find(|(known, _)| *known == name).map(|(_, value)| value)
    }

    /// Builds a `Set-Cookie` header. An empty value deletes the cookie.
    pub fn build_set_cookie_header(&self, purpose: &str, value: &str) -> (header::HeaderName, String) {
        let removal = if value.is_empty() { "; Max-Age=0" } else { "" };
        let name = self.cookie_name(purpose);
        (header::SET_COOKIE, format!("{name}={value}; Path=/; Secure; HttpOnly; SameSite=Lax{removal}"))
    }

    pub(super) fn read_session_cookie(&self, headers: &HeaderMap) -> Option<SessionSecret> {
        SessionSecret::parse(self.read_cookie(headers, "session")?)
    }

    /// Whether a request was made by one of our own pages.
    pub fn is_same_origin(&self, headers: &HeaderMap) -> bool {
        let text = |name| headers.get(name).and_then(|value| value.to_str().ok());
        let Some(origin) = text(header::ORIGIN) else { return false };
        let authority = origin.strip_prefix("https://").or_else(|| origin.strip_prefix("http://"));
        self.origin.as_deref() == Some(origin) || (authority.is_some() && authority == text(header::HOST))
    }
}
