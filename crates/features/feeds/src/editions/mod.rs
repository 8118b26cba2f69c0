//! Editions of named feeds that come over HTTPS or from a URL.

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::{Arc, Weak};
use std::time::Duration;

use axum::Json;
use axum::body::Body;
use axum::extract::rejection::QueryRejection;
use axum::extract::{Path, Query, State};
use axum::http::header::{ETAG, IF_MODIFIED_SINCE, IF_NONE_MATCH, LAST_MODIFIED};
use axum::http::{HeaderMap, HeaderName, StatusCode};
use cresset_gateway::body::read_body;
use cresset_gateway::connector::{
    Connector, ConnectorFailure, ConnectorHandle, ConnectorSchedule, Downloader, KeyFile, StepProgress, StepTrigger,
    check_key_placeholder,
};
use cresset_gateway::{Caller, ConnectorDirection, GatewayContext, HttpError, HubInfo, source_section};
use cresset_hub::access::AccessAction;
use cresset_hub::publish::Publisher;
use cresset_hub::publish::feed::FeedPublisher;
use cresset_hub::publish::intake::EDITION_RENEWAL_S;
use cresset_hub::publish::request::PublishQuery;
use cresset_hub::publish::response::{FeedChange, FeedCounts, PublishResponse};
use cresset_interop::feed::FeedOptions;
use cresset_interop::{KnownFeeds, ListOptions};
use cresset_protocol::diagnostic::{Diagnostic, Problem};
use cresset_protocol::ids::{ObjectUuid, SECONDS_PER_DAY};
use cresset_protocol::object::marking::Tlp;
use jiff::fmt::rfc2822;
use serde::{Deserialize, Serialize};
use tokio::sync::Semaphore;
use url::Url;
use utoipa::{IntoParams, ToSchema};

use crate::files::OUTPUT;

/// Longest pause after a failure, unless the interval is shorter.
const RETRY_MAX_S: u64 = 3_600;
/// The pause after any response to a known feed, unless the interval is shorter. Spamhaus bans clients that ask more often.
const KNOWN_FEED_PAUSE: Duration = Duration::from_hours(1);
/// A list that has not changed for this long is probably abandoned.
const UNCHANGED_DAYS_MAX: u64 = 90;

#[derive(Clone)]
pub(crate) struct ListConnector {
    config: ListSourceConfig,
    hub: HubInfo,
    publisher: Arc<Publisher>,
    pub(crate) handle: ConnectorHandle,
    /// The headers that make a request conditional. They are kept only in memory, so that the list is published again after a
    /// restore or a change of settings.
    conditions: HeaderMap,
    /// When the list is downloaded in any case, so that an unchanged feed is renewed.
    conditions_expire: u64,
}

impl Connector for ListConnector {
    /// Polls a list of indicators at a URL, such as a public list of botnet addresses. If it has changed, publishes
    /// it as the next edition, a full copy that replaces the previous one. `Idle` tells the scheduler that nothing
    /// is left to do until the next poll.
    async fn run_sync_step(&mut self, _: StepTrigger) -> Result<StepProgress, ConnectorFailure> {
        // Public servers limit downloads, so do not spend one on an edition that cannot go out.
        self.publisher.check_ready().map_err(|reason| Problem::new(format!("the hub cannot publish: {reason}")))?;
        let query = self.config.to_publish_query();
        let retain_s = self.publisher.resolve_parameters(&query)?.retain_s;

        // Download the list, unless the HTTP validators in `conditions` (`ETag`, `Last-Modified`) show that it is
        // unchanged. Drop them now and then, because even an unchanged list must be renewed before it expires.
        let now = self.hub.now().0;
        if now >= self.conditions_expire {
            self.conditions.clear();
        }
        let url = self.config.parse_url().map_err(Problem::new)?;
        let header = self.config.parse_key_header().map_err(Problem::new)?;
        let key_file = self.config.key_file.as_deref().map(|path| KeyFile { path, header });
        let mut downloader = Downloader::new(&self.handle, &url, self.config.egress(), key_file)?;
        if self.config.is_known_feed() {
            downloader.response_pause = KNOWN_FEED_PAUSE;
        }

        let download = downloader.download_list(&url, &self.conditions, LIST_BYTES_MAX).await?;
        if download.status == StatusCode::NOT_MODIFIED {
            return Ok(StepProgress::Idle);
        }

        // Forget the old validators first, so that the list is downloaded again if publishing fails.
        self.conditions.clear();
        let response = self.publisher.publish_list(FeedPublisher::Connector, download.body, query).await;
        let response = response.map_err(|error| {
            // A refusal may quote an error page.
            let problem = error.problem();
            Problem { message: downloader.redactor().redact(&problem.message), ..problem }
        })?;

        // Tell the operator what other hubs can do with the list.
        let counts = response.objects.iter().find_map(|object| Some(object.feed.as_ref()?.counts)).unwrap_or_default();
        self.handle.set_feed_counts(counts);
        if let Some(problem) = self.find_problem(&response, counts) {
            self.handle.set_item_problem(Some(problem));
            return Ok(StepProgress::Idle);
        }
        self.handle.set_item_problem(find_age_problem(&download.headers, now));

        // Make the next downloads conditional, until well before the edition's retention period (`retain_s`) ends.
        for (validator, condition) in [(ETAG, IF_NONE_MATCH), (LAST_MODIFIED, IF_MODIFIED_SINCE)] {
            if let Some(value) = download.headers.get(validator) {
                self.conditions.insert(condition, value.clone());
            }
        }
        self.conditions_expire = now + (EDITION_RENEWAL_S / 2).min(retain_s.unwrap_or(u64::MAX) / 4);
        Ok(StepProgress::Idle)
    }
}

