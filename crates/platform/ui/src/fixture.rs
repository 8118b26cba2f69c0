//! Requests to a console's router, as a signed-in browser makes them.

use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use axum::http::{Request, header};
use cresset_gateway::accounts::AccountKind;
use cresset_gateway::fixture::{TestGateway, TestPermission, TestResponse};
use cresset_gateway::{GatewayContext, HubFeature};
use cresset_hub::access::AccountId;
use tower::ServiceExt;
use url::form_urlencoded::Serializer;

use crate::frame::{ConsoleSite, Layout, SecretPurpose, build_session_protected_router};

/// A browser with or without a session.
pub struct Browser {
    router: Router,
    /// The `Cookie` header that it sends.
    pub cookie: String,
    /// The CSRF token that it adds to forms.
    pub token: String,
}

/// Adds an account.
pub fn account(hub: &TestGateway, kind: AccountKind, rights: &[TestPermission]) -> AccountId {
    let before = hub.context.accounts.snapshot();
    hub.account(kind, rights);
    hub.context.accounts.snapshot().all().map(|account| account.id).find(|id| before.get(id).is_none()).unwrap()
}

/// The last segment of the path that a response redirects to.
pub fn read_redirected_id(response: &TestResponse) -> String {
    response.header("location").split('?').next().unwrap().rsplit('/').next().unwrap().to_owned()
}

impl Browser {
    /// Not signed in.
    pub fn new(router: Router) -> Self {
        Self { router, cookie: String::new(), token: String::new() }
    }

    pub fn signed_in(router: Router, context: &GatewayContext, account: &AccountId) -> Self {
        let site = ConsoleSite::new(context, None, Layout::default());
        let session =
            site.sessions.issue_secret(SecretPurpose::Session, account, crate::frame::SignIn::default()).unwrap();
        let (_, cookie) = site.build_set_cookie_header("session", &session.reveal());
        Self { router, cookie: cookie.split(';').next().unwrap().to_owned(), token: session.derive_for_label("form") }
    }

    /// Signed in as a new person, to a console that has only the pages of one feature.
    pub fn for_feature(hub: &TestGateway, feature: Arc<dyn HubFeature>, rights: &[TestPermission]) -> Self {
        let site = Arc::new(ConsoleSite::new(&hub.context, None, Layout::new(&[], std::slice::from_ref(&feature))));
        let person = account(hub, AccountKind::Person, rights);
        Self::signed_in(build_session_protected_router(&site, feature.pages(), Router::new()), &hub.context, &person)
    }

    /// Opens a page.
    pub async fn get(&self, target: &str) -> TestResponse {
        self.send(Request::get(target).body(Body::empty()).unwrap()).await
    }

    /// Submits a form with the session's token.
    pub async fn post(&self, target: &str, fields: &[(&str, &str)]) -> TestResponse {
        let body = Serializer::new(String::new()).extend_pairs(fields).append_pair("token", &self.token).finish();
        self.send(Request::post(target).header(header::ORIGIN, "https://hub.example").body(body.into()).unwrap()).await
    }

    /// Submits the first form of `page` that goes to `target`, with its token for one use and its version.
    pub async fn press(&self, page: &str, target: &str, fields: &[(&str, &str)]) -> TestResponse {
        let (_, form) = page.split_once(&format!(r#"method="post" action="{target}""#)).unwrap();
        let form = form.split("</form>").next().unwrap();
        let hidden = Vec::from_iter(["once", "opened"].into_iter().filter_map(|name| {
            let (_, rest) = form.split_once(&format!(r#"name="{name}" value=""#))?;
            Some((name, rest.split('"').next()?.replace("&#38;", "&")))
        }));
        let hidden = hidden.iter().map(|(name, value)| (*name, value.as_str()));
        self.post(target, &Vec::from_iter(hidden.chain(fields.iter().copied()))).await
    }

    /// Sends any request, and reads the response.
    pub async fn send(&self, request: Request<Body>) -> TestResponse {
        let (parts, body) = self.open(request).await.into_parts();
        TestResponse {
            status: parts.status,
            headers: parts.headers,
            body: axum::body::to_bytes(body, usize::MAX).await.unwrap(),
        }
    }

    /// The response before its body is read.
    pub async fn open(&self, mut request: Request<Body>) -> axum::response::Response {
        request.headers_mut().insert(header::HOST, "hub.example".parse().unwrap());
        request.headers_mut().insert(header::COOKIE, self.cookie.parse().unwrap());
        self.router.clone().oneshot(request).await.unwrap()
    }
}
