//! A client of the console.

use anyhow::{Context, Result, ensure};
use reqwest::header::{COOKIE, ORIGIN, SET_COOKIE};
use reqwest::{Client, redirect};
use serde::Deserialize;

use crate::accounts::DUTY_OFFICER;
use crate::hub::Hub;

/// A path, and the form that is posted to it, if any.
pub(crate) type Request = (String, Vec<(&'static str, String)>);

/// A signed-in browser without scripts.
pub(crate) struct Browser {
    http: Client,
    /// Keeps no idle connection, which the hub might close while a form is on its way.
    for_forms: Client,
    origin: String,
    cookie: String,
    token: String,
}

#[derive(Deserialize)]
struct Link {
    url: String,
}

impl Browser {
    /// Signs in to the hub's console as the duty officer, with a one-time link.
    pub(crate) async fn sign_in(hub: Hub<'_>) -> Result<Self> {
        let link: Link =
            serde_json::from_slice(&hub.run_cli(&["--json", "account", "link", DUTY_OFFICER], &[0])?.stdout)?;
        let (origin, code) = link.url.split_once("/signin/link?code=").context("unexpected sign-in link")?;

        let provider = rustls::crypto::aws_lc_rs::default_provider();
        let tls = rustls::ClientConfig::builder_with_provider(provider.into()).with_safe_default_protocol_versions()?;
        // The console is plain HTTP on loopback; the client cannot be built without TLS settings.
        let tls = tls.with_root_certificates(rustls::RootCertStore::empty()).with_no_client_auth();
        let client = || Client::builder().use_preconfigured_tls(tls.clone()).no_proxy();

        let cookie =
            exchange_code_for_session_cookie(&client().redirect(redirect::Policy::none()).build()?, origin, code)
                .await?;

        let for_forms = client().pool_max_idle_per_host(0).build()?;
        let mut browser =
            Self { http: client().build()?, for_forms, origin: origin.to_owned(), cookie, token: String::new() };

        // Every form needs the session's token, which any page contains.
        let html = browser.fetch_page(build_get_request("/health")).await?;
        let token = html.split_once(r#"name="token" value=""#).and_then(|(_, rest)| rest.split_once('"'));
        browser.token = token.context("the page has no form token")?.0.to_owned();
        Ok(browser)
    }

    /// Follows redirects.
    pub(crate) async fn fetch_page(&self, (path, mut form): Request) -> Result<String> {
        let url = format!("{}{path}", self.origin);
        let request = if form.is_empty() {
            self.http.get(url)
        } else {
            form.push(("token", self.token.clone()));
            self.http.post(url).header(ORIGIN, &self.origin).form(&form)
        };
        Ok(request.header(COOKIE, &self.cookie).send().await?.error_for_status()?.text().await?)
    }

    /// Posts a form. Returns the path and the text of the page that it leads to.
    pub(crate) async fn submit_form(&self, path: &str, fields: &[(&str, &str)]) -> Result<(String, String)> {
        let form = [fields, &[("token", &self.token)]].concat();
        let request = self.for_forms.post(format!("{}{path}", self.origin)).header(ORIGIN, &self.origin).form(&form);
        let response = request.header(COOKIE, &self.cookie).send().await?;

        let status = response.status();
        let next_path = response.url().path().to_owned();
        let page = response.text().await?;
        ensure!(status.is_success(), "{path}: {status} {}", extract_main_text_excerpt(&page));
        Ok((next_path, page))
    }

    /// The target of the first link with a text on a page.
    pub(crate) async fn fetch_page_and_find_link(&self, from: Request, text: &str) -> Result<Request> {
        let html = self.fetch_page(from).await?;
        let before = html.split_once(text).and_then(|(before, _)| before.rsplit_once(r#"href=""#));
        let (target, _) =
            before.and_then(|(_, link)| link.split_once('"')).with_context(|| format!("no link `{text}`"))?;
        Ok(build_get_request(&target.replace("&#38;", "&").replace("&amp;", "&")))
    }
}

/// Exchanges the code of a sign-in link for a session cookie. `client` must not follow redirects.
async fn exchange_code_for_session_cookie(client: &Client, origin: &str, code: &str) -> Result<String> {
    let request = client.post(format!("{origin}/signin/link"));
    let response = request.header(ORIGIN, origin).form(&[("code", code)]).send().await?;
    let cookie = response.headers().get(SET_COOKIE).context("the sign-in link returned no session cookie")?.to_str()?;
    Ok(cookie.split(';').next().unwrap_or_default().to_owned())
}

/// The beginning of a page's main text, where its errors are.
fn extract_main_text_excerpt(page: &str) -> String {
    const WORDS: usize = 70;
    let main = page.split_once("<main").map_or(page, |(_, main)| main);
    let texts = main.split('<').filter_map(|element| Some(element.split_once('>')?.1));
    Vec::from_iter(texts.flat_map(str::split_whitespace).take(WORDS)).join(" ")
}

pub(crate) fn build_get_request(path: &str) -> Request {
    (path.to_owned(), Vec::new())
}