impl ListConnector {
    pub(crate) fn new(context: &GatewayContext, config: ListSourceConfig) -> Self {
        let schedule = ConnectorSchedule::from_interval_s(config.every).with_retry_max(config.every.min(RETRY_MAX_S));
        Self {
            handle: ConnectorHandle::new(&context.hub, "list", &config.name, ConnectorDirection::Pull, schedule),
            config,
            hub: context.hub.clone(),
            publisher: context.publisher.clone(),
            conditions: HeaderMap::new(),
            conditions_expire: 0,
        }
    }

    /// Explains why an edition that the hub has accepted does not serve other hubs, if that is so.
    fn find_problem(&self, response: &PublishResponse, counts: FeedCounts) -> Option<Problem> {
        let object = response.objects.first()?;
        if let Some(unreleased) = &object.not_released {
            let hint = "set `label`, `groups` or `to` in its [[list]] section, or see `cresset review list`";
            return Some(Problem::hinted(
                format!("no other hub gets the list: {} ({counts})", unreleased.reason),
                hint,
            ));
        }

        let hint = "see `cresset review list`; `cresset publish --feed NAME FILE --dry-run` shows how each row is read";
        if let Some(doubt) = &object.feed.as_ref()?.doubt {
            return Some(Problem::hinted(
                format!("the edition was published for its stricter label, but {doubt}"),
                hint,
            ));
        }

        // The operator may share a list that is not meant for blocking.
        let pap = self.config.pap.as_deref().unwrap_or_default().to_lowercase();
        let is_for_blocking = !pap.ends_with("amber") && !pap.ends_with("red");
        if counts.blockable == 0 && is_for_blocking {
            return Some(Problem::hinted(format!("the feed lists nothing that other hubs can block ({counts})"), hint));
        }
        None
    }
}

/// Notices an abandoned list, whose values would otherwise count as seen today.
fn find_age_problem(headers: &HeaderMap, now: u64) -> Option<Problem> {
    let modified = rfc2822::parse(headers.get(LAST_MODIFIED)?.to_str().ok()?).ok()?;
    let days = now.checked_sub_signed(modified.timestamp().as_second())? / SECONDS_PER_DAY;
    let hint =
        "its values still count as new; if the provider has given it up, remove the section and withdraw the feed";
    (days >= UNCHANGED_DAYS_MAX).then(|| Problem::hinted(format!("the list has not changed for {days} days"), hint))
}

/// The largest list that the importer reads.
const LIST_BYTES_MAX: usize = 64 << 20;

source_section! {
    /// `[[list]]`: a list of indicators at a URL, which the hub publishes as a feed of its operators.
    #[derive(Clone, Debug, Deserialize)]
    #[serde(deny_unknown_fields)]
    pub struct ListSourceConfig {
        /// The name of the feed.
        pub name: String,
        /// Where the list is; the address of the known feed with this name if absent.
        #[serde(default)]
        pub url: String,
        /// Seconds between downloads.
        #[serde(default = "default_interval_s", deserialize_with = "cresset_hub::duration::deserialize")]
        pub every: u64,
        /// A file with the value of the header `key_header`, or of `{key}` in `url`.
        pub key_file: Option<PathBuf>,
        /// The header that carries the key; `Authorization` if absent.
        pub key_header: Option<String>,
        /// The feed's title; its name if absent.
        pub title: Option<String>,
        /// The PAP of a list that states none.
        pub pap: Option<String>,
        /// What columns mean, each as `NAME=MEANING`.
        #[serde(default)]
        pub columns: Vec<String>,
        /// The code page of a list that is not Unicode.
        pub encoding: Option<String>,
        /// By how many per cent an edition may be shorter than the last.
        pub max_drop: Option<u8>,
    }
    paths: key_file
}

const fn default_interval_s() -> u64 {
    3_600
}

