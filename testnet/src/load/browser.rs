//! A client of the console.

use anyhow::{Context, Result};
use reqwest::header::{COOKIE, ORIGIN, SET_COOKIE};
use reqwest::{Client, redirect};
use serde::Deserialize;

use crate::accounts::DUTY_OFFICER;
use crate::hub::Hub;

/// A path, and the form that is posted to it, if any.
pub(super) type Request = (String, Vec<(&'static str, String)>);

/// A signed-in browser without scripts.
pub(super) struct Browser {
    http: Client,
    origin: String,
    cookie: String,
    token: String,
}

#[derive(Deserialize)]
struct Link {
    url: String,
}

impl Browser {
    pub(super) async fn sign_in(hub: Hub<'_>) -> Result<Self> {
        let link: Link = serde_json::from_slice(&hub.run(&["--json", "console", "link", DUTY_OFFICER], &[0])?.stdout)?;
        let (origin, code) = link.url.split_once("/signin/link?code=").context("unexpected sign-in link")?;
        let provider = rustls::crypto::aws_lc_rs::default_provider();
        let tls = rustls::ClientConfig::builder_with_provider(provider.into()).with_safe_default_protocol_versions()?;
        // The console is plain HTTP on loopback; the client cannot be built without TLS settings.
        let tls = tls.with_root_certificates(rustls::RootCertStore::empty()).with_no_client_auth();
        let client = || Client::builder().use_preconfigured_tls(tls.clone()).no_proxy();
        let door = client().redirect(redirect::Policy::none()).build()?.post(format!("{origin}/signin/link"));
        let response = door.header(ORIGIN, origin).form(&[("code", code)]).send().await?;
        let cookie =
            response.headers().get(SET_COOKIE).context("the sign-in link returned no session cookie")?.to_str()?;
        let cookie = cookie.split(';').next().unwrap_or_default().to_owned();
        let mut browser = Self { http: client().build()?, origin: origin.to_owned(), cookie, token: String::new() };
        let html = browser.open(get("/health")).await?;
        let token = html.split_once(r#"name="token" value=""#).and_then(|(_, rest)| rest.split_once('"'));
        browser.token = token.context("the page has no form token")?.0.to_owned();
        Ok(browser)
    }

    /// Follows redirects.
    pub(super) async fn open(&self, (path, mut form): Request) -> Result<String> {
        let url = format!("{}{path}", self.origin);
        let request = if form.is_empty() {
            self.http.get(url)
        } else {
            form.push(("token", self.token.clone()));
            self.http.post(url).header(ORIGIN, &self.origin).form(&form)
        };
        Ok(request.header(COOKIE, &self.cookie).send().await?.error_for_status()?.text().await?)
    }

    /// The target of the first link with a text on a page.
    pub(super) async fn link(&self, from: Request, text: &str) -> Result<Request> {
        let html = self.open(from).await?;
        let before = html.split_once(text).and_then(|(before, _)| before.rsplit_once(r#"href=""#));
        let (target, _) =
            before.and_then(|(_, link)| link.split_once('"')).with_context(|| format!("no link `{text}`"))?;
        Ok(get(&target.replace("&#38;", "&").replace("&amp;", "&")))
    }
}

pub(super) fn get(path: &str) -> Request {
    (path.to_owned(), Vec::new())
}
