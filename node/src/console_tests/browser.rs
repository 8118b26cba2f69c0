//! A node with a console, and people who are signed in to it.

use std::sync::Arc;

use axum::body::Body;
use axum::http::{Request, header};
use axum::{Extension, Router};
use axum_server::tls::TlsInfo;
use cresset_api::caller::Caller;
use cresset_console::operations::derive_user_number;
use cresset_console::{Console, ConsoleConfig};
use cresset_control::console::LinkRequest;
use cresset_gateway::GatewayContext;
use cresset_gateway::accounts::{Account, AccountAdmin, AccountKind, AccountOrganisation, AccountRequest, Accounts};
use cresset_gateway::fixture::{TestPermission, TestResponse};
use cresset_hub::access::AccountId;
use cresset_hub::config::HubConfig;
use cresset_network::transport::spki_digest;
use tower::ServiceExt;

use crate::features::Features;
use crate::startup::fixture::TestNode;

pub(super) const OPERATOR: Caller = Caller { uid: Some(1_001) };

pub(super) struct Bench {
    pub(super) context: GatewayContext,
    console: Console,
    pub(super) hub: TestNode,
}

pub(super) struct Browser {
    pub(super) account: AccountId,
    pub(super) user: u32,
    router: Router,
    cookie: String,
    token: String,
}

impl Bench {
    pub(super) async fn start() -> Self {
        Self::configured(|_| ()).await
    }

    pub(super) async fn configured(configure: impl FnOnce(&mut HubConfig)) -> Self {
        Self::with_console(&ConsoleConfig::default(), configure).await
    }

    pub(super) async fn with_console(console: &ConsoleConfig, configure: impl FnOnce(&mut HubConfig)) -> Self {
        let hub = TestNode::start(configure).await;
        let node = &hub.node;
        let directory = hub.config.data_dir.join("national");
        let accounts = Arc::new(Accounts::open(&directory).unwrap());
        let features = Features::open(node, accounts, &directory, &hub.node_config, Vec::new()).unwrap();
        let console = Console::new(&features.context, console, features.build_console_services(node)).unwrap();
        Self { context: features.context.clone(), console, hub }
    }

    pub(super) fn account(&self, kind: AccountKind, rights: &[TestPermission]) -> Arc<Account> {
        let request = AccountRequest::Add {
            name: "somebody".into(),
            kind,
            organisation: AccountOrganisation {
                name: "CERT Example".into(),
                uuid: None,
                sector: None,
                public_body: false,
            },
            cleared: rights.contains(&TestPermission::Cleared),
            need_to_know: false,
            groups: Vec::new(),
            certificate: None,
            publishes: rights.contains(&TestPermission::Publishes),
            contributes: false,
            administers: false,
            alerts: false,
            subject: None,
            assistant: false,
            arrival_times: false,
            stix_version: None,
            language: None,
            time_zone: None,
            read_only: false,
            days: 365,
        };
        let added = AccountAdmin::new(self.context.accounts.clone(), self.context.hub.clone())
            .apply_and_log_account_change(1_001, request);
        let id = AccountId::parse(&added.unwrap().accounts[0].id).unwrap();
        self.context.accounts.snapshot().get(&id).unwrap().clone()
    }

    pub(super) async fn person(&self, rights: &[TestPermission]) -> Browser {
        self.sign_in(AccountKind::Person, rights).await
    }

    /// Creates an account and signs in with a link.
    pub(super) async fn sign_in(&self, kind: AccountKind, rights: &[TestPermission]) -> Browser {
        self.sign_in_by_link_of(1_001, kind, rights).await
    }

    /// Creates an account and signs in with a link that the Unix user `maker` has made.
    pub(super) async fn sign_in_by_link_of(&self, maker: u32, kind: AccountKind, rights: &[TestPermission]) -> Browser {
        let id = self.account(kind, rights).id;
        let link = self.console.issue_sign_in_link(maker, &LinkRequest { account: Some(id.to_string()) }).unwrap().url;
        let form = [("code", link.split_once("code=").unwrap().1)];
        Browser::sign_in(id, self.console.build_router(), "/signin/link", &form).await
    }