impl ListSourceConfig {
    /// Completes a section without `url` from the known feed of its name. `states_interval` says whether it has `every`.
    ///
    /// # Errors
    /// Says that the feed is not known, or has no address.
    pub fn apply_known_feed(&mut self, known: &KnownFeeds, states_interval: bool) -> Result<(), String> {
        if !self.url.is_empty() {
            return Ok(());
        }

        let invalid = |reason: &str| format!("[[list]] `{}` cannot be used: {reason}", self.name);
        let feed = known
            .get(&self.name)
            .ok_or_else(|| invalid("it needs `url`, or a name that `cresset hub config feeds` shows"))?;
        self.url = feed.url.clone().ok_or_else(|| invalid("this known feed has no public address; add `url`"))?;
        if !states_interval && let Some(every) = &feed.every {
            self.every = cresset_hub::duration::parse_seconds(every).map_err(|reason| invalid(&reason))?;
        }

        // An attacker can notice blocking. That gives nothing away about a public list, but it may about a restricted one.
        if matches!(self.label, Some(Tlp::Clear | Tlp::Green)) {
            self.pap.get_or_insert_with(|| "green".to_owned());
        }
        Ok(())
    }

    /// Validates all sections. The error names the invalid one and the reason.
    pub fn check_all(sources: &[Self]) -> Result<(), String> {
        let mut names = BTreeSet::new();
        sources.iter().try_for_each(|source| {
            let is_unique = names.insert(source.name.to_ascii_lowercase());
            let checked =
                if is_unique { source.validate() } else { Err("another section has the same name".to_owned()) };
            checked.map_err(|reason| format!("[[list]] `{}` cannot be used: {reason}", source.name))
        })
    }

    /// Whether the section has the name or the address of a known feed.
    fn is_known_feed(&self) -> bool {
        let known = KnownFeeds::current();
        known.get(&self.name).is_some() || known.entries().iter().any(|feed| feed.url.as_ref() == Some(&self.url))
    }

    fn validate(&self) -> Result<(), String> {
        // A provider can begin to demand a key. That must not stop the hub, so the connector's status reports it.
        check_key_placeholder(&self.parse_url()?, self.key_file.is_some() || self.is_known_feed())?;
        self.parse_key_header()?;
        FeedOptions::parse(&self.name, self.pap.as_deref()).map_err(|error| error.cause)?;
        ListOptions::parse(self.columns.iter().map(String::as_str), self.encoding.as_deref())
            .map_err(|error| error.cause)?;

        if self.max_drop > Some(100) {
            return Err("invalid `max_drop`: expected 0 to 100 per cent".to_owned());
        }
        if self.every == 0 {
            return Err(
                "with `every = \"0\"` it would never be fetched; use `cresset publish --feed` instead".to_owned()
            );
        }
        Ok(())
    }

    fn parse_url(&self) -> Result<Url, &'static str> {
        let url = Url::parse(&self.url).ok().filter(|url| url.scheme() == "https" && !url.authority().contains('@'));
        url.ok_or("invalid `url`: expected https://HOST/PATH, without a user name")
    }

    fn parse_key_header(&self) -> Result<Option<HeaderName>, &'static str> {
        let Some(name) = &self.key_header else { return Ok(None) };
        name.parse().map(Some).map_err(|_| "invalid `key_header`: expected the name of an HTTP header")
    }

    fn to_publish_query(&self) -> PublishQuery {
        PublishQuery {
            feed: Some(self.name.clone()),
            title: self.title.clone(),
            pap: self.pap.clone(),
            columns: Some(self.columns.join("\n")),
            encoding: self.encoding.clone(),
            max_drop: self.max_drop,
            ..self.terms("list")
        }
    }
}

/// Limits how many uploaded lists are parsed at once, because each takes many times its size in memory.
static IMPORTS: Semaphore = Semaphore::const_new(2);

#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(crate) struct EditionParams {
    /// The TLP of a list that states none, such as `green`.
    label: Option<String>,
    /// The PAP of a list that states none. `green` allows blocking.
    pap: Option<String>,
    /// The feed's title; by default its name.
    title: Option<String>,
    /// What columns mean, as `NAME=MEANING`, separated by `;`.
    columns: Option<String>,
    /// The code page of a list that is not Unicode.
    encoding: Option<String>,
    /// How long all hubs keep this edition at most, such as `7d`.
    retention: Option<String>,
    /// By how many per cent an edition may be shorter without confirmation; by default 50.
    max_drop: Option<u8>,
    /// Publish the edition although it looks cut off.
    confirm_edition: Option<bool>,
    /// Count the changes, and publish nothing.
    dry_run: Option<bool>,
}

