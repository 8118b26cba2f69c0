//! Every page of the console, at a hub that holds many events.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use reqwest::header::{COOKIE, ORIGIN, SET_COOKIE};
use reqwest::{Client, redirect};
use serde::{Deserialize, Serialize};
use tokio::runtime::Runtime;

use super::{events, percentile};
use crate::accounts::{self, DUTY_OFFICER};
use crate::founding;
use crate::hub::Hub;
use crate::network::Network;
use crate::process::{Lifetime, Programs};
use crate::story::Story;
use crate::topology::Topology;

const HUB: usize = 0;
const PEER: usize = 1;
/// Each page is asked for this often, or until [`PAGE_TIME_MAX`] is over.
const ROUNDS: usize = 21;
const PAGE_TIME_MAX: Duration = Duration::from_secs(3);
const VALUES: usize = 100;
/// Events that are withdrawn first, so that the list of withdrawals is not empty.
const WITHDRAWN: usize = 10;

/// The figures at one size.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Pages {
    pub(crate) events: usize,
    pub(crate) pages: Vec<Timing>,
}

#[derive(Clone, Debug, Serialize)]
pub(crate) struct Timing {
    pub(crate) name: &'static str,
    pub(crate) median_ms: f64,
    /// Mostly the first request, whose caches are cold.
    pub(crate) slowest_ms: f64,
}