    /// Creates a publisher's account and signs in with a client certificate.
    pub(super) async fn certified(&self) -> Browser {
        let id = self.account(AccountKind::Person, &[TestPermission::Publishes]).id;
        let certificate = rcgen::generate_simple_self_signed(["staff.example".to_owned()]).unwrap().cert;
        let key = spki_digest(certificate.der()).unwrap();
        self.context.accounts.update_account(&id, |account| account.certificate = Some(key)).unwrap();
        let mut tls = TlsInfo::default();
        tls.peer_certificates.push(certificate.der().to_vec());
        Browser::sign_in(id, self.console.build_router().layer(Extension(Arc::new(tls))), "/signin/certificate", &[])
            .await
    }

    /// Creates a publisher's account and signs in through [`super::provider`].
    pub(super) async fn by_oidc(&self, subject: &str) -> Browser {
        let id = self.account(AccountKind::Person, &[TestPermission::Publishes]).id;
        self.context.accounts.update_account(&id, |account| account.subject = Some(subject.to_owned())).unwrap();
        let mut browser = Browser::new(id, self.console.build_router());
        let redirect = browser.get("/signin/oidc").await;
        browser.keep_cookie(&redirect);
        let [state, nonce] = ["&state=", "&nonce="].map(|name| between(redirect.header("location"), name, '&'));
        let reply = browser.get(&format!("/signin/callback?state={state}&code={subject}.{nonce}")).await;
        browser.with_session(&reply).await
    }
}

impl Browser {
    async fn sign_in(account: AccountId, router: Router, path: &str, form: &[(&str, &str)]) -> Self {
        let browser = Self::new(account, router);
        let reply = browser.post(path, form).await;
        browser.with_session(&reply).await
    }

    fn new(account: AccountId, router: Router) -> Self {
        Self { user: derive_user_number(&account), account, router, cookie: String::new(), token: String::new() }
    }

    fn keep_cookie(&mut self, reply: &TestResponse) {
        assert!(reply.status.is_redirection(), "{}", reply.text());
        self.cookie = reply.header("set-cookie").split(';').next().unwrap().to_owned();
    }

    async fn with_session(mut self, signed_in: &TestResponse) -> Self {
        self.keep_cookie(signed_in);
        self.token = between(&self.get("/log").await.text(), r#"name="token" value=""#, '"');
        self
    }

    pub(super) async fn get(&self, target: &str) -> TestResponse {
        self.send(Request::get(target), Body::empty()).await
    }

    /// Like `get`, with the header by which a browser says that it opens a page.
    pub(super) async fn navigate(&self, target: &str) -> TestResponse {
        self.send(Request::get(target).header("sec-fetch-mode", "navigate"), Body::empty()).await
    }

    pub(super) async fn post(&self, target: &str, fields: &[(&str, &str)]) -> TestResponse {
        let encode = |text: &str| text.bytes().map(|byte| format!("%{byte:02X}")).collect::<String>();
        let fields: String = fields.iter().map(|(name, value)| format!("&{name}={}", encode(value))).collect();
        self.send(Request::post(target), format!("token={}{fields}", encode(&self.token)).into()).await
    }

    /// Submits a form that must succeed, and returns the path that it leads to.
    pub(super) async fn submit(&self, target: &str, fields: &[(&str, &str)]) -> String {
        let reply = self.post(target, fields).await;
        assert!(reply.status.is_redirection(), "{}", between(&reply.text(), "<main", '\0'));
        reply.header("location").to_owned()
    }

    /// Submits a form that must succeed, and returns the page that it leads to.
    pub(super) async fn follow(&self, target: &str, fields: &[(&str, &str)]) -> String {
        self.get(&self.submit(target, fields).await).await.text()
    }

    /// The digest on the page of a plan.
    pub(super) async fn digest(&self, plan: &str) -> String {
        between(&self.get(plan).await.text(), r#"<dt>Digest</dt><dd class="mono">"#, '<')
    }

    async fn send(&self, request: axum::http::request::Builder, body: Body) -> TestResponse {
        let request = request.header(header::HOST, "hub.example").header(header::ORIGIN, "https://hub.example");
        let request = request.header(header::COOKIE, &self.cookie).body(body).unwrap();
        let (parts, body) = self.router.clone().oneshot(request).await.unwrap().into_parts();
        TestResponse {
            status: parts.status,
            headers: parts.headers,
            body: axum::body::to_bytes(body, usize::MAX).await.unwrap(),
        }
    }
}

pub(super) fn between(text: &str, start: &str, end: char) -> String {
    text.split_once(start).unwrap().1.split(end).next().unwrap().to_owned()
}