/// What became of an edition.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct EditionReceipt {
    /// The UUID of the feed's event.
    uuid: String,
    /// The edition's version.
    version: u64,
    /// `published`, `unchanged`, `on-hold`, `not-released`, or `planned` in a dry run.
    state: &'static str,
    /// Blockable values that the last edition lacks.
    added: usize,
    /// Blockable values that only the last edition has.
    dropped: usize,
    /// Blockable values that both have.
    kept: usize,
    /// Values that no other hub gets, or that wait for review.
    held: usize,
    /// Rows and values that give nothing to block.
    ignored: usize,
    /// Why no other hub gets it.
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<String>,
    /// What the hub left out or did not understand.
    warnings: Vec<String>,
}

/// Publishes a list of indicators as the next edition of a feed, which replaces the last one.
#[utoipa::path(post, path = "/feeds/lists/{name}", tag = "Block lists",
    params(("name" = String, Path, description = "The feed's name within the caller's organisation."), EditionParams),
    request_body(description = "The whole list; 64 MiB at most.", content_type = "text/plain", content = String),
    responses(
        (status = 200, description = "The edition was accepted.", body = EditionReceipt),
        (status = 400, description = "It is not a list, it needs confirmation, or the feed was withdrawn. Nothing has changed.")
    )
)]
pub(crate) async fn publish_edition(
    State(context): State<GatewayContext>,
    caller: Caller,
    Path(name): Path<String>,
    params: Result<Query<EditionParams>, QueryRejection>,
    body: Body,
) -> Result<Json<EditionReceipt>, HttpError> {
    // Some accounts may only submit documents for an operator's approval, which feeds do not support.
    if !caller.publishes {
        return Err(HttpError::forbidden(
            "A feed needs an account that may publish without review. Ask the hub's operator.",
        ));
    }

    // The query string has the publishing options, such as the sharing label. The body is the list itself.
    let Query(params) = params.map_err(|error| HttpError::bad_request(error.body_text()))?;
    let query = PublishQuery {
        feed: Some(name),
        source: Some(caller.source()),
        account: Some(caller.user_number()),
        label: params.label,
        pap: params.pap,
        title: params.title,
        columns: params.columns,
        encoding: params.encoding,
        retention: params.retention,
        max_drop: params.max_drop,
        confirm_edition: params.confirm_edition.unwrap_or_default(),
        dry_run: params.dry_run.unwrap_or_default(),
        ..PublishQuery::default()
    };

    let list = read_body(body, LIST_BYTES_MAX).await?;
    if context.publisher.check_ready().is_err() {
        return Err(HttpError::new(StatusCode::SERVICE_UNAVAILABLE, "The hub cannot publish at the moment."));
    }

    // In a task of its own, so that a client that disconnects cannot keep a publish out of the access log.
    let published = cresset_tasks::spawn(publish_uploaded_list(context, caller, list, query)).await;

    // The outer error means that the task itself failed; the inner result is that of publishing.
    published.map_err(|error| HttpError::internal(&error))?.map(Json)
}

/// Publishes an uploaded list of indicators, such as today's phishing domains, for the caller's organisation.
/// Returns a receipt that says whether it went out, and how many values were added, dropped and kept compared with
/// the previous upload. A dry run only counts them.
async fn publish_uploaded_list(
    context: GatewayContext,
    caller: Caller,
    list: Vec<u8>,
    query: PublishQuery,
) -> Result<EditionReceipt, HttpError> {
    // Wait for a turn: the number of simultaneous imports is limited.
    let _permit = IMPORTS.acquire().await;

    // The whole list becomes one object, which replaces the feed's previous version (edition).
    let is_dry_run = query.dry_run;
    let publisher = FeedPublisher::Organisation(caller.organisation.uuid);
    let mut response = context.publisher.publish_list(publisher, list, query).await?;
    let object = response.objects.pop().unwrap_or_default();
    let FeedChange { added, dropped, kept, unchanged, counts, .. } = object.feed.unwrap_or_default();

    // Only a new edition goes into the access log.
    if !is_dry_run && !unchanged {
        let uuid = ObjectUuid::parse_hyphenated(&object.uuid).map_err(|error| HttpError::internal(&error))?;
        let reader = context.access.reader(caller.principal(), OUTPUT, Weak::new());
        cresset_tasks::block_in_place(|| reader.write_access_log_entry(AccessAction::Published, &uuid))?;
    }

    // Sum up the outcome in one word for the client.
    let reason = object.not_released.map(|unreleased| unreleased.reason);
    let state = match response.hold {
        // The hub delays the publish, so that it can still be cancelled.
        Some(_) => "on-hold",
        None if is_dry_run => "planned",
        None if unchanged => "unchanged",

        // No other hub gets the list, and `reason` says why.
        None if reason.is_some() => "not-released",
        None => "published",
    };

    Ok(EditionReceipt {
        uuid: object.uuid,
        version: object.version,
        state,
        added,
        dropped,
        kept,
        held: counts.held,
        ignored: counts.ignored,
        reason,
        warnings: object.warnings,
    })
}