/// A path, and the form that is posted to it, if any.
type Request = (String, Vec<(&'static str, String)>);
/// A name, the request from the round and the number of events held, and a text that the page must have.
type Page = (&'static str, fn(usize, usize) -> Request, &'static str);

const PAGES: [Page; 18] = [
    ("situation", |_, _| get("/"), "<h1>"),
    ("inbox", |_, _| get("/inbox"), "<h1>"),
    ("alerts", |_, _| get("/alerts"), "<h1>"),
    ("recent objects", |_, _| get("/search"), "Phishing campaign"),
    ("search, one value", |round, held| search(round, held, 1), "1 of 1 value"),
    ("search, 100 values", |round, held| search(round, held, VALUES), "100 of 100 values"),
    ("object", |round, held| get(&format!("/objects/{}", events::uuid(spread(round, held, 0, 1)))), "Provenance"),
    ("release", |_, _| get("/release"), "Release a file"),
    ("dry run and its plan", dry_run, "Rules that decided"),
    ("withdrawals", |_, _| get("/withdrawals"), "benchmark"),
    ("receipts", |round, _| get(&format!("/withdrawals/{}", events::uuid(round % WITHDRAWN))), "Receipts"),
    ("consortium", |_, _| get("/consortium"), "Duty contacts"),
    ("participation", |_, _| get("/participation"), "<h1>"),
    ("health", |_, _| get("/health"), "Signing"),
    ("connections", |_, _| get("/connections"), "Systems"),
    ("accounts", |_, _| get("/accounts"), "Kind and rights"),
    ("policy", |_, _| get("/policy"), "Rules in force"),
    ("log, one leaf", |round, held| get(&format!("/log?leaf={}", spread(round, held, 0, 1))), "Proof file"),
];

/// A signed-in browser without scripts.
struct Browser {
    http: Client,
    origin: String,
    cookie: String,
    token: String,
}

#[derive(Deserialize)]
struct Link {
    url: String,
}

/// Fills a hub while its only peer is stopped, and asks for each page.
pub(super) fn measure(
    story: &Story,
    runtime: &Runtime,
    programs: &Programs,
    topology: &Topology,
    (held, attributes): (usize, usize),
) -> Result<Pages> {
    ensure!(held >= WITHDRAWN + VALUES, "the console needs {} events or more", WITHDRAWN + VALUES);
    founding::found(story, programs, topology, None)?;
    topology.hubs.iter().try_for_each(|site| site.add_console().map(drop))?;
    let mut network = Network::start(programs, topology, Lifetime::Story)?;
    network.wait_until_connected()?;
    network.stop(PEER)?;
    story.step(&format!("Publish {held} events"), || {
        runtime.block_on(events::publish(network.hub(HUB).site, 0..held, |n| events::event(n, attributes, None)))
    })?;
    accounts::add_staff(network.hub(HUB))?;
    let pages = story.step("Sign in and ask for every page", || runtime.block_on(visit(network.hub(HUB), held)))?;
    network.stop_all()?;
    Ok(Pages { events: held, pages })
}

async fn visit(hub: Hub<'_>, held: usize) -> Result<Vec<Timing>> {
    let browser = Browser::sign_in(hub).await?;
    for number in 0..WITHDRAWN {
        let form = vec![("object", events::uuid(number)), ("class", "error".into()), ("reason", "benchmark".into())];
        browser.open(("/withdrawals".to_owned(), form)).await?;
    }
    let mut timings = Vec::new();
    for (name, request, expected) in PAGES {
        let mut samples: Vec<Duration> = Vec::new();
        while samples.len() < ROUNDS && samples.iter().sum::<Duration>() < PAGE_TIME_MAX {
            let (request, began) = (request(samples.len(), held), Instant::now());
            let html = browser.open(request).await?;
            samples.push(began.elapsed());
            ensure!(html.contains(expected), "{name}: the page lacks `{expected}`");
        }
        let slowest_ms = samples.iter().max().map_or(0.0, |slowest| slowest.as_secs_f64() * 1e3);
        timings.push(Timing { name, median_ms: percentile(&mut samples, 50)?, slowest_ms });
    }
    Ok(timings)
}

impl Browser {
    async fn sign_in(hub: Hub<'_>) -> Result<Self> {
        let link: Link = serde_json::from_slice(&hub.run(&["--json", "console", "link", DUTY_OFFICER], &[0])?.stdout)?;
        let (origin, code) = link.url.split_once("/signin/link?code=").context("unexpected sign-in link")?;
        let provider = rustls::crypto::aws_lc_rs::default_provider();
        let tls = rustls::ClientConfig::builder_with_provider(provider.into()).with_safe_default_protocol_versions()?;
        // The console is plain HTTP on loopback; the client cannot be built without TLS settings.
        let tls = tls.with_root_certificates(rustls::RootCertStore::empty()).with_no_client_auth();
        let client = || Client::builder().use_preconfigured_tls(tls.clone()).no_proxy();
        let door = client().redirect(redirect::Policy::none()).build()?.post(format!("{origin}/signin/link"));
        let response = door.header(ORIGIN, origin).form(&[("code", code)]).send().await?;
        let cookie = response.headers().get(SET_COOKIE).context("the link signs nobody in")?.to_str()?;
        let cookie = cookie.split(';').next().unwrap_or_default().to_owned();
        let mut browser = Self { http: client().build()?, origin: origin.to_owned(), cookie, token: String::new() };
        let html = browser.open(get("/health")).await?;
        let token = html.split_once(r#"name="token" value=""#).and_then(|(_, rest)| rest.split_once('"'));
        browser.token = token.context("the page has no form token")?.0.to_owned();
        Ok(browser)
    }

    /// Follows redirects.
    async fn open(&self, (path, mut form): Request) -> Result<String> {
        let url = format!("{}{path}", self.origin);
        let request = if form.is_empty() {
            self.http.get(url)
        } else {
            form.push(("token", self.token.clone()));
            self.http.post(url).header(ORIGIN, &self.origin).form(&form)
        };
        Ok(request.header(COOKIE, &self.cookie).send().await?.error_for_status()?.text().await?)
    }
}

fn get(path: &str) -> Request {
    (path.to_owned(), Vec::new())
}

fn search(round: usize, held: usize, count: usize) -> Request {
    let values: Vec<String> = (0..count).map(|n| events::value(spread(round, held, n, count))).collect();
    ("/search".to_owned(), vec![("values", values.join("\n"))])
}

fn dry_run(round: usize, held: usize) -> Request {
    ("/release".to_owned(), vec![("text", events::event(held + round, VALUES, None))])
}

/// The `n`th of `count` events that are spread over all that are not withdrawn, and differ in each round.
fn spread(round: usize, held: usize, n: usize, count: usize) -> usize {
    let live = held - WITHDRAWN;
    WITHDRAWN + ((round + 1) * 7_919 + count + n * (live / count)) % live
}
